"""The plugin around activities: ask, run, settle."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from decimal import Decimal
from typing import Any

from temporalio import activity
from temporalio.exceptions import ApplicationError
from temporalio.worker import ActivityInboundInterceptor, ActivityOutboundInterceptor, ExecuteActivityInput

from .._asyncio import Grant
from .._engine import Measure, settle_with
from .._limits import EXTEND_EVERY_S
from .._outcome import grant_misuse_in, is_cancellation
from .._upstream import has_other, moves_on, running
from ..errors import Invalid, WeirError, WrongType
from ._admitter import Admitter
from ._attempt import Attempt
from ._gate import Gate, failure_of
from ._limits import PAUSE_S, THROTTLES_MAX
from ._messages import Header
from ._slot import ActivitySlot

GateOf = Gate | Callable[..., Gate]
"""A gate, or a function that makes it from the activity's arguments."""

_log = logging.getLogger("weir_client.temporal")
_held: ContextVar[Grant | None] = ContextVar("weir_grant", default=None)


def settle(**actual: object) -> None:
    """Reports from inside an activity that its call was served and used these units, whatever happens next.

    Like `Grant.settle`, it never raises over a value. Does nothing in an activity that is not gated, or runs in another
    process than its worker.
    """
    if (grant := _held.get()) is not None:
        settle_with(grant, lambda _: actual, None, _log)


async def price() -> Decimal | None:
    """After `settle`, what the activity's call cost, as `Grant.price` tells it. `None` where `settle` does nothing."""
    grant = _held.get()
    return None if grant is None else await grant.price()


class ActivityInbound(ActivityInboundInterceptor):
    def __init__(
        self, next: ActivityInboundInterceptor, admitter: Admitter, gates: Mapping[str, GateOf], usage: Measure
    ) -> None:
        super().__init__(next)
        self._admitter, self._gates, self._usage = admitter, gates, usage

    def init(self, outbound: ActivityOutboundInterceptor) -> None:
        self._outbound = _Outbound(outbound)
        super().init(self._outbound)

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        try:
            header = Header.read(input.headers)
            attempt = self._attempt(input, header)
            grant = await self._admitter.admit(attempt) if attempt else None
        except WeirError as error:
            raise failure_of(error) from None
        if attempt is None or grant is None:
            return await self._without_gate(input, header)
        try:
            with _holding(grant, attempt):
                result = await self.next.execute_activity(input)
                if grant.outcome is None:
                    settle_with(grant, self._usage, result, _log)
                return result
        except Exception as error:
            if (misuse := grant_misuse_in(error)) is not None:
                raise failure_of(misuse) from error
            if grant._status >= 400 and (await grant.verdict()).kind == "too_large":
                if not moves_on(attempt.call, grant.upstream, attempt.call.id):
                    raise _final_failure_of(error) from error
                if _may_ask_again(attempt, error):
                    raise attempt.sleep(0, f"the call is too large for {grant.upstream}", throttled=True) from error
            elif grant.outcome and grant.outcome.kind == "throttled":
                pause = 0.0 if has_other(attempt.call, grant.upstream) else grant.outcome.retry_after or PAUSE_S
                if pause < attempt.time_left() and _may_ask_again(attempt, error):
                    raise attempt.sleep(pause, "the provider refused the call", throttled=True) from error
            raise

    async def _without_gate(self, input: ExecuteActivityInput, header: Header) -> Any:
        """Runs an activity whose calls, if it makes any, are gated by a transport."""
        slot = ActivitySlot(self._admitter, header, self._outbound.repeat_heartbeat)
        try:
            with slot.running():
                result = await self.next.execute_activity(input)
        except Exception as error:
            if (final := slot.final_error(error)) is not None:
                raise failure_of(final) from error
            raise
        if isinstance(slot.left, ApplicationError):
            raise slot.left
        return result

    def _attempt(self, input: ExecuteActivityInput, header: Header) -> Attempt | None:
        """`None` if the activity is not gated."""
        name = activity.info().activity_type
        gate = header.gate or self._gates.get(name)
        if gate is None:
            return None
        if callable(gate):
            try:
                gate = gate(*input.args)
            except WeirError:
                raise
            except Exception as error:
                raise Invalid(f"the gate of {name} raised {error!r}", field="activities") from error
        if not isinstance(gate, Gate):
            raise WrongType(f"the gate of {name} must be Gate, not {type(gate).__name__}", field="activities")
        return Attempt(gate, header)


class _Outbound(ActivityOutboundInterceptor):
    """Notes the activity's heartbeats, so that those of a waiting call repeat their details."""

    def __init__(self, next: ActivityOutboundInterceptor) -> None:
        super().__init__(next)
        self._details: Sequence[object] | None = None

    def heartbeat(self, *details: Any) -> None:
        self._details = details
        super().heartbeat(*details)

    def repeat_heartbeat(self) -> None:
        """For the event loop. While an activity runs in a thread, `activity.heartbeat` would block the loop."""
        super().heartbeat(*(self.info().heartbeat_details if self._details is None else self._details))


@contextmanager
def _holding(grant: Grant, attempt: Attempt) -> Iterator[None]:
    """Keeps the grant alive and within reach of `settle` and `granted_upstream`, and releases it at the end."""
    token, extending = _held.set(grant), asyncio.create_task(_keep(grant))
    try:
        with running(grant, attempt.call.id):
            try:
                yield
            except BaseException as error:
                is_unanswered = grant.upstream is not None and grant.outcome is None
                if is_unanswered and is_cancellation(error) and attempt.has_timed_out():
                    grant._give_up(has_timed_out=True)
                raise
    finally:
        extending.cancel()
        _held.reset(token)


async def _keep(grant: Grant) -> None:
    while True:
        await asyncio.sleep(EXTEND_EVERY_S)
        with suppress(WeirError):
            await grant.extend()


def _may_ask_again(attempt: Attempt, refusal: Exception) -> bool:
    """False if the activity or its retry policy calls the refusal final, or there were too many."""
    kind: str | None = type(refusal).__name__
    if isinstance(refusal, ApplicationError):
        if refusal.non_retryable:
            return False
        kind = refusal.type
    policy = attempt.info.retry_policy
    if policy is not None and kind in (policy.non_retryable_error_types or ()):
        return False
    return attempt.header.throttles < THROTTLES_MAX


def _final_failure_of(error: Exception) -> ApplicationError:
    """An activity's own error as Temporal would convert it, but without a retry."""
    if isinstance(error, ApplicationError):
        return ApplicationError(error.message, *error.details, type=error.type, non_retryable=True)
    return ApplicationError(str(error), type=type(error).__name__, non_retryable=True)
