"""The paper's provider: fixed windows, 429 above either cap, and a record of every request."""

import asyncio
import math
import random
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from aiohttp import web
from workloads import CAPS


@dataclass(frozen=True)
class Request:
    """One HTTP request. Times are seconds since the epoch."""

    tenant: str
    workflow: str
    #: Number of the call within its workflow.
    number: int
    #: History events that the workflow's previous call took.
    events: int
    tokens: int
    wanted_at: float
    arrived_at: float
    #: None if it got a 429.
    served_at: float | None


class Provider:
    """Counts on arrival. Refused requests do not count."""

    def __init__(self, slow: int) -> None:
        """Makes windows of `slow` seconds."""
        self.requests: list[Request] = []
        self._slow = slow
        self._window = 0.0
        self._used: Counter[str] = Counter()

    @asynccontextmanager
    async def serve(self) -> AsyncIterator[str]:
        """Listens on loopback, and yields the URL."""
        app = web.Application()
        app.router.add_post("/chat", self._chat)
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            yield f"http://127.0.0.1:{runner.addresses[0][1]}/chat"
        finally:
            await runner.cleanup()

    def _charge(self, now: float, cost: dict[str, int]) -> bool:
        if now // self._slow != self._window:
            self._window, self._used = now // self._slow, Counter()
        if any(self._used[name] + cost[name] > cap for name, cap in CAPS.items()):
            return False
        self._used.update(cost)
        return True

    async def _chat(self, http: web.Request) -> web.Response:
        call, now = await http.json(), time.time()
        tenant = call["tenant"]
        # Seeded by the call, so that every gate meets the same work.
        dice = random.Random(f"{call['workflow']}/{call['number']}")
        tokens = tenant["prompt_tokens"] + dice.randint(0, tenant["answer_tokens_max"])
        takes = self._slow * dice.uniform(0.05, 0.15)
        served = self._charge(now, {"requests": 1, "tokens": tokens})
        self.requests.append(
            Request(
                tenant=tenant["name"],
                workflow=call["workflow"],
                number=call["number"],
                events=call["events"],
                tokens=tokens,
                wanted_at=call["wanted_at"],
                arrived_at=now,
                served_at=now + takes if served else None,
            )
        )
        if not served:
            retry_ms = math.ceil(1000 * (self._slow - now % self._slow))
            return web.Response(status=429, headers={"retry-after-ms": str(retry_ms)})
        await asyncio.sleep(takes)
        return web.json_response({"usage": {"total_tokens": tokens}})
