"""Calls wait in the cluster's queue, and a refusal has the status and the shape that each SDK needs."""

import json
import time
from collections.abc import Mapping

import pytest

from answers import EVENTS, FRAMES, JSON, OUTPUT_PRICE, Reply, answer, dumps, event, frame
from caller import APIS, BROKEN, PATIENCE_S, STREAMS, ask, refused
from rig import Rig, target, unique
from servers import eventually


def error(status: int, message: str, headers: Mapping[str, str] | None = None) -> Reply:
    return Reply([dumps({"error": {"message": message}})], status, {**JSON, **(headers or {})})


@pytest.mark.parametrize("kind", ["openai", "anthropic stream", "bedrock stream"])
def test_a_call_waits_for_a_slot_and_gets_no_byte_meanwhile(rig: Rig, kind: str) -> None:
    holder = rig.take_slot()
    call = rig.queue(ask(kind, "solo"))
    waits_since = time.monotonic()
    rig.gateway.expect_metric("waiting_calls", 1)
    assert call.is_silent()
    assert len(rig.mock.received) == 1
    waited_ms = (time.monotonic() - waits_since) * 1000
    holder.finish()
    got = call.answer()
    assert (got.status, got.body) == (200, rig.mock.exchange(1).sent)
    assert float(got.headers["x-weir-waited-ms"]) >= int(waited_ms)
    rig.expect_exact_bill()


def test_a_stream_keeps_its_slot_until_its_last_chunk(rig: Rig) -> None:
    first, sent = rig.hold(ask("anthropic stream", "solo"), after_steps=2)
    assert first.read(1)
    second = rig.queue(ask("anthropic stream", "solo"))
    assert second.is_silent()
    sent.finish()
    assert (first.answer().status, second.answer().status) == (200, 200)
    rig.expect_exact_bill()


def test_a_modest_tenant_does_not_wait_behind_a_greedy_one(rig: Rig) -> None:
    holder = rig.take_slot()
    names = ["greedy"] * 6 + ["modest"]
    calls = [rig.queue(ask("openai", "solo", it).plus({"x-weir-tenant": f"{rig.tenant}-{it}"})) for it in names]
    holder.finish()
    assert {it.answer().status for it in calls} == {200}
    assert any(b"modest" in it.body for it in rig.mock.received[1:4])


def test_a_caller_that_hangs_up_leaves_the_queue_and_pays_nothing(rig: Rig) -> None:
    holder = rig.take_slot()
    rig.queue(ask("openai", "solo", "gone")).hang_up()
    rig.weir.expect_waiting(0)
    holder.finish()
    rig.served(ask(model="solo"))
    assert [it for it in rig.mock.received if b"gone" in it.body] == []
    rig.expect_exact_bill()


@pytest.mark.parametrize(
    "header", [{"x-weir-wait-ms": "100"}, {"x-stainless-read-timeout": "1"}, {"x-server-timeout": "1"}], ids=str
)
def test_a_caller_can_shorten_its_wait(rig: Rig, header: dict[str, str]) -> None:
    rig.take_slot()
    # The gateway's own 30 seconds are more than the caller's patience.
    got = rig.send(ask(model="solo").plus(header))
    refused(got, 429)
    assert int(got.headers["retry-after"]) >= 1
    rig.weir.expect_waiting(0)


@pytest.mark.parametrize("api", APIS)
@pytest.mark.parametrize(("model", "period_s", "should_retry"), [("brief", 50, True), ("rare", 3600, False)])
def test_a_call_that_cannot_start_in_time_is_told_when_to_return(
    rig: Rig, api: str, model: str, period_s: int, should_retry: bool
) -> None:
    rig.served(ask(api, model))
    # A caller cannot lengthen the gateway's `wait_max`.
    got = rig.send(ask(api, model).plus({"x-weir-wait-ms": "4000000"}))
    refused(got, 429, api)
    assert period_s - PATIENCE_S <= int(got.headers["retry-after"]) <= period_s + 6
    assert (got.headers.get("x-should-retry") != "false") == should_retry
    assert len(rig.mock.received) == 1
    rig.expect_exact_bill()


def test_a_spent_budget_is_402_in_each_api(rig: Rig) -> None:
    rig.weir.spend_budget(rig.tenant)
    for api in APIS:
        for kind in (api, f"{api} stream"):
            got = rig.send(ask(kind))
            assert "budget" in refused(got, 402, api)
            assert "retry-after" not in got.headers
    assert rig.mock.received == []


