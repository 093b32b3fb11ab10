"""DBOS: a workflow outside the queue sleeps durably, and enqueues each ask.

A workflow that sleeps keeps its slot in a queue, so the one that sleeps must not be the one that is queued.
"""

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar, cast

from dbos import DBOS

from . import Client, Deferral, WeirError, sync
from ._engine import Describe, Gated, Measure

__all__ = ["gated"]

F = TypeVar("F", bound=Callable[..., Any])


def gated(
    client: Client | sync.Client,
    call: Describe,
    *,
    queue: str,
    actual: Measure | None = None,
    wait: float = 1.0,
    max_attempts: int = 1,
) -> Callable[[F], F]:
    """Makes a function a workflow that runs it in `queue` when Weir admits it. Start it outside that queue.

    Args:
        client: `Client` for an async function, `sync.Client` for another.
        call: The call, or a function that makes it from the function's arguments.
        queue: The name of a registered queue.
        actual: Reads the units used from the function's result. Without it the estimate stays.
        wait: Seconds that the call may wait in its slot. By default, DBOS polls a queue once a second.
        max_attempts: Of the step, if it raises. A deferral is no attempt, and starts the count anew.
    """

    def decorate(function: F) -> F:
        gate = Gated(function, client, call, actual, wait)
        asynchronous = inspect.iscoroutinefunction(function)
        gate.require(asynchronous=asynchronous)
        name = function.__qualname__
        as_step = DBOS.step(
            name=f"{name}.call",
            retries_allowed=max_attempts > 1,
            max_attempts=max_attempts,
            should_retry=lambda error: not isinstance(error, WeirError) or error.retryable,
        )
        run = (_in_tasks if asynchronous else _in_threads)(gate, queue, DBOS.workflow(name=f"{name}.ask"), as_step)
        return cast(F, DBOS.workflow(name=name)(functools.wraps(function)(run)))

    return decorate


def _stored(result: object) -> dict[str, Any]:
    """What the database keeps of an ask. It holds no class of this package, and so outlasts its versions."""
    return {"retry_in": result.retry_in} if isinstance(result, Deferral) else {"result": result}


def _in_threads(gate: Gated, queue: str, as_workflow: Callable[[Any], Any], as_step: Callable[[Any], Any]) -> Any:
    step = as_step(lambda key, args, kwargs: _stored(gate.try_run(key, *args, **kwargs)))

    @as_workflow
    def ask(*arguments: Any) -> Any:
        return step(*arguments)

    def run(*args: Any, **kwargs: Any) -> Any:
        while True:
            answer = DBOS.enqueue_workflow(queue, ask, DBOS.workflow_id, args, kwargs).get_result()
            if "result" in answer:
                return answer["result"]
            DBOS.sleep(answer["retry_in"])

    return run


def _in_tasks(gate: Gated, queue: str, as_workflow: Callable[[Any], Any], as_step: Callable[[Any], Any]) -> Any:
    @as_step
    async def step(key: str, args: Any, kwargs: Any) -> Any:
        return _stored(await gate.try_run_async(key, *args, **kwargs))

    @as_workflow
    async def ask(*arguments: Any) -> Any:
        return await step(*arguments)

    async def run(*args: Any, **kwargs: Any) -> Any:
        while True:
            handle = await DBOS.enqueue_workflow_async(queue, ask, DBOS.workflow_id, args, kwargs)
            if "result" in (answer := await handle.get_result()):
                return answer["result"]
            await DBOS.sleep_async(answer["retry_in"])

    return run
