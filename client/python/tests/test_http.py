"""The transports, with both libraries, from threads and from asyncio, against a scripted provider."""

import asyncio
import gc
import gzip
import importlib
import inspect
import json
import os
import socket
import threading
import time
import zlib
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from llm import CHAT, Llm
from scripted_provider import ANSWER, EVENTS, TOKENS, Broken, Provider, Reply, error, event, throttle
from servers import Cluster, eventually, free_port

from weir_client import Invalid, Rejected, TargetUnknown, WrongType, http, outcome_of, sync
from weir_client._slot import Ask
from weir_client.http import _body

BODY = json.dumps(ANSWER).encode()
WORD = event({"choices": [{"delta": {"content": "word"}}]})
USAGE = event({"choices": [], "usage": ANSWER["usage"]})


class Way:
    """A library and a kind of client, behind one interface."""

    def __init__(self, library: str, asynchronous: bool, llm: Llm, url: str) -> None:
        self.library: Any = importlib.import_module(library)
        self.asynchronous, self.llm, self.url = asynchronous, llm, f"{url}/v1/chat/completions"
        self.clients: list[Any] = []

    def client(self, **options: Any) -> Any:
        make = http.async_client if self.asynchronous else http.client
        weir, target = options.pop("weir", self.llm.client), options.pop("target", self.llm.name)
        self.clients.append(make(weir, target, library=self.library, **{"timeout": 30, **options}))
        return self.clients[-1]

    async def post(self, *, stream: bool = False, content: Any = None, **options: Any) -> Any:
        client = options.pop("client", None) or self.client(**options)
        request = client.build_request("POST", self.url, **content or {"json": CHAT})
        if self.asynchronous:
            return await client.send(request, stream=stream)
        return await asyncio.to_thread(client.send, request, stream=stream)

    def chunks(self, response: Any, kind: str = "bytes") -> AsyncIterator[bytes]:
        async def each() -> AsyncIterator[bytes]:
            for chunk in getattr(response, f"iter_{kind}")():
                yield chunk

        return getattr(response, f"aiter_{kind}")() if self.asynchronous else each()

    async def close(self, what: Any) -> None:
        await what.aclose() if self.asynchronous else what.close()


@pytest.fixture(params=["httpx-threads", "httpx-asyncio", "httpx2-threads", "httpx2-asyncio"])
async def way(request: pytest.FixtureRequest, weir: Cluster, provider: Provider) -> AsyncIterator[Way]:
    library, kind = request.param.split("-")
    way = Way(library, kind == "asyncio", Llm(weir), provider.url)
    yield way
    for client in way.clients:
        await way.close(client)


# For what does not depend on the library.
two_ways = pytest.mark.parametrize("way", ["httpx-threads", "httpx2-asyncio"], indirect=True)
one_way = pytest.mark.parametrize("way", ["httpx2-asyncio"], indirect=True)


async def test_a_call_is_charged_what_its_answer_says_and_teaches_the_limit(way: Way, provider: Provider) -> None:
    limits = {"limit-requests": "6000000", "remaining-requests": "5999999", "reset-requests": "0s"}
    provider.script = [Reply(headers={f"x-ratelimit-{name}": value for name, value in limits.items()})]
    response = await way.post(tenant="acme", provider="openai")
    assert (response.json(), json.loads(provider.requests[0][1])) == (ANSWER, CHAT)
    assert way.llm.charged("acme") == TOKENS
    [account] = way.llm.view()["provider_accounts"]
    assert (account["provider"], account["models"]) == ("openai", ["gpt-5"])
    assert 6_000_000 in [limit.get("reported") for limit in account["limits"]]


