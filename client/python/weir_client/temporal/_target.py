"""What a worker remembers about a target."""

import asyncio
import logging
import time

from .._asyncio import Client
from ..errors import TargetUnknown, WeirError
from ._limits import PRIORITIES_FRESH_S, PRIORITIES_WAIT_S

_log = logging.getLogger("weir_client.temporal")


def priority_for(key: int, priorities: list[str]) -> str:
    """The name for a priority key, from 1, among a policy's names, highest first."""
    return priorities[min(key, len(priorities)) - 1]


class Target:
    """The order of its priorities, and since when the cluster has decided nothing."""

    def __init__(self, client: Client, name: str) -> None:
        self._client, self._name = client, name
        self._priorities: list[str] = []
        self._reading: asyncio.Task[None] | None = None
        self._fresh_until = 0.0
        self._wait_until = time.monotonic() + PRIORITIES_WAIT_S
        self._undecided_since: float | None = None
        self._is_unknown = self._warned = False

    async def priority(self, key: int) -> str:
        """The name for a priority key, from 1.

        While the policy cannot be read it is empty, which means the only one. If there are several, the ask finds the
        cause, or the client's mode decides.
        """
        now = time.monotonic()
        if self._reading is None or (self._reading.done() and now >= self._fresh_until):
            self._reading = asyncio.create_task(self._read())
        if not self._priorities and now < self._wait_until:
            await asyncio.wait([self._reading], timeout=self._wait_until - now)
        if not self._priorities:
            # Older nodes refuse an empty name before they look for the target, which would hide the cause.
            return f"priority key {key}" if self._is_unknown else ""
        return priority_for(key, self._priorities)

    def refresh_priorities(self) -> None:
        """Reads them again now: the cluster does not know one of them."""
        self._fresh_until = 0.0
        if self._reading is None or self._reading.done():
            self._reading = asyncio.create_task(self._read())

    def sent_ungated(self, priority: str | None) -> None:
        """Warns, once, of a call without a priority: its report cannot say what its key meant."""
        if not priority and not self._warned:
            self._warned = True
            _log.warning(
                "calls to %r go out ungated and will be charged to its lowest priority, because this worker has not "
                'yet been able to read the names of its priorities. Name a priority in the gate, or use mode="closed"',
                self._name,
            )

    def decided(self) -> None:
        """Notes that a call was admitted or put in the queue."""
        self._undecided_since = None

    def undecided(self) -> float:
        """Notes that a call got no usable answer. Returns for how many seconds none has."""
        if self._undecided_since is None:
            self._undecided_since = time.monotonic()
        return time.monotonic() - self._undecided_since

    async def _read(self) -> None:
        try:
            self._priorities = await self._client.priorities(self._name)
        except WeirError as error:
            self._is_unknown = isinstance(error, TargetUnknown)
        else:
            self._fresh_until = time.monotonic() + PRIORITIES_FRESH_S
