"""Faults that strike only a cluster's decisions, as overload does, and the record of the asks that have met them."""

import asyncio
import math
import time
from dataclasses import dataclass
from typing import Literal

from .operations import Operation, Refusal

State = Literal["sound", "overloaded", "no_quorum", "delayed", "withheld"]

# The pause in a refusal for overload.
PAUSE_S = 1.0
# Below every client's timeout, and long enough for the calls of a crowd to overlap.
DELAY_S = 0.2


@dataclass
class Ask:
    """Its times are seconds of the monotonic clock."""

    at: float
    met: State
    passed_at: float = math.inf


class Decisions:
    """Stands between the proxies and the log. Reads pass, and pings and replication never come here."""

    def __init__(self) -> None:
        self.asks: list[Ask] = []
        self._state: State = "sound"
        self._tenant = b""

    def change(self, state: State, tenant: str) -> None:
        """With a `tenant`, the operations of all others pass."""
        self._state, self._tenant = state, tenant.encode()

    def take(self, operation: Operation) -> None:
        is_struck = self._tenant in operation.content and operation.kind not in ("report", "read")
        ask = Ask(time.monotonic(), self._state if is_struck else "sound")
        if operation.kind == "ask":
            self.asks.append(ask)

        def pass_on() -> None:
            ask.passed_at = time.monotonic()
            operation.pass_on()

        match ask.met:
            case "overloaded" if operation.kind != "other":
                operation.refuse(Refusal("OVERLOADED", round(PAUSE_S * 1000)))
            case "no_quorum" if operation.kind != "other":
                operation.refuse(Refusal("NO_QUORUM", 10))
            case "delayed":
                asyncio.get_running_loop().call_later(DELAY_S, pass_on)
            case "withheld":
                pass
            case _:
                pass_on()
