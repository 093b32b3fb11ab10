"""The cluster chooses a call's upstream, and the gateway tries another after a failure."""

import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from answers import EVENTS, JSON, Reply, dumps, event
from caller import BROKEN, PATIENCE_S, Request, ask, get, refused
from rig import Cluster, Gateway, Rig, Table, gateway, target, unique, write_secret
from servers import WEIR, eventually, free_port
from upstream import Mock

PRIORITIES = 'priority = [{ name = "interactive", weight = 1 }, { name = "batch", weight = 1 }]'
# Their names are also the first segments of their paths at the mock.
UPSTREAMS = """
[[target.upstream]]
name = "main"
[[target.upstream]]
name = "twin"
[[target.upstream]]
name = "dead"
[[target.upstream]]
name = "dead-2"
[[target.upstream]]
name = "dead-3"
[[target.upstream]]
name = "dead-4"
[[target.upstream]]
name = "spare"
spill_after = "1h"
only = { priority = "interactive" }
"""
ROUTES: dict[str, Table] = {
    "pair": {"upstreams": ["main", "spare"]},
    "dying": {"upstreams": ["dead", "spare"]},
    "deserted": {"upstreams": ["dead", "dead-2", "dead-3", "spare"]},
    "twins": {"upstreams": ["main", "twin"], "stateful": ["main", "twin"]},
    "mixed": {"upstreams": ["dead-4", "main"]},
    "odd": {"upstreams": ["stranger", "main"]},
    "undone": {"upstreams": ["main"], "target": "undone"},
    "changing": {"upstreams": ["main", "twin"], "stateful": ["twin"], "target": "changing"},
}


def tables(mock: Mock) -> Table:
    ports = dict.fromkeys(("main", "twin", "spare", "stranger"), mock.port)
    ports |= dict.fromkeys(("dead", "dead-2", "dead-3", "dead-4"), free_port())
    return {
        "route": [{"prefix": f"/{name}/v1", "api": "openai", "target": "routed", **it} for name, it in ROUTES.items()],
        "upstream": [
            {"name": name, "url": f"http://127.0.0.1:{port}/{name}/v1", "key_file": "provider.key"}
            | ({"models": ["own-alias"]} if name == "dead-4" else {})
            for name, port in ports.items()
        ],
    }


@pytest.fixture(scope="module")
def router(home: Path, weir: Cluster, mock: Mock) -> Iterator[Gateway]:
    weir.apply("".join(target(it, more=PRIORITIES) + UPSTREAMS for it in ("routed", "undone", "changing")))
    with gateway(home / "router", weir, tables(mock)).running() as it:
        yield it


@pytest.fixture(autouse=True)
def through_router(rig: Rig, router: Gateway) -> None:
    rig.gateway = router


def call(route: str, kind: str = "openai", model: str = "", prompt: str = "Hello") -> Request:
    """By default for a model of its own, which has its own circuit breakers."""
    request = ask(kind, model or unique("own"), prompt)
    return request.at(request.target.replace("/openai/", f"/{route}/"))


def signed(model: str) -> Request:
    """The second turn of `call("pair", model=model)`, which sends reasoning back."""
    thought = {"role": "assistant", "content": [{"type": "thinking", "signature": "c2ln"}]}
    request = ask("openai", model, messages=[{"role": "user", "content": "Hello"}, thought])
    return request.at("/pair/v1/chat/completions")


def error(status: int, message: str = "The mock will not.") -> Reply:
    return Reply([dumps({"error": {"message": message}})], status, JSON)


def visited(rig: Rig) -> list[str]:
    return [it.target.split("/")[1] for it in rig.mock.received]


def upstream_of(rig: Rig, request: Request) -> str:
    return rig.served(request).headers["x-weir-upstream"]


@pytest.mark.parametrize("status", [400, 401, 403, 404, 408, 422, 429, 500, 502, 503])
def test_a_failed_call_goes_to_another_upstream_and_is_billed_once(rig: Rig, status: int) -> None:
    rig.mock.script(error(status))
    assert upstream_of(rig, call("pair")) == "spare"
    assert visited(rig) == ["main", "spare"]
    rig.weir.expect_bill(rig.mock.invoice, "routed", tenant=rig.tenant)


