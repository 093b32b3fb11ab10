"""Celery: a deferred task frees its worker and is sent again with a countdown."""

import functools
import inspect
import time
import uuid
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar, cast

from celery import current_task
from celery.exceptions import Retry
from celery.signals import worker_process_shutdown

from . import Deferral, _process, sync
from ._engine import Describe, Gated, Measure

__all__ = ["gated"]

P = ParamSpec("P")
T = TypeVar("T")


def gated(
    client: sync.Client, call: Describe, *, actual: Measure | None = None, wait: float = 0.5
) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Runs a task when Weir admits it. Put it directly below `@app.task`.

    Deferrals do not count against `max_retries`. A task that is called directly or eagerly waits in place.

    Args:
        client: It may be made before the worker forks.
        call: The call, or a function that makes it from the task's arguments.
        actual: Reads the units used from the task's result. Without it the estimate stays.
        wait: Seconds that the task may wait in its worker.
    """

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        gate = Gated(function, client, call, actual, wait)
        gate.require(asynchronous=False)

        @functools.wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> T:
            task = _task_of(function)
            key = (task.request.id, task.request.retries) if task else uuid.uuid4()
            while isinstance(result := gate.try_run(key, *args, **kwargs), Deferral):
                if task:
                    # What `Task.retry` does, without counting a retry.
                    again = task.signature_from_request(countdown=result.retry_in, retries=task.request.retries)
                    again.apply_async()
                    raise Retry(f"deferred by Weir for {result.retry_in:.3f} s", sig=again)
                time.sleep(result.retry_in)
            return cast(T, result)

        return run

    return decorate


def _task_of(function: Callable[..., object]) -> Any:
    """The task that a worker is running, if it is this function. Sending another again would repeat its work."""
    task: Any = current_task
    if not task or task.request.called_directly or task.request.is_eager:
        return None
    return task if inspect.unwrap(task.run) is inspect.unwrap(function) else None


@worker_process_shutdown.connect
def _flush(**_: object) -> None:
    # The pool's processes end without running exit handlers.
    _process.flush()
