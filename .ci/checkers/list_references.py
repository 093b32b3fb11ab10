"""Lists commands, flags, variables, exit codes, keys and metrics, for compare.py: `python list_references.py ROOT`.

It reads the tables and lists of the generated references, which tests keep equal to the program. Meanings and defaults
are left to a review. The gateway's two pages add its keys, paths, headers and errors.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

PAGES = ["cli.md", "config.md", "policy.md", "metrics.md"]
# Version 1.0 has no gateway. A later version without these pages loses their facts.
GATEWAY_PAGES = ["gateway.md", "gateway-config.md"]


def rows(page: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Each row of each table by the names of its columns, after the heading above that table."""
    heading = ""
    columns: list[str] = []
    for line in page.splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if re.match("#+ ", line):
            heading = line.lstrip("# ").strip("`")
        if not line.startswith("|"):
            columns = []
        elif not columns:
            columns = cells
        elif not line.startswith("|--"):
            yield heading, dict(zip(columns, cells, strict=True))


def names_in(cell: str) -> list[str]:
    """The first word of each piece of code in a cell: `--file` for `--file <FILE>`."""
    return re.findall(r"`([^` ]+)[^`]*`", cell)


def facts_of_row(heading: str, row: dict[str, str]) -> Iterator[str]:
    """What one row promises, which is nothing in a table that only explains."""
    match row:
        case {"command": link}:
            yield link.split("`")[1]
        case {"argument": argument, "default": default}:
            # The name of a positional argument is only help.
            names = [name for name in names_in(argument) if name.startswith("-")]
            yield from (f"{heading} accepts {name}" for name in names)
            if names and default == "required":
                yield f"{heading} requires {names[-1]}"
        case {"code": code}:
            yield f"the exit code {code}"
        case {"variable": variable}:
            yield from (f"the variable {name}" for name in names_in(variable))
        case {"key": key, "default": default}:
            yield heading
            yield f"{heading} has the key {key} of the type {row.get('type') or row['kind']}"
            yield from (f"{heading} {key} is set by {name}" for name in names_in(row.get("variable, flag", "")))
            if row.get("kind") == "choice":
                yield from (f"{heading} {key} may be {choice}" for choice in row["range"].split(", "))
            if default == "required":
                yield f"{heading} requires {key}"
        case {"metric": metric, "type": kind, "labels": labels}:
            yield f"{metric} is a {kind}"
            yield from (f"{metric} has the label {label}" for label in names_in(labels))


def facts_of_commands(page: str) -> Iterator[str]:
    """What the sections of cli.md promise. The pages of earlier releases have the same facts in tables."""
    command = ""
    for line in page.splitlines():
        flags = re.match(r"- (`-.*?`)( \(required\))?: ", line) or re.match(r"It also takes .*\): (.*)()", line)
        if heading := re.fullmatch(r"#+ `(weir .*)`", line):
            command = heading[1]
            yield command
        elif command and flags:
            yield from facts_of_row(command, {"argument": flags[1], "default": (flags[2] or "").strip(" ()")})


def facts_of_gateway(row: dict[str, str]) -> Iterator[str]:
    """What one row of the gateway's pages promises."""
    match row:
        case {"key": cell, "default": default}:
            key = cell.strip("`")
            table = f"the gateway's table [{key.rpartition('.')[0]}]"
            yield table
            yield f"{table} has the key {key}"
            if default == "required":
                yield f"{table} requires {key}"
        case {"`api`": cell, "paths": paths}:
            api = f"the gateway's API {cell.strip('`')}"
            yield api
            yield from (f"{api} has {part} in its paths" for part in names_in(paths))
        case {"request": request, "answer": _}:
            yield from (f"the gateway answers {it}" for it in re.findall("`([^`]+)`", request))
        case {"header": headers}:
            yield from (f"the gateway reads the header {name}" for name in names_in(headers))
        case {"added header": headers}:
            yield from (f"the gateway adds the header {name}" for name in names_in(headers))
        case {"status": status, "`x-weir-reason`": reasons}:
            yield from (f"the gateway refuses with {status} for {reason}" for reason in names_in(reasons))
        case {"entry in `allow`": entries}:
            yield from (f"the gateway's allow takes {entry}" for entry in names_in(entries))


def facts(root: Path) -> Iterator[str]:
    """The facts of all pages."""
    for page in PAGES:
        for heading, row in rows((root / "docs/reference" / page).read_text()):
            yield from facts_of_row(heading, row)
    yield from facts_of_commands((root / "docs/reference/cli.md").read_text())
    for file in (root / "docs/reference" / page for page in GATEWAY_PAGES):
        for _, row in rows(file.read_text() if file.exists() else ""):
            yield from facts_of_gateway(row)


if __name__ == "__main__":
    print(*facts(Path(sys.argv[1])), sep="\n")