@pytest.mark.parametrize("status", [400, 402, 429])
def test_a_refusal_of_the_gateways_bill_does_not_tell_the_caller_to_pay(rig: Rig, status: int) -> None:
    # Such a refusal holds the calls of its target, so this one has a target of its own.
    name = unique("unpaid")
    rig.weir.apply(target(name, more=PRIORITIES))
    rig.use_own_gateway(({"prefix": "/unpaid/v1", "target": name}, {}))
    rig.mock.script(error(status, "Your credit balance is too low. Please purchase credits."))
    answer = rig.send(ask().at("/unpaid/v1/chat/completions"))
    message = refused(answer, 429)
    assert "Your budget is not at fault" in message
    assert "purchase" not in message
    assert answer.headers["x-weir-reason"] == "upstream_refused_account"
    assert answer.headers["x-should-retry"] == "false"


def test_a_call_whose_connection_breaks_before_the_answer_goes_to_another(rig: Rig) -> None:
    caller, sent = rig.hold(call("pair"))
    sent.break_off()
    assert caller.answer().headers["x-weir-upstream"] == "spare"
    rig.weir.expect_bill(rig.mock.exchange(1).reply.pico_usd, "routed", tenant=rig.tenant)


def test_a_call_that_no_other_upstream_takes_gets_the_error_of_its_own(rig: Rig) -> None:
    rig.mock.script(error(500))
    assert rig.send(call("pair").plus({"x-weir-priority": "batch"})).status == 500
    assert visited(rig) == ["main"]


def test_a_call_is_not_repeated_once_its_caller_has_seen_a_byte(rig: Rig) -> None:
    caller, sent = rig.hold(call("pair", "openai stream"), after_steps=3)
    assert caller.read(1)
    sent.break_off()
    with pytest.raises(BROKEN):
        caller.answer()
    assert visited(rig) == ["main"]


@pytest.mark.parametrize(("kind", "steps"), [("openai", 0), ("openai stream", 0), ("openai stream", 2)])
@pytest.mark.parametrize("setting", ["upstream_silence", "first_output_timeout"])
def test_a_call_without_output_goes_to_another_after_a_timeout(rig: Rig, setting: str, kind: str, steps: int) -> None:
    config = tables(rig.mock)
    (config.setdefault("limits", {}) if setting == "upstream_silence" else config["upstream"][0])[setting] = "2s"
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / "hasty", rig.weir, config).running())
    caller, _ = rig.hold(call("pair", kind), after_steps=steps)
    assert (caller.answer().status, visited(rig)) == (200, ["main", "spare"])
    rig.weir.expect_bill(rig.mock.exchange(1).reply.pico_usd, "routed", tenant=rig.tenant)
    # This gateway is killed at the test's end, and a release that it has not sent would leave a grant behind.
    eventually(lambda: rig.weir.grants("routed") == 0, "the call is released", PATIENCE_S, every=0.005)


@pytest.mark.parametrize("steps", [0, 2])
def test_a_silent_call_is_billed_once_although_the_cluster_is_slow_to_move_it(rig: Rig, steps: int) -> None:
    config = tables(rig.mock) | {"limits": {"upstream_silence": "1s"}}
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / "hasty", rig.weir, config).running())
    caller, sent = rig.hold(call("pair", "openai stream"), after_steps=steps)
    rig.weir.freeze(1)
    try:
        eventually(lambda: sent.is_abandoned, "the silence is over", PATIENCE_S, every=0.005)
    finally:
        rig.weir.thaw(1)
    assert (caller.answer().status, visited(rig)) == (200, ["main", "spare"])
    rig.weir.expect_bill(rig.mock.exchange(1).reply.pico_usd, "routed", tenant=rig.tenant)
    eventually(lambda: rig.weir.grants("routed") == 0, "the call is released", PATIENCE_S, every=0.005)


