"""The HTTP client that sends on the grant of its block, and what a block reports of an SDK's error without it."""

import asyncio
import gzip
import json
import math
import time
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Any
from unittest.mock import Mock

import openai
import pytest
from scripted_provider import ANSWER, EVENTS, POLICY, TOKENS, Broken, Provider, Reply, error, event, throttle
from servers import Cluster, eventually, free_port

import weir_client
from weir_client import Call, Deferral, Invalid, Outcome, Throttled, http, usage_of
from weir_client._engine import Gated, fits_nowhere
from weir_client.sync import Client

BOTH = ["east", "west"]
COST = {"requests": 1, "tokens": 500}
CHAT: dict[str, Any] = {"model": "m", "messages": [{"role": "user", "content": "Hi"}]}
UNPAID = error(429, "insufficient_quota", "You exceeded your current quota, please check your plan and billing details")
PIECE = event({"choices": [{"index": 0, "delta": {"content": "Hi"}}]})
STREAM = Reply(200, [PIECE, event({"choices": [], "usage": ANSWER["usage"]}), b"data: [DONE]\n\n"], EVENTS)


@pytest.fixture
def client(weir: Cluster) -> Client:
    return Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10)


@pytest.fixture
def sdk(provider: Provider) -> Iterator[Any]:
    """With the SDK's own retries left on."""
    with openai.OpenAI(base_url=f"{provider.url}/v1", api_key="k", http_client=http.granted_client()) as made:
        yield made.chat.completions


@pytest.fixture
def plain(provider: Provider) -> Iterator[Any]:
    with openai.OpenAI(base_url=f"{provider.url}/v1", api_key="k", max_retries=0) as made:
        yield made.chat.completions


@pytest.fixture
def routed(weir: Cluster) -> Call:
    return Call(weir.routed_target(), cost=COST, labels={"model": "m"}, upstreams=BOTH)


@pytest.fixture
def metered(weir: Cluster) -> Call:
    return Call(weir.target_with(POLICY % ""), tenant="acme", cost=COST, labels={"provider": "openai", "model": "m"})


def charged(client: Client, call: Call) -> int:
    client.flush()
    return client.quota(call.target, "acme").limits["own"].used


async def test_an_asyncio_block_reports_the_limits_in_the_headers(
    weir: Cluster, provider: Provider, routed: Call
) -> None:
    headers = {"limit": "765432", "remaining": "765431", "reset": "1ms"}
    provider.script = [Reply(headers={f"x-ratelimit-{name}-requests": it for name, it in headers.items()})]
    async with (
        weir_client.Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10, prepaid=True) as client,
        openai.AsyncOpenAI(base_url=f"{provider.url}/v1", api_key="k", http_client=http.async_granted_client()) as sdk,
        client.admit(routed) as grant,
    ):
        await sdk.chat.completions.create(**CHAT)
    assert (await grant.verdict()).kind == "ok"
    assert "765432" in json.dumps(weir.ctl("target", routed.target))
    assert weir.admitted(routed.target) == 1


def test_an_engine_that_also_reads_the_result_charges_once(client: Client, sdk: Any, metered: Call) -> None:
    Gated(lambda: sdk.create(**CHAT), client, metered, usage_of, 10).try_run("task", None)
    assert charged(client, metered) == TOKENS


def test_only_the_first_request_in_a_block_is_sent(client: Client, provider: Provider, sdk: Any, metered: Call) -> None:
    def refusal() -> str:
        with pytest.raises(openai.BadRequestError) as raised:
            sdk.create(**CHAT)
        assert isinstance(http.refusal_of(raised.value), Invalid)
        return str(raised.value)

    assert "needs a grant" in refusal()
    with client.admit(metered):
        sdk.create(**CHAT)
        assert "permits one request" in refusal()
    assert "needs a grant" in refusal()
    assert (len(provider.requests), charged(client, metered)) == (1, TOKENS)


