"""Restate: a deferred call sleeps on the server's timer, so that its invocation can suspend."""

import functools
from collections.abc import Awaitable, Callable, Coroutine
from datetime import timedelta
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

from restate import Context, RunOptions, TerminalError

from . import Client, Rejected, WeirError
from ._engine import Deferred, Describe, Gated, Measure, fits_nowhere
from ._place import Place, details_of, is_turned_away
from ._wait import TASKS

__all__ = ["gated"]

P = ParamSpec("P")
T = TypeVar("T")

# Journals hold these texts: they must not change.
_DEFERRED = "deferred by Weir, seconds: "
_PLACE = "weir_place"
_TICKET = "weir_ticket"


def gated(
    client: Client,
    call: Describe,
    *,
    actual: Measure | None = None,
    wait: float = 0.5,
    options: RunOptions[Any] | None = None,
) -> Callable[[Callable[P, Coroutine[Any, Any, T]]], Callable[Concatenate[Context, P], Coroutine[Any, Any, T]]]:
    """Makes a function a durable step that runs when Weir admits it. A handler awaits `function(ctx, ...)`.

    A handler awaits one at a time, so that its journal has a fixed order. Deferrals do not count against the retry
    policy. An error of Weir that is not retryable is a `TerminalError` with status 422. A call that is rejected with
    `queue_max`, `shed` or `models_full` is one with status 429, with `cause`, `limit` and `retry_in` as metadata.
    So is one whose credit is spent. If the limit has `refuse_with = 402`, that is the status.
    A call that is too large for all its upstreams is one with status 413.

    Args:
        client: The client of the service's process.
        call: The call, or a function that makes it from the function's arguments.
        actual: Reads the units used from the function's result. Without it the estimate stays.
        wait: Seconds that the step may wait without a durable timer.
        options: Retry policy and serialization, as for `ctx.run_typed`.
    """

    def decorate(
        function: Callable[P, Coroutine[Any, Any, T]],
    ) -> Callable[Concatenate[Context, P], Coroutine[Any, Any, T]]:
        gate = Gated(function, client, call, actual, wait)
        gate.require(asynchronous=True)

        # Ask and call are one step: a grant replayed from the journal would be too old to use.
        @functools.wraps(function)
        async def step(*args: Any, **kwargs: Any) -> Any:
            try:
                result = await gate.try_run_async(*args, **kwargs)
            except WeirError as error:
                if isinstance(error, Rejected) and is_turned_away(error):
                    status, details = error.refuse_with or 429, _metadata(details_of(error))
                    raise TerminalError(str(error), status_code=status, metadata=details) from error
                if error.retryable:
                    raise
                raise TerminalError(str(error), status_code=422) from error
            except Exception as error:
                if fits_nowhere(error):
                    raise TerminalError(str(error), status_code=413) from error
                raise
            if isinstance(result, Deferred):
                # As a failure, so that results keep their own type and serialization.
                metadata = _metadata({_PLACE: result.place and result.place.text(), _TICKET: result.ticket})
                raise TerminalError(f"{_DEFERRED}{result.retry_in}", status_code=429, metadata=metadata)
            return result

        async def run(ctx: Context, /, *args: P.args, **kwargs: P.kwargs) -> T:
            key = (ctx.request().id, str(ctx.uuid()))
            ask = functools.partial(ctx.run_typed, function.__name__, step, options or RunOptions(), key)
            return cast(T, await _until_served(ctx, client, lambda ticket: ask(ticket, *args, **kwargs)))

        return run

    return decorate


def _metadata(values: dict[str, Any]) -> dict[str, str] | None:
    return {name: str(value) for name, value in values.items() if value} or None


async def _until_served(ctx: Context, client: Client, ask: Callable[[str | None], Awaitable[Any]]) -> Any:
    place = ticket = None
    try:
        while True:
            try:
                return await ask(ticket)
            except TerminalError as error:
                if not error.message.startswith(_DEFERRED):
                    raise
                retry_in = float(error.message.removeprefix(_DEFERRED))
                place = Place.read((error.metadata or {}).get(_PLACE)) or place
                ticket = (error.metadata or {}).get(_TICKET)
            await ctx.sleep(timedelta(seconds=retry_in))
    except TerminalError:
        # That is how a cancel arrives; a suspension is no `TerminalError`. Giving up a place twice does no harm, so it
        # needs no entry in the journal, which stays as earlier versions wrote it.
        if place is not None:
            await place.give_up(TASKS, client)
        raise