def test_a_stream_is_not_held_back_until_its_callers_timeout(rig: Rig) -> None:
    began = time.monotonic()
    caller, sent = rig.hold(call("pair", "openai stream").plus({"x-stainless-read-timeout": "2"}), after_steps=2)
    assert caller.read(1)
    assert time.monotonic() - began < 10
    sent.finish()
    assert (caller.answer().status, visited(rig)) == (200, ["main"])


def test_a_silent_call_that_no_other_upstream_takes_is_billed(rig: Rig) -> None:
    config = tables(rig.mock) | {"limits": {"upstream_silence": "1s"}}
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / "hasty", rig.weir, config).running())
    caller, _ = rig.hold(call("pair").plus({"x-weir-priority": "batch"}))
    assert (caller.answer().status, visited(rig)) == (504, ["main"])
    eventually(lambda: rig.weir.ledger("routed", tenant=rig.tenant)[1], "the call is billed", PATIENCE_S)


@pytest.mark.parametrize("status", [504, 524])
def test_a_call_is_not_repeated_after_a_proxys_timeout(rig: Rig, status: int) -> None:
    rig.mock.script(error(status))
    assert rig.send(call("pair")).status == status
    assert visited(rig) == ["main"]


def test_a_stream_whose_first_event_is_an_overload_goes_to_another(rig: Rig) -> None:
    rig.mock.script(Reply([event({"type": "error", "error": {"type": "overloaded_error"}})], 200, EVENTS))
    assert upstream_of(rig, call("pair", "openai stream")) == "spare"
    rig.weir.expect_bill(rig.mock.invoice, "routed", tenant=rig.tenant)


OVERLOAD = event({"type": "error", "error": {"type": "overloaded_error"}})


@pytest.mark.parametrize(
    ("kind", "status", "chunks"),
    [
        ("openai", 400, [dumps({"error": {"message": "Words that no list has"}})]),
        ("openai", 403, [dumps({"error": {"message": "Words that no list has"}})]),
        ("openai", 408, [b"{}"]),
        ("openai", 200, [b"\n ", dumps({"error": {"code": 502}})]),
        ("openai stream", 200, [event({"type": "message_start", "message": {"usage": {"input_tokens": 9}}}), OVERLOAD]),
    ],
)
def test_an_error_counts_once_another_upstream_has_served_its_call(
    rig: Rig, kind: str, status: int, chunks: list[bytes]
) -> None:
    request = call("pair", kind)
    for _ in range(6):
        rig.mock.script(Reply(chunks, status, EVENTS if "stream" in kind else JSON))
        assert upstream_of(rig, request) == "spare"
    assert upstream_of(rig, request) == "spare"
    assert visited(rig) == ["main", "spare"] * 6 + ["spare"]
    rig.weir.expect_bill(rig.mock.invoice, "routed", tenant=rig.tenant)


@pytest.mark.parametrize(("first", "second", "expected"), [(429, 400, 200), (500, 400, 500), (400, 500, 400)])
def test_a_fallbacks_error_does_not_hide_a_better_answer(rig: Rig, first: int, second: int, expected: int) -> None:
    rig.mock.script(error(first), error(second))
    assert rig.send(call("pair")).status == expected


def test_a_call_does_not_get_round_a_filter(rig: Rig) -> None:
    rig.mock.script(error(400, "Your input was flagged."))
    assert rig.send(call("pair")).status == 400
    assert visited(rig) == ["main"]


def test_the_list_of_models_fails_over_and_has_the_named_ones_too(rig: Rig) -> None:
    assert upstream_of(rig, get("/dying/v1/models")) == "spare"
    rig.mock.script(Reply([dumps({"data": [{"id": "own"}]})], 200, JSON))
    assert [it["id"] for it in rig.served(get("/mixed/v1/models")).json()["data"]] == ["own", "own-alias"]


def padded(document: Table, size: int) -> bytes:
    return dumps({**document, "id": "x" * (size - len(dumps({**document, "id": ""})))})


