"""A key costs only its own tenant, and its tenant pays."""

import struct
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from answers import INPUT_PRICE, JSON, OUTPUT_PRICE, Reply, dumps
from caller import PATIENCE_S, Request, ask, bearer, get, refused
from rig import PROVIDER_KEY, Rig, gateway, routes, target, unique
from servers import eventually

CREDIT = '{ name = "credit", each = "tenant", kind = "fixed", per = "never", cap = "$0", queue_max = 0 },'
BUDGET = '{ name = "budget", each = "tenant", kind = "fixed", per = "month", cap = "$9" },'
OWN = "/own/v1/chat/completions"


def use_target(rig: Rig, limits: str = "", **route: object) -> None:
    """Sends the calls below `/own/v1` to a new target, through a gateway that names no mode."""
    name = unique("own")
    rig.weir.apply(target(name, limits, 'priority = [{ name = "interactive", weight = 1 }]'))
    config = routes(rig.mock.port, ({"prefix": "/own/v1", "target": name, **route}, {}))
    own = gateway(rig.directory / name, rig.weir, config)
    del own.config["cluster"]["mode"]
    rig.gateway = rig.stack.enter_context(own.running())


@pytest.mark.parametrize(("status", "message"), [(400, "Your credit balance is too low: no such field"), (402, "No")])
def test_a_billing_error_holds_other_tenants_only_once_a_second_has_met_it(rig: Rig, status: int, message: str) -> None:
    def send(tenant: str) -> int:
        return rig.send(ask().at(OWN).plus({"x-weir-tenant": tenant, "x-weir-wait-ms": "5000"})).status

    second_key = rig.weir.key(unique("second"), "--tenants", "t-*")
    use_target(rig)
    error = Reply([dumps({"error": {"message": message}})], status, JSON)
    assert send("t-other") == 200
    for number in range(10):
        rig.mock.script(error)
        assert (send(f"t-{number}"), send("t-other")) == (429, 200)
    rig.service_key = second_key
    rig.mock.script(error)
    assert (send("t-two"), send("t-other"), len(rig.mock.received)) == (429, 429, 22)


@pytest.mark.parametrize("name", ["Insufficient balance", "\\u0049nsufficient balance"])
def test_an_error_that_quotes_its_request_is_only_its_callers(rig: Rig, name: str) -> None:
    use_target(rig)
    rig.mock.script(Reply([dumps({"error": {"message": "Insufficient balance: no such field"}})], 400, JSON))
    answer = rig.send(Request(OWN, b'{"model": "chat", "messages": [], "x": "%s"}' % name.encode()))
    assert (answer.status, answer.json()["error"]["message"]) == (400, "Insufficient balance: no such field")
    rig.served(ask().at(OWN))


@pytest.mark.parametrize(
    ("more", "times", "is_settled"),
    [
        ({"model": "chat-2027-01-01"}, 1, True),
        ({"model": "dear"}, 10, False),
        ({"model": "unheard-of"}, 1, False),
        ({"svg_usage": {"output_tokens": 9}}, 1, False),
        ({"service_tier": "warp"}, 1, False),
    ],
)
def test_a_bill_is_settled_only_if_it_is_sure(rig: Rig, more: dict[str, object], times: int, is_settled: bool) -> None:
    usage = {"prompt_tokens": 100, "completion_tokens": 1}
    rig.mock.script(Reply([dumps({"choices": [{"finish_reason": "stop"}], "usage": usage, **more})], 200, JSON))
    tenant, price = unique("t"), (100 * INPUT_PRICE + OUTPUT_PRICE) * times
    rig.served(ask().plus({"x-weir-tenant": tenant}))
    eventually(lambda: any(rig.weir.ledger(tenant=tenant)), "a booking", PATIENCE_S, every=0.01)
    assert rig.weir.ledger(tenant=tenant) == ((price, 0) if is_settled else (0, price))


