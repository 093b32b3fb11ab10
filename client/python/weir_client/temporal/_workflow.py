"""The plugin inside workflows. All of its commands follow from the history.

It tells its worker of calls that will not return. That is no command and has no answer, so a replay cannot differ.
"""

import asyncio
import copy
import sys
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any, TypeVar, cast

from temporalio import workflow
from temporalio.exceptions import ActivityError, FailureError
from temporalio.worker import (
    StartActivityInput,
    StartLocalActivityInput,
    WorkflowInboundInterceptor,
    WorkflowOutboundInterceptor,
)

from ._gate import Gate
from ._messages import Header, Sleep

Input = TypeVar("Input", StartActivityInput, StartLocalActivityInput)
Handle = workflow.ActivityHandle[Any]

IS_NAMED = "weir.is_named"
"""The extern function that tells whether the plugin names an activity type."""
ENDED = "weir.ended"
"""The extern function `Sleepers.ended`."""

next_gate: ContextVar[Gate | None] = ContextVar("weir_next_gate", default=None)
"""Set while `gated` starts its activity."""


class WorkflowInbound(WorkflowInboundInterceptor):
    def init(self, outbound: WorkflowOutboundInterceptor) -> None:
        super().init(_Outbound(outbound))


class _Outbound(WorkflowOutboundInterceptor):
    def __init__(self, next: WorkflowOutboundInterceptor) -> None:
        super().__init__(next)
        self._marked: set[str] = set()

    def start_activity(self, input: StartActivityInput) -> Handle:
        return self._start(self.next.start_activity, input)

    def start_local_activity(self, input: StartLocalActivityInput) -> Handle:
        return self._start(self.next.start_local_activity, input)

    def _start(self, start: Callable[[Input], Handle], input: Input) -> Handle:
        gate, named = next_gate.get(), workflow.extern_functions()[IS_NAMED](input.activity)
        sleeps = _needs_timer(input) and (gate is not None or self._is_marked(input.activity, named))
        if not (gate or named or sleeps):
            return start(input)
        keys = workflow.info().priority
        header = Header(gate, keys.fairness_key, keys.priority_key, workflow_sleeps=sleeps)
        first = start(replace(input, headers=header.added_to(input.headers)))
        if not sleeps:
            first.add_done_callback(partial(_after_retries, input.cancellation_type))
            return first
        # The workflow may change its objects while the call sleeps.
        with suppress(TypeError, copy.Error):
            input = replace(input, args=copy.deepcopy(input.args))
        task = asyncio.create_task(_until_served(first, start, input, header))
        if sys.version_info < (3, 11):
            _add_cancelling(task)
        # A task that is cancelled before its first step cannot pass that on.
        task.add_done_callback(lambda _: first.done() or first.cancel())
        # A handle is a task, with nothing added.
        return cast(Handle, task)

    def _is_marked(self, activity: str, named: bool) -> bool:
        """True if this run sleeps for the activity type.

        A marker in the history decides, so that a run replays whichever activities the plugin names by then.
        """
        if (named or workflow.unsafe.is_replaying()) and workflow.patched(f"weir:{activity}"):
            self._marked.add(activity)
        return activity in self._marked


def _needs_timer(input: StartActivityInput | StartLocalActivityInput) -> bool:
    """True unless a deferral can be a retry with a delay, which adds nothing to the history."""
    return (
        # A retry would spend an attempt,
        (input.retry_policy is not None and input.retry_policy.maximum_attempts > 0)
        # or keep the workflow task open,
        or isinstance(input, StartLocalActivityInput)
        # or, if it crosses a cancel, end the activity as failed.
        or input.cancellation_type == workflow.ActivityCancellationType.WAIT_CANCELLATION_COMPLETED
    )


def _after_retries(cancellation: workflow.ActivityCancellationType, handle: Handle) -> None:
    """An activity that was cancelled or has timed out may have been asleep. One that is abandoned goes on."""
    if handle.cancelled() or cancellation == workflow.ActivityCancellationType.ABANDON:
        return
    if isinstance(error := handle.exception(), ActivityError):
        _ended(error.activity_id, None)


async def _until_served(running: Handle, start: Callable[[Input], Handle], input: Input, header: Header) -> Any:
    """Schedules the activity again after each deferral, with the attempts and the time that it has left."""
    began, timeout, policy = workflow.now(), input.schedule_to_close_timeout, input.retry_policy
    activity_id, place = None, None
    try:
        while True:
            try:
                return await running
            except FailureError as error:
                sleep = Sleep.read(error)
                if sleep is None:
                    if input.cancellation_type == workflow.ActivityCancellationType.ABANDON:
                        activity_id = None
                    raise
            activity_id, place = sleep.activity_id, sleep.place or place
            if (task := asyncio.current_task()) and task.cancelling():
                raise asyncio.CancelledError
            await workflow.sleep(sleep.seconds, summary="Waiting for Weir")

            waited = workflow.now() - began
            header = replace(header, waited_s=waited.total_seconds(), throttles=header.throttles + sleep.throttled)
            header = replace(header, ticket=sleep.ticket)
            if policy and policy.maximum_attempts:
                policy = replace(policy, maximum_attempts=max(1, policy.maximum_attempts - sleep.failures))
            again = replace(
                input,
                activity_id=sleep.activity_id,
                headers=header.added_to(input.headers),
                retry_policy=policy,
                # Zero would mean no timeout.
                schedule_to_close_timeout=timeout and max(timeout - waited, timedelta(milliseconds=1)),
            )
            running = start(again)
    except (asyncio.CancelledError, FailureError):
        if activity_id is not None:
            _ended(activity_id, place)
        raise


def _ended(activity_id: str, place: str | None) -> None:
    # Eviction from the worker's cache cancels all tasks too, but counts as a replay.
    if not workflow.unsafe.is_replaying():
        workflow.extern_functions()[ENDED](workflow.info().run_id, activity_id, place)


def _add_cancelling(task: Any) -> None:
    """Gives a task of Python 3.10 the method `cancelling`."""
    cancel, requests = task.cancel, []

    def counted(*args: Any, **kwargs: Any) -> Any:
        requests.append(args)
        return cancel(*args, **kwargs)

    task.cancel, task.cancelling = counted, requests.__len__
