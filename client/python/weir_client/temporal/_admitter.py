"""Gets an attempt its grant, or sends it to sleep."""

import asyncio
import copy
import logging
import random
import shlex
import time
from collections import Counter
from contextlib import suppress
from functools import lru_cache, partial

from temporalio import activity
from temporalio.exceptions import ApplicationError

from .. import _native
from .._answers import Deferral
from .._asyncio import Client, Grant, Turn
from .._base import BaseClient
from .._call import Call
from .._native import Ticket
from .._place import Place, held_ticket, is_turned_away
from ..errors import DeadlinePassed, Invalid, Rejected, TargetUnknown, Unavailable, WeirError
from . import _limits as limits
from ._attempt import Attempt
from ._sleepers import Sleepers

_log = logging.getLogger("weir_client.temporal")

# Origins of deferrals that are no decision, with their cause.
_UNDECIDED = {
    "no_answer": "the cluster does not answer",
    "overloaded": "the cluster is overloaded",
    "late_answer": "grants arrive later than the policy's reply_window allows",
}


class _AsyncView(Client):
    """A client for threads as one for asyncio: another way to wait for the same Rust client."""

    def __init__(self, client: BaseClient) -> None:
        vars(self).update(vars(client))
        self._client = client

    @property
    def _rust(self) -> _native.Client:
        return self._client._rust


def priority_for(key: int, priorities: list[str]) -> str:
    """The name for a priority key, from 1, among a policy's names, highest first."""
    return priorities[min(key, len(priorities)) - 1]


class Target:
    """What a worker remembers of a target: its priorities in order, and since when nothing has been decided."""

    def __init__(self, client: Client, name: str) -> None:
        self._client, self._name = client, name
        self._priorities: list[str] = []
        self._reading: asyncio.Task[None] | None = None
        self._fresh_until = self._wait_until = 0.0
        self._undecided_since: float | None = None
        self._is_unknown = self._warned = False

    async def priority(self, key: int) -> str:
        """The name for a priority key, from 1.

        While the policy cannot be read it is empty, which means the only one. If there are several, the ask finds the
        cause, or the client's mode decides.
        """
        now = time.monotonic()
        self._wait_until = self._wait_until or now + limits.PRIORITIES_WAIT_S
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
            self._fresh_until = time.monotonic() + limits.PRIORITIES_FRESH_S


