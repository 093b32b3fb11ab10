"""What a run shows, from the provider's record, as in section VI of the paper."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from provider import Request
from workloads import CAPS, WEIGHTS, Tenant, Workload


@dataclass(frozen=True)
class Record:
    """What happened in one run. It is measured from `start`, for `seconds`."""

    start: float
    seconds: int
    slow: int
    requests: Sequence[Request]
    slot_changes: Sequence[tuple[float, int]]
    #: After a kill: the calls that each workflow says it made; None if it failed or hangs.
    made: dict[str, int | None]


@dataclass(frozen=True)
class Figures:
    """One row of the table; None where a figure has no meaning. report.py explains each."""

    refused_percent: float | None
    cap_percent: float
    jain: float | None
    drf_jain: float | None
    #: Percent of its entitlement that each priority got; each tenant, if there is one priority.
    entitlement_percent: dict[str, float]
    p50_s: float | None
    p95_s: float | None
    slot_s: float | None
    events: float | None
    gap_s: float
    lost: int | None
    doubled: int | None
    served_by_second: list[int]
    refused_by_second: list[int]


def weights(tenants: Sequence[Tenant]) -> dict[Tenant, float]:
    """The tenants of a priority split its weight."""
    peers = Counter(tenant.priority for tenant in tenants)
    return {tenant: WEIGHTS[tenant.priority] / peers[tenant.priority] for tenant in tenants}


def entitled(tenants: Sequence[Tenant]) -> dict[Tenant, float]:
    """Calls per window under weighted dominant-resource fairness, if all always want more."""
    speed = {
        tenant: weight / max(tenant.mean_cost[name] / cap for name, cap in CAPS.items())
        for tenant, weight in weights(tenants).items()
    }
    full = min(cap / sum(speed[it] * it.mean_cost[name] for it in tenants) for name, cap in CAPS.items())
    return {tenant: full * speed[tenant] for tenant in tenants}


def jain(values: Sequence[float]) -> float | None:
    """1 if all values are equal, 1/n if one has everything."""
    return _ratio(sum(values) ** 2, len(values) * sum(value * value for value in values))


def measure(workload: Workload, record: Record) -> Figures:
    """Counts the requests that arrived in the measured time; lost and doubled ones at any time."""
    start, end, windows = record.start, record.start + record.seconds, record.seconds / record.slow
    inside = [it for it in record.requests if start <= it.arrived_at < end]
    served = [it for it in inside if it.served_at]
    refused = [it for it in inside if not it.served_at]
    sharing = workload.tenants if workload.congested else ()
    own = {tenant: [it for it in served if it.tenant == tenant.name] for tenant in sharing}
    due = entitled(workload.tenants)
    # By tokens, so that long answers count for more than short ones.
    achieved = {
        tenant: sum(it.tokens for it in calls) / (windows * due[tenant] * tenant.mean_cost["tokens"])
        for tenant, calls in own.items()
    }
    used = {"requests": len(served), "tokens": sum(it.tokens for it in served)}
    first = {tenant.name for tenant in workload.tenants if tenant.priority == 1}
    latency = sorted(it.served_at - it.wanted_at for it in inside if it.served_at and it.tenant in first)
    events = [it.events for it in served if it.number > 0]
    slot_s = sum(change * (end - max(at, start)) for at, change in record.slot_changes if at < end)
    times = Counter((it.workflow, it.number) for it in record.requests if it.served_at)
    lost = sum(
        1 if count is None else sum((name, number) not in times for number in range(count))
        for name, count in record.made.items()
    )
    return Figures(
        refused_percent=_ratio(100 * len(refused), len(inside)),
        cap_percent=100 * max(used[name] / cap for name, cap in CAPS.items()) / windows,
        jain=jain([len(own[tenant]) / weight for tenant, weight in weights(sharing).items()]),
        drf_jain=jain(list(achieved.values())),
        entitlement_percent=_by_class(achieved),
        p50_s=_percentile(latency, 0.5),
        p95_s=_percentile(latency, 0.95),
        slot_s=_ratio(slot_s, len(served)),
        events=_ratio(sum(events), len(events)),
        gap_s=max(b - a for a, b in pairwise([start, *(it.arrived_at for it in served), end])),
        lost=lost if workload.kill else None,
        doubled=times.total() - len(times) if workload.kill else None,
        served_by_second=_by_second(served, record),
        refused_by_second=_by_second(refused, record),
    )


def _ratio(part: float, whole: float) -> float | None:
    return part / whole if whole else None


def _percentile(ordered: Sequence[float], rank: float) -> float | None:
    return ordered[math.ceil(rank * len(ordered)) - 1] if ordered else None


def _by_class(achieved: dict[Tenant, float]) -> dict[str, float]:
    several = len({tenant.priority for tenant in achieved}) > 1
    classes: dict[str, list[float]] = {}
    for tenant, part in achieved.items():
        classes.setdefault(f"P{tenant.priority}" if several else tenant.name, []).append(part)
    return {name: 100 * sum(parts) / len(parts) for name, parts in classes.items()}


def _by_second(requests: Sequence[Request], record: Record) -> list[int]:
    counts = Counter(int(it.arrived_at - record.start) for it in requests)
    return [counts[second] for second in range(record.seconds)]