@pytest.mark.parametrize(("size", "served_by"), [(1023, "spare"), (1024, "main")])
def test_only_a_short_answer_is_checked_for_output(rig: Rig, size: int, served_by: str) -> None:
    rig.mock.script(Reply([padded({"choices": []}, size)], 200, JSON))
    assert upstream_of(rig, call("pair")) == served_by


@pytest.mark.parametrize(("kib", "visits"), [(200, ["main", "spare"]), (700, ["main"])])
def test_only_the_start_of_a_stream_is_held_back(rig: Rig, kib: int, visits: list[str]) -> None:
    comment = b":" + b"x" * 1021 + b"\n\n"
    rig.mock.script(Reply([comment * kib, OVERLOAD], 200, EVENTS))
    assert rig.send(call("pair", "openai stream")).status == 200
    assert visited(rig) == visits


@pytest.mark.parametrize(("size", "listed"), [(4 << 20, ["own", "own-alias"]), ((4 << 20) + 1, ["own-alias"])])
def test_a_list_of_models_is_bounded(rig: Rig, size: int, listed: list[str]) -> None:
    rig.mock.script(Reply([padded({"data": [{"id": "own"}]}, size)], 200, JSON))
    assert [it["id"] for it in rig.served(get("/mixed/v1/models")).json()["data"]] == listed


@pytest.mark.parametrize("count", [16, 17])
def test_the_check_tells_of_more_upstreams_than_a_call_lists(rig: Rig, tmp_path: Path, count: int) -> None:
    names, name = [f"u{it}" for it in range(count)], unique("wide")
    rig.weir.apply(target(name) + "".join(f'\n[[target.upstream]]\nname = "{it}"\n' for it in names))
    url = f"http://127.0.0.1:{rig.mock.port}/main/v1"
    config: Table = {
        "route": [{"prefix": "/v1", "api": "openai", "target": name, "upstreams": names}],
        "upstream": [{"name": it, "url": url, "key_file": "provider.key"} for it in names],
    }
    wide = gateway(tmp_path / "wide", rig.weir, config)
    wide.write()
    command = [WEIR, "gateway", "--config", str(wide.file), "--check"]
    checked = subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_S)
    is_over = count > 16
    assert (checked.returncode, "the first 16 upstreams" in checked.stdout) == (int(is_over), is_over), checked


def test_signed_reasoning_prefers_the_upstream_of_its_first_turn(rig: Rig) -> None:
    model = unique("own")
    rig.mock.script(error(500))
    assert upstream_of(rig, call("pair", model=model)) == "spare"
    rig.mock.script(error(500))
    assert upstream_of(rig, signed(model)) == "main"
    assert visited(rig) == ["main", "spare", "spare", "main"]


def test_signed_reasoning_of_an_unknown_conversation_finds_its_upstream(rig: Rig) -> None:
    invalid = error(400, "Invalid `signature` in `thinking` block")
    rig.mock.script(invalid)
    assert upstream_of(rig, signed(unique("own"))) == "spare"
    rig.mock.script(error(500), invalid)
    assert rig.send(signed(unique("own"))).status == 500


def test_a_dead_upstream_fails_no_call_and_soon_gets_none(rig: Rig) -> None:
    request = call("dying")
    assert {upstream_of(rig, request) for _ in range(15)} == {"spare"}
    # Five failures mark it down. A slow machine may also see a probe or two.
    assert 5 <= rig.gateway.metric("upstream_failures_total", upstream="dead") <= 8


def test_an_upstream_that_breaks_every_stream_after_its_first_output_is_marked_down(rig: Rig) -> None:
    def estimated() -> int:
        return rig.weir.ledger("routed", tenant=rig.tenant)[1]

    def break_one() -> None:
        before, (caller, sent) = estimated(), rig.hold(request, after_steps=3)
        assert caller.read(1)
        sent.break_off()
        with pytest.raises(BROKEN):
            caller.answer()
        eventually(lambda: estimated() > before, "what has arrived is billed")

    request = call("pair", "openai stream")
    for _ in range(5):
        break_one()
    assert upstream_of(rig, request) == "spare"


