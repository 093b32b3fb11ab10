"""The callers: workers that call through the drivers, the gateways and Envoy."""

import asyncio
import json
import math
import random
import sys
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from runner import Failure, Json
from runner.cluster import PATIENCE_S
from runner.driver import Driver, Program, answer_to
from runner.envoy import behind_envoy

from .gateways import PAUSE_S, PROMPT, Gateway, chat
from .hostile import Hostile
from .plan import ACTUAL, CROWD, ENVOY, HOSTILE, PERIOD_S, Target
from .provider import UNROUTED, RecordingProvider, path_of
from .record import Counts, Record, Stream

# No call of a driver may go out without a decision, since its workers would then call as fast as they can.
CLIENT_OPTIONS = {"mode": "closed", "ungated_after_ms": round(PATIENCE_S * 1000), "prepaid": True}
# A driver has to know beforehand how long a fleet runs. So a load of unknown length is one fleet after another.
ROUND_S = 5
# A transport cannot be told to interrupt only a call that waits, so its calls have the end of the load as a deadline.
# That is never further off than this, and a call that is refused for it earlier than `LAST_CALLS_S` before has failed.
DEADLINE_MAX_S, LAST_CALLS_S = 60, 3 * PERIOD_S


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


def is_expected(failure: Json, left_s: float, is_payer: bool) -> bool:
    """Whether a call has failed only because the load ends in `left_s`, or because its tenant has to pay first."""
    is_late = str(failure.get("reason") or failure.get("error")).startswith("deadline")
    # Python's transport raises its library's error when the deadline passes.
    is_late = is_late or str(failure.get("detail")).startswith("PoolTimeout")
    return left_s <= 0 or (is_late and (is_payer or left_s < LAST_CALLS_S))


class Load:
    def __init__(self, clients: Mapping[str, Client], provider: RecordingProvider, record: Record) -> None:
        self.clients = clients
        self.gateways: dict[str, Gateway] = {}
        self.hostile: Hostile | None = None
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
        until = self._provider.now() + seconds
        if tenant == HOSTILE and self.hostile:
            await asyncio.gather(*[self.hostile.work(it, target, until, self._chance) for it in self.gateways.values()])
            return
        if gateway := self.gateways.get(tenant):
            counts = await asyncio.gather(*[gateway.work(target, until, self._chance) for _ in workers])
        elif "transport" in self.clients[tenant].features:
            counts = await asyncio.gather(*[self._send(target, stream, until) for _ in workers])
        else:
            counts = [await self._drive(target, stream, seconds)]
        self._record.counts[stream] = Counts(
            *map(sum, zip(self._record.counts.get(stream, Counts(0)), *counts, strict=True))
        )

    async def _send(self, target: Target, stream: Stream, until: float) -> Counts:
        """One worker that sends through the client's transport, as an SDK does."""
        driver, call = self.clients[stream.tenant].driver, target.call(stream.tenant)
        base = self._provider.url(path_of(stream))
        urls = {it: f"{base}/{it}/v1/chat/completions" for it in target.upstreams or [UNROUTED]}
        op, fields = "route", {"urls": urls, "body": json.dumps(chat(PROMPT, streamed=False))}
        if not target.upstreams:
            # The caps on money are cut to this cost, so it takes the place of the transport's estimate.
            op = "fetch"
            fields = {"url": urls[UNROUTED], "body": fields["body"], "provider": "openai"}
            fields |= {it: call[it] for it in ("cost", "cost_max") if it in call}
        sent, errors, prepaid = 0, 0, 0
        while (left_s := until - self._provider.now()) > 0:
            deadline_ms = math.ceil(min(left_s, DEADLINE_MAX_S) * 1000)
            pending = driver.send(op, call={"labels": {}, **call, "deadline_ms": deadline_ms}, **fields)
            await asyncio.wait([pending.answer], timeout=DEADLINE_MAX_S + PATIENCE_S)
            if not pending.answer.done() or (answer := pending.answer.result())["result"] == "broken":
                raise Failure(f"the driver {stream.tenant} has not answered a call to {target.name}")
            if answer.get("status") == 200 and "body" in answer:
                sent, prepaid = sent + 1, prepaid + answer.get("prepaid", False)
                continue
            if not is_expected(answer, until - self._provider.now(), stream.tenant in target.payers):
                errors += 1
                print(f"{self._provider.now():6.0f} s: {', '.join(stream)} got {answer}", file=sys.stderr)
            await asyncio.sleep(min(PAUSE_S, until - self._provider.now()))
        return Counts(sent, errors, prepaid)

    async def _drive(self, target: Target, stream: Stream, seconds: float) -> Counts:
        driver, features = self.clients[stream.tenant]
        fleet = driver.send(
            "fleet",
            call=target.call(stream.tenant),
            url=self._provider.url(path_of(stream)),
            actual=ACTUAL if target.priced else None,
            # The Python drivers of earlier releases have this in place of a transport.
            end="report" if target.reports and "report" in features else None,
            workers=target.workers,
            for_ms=round(seconds * 1000),
        )
        await asyncio.wait([fleet.answer], timeout=seconds)
        answer = await answer_to(stream.tenant, fleet)
        return Counts(answer["sent"], answer["errors"], answer.get("prepaid", 0))
