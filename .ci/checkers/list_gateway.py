"""Lists the keys, reasons and headers in the gateway's source, for compare.py: `python list_gateway.py ROOT`.

The gateway's references are written by hand, so a name could leave the program and stay on the page. If the source
comes to spell these names in another way, they are reported as lost until this program knows that way too.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path


def keys(source: str) -> Iterator[str]:
    """The paths of the keys in `TABLES`. The parser refuses all others."""
    for tables in re.findall(r"const TABLES\b.*?^\];", source, re.MULTILINE | re.DOTALL):
        for table, names in re.findall(r'\(\s*"([\w.]*)",\s*&\[(.*?)\]', tables, re.DOTALL):
            yield from (f"{table}.{name}".lstrip(".") for name in re.findall(r'"(\w+)"', names))


def facts(root: Path) -> Iterator[str]:
    """The names in all files but those of tests."""
    for file in root.glob("node/gateway/src/**/*.rs"):
        if "tests" in file.relative_to(root).with_suffix("").parts:
            continue
        source = file.read_text()
        yield from (f"the gateway's parser has the key {it}" for it in keys(source))
        yield from (f"the gateway has the reason {it}" for it in re.findall(r'Cause::\w+ => "([a-z_]+)"', source))
        headers = re.findall(r'(?:insert|header)\(\s*"(x-weir-[a-z-]+|x-should-retry)"', source)
        yield from (f"the gateway has the header {it}" for it in headers)


if __name__ == "__main__":
    print(*facts(Path(sys.argv[1])), sep="\n")
