"""Celery: a deferred task frees its worker and is sent again with a countdown."""

import functools
import inspect
import math
import time
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any, ParamSpec, TypeVar, cast

from celery import Task as BaseTask
from celery import current_task
from celery.exceptions import Retry, TaskPredicate
from celery.signals import task_received, task_revoked, worker_process_shutdown
from celery.utils.functional import maybe_list
from celery.utils.quorum_queues import detect_quorum_queues
from celery.worker import state

from . import Deferral, Invalid, Throttled, WrongType, _process, sync
from ._base import BaseClient, BaseGrant
from ._engine import Deferred, Describe, Gated, Measure, fits_nowhere, id_of
from ._limits import SECONDS_MAX
from ._names import is_bool
from ._place import Place, held_ticket
from ._sleepers import Sleepers
from ._slot import Ask, Slot, current_slot, transport_clients
from ._wait import THREADS, Way, finish

__all__ = ["Task", "gated"]

P = ParamSpec("P")
T = TypeVar("T")

# The header of a deferred task's message that holds its place. Brokers store it: it must not change.
_PLACE = "weir_place"
# The one that holds `Deferred.ticket`, with the number of the retry that it belongs to. Likewise.
_TICKET = "weir_ticket"
# The one that counts the runs that a transport has ended after a 429, in the same form. Likewise.
_THROTTLES = "weir_throttles"
# The attribute of a gated function that holds its client.
_CLIENT = "_weir_client"
# The shortest countdown of Celery's delayed delivery on quorum queues, which counts in whole seconds.
_QUORUM_COUNTDOWN_MIN_S = 1.0
# The longest countdown after a 429, as after a deferral: brokers deliver a task twice if a worker holds it too long.
_COUNTDOWN_MAX_S = 60.0
# Seconds between two looks for revoked sleepers, which stay in the worker's memory.
_LOOK_EVERY_S = 0.25


def gated(
    client: sync.Client, call: Describe, *, actual: Measure | None = None, wait: float = 0.5
) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Runs a task when Weir admits it. Put it directly below `@app.task`.

    Deferrals do not count against `max_retries`. A task that is called directly or eagerly waits in place.
    With `autoretry_for=(Throttled,)` it is retried after every 429, whichever library raised it, unless its
    call is too large for all its upstreams.

    Args:
        client: It may be made before the worker forks.
        call: The call, or a function that makes it from the task's arguments.
        actual: Reads the units used from the task's result. Without it the estimate stays.
        wait: Seconds that the task may wait in its worker.
    """

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        gate = Gated(function, client, call, actual, wait, task_of=lambda key: key[0])
        gate.require(asynchronous=False)

        @functools.wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> T:
            task = _task_of(function)
            try:
                if task is None or task.request.is_eager:
                    return cast(T, _run_in_place(gate, args, kwargs))
                result = gate.try_run(
                    (task.request.id, task.request.retries), _header_of(task, _TICKET), *args, **kwargs
                )
            except Exception as error:
                if task is not None and (throttled := _as_throttled(task, client, error)):
                    raise throttled from error
                raise
            if isinstance(result, Deferred):
                raise _send_again(task, client, result)
            return cast(T, result)

        setattr(run, _CLIENT, client)
        return run

    return decorate


class Task(BaseTask):  # type: ignore[type-arg]
    """The base of tasks that call through `weir_client.http`, and free their worker while their first call waits.

    Give it to the app as `task_cls`, or to a task as `base`. Such a task is run again from its start, so what it does
    before that call must be safe to repeat. Deferrals do not count against `max_retries`.
    """

    weir_wait: float | timedelta = 0.5
    """Seconds that the first call may wait in the worker. Like any attribute, it is an option of `app.task`."""

    def __init_subclass__(cls, **options: Any) -> None:
        # Each task is a subclass, so a wrong value stops the worker from starting instead of failing every run.
        super().__init_subclass__(**options)
        _seconds_of(cls.weir_wait)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Called by Celery."""
        request = self.request
        if request.called_directly or request.is_eager or hasattr(self.run, _CLIENT) or current_slot() is not None:
            return super().__call__(*args, **kwargs)
        slot = _TaskSlot(self)
        with slot.running():
            result = super().__call__(*args, **kwargs)
        if isinstance(slot.left, Deferred):
            raise _send_again(self, slot.client, slot.left, slot.throttles)
        return result


class _TaskSlot(Slot):
    def __init__(self, task: Task) -> None:
        super().__init__()
        self._key, self._wait = (task.request.id, task.request.retries), _seconds_of(task.weir_wait)
        self._ticket, throttles = _header_of(task, _TICKET), _header_of(task, _THROTTLES) or ""
        self._place = Place.read((task.request.headers or {}).get(_PLACE))
        self.throttles = int(throttles) if throttles.isdecimal() else 0
        self.client: BaseClient | None = None

    async def _admit_or_leave(self, way: Way, client: BaseClient, ask: Ask) -> BaseGrant | None:
        ticket, last_place = self._ticket, self._place
        self.client, self._ticket, self._place = client, None, None
        # The cluster refuses an id that comes back with another cost, so a request that has changed gets a new one.
        parts = [sorted(it.items()) if isinstance(it, Mapping) else it for it in ask]
        call = replace(ask.call(), id=id_of((self._key, parts)))
        if last_place is not None and last_place.id != call.id:
            ticket = None
            await last_place.give_up(way, client)
        answer = await client._try_admit(way, BaseGrant, call, ticket, self._wait)
        if not isinstance(answer, Deferral):
            return answer
        place = Place.of(call, answer)
        self._leave(Deferred(answer.retry_in, place, held_ticket(answer)))
        # The run stays after all, and does not need that place.
        if place is not None:
            await place.give_up(way, client)
        return None

    def _leave_if_long(self, ask: Ask, pause: float) -> None:
        if pause > self._wait:
            self.throttles += 1
            self._leave(Deferred(min(pause, _COUNTDOWN_MAX_S), None, None))