class Admitter:
    """What the waiting calls of one worker share."""

    def __init__(self, client: Client, wait_in_place: float, outage_max: float, slots: int, local_slots: int) -> None:
        self.client, self.wait_in_place, self.outage_max = client, wait_in_place, outage_max
        # Slots that may still wait in place, by `is_local`. The other half is for calls and for other activities.
        self.room = Counter({False: slots // 2, True: local_slots // 2})
        self.sleepers = Sleepers(client)
        self._target = lru_cache(limits.TARGETS_MAX)(partial(Target, client))
        self.through = lru_cache(limits.CLIENTS_MAX)(self._through)
        """The same admitter for a transport, which asks through a client of its own."""

    def _through(self, client: BaseClient) -> "Admitter":
        if client is self.client:
            return self
        admitter = copy.copy(self)
        admitter.client = client if isinstance(client, Client) else _AsyncView(client)
        admitter._target = lru_cache(limits.TARGETS_MAX)(partial(Target, admitter.client))
        return admitter

    async def priority(self, attempt: Attempt) -> str:
        """That of the gate, or else the one for the task's key."""
        return attempt.gate.priority or await self._target(attempt.gate.target).priority(attempt.priority_key)

    async def admit(self, attempt: Attempt) -> Grant:
        """Returns when the call must be sent.

        Raises:
            ApplicationError: From `Attempt.sleep`.
            WeirError: The call cannot be made.
        """
        try:
            attempt.make_call(await self.priority(attempt))
            return await _Wait(self, attempt).run()
        except asyncio.CancelledError:
            if _is_handed_over():
                raise attempt.sleep(0, "the worker shuts down") from None
            raise


class _Wait:
    """The asks of one attempt."""

    def __init__(self, admitter: Admitter, attempt: Attempt) -> None:
        self._admitter, self._attempt, self._call = admitter, attempt, attempt.call
        self._target = admitter._target(self._call.target)
        self._ticket: Ticket | str | None = attempt.ticket
        self._watch_s = 0.0

    async def run(self) -> Grant:
        attempt, sleepers = self._attempt, self._admitter.sleepers
        try:
            grant = await self._grant_or_sleep()
        except (asyncio.CancelledError, DeadlinePassed):
            if self._ticket is not None and not _is_handed_over():
                with suppress(WeirError, asyncio.TimeoutError):
                    await asyncio.wait_for(self._admitter.client.cancel(self._call, self._ticket), limits.CANCEL_MAX_S)
            raise
        except (ApplicationError, WeirError):
            if attempt.place is not None:
                # Temporal lists no local activity as pending, so its absence there says nothing.
                is_retry = not (attempt.header.workflow_sleeps or attempt.info.is_local)
                sleepers.add(self._admitter.client, attempt.info, attempt.place, self._watch_s, is_retry=is_retry)
            raise
        attempt.place = attempt.ticket = None
        sleepers.admitted(attempt.info, self._call.id)
        return grant

    async def _grant_or_sleep(self) -> Grant:
        if self._attempt.time_left() <= 0:
            raise self._too_late("no time is left")
        answer = await self._first_ask()
        expected_max, total_max = self._bounds()
        if isinstance(answer, Deferral) and answer.retry_in <= expected_max:
            # The last ask tells the cluster that this caller can no longer be woken.
            answer = await self._in_place(total_max) or await self._ask()
        if isinstance(answer, Grant):
            if answer.ungated:
                self._target.sent_ungated(self._call.priority)
            return answer
        if answer.origin == "no_answer" and (held_for := max(answer.earliest_in, answer.ticket.held_for)):
            pause = max(answer.retry_in, min(self._target.undecided() * limits.FAR_SLEEP_PART, limits.HELD_SLEEP_MAX_S))
            why = "the cluster does not answer, and a limit was spent"
            raise self._sleep(self._stretched(min(pause, held_for), held_for), why)
        if answer.origin in _UNDECIDED:
            raise self._outage(answer.retry_in, _UNDECIDED[answer.origin])
        early = min(limits.RETURN_EARLY_S, expected_max / 2)
        limit = f" at the limit {answer.limit!r}" if answer.limit else ""
        why = f"{answer.place} calls are ahead{limit}; see: {_explain_command(self._call)}"
        raise self._sleep(self._stretched(answer.retry_in - early, answer.earliest_in), why)

    def _stretched(self, pause: float, earliest_in: float) -> float:
        """Only sleeps on a timer add to the history."""
        attempt = self._attempt
        if not attempt.header.workflow_sleeps:
            return pause
        return max(pause, min(far_sleep(attempt.age(), earliest_in), attempt.time_left() / 2))

    async def _first_ask(self) -> Grant | Deferral:
        """A retry has no header from its last attempt, so in an outage it asks Temporal whether it was held."""
        attempt, answer = self._attempt, await self._ask()
        is_blind = answer.ungated if isinstance(answer, Grant) else answer.origin != "cluster" and not attempt.ticket
        if not is_blind or attempt.info.attempt == 1 or attempt.header.workflow_sleeps:
            return answer
        if not (ticket := await self._admitter.sleepers.last_ticket(attempt.info)):
            # Asking again would take a second unit of a local share.
            return answer
        if isinstance(answer, Grant):
            answer.not_sent()
        self._ticket = attempt.ticket = ticket
        return await self._ask()

    def _bounds(self) -> tuple[float, float]:
        """The longest expected wait that stays in place, and the longest time in the slot."""
        attempt, expected = self._attempt, self._admitter.wait_in_place
        if attempt.sleeps_are_counted:
            total = attempt.timeout() * limits.TIMEOUT_PART_COUNTED
            return total, total
        if self._admitter.room[attempt.info.is_local] <= 0:
            expected = min(expected, limits.BRIEF_WAIT_S)
        total = min(expected * limits.OVERRUN_FACTOR, attempt.timeout() * limits.TIMEOUT_PART)
        return min(expected, total), total

    async def _in_place(self, total_max: float) -> Grant | None:
        turn = self._admitter.client.turn(self._call, self._ticket)
        self._admitter.room[self._attempt.info.is_local] -= 1
        try:
            while isinstance(answer := await self._ask(turn), Deferral):
                if not await self._is_woken(turn, total_max):
                    return None
            return answer
        finally:
            self._admitter.room[self._attempt.info.is_local] += 1

    async def _is_woken(self, turn: Turn, total_max: float) -> bool:
        near = asyncio.create_task(turn.near())
        try:
            while (left := total_max - self._attempt.time_waiting()) > 0:
                if activity.is_cancelled() or activity.is_worker_shutdown():
                    raise asyncio.CancelledError
                self._attempt.heartbeat()
                await asyncio.wait([near], timeout=min(left, limits.CHECK_EVERY_S))
                if near.done():
                    near.result()
                    return True
            return False
        finally:
            near.cancel()

    async def _ask(self, turn: Turn | None = None) -> Grant | Deferral:
        try:
            answer = await (turn.try_admit() if turn else self._admitter.client.try_admit(self._call, self._ticket))
        except WeirError as error:
            raise self._after(error) from None
        if isinstance(answer, Deferral):
            self._ticket, self._attempt.ticket = answer.ticket, held_ticket(answer)
            if place := Place.of(self._call, answer):
                self._attempt.place, self._watch_s = place, answer.retry_in + limits.WATCH_AFTER_DUE_S
        if isinstance(answer, Grant) or answer.origin not in _UNDECIDED:
            self._target.decided()
        return answer

    def _after(self, error: WeirError) -> Exception:
        """A sleep if the error may pass, or else the error."""
        if isinstance(error, Rejected) and error.reason == "stale":
            return self._sleep(limits.PAUSE_S, "an attempt that has timed out still asks")
        if is_turned_away(error):
            return error
        if isinstance(error, Rejected) and error.retryable:
            return self._sleep(random.uniform(*limits.QUEUE_FULL_PAUSE_S), str(error))
        if isinstance(error, Invalid) and error.field == "priority" and self._attempt.gate.priority is None:
            self._target.refresh_priorities()
            return self._outage(limits.PAUSE_S, "the priorities of its policy are not read yet")
        return self._outage(limits.PAUSE_S, str(error)) if error.retryable else error

    def _outage(self, pause: float, why: str) -> Exception:
        # Either time alone misleads: a call may be old from queueing, and a worker idle between two outages.
        lasted = min(self._target.undecided(), self._attempt.age())
        if lasted >= self._admitter.outage_max:
            client = self._admitter.client
            return Unavailable(f"{client!r} got no decision on {self._call.target} in {lasted:.0f} s: {why}")
        return self._sleep(pause, why)

    def _sleep(self, seconds: float, why: str) -> ApplicationError | DeadlinePassed:
        return self._attempt.sleep(seconds, why) if seconds < self._attempt.time_left() else self._too_late(why)

    def _too_late(self, why: str) -> DeadlinePassed:
        field = "schedule_to_close_timeout"
        return DeadlinePassed(f"the call to {self._call.target} cannot start within its {field}: {why}", field=field)


def far_sleep(waited: float, earliest_in: float) -> float:
    """Seconds to sleep without keeping the place, for a call whose start is far off; otherwise at most zero."""
    return min(waited * limits.FAR_SLEEP_PART, earliest_in - limits.FAR_WAIT_S)


def _explain_command(call: Call) -> str:
    """For a POSIX shell. With the cost, because the command's default has a dimension that the target may lack."""
    priority = [f"--priority={call.priority}"] if call.priority else []
    options = [f"--tenant={call.tenant}", *priority, f"--id={call.id}"]
    for flag, cost in (("--cost", call.cost), ("--cost-max", call.cost_max)):
        if cost:
            options.append(f"{flag}=" + ",".join(f"{dimension}={units}" for dimension, units in cost.items()))
    words = [*options, "--", call.target] if call.target.startswith("-") else [call.target, *options]
    return shlex.join(["weir", "ctl", "explain", *words])


def _is_handed_over() -> bool:
    """True if the wait ends only because this worker does, so that another one will take it up."""
    details = activity.cancellation_details()
    return activity.is_worker_shutdown() if details is None else details.worker_shutdown
