"""What a script is: one target, a few calls, and what the cluster and the provider do to each of them."""

from dataclasses import dataclass, field, replace
from typing import Literal

from runner import Json
from runner.provider import Response

Way = Literal["admit", "fetch", "route"]
"""The driver's command: the caller's own scope, a transport, or a loop that fails over."""
Fault = Literal["OVERLOADED", "NO_QUORUM", "silence"]
Facts = dict[str, object]
"""What an implementation has done with a script, by paths such as `call 2/release 1/outcome`."""


@dataclass(frozen=True, kw_only=True)
class Call:
    command: Json
    """Fields of the driver's command. Its `call` lacks the target, and names upstreams without the script's suffix."""
    in_outage: bool = False
    ask_faults: tuple[Fault, ...] = ()
    """What the call's first asks meet. Later ones reach the node."""
    release_faults: tuple[Fault, ...] = ()
    replies: tuple[Response | None, ...] = (Response(),)
    """The provider's replies, of which the last is repeated. None is a silence, during which the caller gives up."""


@dataclass(frozen=True, kw_only=True)
class Script:
    number: int
    way: Way
    policy: str
    """Keys of the target, in which `@` stands for the suffix."""
    calls: tuple[Call, ...]
    profile: str = ""
    path: str = ""
    """The path of the provider's API."""
    upstreams: tuple[str, ...] = ()
    dead: tuple[str, ...] = ()
    """The upstreams that refuse connections. An empty name is the provider of a call that is not routed."""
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
        forms = [it for it in forms if it and (it[0] is self.calls[0] or not it[-1].in_outage)]
        distinct = [it for index, it in enumerate(forms) if it not in forms[:index]]
        return [replace(self, calls=calls, copy=copy) for copy, calls in enumerate(distinct)]


@dataclass(frozen=True, kw_only=True)
class Round:
    """Scripts that run side by side in one process, and so share its mode and its outage."""

    seed: int
    mode: Literal["open", "local", "closed"]
    outage: Literal["killed", "cut_off"]
    scripts: list[Script] = field(default_factory=list)
