"""The slot of an activity that has no gate, for the calls that it makes through `weir_client.http`."""

import asyncio
import contextvars
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from temporalio import activity
from temporalio.exceptions import ApplicationError

from .._base import BaseClient, BaseGrant
from .._outcome import refusal_of
from .._place import is_turned_away
from .._slot import Ask, Slot
from .._wait import TASKS, Way
from ..errors import Denied, Invalid, TargetUnknown, WeirError
from ._admitter import Admitter, priority_for
from ._attempt import Attempt
from ._gate import Gate
from ._limits import CHECK_EVERY_S
from ._messages import Header

T = TypeVar("T")


class ActivitySlot(Slot):
    """Made in the worker's event loop, where all of its waits take place, in the context that it was made in."""

    def __init__(self, admitter: Admitter, header: Header, beat: Callable[[], None]) -> None:
        super().__init__()
        self._admitter, self._header, self._began = admitter, header, time.monotonic()
        self._loop, self._context = asyncio.get_running_loop(), contextvars.copy_context()
        self._beat = beat
        self._info = info = activity.info()
        self._final: WeirError | None = None
        self.throttles = header.throttles
        # A sleep must not spend one of a limited number of attempts, nor keep a workflow task open.
        is_limited = info.retry_policy is not None and info.retry_policy.maximum_attempts > 0
        self.may_leave = header.workflow_sleeps or not (is_limited or info.is_local)

    def final_error(self, raised: BaseException) -> WeirError | None:
        """The refusal behind an SDK's exception, if it would have ended a gated activity without a retry."""
        error = refusal_of(raised)
        if error is None or error is self._final or isinstance(error, Invalid | TargetUnknown | Denied):
            return error
        return error if error.reason == "never_fits" or is_turned_away(error) else None

    def _attempt(self, ask: Ask) -> Attempt:
        target, tenant, priority, labels, cost, cost_max, _ = ask
        gate = Gate(target, cost=cost, cost_max=cost_max, tenant=tenant, priority=priority, labels=labels)
        return Attempt(gate, self._header, info=self._info, began=self._began, beat=self._beat)

    async def _admit_or_leave(self, way: Way, client: BaseClient, ask: Ask) -> BaseGrant | None:
        return await self._in_loop(way, self._first(client, ask))

    async def _stay(self, way: Way, client: BaseClient, ask: Ask, deadline: float | None) -> BaseGrant:
        if way.blocks and self._is_in_loop():
            return await self._grant(way, client, ask, deadline)
        return await self._in_loop(way, self._later(client, ask, deadline))

    def _leave_if_long(self, ask: Ask, pause: float) -> None:
        attempt = self._attempt(ask)
        if self._admitter.wait_in_place < pause < attempt.time_left():
            self._leave(attempt.sleep(pause, "the provider refused the call", throttled=True))

    def _blocks_decision(self) -> bool:
        # A blocking SDK in an `async def` activity. Nothing that needs the loop can be waited for.
        return self._is_in_loop() or super()._blocks_decision()

    async def pause(self, way: Way, ask: Ask, seconds: float) -> None:
        if way.blocks and self._is_in_loop():
            await way.sleep(seconds)
        else:
            await self._in_loop(way, self._pause(ask, seconds))

    async def _pause(self, ask: Ask, seconds: float) -> None:
        attempt, until = self._attempt(ask), time.monotonic() + seconds
        while (left := until - time.monotonic()) > 0:
            _still_waiting(attempt)
            await asyncio.sleep(min(left, CHECK_EVERY_S))

    async def _first(self, client: BaseClient, ask: Ask) -> BaseGrant | None:
        attempt = self._attempt(ask)
        try:
            return await self._admitter.through(client).admit(attempt)
        except ApplicationError as sleep:
            self._leave(sleep)
        except WeirError as error:
            self._final = error
            raise
        if attempt.place is not None:
            await attempt.place.give_up(TASKS, client)
        return None

    async def _later(self, client: BaseClient, ask: Ask, deadline: float | None) -> BaseGrant:
        """Waits in place for as long as the request may, and heartbeats meanwhile."""
        attempt = self._attempt(ask)
        admitted = asyncio.create_task(self._grant(TASKS, client, ask, deadline))
        try:
            while not (await asyncio.wait([admitted], timeout=CHECK_EVERY_S))[0]:
                _still_waiting(attempt)
        except BaseException:
            if not admitted.cancel() and not admitted.cancelled() and admitted.exception() is None:
                admitted.result().not_sent()
            raise
        return admitted.result()

    async def _grant(self, way: Way, client: BaseClient, ask: Ask, deadline: float | None) -> BaseGrant:
        """With the tenant and priority of the activity's keys.

        The worker may not know the names of the priorities, as after an outage. It waits for them only once the cluster
        has refused the call for want of one, so that no outage holds a call up for longer than its mode says.
        """
        attempt = self._attempt(ask)
        ask = ask._replace(tenant=attempt.tenant)
        # A call that blocks the loop cannot ask the worker, which would read the names there.
        if not way.blocks:
            ask = ask._replace(priority=await self._admitter.through(client).priority(attempt))
        try:
            return await super()._stay(way, client, ask, deadline)
        except Invalid as error:
            if error.field != "priority" or attempt.gate.priority:
                raise
        priority = priority_for(attempt.priority_key, await way.result(client._rust.priorities(ask.target)))
        left = None if deadline is None else max(deadline - attempt.time_waiting(), 0)
        return await super()._stay(way, client, ask._replace(priority=priority), left)

    def _is_in_loop(self) -> bool:
        try:
            return asyncio.get_running_loop() is self._loop
        except RuntimeError:
            return False

    async def _in_loop(self, way: Way, wait: Coroutine[Any, Any, T]) -> T:
        """Runs a wait in the worker's loop. A caller that blocks must be in another thread."""
        if self._is_in_loop():
            return await wait
        return await way.future(self._context.copy().run(asyncio.run_coroutine_threadsafe, wait, self._loop))


def _still_waiting(attempt: Attempt) -> None:
    if activity.is_cancelled():
        raise asyncio.CancelledError
    attempt.heartbeat()