def test_the_errors_of_one_keys_tenants_do_not_mark_an_upstream_down_for_other_keys(rig: Rig) -> None:
    request, other_key = call("pair"), rig.weir.key(unique("other"), "--tenants", "t-*")
    for number in range(5):
        rig.mock.script(error(500))
        assert upstream_of(rig, request.plus({"x-weir-tenant": f"{rig.tenant}-{number}"})) == "spare"
    rig.service_key = other_key
    assert upstream_of(rig, request) == "main"


def test_refused_connections_use_up_no_sends(rig: Rig) -> None:
    assert upstream_of(rig, call("deserted")) == "spare"


@pytest.mark.parametrize(
    ("status", "fields"),
    [
        (403, {"message": "The security token included in the request is expired"}),
        (400, {"message": "No.", "details": [{"reason": "API_KEY_INVALID"}]}),
        (400, {"message": "This organization has been disabled."}),
        (404, {"code": "DeploymentNotFound"}),
    ],
)
def test_an_upstream_that_refuses_the_account_soon_gets_no_calls(rig: Rig, status: int, fields: Table) -> None:
    request = call("pair")
    for _ in range(5):
        rig.mock.script(Reply([dumps({"error": fields})], status, JSON))
        assert upstream_of(rig, request) == "spare"
    assert upstream_of(rig, request) == "spare"
    assert visited(rig) == ["main", "spare"] * 5 + ["spare"]


def test_an_upstream_that_hangs_fails_no_further_call_and_is_used_again_once_it_answers(rig: Rig) -> None:
    request = call("pair", "openai stream")
    began_s = time.monotonic()
    assert upstream_of(rig, request) == "main"
    overdue_after_s = max(3, 3 * (time.monotonic() - began_s))
    held = [rig.hold(request) for _ in range(3)]
    # Only time makes them overdue, and any call that asked whether they are would be answered.
    time.sleep(overdue_after_s)
    probe, _ = rig.hold(request)
    assert upstream_of(rig, request) == "spare"
    assert probe.answer().headers["x-weir-upstream"] == "spare"
    assert visited(rig) == ["main"] * 5 + ["spare"] * 2
    for caller, sent in held:
        sent.finish()
        assert caller.answer().status == 200
    assert upstream_of(rig, request) == "main"
    rig.weir.expect_bill(rig.mock.invoice - rig.mock.exchange(4).reply.pico_usd, "routed", tenant=rig.tenant)


def test_a_call_that_was_taken_from_a_slow_upstream_comes_back_if_the_other_fails(rig: Rig) -> None:
    request = call("pair", "openai stream")
    began_s = time.monotonic()
    assert upstream_of(rig, request) == "main"
    overdue_after_s = max(3, 3 * (time.monotonic() - began_s))
    held = [rig.hold(request) for _ in range(3)]
    time.sleep(overdue_after_s)
    probe, withdrawn = rig.hold(request)
    rig.mock.script(error(500))
    assert probe.answer().status == 200
    assert visited(rig) == ["main"] * 5 + ["spare", "main"]
    for caller, sent in held:
        sent.finish()
        assert caller.answer().status == 200
    rig.weir.expect_bill(rig.mock.invoice - withdrawn.reply.pico_usd, "routed", tenant=rig.tenant)


def test_a_callers_own_hang_ups_and_bad_requests_count_against_no_upstream(rig: Rig) -> None:
    request, config = call("pair", "openai stream"), tables(rig.mock)
    config["route"] = [it | {"read_to_end": False} for it in config["route"]]
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / "stopping", rig.weir, config).running())
    for _ in range(6):
        caller, _ = rig.hold(request)
        caller.hang_up()
        eventually(lambda: rig.weir.grants("routed") == 0, "the call is released", PATIENCE_S, every=0.005)
        rig.mock.script(error(400), error(400))
        assert rig.send(request).status == 400
        assert visited(rig) == ["main", "main", "spare"]
        rig.mock.reset()
    # The 400s are no successes, so six failures would have marked it down.
    assert upstream_of(rig, request) == "main"
    assert rig.weir.ledger("routed", tenant=rig.tenant)[1] > 0
    eventually(lambda: rig.weir.grants("routed") == 0, "the call is released", PATIENCE_S, every=0.005)


