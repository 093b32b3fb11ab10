"""The commands of a `console` block, and the output that it shows for them."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from pages import Located

ELISION = "..."


@dataclass(frozen=True)
class Step:
    """A command, its line in the page, and what the page shows below it."""

    line: int
    command: str
    shown: str

    def shows(self, output: str) -> bool:
        """True if the page is right about this output.

        An elision stands for any lines if it has a line to itself, and otherwise for any text within its line. Empty
        lines and the widths of columns do not count.
        """
        pattern = "".join(
            r"(?:.*\n)*" if line == ELISION else ".*".join(map(re.escape, line.split(ELISION))) + r"\n"
            for line in _lines(self.shown)
        )
        return re.fullmatch(pattern, "".join(line + "\n" for line in _lines(output))) is not None


def steps(block: Located) -> Iterator[Step]:
    before, *parts = re.split(r"^\$ ", block.text, flags=re.MULTILINE)
    assert not before, f"line {block.line}: output without a command"
    line = block.line
    for part in parts:
        command, _, shown = part.partition("\n")
        yield Step(line, command, shown)
        line += part.count("\n")


def _lines(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]
