"""A call that will not return gives up its place, which the target would keep for over a minute."""

import asyncio
from collections.abc import Callable, Coroutine
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from servers import free_port
from temporalio.client import WorkflowHistory
from temporalio.service import RPCError, RPCStatusCode
from temporalio.worker import Replayer

from weir_client import Client
from weir_client.temporal import Gate, WeirPlugin, _sleepers

from .flows import Calls, Impatient, Job
from .rig import WAYS, Handle, Rig, each_way, failure, until

Way = dict[str, Any]
HISTORIES = {file.stem: file.read_text() for file in Path(__file__).with_name("histories").glob("*.json")}


@pytest.fixture
def unasked(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Temporal refuses to describe workflows, so only what a workflow says counts."""
    asked: list[object] = []

    async def refuse(*question: object) -> None:
        asked.append(question)
        raise RPCError("denied", RPCStatusCode.PERMISSION_DENIED, b"")

    monkeypatch.setattr(_sleepers, "_pending", refuse)
    return asked


async def holds(probe: Callable[[], Coroutine[Any, Any, bool]]) -> None:
    loop = asyncio.get_running_loop()
    await until(lambda: asyncio.run_coroutine_threadsafe(probe(), loop).result())


async def asleep(rig: Rig, handle: Handle, way: Way) -> None:
    """Returns when Temporal has stored the sleep of the workflow's first call."""
    await rig.shows(waiting=1)
    if way == WAYS["retry"]:

        async def is_retried() -> bool:
            return any(it.attempt > 1 for it in (await handle.describe()).raw_description.pending_activities)

        await holds(is_retried)
        return
    async for event in handle.fetch_history_events(wait_new_event=True):
        if event.HasField("timer_started_event_attributes"):
            return


async def impatient(rig: Rig, job: Job) -> Handle:
    return await rig.temporal.start_workflow(Impatient.run, job, id=rig.queue, task_queue=rig.queue)


@each_way
@pytest.mark.parametrize("named", [False, True], ids=["gated", "named"])
@pytest.mark.usefixtures("unasked")
async def test_a_cancelled_workflow_leaves_the_queue_by_itself(rig: Rig, way: Way, named: bool) -> None:
    await rig.hold(300)
    async with rig.worker(activities={"chat": rig.gate} if named else {}):
        handle = await rig.start(Job(None, **way) if named else rig.job(**way))
        await asleep(rig, handle, way)
        await handle.cancel()
        await failure(handle)
    await rig.shows(waiting=0, tokens=0)
    await rig.replay(handle)


@each_way
@pytest.mark.parametrize("apart", [False, True], ids=["one worker", "two workers"])
async def test_a_cancelled_call_leaves_the_queue_while_its_workflow_goes_on(rig: Rig, way: Way, apart: bool) -> None:
    await rig.hold(300)
    first = rig.worker({"workflows": [Impatient], "no_remote_activities": apart})
    async with first, rig.worker({"workflows": [], **({} if apart else {"task_queue": f"{rig.queue}-idle"})}):
        handle = await impatient(rig, rig.job(**way))
        await asleep(rig, handle, way)
        await handle.signal(Impatient.give_up)
        await rig.shows(waiting=0)
        assert (await handle.describe()).close_time is None
        await handle.terminate()


async def test_a_sleep_on_a_timer_is_given_up_by_a_later_worker(rig: Rig) -> None:
    await rig.hold(300)
    async with rig.worker():
        handle = await rig.start(rig.job(**WAYS["timer"]))
        await asleep(rig, handle, WAYS["timer"])
    await handle.cancel()
    async with rig.worker():
        await rig.shows(waiting=0)


@each_way
async def test_terminated_workflows_leave_the_line_and_others_stay(rig: Rig, way: Way) -> None:
    await rig.hold(300)
    # Without a cache, the SDK lets workflow tasks with two local activities time out.
    async with rig.worker({"max_cached_workflows": 10}):
        live, *doomed = [await rig.start(rig.job(prompts=["a", "b"], **way)) for _ in range(4)]
        await until(lambda: len(rig.sleeps) == 8)
        await asyncio.gather(*(handle.terminate() for handle in doomed))
        await rig.shows(waiting=2)
        await live.terminate()
        await rig.shows(waiting=0)


async def test_a_workflow_that_times_out_leaves_the_queue(rig: Rig) -> None:
    """Temporal tells other activities of the timeout, so they fail before they sleep."""
    await rig.hold(300)
    async with rig.worker():
        await failure(await rig.start(rig.job(local=True), run_timeout=timedelta(seconds=4)))
        assert rig.sleeps
        await rig.shows(waiting=0)


async def test_a_standalone_activity_leaves_the_queue(rig: Rig) -> None:
    await rig.hold(300)
    options: dict[str, Any] = {"task_queue": rig.queue, "start_to_close_timeout": timedelta(seconds=60)}
    async with rig.worker(activities={"chat": rig.gate}):
        handles = [await rig.temporal.start_activity("chat", "a", id=rig.queue + id, **options) for id in "12"]
        await until(lambda: len(rig.sleeps) == 2)
        await handles[0].terminate()
        await rig.shows(waiting=1)
        await handles[1].cancel()
        await rig.shows(waiting=0)


async def test_a_workflow_without_the_plugin_leaves_the_queue(rig: Rig) -> None:
    await rig.hold(300)
    workflows = rig.worker({"plugins": [], "activities": []})
    async with workflows, rig.worker({"workflows": []}, activities={"chat": rig.gate}):
        handle = await rig.start(Job(None))
        await asleep(rig, handle, WAYS["retry"])
        await handle.cancel()
        await rig.shows(waiting=0)


@each_way
async def test_a_sleeper_keeps_its_place_through_evictions_checks_and_replays(
    rig: Rig, way: Way, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers, pending = [], _sleepers._pending

    async def spy(*question: Any) -> object:
        answers.append(await pending(*question))
        return answers[-1]

    monkeypatch.setattr(_sleepers, "_pending", spy)
    await rig.hold(300)
    async with rig.worker():
        handle = await rig.start(rig.job(**way))
        await asleep(rig, handle, way)
        await rig.replay(handle)
        checks = len(answers)
        await until(lambda: len(answers) >= checks + 2)
    assert rig.state()["waiting"] == 1


async def test_an_abandoned_activity_keeps_its_place_and_is_served(rig: Rig) -> None:
    rig.holds = [4]
    async with rig.worker({"workflows": [Impatient]}):
        handle = await impatient(rig, rig.job(abandons=True))
        await asleep(rig, handle, WAYS["retry"])
        await handle.signal(Impatient.give_up)
        await holds(lambda: handle.query(Impatient.has_given_up))
        state = rig.state()
        assert state["waiting"] + state["grants"] == 1 or rig.calls
        await until(lambda: rig.calls)
        await handle.terminate()


async def test_a_refusal_to_describe_is_warned_of_once(
    rig: Rig, unasked: list[object], caplog: pytest.LogCaptureFixture
) -> None:
    await rig.hold(300)
    async with rig.worker():
        await rig.start(rig.job())
        await until(lambda: len(unasked) >= 2)
    assert caplog.text.count("Allow this worker to call DescribeWorkflowExecution") == 1
    assert rig.state()["waiting"] == 1


@pytest.mark.parametrize("name", [f"{way}-{end}" for way in WAYS for end in ("workflow-cancelled", "call-cancelled")])
async def test_histories_of_the_first_release_replay(name: str) -> None:
    """They are frozen: never record them anew."""
    plugin = WeirPlugin(
        Client([f"127.0.0.1:{free_port()}"]), activities={"chat": Gate("a/target", cost={"requests": 1})}
    )
    replayer = Replayer(workflows=[Calls, Impatient], plugins=[plugin])
    await replayer.replay_workflow(WorkflowHistory.from_json(name, HISTORIES[name]))
