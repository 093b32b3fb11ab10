"""Lists the documented names of the Rust clients, for compare.py: `python list_rust.py ROOT`.

It parses the source and compiles nothing, so it sees items, methods, fields, variants, implemented traits and the
number of parameters. Changed types, auto traits and what macros generate are left to cargo-semver-checks.
"""

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

CRATES = {"weir_client": "client", "weir_reqwest": "client/reqwest"}
PARSER = Parser(Language(tree_sitter_rust.language()))


def text(node: Node | None) -> str:
    """The source of a node, or nothing for one that is missing."""
    return node.text.decode() if node and node.text else ""


def part(node: Node, name: str) -> str:
    """The source of the child that the grammar calls `name`."""
    return text(node.child_by_field_name(name))


def children(node: Node, name: str) -> list[Node]:
    """The items, fields or parameters in the list that the grammar calls `name`, without comments and attributes."""
    listed = node.child_by_field_name(name)
    return [it for it in listed.named_children if not it.is_extra and it.type != "attribute_item"] if listed else []


def attributes(node: Node) -> str:
    """The source of all attributes before an item."""
    found, before = "", node.prev_named_sibling
    while before and (before.is_extra or before.type == "attribute_item"):
        found += text(before) if before.type == "attribute_item" else ""
        before = before.prev_named_sibling
    return found


def is_documented(node: Node) -> bool:
    """False for an item that is hidden from the documentation, or exists only in tests."""
    return not re.search(r"doc\(hidden\)|cfg\(test\)", attributes(node))


def is_public(node: Node) -> bool:
    """True for a documented item that is `pub` without a restriction."""
    # In a tuple struct, the grammar puts `pub` before the field and not into it.
    return is_documented(node) and any(text(it) == "pub" for it in [node.prev_sibling, *node.children])


