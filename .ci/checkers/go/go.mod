module weir.invalid/compat

go 1.24