@pytest.mark.parametrize(("name", "times"), [("chat", (0, 1)), ("quick", (10, 0)), ("chat-2", (10, 0))])
def test_a_renamed_model_is_settled_only_at_its_answers_price(rig: Rig, name: str, times: tuple[int, int]) -> None:
    own, tenant = unique("own"), unique("t")
    others = 'prices.model."*" = { input_tokens = "9999", output_tokens = "9999" }'
    rig.weir.apply(target(own, more=others + '\npriority = [{ name = "interactive", weight = 1 }]'))
    config = routes(rig.mock.port, ({"prefix": "/own/v1", "target": own}, {"models": {name: "dear"}}))
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / own, rig.weir, config).running())
    usage = {"prompt_tokens": 100, "completion_tokens": 1}
    rig.mock.script(
        Reply([dumps({"choices": [{"finish_reason": "stop"}], "usage": usage, "model": "dear"})], 200, JSON)
    )
    rig.served(ask(model=name).at(OWN).plus({"x-weir-tenant": tenant}))
    eventually(lambda: any(rig.weir.ledger(own, tenant=tenant)), "a booking", PATIENCE_S, every=0.01)
    assert rig.weir.ledger(own, tenant=tenant) == tuple((100 * INPUT_PRICE + OUTPUT_PRICE) * it for it in times)


def test_a_model_that_is_named_by_its_arn_has_the_prices_of_its_id(rig: Rig) -> None:
    own, others = unique("own"), 'prices.model."*" = { input_tokens = "9999", output_tokens = "9999" }'
    rig.weir.apply(target(own, more=others + '\npriority = [{ name = "interactive", weight = 1 }]'))
    rig.use_own_gateway(({"prefix": "/own", "api": "bedrock", "target": own}, {"provider": "bedrock"}))
    usage = {"inputTokens": 100, "outputTokens": 1, "totalTokens": 101}
    rig.mock.script(Reply([dumps({"stopReason": "end_turn", "usage": usage})], 200, JSON))
    arn = quote("arn:aws:bedrock:us-east-1:123456789012:inference-profile/chat", safe="")
    rig.served(ask("bedrock").at(f"/own/model/{arn}/converse"))
    rig.weir.expect_bill(100 * INPUT_PRICE + OUTPUT_PRICE, own)


def test_no_spare_capacity_for_one_tenants_flex_calls_slows_no_other(rig: Rig) -> None:
    use_target(rig)
    flex = Request(OWN, dumps({"model": "chat", "messages": [], "service_tier": "flex"}))
    error = dumps({"error": {"message": "We're currently processing too many requests"}})
    for _ in range(5):
        rig.mock.script(Reply([error], 429, JSON | {"retry-after": "60"}))
        answer = rig.send(flex.plus({"x-weir-tenant": "t-flex", "x-weir-wait-ms": "5000"}))
        assert (answer.status, answer.body) == (429, error)
        rig.served(ask().at(OWN).plus({"x-weir-wait-ms": "5000"}))


def test_each_key_of_a_team_has_its_own_cap(rig: Rig) -> None:
    window = 'dimension = "requests", kind = "fixed", per = "month", cap = 1, queue_max = 0'
    use_target(rig, BUDGET + f'{{ name = "member", each = "gateway_key", {window} }},')
    ann, bob = (bearer(rig.weir.key(unique(it), "--tenant", rig.tenant)) for it in ("ann", "bob"))
    limits = [rig.send_plain(ask().at(OWN).plus(it)).headers.get("x-weir-limit") for it in (ann, ann, bob, bob)]
    assert limits == [None, "member", None, "member"]
    left = {it["name"]: it["remaining"] for it in rig.send_plain(get("/weir/quota").plus(ann)).json()["limits"]}
    assert left["member"] == 0 < left["budget"]


def test_what_a_running_call_reserves_is_not_shown_as_spent(rig: Rig) -> None:
    use_target(rig, CREDIT.replace('"$0"', '"$0.01", overdraft = true'))
    _, exchange = rig.hold(Request(OWN, dumps({"model": "chat", "messages": []})))
    [credit] = (it for it in rig.served(get("/weir/quota")).json()["limits"] if it["name"] == "credit")
    told = rig.weir.text_of("quota", credit["target"], "--tenant", rig.tenant)
    exchange.finish()
    assert credit["used"] > credit["cap"] > credit["used"] - credit["reserved"]
    assert "Running calls reserve" in credit["summary"]
    assert "has a balance of" in told


