"""Checks the options, and installs the interceptors."""

import logging
import numbers
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

from temporalio import activity
from temporalio.plugin import SimplePlugin
from temporalio.worker import (
    ActivityInboundInterceptor,
    Interceptor,
    ReplayerConfig,
    Worker,
    WorkerConfig,
    WorkflowInterceptorClassInput,
    WorkflowRunner,
)
from temporalio.worker.workflow_sandbox import SandboxedWorkflowRunner

from .. import sync
from .._asyncio import Client
from .._engine import Measure
from .._names import expect
from .._native import __version__
from .._tokens import usage_of
from ..errors import Invalid, WrongType
from ._activity import ActivityInbound, GateOf
from ._admitter import Admitter
from ._gate import Gate
from ._limits import OPTION_MAX_S, OUTAGE_MAX_S, SLOTS_DEFAULT, WAIT_IN_PLACE_S
from ._workflow import ENDED, IS_NAMED, WorkflowInbound

_log = logging.getLogger("weir_client.temporal")


class WeirPlugin(SimplePlugin):
    """For every worker that runs gated activities or their workflows, or for its client, and for a `Replayer`."""

    client: Client
    """The client of Weir, for its `stats`."""

    def __init__(
        self,
        cluster: Sequence[str] | Client,
        *,
        activities: Mapping[Any, GateOf] | None = None,
        deferrable: Iterable[Any] = (),
        usage: Measure = usage_of,
        wait_in_place: float | timedelta = WAIT_IN_PLACE_S,
        outage_max: float | timedelta = OUTAGE_MAX_S,
    ) -> None:
        """Checks the options. Sends nothing.

        Args:
            cluster: Addresses of nodes, or a client with options of its own.
            activities: Those to gate without a change to their workflows, by function or name. Each has a `Gate`, or a
                function that makes one from the activity's arguments.
            deferrable: Activities, by function or name, that call through `weir_client.http` and are to free their
                slots although they are local or have `maximum_attempts`. Others do so anyway.
            usage: Reads the units that a call used from the activity's result.
            wait_in_place: The longest expected wait, in seconds, for which an activity keeps its slot. 0 to 31 days.
            outage_max: Seconds without a decision after which calls fail, unless the client's mode lets them through.
                0 to 31 days.

        Raises:
            Invalid: An option is wrong.
        """
        super().__init__("weir", workflow_runner=_passing_through)
        expect("usage", usage, Callable, "a function")
        if isinstance(cluster, sync.Client):
            message = "cluster must be a weir_client.Client, not a sync.Client, even for threaded activities"
            raise WrongType(message, field="cluster")
        self.client = cluster if isinstance(cluster, Client) else Client(cluster)
        if not isinstance(activities, Mapping | None):
            raise WrongType("activities must map each activity to its Gate", field="activities")
        self._gates: dict[str, GateOf] = {}
        for key, gate in (activities or {}).items():
            self._gates[name := _name_in("activities", key)] = gate
            if not (isinstance(gate, Gate) or callable(gate)):
                raise WrongType(f"activities: {name} needs a Gate or a function, not {gate!r}", field="activities")
        if isinstance(deferrable, str) or not isinstance(deferrable, Iterable):
            raise WrongType("deferrable must be a list of activities or their names", field="deferrable")
        self._named = frozenset({*self._gates, *(_name_in("deferrable", key) for key in deferrable)})
        self._usage = usage
        self._patience = _seconds("wait_in_place", wait_in_place), _seconds("outage_max", outage_max)

    def version(self) -> str:
        """Called by Temporal, in the versions of its SDK that report those of plugins."""
        return __version__

    def configure_worker(self, config: WorkerConfig) -> WorkerConfig:
        """Called by Temporal."""
        config["interceptors"] = self._added_to(config)
        return super().configure_worker(config)

    def configure_replayer(self, config: ReplayerConfig) -> ReplayerConfig:
        """Called by Temporal."""
        config["interceptors"] = self._added_to(config)
        return super().configure_replayer(config)

    async def run_worker(self, worker: Worker, next: Callable[[Worker], Awaitable[None]]) -> None:
        """Called by Temporal. Watches the sleepers, and delivers the last releases when the worker ends."""
        self._warn_of_unknown_names(worker)
        [own] = [it for it in worker.config(active_config=True)["interceptors"] if isinstance(it, _Interceptor)]
        async with self.client, own.admitter.sleepers.watching(lambda: worker.client):
            await next(worker)

    def _warn_of_unknown_names(self, worker: Worker) -> None:
        """It is no error, because one plugin may serve workers with different activities."""
        names = [_name_of(function) for function in worker.config(active_config=True)["activities"]]
        # A worker of workflows alone gates nothing, and a dynamic activity answers to every name.
        if names and None not in names and (unknown := sorted(self._named.difference(names))):
            _log.warning(
                "WeirPlugin names the activities %s, but the worker of %r has only %s. "
                "If a name is misspelt, its activity runs ungated",
                unknown,
                worker.task_queue,
                names,
            )

    def _added_to(self, config: Mapping[str, Any]) -> list[Interceptor]:
        others = config.get("interceptors") or []
        if any(isinstance(other, _Interceptor) for other in others):
            raise Invalid("a worker and its client take one WeirPlugin: two would charge twice", field="plugins")
        slots = config.get("max_concurrent_activities") or SLOTS_DEFAULT
        local_slots = config.get("max_concurrent_local_activities") or SLOTS_DEFAULT
        # Last, so that nothing comes between the grant and the activity's code.
        admitter = Admitter(self.client, *self._patience, slots, local_slots)
        return [*others, _Interceptor(admitter, self._gates, self._named, self._usage)]


@dataclass(frozen=True, eq=False)
class _Interceptor(Interceptor):
    admitter: Admitter
    gates: Mapping[str, GateOf]
    named: frozenset[str]
    usage: Measure

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        return ActivityInbound(next, self.admitter, self.gates, self.usage)

    def workflow_interceptor_class(self, input: WorkflowInterceptorClassInput) -> type[WorkflowInbound]:
        input.unsafe_extern_functions[IS_NAMED] = self.named.__contains__
        input.unsafe_extern_functions[ENDED] = self.admitter.sleepers.ended
        return WorkflowInbound


def _passing_through(runner: WorkflowRunner | None) -> WorkflowRunner:
    """`gated` must share its module with the interceptor, which a copy inside the sandbox would not."""
    runner = runner or SandboxedWorkflowRunner()
    if isinstance(runner, SandboxedWorkflowRunner):
        return replace(runner, restrictions=runner.restrictions.with_passthrough_modules("weir_client"))
    return runner


def _name_in(field: str, key: Any) -> str:
    if not (name := key if isinstance(key, str) else _name_of(key)):
        raise Invalid(f"{field}: {key!r} is neither an activity nor its name", field=field)
    return name


def _name_of(function: Callable[..., Any]) -> str | None:
    # The SDK has no public way from a function to the name that `activity.defn` gave it.
    return getattr(activity._Definition.from_callable(function), "name", None)


def _seconds(field: str, time: float | timedelta) -> float:
    seconds: Any = time.total_seconds() if isinstance(time, timedelta) else time
    if not isinstance(seconds, numbers.Real):
        raise WrongType(f"{field} must be seconds or a timedelta, not {type(time).__name__}", field=field)
    if seconds < 0 or not seconds <= OPTION_MAX_S:
        raise Invalid(f"{field} must be 0 to 31 days, not {time}", field=field)
    return float(seconds)
