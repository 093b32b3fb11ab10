"""The Python client of Weir.

A worker asks before each call to a rate-limited target, and reports afterwards what the call used::

    client = Client(["127.0.0.1:7400"])
    async with client.admit("openai/gpt-5", priority="interactive", cost={"requests": 1, "tokens": 800}) as grant:
        response = await call_the_provider()
        grant.settle(tokens=response.usage.total_tokens)

`weir_client.sync` has the same for threads. All times are in seconds.
"""

from ._answers import Cancellation, Deferral, Origin, Settlement, Stats
from ._asyncio import Client, Grant, Turn
from ._base import Mode, Transport
from ._call import Call
from ._native import Ticket, __version__
from ._outcome import Outcome, Throttled, outcome_of
from ._tokens import usage_of
from .errors import (
    Conflict,
    DeadlinePassed,
    Denied,
    Full,
    Internal,
    Invalid,
    Overloaded,
    Rejected,
    TargetUnknown,
    Unavailable,
    WeirError,
    WrongType,
)

__all__ = [
    "Call",
    "Cancellation",
    "Client",
    "Conflict",
    "DeadlinePassed",
    "Deferral",
    "Denied",
    "Full",
    "Grant",
    "Internal",
    "Invalid",
    "Mode",
    "Origin",
    "Outcome",
    "Overloaded",
    "Rejected",
    "Settlement",
    "Stats",
    "TargetUnknown",
    "Throttled",
    "Ticket",
    "Transport",
    "Turn",
    "Unavailable",
    "WeirError",
    "WrongType",
    "__version__",
    "outcome_of",
    "usage_of",
]
