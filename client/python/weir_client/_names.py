"""Checks of arguments, and names that programs usually hold as something other than text."""

import operator
from collections.abc import Iterable
from typing import Any, SupportsIndex
from uuid import UUID

from ._common import NAME_BYTES_MAX
from .errors import Invalid, WrongType

Name = str | SupportsIndex | UUID
"""A tenant or an id. `42` and `"42"` are the same name, and so are a UUID and its `str`."""


def name_of(value: object, field: str) -> str:
    """A `Name` as text.

    Raises:
        WrongType: It is no `Name`. A bool is none.
        Invalid: It is an integer with more digits than a name has bytes.
    """
    if isinstance(value, str):
        return value
    if isinstance(value, UUID):
        return str(value)
    number = integer_of(value)
    if number is None:
        raise WrongType(f"{field} must be a str, an int or a UUID, not {type(value).__name__}", field=field)
    if abs(number) >= 10**NAME_BYTES_MAX:
        raise Invalid(f"{field} must have at most {NAME_BYTES_MAX} digits", field=field)
    return str(number)


def names_of(value: object, field: str) -> tuple[str, ...]:
    """The texts in any collection, such as the keys of a mapping. Those of a set are sorted, so that all runs agree.

    Raises:
        WrongType: It is no collection of `str`. A `str` is none.
    """
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise WrongType(f"{field} must be a list of str, not {type(value).__name__}", field=field)
    names = tuple(value)
    for at, name in enumerate(names):
        expect(field, name, str, "a str", what=f"{field}[{at}]")
    return tuple(sorted(names)) if isinstance(value, set | frozenset) else names


def integer_of(value: object) -> int | None:
    """An integer of any kind, such as numpy's, as a plain `int`. `None` for anything else, and for a bool."""
    if is_bool(value):
        return None
    try:
        return int(operator.index(value))  # type: ignore[arg-type]
    except TypeError:
        return None


def is_bool(value: object) -> bool:
    """True for Python's bool and for numpy's, both of which pass for numbers."""
    return type(value).__name__ in ("bool", "bool_")


def expect(field: str, value: object, kind: Any, expected: str = "", *, what: str = "") -> None:
    """Raises `WrongType` unless the value is of this kind. `what` is the part of the argument `field` that it is."""
    if not isinstance(value, kind):
        raise WrongType(f"{what or field} must be {expected or kind.__name__}, not {type(value).__name__}", field=field)