def test_a_spent_budget_is_402_even_if_the_policy_does_not_say_so(rig: Rig) -> None:
    rig.weir.spend_budget(rig.tenant, "plain-budget")
    key = {"authorization": f"Bearer {rig.weir.key(rig.tenant)}"}
    refused(rig.send_plain(ask().at("/plain-budget/v1/chat/completions").plus(key)), 402)


def test_a_target_that_counts_only_tokens_is_charged_what_the_call_has_used(rig: Rig) -> None:
    answer = rig.send(ask().at("/typed/v1/chat/completions"))
    used = json.loads(answer.body)["usage"]["total_tokens"]

    def is_settled() -> bool:
        [limit] = json.loads(rig.weir.text_of("target", "typed", "--output", "json"))["limits"]
        return bool(limit["used"] == used)

    eventually(is_settled, "the limit counts the usage", PATIENCE_S)


@pytest.mark.parametrize("api", APIS)
def test_mistakes_are_refused_in_the_shape_of_the_api(rig: Rig, api: str) -> None:
    assert "unpriced" in refused(rig.send(ask(api, "unpriced")), 400, api)
    refused(rig.send(ask(api).with_body(b"{")), 400, api)
    assert "x-weir-wait-ms" in refused(rig.send(ask(api).plus({"x-weir-wait-ms": "soon"})), 400, api)
    assert "x-weir-tennant" in refused(rig.send(ask(api).plus({"x-weir-tennant": "t-1"})), 400, api)
    refused(rig.send_plain(ask(api)), 401, api)
    refused(rig.send(ask(api).plus({"x-weir-tenant": "other"})), 403, api)
    assert rig.mock.received == []


def test_a_providers_429_is_waited_out_and_costs_nothing(rig: Rig) -> None:
    rig.mock.script(error(429, "Rate limit reached.", {"retry-after-ms": "300"}))
    request = ask(model=unique("own"))
    got = rig.served(request)
    first, second = rig.mock.received
    assert first.body == second.body == request.body
    assert second.arrived_s - first.arrived_s >= 0.3
    assert got.body == second.sent
    rig.expect_exact_bill()


def test_a_providers_429_for_longer_than_the_wait_reaches_the_caller(rig: Rig) -> None:
    rig.mock.script(error(429, "Rate limit reached.", {"retry-after": "120"}))
    got = rig.send(ask(model=unique("own")))
    assert got.status == 429
    assert 100 <= int(got.headers["retry-after"]) <= 126
    assert len(rig.mock.received) == 1


def test_a_call_is_sent_three_times_at_most(rig: Rig) -> None:
    rig.mock.script(*[error(429, "Rate limit reached.", {"retry-after-ms": "1"})] * 4)
    assert rig.send(ask(model=unique("own"))).status == 429
    assert len(rig.mock.received) == 3


@pytest.mark.parametrize("status", [400, 404, 422, 500])
def test_a_providers_error_passes_and_costs_nothing(rig: Rig, status: int) -> None:
    reply, model = error(status, "The mock will not."), unique("own")
    rig.mock.script(*[reply] * 3)
    got = rig.send(ask(model=model))
    assert (got.status, [got.body]) == (status, reply.chunks)
    assert status == 500 or len(rig.mock.received) == 1
    rig.mock.reset()
    rig.served(ask())
    rig.expect_exact_bill()


def test_an_upstream_that_cannot_be_reached_is_502_and_costs_nothing(rig: Rig) -> None:
    refused(rig.send(ask().at("/dead/v1/chat/completions")), 502)
    assert rig.gateway.metric("upstream_failures_total", upstream="dead.test", kind="unreachable") >= 1
    rig.served(ask())
    rig.expect_exact_bill()


@pytest.mark.parametrize("kind", STREAMS)
def test_a_stream_that_breaks_never_looks_whole(rig: Rig, kind: str) -> None:
    before = rig.gateway.metric("broken_streams_total", by="upstream")
    call, sent = rig.hold(ask(kind), after_steps=4)
    arrived = b"".join(sent.reply.chunks[:3])
    assert call.read(len(arrived)) == arrived
    sent.break_off()
    with pytest.raises(BROKEN):
        call.answer()
    assert rig.weir.estimated(rig.tenant) > 0
    assert len(rig.mock.received) == 1
    rig.gateway.expect_metric("broken_streams_total", before + 1, by="upstream")


