"""What the plugin in a workflow and the plugin in an activity tell each other.

Both messages are stored in workflow histories: a field may be added with a default, but never changed. They are JSON
whatever the worker's data converter is.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any

from temporalio.api.common.v1 import Payload
from temporalio.exceptions import ActivityError, ApplicationError

from ..errors import Invalid
from ._gate import Gate

HEADER = "weir"
DEFERRED = "WeirDeferred"


@dataclass(frozen=True, slots=True)
class Header:
    """From the workflow to the activity."""

    gate: Gate | None = None
    """That of `gated`."""
    fairness_key: str | None = None
    priority_key: int | None = None
    """The workflow's keys, which Temporal does not pass to local activities."""
    workflow_sleeps: bool = False
    """True if the workflow answers a `Sleep` with a timer, and schedules the activity again."""
    waited_s: float = 0.0
    """Since the activity was first scheduled."""
    throttles: int = 0
    """429s so far."""
    ticket: str | None = None
    """That of the last `Sleep`."""

    def added_to(self, headers: Mapping[str, Payload]) -> dict[str, Payload]:
        data = json.dumps(asdict(self), separators=(",", ":")).encode()
        return {**headers, HEADER: Payload(metadata={"encoding": b"json/plain"}, data=data)}

    @classmethod
    def read(cls, headers: Mapping[str, Payload]) -> Header:
        if HEADER not in headers:
            return cls()
        try:
            values = _known(cls, json.loads(headers[HEADER].data))
            gate = values.pop("gate", None)
            return cls(gate and Gate(**_known(Gate, gate)), **values)
        except (ValueError, TypeError) as error:
            raise Invalid(f"the activity's header {HEADER!r} is malformed: {error}") from None


@dataclass(frozen=True, slots=True)
class Sleep:
    """From the activity to the workflow, as the detail of a failure of the type `DEFERRED`."""

    seconds: float
    activity_id: str
    failures: int
    """Attempts that failed for other reasons since the activity was last scheduled."""
    throttled: bool
    place: str | None = None
    """From `Place.text`, if the call was put in the queue."""
    ticket: str | None = None
    """From `held_ticket`."""

    def detail(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def read(cls, error: BaseException) -> Sleep | None:
        # The failure of a local activity comes without an `ActivityError` around it.
        cause = error.cause if isinstance(error, ActivityError) else error
        if isinstance(cause, ApplicationError) and cause.type == DEFERRED and cause.details:
            return cls(**_known(cls, json.loads(cause.details[0])))
        return None


def _known(message: Any, values: Mapping[str, Any]) -> dict[str, Any]:
    """Leaves out what a newer worker of the fleet has added."""
    return {field.name: values[field.name] for field in fields(message) if field.name in values}