def test_two_keys_of_one_tenant_do_not_confirm_its_billing_error(rig: Rig) -> None:
    use_target(rig, BUDGET.replace('"tenant"', '"gateway_key"'))
    call, other = ask().at(OWN).plus({"x-weir-wait-ms": "5000"}), {"x-weir-tenant": "t-other"}
    rig.served(call.plus(other))
    for name in ("ann", "bob"):
        key = bearer(rig.weir.key(unique(name), "--tenant", rig.tenant))
        rig.mock.script(Reply([dumps({"error": {"message": "No"}})], 402, JSON))
        assert rig.send_plain(call.plus(key)).status == 429
    rig.served(call.plus(other))


def asking(*blocks: object, **fields: object) -> Request:
    messages = [{"role": "user", "content": [{"type": "text", "text": "Hi"}, *blocks]}]
    return Request(OWN, dumps({"model": "chat", "max_tokens": 1, "messages": messages, **fields}))


DEARER_THAN_THEY_LOOK = {
    "inline file": asking({"type": "file", "file": {"file_data": "data:application/pdf;base64," + "QUJD" * 160_000}}),
    "file by its URL": asking({"type": "input_file", "file_url": "https://files.test/a.pdf"}),
    "source by its URL": asking({"type": "document", "source": {"type": "url", "url": "https://files.test/a.pdf"}}),
    "search": asking(tools=[{"type": "web_search"}]),
    "escaped search": Request(OWN, asking(tools=[{"type": "web_search"}]).body.replace(b"web_", b"\\u0077eb_")),
    "image": Request("/own/v1/images/generations", dumps({"model": "chat", "prompt": "A cat"})),
}


# .NET escapes a backtick.
PLAIN = Request(
    OWN, asking(tools=[{"function": {"name": "web_search", "description": "`"}}]).body.replace(b"`", b"\\u0060")
)


@pytest.mark.parametrize("kind", [*DEARER_THAN_THEY_LOOK, "plain"])
def test_parallel_calls_overdraw_credit_by_one_call_at_most(rig: Rig, kind: str) -> None:
    watched = '{ name = "watched", dimension = "tokens", cap = 2000, per = "60s", enforce = false },'
    use_target(rig, CREDIT.replace('"$0"', f'"${15_000 * INPUT_PRICE / 1e12:.6f}", overdraft = true') + watched)
    call = DEARER_THAN_THEY_LOOK.get(kind) or PLAIN
    usage = {"prompt_tokens": 20_000 if kind in DEARER_THAN_THEY_LOOK else 20, "completion_tokens": 1}
    answer = dumps({"choices": [{"finish_reason": "stop"}], "usage": usage})
    rig.mock.script(*[Reply([answer[:1], answer[1:]], gap_s=0.5)] * 4)
    with ThreadPoolExecutor(4) as callers:
        statuses = callers.map(lambda _: rig.send(call).status, range(4))
    assert sorted(statuses) == ([200, 402, 402, 402] if kind in DEARER_THAN_THEY_LOOK else [200] * 4)


def test_what_is_reserved_for_a_search_fits_into_a_typed_limit(rig: Rig) -> None:
    rate = '{ name = "rate", dimension = "input_tokens", cap = 100_000, per = "60s", estimate = "reserve" },'
    use_target(rig, CREDIT.replace('"$0"', '"$9", overdraft = true') + rate)
    rig.served(DEARER_THAN_THEY_LOOK["search"])


def sound(head: bytes, size: int) -> Request:
    part = b'--b\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n'
    body = part % (b"model", b"media") + part % (b"file", head.ljust(size, b"x")) + b"--b--\r\n"
    return Request("/own/v1/audio/transcriptions", body, {"content-type": "multipart/form-data; boundary=b"})


SPEECH = Request("/own/v1/audio/speech", dumps({"model": "media", "input": "語" * 900, "instructions": "Slowly"}))
IMAGES = Request("/own/v1/images/generations", dumps({"model": "media", "prompt": "A cat", "n": 3}))
WAVE = b"RIFF....WAVEfmt " + struct.pack("<IHHII", 16, 1, 1, 16_000, 32_000)


