"""Finds the imports between the modules of a Rust library, from its source.

An import is any path that leaves its module through `crate`, `$crate` or `super`, any `use` of a submodule, and any
call of another module's macro. Code behind `#[cfg(test)]` is left out. What this reader cannot follow raises a
`ValueError`.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TOKEN = re.compile(
    r"""//[^\n]* | /\*
    | [bc]?r(?P<hashes>\#*)".*?"(?P=hashes) | "(?:\\.|[^"\\])*" | '(?:\\.[^']*|[^'\\])'
    | \w+ | :: | \S""",
    re.VERBOSE | re.DOTALL,
)
COMMENT_MARK = re.compile(r"/\*|\*/")
# Attributes name functions in strings, as in `#[serde(with = "crate::text::list")]`.
QUOTED_PATH = re.compile(r'"((?:crate|super)(?:::\w+)+)"')
ONLY_IN_TESTS = ["#", "[", "cfg", "(", "test", ")", "]"]
DEPTH = {"(": 1, "[": 1, "{": 1, ")": -1, "]": -1, "}": -1}

Names = tuple[str, ...]


@dataclass(frozen=True, order=True)
class Import:
    """A place at which one top-level module names another."""

    importer: str
    imported: str
    file: Path
    line: int


@dataclass(frozen=True)
class Mention:
    """A path from the root of the crate, or the name of a macro with its `!`, and where it stands."""

    module: Names
    path: Names
    file: Path
    line: int


def tokens(source: str) -> Iterator[tuple[str, int]]:
    """Each token outside comments, with its line. A literal is one token, unless it quotes a path."""
    line, counted, position = 1, 0, 0
    while found := TOKEN.search(source, position):
        text, position = found[0], found.end()
        line, counted = line + source.count("\n", counted, found.start()), found.start()
        if text == "/*":
            position = comment_end(source, found.start())
        elif quoted := QUOTED_PATH.fullmatch(text):
            yield from ((it, line) for it in re.split("(::)", quoted[1]))
        elif not text.startswith("//"):
            yield text, line


def comment_end(source: str, start: int) -> int:
    """The position after a block comment, which may contain others."""
    depth = 0
    for mark in COMMENT_MARK.finditer(source, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    raise ValueError("a comment does not end")


def item_end(words: list[str], start: int) -> int:
    """The index after the item, field or statement that begins at `start`."""
    depth = 0
    for at in range(start, len(words)):
        depth += DEPTH.get(words[at], 0)
        if depth < 0:
            return at
        if depth == 0 and words[at] in (";", ",", "}"):
            return at + 1
    return len(words)


def use_tree(words: list[str], at: int, prefix: Names = ()) -> tuple[list[tuple[Names, str]], int]:
    """The paths of the tree at `at`, each with the name that it binds, and the index after the tree."""
    if words[at] == "{":
        paths, at = [], at + 1
        while words[at] != "}":
            inner, at = use_tree(words, at, prefix)
            paths += inner
            at += words[at] == ","
        return paths, at + 1
    path = prefix if words[at] == "self" else (*prefix, words[at])
    if words[at + 1] == "::" and words[at + 2] != "<":
        return use_tree(words, at + 2, path)
    if words[at + 1] == "as":
        return [(path, words[at + 2])], at + 3
    return [(path, path[-1])], at + 1


def from_root(module: Names, path: Names) -> Names:
    """Spells from the root of the crate a path that stands in `module`."""
    while path[:1] in (("crate",), ("super",)):
        module, path = () if path[0] == "crate" else module[:-1], path[1:]
    return module + path


@dataclass
class Library:
    """What has been read of a library."""

    modules: list[str] = field(default_factory=list)
    # The modules at any depth.
    declared: set[Names] = field(default_factory=set)
    # The top-level module behind each name that the root exports again, and behind each macro.
    owners: dict[str, str] = field(default_factory=dict)
    mentions: list[Mention] = field(default_factory=list)

    @classmethod
    def read(cls, src: Path) -> "Library":
        """Reads `lib.rs` in a folder, and all the modules that it declares."""
        library = cls()
        library.read_file(src, src / "lib.rs", ())
        return library

    def read_file(self, src: Path, file: Path, module: Names) -> None:
        found = list(tokens(file.read_text()))
        words = [word for word, _ in found] + [""]
        # The modules that are open in this file, each with the index after its end.
        scopes, at = [(module, len(words))], 0
        while at < len(found):
            scopes = [it for it in scopes if at < it[1]]
            module, word, after = scopes[-1][0], words[at], at + 1
            paths: list[tuple[Names, str]] = []
            if words[at : at + len(ONLY_IN_TESTS)] == ONLY_IN_TESTS:
                after = item_end(words, at)
            elif words[at : at + 3] in (["#", "[", "path"], ["extern", "crate", "self"], ["include", "!", "("]):
                raise ValueError(f"{file}:{found[at][1]}: cannot follow this to a module")
            elif words[at : at + 3] == ["pub", "(", "in"]:
                after = words.index(")", at)
            elif word == "mod":
                child = (*module, words[after])
                self.declared.add(child)
                if not module:
                    self.modules.append(child[0])
                if words[at + 2] == "{":
                    scopes.append((child, item_end(words, at)))
                else:
                    single = src.joinpath(*child).with_suffix(".rs")
                    self.read_file(src, single if single.exists() else src.joinpath(*child, "mod.rs"), child)
            elif word == "use" and words[after] != "<":
                paths, after = use_tree(words, after + (words[after] == "::"))
            elif word in ("crate", "super") and words[after] == "::":
                paths, after = use_tree(words, at)
            elif word == "macro_rules" and module:
                self.owners[f"{words[at + 2]}!"] = module[0]
            elif words[after] == "!" and module:
                self.mentions.append(Mention(module, (f"{word}!",), file, found[at][1]))
            for path, name in paths:
                if not module:
                    self.owners[name] = from_root(module, path)[0]
                elif path[0] in ("crate", "super") or (*module, path[0]) in self.declared:
                    self.mentions.append(Mention(module, from_root(module, path), file, found[at][1]))
            at = after

    def imports(self) -> list[Import]:
        """All imports between top-level modules, in order."""
        found = set()
        for it in self.mentions:
            name = it.path[0] if it.path else "crate"
            imported = name if name in self.modules else self.owners.get(name)
            if imported is None and not name.endswith("!"):
                raise ValueError(f"{it.file}:{it.line}: cannot tell which module `{name}` stands for")
            if imported in self.modules and imported != it.module[0]:
                found.add(Import(it.module[0], imported, it.file, it.line))
        return sorted(found)

    def upward_imports(self, layers: list[str]) -> list[str]:
        """Describes each import of a module that stands earlier in `layers` than its importer. Every cycle has one."""
        upward = [it for it in self.imports() if layers.index(it.imported) < layers.index(it.importer)]
        return [f"{it.file}:{it.line}: {it.importer} imports {it.imported}, which is above it" for it in upward]

    def imports_within(self, top: str) -> set[tuple[str, str]]:
        """Each importer and imported module inside a top-level one. A name that is exported again is its exporter's."""
        found = set()
        for it in self.mentions:
            if it.module[0] == top and it.path[:1] == (top,):
                prefixes = (it.path[:length] for length in range(len(it.path), 0, -1))
                imported = next(prefix for prefix in prefixes if prefix in self.declared)
                found.add(("::".join(it.module), "::".join(imported)))
        return {(importer, imported) for importer, imported in found if importer != imported}


def in_cycles(imports: set[tuple[str, str]]) -> list[str]:
    """The modules that import themselves through others."""
    reached = set(imports)
    while more := {(start, end) for start, via in reached for importer, end in imports if importer == via} - reached:
        reached |= more
    return sorted(start for start, end in reached if start == end)
