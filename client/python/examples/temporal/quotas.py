"""A free tier at its quota, a budget that runs out and 8 slots, together on Temporal. Prints figures as JSON."""

import argparse
import asyncio
import json
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from itertools import accumulate
from pathlib import Path

from fleet import START_MAX_S, Fleet, FleetError
from temporalio import activity, workflow
from temporalio.client import Client as TemporalClient
from temporalio.worker import Worker

from weir_client import Client
from weir_client.temporal import WeirPlugin, gated

TARGET = "demo/chat"
#: The provider's cap and the free tier's, in calls per period.
CAP, FREE_CAP, PERIOD_S = 80, 5, 10
SLOTS = 8
#: Each call costs a cent.
INPUT_TOKENS = 1_000
#: Workflows of each tenant. The last three should be served alike, whatever their numbers.
CALLERS = {"free": 8, "spender": 8, "small": 6, "medium": 9, "large": 18}
OTHERS = ["small", "medium", "large"]

POLICY = """
[[target]]
name = "{target}"
tiers = {{ free = ["free"] }}
prices.model.large = {{ input_tokens = "10" }}
priority = [{{ name = "all", weight = 1 }}]

[[target.limit]]
name = "provider"
dimension = "requests"
cap = {cap}
per = "{period}s"
initial_use = "empty"

[[target.limit]]
name = "quota"
each = "tenant"
dimension = "requests"
cap = {cap}
per = "{period}s"
caps = {{ "tier:free" = {free_cap} }}

[[target.limit]]
name = "budget"
each = "tenant"
dimension = "micro_usd"
cap_usd = 500
per = "24h"

[[target.limit]]
name = "slots"
dimension = "requests"
kind = "slots"
cap = {slots}
ttl = "10s"
"""


@workflow.defn(sandboxed=False)
class Caller:
    """Always wants another call."""

    @workflow.run
    async def run(self, tenant: str) -> None:
        while True:
            await gated(
                "chat",
                tenant,
                target=TARGET,
                tenant=tenant,
                cost={"requests": 1, "input_tokens": INPUT_TOKENS},
                labels={"model": "large"},
                start_to_close_timeout=timedelta(minutes=2),
            )


@dataclass
class Served:
    """A call as the provider saw it, by the monotonic clock."""

    tenant: str
    began: float
    ended: float = float("inf")


class Provider:
    """Answers after `call_s` on average."""

    def __init__(self, call_s: float) -> None:
        self._call_s, self._random = call_s, random.Random(1)
        self.calls: list[Served] = []

    @activity.defn
    async def chat(self, tenant: str) -> dict[str, dict[str, int]]:
        self.calls.append(call := Served(tenant, time.monotonic()))
        await asyncio.sleep(self._call_s * self._random.uniform(0.5, 1.5))
        call.ended = time.monotonic()
        return {"usage": {"prompt_tokens": INPUT_TOKENS, "completion_tokens": 0}}


def measure(calls: list[Served], began: float, seconds: float) -> dict[str, object]:
    """Rates are of the measured time, and maxima of the whole run."""
    ended = began + seconds
    counts = Counter(it.tenant for it in calls if began <= it.began < ended)
    others = [counts[tenant] for tenant in OTHERS]
    changes = sorted([(it.began, 1) for it in calls] + [(it.ended, -1) for it in calls])
    busy = sum(max(0, min(it.ended, ended) - max(it.began, began)) for it in calls)
    return {
        "calls": {tenant: counts[tenant] for tenant in CALLERS},
        "others_jain": round(sum(others) ** 2 / max(1, len(others) * sum(it * it for it in others)), 4),
        "cap_percent": round(100 * counts.total() / (CAP * seconds / PERIOD_S), 1),
        "slots_percent": round(100 * busy / (SLOTS * seconds), 1),
        "slots_max": max(accumulate(change for _, change in changes), default=0),
        "free_percent": round(100 * counts["free"] / (FREE_CAP * seconds / PERIOD_S), 1),
        "spender_calls": sum(it.tenant == "spender" for it in calls),
    }


async def until_all_are_served(provider: Provider) -> None:
    until = time.monotonic() + START_MAX_S
    while missing := CALLERS.keys() - {it.tenant for it in provider.calls}:
        if time.monotonic() > until:
            raise FleetError(f"the tenants {sorted(missing)} were not served within {START_MAX_S} s")
        await asyncio.sleep(0.1)


async def run(args: argparse.Namespace, temporal_address: str, seeds: list[str]) -> dict[str, object]:
    temporal, provider = await TemporalClient.connect(temporal_address), Provider(args.call_seconds)
    # A stall of a busy machine must not let calls past the limits.
    weir = Client(seeds, mode="closed")
    # It lasts for about a third of the run.
    budget_calls = max(1, (args.warm_up + args.seconds) // 2)
    await weir.update_tenant(TARGET, "spender", caps={"budget": f"${budget_calls / 100:.2f}"})
    plugins = [WeirPlugin(weir)]
    async with Worker(temporal, task_queue="chat", workflows=[Caller], activities=[provider.chat], plugins=plugins):
        ids = {f"{tenant}-{number}": tenant for tenant, callers in CALLERS.items() for number in range(callers)}
        await asyncio.gather(*(temporal.start_workflow(Caller.run, ids[id], id=id, task_queue="chat") for id in ids))
        await until_all_are_served(provider)
        began = time.monotonic() + args.warm_up
        await asyncio.sleep(args.warm_up + args.seconds)
        figures = measure(provider.calls, began, args.seconds)
        budget = (await weir.quota(TARGET, "spender")).limits["budget"]
    return figures | {"budget_calls": budget_calls, "budget_left_usd": str(budget.remaining_usd)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--seconds", type=int, default=60, help="that are measured")
    parser.add_argument("--warm-up", type=int, default=15, help="seconds before those")
    parser.add_argument("--call-seconds", type=float, default=0.6, help="of a call; above 1, the slots bind first")
    parser.add_argument("--weir", default="weir", help="the program")
    args = parser.parse_args()
    if args.seconds < 1 or args.warm_up < 0 or not 0 <= args.call_seconds <= 60:
        parser.error("--seconds must be at least 1, --warm-up at least 0, and --call-seconds 0 to 60")
    weir = shutil.which(args.weir)
    if weir is None or shutil.which("temporal") is None:
        sys.exit(f"error: the programs {args.weir} and temporal are needed. README.md beside this file says more")
    policy = POLICY.format(target=TARGET, cap=CAP, free_cap=FREE_CAP, period=PERIOD_S, slots=SLOTS)
    with tempfile.TemporaryDirectory() as folder, closing(Fleet(Path(folder), str(Path(weir).absolute()))) as fleet:
        temporal, seeds = fleet.start_temporal(durable=False, fair=False), fleet.start_weir(policy, shards=1)
        print(json.dumps(asyncio.run(run(args, temporal, seeds)), indent=2))


if __name__ == "__main__":
    # Unwind as for Ctrl-C, so that no server is left behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (FleetError, OSError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit("interrupted")