@pytest.mark.parametrize("kind", STREAMS)
def test_a_stream_whose_body_ends_properly_but_early_never_looks_whole(rig: Rig, kind: str) -> None:
    request = ask(kind, unique("own"))
    reply = answer(request.target, request.body)
    rig.mock.script(Reply(reply.chunks[:4], 200, reply.headers))
    with pytest.raises(BROKEN):
        rig.send(request)
    assert rig.weir.estimated(rig.tenant) > 0
    assert len(rig.mock.received) == 1


@pytest.mark.parametrize(
    ("kind", "chunks"),
    [
        ("openai", [event({"choices": [{"delta": {"content": "a"}, "finish_reason": it}]}) for it in (None, "stop")]),
        ("openai", [event({"choices": [{"delta": {"content": "a"}}]}), event({"error": {"message": "It failed."}})]),
        ("gemini", [event({"promptFeedback": {"blockReason": "SAFETY"}})]),
        ("responses", [event({"type": "response.created"}), event({"type": "response.incomplete"})]),
        ("responses", [event({"type": "response.created"}), event({"type": "response.failed"})]),
        ("invoke", [frame("chunk", {"bytes": "e30="})] * 2),
    ],
    ids=["no DONE", "error", "blocked", "incomplete", "failed", "unknown model"],
)
def test_a_whole_stream_with_an_unusual_end_passes(rig: Rig, kind: str, chunks: list[bytes]) -> None:
    rig.mock.script(Reply(chunks, 200, FRAMES if kind == "invoke" else EVENTS))
    assert rig.served(ask(f"{kind} stream", unique("own"))).body == b"".join(chunks)


def test_an_answer_that_never_comes_is_billed_and_not_repeated(rig: Rig) -> None:
    call, sent = rig.hold(ask(model=unique("own")))
    # A connection that ends within half a second is taken for one that the upstream was closing already.
    time.sleep(0.6)
    sent.break_off()
    refused(call.answer(), 502)
    assert rig.weir.estimated(rig.tenant) > 0
    assert len(rig.mock.received) == 1


@pytest.mark.parametrize("kind", STREAMS)
def test_a_caller_that_leaves_a_stream_ends_it_and_pays_for_what_it_got(rig: Rig, kind: str) -> None:
    rig.stop_streams_with_their_callers()
    # At most three chunks come before the first word.
    words, chunks = 400, 403
    call, sent = rig.hold(ask(kind, unique("own"), "say 500 words"), after_steps=1 + chunks)
    arrived = b"".join(sent.reply.chunks[:chunks])
    assert call.read(len(arrived)) == arrived
    call.hang_up()
    eventually(lambda: sent.is_abandoned, "the upstream is closed", PATIENCE_S, every=0.005)
    assert rig.weir.estimated(rig.tenant) > words * OUTPUT_PRICE


def test_a_caller_that_leaves_a_plain_call_pays_for_its_usage(rig: Rig) -> None:
    rig.use_own_gateway()
    call, sent = rig.hold(ask(prompt="say 900 words"))
    connections = rig.gateway.metric("connections")
    call.hang_up()
    eventually(lambda: rig.gateway.metric("connections") < connections, "the gateway notices", PATIENCE_S, every=0.005)
    sent.finish()
    rig.expect_exact_bill()


@pytest.mark.parametrize("kind", ["openai", "openai stream"])
def test_a_caller_that_leaves_frees_its_slot(rig: Rig, kind: str) -> None:
    call, sent = rig.hold(ask(kind, "solo"))
    call.hang_up()
    eventually(lambda: sent.is_abandoned, "the upstream is closed", PATIENCE_S, every=0.005)
    # Sooner than the slot would expire.
    rig.served(ask(model="solo").plus({"x-weir-wait-ms": "5000"}))
    assert rig.weir.estimated(rig.tenant) > 0


def test_a_call_that_reserves_more_than_the_credit_is_told_what_its_caller_can_change(rig: Rig) -> None:
    name = unique("credit")
    credit = 'name = "credit", each = "tenant", kind = "fixed", per = "never", cap = "$0.20", estimate = "reserve"'
    rig.weir.apply(target(name, f"{{ {credit}, queue_max = 0 }},", 'priority = [{ name = "interactive", weight = 1 }]'))
    rig.use_own_gateway(({"prefix": "/credit/v1", "target": name}, {}))
    refusal = rig.send(ask(max_tokens=100_000).at("/credit/v1/chat/completions"))
    message = refusal.json()["error"]["message"]
    assert refusal.status == 402
    assert [it for it in ("max_tokens", "top-up", "held") if it not in message] == []
    assert [it for it in ("cost_max", "reserve_max", "spent", "only a top-up") if it in message] == []
    rig.served(ask(max_tokens=100).at("/credit/v1/chat/completions"))