@pytest.mark.parametrize(
    ("call", "prices", "usd"),
    [
        (SPEECH, 'extra = { characters = "15" }', 0.0135),
        (SPEECH, 'output_tokens = "12"', 0.015),
        (IMAGES, 'extra = { images = "40000" }', 0.12),
        (sound(WAVE, 100 * 32_000), 'extra = { seconds = "100" }', 0.01),
        (sound(b"ID3", 100 * 12_000), 'extra = { seconds = "100" }', 0.01),
    ],
    ids=["characters", "audio tokens", "images", "wave", "compressed"],
)
def test_media_without_a_usage_are_estimated_from_the_request(rig: Rig, call: Request, prices: str, usd: float) -> None:
    settled, estimated = ledger_after(rig, call, prices, {})
    assert settled == 0
    assert estimated == pytest.approx(usd * 1e12, rel=0.02)


def test_a_price_for_requests_needs_no_usage(rig: Rig) -> None:
    assert ledger_after(rig, IMAGES, 'requests = "40000"', {}) == (40_000_000_000, 0)


def test_a_told_use_is_not_replaced_by_a_guess(rig: Rig) -> None:
    prices = 'extra = { credits = "10000" }, estimated = true'
    assert ledger_after(rig, IMAGES, prices, {"usage": {"credits": 5}}) == (0, 50_000_000_000)


def test_a_number_in_a_usage_is_priced_by_its_key(rig: Rig) -> None:
    call = Request("/own/v1/rerank", dumps({"model": "media", "query": "cats", "documents": ["A cat"]}))
    answer = {"results": [], "meta": {"billed_units": {"search_units": 3}}}
    assert ledger_after(rig, call, 'extra = { search_units = "2000" }', answer) == (6_000_000_000, 0)


def ledger_after(rig: Rig, call: Request, prices: str, answer: object) -> tuple[int, int]:
    """What is settled and estimated for one call to the model `media`, which has these prices."""
    priority = 'priority = [{ name = "interactive", weight = 1 }]'
    own, tenant = unique("own"), unique("t")
    rig.weir.apply(target(own, more=f"prices.model.media = {{ {prices} }}\n{priority}"))
    config = routes(rig.mock.port, ({"prefix": "/own/v1", "target": own}, {}))
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / own, rig.weir, config).running())
    rig.mock.script(Reply([dumps(answer)], 200, JSON))
    rig.served(call.plus({"x-weir-tenant": tenant}))
    eventually(lambda: any(rig.weir.ledger(own, tenant=tenant)), "a booking", PATIENCE_S, every=0.01)
    return rig.weir.ledger(own, tenant=tenant)


@pytest.mark.parametrize(("limits", "allow", "status"), [(BUDGET, [], 403), (BUDGET, ["unbilled"], 200), ("", [], 200)])
def test_a_batch_does_not_go_round_a_budget(rig: Rig, limits: str, allow: list[str], status: int) -> None:
    use_target(rig, limits, allow=["POST batches", *allow])
    assert rig.send(Request("/own/v1/batches", dumps({"model": "chat"}))).status == status


def in_background(status: str, **more: object) -> Reply:
    return Reply([dumps({"id": "resp_1", "object": "response", "background": True, "status": status, **more})])


IN_BACKGROUND = Request("/own/v1/responses", dumps({"model": "chat", "input": "Hello", "background": True}))
DONE = in_background("completed", usage={"input_tokens": 100, "output_tokens": 7000})


@pytest.mark.parametrize(
    ("answers", "is_settled"),
    [
        ([DONE], True),
        ([in_background("queued"), Reply([b"busy"], 503), in_background("in_progress"), DONE], True),
        ([in_background("queued"), Reply([b"{}"], 404)], False),
    ],
)
def test_a_response_in_the_background_is_billed_for_its_usage(rig: Rig, answers: list[Reply], is_settled: bool) -> None:
    rig.use_own_gateway(({"prefix": "/own/v1", "allow": ["background"]}, {}))
    rig.mock.script(*answers)
    got = rig.served(IN_BACKGROUND.at("/own/v1/responses?include=bogus&api-version=1"))
    assert got.body == answers[0].chunks[0]
    if is_settled:
        rig.weir.expect_bill(100 * INPUT_PRICE + 7000 * OUTPUT_PRICE, tenant=rig.tenant)
    else:
        rig.gateway.expect_metric("running_calls", 0)
        assert rig.weir.estimated(rig.tenant) > 0
    fetches = [(it.method, it.target, it.headers["authorization"]) for it in rig.mock.received[1:]]
    assert fetches == [("GET", "/own/v1/responses/resp_1?api-version=1", f"Bearer {PROVIDER_KEY}")] * (len(answers) - 1)


