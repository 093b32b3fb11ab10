"""Dollars, which the cluster counts in whole millionths, and prices in millionths of those.

Nothing here depends on the precision of the program's decimal context.
"""

import re
from decimal import Decimal
from fractions import Fraction
from typing import Any

from ._limits import UNITS_MAX
from .errors import Invalid

MICRO_USD = "micro_usd"
"""The dimension of money."""

_DOLLARS = re.compile(r"\$(\d+|\d{1,3}(,\d{3})+)(\.\d+)?", re.ASCII)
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
    whole, part = divmod(units, 10**decimals)
    digits = f"{whole}.{f'{part:0{decimals}}'.rstrip('0'):0<2}"
    amount = Decimal(digits)
    # Serializers that look a value up by its exact type know only the plain one, so that stays where it prints well.
    return amount if str(amount) == digits else _Dollars(digits)


def price_of(pico_usd: int | None) -> Decimal | None:
    """The price in a release, in dollars."""
    return None if pico_usd is None else usd(pico_usd, 12)


def micro_usd(dollars: Decimal | str, field: str, what: str) -> int:
    """Units of `Decimal("49.99")` or `"$49.99"`. Raises `Invalid` about `what` in the argument `field`."""
    if isinstance(dollars, str):
        if not _DOLLARS.fullmatch(dollars):
            raise Invalid(f'{what} must be units as an int, or dollars such as "$49.99", not {dollars!r}', field=field)
        dollars = Decimal(dollars[1:].replace(",", ""))
    if not dollars.is_finite() or not 0 <= dollars <= _MOST:
        raise Invalid(f"{what} must be $0 to ${_MOST}, not {dollars}", field=field)
    if dollars == 0:
        return 0
    if dollars < _LEAST or (units := Fraction(dollars) * 10**6).denominator != 1:
        raise Invalid(f"{what} must have at most six decimals, not {dollars}", field=field)
    return units.numerator
