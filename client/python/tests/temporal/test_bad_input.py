"""Mistakes end the workflow with their cause, although its attempts are unlimited."""

import math
from datetime import timedelta
from typing import Any

import pytest
from servers import free_port

from weir_client import Client, Invalid, Rejected, WrongType, sync
from weir_client.temporal import Gate, WeirPlugin, _limits

from .flows import Builds, Job
from .rig import ANSWER, Handle, Rig, both_ways, failure

MISTAKES: list[tuple[dict[str, Any], str, str]] = [
    ({"target": "no/such"}, "WeirTargetUnknown", "no/such"),
    ({"target": "no/such", "priority": None}, "WeirTargetUnknown", "no/such"),
    ({"target": "", "priority": None}, "WeirInvalid", "target"),
    ({"target": None}, "WeirWrongType", "target"),
    ({"cost": {"tokens": 10**9}}, "WeirRejected", "tokens"),
    ({"cost": {"tokens": 10**30}}, "WeirInvalid", "cost"),
    ({"cost": {"tokens": -1}}, "WeirInvalid", "cost"),
    ({"cost": {"tokens": 1.5}}, "WeirWrongType", "cost['tokens']"),
    ({"cost": {"tokns": 1}, "priority": None}, "WeirInvalid", "tokns"),
    ({"cost": {}}, "WeirInvalid", "cost"),
    ({"cost": 800}, "WeirWrongType", "cost"),
    ({"cost_max": {"tokens": 1}}, "WeirInvalid", "cost_max"),
    ({"tenant": ""}, "WeirInvalid", "tenant"),
    ({"tenant": "\ud800"}, "WeirInvalid", "tenant"),
    ({"priority": "urgent"}, "WeirInvalid", "urgent"),
    ({"priority": 1}, "WeirWrongType", "priority"),
    ({"tennant": "acme"}, "WeirInvalid", "tennant"),
    ({"start_to_close_timeout": None}, "WeirInvalid", "start_to_close_timeout"),
    ({"start_to_close_timeout": 30}, "WeirWrongType", "start_to_close_timeout"),
    ({"retry_policy": 3}, "WeirWrongType", "retry_policy"),
    ({"activity_id": 3}, "WeirWrongType", "activity_id"),
]


async def test_a_wrong_call_fails_with_its_cause(rig: Rig) -> None:
    async with rig.worker():
        for options, kind, named in MISTAKES:
            error = await failure(await rig.start(rig.job(options)))
            assert (error.type, named in error.message) == (kind, True), (options, error)
    assert not rig.calls


async def build(rig: Rig, option: str, fields: dict[str, Any]) -> Handle:
    # The timeout ends a workflow that is blocked.
    arguments, timeout = [rig.job(), option, fields], timedelta(seconds=30)
    return await rig.temporal.start_workflow(
        Builds.run, args=arguments, id=rig.queue, task_queue=rig.queue, execution_timeout=timeout
    )


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.name == "weir_client.temporal"]


@pytest.mark.parametrize(
    ("option", "fields", "kind", "named"),
    [
        ("retry_policy", {"initial_interval": 1}, "WeirWrongType", "initial_interval"),
        ("retry_policy", {"maximum_interval": 1}, "WeirWrongType", "maximum_interval"),
        ("retry_policy", {"maximum_attempts": "3"}, "WeirInvalid", "retry_policy"),
        ("cost", {"tokens": 1.5}, "WeirWrongType", "cost['tokens']"),
        ("priority", {"fairness_key": "é" * 32 + "e"}, "WeirInvalid", "64 bytes, not 65"),
        ("priority", {"fairness_key": 42}, "WeirWrongType", "fairness_key"),
        ("priority", {"fairness_weight": "2"}, "WeirInvalid", "fairness_weight"),
        ("priority", {"fairness_weight": -1}, "WeirInvalid", "fairness_weight"),
        ("priority", {"priority_key": 2**31}, "WeirInvalid", "priority"),
    ],
)
async def test_a_wrong_object_fails_the_workflow(
    rig: Rig, option: str, fields: dict[str, Any], kind: str, named: str
) -> None:
    async with rig.worker({"workflows": [Builds]}):
        error = await failure(await build(rig, option, fields))
    assert named in error.message
    assert (error.type, error.details[0]["field"], error.non_retryable, error.cause) == (kind, option, True, None)
    assert not rig.attempts


async def test_the_longest_fairness_key_is_accepted(rig: Rig) -> None:
    async with rig.worker({"workflows": [Builds]}):
        handle = await build(rig, "priority", {"fairness_key": "é" * 32, "fairness_weight": 2})
        assert await handle.result() == ANSWER


