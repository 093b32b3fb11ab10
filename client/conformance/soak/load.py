"""The callers: fleets of workers in the drivers, and behind the gateways and Envoy."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from runner import Json
from runner.cluster import PATIENCE_S
from runner.driver import Driver, Program, answer_to
from runner.envoy import behind_envoy

from .gateways import Gateway
from .plan import ACTUAL, CROWD, ENVOY, Target
from .provider import RecordingProvider, path_of
from .record import Counts, Record, Stream

# No call of a driver may go out without a decision, since its workers would then call as fast as they can.
CLIENT_OPTIONS = {"mode": "closed", "ungated_after_ms": round(PATIENCE_S * 1000), "prepaid": True}
# A driver has to know beforehand how long a fleet runs. So a load of unknown length is one fleet after another.
ROUND_S = 5


class Client(NamedTuple):
    driver: Driver
    features: Sequence[str]


async def open_clients(
    stack: AsyncExitStack, directory: Path, programs: Sequence[Program], options: Json
) -> dict[str, Client]:
    clients = {}
    for program in programs:
        driver = await Driver.start(program, directory / f"client-{program.name}.log")
        stack.push_async_callback(driver.kill)
        opening = driver.send("open", **options, **CLIENT_OPTIONS)
        clients[program.name] = Client(driver, (await answer_to(program.name, opening)).get("features", []))
    return clients


def having(clients: Mapping[str, Client], feature: str) -> list[str]:
    return [name for name, it in clients.items() if feature in it.features]


class Load:
    def __init__(self, clients: Mapping[str, Client], provider: RecordingProvider, record: Record) -> None:
        self.clients = clients
        self.gateways: dict[str, Gateway] = {}
        self.envoy_port = 0
        self._provider, self._record = provider, record
        self._chance = random.Random(record.seed)
        self._usual = [it for it in record.targets if it.name != CROWD]
        record.envoy_statuses = self._envoy_statuses = Counter[int]()

    async def run(self, seconds: float, targets: Sequence[Target] = ()) -> None:
        """Calls these targets, or all but the crowd's. Returns when the last call has ended."""
        async with asyncio.TaskGroup() as group:
            for target in targets or self._usual:
                for tenant in target.tenants:
                    group.create_task(self._fleet(target, tenant, seconds))

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Keeps up the load for as long as the block takes."""
        ended = asyncio.Event()

        async def repeat(target: Target, tenant: str) -> None:
            while not ended.is_set():
                await self._fleet(target, tenant, ROUND_S)

        async with asyncio.TaskGroup() as group:
            for target in self._usual:
                for tenant in target.tenants:
                    group.create_task(repeat(target, tenant))
            yield
            ended.set()

    async def close(self) -> None:
        for name, client in self.clients.items():
            await answer_to(name, client.driver.send("close"))

    async def _fleet(self, target: Target, tenant: str, seconds: float) -> None:
        stream, workers = Stream(target.name, tenant), range(target.workers)
        if tenant == ENVOY:
            path, until = f"/{path_of(stream)}", monotonic() + seconds
            await asyncio.gather(*[behind_envoy(self.envoy_port, path, until, self._envoy_statuses) for _ in workers])
            return
        if gateway := self.gateways.get(tenant):
            until, ungated = self._provider.now() + seconds, self._record.ungated
            counts = await asyncio.gather(*[gateway.work(target, until, self._chance, ungated) for _ in workers])
        else:
            counts = [await self._drive(target, stream, seconds)]
        self._record.counts[stream] = Counts(
            *map(sum, zip(self._record.counts.get(stream, Counts(0)), *counts, strict=True))
        )

    async def _drive(self, target: Target, stream: Stream, seconds: float) -> Counts:
        driver, features = self.clients[stream.tenant]
        fleet = driver.send(
            "fleet",
            call=target.call(stream.tenant),
            url=self._provider.url(path_of(stream)),
            actual=ACTUAL if target.priced else None,
            end="report" if target.reports and "report" in features else None,
            workers=target.workers,
            for_ms=round(seconds * 1000),
        )
        await asyncio.wait([fleet.answer], timeout=seconds)
        answer = await answer_to(stream.tenant, fleet)
        return Counts(answer["sent"], answer["errors"], answer.get("prepaid", 0))
