"""At ten times the usual size, each item costs a node about as much as before."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

import loads
from loads import Load
from node import running
from usage import cpu_s, peak_bytes

FACTOR = 10
# An item may cost this much more. A cost in proportion to the size would show as 10, and one in proportion to its root
# as 3.2. Trees that get deeper, tables that have just doubled and a cache that no longer fits stay below 2.
GROWTH_MAX = 2.0
MEMORY_MIB = 1024
# A node has 16 by default.
SHARDS = 16
# This part of the usual size comes before the measurement. What a node allocates once would otherwise be spread over
# the few items of the small run, and hide growth.
WARM_UP_PART = 10


@dataclass(frozen=True)
class Job:
    name: str
    usual: int
    load: Load


@dataclass(frozen=True)
class Cost:
    """Of one item."""

    cpu_us: float
    peak_bytes: float


JOBS = [
    Job("targets", 1_000, loads.TARGETS),
    Job("tenants", 10_000, loads.TENANTS),
    Job("accounts", 96_000, loads.ACCOUNTS),
    Job("waiting calls", 10_000, loads.WAITING),
]


def measure(job: Job, size: int, directory: Path) -> Cost:
    warm_up, measured = range(job.usual // WARM_UP_PART), range(job.usual // WARM_UP_PART, size)
    with running(directory, shards=SHARDS, memory_mib=MEMORY_MIB) as node:
        job.load.prepare(node)
        job.load.add(node, warm_up).require()
        cpu, peak = cpu_s(node.pid), peak_bytes(node.pid)
        job.load.add(node, measured).require()
        return Cost(1e6 * (cpu_s(node.pid) - cpu) / len(measured), (peak_bytes(node.pid) - peak) / len(measured))


@pytest.mark.parametrize("job", JOBS, ids=lambda it: it.name)
def test_growth(job: Job, tmp_path: Path, record_property: Callable[[str, object], None]) -> None:
    usual = measure(job, job.usual, tmp_path / "usual")
    large = measure(job, FACTOR * job.usual, tmp_path / "large")
    time, memory = large.cpu_us / usual.cpu_us, large.peak_bytes / usual.peak_bytes
    row = {
        "items": job.name,
        "sizes": f"{job.usual:,} / {FACTOR * job.usual:,}",
        "processor time of each, µs": f"{usual.cpu_us:,.1f} / {large.cpu_us:,.1f}",
        "ratio of time": f"{time:.2f}",
        "peak memory of each, bytes": f"{usual.peak_bytes:,.0f} / {large.peak_bytes:,.0f}",
        "ratio of memory": f"{memory:.2f}",
    }
    record_property("growth", row)
    assert time <= GROWTH_MAX, row
    assert memory <= GROWTH_MAX, row
