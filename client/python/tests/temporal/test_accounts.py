"""Budgets, bounded queues and slots under the plugin."""

import json
import subprocess
import sys
import time
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from servers import WEIR, free_port, running

from weir_client import Client
from weir_client.temporal import WeirPlugin, price, settle
from weir_client.temporal._admitter import far_sleep
from weir_client.temporal._attempt import Attempt

from .rig import ANSWER, Rig, both_ways, failure, until
from .test_experiment import EXAMPLE

TTL_S = 10
# One call spends it.
BUDGET = """
prices.model.large = { tokens = "10" }
limit = [
  { dimension = "requests", cap = 1000, per = "1h", enforced_by = "us" },
  { name = "budget", each = "tenant", dimension = "micro_usd", cap_usd = 0.008, per = "24h" QUEUE },
]
"""
GATE = {"labels": {"model": "large"}}


async def test_a_spent_budget_without_a_queue_fails_the_call_with_its_wait(rig: Rig) -> None:
    rig.target, prices = rig.weir.target_with(BUDGET.replace("QUEUE", ", queue_max = 0")), []

    async def pay() -> None:
        settle(tokens=700)
        prices.append(await price())

    rig.script = [pay]
    async with rig.worker():
        await rig.run(rig.job(GATE))
        error = await failure(await rig.start(rig.job(GATE)))
    [detail] = error.details
    assert (error.type, detail["cause"], detail["limit"]) == ("WeirRejected", "queue_max", "budget")
    assert detail["retry_in"] > 20 * 3600
    assert (prices, len(rig.attempts)) == ([Decimal("0.007")], 2)


async def test_a_shed_call_fails_with_its_cause(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    limits = '{ dimension = "requests", cap = 1, per = "1h" }, { dimension = "tokens", cap = 100_000, per = "1m" }'
    rig.target = rig.weir.target_with(f'queue_max = 1\nwhen_full = "drop_oldest"\nlimit = [{limits}]')
    shorten_sleeps(monkeypatch)
    async with rig.worker():
        await rig.run(rig.job())
        oldest = await rig.start(rig.job())
        await until(lambda: rig.sleeps)
        newest = await rig.start(rig.job())
        assert (await failure(oldest)).details[0]["cause"] == "shed"
        await newest.terminate()


def shorten_sleeps(monkeypatch: pytest.MonkeyPatch) -> None:
    sleep = Attempt.sleep
    monkeypatch.setattr(Attempt, "sleep", lambda self, _, why: sleep(self, 0.2, why))


@both_ways
async def test_a_new_worker_in_an_outage_keeps_a_call_out_of_a_spent_budget(
    rig: Rig, way: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    rig.target = rig.weir.target_with(BUDGET.replace("QUEUE", ""))
    shorten_sleeps(monkeypatch)
    rig.last_sleep = 2
    async with rig.worker():
        await rig.run(rig.job(GATE))
        spent = await rig.start(rig.job(GATE, prompts=["spent"], **way))
        await until(lambda: len(rig.sleeps) > 1)
    cut_off = Client([f"127.0.0.1:{free_port()}"], ungated_after=0.1)
    async with rig.worker({"plugins": [WeirPlugin(cut_off, outage_max=0.1)]}):
        await until(lambda: cut_off.stats().shards_out)
        before = len(rig.sleeps)
        await rig.run(rig.job({**GATE, "tenant": "other"}, prompts=["other"]))
        await until(lambda: len(rig.sleeps) > before + 1 or "spent" in rig.calls)
        # Later, the worker's shutdown may send an attempt to sleep for a reason of its own.
        why = rig.sleeps[-1]
        await spent.terminate()
    assert rig.calls == ["hello", "other"]
    assert "a limit was spent" in why
    await rig.replay(spent)


def test_a_month_on_timers_takes_few_sleeps_and_ends_in_time() -> None:
    month, waited, sleeps = 31 * 86_400, 0.0, 0
    while waited < month:
        waited, sleeps = waited + max(60, far_sleep(waited, month - waited)), sleeps + 1
    assert sleeps <= 160
    assert waited < month + 60


async def test_a_long_call_keeps_its_slot_and_a_killed_workers_is_freed(
    rig: Rig, temporal: str, tmp_path: Path
) -> None:
    slots = f'{{ each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "{TTL_S}s" }}'
    rig.target = rig.weir.target_with(
        f'limit = [{slots}, {{ each = "tenant", dimension = "tokens", cap = 9000, per = "1h" }}]'
    )
    log, program = tmp_path / "worker.log", Path(__file__).with_name("doomed_worker.py")
    doomed = {"tenant": "doomed", "task_queue": f"{rig.queue}-doomed"}
    rig.script = [lambda: until(lambda: "successor" in rig.calls)]
    async with rig.worker():
        with running([sys.executable, program, temporal, doomed["task_queue"], rig.weir.seeds[0]], log):
            long = await rig.start(rig.job({"tenant": "live"}, prompts=["long"]))
            await until(lambda: rig.calls)
            behind = await rig.start(rig.job({"tenant": "live"}, prompts=["behind"]))
            before_grant = time.monotonic()
            killed = await rig.start(rig.job(doomed))
            await until(lambda: "sent" in log.read_text())

        async def check() -> None:
            assert time.monotonic() - before_grant >= TTL_S

        rig.script = [check]
        await rig.run(rig.job({"tenant": "doomed"}, prompts=["successor"], attempts=1))
        assert [await it.result() for it in (long, behind)] == [[ANSWER]] * 2
        await killed.terminate()
    assert rig.calls == ["long", "successor", "behind"]


def test_a_free_tier_a_budget_and_slots_together() -> None:
    """Rates depend on the machine, so examples/temporal/quotas.py measures those."""
    command = [sys.executable, str(EXAMPLE / "quotas.py"), "--warm-up=0", "--seconds=5", f"--weir={WEIR}"]
    figures = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    assert 0 < figures["slots_max"] <= 8
    assert figures["calls"]["free"] <= 5
    assert 0 < figures["spender_calls"] <= figures["budget_calls"]
    assert sum(figures["calls"][tenant] for tenant in ("small", "medium", "large")) > 0
