"""Who is charged, and how much."""

from types import SimpleNamespace
from typing import Any

import pytest
from temporalio.client import Client
from temporalio.common import Priority
from temporalio.exceptions import ApplicationError

from weir_client import Call, Grant, Throttled
from weir_client.temporal import Gate, WeirPlugin, _activity, _limits, settle, usage_of
from weir_client.temporal._limits import THROTTLES_MAX

from .flows import Job
from .rig import CAPS, COST, Rig, each_way, failure, until

BY_KEY = {"priority": None}


async def test_tenant_and_priority_follow_the_keys_unless_given(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    rig.weir.target(CAPS, "10m", name=rig.target, priorities=dict.fromkeys("abcd", 1))
    asked, ask = [], rig.client.try_admit

    def spy(call: Call, ticket: Any) -> Any:
        asked.append((call.tenant, call.priority))
        return ask(call, ticket)

    monkeypatch.setattr(rig.client, "try_admit", spy)
    cases = [
        (Priority(), rig.job(BY_KEY), ("default", "c")),
        (Priority(1, "acme"), rig.job(BY_KEY), ("acme", "a")),
        (Priority(5, "acme"), rig.job(BY_KEY), ("acme", "d")),
        (Priority(2, "zoë"), rig.job(BY_KEY, local=True), ("zoë", "b")),
        (Priority(1, "acme"), Job({"target": rig.target, "cost": COST}, priority_key=2), ("acme", "b")),
        (Priority(1, "acme"), rig.job({"tenant": "other", "priority": "d"}), ("other", "d")),
    ]
    async with rig.worker():
        for keys, job, expected in cases:
            await rig.run(job, priority=keys)
            assert asked[-1] == expected


async def test_the_first_key_waits_for_the_names_however_late(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    async with rig.worker():
        # A wait that began with this call, which names its priority, would be over for the next.
        monkeypatch.setattr(_limits, "PRIORITIES_WAIT_S", 0)
        await rig.run(rig.job())
        monkeypatch.setattr(_limits, "PRIORITIES_WAIT_S", 30)
        await rig.run(rig.job(BY_KEY))
    assert rig.sleeps == []


async def test_keys_follow_a_policy_whose_priorities_are_renamed(rig: Rig) -> None:
    async with rig.worker():
        await rig.run(rig.job(BY_KEY))
        rig.weir.target(CAPS, "10m", name=rig.target, priorities={"renamed": 1}, reply_window="10s")
        await rig.run(rig.job(BY_KEY))
    await rig.shows(requests=2, tokens=2 * 123)


async def test_a_gate_is_made_from_the_arguments_and_other_activities_pass(rig: Rig) -> None:
    gates = {rig.chat: lambda prompt: Gate(rig.target, cost={"tokens": len(prompt)})}
    async with rig.worker(activities=gates, usage=lambda _: None):
        await rig.run(Job(None), Job(None, "threaded"))
    await rig.shows(tokens=len("hello"), grants=0)


async def test_the_plugin_of_a_client_gates_its_workers(rig: Rig, temporal: str) -> None:
    plugin = WeirPlugin(rig.client, activities={rig.chat_in_thread: rig.gate})
    rig.temporal = await Client.connect(temporal, plugins=[plugin])
    async with rig.worker({"plugins": []}):
        await rig.run(Job(None, "threaded"))
    await rig.shows(tokens=77)


async def test_an_activity_id_may_be_long_odd_and_used_again(rig: Rig) -> None:
    async with rig.worker():
        await rig.run(*(rig.job({"activity_id": "é\t" * 70, "cost": {"requests": n}}) for n in (1, 1, 2)))
    await rig.shows(requests=4)


@pytest.mark.parametrize(
    ("result", "used"),
    [
        ({"usage": {"prompt_tokens": 1, "completion_tokens": 2, "total_tokens": 4}}, (1, 2, 4)),
        (SimpleNamespace(usage=SimpleNamespace(input_tokens=1, output_tokens=2)), (1, 2, 3)),
        ({"usage": {"input_tokens": 1, "total_tokens": "many"}}, (1, None, None)),
        ("text", (None, None, None)),
    ],
)
def test_usage_is_read_from_the_answers_of_providers(result: object, used: tuple[int | None, ...]) -> None:
    assert tuple(map(usage_of(result).get, ("input_tokens", "output_tokens", "tokens"))) == used


@pytest.mark.parametrize("usage", [lambda it: it["missing"], lambda _: {"tokens": -1}, lambda _: 5])
async def test_a_wrong_usage_does_not_repeat_the_call(rig: Rig, usage: Any, caplog: pytest.LogCaptureFixture) -> None:
    async with rig.worker(usage=usage):
        await rig.run(rig.job(attempts=1))
    assert "its estimate stays" in caplog.text
    await rig.shows(tokens=800, grants=0)


async def test_failures_are_charged_by_what_is_known(rig: Rig) -> None:
    async def lose_the_database_after_the_call() -> None:
        settle(tokens=10)
        raise ConnectionRefusedError

    rig.script = [ConnectionRefusedError(), RuntimeError(), lose_the_database_after_the_call]
    async with rig.worker():
        await rig.run(rig.job())
    await rig.shows(tokens=0 + 800 + 10 + 123, grants=0)


async def test_a_long_call_extends_its_grant(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    extended, extend = [], Grant.extend

    async def spy(grant: Grant) -> None:
        extended.append(await extend(grant))

    monkeypatch.setattr(Grant, "extend", spy)
    monkeypatch.setattr(_activity, "EXTEND_EVERY_S", 0.01)
    rig.script = [lambda: until(lambda: len(extended) > 1)]
    async with rig.worker():
        await rig.run(rig.job(attempts=1))
    assert all(extended)


@each_way
async def test_a_429_is_reported_and_the_call_asks_again_after_retry_after(rig: Rig, way: dict[str, Any]) -> None:
    rig.script = [Throttled(0.4)]
    async with rig.worker():
        await rig.run(rig.job(**way))
    assert rig.sleeps[0].startswith("waits 0.40 s")
    await rig.shows(throttled=1, requests=2, tokens=800 + 123, grants=0)


async def test_endless_429s_use_up_limited_attempts(rig: Rig) -> None:
    rig.script = [Throttled(0.001) for _ in range(100)]
    async with rig.worker():
        error = await failure(await rig.start(rig.job(attempts=2)))
    assert (error.type, len(rig.calls)) == ("Throttled", THROTTLES_MAX + 2)


async def test_a_429_that_is_declared_final_is_not_repeated(rig: Rig) -> None:
    final = ApplicationError("no credit", non_retryable=True)
    final.__cause__ = Throttled(0.001)
    rig.script = [final, Throttled(0.001)]
    async with rig.worker():
        assert (await failure(await rig.start(rig.job()))).message == "no credit"
        assert (await failure(await rig.start(rig.job(final_errors=["Throttled"])))).type == "Throttled"
