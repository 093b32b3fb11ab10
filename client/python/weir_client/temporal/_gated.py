"""The call that workflows make."""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from datetime import timedelta
from typing import Any, SupportsIndex, TypeVar, overload
from uuid import UUID

from temporalio import workflow
from temporalio.api.common.v1 import Priority as PriorityProto
from temporalio.api.common.v1 import RetryPolicy as RetryPolicyProto
from temporalio.common import Priority, RetryPolicy
from typing_extensions import Required, TypedDict, Unpack

from .._names import expect
from ..errors import Invalid, WeirError
from ._gate import ROUTING_FIELDS, Gate, failure_of
from ._limits import FAIRNESS_KEY_BYTES_MAX
from ._workflow import IS_NAMED, next_gate

T = TypeVar("T")

_KINDS: dict[str, type] = {
    "activity_id": str,
    "cancellation_type": workflow.ActivityCancellationType,
    "retry_policy": RetryPolicy,
    "task_queue": str,
    "versioning_intent": workflow.VersioningIntent,
}


class Options(TypedDict, total=False):
    """The fields of `Gate`, and the options of Temporal's activities."""

    target: Required[str]
    cost: Required[Mapping[str, SupportsIndex]]
    cost_max: Mapping[str, SupportsIndex] | None
    tenant: str | SupportsIndex | UUID | None
    priority: str | Priority | None
    labels: Mapping[str, str] | None
    upstreams: Collection[str] | None
    avoid: Collection[str] | None
    affinity: str | SupportsIndex | UUID | None
    local: bool

    args: Sequence[object]
    activity_id: str | None
    cancellation_type: workflow.ActivityCancellationType
    event_groups: Sequence[workflow.EventGroup] | None
    heartbeat_timeout: timedelta | None
    local_retry_threshold: timedelta | None
    result_type: type | None
    retry_policy: RetryPolicy | None
    schedule_to_close_timeout: timedelta | None
    schedule_to_start_timeout: timedelta | None
    start_to_close_timeout: timedelta | None
    summary: str | None
    task_queue: str | None
    versioning_intent: workflow.VersioningIntent | None


@overload
async def gated(activity: Callable[..., Awaitable[T]], /, *arguments: object, **options: Unpack[Options]) -> T: ...
@overload
async def gated(activity: Callable[..., T], /, *arguments: object, **options: Unpack[Options]) -> T: ...
@overload
async def gated(activity: str, /, *arguments: object, **options: Unpack[Options]) -> Any: ...
async def gated(activity: Any, /, *arguments: object, **options: Any) -> Any:
    """Like `workflow.execute_activity`, but the activity's code runs only when Weir admits its call.

    Args:
        activity: A function, a method or a name.
        arguments: For the activity.
        options: The fields of `Gate`, of which `target` and `cost` are required; `local=True` for a local activity;
            and Temporal's own. `priority` is a name in the target's policy, or Temporal's `Priority`.

    Raises:
        ApplicationError: An option is wrong, or the workflow's worker has no `WeirPlugin`.
        ActivityError: The activity failed. If Weir refused it, the type of its cause begins with `Weir`.
    """
    try:
        started = _start(activity, arguments, options)
    except WeirError as error:
        raise failure_of(error) from None
    except (TypeError, ValueError) as error:
        raise failure_of(Invalid(f"gated: {error}")) from None
    return await started


def _start(activity: Any, arguments: Sequence[object], options: dict[str, Any]) -> Awaitable[Any]:
    if IS_NAMED not in workflow.extern_functions():
        raise Invalid("gated needs a WeirPlugin among the plugins of this worker")
    own = ["target", "cost", "cost_max", "tenant", "labels", *ROUTING_FIELDS]
    if not isinstance(options.get("priority"), Priority):
        own.append("priority")
    gate = Gate(**{name: options.pop(name, None) for name in own})
    _check(options)
    start: Callable[..., Awaitable[Any]] = workflow.start_activity
    if options.pop("local", False):
        start = workflow.start_local_activity
    token = next_gate.set(gate)
    try:
        return start(activity, args=arguments or options.pop("args", ()), **options)
    finally:
        next_gate.reset(token)


def _check(options: Mapping[str, object]) -> None:
    """Finds what the server would refuse, or the SDK fail on with half a command written. Both block the workflow."""
    for name, value in options.items():
        kind = timedelta if name.endswith(("_timeout", "_threshold")) else _KINDS.get(name)
        if kind is not None and value is not None:
            expect(name, value, kind)
        if isinstance(value, timedelta) and value < timedelta(0):
            raise Invalid(f"{name} must not be negative", field=name)
        if isinstance(value, RetryPolicy):
            _check_retry_policy(value)
        if isinstance(value, Priority):
            _check_priority(value)


def _check_retry_policy(policy: RetryPolicy) -> None:
    field = "retry_policy"
    expect(field, policy.initial_interval, timedelta, what="retry_policy.initial_interval")
    if policy.maximum_interval is not None:
        expect(field, policy.maximum_interval, timedelta, what="retry_policy.maximum_interval")
    try:
        policy.apply_to_proto(RetryPolicyProto())
    except (TypeError, ValueError, OverflowError) as error:
        raise Invalid(f"retry_policy: {error}", field=field) from None


def _check_priority(priority: Priority) -> None:
    field, key, weight = "priority", priority.fairness_key, priority.fairness_weight
    if key is not None:
        expect(field, key, str, what="priority.fairness_key")
        if (size := len(key.encode(errors="replace"))) > FAIRNESS_KEY_BYTES_MAX:
            message = f"priority.fairness_key must be at most {FAIRNESS_KEY_BYTES_MAX} bytes, not {size}"
            raise Invalid(message, field=field)
    if weight is not None and not (isinstance(weight, int | float) and weight >= 0):
        raise Invalid(f"priority.fairness_weight must be a number from 0, not {weight!r}", field=field)
    try:
        PriorityProto(priority_key=priority.priority_key or 0, fairness_key=key or "", fairness_weight=weight or 0)
    except (TypeError, ValueError, OverflowError) as error:
        raise Invalid(f"priority: {error}", field=field) from None