def test_a_wrong_gate_outside_a_workflow_is_a_plain_error() -> None:
    cost: Any = {"tokens": 1.5}
    with pytest.raises(WrongType, match="tokens"):
        Gate("a/target", cost=cost)


@pytest.mark.parametrize(
    ("name", "worker", "warned"), [("caht", {}, True), ("threaded", {}, False), ("chat", {"activities": []}, False)]
)
async def test_a_misspelt_activity_is_warned_of(
    rig: Rig, name: str, worker: dict[str, Any], warned: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async with rig.worker(worker, activities={name: rig.gate}):
        await rig.run()
    assert [name in warning for warning in warnings(caplog)] == ([True] if warned else [])


def test_a_client_for_threads_is_refused() -> None:
    client: Any = sync.Client([f"127.0.0.1:{free_port()}"])
    with pytest.raises(WrongType, match=r"weir_client\.Client, not a sync\.Client"):
        WeirPlugin(client)


@pytest.mark.parametrize("gate", [lambda: None, lambda _: None, lambda prompt: prompt.missing])
async def test_a_broken_gate_function_fails_the_activity(rig: Rig, gate: Any) -> None:
    async with rig.worker(activities={"chat": gate}):
        assert "the gate of chat" in (await failure(await rig.start(Job(None)))).message
    assert not rig.calls


async def test_gated_without_the_plugin_fails(rig: Rig) -> None:
    async with rig.worker({"plugins": []}):
        assert "needs a WeirPlugin" in (await failure(await rig.start(rig.job()))).message


async def test_an_activity_worker_without_the_plugin_runs_ungated(rig: Rig) -> None:
    async with rig.worker({"activities": []}), rig.worker({"workflows": [], "plugins": []}):
        await rig.run(rig.job())
    assert rig.state()["requests"] == 0


async def test_a_second_plugin_is_refused(rig: Rig) -> None:
    with pytest.raises(Invalid, match="one WeirPlugin"):
        rig.worker({"plugins": [WeirPlugin(rig.client), WeirPlugin(rig.client)]})


@pytest.mark.parametrize(
    ("option", "value"),
    [
        ("activities", ["chat"]),
        ("activities", {"chat": "a/target"}),
        ("activities", {print: Gate("a/target", cost={"requests": 1})}),
        ("usage", "tokens"),
        ("wait_in_place", -1),
        ("wait_in_place", "1s"),
        ("outage_max", math.nan),
    ],
)
def test_a_wrong_option_is_named(option: str, value: Any) -> None:
    with pytest.raises(Invalid, match=option):
        WeirPlugin([f"127.0.0.1:{free_port()}"], **{option: value})


@both_ways
async def test_without_a_cluster_the_closed_mode_fails_after_outage_max(rig: Rig, way: dict[str, Any]) -> None:
    nobody = f"127.0.0.1:{free_port()}"
    rig.client = Client([nobody], mode="closed", ungated_after=0)
    async with rig.worker(outage_max=0.5):
        error = await failure(await rig.start(rig.job({"priority": None}, **way)))
    assert (error.type, nobody in error.message, rig.calls) == ("WeirUnavailable", True, [])
    assert rig.sleeps


async def test_without_a_cluster_the_open_mode_lets_calls_through(rig: Rig) -> None:
    rig.client = Client([f"127.0.0.1:{free_port()}"], ungated_after=0)
    async with rig.worker():
        await rig.run(rig.job({"priority": None}))
    assert rig.client.stats().ungated_open == 1


async def test_calls_whose_priority_is_unknown_are_warned_of_once(rig: Rig, caplog: pytest.LogCaptureFixture) -> None:
    rig.client = Client([f"127.0.0.1:{free_port()}"], ungated_after=0)
    async with rig.worker():
        await rig.run(rig.job({"priority": "batch"}))
        assert not warnings(caplog)
        await rig.run(rig.job({"priority": None}, prompts=["a", "b"]))
    [warning] = warnings(caplog)
    assert f"{rig.target!r} go out ungated and will be charged to its lowest priority" in warning


@pytest.mark.parametrize(("reason", "retryable"), [("queue_full", True), ("stale", False)])
async def test_a_rejection_that_passes_is_waited_out(
    rig: Rig, reason: str, retryable: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reject_once(*_: object) -> None:
        del rig.client.try_admit
        raise Rejected(reason, reason=reason, retryable=retryable)

    vars(rig.client)["try_admit"] = reject_once
    monkeypatch.setattr(_limits, "QUEUE_FULL_PAUSE_S", (0, 0))
    async with rig.worker(outage_max=0):
        await rig.run(rig.job(attempts=1))
    assert rig.sleeps
