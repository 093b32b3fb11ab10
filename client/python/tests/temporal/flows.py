"""Workflows, which run in Temporal's sandbox."""

import asyncio
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any

from temporalio import workflow
from temporalio.common import Priority, RetryPolicy

from weir_client.temporal import Gate, gated


@dataclass
class Job:
    """How to call an activity."""

    gate: dict[str, Any] | None
    """Options of `gated`; without them the workflow knows nothing of Weir."""
    activity: str = "chat"
    prompts: list[str] = field(default_factory=lambda: ["hello"])
    attempts: int = 0
    local: bool = False
    timeouts: dict[str, float] = field(default_factory=dict)
    priority_key: int | None = None
    awaits_cancel: bool = False
    final_errors: list[str] = field(default_factory=list)
    abandons: bool = False

    def start(self, prompt: object) -> Any:
        timeouts = {"start_to_close": 600, **self.timeouts}
        options: dict[str, Any] = {f"{name}_timeout": timedelta(seconds=it) for name, it in timeouts.items()}
        options["retry_policy"] = RetryPolicy(timedelta(milliseconds=10), 1, None, self.attempts, self.final_errors)
        if self.priority_key:
            options["priority"] = Priority(self.priority_key)
        if self.awaits_cancel:
            options["cancellation_type"] = workflow.ActivityCancellationType.WAIT_CANCELLATION_COMPLETED
        if self.abandons:
            options["cancellation_type"] = workflow.ActivityCancellationType.ABANDON
        if self.gate is not None:
            return gated(self.activity, prompt, local=self.local, **options | self.gate)
        start: Any = workflow.start_local_activity if self.local else workflow.start_activity
        return start(self.activity, prompt, **options)


@workflow.defn
class Calls:
    """Jobs one after the other, and the prompts of each at once."""

    @workflow.run
    async def run(self, jobs: list[Job]) -> list[Any]:
        return [result for job in jobs for result in await asyncio.gather(*map(job.start, job.prompts))]


@workflow.defn
class SecondThoughts:
    """Cancels one handle at once, and changes the argument of another."""

    @workflow.run
    async def run(self, job: Job) -> None:
        job.start(["cancelled"]).cancel()
        messages = ["as scheduled"]
        handle = job.start(messages)
        messages.clear()
        await handle


@workflow.defn
class Builds:
    """Builds an option of `gated` that JSON cannot carry."""

    @workflow.run
    async def run(self, job: Job, option: str, fields: dict[str, Any]) -> Any:
        kinds: dict[str, Callable[..., object]] = {
            "retry_policy": RetryPolicy,
            "priority": Priority,
            "cost": lambda **cost: Gate("a/target", cost=cost).cost,
        }
        job.gate = {**(job.gate or {}), option: kinds[option](**fields)}
        return await job.start("hello")


@workflow.defn
class Impatient:
    """Cancels its call on a signal, and runs on."""

    def __init__(self) -> None:
        self.told = self.given_up = False

    @workflow.run
    async def run(self, job: Job) -> None:
        call = asyncio.ensure_future(job.start("hello"))
        await workflow.wait_condition(lambda: self.told)
        call.cancel()
        await asyncio.gather(call, return_exceptions=True)
        self.given_up = True
        await workflow.sleep(3600)

    @workflow.signal
    def give_up(self) -> None:
        self.told = True

    @workflow.query
    def has_given_up(self) -> bool:
        return self.given_up


@workflow.defn
class OwnTenant:
    """Calls for a UUID that it makes and returns, for a number, and without `gated`."""

    @workflow.run
    async def run(self, job: Job) -> str:
        made = workflow.uuid4()
        for tenant in (uuid.UUID(str(made)), 42):
            await replace(job, gate={**(job.gate or {}), "tenant": tenant}).start("hello")
        await Job(None).start("hello")
        return str(made)
