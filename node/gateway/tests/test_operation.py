"""Probes, metrics, the log, reloading, renewing a provider's key, and stopping."""

import json
import signal
import subprocess
from pathlib import Path

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from answers import JSON, Reply, dumps
from caller import BROKEN, PATIENCE_S, ask, bearer, fetch, get, refused
from rig import PROVIDER_KEY, Rig, cluster, routes, target, unique, write_secret
from rig import gateway as new_gateway
from servers import WEIR, eventually, free_port


def test_the_probes_need_no_key_and_callers_get_no_metrics(rig: Rig) -> None:
    for port in (rig.gateway.port, rig.gateway.admin_port):
        assert [fetch(port, get(it)).status for it in ("/livez", "/readyz")] == [200, 200]
    assert b"weir_gateway_" not in rig.send(get("/metrics")).body
    assert fetch(rig.gateway.admin_port, rig.signed(ask())).status in (404, 405)


def test_metrics_and_the_log_tell_of_each_call(rig: Rig) -> None:
    gateway = rig.use_own_gateway(log={"format": "json"})
    call, sent = rig.hold(ask("anthropic stream"))
    gateway.expect_metric("running_calls", 1)
    sent.finish()
    assert call.answer().status == 200
    reason = rig.send(ask(model="unpriced")).headers["x-weir-reason"]

    gateway.expect_metric("requests_total", 1, tenant=rig.tenant, model="chat", upstream="anthropic", status="200")
    gateway.expect_metric("requests_total", 1, status="400", reason=reason)
    gateway.expect_metric("running_calls", 0)
    assert gateway.metric("upstream_seconds_count", upstream="anthropic") == 1
    assert gateway.metric("wait_seconds_count") >= 1
    assert [gateway.metric(it) for it in ("ready", "build_info", "ungated_calls_total")] == [1, 1, 0]

    def lines() -> list[str]:
        return [it for it in gateway.log().splitlines(keepends=True) if rig.tenant in it and it.endswith("\n")]

    eventually(lambda: len(lines()) >= 2, "both calls are logged", PATIENCE_S)
    [entry] = [json.loads(it) for it in lines() if "anthropic" in it]
    fields = entry.get("fields", entry)
    assert (fields["model"], fields["upstream"], int(fields["status"])) == ("chat", "anthropic", 200)
    assert fields["key"]


def test_a_callers_text_forges_no_metric_and_no_line_of_the_log(rig: Rig) -> None:
    gateway = rig.use_own_gateway(log={"format": "text"})
    rig.send(ask(model='own-"} 1\nweir_gateway_shed_total 7\n'))
    rig.served(ask(model='own-"\\'))
    gateway.expect_metric("requests_total", 2)
    eventually(lambda: rig.tenant in gateway.log(), "a call is logged", PATIENCE_S)
    assert "\nweir_gateway_shed_total 7" not in gateway.metrics() + gateway.log()
    families = text_string_to_metric_families(gateway.metrics())  # type: ignore[no-untyped-call]
    assert {sample.labels.get("model") for it in families for sample in it.samples} & {'own-"\\', "other"}


def test_a_reload_takes_a_right_file_and_changes_nothing_for_a_wrong_one(rig: Rig) -> None:
    gateway = rig.use_own_gateway()
    call, sent = rig.hold(ask("anthropic stream"), after_steps=2)
    added = ask().at("/added/v1/chat/completions")
    gateway.config |= routes(rig.mock.port, ({"prefix": "/added/v1"}, {}))
    gateway.write()
    right = gateway.file.read_text()

    gateway.file.write_text(right + 'key_fiel = "provider.key"\n')
    gateway.reload()
    gateway.expect_metric("config_reload_ok", 0)
    eventually(lambda: "key_fiel" in gateway.log(), "the mistake is logged", PATIENCE_S)
    assert f"line {len(right.splitlines()) + 1}" in gateway.log()
    assert rig.send(added).status in (403, 404)
    rig.served(ask())

    gateway.file.write_text(right)
    gateway.reload()
    gateway.expect_metric("config_reload_ok", 1)
    rig.served(added)
    sent.finish()
    assert call.answer().body == sent.sent
    rig.expect_exact_bill()