@pytest.mark.parametrize(
    ("reply", "outcome", "goes_on"),
    [
        (throttle(250), Outcome("throttled", 0.25), True),
        (error(500, "server_error"), Outcome("failed"), True),
        (error(400, "invalid_request_error", "Your credit balance is too low"), Outcome("failed"), True),
        (error(400, "invalid_request_error"), Outcome("failed"), False),
    ],
)
def test_the_sdk_raises_the_providers_error_without_a_retry(
    client: Client, provider: Provider, sdk: Any, routed: Call, reply: Reply, outcome: Outcome, goes_on: bool
) -> None:
    provider.script = [reply]
    with client.admit(routed) as grant, pytest.raises(openai.APIStatusError) as raised:
        sdk.create(**CHAT)
    assert (raised.value.status_code, http.refusal_of(raised.value)) == (reply.status, None)
    assert (grant.outcome, grant.failover(routed) is not None, len(provider.requests)) == (outcome, goes_on, 1)


def test_a_failed_connection_fails_over(client: Client, routed: Call) -> None:
    with http.granted_client(trust_env=False) as sender, client.admit(routed) as grant, suppress(Exception):
        sender.post(f"http://127.0.0.1:{free_port()}/anything")
    assert (grant.outcome, grant.failover(routed) is not None) == (Outcome("not_sent"), True)


def test_an_error_in_a_stream_fails_over(client: Client, provider: Provider, sdk: Any, routed: Call) -> None:
    provider.script = [Reply(200, [event({"error": {"type": "server_error", "message": "Overloaded"}})], EVENTS)]
    with pytest.raises(openai.APIError), client.admit(routed) as grant:
        list(sdk.create(**CHAT, stream=True))
    assert (grant.outcome, grant.failover(routed) is not None) == (Outcome("failed"), True)


SERVER_ERROR = event({"error": {"type": "server_error", "message": "No."}})


@pytest.mark.parametrize("how", ["identity", "gzip", "report"])
def test_an_error_before_any_output_fails_over_without_an_sdk(
    weir: Cluster, client: Client, provider: Provider, how: str
) -> None:
    bodies = {
        SERVER_ERROR: True,
        b": ping\r\n\r\nevent: error\r\n" + event({"type": "error", "error": {"type": "overloaded_error"}}): True,
        event({"type": "error", "code": "server_error"}): True,
        b'[{"error": {"code": 503}}]': True,
        b'{"error": {"code": 504}}': False,
        event({"error": {"type": "invalid_request_error"}}): False,
        event({"error": None, "text": "overloaded"}): False,
        PIECE + SERVER_ERROR: False,
    }
    for body, goes_on in bodies.items():
        # A target of its own, since some errors hold their upstream.
        call = Call(weir.routed_target(), cost=COST, upstreams=BOTH)
        sent = gzip.compress(body) if how == "gzip" else body
        provider.script = [Reply(200, [sent[:20], sent[20:]], EVENTS | {"content-encoding": how})]
        with client.admit(call) as grant:
            if how == "report":
                grant.report(200, EVENTS, body)
            else:
                with http.granted_client(verify=False) as sender:
                    sender.post(provider.url, json=CHAT)
        assert (grant.failover(call) is not None) == goes_on, body


def test_a_stream_may_be_read_after_its_block(client: Client, provider: Provider, sdk: Any, metered: Call) -> None:
    provider.script = [STREAM]
    with client.admit(metered):
        stream = sdk.create(**CHAT, stream=True)
    assert len(list(stream)) == 2
    assert charged(client, metered) == TOKENS


def test_a_stream_that_was_begun_ends_with_its_block(
    client: Client, provider: Provider, sdk: Any, routed: Call
) -> None:
    provider.script = [STREAM]
    with client.admit(routed) as grant:
        stream = sdk.create(**CHAT, stream=True)
        next(stream)
        assert not grant._guard.released
    assert grant._guard.released
    assert len(list(stream)) == 1


