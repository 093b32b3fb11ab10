"""All that a run has seen, which is all that the judge reads. Times are seconds since the load began."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import compress
from typing import Literal, NamedTuple

from .plan import Act, Target


class Stream(NamedTuple):
    """The calls of one client to one target."""

    target: str
    tenant: str


@dataclass
class Calls:
    """What the provider saw of a stream, with one item for each call in every list, in no exact order.

    Plain numbers give the garbage collector no further objects to track.
    """

    arrived: list[float] = field(default_factory=list)
    arrived_unix: list[float] = field(default_factory=list)
    answered: list[float] = field(default_factory=list)
    billed: list[int] = field(default_factory=list)
    """The provider's invoice, in 10^-12 dollars."""
    upstream: list[str] = field(default_factory=list)

    def only(self, keeps: Callable[[float, str], bool]) -> "Calls":
        """The calls for whose arrival and upstream `keeps` holds."""
        kept = list(map(keeps, self.arrived, self.upstream))
        return Calls(**{name: list(compress(items, kept)) for name, items in vars(self).items()})

    def since(self, at: float) -> "Calls":
        """A copy of the calls from about this time on. Its cost does not grow with the earlier ones."""
        first = bisect_left(self.arrived, at)
        return Calls(**{name: items[first:] for name, items in vars(self).items()})


class Counts(NamedTuple):
    """What a driver, or the callers of a gateway, say of a stream."""

    sent: int
    errors: int = 0
    prepaid: int = 0


class Row(NamedTuple):
    """A row of the ledger. Amounts are in 10^-12 dollars."""

    calls: int
    settled: int
    estimated: int = 0


class Reading(NamedTuple):
    """What the cluster has said about the priced targets, at a time when no call ran."""

    at: float
    ledger: dict[Stream, Row]
    open_grants: dict[str, int]
    balances: dict[Stream, int]
    """Of credit, in 10^-6 dollars."""


class TopUp(NamedTuple):
    at: float
    """When it was first sent."""
    target: str
    tenant: str


SpanKind = Literal["quiet", "outage", "lost", "restore", "used up", "lowered", "burst"]


class Span(NamedTuple):
    """A time in which the run differs from its usual course.

    `quiet`: the load has stopped. `outage`: a majority is dead. `lost`: from the backup until the cluster's end.
    `restore`: from then until a new cluster runs. `used up`: its limits still count what the backup may have missed.
    `lowered`: the lower caps are certainly in force. `burst`: the nodes are overloaded, which excuses no cap.
    """

    kind: SpanKind
    begin: float
    end: float


class Kill(NamedTuple):
    at: float
    node: int
    led: Sequence[int]
    """The shards that the node led."""


class Spell(NamedTuple):
    """A time in which every sync of every node takes `sync_s`."""

    begin: float
    end: float
    sync_s: float
    nodes: int
    """How many have had such a sync."""


class Setback(NamedTuple):
    """A call beside the hostile tenant that has failed, or has taken too long."""

    target: str
    tenant: str
    begin: float
    end: float
    status: int


class Stall(NamedTuple):
    """A time in which the provider did not run."""

    until: float
    seconds: float


Resource = Literal["memory", "client memory", "connections", "descriptors", "log", "history", "other files"]


class Gauge(NamedTuple):
    owner: str
    resource: Resource


class Sample(NamedTuple):
    at: float
    value: int


@dataclass
class Record:
    targets: Sequence[Target]
    seconds: float
    kills_due: int
    seed: int = 0
    broke_off: str | None = None
    """Why the run did not reach its end. The drivers' counts and the last reading are then missing."""
    kills: list[Kill] = field(default_factory=list)
    calls: defaultdict[Stream, Calls] = field(default_factory=lambda: defaultdict(Calls))
    counts: dict[Stream, Counts] = field(default_factory=dict)
    readings: list[Reading] = field(default_factory=list)
    top_ups: list[TopUp] = field(default_factory=list)
    spans: list[Span] = field(default_factory=list)
    failed_changes: list[str] = field(default_factory=list)
    """The errors of the operator's changes of caps."""
    ungated: list[float] = field(default_factory=list)
    """When the calls arrived that a gateway has let through without a decision."""
    refusals: list[int] = field(default_factory=list)
    """How many asks the nodes have refused for overload, in each burst."""
    spells: list[Spell] = field(default_factory=list)
    acts: dict[Act, int] = field(default_factory=dict)
    """How often each act of the hostile tenant has taken hold."""
    setbacks: list[Setback] = field(default_factory=list)
    block_starts: int = 0
    """The calls that the edge node has started on its blocks."""
    samples: defaultdict[Gauge, list[Sample]] = field(default_factory=lambda: defaultdict(list))
    reused_log: set[str] = field(default_factory=set)
    """The nodes whose first log file has gone."""
    envoy_statuses: dict[int, int] = field(default_factory=dict)
    stalls: list[Stall] = field(default_factory=list)
    """A client that stalls for longer than the send spread can overfill a window, through no fault of Weir."""

    def during(self, *kinds: SpanKind) -> list[Span]:
        return [it for it in self.spans if it.kind in kinds]

    def lately(self, since: float, now: float) -> "Record":
        """A run that goes on, with a copy of only its latest calls."""
        calls = defaultdict(Calls, {stream: it.since(since) for stream, it in self.calls.items()})
        return replace(self, seconds=now, calls=calls, ungated=[it for it in self.ungated if it >= since])


class Finding(NamedTuple):
    check: str
    subject: str
    verdict: Literal["ok", "failed", "not judged"]
    detail: str

    @classmethod
    def of(cls, check: str, subject: str, holds: bool, detail: str) -> "Finding":
        return cls(check, subject, "ok" if holds else "failed", detail)
