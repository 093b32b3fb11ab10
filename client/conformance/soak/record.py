"""All that a run has seen, which is all that the judge reads. Times are seconds since the load began."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from .plan import Target


class Stream(NamedTuple):
    """The calls of one client to one target."""

    target: str
    tenant: str


@dataclass
class Calls:
    """What the provider saw of a stream. Plain numbers, which keep the pauses of the garbage collector short."""

    arrived: list[float] = field(default_factory=list)
    arrived_unix: list[float] = field(default_factory=list)
    answered: list[float] = field(default_factory=list)


class Counts(NamedTuple):
    """What a driver says of a stream."""

    sent: int
    errors: int = 0
    prepaid: int = 0


class Row(NamedTuple):
    """A row of the ledger. Amounts are in 10^-12 dollars."""

    calls: int
    settled: int
    estimated: int = 0


class Kill(NamedTuple):
    at: float
    node: int
    led: Sequence[int]
    """The shards that the node led."""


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
    kills: list[Kill] = field(default_factory=list)
    calls: defaultdict[Stream, Calls] = field(default_factory=lambda: defaultdict(Calls))
    counts: dict[Stream, Counts] = field(default_factory=dict)
    ledger: dict[Stream, Row] = field(default_factory=dict)
    open_grants: dict[str, int] = field(default_factory=dict)
    """By priced target, after all clients have closed."""
    samples: defaultdict[Gauge, list[Sample]] = field(default_factory=lambda: defaultdict(list))
    reused_log: set[str] = field(default_factory=set)
    """The nodes whose first log file has gone."""
    envoy_statuses: dict[int, int] = field(default_factory=dict)
    longest_stall_s: float = 0
    """Of the provider. One above the send spread can bunch arrivals, through no fault of Weir."""


class Finding(NamedTuple):
    check: str
    subject: str
    verdict: Literal["ok", "failed", "not judged"]
    detail: str

    @classmethod
    def of(cls, check: str, subject: str, holds: bool, detail: str) -> "Finding":
        return cls(check, subject, "ok" if holds else "failed", detail)
