"""Changes of a Go package that break programs, and those that do not."""

import pytest
from changes import Sample

SAMPLE = Sample(
    ["go", "run", "-C", "go", "."],
    {
        "client/go/go.mod": "module weir.invalid/weir\n\ngo 1.24\n",
        "client/go/weir.go": """
package weir
type Mode string
const Open Mode = "open"
var ErrClosed error
type common struct { Region string }
type Call struct { common; Target string; tries int }
type Logger interface { Log(string) }
func (call Call) Check(strict bool) {}
func New(seeds ...string) {}
""",
    },
)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("func New", "func create", "func New"),
        ("...string", "[]string", "func New"),
        ("ErrClosed", "errClosed", "var ErrClosed"),
        ('"open"', '"ajar"', "const Open"),
        ("Target string", "Target []byte", "field Call.Target"),
        ("Region", "region", "field Call.Region"),
        ("tries int", "tries []int", "Call is comparable"),
        ("(call Call)", "(call *Call)", "method (Call) Check"),
        ("strict bool", "strict bool, depth int", "Check"),
        ("Log(string)", "Log(string); Flush()", "type Logger"),
        ("weir.invalid/weir", "weir.invalid/client", "package weir"),
    ],
)
def test_a_break_is_named(old: str, new: str, named: str) -> None:
    assert named in SAMPLE.breaks({old: new})


def test_additions_and_private_changes_pass() -> None:
    changes = {
        "tries int": "attempts int; Tenant string",
        "strict": "isStrict",
        "common": "shared",
        "func New": "func (Mode) Valid() {}\nfunc New",
    }
    assert SAMPLE.breaks(changes) == ""
