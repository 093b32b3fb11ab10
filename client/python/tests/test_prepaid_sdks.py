"""The SDKs' calls on prepaid grants: the ledger has what the provider has served."""

import importlib
import json
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any

import pytest
from llm import CHAT
from scripted_provider import ANSWER, EVENTS, Provider, Reply, event, throttle
from servers import Cluster, eventually
from test_prepaid import OPTIONS, PATIENCE_S

from weir_client import http, sync

# They reach the transport together, so that they are frequent also on a slow machine.
CALLERS = 48
POLICY = """provider = "any"
reply_window = "10s"
prices.model."gpt-5" = { input_tokens = "3", output_tokens = "15", cache_read = "0.5", cache_write = "4" }
limit = [
    { dimension = "requests", per = "1m", start_cap = 100_000_000, min_cap = 100_000_000 },
    { dimension = "tokens", per = "1m", start_cap = 100_000_000_000, min_cap = 100_000_000_000 },
    { name = "budget", each = "tenant", dimension = "micro_usd", cap_usd = 1000, per = "1h" },
]
"""
OPENAI = {
    "prompt_tokens": 130,
    "prompt_tokens_details": {"cached_tokens": 100},
    "completion_tokens": 12,
    "completion_tokens_details": {"reasoning_tokens": 8},
}
ANTHROPIC = {"input_tokens": 10, "cache_read_input_tokens": 100, "cache_creation_input_tokens": 5, "output_tokens": 12}
MICRO_USD = {"openai": 30 * 3 + 50 + 12 * 15, "anthropic": 10 * 3 + 50 + 5 * 4 + 12 * 15}


def reply(sdk: str, *, stream: bool) -> Reply:
    if not stream:
        return Reply(body=[json.dumps({**ANSWER, "usage": OPENAI if sdk == "openai" else ANTHROPIC}).encode()])
    if sdk == "openai":
        return Reply(body=[event({"choices": [], "usage": OPENAI}), b"data: [DONE]\n\n"], headers=EVENTS)
    kinds: dict[str, dict[str, Any]] = {
        "message_start": {"message": {"content": [], "usage": {**ANTHROPIC, "output_tokens": 1}}},
        "message_delta": {"delta": {}, "usage": {"output_tokens": 12}},
        "message_stop": {},
    }
    events = [f"event: {kind}\n".encode() + event({"type": kind, **fields}) for kind, fields in kinds.items()]
    return Reply(body=events, headers=EVENTS)


def burst(call: Callable[[int], None]) -> None:
    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(call, range(CALLERS)))


@pytest.mark.parametrize(("sdk", "stream"), [("openai", False), ("openai", True), ("anthropic", True)])
def test_the_ledger_and_a_budget_have_what_was_served(
    weir: Cluster, provider: Provider, sdk: str, stream: bool
) -> None:
    target, client = weir.target_with(POLICY), sync.Client(weir.seeds, **OPTIONS)
    together, gated = threading.Barrier(CALLERS), http.client(client, target, provider=sdk)
    gated.event_hooks["request"].append(lambda _: together.wait(PATIENCE_S))
    kind = getattr(importlib.import_module(sdk), {"openai": "OpenAI", "anthropic": "Anthropic"}[sdk])
    llm = kind(http_client=gated, base_url=provider.url, api_key="none", max_retries=0)
    create = (llm.chat.completions if sdk == "openai" else llm.messages).create

    def call(number: int) -> None:
        answer = create(**{**CHAT, "max_tokens": 500 + number}, stream=stream)
        assert list(answer) if stream else answer.id == "answer"

    bursts, asks, until = 0, CALLERS, time.monotonic() + PATIENCE_S
    with llm:
        while asks > CALLERS / 3:
            assert time.monotonic() < until, f"{asks} asks for {CALLERS} calls"
            provider.script = [reply(sdk, stream=stream)] * CALLERS
            provider.script.insert(CALLERS // 2, throttle())
            before = client.stats().asks
            burst(call)
            bursts, asks = bursts + 1, client.stats().asks - before
    client.flush()
    eventually(lambda: weir.ctl("target", target)["grants"] == 0, "all grants are released")
    spent = bursts * CALLERS * MICRO_USD[sdk]
    [row] = weir.ctl("ledger", target)["rows"]
    assert (row["calls"], Decimal(row["settled_usd"])) == (bursts * CALLERS, Decimal(spent) / 10**6)
    assert (Decimal(row["estimated_usd"]), weir.count(target, "throttled")) == (Decimal(0), bursts)
    assert client.quota(target, "default").limits["budget"].used == spent
