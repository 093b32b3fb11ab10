"""Routed activities."""

import asyncio
from typing import Any

import openai
import pytest
from scripted_provider import Provider, error
from temporalio import exceptions

from weir_client import WrongType, http
from weir_client.temporal import Gate, granted_upstream
from weir_client.temporal._messages import Header

from .rig import ANSWER, Rig, both_ways, failure, until

ONE = {"requests": 1}


@both_ways
async def test_a_sleeping_activity_moves_and_learns_its_upstream(rig: Rig, way: dict[str, Any]) -> None:
    target, learned = rig.weir.routed_target(east=1, west=1), []

    def blocked() -> Any:
        """A call that waits for a slot is blocked in that account, and is not in the target's queue."""
        return rig.weir.ctl("target", target)["accounts"]["blocked"]

    async def learn() -> None:
        learned.append(granted_upstream())

    rig.script = [learn]
    job = rig.job({"target": target, "cost": ONE, "upstreams": ["east", "west"], "affinity": 7}, **way)
    async with rig.worker(wait_in_place=0), rig.client.admit(target, cost=ONE, upstreams=["east"]):
        async with rig.client.admit(target, cost=ONE, upstreams=["west"]):
            handle = await rig.start(job)
            await until(lambda: rig.sleeps)
            assert blocked() == 1
        assert await handle.result() == [ANSWER]
    assert (learned, blocked()) == (["west"], 0)


async def test_the_timeouts_of_activities_mark_a_hanging_upstream_down(rig: Rig) -> None:
    target, went = rig.weir.routed_target(), []

    async def hang() -> None:
        went.append(granted_upstream())
        await asyncio.Event().wait()

    def is_down() -> bool:
        [east] = (it for it in rig.weir.ctl("target", target)["upstreams"] if it["name"] == "east")
        return "down" in str(east).lower()

    rig.script = [hang] * 5
    pinned = {"target": target, "cost": ONE, "upstreams": ["east"]}
    async with rig.worker():
        jobs = [await rig.start(rig.job(pinned, attempts=1, timeouts={"start_to_close": 2})) for _ in range(5)]
        await until(is_down)
        for job in jobs:
            assert isinstance(await failure(job), exceptions.TimeoutError)
    assert went == ["east"] * 5


@pytest.mark.parametrize(("is_large", "kind"), [(True, "RateLimitError"), (False, "WeirInvalid")])
async def test_an_activity_that_can_never_succeed_is_not_retried(
    rig: Rig, provider: Provider, is_large: bool, kind: str
) -> None:
    message = "Request too large for m on tokens per min (TPM): Limit 30000, Requested 90000."
    provider.script, went = [error(429, "rate_limit_exceeded", message)] * 3 if is_large else [], []
    sdk = openai.AsyncOpenAI(base_url=f"{provider.url}/v1", api_key="k", http_client=http.async_granted_client())

    async def ask_twice() -> None:
        went.append(granted_upstream())
        for _ in range(2):
            await sdk.chat.completions.create(model="m", messages=[])

    rig.script = [ask_twice] * 3
    async with sdk, rig.worker():
        job = rig.job({"target": rig.weir.routed_target(), "cost": ONE, "upstreams": ["east", "west"]})
        found = await failure(await rig.start(job))
    assert isinstance(found, exceptions.ApplicationError)
    assert (found.type, found.non_retryable) == (kind, True)
    assert len(went) == len(set(went)) == (2 if is_large else 1)


def test_a_gate_keeps_its_upstreams_through_a_header() -> None:
    gate = Gate("llm", cost=ONE, upstreams={"west", "east"}, avoid=["east"], affinity=7)
    assert (gate.upstreams, gate.affinity) == (("east", "west"), "7")
    assert Header.read(Header(gate).added_to({})).gate == gate
    with pytest.raises(WrongType, match="upstreams must be a list of str"):
        Gate("llm", cost=ONE, upstreams="east")