def test_a_session_stays_at_one_upstream_and_sessions_use_all(rig: Rig) -> None:
    def upstreams(session: int) -> set[str]:
        turns = (call("twins", model="chat", prompt=it).plus({"x-weir-session": str(session)}) for it in "ab")
        return {upstream_of(rig, it) for it in turns}

    rig.tenant = "t-talker"
    homes = [upstreams(it) for it in range(12)]
    assert {len(it) for it in homes} == {1}
    assert set().union(*homes) == {"main", "twin"}


def test_a_call_with_state_stays_at_its_tenants_upstream_even_if_that_fails(rig: Rig) -> None:
    model = unique("own")
    own = upstream_of(rig, call("twins", "responses", model))
    rig.mock.script(error(500))
    assert rig.send(call("twins", "responses", model, "Something else")).status == 500
    assert visited(rig) == [own, own]


def test_a_sealed_id_leads_to_its_upstream_and_calls_without_one_go_to_all(rig: Rig) -> None:
    own = gateway(rig.directory / "sealing", rig.weir, tables(rig.mock))
    write_secret(own.directory / "seal.key", "0123456789abcdef" * 2)
    rig.gateway, rig.tenant = rig.stack.enter_context(own.running()), "t-storer"
    answers = [rig.served(call("twins", "responses", "chat", str(it))) for it in range(12)]
    ids = {it.headers["x-weir-upstream"]: it.json()["id"] for it in answers}
    assert set(ids) == {"main", "twin"}
    for name, sealed in ids.items():
        assert upstream_of(rig, ask("responses", previous_response_id=sealed).at("/twins/v1/responses")) == name
    both = ask("responses", previous_response_id=ids["main"], conversation=ids["twin"]).at("/twins/v1/responses")
    assert "pin_responses" in refused(rig.send(both), 400)
    eventually(lambda: rig.weir.grants("routed") == 0, "the calls are released", PATIENCE_S, every=0.005)


def test_a_file_and_a_policy_that_disagree_draw_the_remedy(rig: Rig) -> None:
    remedy = '[[target.upstream]] with name = "stranger"'
    assert upstream_of(rig, call("odd")) == "main"
    assert remedy in refused(rig.send(call("odd", "responses")), 500)
    eventually(lambda: json.dumps(remedy)[1:-1] in rig.gateway.log(), "the log has the remedy", PATIENCE_S)
    command = [WEIR, "gateway", "--config", str(rig.gateway.file), "--check"]
    checked = subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_S)
    assert checked.returncode == 1
    [finding] = checked.stdout.splitlines()
    assert remedy in finding
    assert "no route lists" in checked.stderr


def test_no_call_fails_when_the_policy_loses_its_upstreams(rig: Rig) -> None:
    rig.served(call("undone"))
    rig.weir.apply(target("undone", more=PRIORITIES))
    rig.served(call("undone"))
    # Another test expects the policy as it was.
    rig.weir.apply(target("undone", more=PRIORITIES) + UPSTREAMS)


def test_a_call_that_does_not_fit_a_stale_policy_is_made_anew(rig: Rig) -> None:
    def put(priority: str, *upstreams: str) -> None:
        more = f'priority = [{{ name = "{priority}", weight = 1 }}]'
        tables = "".join(f'[[target.upstream]]\nname = "{it}"\n' for it in upstreams)
        rig.weir.apply(target("changing", more=more) + tables)

    # The usual key would name the priority itself.
    rig.service_key = rig.weir.key(unique("plain"), "--tenants", "t-*")
    rig.stack.callback(rig.weir.apply, target("changing", more=PRIORITIES) + UPSTREAMS)
    put("old", "main")
    rig.served(call("changing"))
    put("new", "main")
    rig.served(call("changing"))
    put("new", "main", "twin")
    assert upstream_of(rig, call("changing", "responses")) == "twin"
