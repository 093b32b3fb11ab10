"""Activities that have no gate, and call a real SDK through a transport."""

import asyncio
from typing import Any

import anthropic
import openai
import pytest
from llm import Llm
from scripted_provider import POLICY, TOKENS, Provider, Reply, throttle
from temporalio import activity
from temporalio.common import Priority
from temporalio.worker import Worker

from weir_client import http
from weir_client._slot import current_slot
from weir_client.temporal import _limits

from .flows import Job
from .rig import ANSWER, QUICK_HEARTBEATS, Rig, failure, timers, until


class Agent:
    """Its activities call the provider with each word of their prompt."""

    def __init__(self, rig: Rig, provider: Provider, llm: Llm) -> None:
        self.rig, self.llm = rig, llm
        self.turn_to_spend: str | None = None
        """A tenant whose turn is spent just before the next call. A workflow can take longer than a turn to start."""
        options: dict[str, Any] = {"base_url": provider.url, "api_key": "none"}
        self.blocking = anthropic.Anthropic(http_client=http.client(llm.client, llm.name), **options).messages
        self.openai = openai.AsyncOpenAI(
            http_client=http.async_client(llm.client, llm.name), **options
        ).chat.completions

    def request(self, word: str) -> Any:
        if tenant := self.turn_to_spend:
            self.turn_to_spend = None
            self.llm.spend_turn(tenant)
        return {"model": "any", "max_tokens": 500, "messages": [{"role": "user", "content": word}]}

    async def ask(self, word: str) -> None:
        await self.openai.create(**self.request(word))

    @activity.defn
    async def in_turn(self, prompt: str) -> Any:
        for word in prompt.split():
            activity.heartbeat(word)
            await self.ask(word)
        return ANSWER

    @activity.defn
    async def at_once(self, prompt: str) -> Any:
        # Swallows whatever ends the calls.
        await asyncio.gather(*map(self.ask, prompt.split()), return_exceptions=True)
        return ANSWER

    @activity.defn
    def threaded(self, prompt: str) -> Any:
        try:
            for word in prompt.split():
                self.blocking.create(**self.request(word))
        except Exception:
            return "a fallback"
        return ANSWER

    @activity.defn
    async def blocks_the_loop(self, prompt: str) -> Any:
        self.blocking.create(**self.request(prompt))
        return ANSWER

    @activity.defn
    async def mixed(self, prompt: str) -> Any:
        """Makes a blocking call for another tenant, while its first call is being asked for."""
        slot: Any = current_slot()
        decide, began = slot._admit_or_leave, asyncio.Event()

        async def decide_later(*arguments: Any) -> Any:
            # An answer that is there before the task first waits for it would let no other call in.
            began.set()
            await asyncio.sleep(0)
            return await decide(*arguments)

        slot._admit_or_leave = decide_later
        first = asyncio.create_task(self.ask("waits"))
        await began.wait()
        with http.context(tenant="other"):
            self.blocking.create(**self.request(prompt))
        await first
        return ANSWER

    def worker(self, **plugin: Any) -> Worker:
        activities = [self.in_turn, self.at_once, self.threaded, self.blocks_the_loop, self.mixed]
        return self.rig.worker({"activities": activities, **QUICK_HEARTBEATS}, **plugin)


@pytest.mark.parametrize("name", ["in_turn", "at_once", "threaded"])
async def test_the_first_call_frees_the_slot_and_none_is_repeated(rig: Rig, provider: Provider, name: str) -> None:
    agent = Agent(rig, provider, llm := Llm.with_turns(rig.weir, 3))
    async with agent.worker():
        # An SDK's first call imports much, during which nothing heartbeats.
        await rig.run(Job(None, name, ["warm"]))
        agent.turn_to_spend = "acme"
        rig.attempts.clear()
        rig.sleeps.clear()
        job = Job(None, name, ["one two"], timeouts={"heartbeat": 2})
        handle = await rig.run(job, priority=Priority(fairness_key="acme"))
    assert (provider.prompts(), await timers(handle)) == (["warm", "one", "two"], 0)
    assert len(rig.attempts) == len(rig.sleeps) + 1 > 1
    assert (llm.charged(), llm.charged("acme"), llm.waiting()) == (TOKENS, 2 * TOKENS, 0)


