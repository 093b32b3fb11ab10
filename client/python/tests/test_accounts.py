"""Scoped limits, slots and money."""

import asyncio
import decimal
import pickle
import sys
import time
from contextlib import ExitStack
from decimal import Decimal
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest
from servers import Cluster, eventually, running

from weir_client import Call, Client, Deferral, Invalid, Rejected, Terms, priced_usage_of, sync

ONE = {"requests": 1}
TTL_S = 10
# A thousand tokens of the large model cost $0.00125.
PRICED = """
tiers = { premium = [] }
prices.model.large = { input = "1.25", output = "10" }
limit = [
  { name = "budget", each = "tenant", dimension = "micro_usd", cap_usd = 0.002, per = "1h", queue_max = 0 },
  { name = "rpm", each = "tenant", dimension = "requests", cap = 10, per = "1h", caps = { "tier:premium" = 99 } },
  { name = "trial", each = "user", dimension = "requests", cap = 1, per = "1h", enforce = false },
]
"""


def patient(weir: Cluster) -> sync.Client:
    return sync.Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10)


def chat(target: str) -> Call:
    return Call(target, tenant=7, cost={"requests": 1, "input": 1000}, labels={"model": "large"})


def test_a_budget_is_spent_told_and_raised(weir: Cluster) -> None:
    client, target = patient(weir), weir.target_with(PRICED)
    with client.admit(chat(target)) as grant:
        with pytest.raises(RuntimeError, match="settle it first"):
            grant.price()
        grant.settle(input=1001, output=3)
    with decimal.localcontext() as context:
        context.prec = 2
        assert (grant.price(), grant.would_hold, grant.detach()) == (Decimal("0.00128125"), None, None)
        budget = client.quota(target, 7).limits["budget"]
        assert [str(it) for it in (budget.cap_usd, budget.used_usd)] == ["0.002", "0.001282"]

    with pytest.raises(Rejected) as raised:
        client.try_admit(chat(target))
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.reason, error.cause, error.limit) == ("queue_full", "queue_max", "budget")
    assert error.retry_in > 3000

    terms = client.update_tenant(target, 7, tier="premium", caps={"budget": "$1,049.99"})
    assert terms == Terms("premium", {"budget": 1_049_990_000})
    with client.admit(chat(target)) as grant:
        assert grant.would_hold == "trial"
    assert grant.price() == Decimal("0.00125")
    rpm = client.quota(target, "7").limits["rpm"]
    assert (rpm.cap, rpm.used, rpm.remaining, rpm.each, rpm.cap_usd) == (99, 2, 97, "tenant", None)

    assert client.update_tenant(target, 7, tier=None, caps={"budget": None}, reset=["budget"]) == Terms(None, {})
    assert [client.quota(target, 7).limits[name].used for name in ("budget", "rpm")] == [0, 2]


