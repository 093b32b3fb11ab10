"""Where a call waits, and what the wait leaves of its attempts, timeouts and history."""

import asyncio
import shlex
from datetime import timedelta
from typing import Any

import pytest
from temporalio import activity
from temporalio.exceptions import CancelledError

from weir_client import Throttled

from .flows import Job, SecondThoughts
from .rig import ANSWER, QUICK_HEARTBEATS, WAYS, Rig, both_ways, each_way, failure, timers, until

Way = dict[str, Any]


@each_way
async def test_a_short_wait_stays_in_place(rig: Rig, way: Way) -> None:
    rig.holds = [1]
    async with rig.worker(wait_in_place=30):
        await rig.run(rig.job(**way))
    assert rig.client.stats().deferred > 0
    assert len(rig.attempts) == len(rig.calls) == 1


@each_way
@pytest.mark.parametrize("named", [False, True], ids=["gated", "named"])
async def test_a_long_wait_sleeps_keeps_its_place_and_replays(rig: Rig, way: Way, named: bool) -> None:
    rig.holds = [1.5]
    async with rig.worker(activities={rig.chat: rig.gate} if named else {}):
        handle = await rig.run(Job(None, **way) if named else rig.job(**way))
    assert f"--id={handle.result_run_id}/1/" in rig.sleeps[-1]
    assert await timers(handle) == (0 if way == WAYS["retry"] else len(rig.sleeps))
    assert rig.calls == ["hello"]
    # Under another id it would have left its first place behind.
    await rig.shows(waiting=0, grants=0, tokens=123)
    await rig.replay(handle, wait_in_place=60)


@pytest.mark.parametrize("prefix", ["", "-it's $a "])
async def test_the_command_in_a_sleep_finds_the_call(rig: Rig, prefix: str) -> None:
    target = rig.weir.target({"tokens": 1000}, "10m", name=prefix + rig.queue, reply_window="10s")
    who = {"target": target, "tenant": prefix + "acme", "priority": "interactive", "labels": {"model": "small"}}
    job = rig.job({**who, "cost": {"tokens": 900}, "cost_max": {"tokens": 950}})
    async with rig.worker():
        await rig.run(job)
        await rig.start(job)
        await until(lambda: rig.sleeps)
    program, command, *arguments = shlex.split(rig.sleeps[0].partition("; see: ")[2])
    assert (program, command) == ("weir", "ctl")
    answer = rig.weir.ctl(*arguments)
    assert (answer["known"]["holds"], answer["tenant"], answer["priority"]) == ("place", who["tenant"], who["priority"])


async def test_a_history_from_before_the_plugin_replays_with_it(rig: Rig) -> None:
    async with rig.worker({"plugins": []}):
        handle = await rig.run(*(Job(None, prompts=["a", "b"], **way) for way in WAYS.values()))
    await rig.replay(handle, activities={"chat": rig.gate})


@each_way
async def test_a_sleeper_holds_no_slot_and_can_be_cancelled(rig: Rig, way: Way) -> None:
    rig.holds = [300]
    async with rig.worker({"max_concurrent_activities": 1, "max_concurrent_local_activities": 1}):
        sleeper = await rig.start(rig.job(**way))
        await until(lambda: rig.sleeps)
        await rig.run(Job(None, prompts=["other work"], **way))
        await sleeper.cancel()
        assert isinstance(await failure(sleeper), CancelledError)
    assert rig.calls == ["other work"]
    await rig.replay(sleeper)


async def test_only_half_of_the_slots_wait_in_place(rig: Rig) -> None:
    async with rig.worker({"max_concurrent_activities": 4}, wait_in_place=60):
        await rig.hold(50)
        await rig.start(rig.job(prompts=list("abcdef")))
        await until(lambda: len(rig.sleeps) == 4)
        await rig.shows(waiting=6)
        assert len(rig.sleeps) == 4


async def test_a_wait_in_place_leaves_the_timeout_to_the_call(rig: Rig) -> None:
    rig.holds = [10]
    async with rig.worker(wait_in_place=60):
        await rig.start(rig.job(timeouts={"start_to_close": 20}))
        await until(lambda: rig.sleeps or rig.calls)
    assert not rig.calls


async def test_sleeps_neither_spend_attempts_nor_renew_them(rig: Rig) -> None:
    rig.holds, rig.script = [0, 1.5], [RuntimeError(n) for n in range(1, 9)]
    async with rig.worker():
        error = await failure(await rig.start(rig.job(attempts=3)))
    assert rig.sleeps
    assert error.message == "3"


async def test_without_the_plugin_in_the_workflow_limited_attempts_wait_in_place(rig: Rig) -> None:
    rig.holds = [1.5]
    workflows = rig.worker({"plugins": [], "activities": []})
    async with workflows, rig.worker({"workflows": []}, activities={"chat": rig.gate}):
        await rig.run(Job(None, attempts=1))
    await rig.shows(tokens=123)


async def test_an_attempt_that_never_waits_in_place_is_served(rig: Rig) -> None:
    rig.holds = [1]
    async with rig.worker(wait_in_place=0):
        await rig.run(rig.job())


