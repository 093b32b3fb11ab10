"""Dollars print as people write them, however few they are."""

import copy
from decimal import Decimal

import pytest

from weir_client._money import price_of


@pytest.mark.parametrize(
    ("pico_usd", "text"),
    [(0, "0.00"), (1, "0.000000000001"), (75_000, "0.000000075"), (6 * 10**9, "0.006"), (50 * 10**12, "50.00")],
)
def test_a_price_has_no_exponent(pico_usd: int, text: str) -> None:
    price = price_of(pico_usd)
    assert price == Decimal(text)
    assert [str(price), f"{price}", str(copy.deepcopy(price))] == [text] * 3
    assert (f"{price:>20}", repr(price)) == (text.rjust(20), f"Decimal('{text}')")
    for specifier in (".2f", "e", ".3"):
        assert format(price, specifier) == format(Decimal(text), specifier)
