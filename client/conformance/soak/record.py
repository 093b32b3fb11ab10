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
    """What the provider saw of a stream, in no exact order. Plain numbers keep the garbage collector's pauses short."""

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
    """Why the run did not reach its end. The drivers' counts and the ledger are then missing."""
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
    stalls: list[Stall] = field(default_factory=list)
    """A client that stalls for longer than the send spread can overfill a window, through no fault of Weir."""


class Finding(NamedTuple):
    check: str
    subject: str
    verdict: Literal["ok", "failed", "not judged"]
    detail: str

    @classmethod
    def of(cls, check: str, subject: str, holds: bool, detail: str) -> "Finding":
        return cls(check, subject, "ok" if holds else "failed", detail)
