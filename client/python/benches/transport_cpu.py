"""What the transport costs a call beyond its admission.

    PYTHONPATH=tests WEIR_BIN=../../target/dist/weir python benches/transport_cpu.py

Makes the same request, once inside `admit` and once through the transport, to a provider in memory and one node of Weir
on loopback. Needs an optimized module, as `pip install .` builds it, and a minute or two. Fails above 100 us.
"""

import asyncio
import importlib
import io
import json
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from typing import Any

from servers import cluster

from weir_client import Client, http

Request = Callable[[], Awaitable[None]]

ADDED_MAX_US = 100
ROUNDS, TASKS, CALLS = 9, 64, 3_200
URL = "https://provider.invalid/v1/chat/completions"
POLICY = """provider = "any"
reply_window = "10s"
limit = [
    { dimension = "requests", per = "1m", start_cap = 60_000_000 },
    { dimension = "tokens", per = "1m", start_cap = 600_000_000_000 },
]
"""
PROMPT = json.dumps({"model": "gpt-5", "max_tokens": 500, "messages": [{"role": "user", "content": "word " * 800}]})
USAGE = {"prompt_tokens": 800, "completion_tokens": 400, "total_tokens": 1200}
ANSWER = [json.dumps({"choices": [{"message": {"content": "word " * 400}}], "usage": USAGE}).encode()]
STREAM = [
    *[b'data: {"id":"chatcmpl-1","model":"gpt-5","choices":[{"index":0,"delta":{"content":"word"}}]}\n\n'] * 20,
    f"data: {json.dumps({'choices': [], 'usage': USAGE})}\n\ndata: [DONE]\n\n".encode(),
]
HEADERS = {
    "date": "Mon, 01 Jun 2026 12:00:00 GMT",
    **{f"x-other-{number}": "a value that says nothing about limits" for number in range(12)},
    **{f"x-ratelimit-{it}-requests": "60000000" for it in ("limit", "remaining")},
    **{f"x-ratelimit-{it}-tokens": "600000000000" for it in ("limit", "remaining")},
    **{f"x-ratelimit-reset-{it}": "0s" for it in ("requests", "tokens")},
}


def provider(library: Any, chunks: list[bytes]) -> Any:
    class Body(library.AsyncByteStream):  # type: ignore[misc]
        async def __aiter__(self) -> AsyncIterator[bytes]:
            for chunk in chunks:
                yield chunk

    headers = HEADERS | {"content-type": "application/json" if chunks is ANSWER else "text/event-stream"}
    return library.MockTransport(lambda _: library.Response(200, headers=headers, stream=Body()))


async def cpu_us(request: Request, weir: Client) -> float:
    """Of all threads, for each call."""

    async def task() -> None:
        for _ in range(CALLS // TASKS):
            await request()

    begun = time.process_time()
    await asyncio.gather(*(task() for _ in range(TASKS)))
    await weir.flush()
    return (time.process_time() - begun) / CALLS * 1e6


async def compare(weir: Client, target: str, library: Any, chunks: list[bytes]) -> tuple[float, float, float]:
    """The medians by hand, through the transport, and of their difference."""
    plain = library.AsyncClient(transport=provider(library, chunks), timeout=600)
    gated = http.async_client(weir, target, provider="openai", transport=provider(library, chunks), timeout=600)
    body, labels = PROMPT.encode(), {"provider": "openai", "model": "gpt-5"}
    cost = {"requests": 1, "tokens": 500, "input_tokens": 500, "output_tokens": 0}
    cost_max = {"tokens": 1500, "input_tokens": 1000, "output_tokens": 500}

    async def by_hand() -> None:
        async with weir.admit(target, labels=labels, cost=cost, cost_max=cost_max) as grant:
            await plain.post(URL, content=body)
            grant.settle(tokens=1200, input_tokens=800, output_tokens=400)

    async def through_transport() -> None:
        assert (await gated.post(URL, content=body)).status_code == 200

    # The first round opens the connections.
    rounds = [(await cpu_us(by_hand, weir), await cpu_us(through_transport, weir)) for _ in range(ROUNDS + 1)][1:]
    without, within = map(statistics.median, zip(*rounds, strict=True))
    return without, within, statistics.median(second - first for first, second in rounds)


async def measure(seeds: list[str], target: str) -> float:
    weir, most = Client(seeds, mode="closed", try_timeout=5, answer_within=10), 0.0
    print(f"CPU microseconds for each call, medians of {ROUNDS} rounds")
    print("| library | response | inside `admit` | through the transport | added |\n|---|---|--:|--:|--:|")
    for name in ("httpx2", "httpx"):
        for kind, chunks in {"JSON of 2 kB": ANSWER, f"stream of {len(STREAM)} chunks": STREAM}.items():
            without, within, added = await compare(weir, target, importlib.import_module(name), chunks)
            print(f"| {name} | {kind} | {without:.0f} | {within:.0f} | {added:.0f} |", flush=True)
            most = max(most, added)
    return most


def main() -> None:
    with ExitStack() as servers:
        weir = servers.enter_context(cluster(Path(servers.enter_context(tempfile.TemporaryDirectory()))))
        most = asyncio.run(measure(weir.seeds, weir.target_with(POLICY)))
        # Their logs matter only after a failure.
        with redirect_stdout(io.StringIO()):
            servers.close()
    if most > ADDED_MAX_US:
        sys.exit(f"the transport adds more than {ADDED_MAX_US} us")


if __name__ == "__main__":
    main()
