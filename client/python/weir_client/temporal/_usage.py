"""Settles a grant with what its call used. A mistake here is only logged: a failure would repeat a served call."""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from decimal import Decimal

from .._asyncio import Grant
from .._limits import EXTEND_EVERY_S
from .._measure import Measure, settle_with
from .._outcome import is_cancellation
from .._upstream import running
from ..errors import WeirError
from ._attempt import Attempt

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


def settle_by(usage: Measure, result: object) -> None:
    grant = _held.get()
    if grant is not None and grant.outcome is None:
        settle_with(grant, usage, result, _log)


@contextmanager
def holding(grant: Grant, attempt: Attempt) -> Iterator[None]:
    """Keeps the grant alive and within reach of `settle` and `granted_upstream`, and releases it at the end."""
    token, extending = _held.set(grant), asyncio.create_task(_keep(grant))
    try:
        with running(grant, attempt.call_id):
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