def test_a_response_that_ends_in_an_outage_is_billed_after_it(rig: Rig) -> None:
    rig.use_own_gateway(({"prefix": "/own/v1", "allow": ["background"]}, {}))
    rig.mock.script(in_background("queued"))
    rig.mock.hold(DONE)
    rig.mock.script(*[DONE] * 9)
    rig.served(IN_BACKGROUND)
    first_poll = rig.mock.exchange(1)
    rig.weir.freeze(1)
    try:
        first_poll.finish()
        rig.mock.exchange(2)
    finally:
        rig.weir.thaw(1)
    rig.weir.expect_bill(100 * INPUT_PRICE + 7000 * OUTPUT_PRICE, tenant=rig.tenant)


@pytest.mark.slow
def test_a_response_past_the_bound_of_polled_ones_is_served_and_keeps_its_estimate(rig: Rig) -> None:
    own = rig.use_own_gateway(({"prefix": "/own/v1", "allow": ["background"]}, {}), access_log=False)
    usual, queued = rig.mock.answer, in_background("queued")
    # Answering 10,000 polls a second would leave the mock no time for the calls.
    stalled = Reply([b"{", b"}"], gap_s=3600)
    rig.mock.answer = lambda method, *_: queued if method == "POST" else stalled
    rig.stack.callback(setattr, rig.mock, "answer", usual)
    with ThreadPoolExecutor(8) as pool:
        assert {it.status for it in pool.map(rig.send, [IN_BACKGROUND] * 10_000)} == {200}
    assert "too many run at once" not in own.log()
    rig.served(IN_BACKGROUND)
    eventually(lambda: "too many run at once" in own.log(), "a warning", PATIENCE_S)
    own.expect_metric("running_calls", 10_000)
    assert rig.weir.estimated(rig.tenant) > 0


def test_a_provider_that_hangs_does_not_get_a_connection_for_each_poll(rig: Rig) -> None:
    rig.use_own_gateway(({"prefix": "/own/v1", "allow": ["background"]}, {}))
    usual, queued = rig.mock.answer, in_background("queued")
    rig.mock.answer = lambda method, *_: queued if method == "POST" else Reply([b"{", b"}"], gap_s=3600)
    rig.stack.callback(setattr, rig.mock, "answer", usual)

    def polls() -> int:
        return sum(it.method == "GET" for it in rig.mock.received)

    for _ in range(100):
        rig.served(IN_BACKGROUND)
    eventually(lambda: polls() >= 64, "the first polls", PATIENCE_S)
    # Each of the others would be polled within a second.
    time.sleep(2)
    assert polls() == 64


def test_a_drain_does_not_wait_for_a_response_in_the_background(rig: Rig) -> None:
    own = rig.use_own_gateway(({"prefix": "/own/v1", "allow": ["background"]}, {}))
    rig.mock.script(*[in_background("queued")] * 100)
    rig.served(IN_BACKGROUND)
    rig.mock.exchange(1)
    own.process.terminate()
    assert own.process.wait(PATIENCE_S) == 0
    assert rig.weir.estimated(rig.tenant) > 0


def test_credit_is_neither_spent_nor_denied_without_the_cluster(rig: Rig) -> None:
    use_target(rig, CREDIT)
    refused(rig.send(ask().at(OWN)), 402)
    rig.served(ask())
    rig.weir.freeze(1)
    try:
        refused(rig.send(ask().at(OWN)), 503)
        refused(rig.send(ask().at(OWN).plus({"x-weir-tenant": unique("t")})), 503)
        assert rig.served(ask()).headers["x-weir-ungated"] == "true"
    finally:
        rig.weir.thaw(1)