@pytest.mark.parametrize("reply", [UNPAID, error(400, "billing_hard_limit_reached", "Billing hard limit reached")])
@pytest.mark.parametrize("kind", ["routed", "metered"])
def test_an_sdks_error_about_billing_holds_the_provider(
    client: Client, provider: Provider, plain: Any, reply: Reply, kind: str, request: pytest.FixtureRequest
) -> None:
    provider.script, call = [reply], request.getfixturevalue(kind)
    with pytest.raises(openai.APIStatusError), client.admit(call) as grant:
        plain.create(**CHAT)
    assert grant.verdict().kind == "exhausted"


@pytest.mark.parametrize("status", [429, 529])
def test_an_sdks_refusal_holds_and_charges_a_typed_target_as_throttled_does(
    weir: Cluster, client: Client, provider: Provider, plain: Any, status: int
) -> None:
    provider.script = [error(status, "rate_limit_exceeded", retry_after="30")]
    used = []

    def own(**_: object) -> None:
        raise Throttled(30)

    for send in (own, plain.create):
        call = Call(weir.target({"requests": 10, "tokens": 10_000}), priority="batch", cost=COST)
        with pytest.raises((Throttled, openai.APIStatusError)), client.admit(call) as grant:
            send(**CHAT)
        client.flush()
        held = client.try_admit(call)
        assert isinstance(held, Deferral)
        assert (grant.outcome, held.retry_in > 10) == (Outcome("throttled", 30), True)
        used.append(weir.used(call.target))
    assert used[0] == used[1]


def test_a_stream_that_breaks_off_has_failed_and_is_billed_like_a_closed_one(
    weir: Cluster, client: Client, provider: Provider, sdk: Any
) -> None:
    def broken() -> Iterator[bytes]:
        yield PIECE
        raise Broken

    policy = POLICY % "" + '[[target.upstream]]\nname = "east"\nprofile = "openai"\n'
    provider.script, found = [Reply(200, broken(), EVENTS), Reply(200, [PIECE], EVENTS)], []
    for read in (list, next):
        call = Call(weir.target_with(policy), tenant="acme", cost=COST, labels={"model": "m"}, upstreams=["east"])
        with suppress(Exception), client.admit(call) as grant:
            read(sdk.create(**CHAT, stream=True))
        found.append((grant.verdict().kind, charged(client, call)))
    assert found == [("failed", found[1][1]), ("ok", found[1][1])]


@pytest.mark.parametrize(("how", "state"), [("cancel", "up"), ("timeout", "down")])
async def test_a_timeout_counts_against_an_upstream_and_a_cancel_does_not(
    weir: Cluster, provider: Provider, routed: Call, how: str, state: str
) -> None:
    client = weir_client.Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10)
    provider.script, timeouts = [Reply(before=provider.silence) for _ in range(5)], []

    async def send() -> None:
        pinned = Call(routed.target, cost=COST, upstreams=["east"])
        async with client.admit(pinned), http.async_granted_client() as sender, asyncio.timeout(None) as timeout:
            timeouts.append(timeout)
            await sender.post(f"{provider.url}/v1/chat/completions", json=CHAT, timeout=None)

    tasks = [asyncio.create_task(send()) for _ in range(5)]
    await asyncio.to_thread(eventually, lambda: len(provider.requests) == 5, "all calls sent")
    for task, timeout in zip(tasks, timeouts, strict=True):
        if how == "cancel":
            task.cancel()
        else:
            timeout.reschedule(0)
    await asyncio.wait(tasks)
    assert all(it.cancelled() or isinstance(it.exception(), TimeoutError) for it in tasks)
    await client.flush()
    async with client.admit(Call(routed.target, cost=COST, upstreams=BOTH, avoid=["west"])) as grant:
        assert grant.upstream == {"up": "east", "down": "west"}[state]