@pytest.mark.parametrize(
    ("right", "wrong", "key"),
    [
        ("threads = 1", 'wait_max = "soon"', "wait_max"),
        ('api = "gemini"', 'api = "gemeni"', "api"),
        ('upstreams = ["azure"]', 'upstreams = ["azur"]', "upstreams"),
        ('key_file = "provider.key"', f'key = "{PROVIDER_KEY}"', "key"),
        ('key_file = "provider.key"', 'key_file = "missing.key"', "key_file"),
    ],
    ids=lambda it: it.partition(" ")[0],
)
def test_a_wrong_file_is_refused_with_its_line_and_key(rig: Rig, right: str, wrong: str, key: str) -> None:
    text, file = rig.gateway.file.read_text(), rig.gateway.file.with_name("wrong.toml")
    file.write_text(text.replace(right, wrong, 1))
    command = [WEIR, "gateway", "--config", str(file)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_S)
    assert done.returncode == 2
    assert f"line {text[: text.index(right)].count(chr(10)) + 1}" in done.stderr
    assert key in done.stderr
    assert PROVIDER_KEY not in done.stderr + done.stdout


def test_a_providers_key_is_renewed_without_a_signal(rig: Rig) -> None:
    gateway, renewed = rig.use_own_gateway(), "sk-renewed-40d1c9b7e6a2"
    rig.mock.hold(Reply([dumps({"error": {"message": f"Wrong: {PROVIDER_KEY}"}})], 400, JSON))
    earlier = rig.open(ask(model=unique("own")))
    sent = rig.mock.exchange()
    write_secret(gateway.directory / "provider.key", renewed)

    def is_renewed() -> bool:
        rig.served(ask())
        return rig.mock.received[-1].headers["authorization"] == f"Bearer {renewed}"

    eventually(is_renewed, "the new key is sent", 5, every=0.2)
    sent.finish()
    assert PROVIDER_KEY.encode() not in earlier.answer().body
    rig.expect_exact_bill()


def test_a_draining_gateway_refuses_waiting_calls_and_lets_running_ones_end(rig: Rig) -> None:
    gateway = rig.use_own_gateway(drain_after="2s")
    running, sent = rig.hold(ask("anthropic stream", "solo"), after_steps=2)
    waiting = rig.queue(ask("anthropic", "solo"))
    gateway.process.send_signal(signal.SIGTERM)

    eventually(lambda: not gateway.is_ready(), "the probe fails", PATIENCE_S, every=0.005)
    rig.served(ask())
    refused(waiting.answer(), 503, "anthropic")
    assert fetch(gateway.admin_port, get("/livez")).status == 200
    sent.finish()
    assert running.answer().body == sent.sent
    assert gateway.process.wait(PATIENCE_S) == 0
    rig.expect_exact_bill()


def test_a_stream_that_outlasts_the_drain_is_aborted_and_billed(rig: Rig) -> None:
    gateway = rig.use_own_gateway(drain_after="0s", drain_max="1s")
    call, _ = rig.hold(ask("openai stream"), after_steps=3)
    assert call.read(1)
    gateway.process.send_signal(signal.SIGTERM)
    with pytest.raises(BROKEN):
        call.answer()
    gateway.process.wait(PATIENCE_S)
    assert rig.weir.estimated(rig.tenant) > 0


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["open", "closed"])
def test_a_known_key_outlasts_an_outage_and_the_mode_decides(rig: Rig, mode: str) -> None:
    gateway = rig.use_own_gateway(cluster={"mode": mode}, wait_max="8s")
    unseen = rig.weir.key(unique("key"), "--tenants", "t-*")
    rig.served(ask())
    rig.expect_exact_bill()
    rig.weir.freeze(1)
    try:
        refused(rig.send(ask().plus(bearer(unseen))), 503)
        answers = [rig.send(ask()), rig.send(ask("openai stream"))]
    finally:
        rig.weir.thaw(1)
    assert [it.status for it in answers] == [200 if mode == "open" else 503] * 2
    assert gateway.metric("ungated_calls_total") == (2 if mode == "open" else 0)
    rig.expect_exact_bill()


