"""The real SDKs on the transports, in whichever versions are installed."""

import copy
import importlib
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from llm import CHAT, Llm
from scripted_provider import ANSWER, EVENTS, TOKENS, Provider, Reply, event, throttle
from servers import Cluster

from weir_client import Invalid, Rejected, http, sync
from weir_client.http import _library

each_sdk = pytest.mark.parametrize("sdk", ["openai", "anthropic"])


def sdk_client(sdk: str, llm: Llm, provider: Provider, *, asynchronous: bool = False) -> tuple[Any, Any]:
    """The client, and its method that makes a call."""
    name = "Async" * asynchronous + {"openai": "OpenAI", "anthropic": "Anthropic"}[sdk]
    kind, gated = getattr(importlib.import_module(sdk), name), http.async_client if asynchronous else http.client
    client = kind(http_client=gated(llm.client, llm.name), base_url=provider.url, api_key="none")
    return client, (client.chat.completions if sdk == "openai" else client.messages).create


@each_sdk
async def test_one_line_gates_an_sdk_and_keeps_its_timeout(weir: Cluster, provider: Provider, sdk: str) -> None:
    llm = Llm(weir)
    blocking, create = sdk_client(sdk, llm, provider)
    awaiting, create_async = sdk_client(sdk, llm, provider, asynchronous=True)
    provider.script = [throttle()]
    with blocking:
        async with awaiting:
            assert create(**CHAT).id == (await create_async(**CHAT)).id == "answer"
    assert blocking.timeout == awaiting.timeout == sys.modules[sdk].DEFAULT_TIMEOUT
    assert (llm.admitted(), len(provider.requests)) == (3, 3)


@each_sdk
def test_an_sdk_does_not_retry_what_is_final(weir: Cluster, provider: Provider, sdk: str) -> None:
    llm = Llm.with_turns(weir, 3600)
    llm.spend_turn()
    _, create = sdk_client(sdk, llm, provider)
    with pytest.raises(sys.modules[sdk].RateLimitError, match=r"Weir did not admit.*turns") as raised:
        create(**CHAT)
    assert (type(http.refusal_of(raised.value)), weir.count(llm.name, "rejected")) == (Rejected, 1)

    provider.script = [throttle()] * 12
    with pytest.raises(sys.modules[sdk].RateLimitError, match="slow down"):
        sdk_client(sdk, Llm(weir), provider)[1](**CHAT)
    assert len(provider.requests) == 4


@each_sdk
def test_a_deep_copy_of_an_sdk_is_gated(weir: Cluster, provider: Provider, sdk: str) -> None:
    llm = Llm(weir)
    _, create = copy.deepcopy(sdk_client(sdk, llm, provider))
    assert (create(**CHAT).id, llm.charged()) == ("answer", TOKENS)
    settings = {"http_client": http.async_client(llm.client, llm.name)}
    assert copy.deepcopy(settings) == settings


def test_a_stream_that_the_sdk_closes_at_its_last_event_is_complete(weir: Cluster, provider: Provider) -> None:
    llm = Llm(weir)
    usage = event({"choices": [], "usage": ANSWER["usage"]})
    provider.script = [Reply(body=[usage, b"data: [DONE]\n\n"], headers=EVENTS)]
    assert len(list(sdk_client("openai", llm, provider)[1](**CHAT, stream=True))) == 1
    assert llm.charged() == TOKENS


def test_anthropics_stream_has_its_usage_in_two_events(weir: Cluster, provider: Provider) -> None:
    def events() -> Iterator[bytes]:
        kinds: dict[str, dict[str, Any]] = {
            "message_start": {"message": {"content": [], "usage": {"input_tokens": 30, "output_tokens": 1}}},
            "message_delta": {"delta": {}, "usage": {"output_tokens": 12}},
            "message_stop": {},
        }
        for kind, fields in kinds.items():
            yield f"event: {kind}\n".encode() + event({"type": kind, **fields})

    llm = Llm(weir)
    provider.script = [Reply(body=events(), headers=EVENTS)]
    assert len(list(sdk_client("anthropic", llm, provider)[1](**CHAT, stream=True))) == 3
    assert llm.charged() == TOKENS


@pytest.mark.parametrize(
    ("installed", "imported", "library"),
    [
        ({}, [], "httpx2"),
        ({"openai": "httpx"}, [], "httpx"),
        ({"openai": "httpx", "anthropic": "httpx2"}, ["openai"], "httpx"),
        ({"openai": "httpx", "anthropic": "httpx2"}, ["anthropic"], "httpx2"),
        ({"openai": "httpx2", "anthropic": "httpx"}, ["openai", "anthropic"], "httpx"),
        ({"openai": "httpx2", "anthropic": "httpx2", "groq": "httpx"}, ["openai", "anthropic"], "httpx2"),
        ({"openai": "httpx", "anthropic": "httpx2"}, ["openai", "anthropic"], None),
    ],
)
def test_the_library_is_the_one_that_the_sdks_need(
    monkeypatch: pytest.MonkeyPatch, installed: dict[str, str], imported: list[str], library: str | None
) -> None:
    monkeypatch.setattr(_library, "_required_by", installed.get)
    for sdk in _library._SDKS:
        monkeypatch.delitem(sys.modules, sdk, raising=False)
    for sdk in imported:
        monkeypatch.setitem(sys.modules, sdk, sys)
    weir = sync.Client(["127.0.0.1:1"])
    if library is None:
        with pytest.raises(Invalid, match="openai needs httpx and anthropic needs httpx2"):
            http.client(weir, "llm")
    else:
        assert isinstance(http.client(weir, "llm"), sys.modules[library].Client)
    assert isinstance(http.client(weir, "llm", library="httpx"), sys.modules["httpx"].Client)
