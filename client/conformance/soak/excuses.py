"""What Weir does not promise: the cap of a caller in the open mode without a quorum, and use after a backup."""

from .plan import OPEN_GATEWAY
from .record import Calls, Record, Stream

# A client in an outage notices the return of the quorum by a probe, and then resumes gradually.
OUTAGE_END_S = 5


def may_be_ungated(record: Record, at: float) -> bool:
    return any(it.begin <= at <= it.end + OUTAGE_END_S for it in record.during("outage", "restore"))


def gated(record: Record, stream: Stream) -> Calls:
    """The calls that must have had a decision, which goes by the injected faults and not by what a gateway says."""
    calls = record.calls[stream]
    return calls.only(lambda at, _: not may_be_ungated(record, at)) if stream.tenant == OPEN_GATEWAY else calls


def is_lost(record: Record, at: float) -> bool:
    """Whether the restored cluster knows nothing of a call that arrived then."""
    return any(it.kind == "lost" and it.begin < at <= it.end for it in record.spans)


def seconds_at_work(record: Record, begin: float, end: float) -> float:
    """The time between two moments in which there was load, and a cluster that could grant calls."""
    idle, until = 0.0, begin
    for span in sorted(record.during("quiet", "outage", "restore", "used up"), key=lambda it: it.begin):
        idle += max(min(span.end, end) - max(span.begin, until), 0)
        until = max(until, span.end)
    return end - begin - idle