async def test_the_handle_of_a_named_activity_behaves_as_temporals(rig: Rig) -> None:
    rig.holds = [1.5]
    async with rig.worker(activities={"chat": rig.gate}):
        job = Job(None, attempts=1)
        await rig.temporal.execute_workflow(SecondThoughts.run, job, id=rig.queue, task_queue=rig.queue)
    assert rig.sleeps
    assert {attempt.activity_id for attempt in rig.attempts} == {"2"}
    assert rig.calls == [["as scheduled"]]


@each_way
async def test_a_call_that_cannot_start_in_time_fails_at_once_and_leaves_the_queue(rig: Rig, way: Way) -> None:
    rig.holds = [50]
    async with rig.worker():
        error = await failure(await rig.start(rig.job(timeouts={"schedule_to_close": 30}, **way)))
    assert (error.type, rig.calls) == ("WeirDeadlinePassed", [])
    await rig.shows(waiting=0)


@each_way
async def test_schedule_to_close_runs_on_during_a_sleep(rig: Rig, way: Way) -> None:
    # The second pause would fit into the whole timeout, but not into the rest.
    rig.script = [Throttled(1), Throttled(49.5)]
    async with rig.worker():
        await failure(await rig.start(rig.job(timeouts={"schedule_to_close": 50}, **way)))
    assert len(rig.calls) == 2
    assert sum("provider refused" in why for why in rig.sleeps) == 1


async def test_a_wait_in_place_heartbeats_and_keeps_the_progress(rig: Rig) -> None:
    async def fail_half_way() -> None:
        activity.heartbeat({"page": 7})
        raise RuntimeError

    rig.holds, rig.script = [0, 5], [fail_half_way, RuntimeError()]
    async with rig.worker(QUICK_HEARTBEATS, wait_in_place=30):
        await rig.run(rig.job(attempts=3, timeouts={"heartbeat": 3}))
    assert [list(it.heartbeat_details) for it in rig.attempts] == [[], [{"page": 7}], [{"page": 7}]]
    assert len(rig.calls) == 3


@pytest.mark.parametrize("way", [{}, {"attempts": 1}, {"activity": "threaded"}, {"awaits_cancel": True}], ids=str)
async def test_a_cancel_in_place_leaves_the_queue(rig: Rig, way: Way) -> None:
    rig.holds = [50]
    async with rig.worker(QUICK_HEARTBEATS, wait_in_place=60):
        handle = await rig.start(rig.job(timeouts={"heartbeat": 30}, **way))
        await until(lambda: rig.client.stats().deferred >= 2)
        await handle.cancel()
        assert isinstance(await failure(handle), CancelledError)
        await rig.shows(waiting=0, tokens=0)


async def test_a_cancel_that_crosses_a_deferral_is_not_lost(rig: Rig) -> None:
    async def refuse_after_the_cancel() -> None:
        handle = rig.temporal.get_workflow_handle(activity.info().workflow_id or "")
        await handle.cancel()
        async for event in handle.fetch_history_events(wait_new_event=True):
            if event.HasField("activity_task_cancel_requested_event_attributes"):
                raise Throttled(0.1)

    rig.script = [refuse_after_the_cancel]
    async with rig.worker():
        assert isinstance(await failure(await rig.start(rig.job(awaits_cancel=True))), CancelledError)
    assert len(rig.calls) == 1


async def heartbeat_for_ever() -> None:
    while True:
        activity.heartbeat()
        await asyncio.sleep(0.05)


@both_ways
async def test_a_cancel_in_the_call_keeps_the_estimate(rig: Rig, way: Way) -> None:
    rig.script = [heartbeat_for_ever]
    async with rig.worker(QUICK_HEARTBEATS):
        handle = await rig.start(rig.job(timeouts={"heartbeat": 30}, **way))
        await until(lambda: rig.calls)
        await handle.cancel()
        await rig.shows(grants=0, tokens=800)


async def test_a_call_that_times_out_stays_charged_and_its_retry_asks_again(rig: Rig) -> None:
    rig.script = [heartbeat_for_ever]
    async with rig.worker(QUICK_HEARTBEATS):
        await rig.run(rig.job(timeouts={"start_to_close": 3}))
        await rig.shows(grants=0, tokens=800 + 123)


@pytest.mark.parametrize(
    ("way", "grace_s"),
    [({}, 60), ({"attempts": 1}, 0), ({"attempts": 1, "activity": "threaded"}, 0), ({"local": True}, 0)],
    ids=str,
)
async def test_a_worker_that_shuts_down_hands_its_waits_over(rig: Rig, way: Way, grace_s: int) -> None:
    rig.holds = [50]
    async with rig.worker({"graceful_shutdown_timeout": timedelta(seconds=grace_s)}, wait_in_place=60):
        handle = await rig.start(rig.job(**way))
        await until(lambda: rig.client.stats().deferred >= 2)
    assert not rig.calls
    await rig.shows(waiting=1)
    rig.weir.ctl("resume", rig.target)
    async with rig.worker():
        assert await handle.result() == [ANSWER]
    assert rig.calls == ["hello"]
    await rig.shows(waiting=0)
