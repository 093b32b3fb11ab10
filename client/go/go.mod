// Nobody can register a name under .invalid, so no stranger can serve code under this path.
module weir.invalid/weir

go 1.24