@pytest.mark.parametrize("way", [{"attempts": 1}, {"local": True}], ids=["attempts", "local"])
@pytest.mark.parametrize("is_named", [True, False], ids=["deferrable", "unnamed"])
async def test_a_sleep_never_spends_an_attempt(rig: Rig, provider: Provider, way: Any, is_named: bool) -> None:
    agent = Agent(rig, provider, Llm.with_turns(rig.weir, 2))
    agent.turn_to_spend = "default"
    async with agent.worker(deferrable=[agent.in_turn] * is_named):
        handle = await rig.run(Job(None, "in_turn", **way))
    assert (provider.prompts(), bool(rig.sleeps), bool(await timers(handle))) == (["hello"], is_named, is_named)
    await rig.replay(handle)


async def test_a_sleeper_keeps_one_place_and_gives_it_up_when_cancelled(rig: Rig, provider: Provider) -> None:
    agent = Agent(rig, provider, llm := Llm.with_turns(rig.weir, 3600))
    llm.spend_turn()
    async with agent.worker():
        handle = await rig.start(Job(None, "at_once", ["one two three"]))
        await until(lambda: rig.sleeps)
        assert (llm.waiting(), "at the limit 'turns'" in rig.sleeps[0]) == (1, True)
        await handle.cancel()
        await until(lambda: not llm.waiting())
    assert provider.requests == []


async def test_a_long_retry_after_frees_the_slot(rig: Rig, provider: Provider) -> None:
    provider.script = [throttle(10), throttle(600)]
    async with Agent(rig, provider, Llm(rig.weir)).worker():
        await rig.run(Job(None, "threaded"))
    assert (len(provider.requests), "the provider refused" in rig.sleeps[0]) == (3, True)


async def test_a_blocking_sdk_in_the_event_loop_waits_in_place(rig: Rig, provider: Provider) -> None:
    agent = Agent(rig, provider, Llm.with_turns(rig.weir, 1))
    agent.turn_to_spend = "default"
    async with agent.worker():
        await rig.run(Job(None, "blocks_the_loop"))
    assert (provider.prompts(), rig.sleeps) == (["hello"], [])


@pytest.mark.parametrize("name", ["blocks_the_loop", "in_turn"])
async def test_a_call_that_waits_in_place_has_the_priority_of_its_key(
    rig: Rig, provider: Provider, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    # As for a worker that has started in an outage, and so has not read the names in time.
    monkeypatch.setattr(_limits, "PRIORITIES_WAIT_S", 0)
    llm = Llm(rig.weir)
    priorities = '[{ name = "high", weight = 5 }, { name = "low", weight = 1 }]'
    llm.name = f"ranked-{name}"
    rig.weir.apply(f'[[target]]\nname = "{llm.name}"\npriority = {priorities}\n{POLICY % ""}')
    async with Agent(rig, provider, llm).worker():
        await rig.run(Job(None, name, attempts=1), priority=Priority(priority_key=1))
    admitted = {it["name"]: it["admitted"] - it["late"] for it in llm.view()["priorities"]}
    assert (admitted, provider.prompts()) == ({"high": 1, "low": 0}, ["hello"])


async def test_a_blocking_call_is_not_repeated_for_one_that_waits(rig: Rig, provider: Provider) -> None:
    agent = Agent(rig, provider, llm := Llm.with_turns(rig.weir, 3))
    async with agent.worker():
        await rig.run(Job(None, "in_turn", ["warm"]))
        await rig.run(Job(None, "mixed", ["paid"]))
    assert (provider.prompts(), llm.charged("other")) == (["warm", "paid", "waits"], TOKENS)


@pytest.mark.parametrize("name", ["in_turn", "threaded"])
async def test_a_later_call_heartbeats_while_it_heeds_a_429(rig: Rig, provider: Provider, name: str) -> None:
    async with Agent(rig, provider, Llm(rig.weir)).worker():
        await rig.run(Job(None, name, ["warm"]))
        provider.script = [Reply(), throttle(3000)]
        await rig.run(Job(None, name, ["one two"], timeouts={"heartbeat": 2}))
    assert provider.prompts() == ["warm", "one", "two", "two"]


async def test_a_rejection_ends_the_activity_as_it_does_a_gated_one(rig: Rig, provider: Provider) -> None:
    agent = Agent(rig, provider, llm := Llm.with_turns(rig.weir, 3600, ", queue_max = 0"))
    llm.spend_turn()
    async with agent.worker():
        error = await failure(await rig.start(Job(None, "in_turn")))
    assert (error.type, error.non_retryable, error.details[0]["cause"]) == ("WeirRejected", True, "queue_max")