@pytest.mark.parametrize("kind", ["bytes", "raw"])
@pytest.mark.parametrize("encoding", ["identity", "gzip"])
async def test_no_chunk_is_held_back(way: Way, provider: Provider, encoding: str, kind: str) -> None:
    received, sent, packer = threading.Semaphore(0), [], zlib.compressobj(wbits=31)

    def in_lockstep() -> Iterator[bytes]:
        # The usage is cut in two.
        for plain in (WORD, WORD, USAGE[:40], USAGE[40:]):
            packed = packer.compress(plain) + packer.flush(zlib.Z_SYNC_FLUSH) if encoding == "gzip" else plain
            sent.append(packed if kind == "raw" else plain)
            yield packed
            assert received.acquire(timeout=20)
        yield packer.flush() if encoding == "gzip" else b""

    provider.script = [Reply(body=in_lockstep(), headers=EVENTS | {"content-encoding": encoding})]
    response, chunks = await way.post(stream=True), []
    async for chunk in way.chunks(response, kind):
        chunks.append(chunk)
        received.release()
    assert (chunks[:4], response.headers["content-encoding"]) == (sent, encoding)
    assert way.llm.charged() == TOKENS


@two_ways
@pytest.mark.parametrize("encoding", ["identity", "gzip"])
async def test_memory_does_not_grow_with_a_response_of_100_mb(way: Way, provider: Provider, encoding: str) -> None:
    def resident() -> int:
        return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def body() -> Iterator[bytes]:
        # Stored, not compressed: how far one read may expand is the library's matter.
        packer, block = zlib.compressobj(0, wbits=31), b"x" * 100_000
        for plain in (b'{"text": "', *[block] * 1000, b'", ' + BODY[1:]):
            yield packer.compress(plain) if encoding == "gzip" else plain
        yield packer.flush() if encoding == "gzip" else b""

    provider.script = [Reply(body=body(), headers={"content-encoding": encoding})]
    response = await way.post(stream=True)
    before, most, size = resident(), 0, 0
    async for chunk in way.chunks(response):
        size, most = size + len(chunk), max(most, resident())
    assert size > 100_000_000
    assert most - before < 5_000_000
    assert way.llm.charged() == TOKENS


@pytest.mark.parametrize("end", ["closed", "unread", "collected", "broken", "silent"])
async def test_a_stream_that_ends_early_is_charged_what_arrived(way: Way, provider: Provider, end: str) -> None:
    def body() -> Iterator[bytes]:
        yield event({"usage": {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}})
        if end != "broken":
            provider.silence()
        raise Broken

    provider.script = [Reply(body=body(), headers=EVENTS)]
    cost = {"requests": 1, "tokens": 700}
    response = await way.post(stream=True, cost=cost, timeout=1 if end == "silent" else 30)
    chunks = way.chunks(response)
    if end not in ("unread", "collected"):
        await anext(chunks)
    if end in ("broken", "silent"):
        with pytest.raises(way.library.TransportError):
            await anext(chunks)
    elif end == "collected":
        del response, chunks
        # The loop and the thread that made the call let go of its result a little later.
        await asyncio.to_thread(eventually, lambda: gc.collect() >= 0 and not way.llm.view()["grants"], "a release", 10)
    else:
        await way.close(response)
    charged = 700 if end in ("unread", "collected") else 2
    assert (way.llm.charged(), way.llm.client.stats().releases_lost) == (charged, 0)


@pytest.mark.parametrize("way", ["httpx-asyncio", "httpx2-asyncio"], indirect=True)
@pytest.mark.parametrize("when", ["line", "headers", "body"])
async def test_a_cancelled_task_leaves_nothing_behind(way: Way, provider: Provider, when: str) -> None:
    def body() -> Iterator[bytes]:
        yield WORD
        provider.silence()

    llm = way.llm = Llm.with_turns(way.llm.weir, 20)
    if when == "line":
        llm.spend_turn()
    provider.script = [Reply(before=provider.silence) if when == "headers" else Reply(body=body(), headers=EVENTS)]
    task = asyncio.create_task(way.post(cost={"requests": 1, "tokens": 700}, max_wait=30))
    await asyncio.to_thread(eventually, lambda: provider.requests or llm.waiting(), "the call is under way")
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    # The word is one more token, if it has arrived before the task was cancelled.
    assert llm.charged() in {"line": [0], "headers": [700], "body": [700, 701]}[when]
    assert llm.waiting() == 0


