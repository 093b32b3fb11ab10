"""Gives up the places of calls that were sent to sleep and will not return.

A workflow that sees a call end says so at once. But no code runs in a workflow that is terminated or times out, and a
call that sleeps as a retry is known only to the worker that sent it to sleep. So that worker also asks Temporal.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from contextvars import Context
from dataclasses import dataclass, field
from datetime import timedelta

from temporalio import activity
from temporalio.api.enums.v1 import ActivityExecutionStatus, WorkflowExecutionStatus
from temporalio.api.failure.v1 import Failure
from temporalio.api.workflowservice.v1 import DescribeActivityExecutionRequest
from temporalio.client import Client as TemporalClient
from temporalio.service import RPCError, RPCStatusCode

from .._asyncio import Client
from .._place import Place
from .._wait import TASKS
from . import _limits as limits
from ._messages import Sleep

_log = logging.getLogger("weir_client.temporal")
_TIMEOUT = timedelta(seconds=limits.DESCRIBE_MAX_S)
_OPEN_ACTIVITY = (
    ActivityExecutionStatus.ACTIVITY_EXECUTION_STATUS_RUNNING,
    ActivityExecutionStatus.ACTIVITY_EXECUTION_STATUS_PAUSED,
)
_OPEN_WORKFLOW = (
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_RUNNING,
    WorkflowExecutionStatus.WORKFLOW_EXECUTION_STATUS_PAUSED,
)


@dataclass(frozen=True, slots=True)
class _Sleeper:
    place: Place
    until: float
    """When it is no longer watched, by the monotonic clock."""
    is_retry: bool
    """True if Temporal lists its activity as pending while it sleeps."""


@dataclass(slots=True)
class _Run:
    workflow_id: str | None
    """`None` for a standalone activity."""
    sleepers: dict[str, _Sleeper] = field(default_factory=dict)
    """By activity id."""
    checked_at: float = 0.0


class Sleepers:
    """Those of one worker. All but `ended` runs in the worker's event loop."""

    def __init__(self, client: Client) -> None:
        self._client = client
        # By target, the one that last put a call to sleep. That of a transport need not be the plugin's.
        self._clients: dict[str, Client] = {}
        # By run id, in the order in which they are checked.
        self._runs: dict[str, _Run] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._temporal: Callable[[], TemporalClient] | None = None
        self._cancels: set[asyncio.Task[bool]] = set()
        self._warned = False

    def add(self, client: Client, info: activity.Info, place: Place, watch_s: float, *, is_retry: bool) -> None:
        """Notes that an activity goes to sleep with this place, and watches it for `watch_s` seconds."""
        run_id = _run_id(info)
        if place.target in self._clients or len(self._clients) < limits.TARGETS_MAX:
            self._clients[place.target] = client
        if run_id not in self._runs and len(self._runs) >= limits.SLEEPING_RUNS_MAX:
            del self._runs[next(iter(self._runs))]
        sleepers = self._runs.setdefault(run_id, _Run(info.workflow_id)).sleepers
        if (earlier := sleepers.get(info.activity_id)) and earlier.place.id != place.id:
            self._give_up(earlier.place)
        sleepers[info.activity_id] = _Sleeper(place, time.monotonic() + watch_s, is_retry)

    def admitted(self, info: activity.Info, call_id: str) -> None:
        """Forgets an activity. It leaves a place behind if it now has another id, as after a change of priorities."""
        place = self._take(_run_id(info), info.activity_id)
        if place is not None and place.id != call_id:
            self._give_up(place)

    def ended(self, run_id: str, activity_id: str, place: str | None) -> None:
        """From a workflow's thread: this call will not return. `place` is its last, if the workflow knows it."""
        if self._loop is not None:
            self._loop.call_soon_threadsafe(self._ended, run_id, activity_id, place, context=Context())

    async def last_ticket(self, info: activity.Info) -> str | None:
        """The ticket in the failure with which an activity's last attempt went to sleep, if Temporal tells it."""
        if self._temporal is None or info.is_local:
            return None
        try:
            temporal = self._temporal()
            pending = await _pending(temporal, info.workflow_id, _run_id(info), info.activity_id)
            failure = (pending or {}).get(info.activity_id)
            sleep = None if failure is None else Sleep.read(await temporal.data_converter.decode_failure(failure))
        except Exception as error:
            self._cannot_check(error)
            return None
        return None if sleep is None else sleep.ticket

    @asynccontextmanager
    async def watching(self, temporal: Callable[[], TemporalClient]) -> AsyncIterator[None]:
        """For as long as the worker runs. `temporal` returns its client, which may be replaced meanwhile."""
        self._loop, watch = asyncio.get_running_loop(), asyncio.create_task(self._watch(temporal))
        self._temporal = temporal
        try:
            yield
        finally:
            self._loop = None
            watch.cancel()
            await asyncio.wait([watch, *self._cancels], timeout=limits.CANCEL_MAX_S)
            for cancel in self._cancels:
                cancel.cancel()

    def _ended(self, run_id: str, activity_id: str, text: str | None) -> None:
        for place in {self._take(run_id, activity_id), Place.read(text)}:
            if place is not None:
                self._give_up(place)

    def _take(self, run_id: str, activity_id: str) -> Place | None:
        run = self._runs.get(run_id)
        if run is None or (sleeper := run.sleepers.pop(activity_id, None)) is None:
            return None
        if not run.sleepers:
            del self._runs[run_id]
        return sleeper.place

    def _give_up(self, place: Place) -> asyncio.Task[bool]:
        cancel = asyncio.create_task(place.give_up(TASKS, self._clients.get(place.target, self._client)))
        self._cancels.add(cancel)
        cancel.add_done_callback(self._cancels.discard)
        return cancel

    async def _watch(self, temporal: Callable[[], TemporalClient]) -> None:
        """Checks the runs in turn: slowly, but without a pause after one had ended, since they often end in batches."""
        unpaced = 0
        while True:
            run_id = self._next_run()
            if run_id is not None and await self._check(temporal(), run_id):
                unpaced = limits.CHECKS_AFTER_FIND
            elif run_id is not None and unpaced > 0:
                unpaced -= 1
            else:
                await asyncio.sleep(limits.DESCRIBE_EVERY_S)

    def _next_run(self) -> str | None:
        """The run whose turn it is, which goes to the back."""
        now = time.monotonic()
        while self._runs:
            run_id, run = next(iter(self._runs.items()))
            if now - run.checked_at < limits.DESCRIBE_RUN_EVERY_S:
                break
            del self._runs[run_id]
            run.sleepers = {id: it for id, it in run.sleepers.items() if now < it.until}
            if run.sleepers:
                self._runs[run_id], run.checked_at = run, now
                return run_id
        return None

    async def _check(self, temporal: TemporalClient, run_id: str) -> bool:
        """True if a place was given up."""
        run = self._runs[run_id]
        # Calls that go to sleep while the answer travels may be missing from it.
        sleepers = dict(run.sleepers)
        try:
            pending = await _pending(temporal, run.workflow_id, run_id, next(iter(sleepers)))
        except Exception as error:
            self._cannot_check(error)
            return False
        cancels = []
        for id, sleeper in sleepers.items():
            has_ended = pending is None or (sleeper.is_retry and id not in pending)
            if has_ended and run.sleepers.get(id) is sleeper:
                self._take(run_id, id)
                cancels.append(self._give_up(sleeper.place))
        if not cancels:
            return False
        done, _ = await asyncio.wait(cancels, timeout=limits.CANCEL_MAX_S)
        return any(cancel.result() for cancel in done)

    def _cannot_check(self, error: Exception) -> None:
        passing = (RPCStatusCode.UNAVAILABLE, RPCStatusCode.DEADLINE_EXCEEDED, RPCStatusCode.CANCELLED)
        if not self._warned and not (isinstance(error, RPCError) and error.status in passing):
            self._warned = True
            _log.warning(
                "Temporal does not describe the workflows of sleeping calls, so those that are terminated keep their "
                "places until these lapse, and an outage may let a call through a limit that is spent. Allow this "
                "worker to call DescribeWorkflowExecution: %r",
                error,
            )


async def _pending(
    temporal: TemporalClient, workflow_id: str | None, run_id: str, activity_id: str
) -> dict[str, Failure] | None:
    """The last failure of each pending activity of a run by its id, or `None` if the run has ended."""
    try:
        if workflow_id is None:
            request = DescribeActivityExecutionRequest(
                namespace=temporal.namespace, activity_id=activity_id, run_id=run_id
            )
            info = (await temporal.workflow_service.describe_activity_execution(request, timeout=_TIMEOUT)).info
            return {activity_id: info.last_failure} if info.status in _OPEN_ACTIVITY else None
        handle = temporal.get_workflow_handle(workflow_id, run_id=run_id)
        described = (await handle.describe(rpc_timeout=_TIMEOUT)).raw_description
    except RPCError as error:
        if error.status == RPCStatusCode.NOT_FOUND:
            return None
        raise
    if described.workflow_execution_info.status not in _OPEN_WORKFLOW:
        return None
    return {pending.activity_id: pending.last_failure for pending in described.pending_activities}


def _run_id(info: activity.Info) -> str:
    return info.workflow_run_id or info.activity_run_id or ""
