"""Lists the public interface of the Python client, for compare.py: `python list_python.py ROOT`.

griffe reads the source without importing it. Its own comparison is not used, because that does not look into the
private types in a signature, such as the `TypedDict` that holds the keyword arguments of `admit`.
"""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

import griffe
from griffe import Alias, Attribute, Class, Expr, ExprName, ExprSubscript, Function, Module, Object, ParameterKind

PACKAGE = "weir_client"
POSITIONAL = {ParameterKind.positional_only, ParameterKind.positional_or_keyword}
NAMED = {ParameterKind.keyword_only, ParameterKind.positional_or_keyword}
# Special names that say how a class is built, and offer nothing to its users.
HOOKS = {"__post_init__", "__slots__", "__del__"}


def is_public(name: str) -> bool:
    """True for a name without a leading underscore, and for a protocol's method such as `__enter__`."""
    return not name.startswith("_") or (name.endswith("__") and name not in HOOKS)


def exports(module: Module) -> Iterator[tuple[str, Object]]:
    """The paths and objects that a module and its public submodules export: `__all__`, or else what they define."""
    defined = [name for name, member in module.members.items() if not member.is_alias and not member.is_module]
    for name in [name for name in defined if not name.startswith("_")] if module.exports is None else module.exports:
        if member := module.members.get(str(name)):
            yield f"{module.path}.{name}", definition_of(member)
    for name, member in module.members.items():
        if isinstance(member, Module) and not name.startswith("_"):
            yield from exports(member)


def definition_of(member: Object | Alias) -> Object:
    """Follows imports. Raises `griffe.AliasResolutionError` if the imported name does not exist."""
    return member.final_target if isinstance(member, Alias) else member


class Interface:
    """The facts of one version of the package."""

    def __init__(self, package: Module) -> None:
        self.package = package
        self.exported = dict(exports(package))
        self.public_names = {member.path: member.name for member in self.exported.values()}

    def facts(self) -> Iterator[str]:
        """All facts, by the paths under which programs import things."""
        for path, member in self.exported.items():
            yield from self.of_object(path, member, ())

    def of_object(self, path: str, member: Object, within: tuple[str, ...]) -> Iterator[str]:
        """`within` has the private types on the way here, so that one that refers to itself is listed once."""
        yield path
        if isinstance(member, Class):
            yield from self.of_class(path, member, within)
        elif isinstance(member, Function):
            for signature in [member, *(member.overloads or [])]:
                yield from self.of_function(path, signature, within)
        elif isinstance(member, Attribute):
            yield f"{path} is an attribute"
            yield from self.of_type(path, member.annotation, within)
            if member.parent and member.parent.is_module:
                yield from self.of_type(path, member.value, within)

    def of_class(self, path: str, cls: Class, within: tuple[str, ...]) -> Iterator[str]:
        """Its members, including inherited ones, and the bases by which a program can catch or recognize it."""
        for ancestor in [cls, *cls.mro()]:
            is_typed_dict = any("TypedDict" in str(base) for it in [ancestor, *ancestor.mro()] for base in it.bases)
            is_total = str(ancestor.keywords.get("total")) != "False"
            for name, key in ancestor.attributes.items() if is_typed_dict else ():
                annotation = str(key.annotation)
                is_required = annotation.startswith("Required[") or (is_total and "NotRequired[" not in annotation)
                if name in ancestor.members and is_required:
                    yield f"{path} requires {name}"
            for base in ancestor.bases if not is_typed_dict else ():
                origin = base if isinstance(base, str) else base.canonical_path
                if origin in self.public_names or not origin.startswith(f"{PACKAGE}."):
                    yield f"{path} derives from {origin.rpartition('.')[2]}"
        for name, member in cls.all_members.items():
            definition = definition_of(member)
            # Programs are handed the objects of a private class, and of one that is built from those.
            is_internal = name in {"__init__", "__new__"} and (within or self.needs_private_object(definition))
            if is_public(name) and not is_internal:
                yield from self.of_object(f"{path}.{name}", definition, within)

    def needs_private_object(self, function: Object) -> bool:
        """True if a required parameter has a private class for its type."""
        parameters = list(function.parameters) if isinstance(function, Function) else []
        types = [self.own_definition(it.annotation) for it in parameters if it.default is None]
        return any(isinstance(it, Class) and it.path not in self.public_names for it in types)

    def own_definition(self, name: str | Expr | None) -> Object | None:
        """What a name in an annotation stands for, if the package defines it."""
        if not isinstance(name, ExprName) or not name.canonical_path.startswith(f"{PACKAGE}."):
            return None
        named = self.package.modules_collection[name.canonical_path]
        try:
            return definition_of(named)
        except griffe.AliasResolutionError as error:
            if error.alias.target_path.startswith(f"{PACKAGE}."):
                raise
            return None

    def of_function(self, path: str, function: Function, within: tuple[str, ...]) -> Iterator[str]:
        """How it can be called, and what its parameters and its result offer."""
        yield f"{path} is {'an async' if 'async' in function.labels else 'a plain'} function"
        parameters = [it for it in function.parameters if it.name not in {"self", "cls"}]
        for position, parameter in enumerate(parameters):
            if parameter.kind in NAMED:
                key = f"{parameter.name}="
            elif parameter.kind in POSITIONAL:
                key = f"argument {position}"
            else:
                key = "*" if parameter.kind == ParameterKind.var_positional else "**"
            yield f"{path} accepts {key}"
            if parameter.kind in POSITIONAL:
                yield f"{path} accepts {key} at position {position}"
            if parameter.default is None and "*" not in key:
                yield f"{path} requires {key}"
            yield from self.of_type(f"{path}({key})", parameter.annotation, within)
        yield from self.of_type(f"{path}()", function.returns, within)

    def of_type(self, path: str, annotation: str | Expr | None, within: tuple[str, ...]) -> Iterator[str]:
        """The literal values and the package's types in an annotation. A private type is listed in place."""
        if isinstance(annotation, ExprSubscript) and annotation.canonical_path.endswith(".Literal"):
            values = ast.literal_eval(f"[{annotation.slice}]")
            yield from (f"{path} may be {value!r}" for value in values)
        elif named := self.own_definition(annotation):
            if named.path in self.public_names:
                yield f"{path} has the type {self.public_names[named.path]}"
            elif isinstance(named, Class | Attribute) and named.path not in within:
                yield path
                if isinstance(named, Class):
                    yield from self.of_class(path, named, (*within, named.path))
                else:
                    yield from self.of_type(path, named.value, (*within, named.path))
        elif isinstance(annotation, Expr) and not isinstance(annotation, ExprName):
            for part in annotation.iterate(flat=False):
                yield from self.of_type(path, part, within)


def facts(root: Path) -> Iterator[str]:
    """The facts of the package in a checkout."""
    package = griffe.load(PACKAGE, search_paths=[root / "client/python"], allow_inspection=False)
    assert isinstance(package, Module)
    return Interface(package).facts()


if __name__ == "__main__":
    print(*facts(Path(sys.argv[1])), sep="\n")