def imports(tree: Node, prefix: tuple[str, ...] = ()) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Each name that the argument of a `use` brings in, with its path. The name of a glob is `*`."""
    if tree.type in {"use_list", "scoped_use_list"}:
        prefix += tuple(filter(None, part(tree, "path").split("::")))
        for branch in children(tree, "list") if tree.type == "scoped_use_list" else tree.named_children:
            yield from imports(branch, prefix)
    else:
        path = prefix + tuple((part(tree, "path") if tree.type == "use_as_clause" else text(tree)).split("::"))
        path = path[:-1] if path[-1] == "self" else path
        yield part(tree, "alias") or path[-1], path


@dataclass(eq=False)
class Module:
    """A module, with everything that has a name in it."""

    parent: "Module | None"
    items: dict[str, "Module | Node"] = field(default_factory=dict)
    imported: dict[str, tuple[str, ...]] = field(default_factory=dict)
    public: list[str] = field(default_factory=list)
    impls: list[Node] = field(default_factory=list)

    def read(self, nodes: list[Node], folder: Path) -> "Module":
        """Adds these items. The files of submodules are in `folder`. Exits at a public glob, whose names it lacks."""
        for node in nodes:
            names = [part(node, "name")]
            if "cfg(test)" in attributes(node):
                continue
            if argument := node.type == "use_declaration" and node.child_by_field_name("argument"):
                self.imported |= (imported := dict(imports(argument)))
                names = list(imported)
            elif node.type == "impl_item":
                self.impls.append(node)
            elif node.type == "mod_item":
                below = folder / names[0]
                inner = children(node, "body") if part(node, "body") else parse(file_of(below))
                self.items[names[0]] = Module(self).read(inner, below)
            elif names[0]:
                self.items[names[0]] = node
            if is_public(node):
                if "*" in names:
                    sys.exit(f"{folder}: name each item in `{text(node)}`")
                self.public += names
        return self

    def resolve(self, path: tuple[str, ...]) -> "Module | Node | None":
        """What a path means in this module; `None` if that is in another crate."""
        first, rest = path[0], path[1:]
        found: Module | Node | None = self.items.get(first)
        if first == "crate" and self.parent:
            return self.parent.resolve(path)
        if first in {"crate", "self", "super"}:
            found = self.parent if first == "super" else self
        elif found is None and self.imported.get(first, (first,))[0] != first:
            found = self.resolve(self.imported[first])
        if not rest:
            return found
        return found.resolve(rest) if isinstance(found, Module) else None

    def all_impls(self) -> Iterator[tuple["Module | Node | None", Node]]:
        """The `impl` blocks of this module and those below it, each after its type. Private traits are left out."""
        for block in self.impls:
            own_trait = self.resolve(path_of(part(block, "trait")))
            if not isinstance(own_trait, Node) or is_public(own_trait):
                yield self.resolve(path_of(part(block, "type"))), block
        for item in self.items.values():
            if isinstance(item, Module):
                yield from item.all_impls()


def path_of(source: str) -> tuple[str, ...]:
    """The path of a type or a trait, without its arguments."""
    return tuple(source.partition("<")[0].split("::"))


def file_of(folder: Path) -> Path:
    """The file of the module whose submodules would be in `folder`."""
    return folder / "mod.rs" if (folder / "mod.rs").exists() else folder.with_suffix(".rs")


def parse(file: Path) -> list[Node]:
    """The items of a file. Exits if the parser does not understand all of it."""
    root = PARSER.parse(file.read_bytes()).root_node
    if root.has_error:
        sys.exit(f"{file} cannot be parsed")
    return root.named_children


def trait_name(source: str) -> str:
    """A trait and its arguments without their modules, which depend on the imports of a file."""
    return re.sub(r"\w+::|\s", "", source)


def of_item(path: str, item: Node) -> Iterator[str]:
    """The facts of an item, a field or a variant, apart from those in `impl` blocks."""
    yield path
    for derived in re.findall(r"derive\(([^)]*)\)", attributes(item)):
        yield from (f"{path} implements {trait_name(name)}" for name in derived.split(",") if name.strip())
    if item.type in {"function_item", "function_signature_item"}:
        yield f"{path} has {len(children(item, 'parameters'))} parameters"
    elif item.type in {"struct_item", "enum_item", "enum_variant", "trait_item"}:
        members = [it for it in children(item, "body") if it.type != "visibility_modifier"]
        visible = [it for it in members if (is_public if item.type == "struct_item" else is_documented)(it)]
        # A program may build, match or implement such a type by naming all its members.
        is_exhaustive = visible == members and "non_exhaustive" not in attributes(item)
        if is_exhaustive:
            yield f"an exhaustive use of {path}"
        for position, member in enumerate(visible):
            is_in_tuple = member.parent and member.parent.type == "ordered_field_declaration_list"
            name = str(position) if is_in_tuple else part(member, "name")
            yield from of_item(f"{path}::{name}", member)
            if is_exhaustive and member.type != "function_item":
                yield f"an exhaustive use of {path} requires {name}"


def of_module(path: str, module: Module, impls: list[tuple[Module | Node | None, Node]]) -> Iterator[str]:
    """The facts of all that a module exports. Of an item from another crate, there is only its name."""
    for name in module.public:
        yield (exported := f"{path}::{name}")
        item = module.resolve((name,))
        if isinstance(item, Module):
            yield from of_module(exported, item, impls)
        elif item:
            yield from of_item(exported, item)
            for block in (block for owner, block in impls if owner is item and is_documented(block)):
                if trait := part(block, "trait"):
                    yield f"{exported} implements {trait_name(trait)}"
                for member in filter(is_public, children(block, "body")):
                    yield from of_item(f"{exported}::{part(member, 'name')}", member)


def facts(root: Path) -> Iterator[str]:
    """The facts of both crates in a checkout."""
    for name, folder in CRATES.items():
        source = root / folder / "src"
        crate = Module(None).read(parse(source / "lib.rs"), source)
        yield from of_module(name, crate, list(crate.all_impls()))


if __name__ == "__main__":
    print(*facts(Path(sys.argv[1])), sep="\n")