def test_cached_tokens_are_billed_at_their_own_price(weir: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    policy = PRICED.replace('output = "10"', 'output = "10", cache_read = "0.125"')
    client, target = patient(weir), weir.target_with(policy)
    usage = {"prompt_tokens": 1000, "completion_tokens": 3, "prompt_tokens_details": {"cached_tokens": 800}}
    with client.admit(chat(target)) as grant:
        grant.settle(**priced_usage_of({"usage": usage}))
    assert grant.price() == Decimal("0.00038")
    client.flush()
    assert "cache_write" not in caplog.text


async def test_the_same_with_asyncio_and_a_resumed_grant(weir: Cluster) -> None:
    client, target = Client(weir.seeds, try_timeout=5, answer_within=10), weir.target_with(PRICED)
    terms = await client.update_tenant(target, 7, caps={"budget": Decimal("49.99"), "rpm": 3})
    assert terms.caps == {"budget": 49_990_000, "rpm": 3}
    async with client.admit(chat(target)) as first:
        name = first.detach()
    assert name
    with client.resume(target, name) as grant:
        grant.settle(input=0, output=1)
    assert (await first.price(), await grant.price()) == (None, Decimal("0.00001"))
    await client.update_tenant(target, 7, reset=True)
    assert (await client.quota(target, 7)).limits["budget"].remaining_usd == Decimal("49.99")


WRONG: list[tuple[dict[str, Any], str]] = [
    ({"caps": {"budget": 49.99}}, "not float"),
    ({"caps": {"budget": "49.99"}}, r'such as "\$49.99"'),
    ({"caps": {"budget": "$4,99"}}, r'such as "\$49.99"'),
    ({"caps": {"budget": "$0.0000015"}}, "six decimals"),
    ({"caps": {"budget": Decimal("1e-999999999")}}, "six decimals"),
    ({"caps": {"budget": Decimal("NaN")}}, r"\$0 to"),
    ({"caps": {"budget": Decimal(-1)}}, r"\$0 to"),
    ({"caps": {"budget": True}}, "an int"),
    ({"caps": {"rpm": "$5"}}, "not dollars"),
    ({"caps": {"none": 5}}, "none"),
    ({"tier": "gold"}, "gold"),
    ({"tier": 1}, "a str"),
    ({"reset": "budget"}, "a list"),
    ({"cap": {"budget": 1}}, "no argument"),
]


def test_a_wrong_update_names_its_argument_and_changes_nothing(weir: Cluster) -> None:
    client, target = patient(weir), weir.target_with(PRICED)
    for changes, message in WRONG:
        with pytest.raises(Invalid, match=message) as raised:
            client.update_tenant(target, 7, **changes)
        assert [raised.value.field] == list(changes), raised.value
    assert client.quota(target, 7).terms == Terms(None, {})


def test_scoped_and_priced_dimensions_are_no_mistakes(weir: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    client, target = patient(weir), weir.target_with(PRICED)
    with client.admit(target, cost={"input": 1}, labels={"model": "large"}) as grant:
        name = grant.detach()
    assert name
    client.release(target, name, actual={"requests": 1, "output": 1, "outptu": 1})
    client.flush()
    eventually(lambda: "outptu" in caplog.text, "the warning")
    assert caplog.text.count("no limit counts") == 1


PRELUDE = """
import asyncio, ctypes, os, sys, time, warnings
import weir_client, weir_client.sync
warnings.filterwarnings("ignore", ".*multi-threaded")
target, tenant, *seeds = sys.argv[1:]
client = weir_client.sync.Client(seeds, mode="closed", try_timeout=5)
call = weir_client.Call(target, tenant=tenant, cost={"requests": 1})

def run(sleep=time.sleep):
    print("running", flush=True)
    sleep(100)
"""
HOLDERS = {
    "blocked loop and lock": """
        async def main():
            async with weir_client.Client(seeds, mode="closed", try_timeout=5).admit(call):
                run(ctypes.PyDLL(None).sleep)
        asyncio.run(main())
    """,
    "gevent": """
        import gevent.monkey; gevent.monkey.patch_all()
        with client.admit(call):
            run(gevent.sleep)
    """,
    "forked child": """
        client.priorities(target)
        if os.fork():
            os.wait()
        with client.admit(call):
            run()
    """,
    "resumed": """
        with client.admit(call) as grant:
            name = grant.detach()
        if os.fork():
            os.wait()
        with client.resume(target, name):
            run()
    """,
    "only a child is left": """
        with client.admit(call):
            if os.fork():
                os._exit(0)
            client.priorities(target)
            run()
    """,
}


def test_slots_are_kept_by_whoever_runs_the_call(weir: Cluster, tmp_path: Path) -> None:
    slots = f'limit = [{{ each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "{TTL_S}s" }}]'
    client, target = patient(weir), weir.target_with(slots)
    with ExitStack() as stack:
        for name, script in HOLDERS.items():
            command = [sys.executable, "-c", PRELUDE + dedent(script), target, name, *weir.seeds]
            stack.enter_context(running(command, tmp_path / name))
        eventually(lambda: all("running" in (tmp_path / it).read_text() for it in HOLDERS), "all calls run")
        # The last to be granted, so when its slot is freed, the others have outlasted their TTL.
        with client.admit(target, tenant="clock", cost=ONE) as grant:
            grant.detach()

        def held(tenant: str) -> bool:
            return client.quota(target, tenant).limits["requests"].used == 1

        eventually(lambda: not held("clock"), "a slot without heartbeats is freed")
        assert [name for name in HOLDERS if not held(name)] == ["only a child is left"]


async def test_an_outage_lets_nothing_through_a_spent_budget(own_weir: Cluster) -> None:
    target = own_weir.target_with('limit = [{ each = "tenant", dimension = "requests", cap = 5, per = "1h" }]')
    client, sent = Client(own_weir.seeds, ungated_after=1, try_timeout=5, answer_within=10), []

    async def call(tenant: str) -> None:
        async with client.admit(target, tenant=tenant, cost=ONE) as grant:
            sent.append((tenant, grant.ungated))

    calls = [asyncio.create_task(call("spent")) for _ in range(105)]
    await asyncio.to_thread(eventually, lambda: len(sent) == 5 and client.stats().deferred >= 100, "100 calls wait")
    stored = Call(target, tenant="spent", cost=ONE)
    deferral = await client.try_admit(stored)
    assert isinstance(deferral, Deferral)
    for node in (1, 2, 3):
        own_weir.kill(node)
    await call("other")
    assert isinstance(await client.try_admit(Call(target, tenant="spent", cost=ONE)), Deferral)

    elsewhere, began = Client(own_weir.seeds, ungated_after=0), time.monotonic()
    while not elsewhere.stats().shards_out:
        assert isinstance(await elsewhere.try_admit(stored, str(deferral.ticket)), Deferral)
        assert time.monotonic() - began < 60
    assert sent == [("spent", False)] * 5 + [("other", True)]
    for task in calls:
        task.cancel()
