"""One worker of the fleet. run.py starts it, with its `Settings` as JSON."""

import asyncio
import gc
import json
import random
import sys
import time
from dataclasses import asdict
from http import HTTPStatus
from pathlib import Path
from typing import Any

import aiohttp
import redis.asyncio as redis
from agent import Agent, Prompt
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from temporalio import activity
from temporalio.client import Client
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor, Worker
from workloads import CAPS, TARGET, TASK_QUEUE, WEIGHTS, Settings, Tenant

from weir_client.temporal import WeirPlugin


class Chat:
    """Calls the provider."""

    def __init__(self, settings: Settings, http: aiohttp.ClientSession) -> None:
        """`http` must raise for a 429."""
        self._settings, self._http = settings, http

    @activity.defn
    async def chat(self, prompt: Prompt) -> dict[str, Any]:
        """Sends once."""
        async with self._http.post(self._settings.provider, json=asdict(prompt)) as response:
            return dict(await response.json())

    @activity.defn
    async def chat_with_retries(self, prompt: Prompt) -> dict[str, Any]:
        """Retries a 429 in the slot as providers' SDKs do: after 0.5 s, 1 s, ... up to 8 s."""
        pause = 0.5
        while True:
            try:
                return await self.chat(prompt)
            except aiohttp.ClientResponseError as error:
                if error.status != HTTPStatus.TOO_MANY_REQUESTS:
                    raise
            await asyncio.sleep(self._settings.slow * pause * random.uniform(0.75, 1))
            pause = min(2 * pause, 8)


class PaperGate:
    """The worker's side of paper_gate.lua."""

    def __init__(self, settings: Settings, chat: Chat) -> None:
        """Buckets hold one second, which Temporal's shortest timers take. Deeper ones cause more 429s."""
        url = f"redis://{settings.gate_servers[0]}"
        valkey = redis.Redis.from_url(url, socket_timeout=1, retry=Retry(NoBackoff(), 0))
        self._script = valkey.register_script(Path(__file__).with_name("paper_gate.lua").read_text())
        self._chat = chat
        self._policy = json.dumps(
            {
                "rates": [cap / settings.slow for cap in CAPS.values()],
                "weights": list(WEIGHTS.values()),
                "burst_s": 1,
                "idle_s": 5 * settings.slow,
            }
        )

    @activity.defn
    async def ask_valkey_and_chat(self, prompt: Prompt) -> float:
        """Returns 0 after the call, or the seconds to sleep."""
        tenant = prompt.tenant
        if wait_ms := await self._run("admit", tenant, 1, tenant.prompt_tokens):
            return wait_ms / 1000
        answer = await self._chat.chat_with_retries(prompt)
        await self._run("release", tenant, 0, answer["usage"]["total_tokens"] - tenant.prompt_tokens)
        return 0

    async def _run(self, operation: str, tenant: Tenant, *cost: int) -> int:
        try:
            return int(await self._script([TARGET], [operation, self._policy, tenant.name, tenant.priority, *cost]))
        except (redis.ConnectionError, redis.TimeoutError):
            return 0  # The paper's gate fails open.


class _Timed(ActivityInboundInterceptor):
    async def execute_activity(self, input: ExecuteActivityInput) -> object:
        print("slot", time.time(), +1, flush=True)
        try:
            return await self.next.execute_activity(input)
        finally:
            print("slot", time.time(), -1, flush=True)


class SlotLog(Interceptor):
    """Prints when a slot is taken and freed."""

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Runs outside the interceptors of plugins, so waits in place count."""
        return _Timed(next)


async def main(settings: Settings) -> None:
    """Works until it is killed."""
    async with aiohttp.ClientSession(raise_for_status=True) as http:
        chat, gate = Chat(settings, http), settings.gate
        paper = [PaperGate(settings, chat).ask_valkey_and_chat] if gate == "paper" else []
        rate = CAPS["requests"] / settings.slow if gate == "queue-rate" else None
        worker = Worker(
            await Client.connect(settings.temporal),
            task_queue=TASK_QUEUE,
            workflows=[Agent],
            activities=[chat.chat, chat.chat_with_retries, *paper],
            interceptors=[SlotLog()],
            plugins=[WeirPlugin(settings.gate_servers)] if gate == "weir" else [],
            max_task_queue_activities_per_second=rate,
        )
        # A full collection over all imported modules would stall the calls that are about to go out.
        gc.freeze()
        print("ready", flush=True)
        await worker.run()


if __name__ == "__main__":
    asyncio.run(main(Settings(**json.loads(sys.argv[1]))))
