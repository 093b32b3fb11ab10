"""The callers of `race --clients python`: asyncio tasks with Weir's client or with redis-py.

benches/src/bin/race/load.rs describes the argument and the lines that are exchanged.
"""

import asyncio
import itertools
import json
import math
import sys
import time
from contextlib import AsyncExitStack
from typing import Any

import redis.asyncio

from weir_client import Client

TOKENS_ESTIMATED = 800
TOKENS_USED = 700
TIMEOUT_S = 10
WAITS: dict[str, list[tuple[str | int, ...]]] = {
    "wait": [("WAIT", 1, 0)],
    "waitaof": [("WAIT", 1, 0), ("WAITAOF", 1, 1, 0)],
}


class Weir:
    def __init__(self, gate: dict[str, Any]) -> None:
        self.target = gate["targets"][0]
        # A prepaid call has no grant of its own to detach.
        self.is_prepaid = gate["path"] == "prepaid"
        ca, cert, key = gate["tls"] or (None, None, None)
        self.client = Client(
            gate["seeds"],
            mode="closed",
            region=gate["region"],
            ca=ca,
            cert=cert,
            key=key,
            transport="unary" if gate["path"] == "unary" else "session",
            prepaid=self.is_prepaid,
            try_timeout=TIMEOUT_S,
            answer_within=TIMEOUT_S,
        )

    async def call(self, tenant: str, release: bool) -> float:
        """Returns when the call was admitted. The client sends releases in the background."""
        cost = {"requests": 1, "tokens": TOKENS_ESTIMATED}
        async with self.client.admit(self.target, tenant=tenant, priority="p1", cost=cost) as grant:
            admitted_at = time.perf_counter()
            if release or self.is_prepaid:
                grant.settle(tokens=TOKENS_USED)
            else:
                grant.detach()
        return admitted_at

    async def flush(self) -> None:
        await self.client.flush()


class Valkey:
    def __init__(self, gate: dict[str, Any], connections: int) -> None:
        self.sha, self.waits = gate["sha"], WAITS.get(gate["durability"], [])
        self.client = redis.asyncio.Redis.from_url(
            f"redis://{gate['address']}", max_connections=connections, socket_timeout=TIMEOUT_S
        )

    async def call(self, tenant: str, release: bool) -> float:
        """Returns when the call was admitted."""
        await self.script("admit", tenant, TOKENS_ESTIMATED)
        admitted_at = time.perf_counter()
        if release:
            await self.script("release", tenant, TOKENS_USED - TOKENS_ESTIMATED)
        return admitted_at

    async def script(self, operation: str, tenant: str, tokens: int) -> None:
        # A wait covers only the writes of its own connection.
        pipeline = self.client.pipeline(transaction=False)
        pipeline.execute_command("EVALSHA", self.sha, 1, "race", operation, time.time_ns() // 10**6, tenant, 1, tokens)
        for wait in self.waits:
            pipeline.execute_command(*wait)
        if (await pipeline.execute())[0] != 0:
            raise RuntimeError("not admitted")

    async def flush(self) -> None:
        """Nothing is sent in the background."""


async def repeat(gates: list[Weir | Valkey], load: dict[str, Any], seconds: float, rounds: int) -> dict[str, float]:
    tenants = itertools.cycle([f"tenant-{number}" for number in range(load["tenants"])])
    release = load["work"] == "admit-release"
    latencies: list[float] = []
    begun = time.perf_counter()

    async def caller(gate: Weir | Valkey) -> None:
        for made in itertools.count():
            asked_at = time.perf_counter()
            if made >= rounds and asked_at >= begun + seconds:
                return
            latencies.append(await gate.call(next(tenants), release) - asked_at)

    await asyncio.gather(*map(caller, itertools.islice(itertools.cycle(gates), load["outstanding"])))
    await asyncio.gather(*(gate.flush() for gate in gates))
    tally = {"operations": len(latencies) * (2 if release else 1), "seconds": time.perf_counter() - begun}
    latencies.sort()
    return tally | {f"p{at}_us": 1e6 * latencies[math.ceil(len(latencies) * at / 100) - 1] for at in (50, 99)}


async def serve(load: dict[str, Any]) -> None:
    gate, outstanding = load["gate"], load["outstanding"]
    gates: list[Weir | Valkey]
    if gate["system"] == "weir":
        gates = [Weir(gate) for _ in range(outstanding if gate["path"] == "sessions" else 1)]
    else:
        gates = [Valkey(gate, outstanding)]
    async with AsyncExitStack() as clients:
        for each in gates:
            clients.push_async_exit(each.client)
        await repeat(gates, load, load["seconds"] / 5, 1)
        print(flush=True)
        sys.stdin.readline()
        print(json.dumps(await repeat(gates, load, load["seconds"], load["rounds"])), flush=True)
        sys.stdin.readline()


if __name__ == "__main__":
    asyncio.run(serve(json.loads(sys.argv[1])))