@pytest.mark.slow
@pytest.mark.parametrize("signals", [1, 2])
def test_a_drain_waits_for_the_cluster_and_logs_what_it_gives_up(rig: Rig, signals: int) -> None:
    gateway = rig.use_own_gateway(cluster={"mode": "open"}, drain_after="0s", wait_max="8s", log={"format": "json"})
    rig.served(ask())
    rig.expect_exact_bill()
    rig.weir.freeze(1)
    try:
        # One more than the log repeats of the same line.
        for _ in range(11):
            rig.served(ask())
        gateway.process.send_signal(signal.SIGTERM)
        eventually(lambda: "keeps trying" in gateway.log(), "the gateway waits for the cluster")
        if signals == 1:
            with pytest.raises(subprocess.TimeoutExpired):
                gateway.process.wait(5)
        else:
            gateway.process.send_signal(signal.SIGTERM)
            gateway.process.wait(PATIENCE_S)
    finally:
        rig.weir.thaw(1)
    assert gateway.process.wait(PATIENCE_S) == 0
    given_up = [json.loads(it) for it in gateway.log().splitlines() if "was not reported" in it]
    if signals == 1:
        assert given_up == []
        rig.expect_exact_bill()
    else:
        assert [it["number"] for it in given_up] == list(range(1, 12))
        call = given_up[0]
        assert (call["target_name"], call["tenant"], call["model"]) == ("llm", rig.tenant, "chat")
        assert json.loads(call["usage"])["completion_tokens"] > 0


def test_a_limit_for_members_that_no_call_can_name_is_told(rig: Rig) -> None:
    name, file = unique("members"), rig.directory / "members.toml"
    limit = 'name = "member", each = "seat", dimension = "requests", kind = "fixed", per = "year", cap = 1'
    file.write_text(target(name, f"{{ {limit}, queue_max = 0 }},", 'priority = [{ name = "interactive", weight = 1 }]'))
    rig.weir.text_of("apply", "-f", str(file), "--yes")
    config = routes(rig.mock.port)
    listed = config["route"]
    assert isinstance(listed, list)
    gateway = rig.use_own_gateway(route=[it | {"target": name} for it in listed])
    warning = "neither sets nor accepts that label"

    command = [WEIR, "gateway", "--config", str(gateway.file), "--check"]
    checked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert warning in checked.stderr
    assert "the cluster agrees" not in checked.stdout
    rig.served(ask())
    assert warning in gateway.log()
    assert 'The call has no label "seat"' in json.loads(rig.send(ask()).body)["error"]["message"]


def test_a_feature_level_that_is_too_low_is_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEIR__CLUSTER__FEATURE_LEVEL_MAX", "4")
    with (
        cluster(tmp_path / "cluster", target("llm")) as weir,
        new_gateway(tmp_path / "gateway", weir, routes(free_port())).running() as gateway,
    ):
        assert weir.ctl("status")["feature_level"] == 4
        eventually(lambda: "below feature level 5" in gateway.log(), "the warning", PATIENCE_S, every=0.01)


def test_a_call_that_ends_while_the_gateways_token_is_refused_is_billed_with_the_next(rig: Rig) -> None:
    file, token = rig.directory / "own.token", (rig.weir.directory / "gateway.token").read_text()
    write_secret(file, token)
    gateway = rig.use_own_gateway(cluster={"token_file": str(file)})
    call, sent = rig.hold(ask())
    write_secret(file, "revoked")
    other = ask(model="unpriced").plus({"x-weir-tenant": "t-other"})
    eventually(lambda: rig.send(other).status >= 500, "the token is refused", PATIENCE_S, every=0.05)
    sent.finish()
    assert call.answer().status == 200
    gateway.expect_metric("running_calls", 0)

    write_secret(file, token)
    rig.expect_exact_bill()
