"""What Weir does not promise without a quorum: that calls start, and that the open mode keeps caps and credit."""

import math

from .plan import OPEN_GATEWAY, PERIOD_S, PICO_IN_MICRO, TOP_UP_MICRO_USD
from .record import Calls, Record, Span, Spell, Stream

# A client in an outage notices the return of the quorum by a probe, and then resumes gradually.
OUTAGE_END_S = 5


def election_s(sync_s: float) -> float:
    """The longest that a shard with a majority may be without a leader."""
    return 3 + 10 * sync_s


def is_disturbed(record: Record, begin: float, end: float) -> bool:
    """Whether a fault of the cluster can explain that a call in this time was refused or slow."""
    faults: list[Span | Spell] = [*record.during("outage", "restore", "used up", "burst"), *record.spells]
    return any(it.begin <= end and begin <= it.end + OUTAGE_END_S for it in faults)


def is_ungated_in(outage: Span, at: float) -> bool:
    return outage.begin <= at <= outage.end + OUTAGE_END_S


def may_be_ungated(record: Record, at: float) -> bool:
    return any(is_ungated_in(it, at) for it in record.during("outage", "restore"))


def gated(record: Record, stream: Stream) -> Calls:
    """The calls that must have had a decision, which goes by the injected faults and not by what a gateway says."""
    calls = record.calls[stream]
    return calls.only(lambda at, _: not may_be_ungated(record, at)) if stream.tenant == OPEN_GATEWAY else calls


def seconds_in_debt(record: Record, stream: Stream) -> int:
    """How long the top-ups of a payer take to make up for the ungated calls of its dearest outage."""
    if stream.tenant != OPEN_GATEWAY:
        return 0
    calls = record.calls[stream]
    debts = (
        sum(amount for at, amount in zip(calls.arrived, calls.billed, strict=True) if is_ungated_in(it, at))
        for it in record.during("outage")
    )
    return math.ceil(max(debts, default=0) / (TOP_UP_MICRO_USD * PICO_IN_MICRO)) * PERIOD_S


def seconds_at_work(record: Record, begin: float, end: float) -> float:
    """The time between two moments in which there was load, and a cluster that could grant calls."""
    idle, until = 0.0, begin
    for span in sorted(record.during("quiet", "outage", "restore", "used up"), key=lambda it: it.begin):
        idle += max(min(span.end, end) - max(span.begin, until), 0)
        until = max(until, span.end)
    return end - begin - idle
