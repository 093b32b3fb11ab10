"""What an admission costs one Python process, beside a Lua gate called through redis-py.

    PYTHONPATH=tests WEIR_BIN=../../target/dist/weir python benches/one_process.py

Starts one node of Weir and a Valkey server on loopback, with caps that never bind. Needs Linux, and a minute or two.
"""

import asyncio
import io
import json
import os
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, redirect_stdout
from pathlib import Path

import redis.asyncio
from servers import PACKAGE, cluster, valkey

from weir_client import Client

Admission = Callable[[], Awaitable[None]]

ROUNDS = 3
CALLS_BY_TASKS = {1: 500, 64: 9_600, 1_000: 10_000}
# Prepaid calls are so fast that a round needs more of them, to last for many grants.
PREPAID_CALLS = 256_000


async def run(admission: Admission, tasks: int, calls: int) -> tuple[float, float]:
    """Admissions per second, and CPU microseconds of all threads per admission."""

    async def task() -> None:
        for _ in range(calls // tasks):
            await admission()

    begun, cpu = time.perf_counter(), time.process_time()
    await asyncio.gather(*(task() for _ in range(tasks)))
    return calls / (time.perf_counter() - begun), (time.process_time() - cpu) / calls * 1e6


def resident_mib() -> float:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


async def measure(seeds: list[str], target: str, valkey_url: str) -> None:
    client, ahead = Client(seeds, mode="closed"), Client(seeds, mode="closed", prepaid=True)
    store = redis.asyncio.Redis.from_url(valkey_url, max_connections=max(CALLS_BY_TASKS))
    gate = store.register_script((PACKAGE / "examples/temporal/paper_gate.lua").read_text())
    policy = json.dumps({"rates": [1e9, 1e12], "weights": [1], "burst_s": 1, "idle_s": 5})

    async def weir() -> None:
        async with client.admit(target, priority="batch", cost={"requests": 1, "tokens": 800}) as grant:
            grant.settle(tokens=640)

    async def prepaid() -> None:
        async with ahead.admit(target, priority="batch", cost={"requests": 1, "tokens": 800}) as grant:
            grant.settle(tokens=640)

    async def lua_ask() -> None:
        while await gate([target], ["admit", policy, "default", 1, 1, 800]):
            pass

    async def lua() -> None:
        await lua_ask()
        await gate([target], ["release", policy, "default", 1, 0, -160])

    print("Resident MiB after each 20,000 calls:", end="")
    for _ in range(6):
        await run(weir, 50, 20_000)
        print(f" {resident_mib():.1f}", end="", flush=True)

    gates = {"Weir": weir, "Weir, prepaid": prepaid, "Lua gate": lua, "Lua gate, without release": lua_ask}
    print(f"\n\nAdmissions per second, and CPU time for each. Medians of {ROUNDS} rounds.\n")
    print(f"| tasks | {' | '.join(gates)} |\n|--:|{'---|' * len(gates)}")
    for tasks, calls in CALLS_BY_TASKS.items():
        print(f"| {tasks:,} |", end="")
        for admission in gates.values():
            # Opens the connections.
            await run(admission, tasks, tasks)
            count = PREPAID_CALLS if admission is prepaid else calls
            rounds = [await run(admission, tasks, count) for _ in range(ROUNDS)]
            rate, cpu = map(statistics.median, zip(*rounds, strict=True))
            print(f" {rate:,.0f}, {cpu:.1f} \N{MICRO SIGN}s |", end="", flush=True)
        print()
    await store.aclose()
    for it in (client, ahead):
        await it.flush()
        print(f"\n{it.stats()}")


def main() -> None:
    with ExitStack() as servers:
        directory = Path(servers.enter_context(tempfile.TemporaryDirectory()))
        weir = servers.enter_context(cluster(directory))
        target = weir.target({"requests": 10**10, "tokens": 10**13})
        asyncio.run(measure(weir.seeds, target, servers.enter_context(valkey(directory))))
        # Their logs matter only after a failure.
        with redirect_stdout(io.StringIO()):
            servers.close()


if __name__ == "__main__":
    main()
