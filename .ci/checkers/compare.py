"""Prints what breaks a program between two versions of an interface: `python compare.py BEFORE AFTER`.

Each file is the output of one of the programs beside this one, which list an interface with one fact on each line. A
line such as `Client.admit() accepts tenant=` offers something to programs, so it must stay. A line of the form
`SUBJECT requires WHAT` demands something of them, so it may go, but may be new only if its subject is new too.
"""

import sys
from pathlib import Path

REQUIRES = " requires "


def breaks(before: set[str], after: set[str]) -> list[str]:
    """One line for each difference that can break a program that was written against `before`."""
    lost = [fact for fact in before - after if REQUIRES not in fact]
    demanded = [fact for fact in after - before if REQUIRES in fact and fact.partition(REQUIRES)[0] in before]
    return [f"no longer true: {fact}" for fact in sorted(lost)] + [f"new demand: {fact}" for fact in sorted(demanded)]


def main() -> None:
    """Exits with 1 if something breaks, or if the earlier list is empty, which would let everything pass."""
    before, after = (set(Path(name).read_text().splitlines()) - {""} for name in sys.argv[1:])
    if not before:
        sys.exit("the release's interface was listed as empty")
    if found := breaks(before, after):
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
