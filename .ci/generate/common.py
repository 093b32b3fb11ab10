"""Writes the constants of client/common.toml into each language: `python3 common.py [--check]`.

With `--check` it changes nothing, and fails if a file is out of date. The output needs no formatter.
"""

import json
import sys
import tomllib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
# Go's tools recognize this form.
NOTE = "Code generated from client/common.toml. DO NOT EDIT."
WIDTH = 120

Constants = dict[str, dict[str, Any]]


def literal(value: Any, brackets: str, pair: str, indent: str, indent_width: int = 4) -> str:
    """A number, or a list in `brackets`. The entries of a table are formatted by `pair`, and get a line each."""
    if isinstance(value, int):
        return f"{value:_}" if value > 9999 else str(value)
    opening, closing = brackets[:-1], brackets[-1]
    if isinstance(value, dict):
        rows = [pair.format(json.dumps(key), json.dumps(it)) + "," for key, it in value.items()]
    elif all(isinstance(it, int) for it in value):
        return opening + ", ".join(map(str, value)) + closing
    else:
        rows = filled((json.dumps(it) + "," for it in value), WIDTH - indent_width)
    return "\n".join([opening, *(indent + row for row in rows), closing])


def filled(items: Iterable[str], width: int) -> list[str]:
    """The items, separated by spaces, in lines of at most `width` characters."""
    rows: list[str] = []
    for item in items:
        if rows and len(rows[-1]) + 1 + len(item) <= width:
            rows[-1] += " " + item
        else:
            rows.append(item)
    return rows


def rust(constants: Constants) -> Iterator[str]:
    yield f"//! What has to be the same in all clients. {NOTE}\n"
    for name, it in constants.items():
        value, kind = it["value"], it.get("rust", "usize")
        if not isinstance(value, int):
            kind = f"[{kind}; {len(value)}]"
        text = literal(value, "[]", "({}, {})", "    ")
        yield f"/// {it['doc']}"
        if "\n" in text and isinstance(value, list):
            yield "#[rustfmt::skip]"
        yield f"{'pub' if it.get('public') else 'pub(crate)'} const {name}: {kind} = {text};"


def proto(constants: Constants, copies: Constants) -> Iterator[str]:
    """Also has the compiler compare the node's bounds with the `copies` that other languages get."""
    yield from rust(constants)
    yield "\n// The clients in other languages have copies of these bounds."
    for it in copies.values():
        yield f"const _: () = assert!({it['is']} == {literal(it['value'], '', '', '')});"


def typescript(constants: Constants) -> Iterator[str]:
    yield f"/** What has to be the same in all clients. {NOTE} */\n"
    for name, it in constants.items():
        kind = ": readonly (readonly [string, string])[]" if isinstance(it["value"], dict) else ""
        yield f"/** {it['doc']} */"
        yield f"export const {name}{kind} = {literal(it['value'], '[]', '[{}, {}]', '  ')};"


def go(package: str, constants: Constants) -> Iterator[str]:
    yield f"// {NOTE}\n\npackage {package}"
    numbers, lists = [], []
    for name, it in constants.items():
        value, name = it["value"], name.title().replace("_", "")
        # The other packages keep theirs to themselves.
        name = name if package == "wire" else name[0].lower() + name[1:]
        if isinstance(value, int):
            numbers += [f"\t// {it['doc']}", f"\t{name} = {literal(value, '', '', '')}"]
        else:
            kind = "[2]string" if isinstance(value, dict) else "int" if isinstance(value[0], int) else "string"
            text = literal(value, f"[]{kind}{{}}", "{{{}, {}}}", "\t")
            lists += ["", f"// {it['doc']}", f"var {name} = {text}"]
    yield from ["", "const (", *numbers, ")", *lists]


def python(constants: Constants) -> Iterator[str]:
    yield f'"""What has to be the same in all clients. {NOTE}"""\n'
    for name, it in constants.items():
        text = literal(it["value"], "()", "({}, {})", "    ")
        yield f"# {it['doc']}"
        yield f"{name} = {text}" + ("  # fmt: skip" if "\n" in text and isinstance(it["value"], list) else "")


def files(constants: Constants) -> dict[str, str]:
    """The text of each generated file, by its path."""
    copies = {name: it for name, it in constants.items() if "is" in it}
    writers: dict[str, tuple[str, Callable[[Constants], Iterator[str]]]] = {
        "proto": ("proto/src/common.rs", partial(proto, copies=copies)),
        "rust": ("client/src/common.rs", rust),
        "typescript": ("client/typescript/src/common.ts", typescript),
        "go": ("client/go/common.go", partial(go, "weir")),
        "go-wire": ("client/go/internal/wire/common.go", partial(go, "wire")),
        "go-provider": ("client/go/internal/provider/common.go", partial(go, "provider")),
        "python": ("client/python/weir_client/_common.py", python),
    }
    if unknown := {place for it in constants.values() for place in it["in"]} - set(writers):
        sys.exit(f"client/common.toml names {', '.join(sorted(unknown))}; choose from {', '.join(writers)}")
    return {
        path: "\n".join(write({name: it for name, it in constants.items() if place in it["in"]})) + "\n"
        for place, (path, write) in writers.items()
    }


def main(arguments: list[str]) -> None:
    if arguments not in ([], ["--check"]):
        sys.exit(__doc__)
    wanted = files(tomllib.loads((ROOT / "client/common.toml").read_text()))
    stale = [path for path, text in wanted.items() if not (ROOT / path).exists() or (ROOT / path).read_text() != text]
    if stale and arguments:
        sys.exit(f"out of date: {', '.join(stale)}; edit client/common.toml, and run python3 .ci/generate/common.py")
    for path in stale:
        (ROOT / path).write_text(wanted[path])


if __name__ == "__main__":
    main(sys.argv[1:])