def test_a_deployment_that_is_gone_is_down_and_a_callers_mistake_counts_for_nothing(
    client: Client, provider: Provider, sdk: Any, routed: Call
) -> None:
    went = []
    for code, message in [("model_not_found", "The model `typo` does not exist"), ("DeploymentNotFound", "No.")]:
        for _ in range(5):
            provider.script = [error(404, code, message)]
            pinned = Call(routed.target, cost=COST, labels=routed.labels, upstreams=["east"])
            with pytest.raises(openai.NotFoundError), client.admit(pinned):
                sdk.create(**CHAT)
        client.flush()
        with client.admit(routed.target, cost=COST, labels=routed.labels, upstreams=BOTH, avoid=["west"]) as grant:
            went.append(grant.upstream)
    assert went == ["east", "west"]


def test_a_cancelled_call_is_billed_like_one_that_has_timed_out(weir: Cluster, client: Client) -> None:
    policy = POLICY % "" + 'prices.model."*" = { input_tokens = "1", output_tokens = "10" }\n'
    for has_timed_out in (True, False):
        cost, most = {"tokens": 500, "input_tokens": 100, "output_tokens": 1}, {"output_tokens": 400}
        labels = {"provider": "openai", "model": "m"}
        call = Call(weir.target_with(policy), tenant="acme", cost=cost, cost_max=most, labels=labels)
        began = time.monotonic()
        with client.admit(call) as grant:
            grant._give_up(has_timed_out=has_timed_out)
        price, output = grant.price(), charged(client, call) - cost["tokens"]
        # Either call pays for its input, and for 50 tokens a second of its own time.
        assert 0 <= output <= math.ceil(50 * (time.monotonic() - began))
        assert price == Decimal(100 + 10 * output) / 10**6


async def test_a_cancelled_request_is_released_with_a_response_and_billed_for_its_time(
    weir: Cluster, client: Client, provider: Provider
) -> None:
    target = weir.target_with(POLICY % "" + 'prices.model."*" = { input_tokens = "1", output_tokens = "10" }\n')
    cost, labels = {"input_tokens": 100, "output_tokens": 1}, {"provider": "openai", "model": "m"}
    provider.script = [Reply(before=provider.silence)]
    async with http.async_granted_client(verify=False) as sender:
        with client.admit(target, cost=cost, cost_max={"output_tokens": 4000}, labels=labels) as grant:
            guard = grant._guard = Mock(wraps=grant._guard, released=False, upstream=None)
            request = asyncio.create_task(sender.post(provider.url, json=CHAT))
            await asyncio.to_thread(eventually, lambda: provider.requests, "the call is under way")
            await asyncio.sleep(1)
            request.cancel()
            await asyncio.wait([request])
    guard.release_response.assert_called_once()
    # Its input, and 50 tokens of output for the second.
    assert (grant.price() or 0) >= Decimal("0.0006")


def test_a_gated_function_keeps_its_stop_iteration(client: Client, metered: Call) -> None:
    with pytest.raises(StopIteration):
        Gated(lambda: next(iter(())), client, metered, None, 5).try_run("empty", None)


def test_a_second_request_ends_a_gated_function_with_a_final_error(client: Client, sdk: Any, metered: Call) -> None:
    gate = Gated(lambda: [sdk.create(**CHAT) for _ in range(2)], client, metered, None, 5)
    with pytest.raises(Invalid, match="give each request an activity") as raised:
        gate.try_run("twice", None)
    assert not raised.value.retryable


@pytest.mark.parametrize("is_routed", [True, False])
def test_a_call_that_is_too_large_tries_each_upstream_once(
    client: Client, provider: Provider, sdk: Any, routed: Call, metered: Call, is_routed: bool
) -> None:
    message = "Request too large for m on tokens per min (TPM): Limit 30000, Requested 90000."
    provider.script, went = [error(429, "rate_limit_exceeded", message)] * 3, []

    def chat() -> None:
        went.append(str(weir_client.granted_upstream()))
        sdk.create(**CHAT)

    with pytest.raises(openai.RateLimitError) as raised:
        Gated(chat, client, routed if is_routed else metered, None, 5).try_run("large", None)
    assert fits_nowhere(raised.value)
    assert sorted(went) == (BOTH if is_routed else ["None"])
