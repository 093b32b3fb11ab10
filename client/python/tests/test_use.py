"""Settling never raises over a value, and each mistake is logged once."""

import math
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any

import numpy
import pytest
from servers import Cluster, eventually

from weir_client import Call, Client, Outcome, Throttled, _use, sync
from weir_client._common import DIMENSIONS_MAX, UNITS_MAX
from weir_client._limits import WARNINGS_MAX

ESTIMATE = 800
Warnings = Callable[[str], list[str]]


class Hostile:
    def __index__(self) -> int:
        raise RuntimeError

    def __repr__(self) -> str:
        raise RuntimeError


# What is reported, what then counts, and how many warnings it draws.
VALUES: list[tuple[object, int, int]] = [
    (0, 0, 0),
    (640.0, 640, 0),
    (numpy.int64(640), 640, 0),
    (numpy.float32(640), 640, 0),
    (Decimal("640.00"), 640, 0),
    (639.2, 640, 1),
    (Fraction(1279, 2), 640, 1),
    ("640", 640, 1),
    *[
        (value, ESTIMATE, 1)
        for value in [
            *[None, True, numpy.True_, "", "many", b"640", [640], 640j, numpy.array([1, 2]), Hostile()],
            *[math.nan, math.inf, Decimal("sNaN"), Decimal("1e999999"), -1, numpy.int8(-1), UNITS_MAX + 1, 10**5000],
        ]
    ],
]


@pytest.fixture
def warnings(caplog: pytest.LogCaptureFixture) -> Warnings:
    """The warnings so far about the use of a target."""
    return lambda target: [it.getMessage() for it in caplog.records if f"the use of {target}:" in it.getMessage()]


@pytest.fixture
def roomy(weir: Cluster) -> Call:
    target = weir.target({"requests": 1000, "tokens": 100_000, "caf\u00e9s": 1000})
    return Call(target, priority="batch", cost={"requests": 1, "tokens": ESTIMATE})


@pytest.mark.parametrize(("value", "counts", "warned"), VALUES, ids=[type(it[0]).__name__ for it in VALUES])
async def test_of_a_value(
    weir: Cluster, roomy: Call, warnings: Warnings, value: object, counts: int, warned: int
) -> None:
    async with Client(weir.seeds, try_timeout=5) as client:
        async with client.admit(roomy) as grant:
            grant.settle(tokens=value, requests=2)
        async with client.admit(replace(roomy, id="detached")) as grant:
            name = grant.detach() or ""
        assert await client.release(roomy.target, name, actual={"tokens": value, "requests": 2}) == "applied"
    with sync.Client(weir.seeds) as blocking, blocking.admit(replace(roomy, id="blocking")) as held:
        held.settle(tokens=value, requests=2)
    assert weir.used(roomy.target).items() >= {"requests": 6, "tokens": 3 * counts}.items()
    assert len(warnings(roomy.target)) == warned


@pytest.mark.parametrize("junk", [{"": 1}, {"a\nb": 1}, {"\ud800": 1}, {"\u00e9" * 65: 1}, {7: 1}], ids=ascii)
def test_a_malformed_dimension_leaves_the_others(weir: Cluster, roomy: Call, warnings: Warnings, junk: Any) -> None:
    with sync.Client(weir.seeds) as client, client.admit(roomy) as grant:
        grant.release(Outcome("failed"), junk | {"tokens": 5})
    assert (weir.used(roomy.target)["tokens"], len(warnings(roomy.target))) == (5, 1)


def test_what_is_no_mapping_leaves_the_estimate(weir: Cluster, roomy: Call, warnings: Warnings) -> None:
    number: Any = 640
    with sync.Client(weir.seeds) as client, client.admit(roomy) as grant:
        grant.release(Outcome("ok"), number)
    assert (weir.used(roomy.target)["tokens"], len(warnings(roomy.target))) == (ESTIMATE, 1)


def test_too_many_dimensions_leave_those_that_were_charged(weir: Cluster, roomy: Call) -> None:
    with sync.Client(weir.seeds) as client, client.admit(roomy) as grant:
        grant.settle(**{f"detail_{it}": 1 for it in range(2 * DIMENSIONS_MAX)}, tokens=5)
    assert weir.used(roomy.target)["tokens"] == 5


def test_only_a_dimension_that_no_limit_counts_is_warned_of(weir: Cluster, roomy: Call, warnings: Warnings) -> None:
    for number in range(3):
        with sync.Client(weir.seeds) as client, client.admit(replace(roomy, id=str(number))) as grant:
            # The policy counts the last, in another spelling.
            grant.settle(tokens=3, input_tokens=2, output_tokens=1, **{"tokns": 1, "cafe\u0301s": 7})
    [warning] = eventually(lambda: warnings(roomy.target), "a warning")
    assert '"tokns"' in warning
    assert f"weir ctl target {roomy.target}" in warning
    assert weir.used(roomy.target) == {"requests": 3, "tokens": 9, "caf\u00e9s": 21}


@pytest.mark.parametrize(
    ("refusal", "seconds", "warned"),
    [
        *[((it,), 7, 0) for it in ("7", numpy.int64(7), timedelta(seconds=7))],
        *[((it,), 0, 1) for it in ("soon", -1, math.nan)],
        ((None,), 0, 0),
        ((10**400,), 31 * 86_400, 0),
        ((7, "a\nb"), 7, 1),
    ],
)
def test_of_a_refusal(weir: Cluster, call: Call, warnings: Warnings, refusal: Any, seconds: int, warned: int) -> None:
    with pytest.raises(Throttled), sync.Client(weir.seeds) as client, client.admit(call) as grant:
        raise Throttled(*refusal)
    assert grant.outcome == Outcome("throttled", seconds)
    assert (weir.count(call.target, "throttled"), len(warnings(call.target))) == (1, warned)


def test_warnings_have_a_bound(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(_use, "_warned", {})
    for number in range(2 * WARNINGS_MAX):
        _use.sendable(f"target {number}", Outcome("throttled", -1))
    assert len(_use._warned) == WARNINGS_MAX
    assert sum("retry_after" in it for it in caplog.messages) == WARNINGS_MAX
    assert sum("further mistakes" in it for it in caplog.messages) == 1


def test_a_use_that_cannot_count_is_warned_of(weir: Cluster, roomy: Call, warnings: Warnings) -> None:
    with sync.Client(weir.seeds) as client, client.admit(roomy) as grant:
        grant.release(Outcome("not_sent"), {"tokens": 5})
        grant.settle(tokens=7)
    unsent, repeated = warnings(roomy.target)
    assert "was not sent" in unsent
    assert "released before" in repeated
    assert weir.used(roomy.target)["tokens"] == 0
