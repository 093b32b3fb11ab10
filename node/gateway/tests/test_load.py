"""Gateways under load: through a restart and a failover, with many open streams, and for a long time.

GATEWAY_MINUTES says for how long memory must stay flat (30).
"""

import asyncio
import math
import os
import random
import signal
import statistics
from bisect import bisect_left
from collections import Counter
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from caller import PATIENCE_S, STREAMS, ask
from load import Site, open_files_max, post, repeat_until, session, site, words_of
from rig import Gateway, target
from servers import eventually

pytestmark = pytest.mark.slow

MINUTES = float(os.environ.get("GATEWAY_MINUTES", "30"))
CAP, PERIOD_S = 100, 2
OPEN_STREAMS = 10_000
# A gateway reads a stream with a price for this long after its caller has left.
READ_ON_S = 30


class Fleet:
    """Callers of two gateways, with a load balancer that sends nothing to one that is not ready."""

    def __init__(self, http: aiohttp.ClientSession, steady: Gateway, restarted: Gateway) -> None:
        self.http, self.steady, self.restarted = http, steady, restarted
        self.in_service = {steady.port, restarted.port}
        self.served: Counter[int] = Counter()

    async def call(self, preferred: Gateway) -> None:
        port = preferred.port if preferred.port in self.in_service else self.steady.port
        response = await post(self.http, port, ask("openai stream", prompt="say 30 words every 100 ms"))
        if response.status == 503 and port == self.restarted.port and response.headers["x-weir-reason"] == "draining":
            # It was still waiting when the gateway stopped taking calls, and an SDK would repeat it.
            response.release()
            return
        assert await words_of(response) == 30
        self.served[port] += 1

    async def serves_more(self, gateway: Gateway) -> None:
        goal = self.served[gateway.port] + CAP
        async with asyncio.timeout(90):
            while self.served[gateway.port] < goal:
                await asyncio.sleep(0.05)


@pytest.mark.timeout(600)
def test_no_stream_breaks_through_a_restart_and_a_failover(tmp_path: Path) -> None:
    async def run(place: Site, steady: Gateway, restarted: Gateway, stack: ExitStack) -> None:
        stop = asyncio.Event()
        async with session(place.key) as http, asyncio.TaskGroup() as callers:
            fleet = Fleet(http, steady, restarted)
            # With streams of three seconds, these ask for twice the cap.
            for gateway in [steady, restarted] * (3 * CAP // PERIOD_S):
                callers.create_task(repeat_until(stop, partial(fleet.call, gateway)))
            await fleet.serves_more(restarted)

            restarted.process.send_signal(signal.SIGTERM)
            while await asyncio.to_thread(restarted.is_ready):
                await asyncio.sleep(0.05)
            fleet.in_service.remove(restarted.port)
            await asyncio.to_thread(lambda: place.weir.kill(place.weir.leader()))
            assert await asyncio.to_thread(restarted.process.wait, 60) == 0
            await fleet.serves_more(steady)

            await asyncio.to_thread(stack.enter_context, restarted.running())
            fleet.in_service.add(restarted.port)
            await fleet.serves_more(restarted)
            stop.set()

    limit = f'{{ name = "cap", dimension = "requests", cap = {CAP}, per = "{PERIOD_S}s" }},'
    policy = target("llm", limit, 'send_spread = "200ms"').replace('reply_window = "5s"', 'reply_window = "200ms"')
    with site(tmp_path, policy, nodes=3) as place, ExitStack() as stack:
        steady, restarted = (stack.enter_context(place.gateway(it, wait_max="60s").running()) for it in "ab")
        asyncio.run(run(place, steady, restarted, stack))
        invoice = place.invoice()
        arrivals = invoice["arrivals_s"]
        fullest = max(bisect_left(arrivals, it + PERIOD_S) - at for at, it in enumerate(arrivals))
        assert CAP / 2 < fullest <= CAP
        place.weir.expect_bill(invoice["pico_usd"])


@pytest.mark.timeout(600)
def test_ten_thousand_open_streams_fit_into_one_gibibyte(tmp_path: Path) -> None:
    async def run(place: Site, gateways: list[Gateway]) -> int:
        opening = asyncio.Semaphore(100)
        # A word in 20 seconds keeps each stream alive for longer than the test takes.
        request = ask("openai stream", prompt="say 30 words every 20000 ms " + "and more " * 200)

        async def open_stream(number: int) -> aiohttp.ClientResponse:
            async with opening:
                own = request.plus({"x-weir-tenant": f"t-{number % 100}"})
                response = await post(http, gateways[number % len(gateways)].port, own)
                assert response.status == 200, await response.read()
                return response

        async with session(place.key) as http:
            responses = await asyncio.gather(*map(open_stream, range(OPEN_STREAMS)))
            for response in responses:
                await response.content.readuntil(b" word")
            assert sum(it.metric("running_calls") for it in gateways) == OPEN_STREAMS
            return sum(it.memory("VmHWM") for it in gateways)

    # A stream takes two files. Where one process may not open so many, several share the streams and the gibibyte.
    count = math.ceil(2.5 * OPEN_STREAMS / open_files_max())
    with site(tmp_path, target("llm")) as place, ExitStack() as stack:
        gateways = [stack.enter_context(place.gateway(f"gateway{it}").running()) for it in range(count)]
        memory = asyncio.run(run(place, gateways))
        print(f"{OPEN_STREAMS} streams in {count} gateways: {memory >> 20} MiB")
        assert memory <= 1 << 30
        eventually(lambda: not any(it.metric("running_calls") for it in gateways), "calls end", READ_ON_S + PATIENCE_S)


@pytest.mark.timeout(MINUTES * 60 + 300)
def test_memory_stays_flat(tmp_path: Path) -> None:
    async def call(http: aiohttp.ClientSession, port: int, chance: random.Random) -> None:
        """Mostly streams that are read to their end, but also each way in which a call can leave something behind."""
        prompt = "say 20 words every 50 ms " + "and more " * chance.choice([10, 200, 20_000])
        tenant = {"x-weir-tenant": f"t-{chance.randrange(50)}"}
        request, way = ask(chance.choice(STREAMS), prompt=prompt).plus(tenant), chance.randrange(10)
        if way == 0:
            (await post(http, port, request)).close()
        elif way in (1, 2):
            unknown_key = ask().plus({"authorization": f"Bearer {chance.random()}"})
            unknown_model = ask(model=f"model-{chance.random()}")
            async with await post(http, port, unknown_key if way == 1 else unknown_model) as response:
                assert response.status == (401 if way == 1 else 400)
        else:
            async with await post(http, port, request) as response:
                assert response.status == 200
                await response.read()

    async def run(place: Site, gateway: Gateway) -> list[int]:
        stop, samples = asyncio.Event(), []
        async with session(place.key) as http, asyncio.TaskGroup() as callers:
            for seed in range(100):
                callers.create_task(repeat_until(stop, partial(call, http, gateway.port, random.Random(seed))))
            for _ in range(120):
                await asyncio.sleep(MINUTES * 60 / 120)
                samples.append(gateway.memory())
            stop.set()
        return samples

    with site(tmp_path, target("llm")) as place, place.gateway("gateway").running() as gateway:
        samples = asyncio.run(run(place, gateway))
        second, last = statistics.median(samples[30:60]), statistics.median(samples[90:])
        print(f"{second / 2**20:.1f} MiB in the second quarter, and {last / 2**20:.1f} MiB in the last")
        assert last <= 1.1 * second
        for gauge in ("running_calls", "waiting_calls", "body_bytes"):
            gateway.expect_metric(gauge, 0)
