"""Makes the packages of a release for the machine that it runs on. `.ci/release` calls it.

`source` reads the version, `binaries` compiles or accepts the program and the Python module, and `crates` finds what
is linked into them. A `Build` holds these, and computes each only if a part asks for it. Each part is a function that
writes its files into a folder; `parts` lists them, and fills the output folder once all chosen ones have succeeded.
"""
