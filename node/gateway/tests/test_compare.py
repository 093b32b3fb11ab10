"""The mock that judges the comparison with LiteLLM, and the figures that are made of its counts."""

import pytest

from answers import Use
from compare import CAPACITY, Result, calls_of
from deployments import LIMITS, Deployments


def test_a_window_frees_a_charge_after_a_minute_and_counts_no_refused_call() -> None:
    mock, use = Deployments(0, "windows"), Use("chat", 29_900, 100)
    assert [mock.decide(it, "north", use).status for it in (0, 10)] == [200, 200]
    refusal = mock.decide(45, "north", use)
    assert (refusal.status, refusal.headers["retry-after"]) == (429, "15")
    assert [refusal.headers[f"x-ratelimit-{it}-tokens"] for it in ("remaining", "reset")] == ["0", "25.000s"]
    assert [mock.decide(it, "north", use).status for it in (59.9, 60, 69.9, 70)] == [429, 200, 429, 200]


def test_a_bucket_refills_evenly_up_to_its_cap() -> None:
    mock, use = Deployments(0, "buckets"), Use("chat", 1, 1)

    def served(now_s: float) -> int:
        return sum(mock.decide(now_s, "north", use).status == 200 for _ in range(100))

    mock.decide(0, "north", use)
    # 18 at first, and then one a second.
    assert [served(0.5), served(10.5), served(1000)] == [17, 10, 60]


def test_a_dead_deployment_charges_nothing_and_returns() -> None:
    mock, use = Deployments(0, "windows"), Use("chat", 59_900, 100)
    mock.dead_s = (1, 2)
    calls = [(1, "north"), (1, "east"), (2, "north")]
    assert [mock.decide(at_s, name, use).status for at_s, name in calls] == [503, 200, 200]


@pytest.mark.parametrize("counting", ["windows", "buckets"])
def test_a_provider_that_is_offered_far_too_much_is_used_fully(counting: str) -> None:
    mock, calls = Deployments(0, counting), calls_of("overload", 660, 1)
    assert len(calls) == pytest.approx(11 * 1.3 * sum(CAPACITY.values()), rel=0.05)
    for call in calls:
        for name in LIMITS:
            mock.decide(call.at_s, name, Use("chat", call.inputs, call.outputs))
    result = Result(600, [], [it for it in mock.arrivals if it.at_s >= 60], 0)
    assert result.capacity_used() == pytest.approx(1, abs=0.02)
