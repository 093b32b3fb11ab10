"""DBOS: a workflow outside the queue sleeps durably, and enqueues each ask.

A workflow that sleeps keeps its slot in a queue, so the one that sleeps must not be the one that is queued.
"""

import functools
import inspect
import pickle
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar, cast

from dbos import DBOS

from . import Client, Throttled, WeirError, sync
from ._engine import Deferred, Describe, Gated, Measure, fits_nowhere
from ._place import is_turned_away
from ._sleepers import Sleepers

__all__ = ["gated"]

F = TypeVar("F", bound=Callable[..., Any])

# Seconds between two queries for cancelled sleepers: as often as DBOS polls a queue by default.
_QUERY_EVERY_S = 1.0
# Workflows in one query: below the 999 parameters that SQLite may be limited to.
_QUERY_IDS_MAX = 500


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
            should_retry=_should_retry,
        )
        run = (_in_tasks if asynchronous else _in_threads)(gate, queue, DBOS.workflow(name=f"{name}.ask"), as_step)
        return cast(F, DBOS.workflow(name=name)(functools.wraps(function)(run)))

    return decorate


def _should_retry(error: BaseException) -> bool:
    if isinstance(error, WeirError):
        return error.retryable and not is_turned_away(error)
    return not fits_nowhere(error)


def _ended(ids: list[str]) -> Iterator[str]:
    """The workflows that were cancelled, timed out or were deleted. DBOS tells a sleeping one only when it wakes."""
    for at in range(0, len(ids), _QUERY_IDS_MAX):
        asked = ids[at : at + _QUERY_IDS_MAX]
        live = DBOS.list_workflows(
            workflow_ids=asked, status=["PENDING", "ENQUEUED"], load_input=False, load_output=False
        )
        yield from set(asked) - {workflow.workflow_id for workflow in live}


_sleepers = Sleepers(_ended, _QUERY_EVERY_S)


def _stored(gate: Gated, workflow_id: str, result: object) -> dict[str, Any]:
    """What the database keeps of an ask. It holds no class of this package, and so outlasts its versions."""
    if not isinstance(result, Deferred):
        _sleepers.forget(workflow_id)
        return {"result": result}
    if result.place is not None:
        _sleepers.add(workflow_id, gate.client, result.place)
    return {"retry_in": result.retry_in, "ticket": result.ticket}


def _ticket_in(answer: dict[str, Any]) -> list[str]:
    """The last argument of the next ask. It is left out where possible, for workers that do not know it."""
    return [ticket] if (ticket := answer.get("ticket")) else []


@contextmanager
def _storable_errors(gate: Gated) -> Iterator[None]:
    """Replaces an error that cannot be unpickled, as those of OpenAI's and Anthropic's SDKs cannot.

    It reaches the caller through the database, and would arrive as a `TypeError` about its constructor.
    """
    try:
        yield
    except Exception as error:
        try:
            pickle.loads(pickle.dumps(error))
        except Exception:
            outcome = gate.client._classify(error)
            if outcome.kind == "throttled" and not fits_nowhere(error):
                raise Throttled(outcome.retry_after, outcome.dimension) from error
            raise RuntimeError(f"{type(error).__name__}: {error}") from error
        raise


# DBOS makes an application's version from the source of its workflows, and recovers only those of the same version.
# So the text of the two functions `ask` must not change.
def _in_threads(gate: Gated, queue: str, as_workflow: Callable[[Any], Any], as_step: Callable[[Any], Any]) -> Any:
    @as_step
    def step(key: str, args: Any, kwargs: Any, ticket: str | None = None) -> Any:
        with _storable_errors(gate):
            return _stored(gate, key, gate.try_run(key, ticket, *args, **kwargs))

    @as_workflow
    def ask(*arguments: Any) -> Any:
        return step(*arguments)

    def run(*args: Any, **kwargs: Any) -> Any:
        answer: dict[str, Any] = {}
        while True:
            answer = DBOS.enqueue_workflow(queue, ask, DBOS.workflow_id, args, kwargs, *_ticket_in(answer)).get_result()
            if "result" in answer:
                return answer["result"]
            DBOS.sleep(answer["retry_in"])

    return run


def _in_tasks(gate: Gated, queue: str, as_workflow: Callable[[Any], Any], as_step: Callable[[Any], Any]) -> Any:
    @as_step
    async def step(key: str, args: Any, kwargs: Any, ticket: str | None = None) -> Any:
        with _storable_errors(gate):
            return _stored(gate, key, await gate.try_run_async(key, ticket, *args, **kwargs))

    @as_workflow
    async def ask(*arguments: Any) -> Any:
        return await step(*arguments)

    async def run(*args: Any, **kwargs: Any) -> Any:
        answer: dict[str, Any] = {}
        while True:
            handle = await DBOS.enqueue_workflow_async(queue, ask, DBOS.workflow_id, args, kwargs, *_ticket_in(answer))
            if "result" in (answer := await handle.get_result()):
                return answer["result"]
            await DBOS.sleep_async(answer["retry_in"])

    return run
