"""Fleets in several languages and behind Envoy share one target as tenants, while its leader is killed.

Prints what the mock provider saw, and fails if a figure is missed. It measures, so it needs an otherwise idle machine.
"""

import argparse
import asyncio
import shutil
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path

from runner.cluster import Cluster
from runner.driver import Driver, Program, answer_to
from runner.envoy import behind_envoy, start_envoy
from runner.processes import exit_with
from runner.provider import Arrival, Provider, fullest_window

# The target and the priority that Envoy's example names.
CALL = {"target": "demo/chat", "priority": "interactive", "cost": {"requests": 1}}
CAP, PERIOD_S = 1000, 10
# Enough for every tenant to have calls waiting all the time, and few enough for the wait that Envoy's example allows.
WORKERS = 24
USED_MIN = 0.95
# Relative to a tenant's own share: one that is due 10 % must get 9.7 % to 10.3 %.
SHARE_ERROR_MAX = 0.03


def policy(weights: dict[str, int]) -> str:
    return f"""
        [[target]]
        name = "{CALL["target"]}"
        send_spread = "100ms"
        tenant_weights = {{ {", ".join(f"{tenant} = {weight}" for tenant, weight in weights.items())} }}
        priority = [{{ name = "{CALL["priority"]}", weight = 1 }}]
        limit = [
          {{ dimension = "requests", cap = {CAP}, per = "{PERIOD_S}s" }},
          {{ dimension = "tokens", cap = 1_000_000_000, per = "{PERIOD_S}s" }},
        ]
    """


def judge(arrivals: list[Arrival], weights: dict[str, int], begin: float, seconds: int) -> bool:
    """The cap counts over the whole run. Use and shares count for `seconds` from `begin`."""
    calls = Counter(it.name for it in arrivals if begin <= it.at < begin + seconds)
    fullest = fullest_window([it.at for it in arrivals], PERIOD_S)
    used = calls.total() / (CAP * seconds / PERIOD_S)
    print(f"\n{'tenant':12}{'weight':>7}{'calls':>7}{'share':>9}{'due':>9}{'off by':>9}")
    worst = 0.0
    for tenant, weight in weights.items():
        share, due = calls[tenant] / max(calls.total(), 1), weight / sum(weights.values())
        worst = max(worst, abs(share / due - 1))
        print(f"{tenant:12}{weight:7}{calls[tenant]:7}{share:9.2%}{due:9.2%}{share / due - 1:+9.2%}")
    figures = {
        f"fullest window of {PERIOD_S} s: {fullest} calls (at most {CAP})": fullest <= CAP,
        f"used: {used:.1%} of the cap (at least {USED_MIN:.0%})": used >= USED_MIN,
        f"worst share: off by {worst:.2%} of itself (at most {SHARE_ERROR_MAX:.0%})": worst <= SHARE_ERROR_MAX,
    }
    print()
    for figure, met in figures.items():
        print(f"{'ok' if met else 'MISSED':7}{figure}")
    return all(figures.values())


async def measure(stack: AsyncExitStack, directory: Path, programs: list[Program], seconds: int) -> bool:
    weights = {name: 100 * rank for rank, name in enumerate([*(it.name for it in programs), "envoy"], 1)}
    cluster, provider = Cluster(directory, 3), Provider()
    stack.push_async_callback(cluster.close)
    stack.callback(provider.close)
    await provider.start()
    await cluster.start()
    await cluster.apply(policy(weights))
    envoy_port = await start_envoy(stack, directory, cluster, provider)
    drivers = {}
    for program in programs:
        drivers[program.name] = driver = await Driver.start(program, directory / f"client-{program.name}.log")
        stack.push_async_callback(driver.kill)
        await answer_to(program.name, driver.send("open", servers=cluster.servers))

    # The first period has the burst of an idle target, which would flatter the use.
    begin = time.monotonic() + PERIOD_S
    for_ms = (PERIOD_S + seconds) * 1000
    fleets = {
        name: it.send("fleet", call=CALL | {"tenant": name}, url=provider.url(name), workers=WORKERS, for_ms=for_ms)
        for name, it in drivers.items()
    }
    statuses: Counter[int] = Counter()
    async with asyncio.TaskGroup() as group:
        for _ in range(WORKERS):
            group.create_task(behind_envoy(envoy_port, "/envoy", begin + seconds, statuses))
        await asyncio.sleep(PERIOD_S + seconds / 2)
        await cluster.kill(leader := await cluster.leader())
        killed = time.monotonic()
        await cluster.leader()
        print(f"killed the leader, node {leader}; another led after {time.monotonic() - killed:.1f} s", flush=True)
    for name, pending in fleets.items():
        print(f"{name} met {(await answer_to(name, pending)).get('errors')} errors")
    print(f"envoy answered with the statuses {dict(statuses)}")
    return judge(provider.arrivals, weights, begin, seconds)


async def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--driver", action="append", required=True, type=Program.parse, metavar="NAME=COMMAND")
    parser.add_argument(
        "--seconds", type=int, default=60, help=f"how long to measure, after {PERIOD_S} s of warming up"
    )
    arguments = parser.parse_args()
    if arguments.seconds <= 0 or arguments.seconds % PERIOD_S:
        parser.error(f"--seconds must be a positive multiple of the period, {PERIOD_S}")
    if len({"envoy", *(it.name for it in arguments.driver)}) <= len(arguments.driver):
        parser.error("each --driver is a tenant, so it needs a name of its own other than envoy")
    directory, met = Path(tempfile.mkdtemp(prefix="weir-mixed-fleet-")), False
    try:
        async with AsyncExitStack() as stack:
            met = await measure(stack, directory, arguments.driver, arguments.seconds)
    finally:
        if met:
            shutil.rmtree(directory)
        else:
            print(f"The logs are in {directory}")
    return met


if __name__ == "__main__":
    exit_with(main())