@two_ways
async def test_a_long_stream_extends_its_grant(way: Way, provider: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    extended = threading.Event()

    def body() -> Iterator[bytes]:
        yield WORD
        assert extended.wait(20)
        yield USAGE

    extend = _body._extend
    monkeypatch.setattr(_body, "EXTEND_EVERY_S", 0)
    monkeypatch.setattr(_body, "_extend", lambda grant: [extend(grant), extended.set()])  # type: ignore[func-returns-value]
    provider.script = [Reply(body=body(), headers=EVENTS)]
    assert (await way.post()).content == WORD + USAGE
    assert way.llm.charged() == TOKENS


async def test_a_call_that_could_not_connect_is_refunded(way: Way) -> None:
    way.url = f"http://127.0.0.1:{free_port()}/v1/chat/completions"
    with pytest.raises(way.library.ConnectError):
        await way.post()
    assert (way.llm.charged(), way.llm.admitted()) == (0, 1)


@pytest.mark.parametrize(
    ("replies", "status", "tries", "should_retry"),
    [
        ([throttle()] * 3, 200, 4, None),
        ([throttle()] * 4, 429, 4, "false"),
        ([error(429, "rate_limit_exceeded")], 200, 2, None),
        ([throttle(3_600_000)], 429, 1, "false"),
        ([error(429, "insufficient_quota", "You exceeded your current quota")], 429, 1, "false"),
        ([error(529, "overloaded_error")], 529, 1, None),
        ([error(500, "server_error")], 500, 1, None),
        ([error(404, "model_not_found")], 404, 1, None),
    ],
    ids=["thrice", "always", "no-wait", "beyond-timeout", "billing", "overloaded", "failed", "wrong"],
)
@two_ways
async def test_only_throttled_calls_are_sent_again(
    way: Way, provider: Provider, replies: list[Reply], status: int, tries: int, should_retry: str | None
) -> None:
    provider.script = list(replies)
    response = await way.post()
    assert (response.status_code, response.headers.get("x-should-retry")) == (status, should_retry)
    assert response.content == (BODY if status == 200 else b"".join(replies[-1].body))
    assert provider.requests == provider.requests[:1] * tries
    way.llm.charged()
    assert (way.llm.admitted(), http.refusal_of(response)) == (tries, None)


@pytest.mark.parametrize("size", [0, 1_000_000])
async def test_a_compressed_error_is_understood_and_handed_back_whole(way: Way, provider: Provider, size: int) -> None:
    body = json.dumps({"error": {"code": "insufficient_quota"}, "more": os.urandom(size).hex()}).encode()
    provider.script = [Reply(429, [gzip.compress(body, 1)], {"content-encoding": "gzip"})]
    response = await way.post()
    assert (response.content, response.headers["x-should-retry"], len(provider.requests)) == (body, "false", 1)


@two_ways
@pytest.mark.parametrize("status", [429, 500])
async def test_an_error_that_breaks_off_keeps_its_status(way: Way, provider: Provider, status: int) -> None:
    def body() -> Iterator[bytes]:
        yield b'{"error":'
        raise Broken

    provider.script = [Reply(status, body())]
    response = await way.post(stream=True)
    chunks = way.chunks(response)
    assert (response.status_code, await anext(chunks), len(provider.requests)) == (status, b'{"error":', 1)
    with pytest.raises(way.library.RemoteProtocolError):
        await anext(chunks)
    assert way.llm.charged() == 0


@two_ways
async def test_an_upload_is_left_to_its_sender_to_repeat(way: Way, provider: Provider) -> None:
    provider.script = [throttle()]
    response = await way.post(content={"files": {"file": b"sound"}})
    assert (response.status_code, "x-should-retry" in response.headers, len(provider.requests)) == (429, False, 1)


@two_ways
async def test_the_wait_counts_against_the_timeout(way: Way, provider: Provider) -> None:
    way.llm = Llm.with_turns(way.llm.weir, 2)
    # On a busy machine it takes seconds to make a client, and to import what the first request needs.
    await way.post(tenant="first")
    client = way.client(timeout=3, max_wait=3)
    provider.script = [Reply(before=provider.silence)]
    way.llm.spend_turn()
    began = time.monotonic()
    with pytest.raises(way.library.ReadTimeout):
        await way.post(client=client)
    assert 2.9 < time.monotonic() - began < 4.5


SIGNED = {"authorization": "AWS4-HMAC-SHA256 Credential=none"}


@two_ways
async def test_the_wait_is_half_of_the_timeout_unless_an_option_or_a_signature_bounds_it(
    way: Way, monkeypatch: pytest.MonkeyPatch
) -> None:
    deadlines: list[float | None] = []
    call = Ask.call

    def noting(ask: Ask, deadline: float | None) -> Any:
        deadlines.append(deadline)
        return call(ask, deadline)

    monkeypatch.setattr(Ask, "call", noting)
    cases: list[tuple[dict[str, Any], float | None]] = [
        ({"timeout": 600}, 300),
        ({"timeout": 600, "max_wait": 20}, 20),
        ({"timeout": 600, "max_wait": timedelta(seconds=500)}, 500),
        ({"timeout": 600, "max_wait": 900}, 600),
        ({"timeout": None, "max_wait": 900}, 900),
        ({"timeout": None}, None),
        ({"timeout": 600, "headers": SIGNED}, 240),
        ({"timeout": 60, "headers": SIGNED}, 30),
        ({"timeout": None, "headers": SIGNED}, 240),
    ]
    for options, _ in cases:
        assert (await way.post(**options)).status_code == 200
    with http.context(max_wait=40), http.context(tenant="acme"):
        await way.post(timeout=600, max_wait=20)
    assert deadlines == pytest.approx([*(deadline for _, deadline in cases), 40], abs=2)


@two_ways
@pytest.mark.parametrize("options", [{"timeout": 5}, {"timeout": 600, "max_wait": 2.5}], ids=["default", "option"])
async def test_all_tries_of_a_request_share_its_wait(way: Way, provider: Provider, options: dict[str, Any]) -> None:
    provider.script = [throttle(300), throttle(2300)]
    response = await way.post(**options)
    assert (response.status_code, response.headers["x-should-retry"], len(provider.requests)) == (429, "false", 2)


@one_way
async def test_at_twice_the_cap_the_answers_reach_their_callers(way: Way, provider: Provider) -> None:
    calls, turn = 120, 0.2
    target = way.llm.weir.target({"requests": 10}, "2s", burst="200ms", reply_window="2s", priorities={"batch": 1})
    client = way.client(target=target, cost={"requests": 1}, timeout=6)
    provider.script = [Reply(before=lambda: time.sleep(1.8))] * calls

    async def is_received(number: int) -> bool:
        await asyncio.sleep(number * turn / 2)
        try:
            return bool((await client.post(way.url, json=CHAT)).status_code == 200)
        except way.library.TimeoutException:
            return False

    received = sum(await asyncio.gather(*map(is_received, range(calls))))
    assert 30 <= len(provider.requests) < calls
    assert received >= 0.95 * len(provider.requests)


@two_ways
async def test_a_wait_that_outlasts_the_timeout_raises_the_librarys(way: Way, provider: Provider) -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        weir = sync.Client([f"127.0.0.1:{mute.getsockname()[1]}"], mode="closed", ungated_after=60)
        with pytest.raises(way.library.PoolTimeout, match=r"did not admit.*timeout of 0\.3 s"):
            await way.post(weir=weir, timeout=0.3)
    assert provider.requests == []


@two_ways
async def test_calls_go_on_in_an_outage_and_heed_a_429(way: Way, provider: Provider) -> None:
    provider.script, began = [throttle(400)], time.monotonic()
    response = await way.post(weir=sync.Client([f"127.0.0.1:{free_port()}"], ungated_after=0))
    assert (response.status_code, len(provider.requests), time.monotonic() - began > 0.4) == (200, 2, True)


@two_ways
@pytest.mark.parametrize(("more", "reason"), [("", "deadline"), (", queue_max = 0", "queue_full")])
async def test_a_spent_limit_is_a_final_429(way: Way, provider: Provider, more: str, reason: str) -> None:
    way.llm = Llm.with_turns(way.llm.weir, 3600, more)
    way.llm.spend_turn()
    response = await way.post()
    refusal, told = http.refusal_of(response), response.json()["error"]
    assert isinstance(refusal, Rejected)
    assert (response.status_code, response.headers["x-should-retry"], provider.requests) == (429, "false", [])
    assert (refusal.reason, told["code"], "turns" in told["message"]) == (reason, f"weir_{reason}", True)
    assert 3500 < int(response.headers["retry-after"]) < 3700
    with pytest.raises(way.library.HTTPStatusError) as raised:
        response.raise_for_status()
    assert (http.refusal_of(raised.value), outcome_of(raised.value).kind) == (refusal, "failed")


@one_way
async def test_mistakes_are_explained(way: Way, provider: Provider) -> None:
    unknown = await way.post(target="no/such")
    assert (unknown.status_code, type(http.refusal_of(unknown))) == (400, TargetUnknown)
    wrong = await way.post(priority="urgent")
    assert (wrong.status_code, "urgent" in wrong.json()["error"]["message"]) == (400, True)
    closed = await way.post(weir=sync.Client([f"127.0.0.1:{free_port()}"], mode="closed", ungated_after=0))
    assert (closed.status_code, closed.headers["x-weir-reason"], provider.requests) == (503, "unavailable", [])


@one_way
async def test_a_target_without_a_provider(way: Way, weir: Cluster) -> None:
    options: dict[str, Any] = {"target": weir.target({"requests": 10, "tokens": 10_000}), "priority": "batch"}
    refused = await way.post(**options)
    assert (refused.status_code, 'provider = "any"' in refused.json()["error"]["message"]) == (400, True)
    await way.post(**options, cost=lambda request: {"requests": 1, "tokens": len(request.content)})
    eventually(lambda: weir.used(options["target"]) == {"requests": 1, "tokens": TOKENS}, "the usage is booked", 10)


@one_way
async def test_an_upper_bound_alone_leaves_the_rest_of_the_estimate(way: Way, provider: Provider) -> None:
    charged = []
    for cost_max in (None, {"output_tokens": 9000}, {"input_tokens": 5}, {"tokens": 5}):
        way.llm, provider.script = Llm(way.llm.weir), [Reply(body=[b"{}"])]
        assert (await way.post(cost_max=cost_max)).status_code == 200
        charged.append(way.llm.charged())
    assert charged == [charged[0]] * 3 + [5]


@two_ways
async def test_redirects_and_proxies_are_gated(way: Way, provider: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    provider.script = [Reply(307, [], {"location": "/elsewhere"})]
    assert (await way.post()).json() == ANSWER
    assert provider.prompts() == ["hello", "hello"]

    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    way.url = f"http://127.0.0.1:{free_port()}/behind"
    await way.post(proxy=provider.url)
    inner = way.library.AsyncHTTPTransport if way.asynchronous else way.library.HTTPTransport
    await way.post(mounts={"http://": inner(proxy=way.library.Proxy(provider.url))})
    monkeypatch.setenv("http_proxy", provider.url)
    await way.post()
    assert [path for path, _ in provider.requests[2:]] == [way.url] * 3
    assert way.llm.admitted() == 5


@two_ways
async def test_connections_have_the_defaults_of_the_sdks(way: Way) -> None:
    response = await way.post(stream=True)
    connection = response.extensions["network_stream"].get_extra_info("socket")
    assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert way.clients[0]._transport._inner._pool._max_connections == 1000
    await way.close(response)


async def test_a_transport_gates_another(way: Way) -> None:
    inner = way.library.MockTransport(lambda _: way.library.Response(200, json=ANSWER))
    if way.asynchronous:
        async with way.library.AsyncClient(transport=http.async_transport(way.llm.client, way.llm.name, inner)) as it:
            await it.post(way.url, json=CHAT)
    else:
        with way.library.Client(transport=http.transport(way.llm.client, way.llm.name, inner)) as it:
            it.post(way.url, json=CHAT)
    await way.post(transport=inner)
    assert way.llm.charged() == 2 * TOKENS


@pytest.mark.parametrize("name", ["httpx", "httpx2"])
def test_a_mounted_transport_tells_the_library(weir: Cluster, provider: Provider, name: str) -> None:
    llm, library = Llm(weir), importlib.import_module(name)
    with http.client(llm.client, llm.name, mounts={provider.url: library.HTTPTransport()}, timeout=30) as client:
        assert client.post(provider.url, json=CHAT).json() == ANSWER
    assert llm.charged() == TOKENS


async def test_a_context_decorates_functions_of_both_kinds(weir: Cluster, provider: Provider) -> None:
    llm = Llm(weir)

    async def post() -> None:
        async with http.async_client(llm.client, llm.name, tenant="nobody", timeout=30) as client:
            await client.post(provider.url, json=CHAT)

    def stream() -> Iterator[None]:
        yield

    awaiting = http.context(tenant="a")(post)
    assert inspect.iscoroutinefunction(awaiting)
    await awaiting()
    await http.context(tenant="b")(lambda *_: post())()
    await asyncio.to_thread(http.context(tenant="c")(lambda: asyncio.run(post())))
    await post()
    assert [llm.charged(tenant) for tenant in ("a", "b", "c", "nobody")] == [TOKENS] * 4
    with pytest.raises(WrongType, match="generator"):
        http.context(tenant="a")(stream)


@one_way
async def test_a_request_without_a_timeout_does_not_wait_for_an_hour(way: Way, provider: Provider) -> None:
    provider.script = [Reply(429, [b"{}"], {"retry-after": "3600"})]
    response = await asyncio.wait_for(way.post(timeout=None), 60)
    assert (response.status_code, response.headers["x-should-retry"], len(provider.requests)) == (429, "false", 1)


async def test_each_thread_and_task_has_its_own_context(weir: Cluster, provider: Provider) -> None:
    llm, together = Llm(weir), threading.Barrier(2)
    blocking = http.client(llm.client, llm.name, tenant="nobody", labels={"model": "outer"}, timeout=30)
    awaiting = http.async_client(llm.client, llm.name, tenant="nobody", timeout=30)

    def in_thread(tenant: int) -> None:
        with http.context(tenant=tenant), http.context(labels={"model": "inner"}):
            together.wait(20)
            blocking.post(provider.url, json=CHAT)

    async def in_task(tenant: str) -> None:
        with http.context(tenant=tenant):
            await asyncio.sleep(0)
            await asyncio.create_task(awaiting.post(provider.url, json=CHAT))

    with blocking, ThreadPoolExecutor(2) as pool:
        async with awaiting:
            list(pool.map(in_thread, [1, 2]))
            await asyncio.gather(in_task("a"), in_task("b"))
            blocking.post(provider.url, json=CHAT)
    assert [llm.charged(tenant) for tenant in ("1", "2", "a", "b", "nobody")] == [TOKENS] * 5
    assert [it["models"] for it in llm.view()["provider_accounts"]] == [["gpt-5"], ["inner"], ["outer"]]


CLIENT = sync.Client(["127.0.0.1:1"])
WRONG: Any = 1.5


@pytest.mark.parametrize(
    ("make", "field"),
    [
        (lambda: http.client(WRONG, "llm"), "weir"),
        (lambda: http.client(CLIENT, WRONG), "target"),
        (lambda: http.client(CLIENT, "llm", tenant=WRONG), "tenant"),
        (lambda: http.client(CLIENT, "llm", priority=WRONG), "priority"),
        (lambda: http.client(CLIENT, "llm", labels={"model": WRONG}), "labels"),
        (lambda: http.client(CLIENT, "llm", provider=WRONG), "provider"),
        (lambda: http.async_client(CLIENT, "llm", cost=WRONG), "cost"),
        (lambda: http.async_client(CLIENT, "llm", library=WRONG), "library"),
        (lambda: http.client(CLIENT, "llm", max_wait=0), "max_wait"),
        (lambda: http.async_transport(CLIENT, "llm", max_wait=float("nan")), "max_wait"),
        (lambda: http.context(max_wait=True), "max_wait"),
        (lambda: http.transport(CLIENT, "llm", WRONG), "transport"),
        (lambda: http.context(**{"tennant": WRONG}), "tennant"),
    ],
)
def test_a_wrong_argument_is_refused_at_once(make: Callable[[], object], field: str) -> None:
    with pytest.raises((Invalid, WrongType), match=field) as raised:
        make()
    assert raised.value.field == field
