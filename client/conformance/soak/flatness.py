"""Whether a resource stays flat, apart from the bounded growth that Weir documents.

Use rises and falls with snapshots, leaderships and connections, but only a leak raises its floor. So the rule leaves
out the warm-up, and compares the lowest sample of the first third of the rest with that of the last third.
"""

from collections.abc import Sequence
from typing import NamedTuple

from .record import Finding, Gauge, Resource, Sample

MIB = 1 << 20

# A node keeps calls for a replay, and grants that nobody releases, for ten minutes. Released calls go after 15 s.
WARM_UP_S = 12 * 60
# Each third must hold several snapshots and kills, or its lowest sample is no floor.
SECONDS_MIN = WARM_UP_S + 12 * 60
# Log files have 16 MiB, and are reused from the fifth on. One more fills while that is done, and entries that are
# still needed are moved to files of their own, of which there are two while they are compacted.
LOG_BYTES_MAX = (5 + 1 + 2) * 16 * MIB
# The nodes' `history.max_mib` and `history.spend_max_mib`. It is their least value, so that a long run gets there.
HISTORY_ROWS_MIB = 1
# The store empties each segment of 512 KiB that is less than half in use. A page of at least eight rows comes with up
# to nine changes, which with their headers triple it at most. Eight more segments are being filled, emptied or freed.
HISTORY_BYTES_MAX = 2 * 3 * (2 * HISTORY_ROWS_MIB * MIB) + 8 * MIB // 2


class Tolerance(NamedTuple):
    """By how much a floor may rise: the sum of these."""

    amount: int
    part: float = 0
    """Of the first floor."""
    a_minute: int = 0


TOLERANCES: dict[Resource, Tolerance] = {
    # The history's cache fills slowly up to 8 MiB, and the allocator keeps pages that are partly free.
    "memory": Tolerance(8 * MIB, part=0.1),
    # A garbage collector enlarges its heap in steps, and in proportion to it.
    "client memory": Tolerance(8 * MIB, part=0.25),
    # Each worker may have one or none at a given moment, and a driver has up to 64 workers. A socket that is left over
    # from a killed node is no connection, but one of the other descriptors.
    "connections": Tolerance(64),
    # Up to eight log files are open. That is less than one for each kill between the thirds of a run of 45 minutes.
    "descriptors": Tolerance(8),
    # Snapshots, whose size follows the calls that happen to be remembered: up to two periods' bursts. They also have
    # tables that no run fills: each minute adds up to 48 top-ups, 40 records of the audit trail and 10 reports of
    # ungated calls. These take up to 160 bytes each, and a node may have two snapshots of them.
    "other files": Tolerance(MIB, a_minute=(48 + 40 + 10) * 160 * 2),
}


def shown(resource: Resource, value: float) -> str:
    return f"{value:.0f}" if resource in ("connections", "descriptors") else f"{value / MIB:.1f} MiB"


def flat(gauge: Gauge, samples: Sequence[Sample], seconds: float) -> Finding:
    subject, resource = f"{gauge.owner}, {gauge.resource}", gauge.resource
    if seconds < SECONDS_MIN:
        seen = " to ".join(shown(resource, it.value) for it in (*samples[:1], *samples[-1:]))
        return Finding(
            "flat", subject, "not judged", f"went from {seen}; it takes {SECONDS_MIN // 60} minutes to judge"
        )
    third = (seconds - WARM_UP_S) / 3
    first = [it.value for it in samples if WARM_UP_S <= it.at < WARM_UP_S + third]
    last = [it.value for it in samples if seconds - third <= it.at]
    if not first or not last:
        return Finding("flat", subject, "failed", "samples are missing")
    tolerance = TOLERANCES[resource]
    most = min(first) * (1 + tolerance.part) + tolerance.amount + tolerance.a_minute * 2 * third / 60
    before, after, bound = (shown(resource, it) for it in (min(first), min(last), most))
    return Finding.of("flat", subject, min(last) <= most, f"its floor went from {before} to {after} (at most {bound})")


def bounded_log(gauge: Gauge, samples: Sequence[Sample], reused: bool) -> Finding:
    """The log grows by design until its files are reused, however long that takes, so it has a ceiling instead."""
    subject, peak = f"{gauge.owner}, log", max(it.value for it in samples)
    detail = f"its peak was {shown('log', peak)} (at most {shown('log', LOG_BYTES_MAX)})"
    if peak <= LOG_BYTES_MAX and not reused:
        return Finding("flat", subject, "not judged", f"{detail}; the run was too short for a file to be reused")
    return Finding.of("flat", subject, peak <= LOG_BYTES_MAX, detail)


def bounded_history(gauge: Gauge, samples: Sequence[Sample]) -> Finding:
    """The history grows by design until its rows are at their limits, which takes hours, so it has a ceiling too."""
    peak = max(it.value for it in samples)
    detail = f"its peak was {shown('history', peak)} (at most {shown('history', HISTORY_BYTES_MAX)})"
    return Finding.of("flat", f"{gauge.owner}, history", peak <= HISTORY_BYTES_MAX, detail)
