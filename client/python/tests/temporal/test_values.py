"""Values as programs have them: numpy's integers, ids as tenants, no priority, and usage with holes."""

import uuid
from enum import IntEnum
from typing import Any

import numpy as np
import pytest

from weir_client import Call, WrongType
from weir_client.temporal import Gate, WeirPlugin, settle

from .flows import Job, OwnTenant
from .rig import ANSWER, CAPS, COST, Rig, each_way

ID = uuid.UUID(int=7)


class Plan(IntEnum):
    FREE = 3


@pytest.mark.parametrize(("tenant", "name"), [(0, "0"), (np.int64(42), "42"), (Plan.FREE, "3"), (ID, str(ID))])
def test_a_gate_holds_plain_values(tenant: Any, name: str) -> None:
    gate = Gate("a/b", tenant=tenant, cost={"tokens": np.int32(8)}, cost_max={"tokens": np.uint64(9)}, priority="")
    assert repr(gate) == repr(Gate("a/b", tenant=name, cost={"tokens": 8}, cost_max={"tokens": 9}))


@pytest.mark.parametrize("value", [True, np.True_, 1.5, np.float64(1.5), b"a", np.array([1, 2])], ids=repr)
def test_other_values_are_refused_by_name(value: Any) -> None:
    with pytest.raises(WrongType, match="tenant must be a str, an int or a UUID"):
        Gate("a/b", tenant=value, cost=COST)
    with pytest.raises(WrongType, match=r"cost\['tokens'\] must be int"):
        Gate("a/b", cost={"tokens": value})


async def test_such_values_reach_the_cluster(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    tenants, ask = [], rig.client.try_admit

    def spy(call: Call, ticket: Any) -> Any:
        tenants.append(call.tenant)
        return ask(call, ticket)

    monkeypatch.setattr(rig.client, "try_admit", spy)
    gates = {"chat": lambda _: Gate(rig.target, tenant=np.int64(5), cost={"tokens": np.int64(800)})}
    plugin = WeirPlugin(rig.client, activities=gates, usage=lambda _: {"tokens": np.int64(9)})
    async with rig.worker({"workflows": [OwnTenant], "plugins": [plugin]}):
        made = await rig.temporal.execute_workflow(OwnTenant.run, rig.job(), id=rig.queue, task_queue=rig.queue)
    assert tenants == [made, "42", "5"]
    await rig.shows(tokens=3 * 9)


@each_way
async def test_a_missing_priority_is_the_only_one(rig: Rig, way: dict[str, Any]) -> None:
    rig.weir.target(CAPS, "10m", name=rig.target, priorities={"only": 1}, reply_window="10s")
    async with rig.worker(activities={"chat": rig.gate}):
        await rig.run(rig.job({"priority": None}, **way), rig.job({"priority": ""}, **way), Job(None, **way))
    await rig.shows(tokens=3 * 123)


async def test_no_value_of_settle_fails_a_served_call(rig: Rig) -> None:
    values = [None, 640.0, float("nan"), -1, "many", 2**70, object()]

    async def settle_the_next() -> None:
        settle(tokens=values.pop())

    rig.script = [settle_the_next] * len(values)
    async with rig.worker():
        handle = await rig.start(rig.job(attempts=1, prompts=["a"] * len(values)))
        assert await handle.result() == [ANSWER] * 7
    await rig.shows(grants=0, requests=7)


async def test_a_mistake_in_usage_is_logged_once(rig: Rig, caplog: pytest.LogCaptureFixture) -> None:
    async with rig.worker(usage=lambda answer: answer["no such key"]):
        await rig.run(rig.job(prompts=["a", "b"]))
    assert caplog.text.count("its estimate stays") == 1