def _seconds_of(wait: object) -> float:
    """A task's `weir_wait`. Raises `Invalid`."""
    seconds = wait.total_seconds() if isinstance(wait, timedelta) else wait
    if not isinstance(seconds, int | float) or is_bool(seconds):
        raise WrongType(f"weir_wait must be seconds or a timedelta, not {type(wait).__name__}", field="weir_wait")
    if not 0 <= seconds <= SECONDS_MAX:
        raise Invalid(f"weir_wait must be 0 to {SECONDS_MAX} seconds, not {seconds}", field="weir_wait")
    return seconds


def _task_of(function: Callable[..., object]) -> Any:
    """The task that Celery is running, if it is this function. Sending another again would repeat its work."""
    task: Any = current_task
    if not task or task.request.called_directly:
        return None
    return task if inspect.unwrap(task.run) is inspect.unwrap(function) else None


def _header_of(task: Any, name: str) -> str | None:
    """A retry inherits the headers, but is another call."""
    retries, _, value = str((task.request.headers or {}).get(name, "")).partition(" ")
    return value if value and retries == str(task.request.retries) else None


def _run_in_place(gate: Gated, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    key, ticket = (uuid.uuid4(), 0), None
    while isinstance(result := gate.try_run(key, ticket, *args, **kwargs), Deferred):
        ticket = result.ticket
        try:
            time.sleep(result.retry_in)
        except BaseException:
            if result.place is not None:
                finish(result.place.give_up(THREADS, gate.client))
            raise
    return result


def _send_again(task: Any, client: BaseClient | None, deferred: Deferred, throttles: int = 0) -> Retry:
    """What `Task.retry` does, without counting a retry."""
    countdown = deferred.retry_in
    if detect_quorum_queues(task.app, task.app.producer_pool.connections.connection.transport.driver_type)[0]:
        countdown = max(countdown, _QUORUM_COUNTDOWN_MIN_S)
    again = task.signature_from_request(countdown=countdown, retries=task.request.retries)
    headers = {name: value for name, value in (again.options.get("headers") or {}).items() if name != _TICKET}
    if deferred.place is not None:
        headers[_PLACE] = deferred.place.text()
    if deferred.ticket is not None:
        headers[_TICKET] = f"{task.request.retries} {deferred.ticket}"
    if throttles:
        headers[_THROTTLES] = f"{task.request.retries} {throttles}"
    again.set(headers=headers)
    try:
        again.apply_async()
    except Exception:
        if deferred.place is not None and client is not None:
            finish(deferred.place.give_up(THREADS, client))
        raise
    return Retry(f"deferred by Weir for {countdown:.3f} s", sig=again)


def _as_throttled(task: Any, client: sync.Client, error: Exception) -> Throttled | None:
    """A library's 429 as `Throttled`, if the task is retried for that and says nothing about the library's error."""
    retried, final = (tuple(getattr(task, name, ())) for name in ("autoretry_for", "dont_autoretry_for"))
    if not issubclass(Throttled, retried) or isinstance(error, (TaskPredicate, *retried, *final)):
        return None
    if fits_nowhere(error):
        return None
    outcome = client._classify(error)
    return Throttled(outcome.retry_after, outcome.dimension) if outcome.kind == "throttled" else None


@dataclass(frozen=True)
class _Sleeper:
    """What decides whether a worker discards a task. Its request would keep the whole message in memory."""

    id: str
    expires_at: float = field(compare=False)
    """Seconds since the epoch."""
    stamps: Mapping[str, Any] = field(compare=False)

    def is_revoked(self) -> bool:
        """As `Request.revoked`, which the worker calls only when the countdown ends, but without its effects."""
        return (
            self.id in state.revoked
            or self.expires_at < time.time()
            or any(
                stamp in (maybe_list(state.revoked_stamps.get(name)) or ())
                for name, stamps in self.stamps.items()
                for stamp in maybe_list(stamps) or ()
            )
        )


_sleepers: Sleepers[_Sleeper] = Sleepers(lambda sleepers: filter(_Sleeper.is_revoked, sleepers), _LOOK_EVERY_S)


def _watch(task: Any, header: object, sleeper: _Sleeper) -> None:
    """Runs in the worker's event loop, which must not wait for the cluster."""
    if (place := Place.read(header)) is None:
        return
    if (client := getattr(task.run, _CLIENT, None) or transport_clients.get(place.target)) is not None:
        _sleepers.add(sleeper, client, place)


@task_received.connect
def _received(request: Any, **_: object) -> None:
    if header := request.request_dict.get(_PLACE):
        expires_at = request.expires.timestamp() if request.expires else math.inf
        _watch(request.task, header, _Sleeper(request.id, expires_at, request.stamps or {}))


@task_revoked.connect
def _discarded(sender: Any, request: Any, **_: object) -> None:
    # A task that was revoked while the broker held it is discarded without being received.
    if header := getattr(request, _PLACE, None):
        _watch(sender, header, _Sleeper(request.id, 0, {}))


@worker_process_shutdown.connect
def _flush(**_: object) -> None:
    # The pool's processes end without running exit handlers.
    _process.flush()
