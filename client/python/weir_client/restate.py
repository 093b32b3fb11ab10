"""Restate: a deferred call sleeps on the server's timer, so that its invocation can suspend."""

import functools
from collections.abc import Callable, Coroutine
from datetime import timedelta
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

from restate import Context, RunOptions, TerminalError

from . import Client, Deferral, WeirError
from ._engine import Describe, Gated, Measure

__all__ = ["gated"]

P = ParamSpec("P")
T = TypeVar("T")

# Journals hold this text: it must not change.
_DEFERRED = "deferred by Weir, seconds: "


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
    policy. An error of Weir that is not retryable is a `TerminalError` with status 422.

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
                if error.retryable:
                    raise
                raise TerminalError(str(error), status_code=422) from error
            if isinstance(result, Deferral):
                # As a failure, so that results keep their own type and serialization.
                raise TerminalError(f"{_DEFERRED}{result.retry_in}", status_code=429)
            return result

        async def run(ctx: Context, /, *args: P.args, **kwargs: P.kwargs) -> T:
            key = (ctx.request().id, str(ctx.uuid()))
            while True:
                try:
                    result = await ctx.run_typed(function.__name__, step, options or RunOptions(), key, *args, **kwargs)
                    return cast(T, result)
                except TerminalError as error:
                    if not error.message.startswith(_DEFERRED):
                        raise
                    retry_in = float(error.message.removeprefix(_DEFERRED))
                await ctx.sleep(timedelta(seconds=retry_in))

        return run

    return decorate
