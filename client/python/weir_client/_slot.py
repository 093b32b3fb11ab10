"""How a transport, deep inside an SDK, frees the slot of the engine's task that called it.

The engine's adapter puts a `Slot` into the context of each run. To free it, the transport raises `Leave`, and the
adapter has the task run again later. That repeats all that the task has done, so only a run that has no call under way
or served may leave. While one call finds out whether it does, the run's other calls wait for the result. One
that would block that call's thread goes ahead instead, and the run stays.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import NamedTuple

from ._base import BaseClient, BaseGrant
from ._call import Call
from ._wait import Way


class Ask(NamedTuple):
    """A `Call` whose tenant may still be left to an engine."""

    target: str
    tenant: str | None
    priority: str | None
    labels: Mapping[str, str]
    cost: Mapping[str, int]
    cost_max: Mapping[str, int] | None
    singly: bool = False
    """True if the call must not be prepaid, because a later release corrects its booking."""

    def call(self, deadline: float | None = None) -> Call:
        target, tenant, priority, labels, cost, cost_max, singly = self
        tenant = "default" if tenant is None else tenant
        call = Call(
            target, tenant=tenant, priority=priority, labels=labels, cost=cost, cost_max=cost_max, deadline=deadline
        )
        # A copy has an id of its own, and so asks singly.
        return replace(call) if singly else call


class Leave(BaseException):
    """Ends a run that is to free its slot. SDKs would wrap an `Exception`, and programs would catch and retry it."""


class Slot(ABC):
    """One run of an engine's task. Its calls may come from any thread and event loop."""

    may_leave = True
    throttles = 0
    """How many earlier runs have left after a 429."""

    def __init__(self) -> None:
        self.left: object = None
        """What the adapter needs to run the task again, once the run has left."""
        self._lock = threading.RLock()
        self._deciding: Future[None] | None = None
        self._deciding_thread = 0
        self._sent = 0
        self._has_ended = False

    @abstractmethod
    async def _admit_or_leave(self, way: Way, client: BaseClient, ask: Ask) -> BaseGrant | None:
        """Waits only briefly. `None` if that was not enough, and the run may no longer leave."""

    @abstractmethod
    def _leave_if_long(self, ask: Ask, pause: float) -> None:
        """After a 429, for which the call must wait this many seconds."""

    async def _stay(self, way: Way, client: BaseClient, ask: Ask, deadline: float | None) -> BaseGrant:
        return await client._grant(way, BaseGrant, ask.call(deadline))

    async def pause(self, way: Way, ask: Ask, seconds: float) -> None:
        """Waits in the slot, after a 429."""
        await way.sleep(seconds)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Around the task's code. If the run has left, whatever that code raises is swallowed: look at `left`."""
        token = _current.set(self)
        try:
            yield
        except BaseException as error:
            if self.left is None or isinstance(error, KeyboardInterrupt | SystemExit | asyncio.CancelledError):
                raise
        finally:
            self._has_ended = True
            _current.reset(token)

    async def admit(self, way: Way, client: BaseClient, ask: Ask, deadline: float | None) -> tuple[BaseGrant, bool]:
        """The grant, and whether the wait was subject to `deadline`. Raises `Leave`, or as `Client.admit`."""
        while isinstance(turn := self._claim(can_wait=not (way.blocks and self._blocks_decision())), Future):
            await way.future(turn)
        try:
            if turn and (grant := await self._admit_or_leave(way, client, ask)) is not None:
                return grant, False
            return await self._stay(way, client, ask, deadline), True
        except BaseException:
            self.not_served()
            raise
        finally:
            if turn:
                with self._lock:
                    deciding, self._deciding = self._deciding, None
                if deciding is not None:
                    deciding.set_result(None)

    def not_served(self) -> None:
        """An admitted call has not reached the provider, or was refused by it: to repeat it costs nothing."""
        with self._lock:
            self._sent -= 1

    def throttled(self, ask: Ask, pause: float) -> None:
        """Raises `Leave` if the run is to spend this many seconds without its slot."""
        with self._lock:
            if self.may_leave and self._sent == 0 and self._deciding is None and not self._has_ended:
                self._leave_if_long(ask, pause)

    def _leave(self, left: object) -> None:
        """Raises `Leave`, unless a call has gone ahead meanwhile."""
        with self._lock:
            if self.may_leave:
                self.left = left
                raise Leave("the task frees its slot while its call waits for Weir, and will run again")

    def _blocks_decision(self) -> bool:
        """True if no call could decide while this thread waits."""
        return self._deciding is not None and self._deciding_thread == threading.get_ident()

    def _claim(self, *, can_wait: bool) -> bool | Future[None]:
        """True if this call decides whether the run leaves. While another one does, what to wait for."""
        with self._lock:
            if self.left is not None:
                self._leave(self.left)
            if not can_wait:
                self.may_leave = False
            elif self._deciding is not None:
                return self._deciding
            self._sent += 1
            if self._sent > 1 or not self.may_leave or self._has_ended:
                return False
            self._deciding, self._deciding_thread = Future(), threading.get_ident()
            # So that no waiter cancels it for the others.
            self._deciding.set_running_or_notify_cancel()
            return True


_current: ContextVar[Slot | None] = ContextVar("weir_slot", default=None)

transport_clients: weakref.WeakValueDictionary[str, BaseClient] = weakref.WeakValueDictionary()
"""By target, for a worker that gives up the place of a task which another process has run."""


def current_slot() -> Slot | None:
    """`None` outside a run, and after its end. But tasks that outlive a run that has left must make no calls."""
    slot = _current.get()
    return None if slot is None or (slot._has_ended and slot.left is None) else slot
