"""Dollars, which the cluster counts in whole millionths, and prices in millionths of those.

Nothing here depends on the precision of the program's decimal context.
"""

import logging
import re
from collections.abc import Mapping
from decimal import Decimal
from fractions import Fraction
from typing import Any, SupportsIndex

from ._common import UNITS_MAX
from .errors import Invalid, WrongType

MICRO_USD = "micro_usd"
"""The dimension of money."""

Amount = SupportsIndex | Decimal | str
"""Units as an integer, or dollars as a `Decimal` or as a text such as `"$49.99"`."""

_log = logging.getLogger("weir_client")

# A sign stands before or after the dollar sign. Text editors turn a hyphen into the minus sign U+2212.
_DOLLARS = re.compile(r"([-+\u2212]?\$|\$[-+\u2212])((?:\d+|[1-9]\d{0,2}(?:,\d{3})+)(?:\.\d+)?)", re.ASCII)
# In much of the world, $1.000 is a thousand dollars.
_LIKE_THOUSANDS = re.compile(r"[1-9]\d{0,2}\.\d\d0", re.ASCII)
_LEAST, _MOST = Decimal("1e-6"), Decimal(f"{UNITS_MAX}e-6")


class _Dollars(Decimal):
    """A `Decimal` that prints with all its digits. A plain one prints the price of a few tokens as `7.5E-8`."""

    __slots__ = ()

    def __str__(self) -> str:
        return super().__format__("f")

    def __repr__(self) -> str:
        return f"Decimal('{self}')"

    def __format__(self, specifier: str, /, *context: Any) -> str:
        has_type = specifier.endswith(tuple("eEfFgGn%"))
        has_precision = specifier.rpartition(".")[2].isdigit() and "." in specifier
        return super().__format__(specifier if has_type or has_precision else f"{specifier}f", *context)


def usd(units: int, decimals: int) -> Decimal:
    """Exact dollars, with at least two decimals and no further trailing zeros."""
    whole, part = divmod(abs(units), 10**decimals)
    digits = f"{'-' * (units < 0)}{whole}.{f'{part:0{decimals}}'.rstrip('0'):0<2}"
    amount = Decimal(digits)
    # Serializers that look a value up by its exact type know only the plain one, so that stays where it prints well.
    return amount if str(amount) == digits else _Dollars(digits)


def price_of(pico_usd: int | None) -> Decimal | None:
    """The price in a release, in dollars."""
    return None if pico_usd is None else usd(pico_usd, 12)


def units_of(amount: object, field: str, what: str, *, signed: bool = False) -> object:
    """Units of `Decimal("49.99")` or `"$49.99"`, and anything else but a float as it is, for the Rust client to check.

    Only a `signed` amount may be negative, as `"-$20"` is. Raises `Invalid` about `what` in the argument `field`.
    """
    if isinstance(amount, float):
        message = f'{what} must be units as an int, or dollars as a Decimal or "$49.99", not float'
        raise WrongType(message, field=field)
    dollars = _parsed(amount, field, what, signed) if isinstance(amount, str) else amount
    if not isinstance(dollars, Decimal):
        return amount
    if not dollars.is_finite() or dollars.copy_abs() > _MOST or (dollars < 0 and not signed):
        least = f"-${_MOST}" if signed else "$0"
        raise Invalid(f"{what} must be {least} to ${_MOST}, not {dollars}", field=field)
    if dollars == 0:
        return 0
    if dollars.copy_abs() < _LEAST or (units := Fraction(dollars) * 10**6).denominator != 1:
        raise Invalid(f"{what} must have at most six decimals, not {dollars}", field=field)
    return units.numerator


def _parsed(text: str, field: str, what: str, signed: bool) -> Decimal:
    if not (found := _DOLLARS.fullmatch(text)):
        examples = '"$49.99" or "-$20"' if signed else '"$49.99"'
        raise Invalid(f"{what} must be units as an int, or dollars such as {examples}, not {text!r}", field=field)
    sign, number = found[1].strip("$+"), found[2]
    if _LIKE_THOUSANDS.fullmatch(number):
        _log.warning("%s: %r has a decimal point; if it separates thousands, leave it out", what, text)
    return Decimal(("-" if sign else "") + number.replace(",", ""))


def converted(amounts: object, field: str, what: str, *, signed: bool = False) -> tuple[object, list[str]]:
    """A mapping with `units_of` each value, and the keys of those that were dollars. Anything else stays as it is."""
    if not isinstance(amounts, Mapping):
        return amounts, []
    units = {key: units_of(it, field, f"{what}[{key!r}]", signed=signed) for key, it in amounts.items()}
    return units, [key for key, it in amounts.items() if isinstance(it, Decimal | str) and isinstance(key, str)]
