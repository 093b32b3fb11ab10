"""What a script is: one target, a few calls, and what the cluster and the provider do to each of them."""

from dataclasses import dataclass, field, replace
from typing import Literal

from runner import Json
from runner.provider import Response

Way = Literal["admit", "fetch", "route"]
"""The driver's command: the caller's own scope, a transport, or a loop that fails over."""
Fault = Literal["OVERLOADED", "NO_QUORUM", "MALFORMED", "silence", "lost_answer", "late_answer", "slow_answer"]
"""The first three are refusals. A `late_answer` arrives when the client has repeated its operation, and a
`slow_answer` before its timeout."""
Denial = Literal["UNAUTHENTICATED", "FORBIDDEN", "unchecked"]
"""How a node refuses a credential. With `unchecked` it says that it has no quorum to ask whether that is right."""
Phase = Literal["before", "outage", "after"]
Event = Literal["next_call", "outage", "return"]
"""The next call has ended or is kept waiting, the outage has begun, or the cluster is back."""
Facts = dict[str, object]
"""What an implementation has done with a script, by paths such as `call 2/release 1/outcome`."""
UNKNOWN = "the machine was too slow to tell"
"""The value of a fact that is not compared."""

# The calls of a crowd that draws its upstreams at random, and how far two counts of them may differ by chance. The
# latter is over five standard deviations.
DRAWS, DRAWS_APART_MAX = 60, 29


@dataclass(frozen=True, kw_only=True)
class Call:
    command: Json
    """Fields of the driver's command. Its `call` lacks the target, and names upstreams without the script's suffix."""
    phase: Phase = "before"
    copies: int = 1
    """So many are made at once. Their facts are compared without an order."""
    is_gathered: bool = False
    """The asks of the copies are held back until all have come, so that they are under way together."""
    runs_until: Event | None = None
    """The provider holds its reply back until then, and the script goes on meanwhile."""
    leaves: Literal["unanswered", "queued"] | None = None
    """The caller gives up while the answer to its ask is on its way, or while the call has a place in the queue."""
    ask_faults: tuple[Fault, ...] = ()
    """What the call's first asks meet. Later ones reach the node."""
    denial: Denial | None = None
    """What all of its asks meet."""
    release_faults: tuple[Fault, ...] = ()
    replies: tuple[Response | None, ...] = (Response(),)
    """The provider's replies, of which the last is repeated. The caller gives up at None and at a stalled body."""

    @property
    def in_outage(self) -> bool:
        return self.phase == "outage"


@dataclass(frozen=True, kw_only=True)
class Script:
    number: int
    way: Way
    policy: str
    """Keys of the target, in which `@@` stands for the suffix."""
    calls: tuple[Call, ...]
    profile: str = ""
    path: str = ""
    """The path of the provider's API."""
    upstreams: tuple[str, ...] = ()
    dead: tuple[str, ...] = ()
    """The upstreams that refuse connections. An empty name is the provider of a call that is not routed."""
    is_restored: bool = False
    """The target comes from a backup, so that our own limits begin used up."""
    copy: int = 0
    """Tells the shortened forms of a script apart."""

    @property
    def suffix(self) -> str:
        """Ends the names of the target and its upstreams, which a cluster or a gateway has to tell apart."""
        return f"-{self.number:02}.{self.copy:02}"

    @property
    def target(self) -> str:
        return f"script{self.suffix}"

    def shortened(self) -> list["Script"]:
        """The script itself and without each call, and each call alone, without faults, and after the first."""
        forms = [self.calls]
        for index, call in enumerate(self.calls):
            forms += [(replace(call, ask_faults=(), release_faults=()),), (call,), (self.calls[0], call)[: index + 1]]
            forms += [self.calls[:index] + self.calls[index + 1 :]]
        # A client that has never read the policy draws its upstreams at random.
        forms = [it for it in forms if it and (it[0] is self.calls[0] or it[-1].phase == "before")]
        distinct = [it for index, it in enumerate(forms) if it not in forms[:index]]
        return [replace(self, calls=calls, copy=copy) for copy, calls in enumerate(distinct)]


@dataclass(frozen=True, kw_only=True)
class Round:
    """Scripts that run side by side in one process, and so share its mode and its outage."""

    seed: int
    mode: Literal["open", "local", "closed"]
    outage: Literal["killed", "cut_off"]
    is_long: bool = False
    """The outage outlasts the time for which clients repeat a release, so that they have to keep it."""
    spell: Literal["withheld", "overloaded"] | None = None
    """What meets the first calls after the outage. It lasts longer than `ungated_after`, but a quorum lives."""
    scripts: list[Script] = field(default_factory=list)
