"""One attempt of a gated activity, as Temporal sees it: its identity, its clocks, and how it gives its slot back."""

import hashlib
import json
import math
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict
from datetime import timedelta
from typing import cast
from urllib.parse import quote

from temporalio import activity
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory

from .._call import Call
from .._names import name_of
from .._place import Place
from .._upstream import avoiding_failed
from ._gate import ROUTING_FIELDS, Gate
from ._limits import ID_PART_CHARS, SLEEP_MIN_S
from ._messages import DEFERRED, Header, Sleep

# How Temporal ranks a task without a key, among 1 to 5.
_PRIORITY_KEY_DEFAULT = 3


class Attempt:
    """Made in the activity's context, when its call is asked for. Times are seconds."""

    call: Call
    """Set by `make_call`, once the priority is known."""

    def __init__(
        self,
        gate: Gate,
        header: Header,
        *,
        info: activity.Info | None = None,
        began: float | None = None,
        beat: Callable[[], None] | None = None,
    ) -> None:
        """For a call from inside a running activity: when that began, and what repeats its last heartbeat."""
        self.gate, self.header = gate, header
        self.info = info or activity.info()
        self.place: Place | None = None
        """Its place in the queue, once it has one."""
        self.ticket = header.ticket
        """From `held_ticket`, for the next attempt."""
        self._asked_at = time.monotonic()
        self._began = self._asked_at if began is None else began
        self._beat = beat or (lambda: activity.heartbeat(*self.info.heartbeat_details))

    @property
    def tenant(self) -> str:
        if self.gate.tenant is not None:
            return name_of(self.gate.tenant, "tenant")
        return self.info.priority.fairness_key or self.header.fairness_key or "default"

    @property
    def priority_key(self) -> int:
        return self.info.priority.priority_key or self.header.priority_key or _PRIORITY_KEY_DEFAULT

    @property
    def sleeps_are_counted(self) -> bool:
        """True if its attempts are limited, and no workflow sleeps for it."""
        policy = self.info.retry_policy
        return not self.header.workflow_sleeps and policy is not None and policy.maximum_attempts > 0

    def make_call(self, priority: str) -> None:
        """The same in all attempts and workers, which is what keeps the place in the queue."""
        gate, info = self.gate, self.info
        ids = [info.workflow_run_id or info.activity_run_id or "", info.activity_id]
        # The call keeps its place if its upstreams change, and a worker that does not know those fields finds it too.
        terms = {name: value for name, value in asdict(gate).items() if name not in ROUTING_FIELDS}
        # The digest tells long ids apart, and calls for which a workflow uses one activity id again.
        digest = hashlib.sha256(json.dumps([ids, terms, priority], sort_keys=True).encode()).hexdigest()
        call = Call(
            gate.target,
            tenant=self.tenant,
            priority=priority,
            cost=cast(Mapping[str, int], gate.cost),
            cost_max=cast(Mapping[str, int] | None, gate.cost_max),
            labels=gate.labels,
            upstreams=gate.upstreams,
            avoid=gate.avoid,
            affinity=gate.affinity,
            id="/".join([*(quote(part)[:ID_PART_CHARS] for part in ids), digest[:16]]),
        )
        self.call = avoiding_failed(call, call.id, is_first_run=info.attempt == 1 and not self.header.waited_s)

    def in_slot(self) -> float:
        return time.monotonic() - self._began

    def time_waiting(self) -> float:
        """The part of that since the call was asked for."""
        return time.monotonic() - self._asked_at

    def age(self) -> float:
        """Since the workflow asked for the call."""
        return self.header.waited_s + self._since_scheduled()

    def time_left(self) -> float:
        """For all attempts."""
        return _seconds(self.info.schedule_to_close_timeout) - self._since_scheduled()

    def timeout(self) -> float:
        """Of this attempt."""
        return min(_seconds(self.info.start_to_close_timeout), self.time_left() + self.in_slot())

    def has_timed_out(self) -> bool:
        """True if a cancellation of this attempt stands for its timeout, and not for a wish of its workflow."""
        details = activity.cancellation_details()
        # The answer to a late heartbeat only says that the attempt is unknown.
        return (details is not None and details.timed_out) or self.in_slot() >= self.timeout()

    def heartbeat(self) -> None:
        """Repeats the last details, so that the activity's progress is kept."""
        if self.info.heartbeat_timeout:
            self._beat()

    def sleep(self, seconds: float, why: str, *, throttled: bool = False) -> ApplicationError:
        """The failure that frees the slot, and brings the activity back after this time."""
        seconds = max(seconds, SLEEP_MIN_S)
        place = self.place.text() if self.place else None
        return ApplicationError(
            f"waits {seconds:.2f} s for {self.gate.target}: {why}",
            Sleep(seconds, self.info.activity_id, self.info.attempt - 1, throttled, place, self.ticket).detail(),
            type=DEFERRED,
            non_retryable=self.header.workflow_sleeps,
            next_retry_delay=None if self.header.workflow_sleeps else timedelta(seconds=seconds),
            category=ApplicationErrorCategory.BENIGN,
        )

    def _since_scheduled(self) -> float:
        # Not by this machine's wall clock, which may differ from the server's.
        return (self.info.started_time - self.info.scheduled_time).total_seconds() + self.in_slot()


def _seconds(timeout: timedelta | None) -> float:
    return timeout.total_seconds() if timeout else math.inf
