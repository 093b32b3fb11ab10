"""Lists the frozen fixtures of stored formats and rules, for compare.py: `python list_fixtures.py ROOT`.

Tests hold the program to these files. This list keeps a change from rewriting a file along with the program.
"""

import hashlib
import re
import sys
from collections.abc import Iterator
from pathlib import Path

CRATES = ["admission", "node", "proto", "raft"]
# Settings of git and of a test, which hold no stored bytes.
NOT_FROZEN = {".gitattributes", "coverage.txt"}
# The rows of the history and of spend are short, so their bytes stand in the tests beside their codecs.
FROZEN_TEST = re.compile(r"^( *)fn \w+_are_frozen\(\) \{$(.*?)^\1\}$", re.MULTILINE | re.DOTALL)
BYTES = re.compile(r'\bb"(?:[^"\\]|\\.)*"')


def facts(root: Path) -> Iterator[str]:
    """Each fixture's name and digest. The name leaves out the crate, so that a fixture can move with its test."""
    for crate in CRATES:
        for folder in (root / crate).glob("**/tests/fixtures"):
            for file in folder.rglob("*"):
                if file.is_file() and file.name not in NOT_FROZEN:
                    digest = hashlib.sha256(file.read_bytes()).hexdigest()
                    yield f"the fixture {file.relative_to(folder)} has the SHA-256 {digest}"
    for file in root.glob("node/history/src/**/*.rs"):
        for _, body in FROZEN_TEST.findall(file.read_text()):
            yield from (f"a test of the history freezes {it}" for it in BYTES.findall(body))


if __name__ == "__main__":
    print(*facts(Path(sys.argv[1])), sep="\n")
