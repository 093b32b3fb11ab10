"""Airflow: a deferred task frees its slot and is rescheduled."""

import functools
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import ParamSpec, TypeVar, cast

from airflow.sdk import get_current_context
from airflow.sdk.exceptions import AirflowFailException, AirflowRescheduleException

from . import WeirError, sync
from ._engine import Deferred, Describe, Gated, Measure, fits_nowhere
from ._refusal import wants_payment

__all__ = ["gated"]

P = ParamSpec("P")
T = TypeVar("T")

# The key of `Deferred.ticket` in the task's state store, before the number of its try. It must not change.
_TICKET = "weir_ticket_"


def gated(
    client: sync.Client, call: Describe, *, actual: Measure | None = None, wait: float = 10.0
) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Runs a task when Weir admits it. Put it directly below `@task`: a rescheduled task starts from the top.

    Deferrals do not count against `retries`. An error of Weir that is not retryable fails the task at once,
    and so do a spent limit with `refuse_with = 402` and a call that is too large for all its upstreams.

    Args:
        client: It may be made at the top of the DAG's file: it connects only when a task runs.
        call: The call, or a function that makes it from the task's arguments.
        actual: Reads the units used from the task's result. Without it the estimate stays.
        wait: Seconds that the task may wait in its slot. Rescheduling takes some seconds itself.
    """

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        gate = Gated(function, client, call, actual, wait)
        gate.require(asynchronous=False)

        @functools.wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> T:
            context = get_current_context()
            task, store = context["ti"], context["task_state_store"]
            name = f"{_TICKET}{task.try_number}"
            stored = store.get(name) if context["task_reschedule_count"] else None
            ticket = stored if isinstance(stored, str) else None
            key = (task.dag_id, task.run_id, task.task_id, task.map_index, task.try_number)
            try:
                result = gate.try_run(key, ticket, *args, **kwargs)
            except WeirError as error:
                if error.retryable and not wants_payment(error):
                    raise
                raise AirflowFailException(str(error)) from error
            except Exception as error:
                if fits_nowhere(error):
                    raise AirflowFailException(str(error)) from error
                raise
            finally:
                # The task's process may end without running exit handlers.
                client.flush()
            if isinstance(result, Deferred):
                if result.ticket is not None:
                    store.set(name, result.ticket)
                elif ticket is not None:
                    store.delete(name)
                retry_at = datetime.now(timezone.utc) + timedelta(seconds=result.retry_in)
                raise AirflowRescheduleException(retry_at)  # type: ignore[no-untyped-call]
            return cast(T, result)

        return run

    return decorate
