"""A Temporal server, and a worker whose activities the test scripts and watches."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from servers import Cluster, eventually, free_port, running
from temporalio import activity
from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.exceptions import ActivityError, ApplicationError
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor, Replayer, Worker

import weir_client
from weir_client.temporal import Gate, WeirPlugin, settle

from .flows import Calls, Job, SecondThoughts

Handle = WorkflowHandle[Any, Any]
CAPS = {"requests": 1000, "tokens": 100_000}
COST = {"requests": 1, "tokens": 800}
ANSWER = {"usage": {"total_tokens": 123}}
QUICK_HEARTBEATS = {"max_heartbeat_throttle_interval": timedelta(milliseconds=100)}

WAYS: dict[str, dict[str, Any]] = {"retry": {}, "timer": {"attempts": 1}, "local": {"local": True}}
each_way = pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)
both_ways = pytest.mark.parametrize("way", [WAYS["retry"], WAYS["timer"]], ids=["retry", "timer"])

SETTINGS = [
    # By default, every short timer takes a second.
    'history.timerProcessorMaxTimeShift="50ms"',
    # Temporal has one second to hand an attempt straight to a waiting worker. If it stalls meanwhile, it may record the
    # start and tell nobody, so the attempt is lost until its timeout. These send every task through the backlog, from
    # where it has ten seconds. See https://github.com/temporalio/temporal/issues/11733.
    "matching.useNewMatcher=false",
    'matching.backlogNegligibleAge="-1s"',
    "matching.numTaskqueueReadPartitions=1",
    "matching.numTaskqueueWritePartitions=1",
]


class Temporal(ExitStack):
    """Closing it kills the server."""

    def __init__(self, directory: Path, *flags: str) -> None:
        super().__init__()
        self._log, self._port, self._flags = directory / "temporal.log", free_port(), flags
        self.address = f"127.0.0.1:{self._port}"

    def start(self) -> None:
        command = ["temporal", "server", "start-dev", "--headless", "--ip=127.0.0.1", f"--port={self._port}"]
        command += ["--log-level=error", *(f"--dynamic-config-value={it}" for it in SETTINGS)]
        self._log.write_text("")
        self.enter_context(running([*command, *self._flags], self._log))
        eventually(lambda: "Server:" in self._log.read_text(), "Temporal serves")


class Rig(Interceptor):
    """One task queue and one target."""

    def __init__(self, temporal: Client, weir: Cluster) -> None:
        self.temporal, self.weir, self.queue = temporal, weir, uuid.uuid4().hex
        self.target = weir.target(CAPS, "10m", reply_window="10s")
        self.gate = Gate(self.target, cost=COST)
        # Patient, so that a busy machine does not look like an outage.
        self.client = weir_client.Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10)
        self.holds: list[float] = []
        """For each attempt in turn: seconds for which the target closes just before it, however late it comes."""
        self.script: list[Exception | Callable[[], Awaitable[object]]] = []
        """What the next runs of `chat` raise or do."""
        self.last_sleep: int | None = None
        """The attempt that ends in the sleep of this number first waits for its worker's shutdown.

        Temporal loses an attempt that is on its way to a worker that shuts down. This keeps the next from setting out.
        """
        self.attempts: list[activity.Info] = []
        self.sleeps: list[str] = []
        self.calls: list[object] = []

    @activity.defn
    async def chat(self, prompt: Any) -> Any:
        self.calls.append(prompt)
        if self.script:
            step = self.script.pop(0)
            if isinstance(step, Exception):
                raise step
            await step()
        return ANSWER

    @activity.defn(name="threaded")
    def chat_in_thread(self, prompt: str) -> Any:
        self.calls.append(prompt)
        settle(tokens=77)
        return ANSWER

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        return _Watch(next, self)

    def worker(self, temporal: dict[str, Any] | None = None, /, **plugin: Any) -> Worker:
        options: dict[str, Any] = {
            "task_queue": self.queue,
            "workflows": [Calls, SecondThoughts],
            "activities": [self.chat, self.chat_in_thread],
            "activity_executor": ThreadPoolExecutor(100),
            "interceptors": [self],
            "plugins": [WeirPlugin(self.client, **{"wait_in_place": 0.2, **plugin})],
            # Every workflow task replays the history before it.
            "max_cached_workflows": 0,
        }
        return Worker(self.temporal, **options | (temporal or {}))

    def job(self, gate: dict[str, Any] | None = None, /, **fields: Any) -> Job:
        return Job({"target": self.target, "cost": COST, "priority": "batch", **(gate or {})}, **fields)

    async def start(self, *jobs: Job, **options: Any) -> Handle:
        options |= {"id": uuid.uuid4().hex, "task_queue": self.queue}
        return await self.temporal.start_workflow(Calls.run, list(jobs), **options)

    async def run(self, *jobs: Job, **options: Any) -> Handle:
        handle = await self.start(*jobs, **options)
        assert await handle.result() == [ANSWER for job in jobs for _ in job.prompts]
        return handle

    async def replay(self, handle: Handle, **plugin: Any) -> None:
        replayer = Replayer(workflows=[Calls], plugins=[WeirPlugin(self.client, **plugin)])
        await replayer.replay_workflow(await handle.fetch_history())

    async def hold(self, seconds: float) -> None:
        """Reports a 429, which closes the target. Uses no tokens."""
        async with self.client.admit(self.target, priority="interactive", cost={"requests": 1}) as grant:
            name = grant.detach()
        assert name
        await self.client.release(self.target, name, weir_client.Outcome("throttled", seconds))

    def state(self) -> dict[str, int]:
        target = self.weir.ctl("target", self.target)
        return {
            "grants": target["grants"],
            "waiting": target["waiting"],
            "throttled": sum(it["throttled"] for it in target["priorities"]),
            **{it["name"]: it["used"] for it in target["limits"]},
        }

    async def shows(self, **expected: int) -> None:
        """Waits for this state of the target, for less time than a forgotten place or grant would stay."""
        try:
            await until(lambda: expected.items() <= self.state().items())
        except AssertionError:
            pytest.fail(f"{self.state()} lacks {expected}")

    async def print_waits(self) -> None:
        """Shows where each task waits, and how far Temporal has got with each workflow."""
        for task in asyncio.all_tasks():
            task.print_stack()
        print(f"{len(self.attempts)} attempts, {len(self.calls)} calls, sleeps: {self.sleeps}")
        async for run in self.temporal.list_workflows(f"TaskQueue = '{self.queue}'"):
            handle = self.temporal.get_workflow_handle(run.id)
            async for event in handle.fetch_history_events():
                print(run.id, event.event_time.ToDatetime(), event.WhichOneof("attributes"))
            print((await handle.describe()).raw_description.pending_activities)


class _Watch(ActivityInboundInterceptor):
    def __init__(self, next: ActivityInboundInterceptor, rig: Rig) -> None:
        super().__init__(next)
        self._rig = rig

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        rig = self._rig
        if rig.holds and (seconds := rig.holds.pop(0)):
            await rig.hold(seconds)
        rig.attempts.append(activity.info())
        try:
            return await self.next.execute_activity(input)
        except ApplicationError as error:
            if error.type == "WeirDeferred":
                rig.sleeps.append(error.message)
                if len(rig.sleeps) == rig.last_sleep:
                    with suppress(asyncio.CancelledError):
                        await activity.wait_for_worker_shutdown()
            raise


async def until(probe: Callable[[], object]) -> None:
    await asyncio.to_thread(eventually, probe, "the condition", 30)


async def failure(handle: Handle) -> Any:
    """Why the workflow, or the activity that made it fail, has ended."""
    with pytest.raises(WorkflowFailureError) as failed:
        await handle.result()
    cause = failed.value.cause
    return cause.cause if isinstance(cause, ActivityError) else cause


async def timers(handle: Handle) -> int:
    return sum(it.HasField("timer_started_event_attributes") for it in (await handle.fetch_history()).events)
