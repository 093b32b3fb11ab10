"""What only Envoy's example does."""

import signal
import threading
import time
from pathlib import Path

import pytest

from conftest import Start
from rig import EXAMPLES, Cluster, Provider, until

FAILED_OPEN = "cluster.provider.ratelimit.failure_mode_allowed"
NO_WAIT = {'wait_ms, descriptor_value: "2000"': 'wait_ms, descriptor_value: "0"'}
ROUTER = "                  - name: router\n"
# A filter after Weir's that refuses every call.
FAULT = """\
                  - name: fault
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault
                      abort: { http_status: 429, percentage: { numerator: 100 } }
"""


def test_the_end_of_a_call_corrects_its_charge_and_frees_its_slot(start: Start, cluster: Cluster) -> None:
    target = cluster.target('kind = "slots", cap = 1, ttl = "5m"')
    envoy = start("envoy", target)
    for calls in (1, 2):
        assert envoy.call().status == 200
        until(lambda calls=calls: cluster.used(target)["tokens"] == 42 * calls)  # type: ignore[misc]
    until(lambda: envoy.stat("cluster.weir.membership_healthy") == 3)


def test_the_usage_is_read_although_the_type_has_a_charset(start: Start, cluster: Cluster) -> None:
    target = cluster.target()
    assert start("envoy", target).call(path="/charset").status == 200
    until(lambda: cluster.used(target)["tokens"] == 42)


@pytest.mark.parametrize(
    ("host", "path", "price"),
    [
        ("api.openai.com", "/v1/responses?a=/decisions", "0.000042"),
        ("eu.api.openai.com", "/v1/responses", "0.000084"),
        ("api.openai.com", "/v1/decisions?a=b", "0.000126"),
    ],
)
def test_a_call_has_the_prices_of_the_endpoint_that_it_was_sent_to(
    start: Start, cluster: Cluster, host: str, path: str, price: str
) -> None:
    rows = '{ service_tier = "regional", tokens = "2" }, { service_tier = "decisions", tokens = "3" }'
    target = cluster.target(keys=f'prices.model."*" = {{ tokens = "1", when = [{rows}] }}')
    # This changes only the header. The call still goes to the provider on loopback.
    envoy = start("envoy", target, {"cluster: provider,": f"cluster: provider, host_rewrite_literal: {host},"})
    assert envoy.call({"host": "us.api.openai.com"}, path).status == 200
    [row] = until(lambda: cluster.ctl("ledger", target)["rows"])
    assert (row["settled_usd"], row["estimated_usd"]) == (price, "0.00")


def test_a_call_that_envoy_cuts_off_keeps_its_estimate(start: Start, cluster: Cluster, provider: Provider) -> None:
    target, is_over = cluster.target('kind = "slots", cap = 1, ttl = "5m"', 'estimate = "reserve"'), threading.Event()
    envoy = start("envoy", target, {"stream_idle_timeout: 600s": "stream_idle_timeout: 1s"})
    provider.on_call = is_over.wait
    assert envoy.call().status == 504
    is_over.set()
    # This call needs the slot, so the end of the first has arrived.
    assert envoy.call().status == 200
    assert until(lambda: (used := cluster.used(target)["tokens"]) % 4000 == 42 and used) == 4042


def test_a_refused_call_costs_the_nodes_one_request_and_a_flood_none(start: Start, cluster: Cluster) -> None:
    target = cluster.target('kind = "slots", cap = 1, ttl = "5m"')
    few = {"max_tokens: 1000, tokens_per_fill: 1000, fill_interval: 1s": "max_tokens: 6, fill_interval: 3600s"}
    envoy = start("envoy", target, few)
    assert [envoy.call({"x-tenant": "a" * 200}).status for _ in range(5)] == [400] * 5
    assert envoy.call().status == 200
    flood = [envoy.call() for _ in range(5)]
    assert {(it.status, it.headers["retry-after"]) for it in flood} == {(503, "1")}
    until(lambda: cluster.used(target)["tokens"] == 42)
    assert envoy.stat("cluster.weir.upstream_rq_total") == 5 + 2


def test_a_refused_call_that_is_sent_all_the_same_is_charged(start: Start, cluster: Cluster) -> None:
    target, deny = cluster.target('cap = 1, per = "1h"'), "failure_mode_deny: false"
    shadow = deny + "\n                      filter_enforced: { default_value: { numerator: 0 } }"
    envoy = start("envoy", target, {deny: shadow, **NO_WAIT})
    assert [envoy.call().status for _ in range(2)] == [200, 200]
    until(lambda: cluster.used(target) == {"requests": 2, "tokens": 84})


def test_a_user_gets_neither_compression_nor_retries(start: Start, cluster: Cluster, provider: Provider) -> None:
    retries = {"x-envoy-retry-on": "retriable-status-codes", "x-envoy-retriable-status-codes": "429"}
    headers = {"accept-encoding": "gzip", "x-forwarded-for": "127.0.0.1", **retries}
    assert start("envoy", cluster.target()).call(headers, "/throttled").status == 429
    assert [call.get("accept-encoding") for call in provider.calls] == [None]


def test_a_providers_429_holds_the_target(start: Start, cluster: Cluster) -> None:
    target = cluster.target()
    envoy = start("envoy", target)
    assert envoy.call(path="/throttled").status == 429
    refusal = until(lambda: (it := envoy.call()).status == 429 and it)
    assert refusal
    assert 30 < int(refusal.headers["retry-after"]) <= 60


def test_a_call_that_envoy_does_not_send_is_refunded(start: Start, cluster: Cluster) -> None:
    target, released = cluster.target(), cluster.outcomes("envoy", "released")
    assert start("envoy", target, {ROUTER: FAULT + ROUTER}).call().status == 429
    until(lambda: cluster.outcomes("envoy", "released") > released and cluster.used(target)["requests"] == 0)


def test_a_start_after_the_timeout_is_refused_in_time_and_refunded(
    start: Start, cluster: Cluster, provider: Provider
) -> None:
    target = cluster.target('cap = 1, per = "2s"', 'horizon = "1s"')
    envoy = start("envoy", target, {**NO_WAIT, "timeout: 5s": "timeout: 0.8s"})
    # In each period, the next start comes within the horizon first, and within the timeout 0.4 s later.
    # Envoy passes on only a refusal that came in time.
    until(lambda: b"before its proxy stops waiting" in envoy.call().body)
    until(lambda: cluster.used(target)["tokens"] == 42 * len(provider.calls))


def test_a_peek_charges_only_what_the_call_has_used(start: Start, cluster: Cluster) -> None:
    target = cluster.target()
    free = {'descriptor_value: "1"': 'descriptor_value: "0"', '"4000"': '"0"', **NO_WAIT}
    assert start("envoy", target, free).call().status == 200
    until(lambda: cluster.used(target) == {"requests": 0, "tokens": 42})


def test_hits_addend_is_the_cost(start: Start, cluster: Cluster) -> None:
    target, before = cluster.target(), "                  # Tells the end of a call."
    hits = """\
                        - actions: [{ generic_key: { descriptor_key: cost, descriptor_value: requests } }]
                          hits_addend: { format: "%REQ(x-calls)%" }
"""
    envoy = start("envoy", target, {"descriptor_key: cost.requests": "descriptor_key: label.a", before: hits + before})
    assert envoy.call({"x-calls": "7"}).status == 200
    until(lambda: cluster.used(target) == {"requests": 7, "tokens": 42})
    assert envoy.call({"x-calls": "1001"}).status == 422


def test_a_wrong_configuration_is_refused_logged_and_counted(start: Start, own_cluster: Cluster) -> None:
    cluster, target = own_cluster, own_cluster.target()
    mistakes = {
        "did you mean tenant?": (target, {"descriptor_key: tenant": "descriptor_key: tennant"}),
        "domain must be": (target, {"domain: weir": "domain: edge"}),
        "no/such": ("no/such", {}),
    }
    for said, (name, edits) in mistakes.items():
        assert said in start("envoy", name, edits, cluster).call().problem["detail"]
    assert cluster.outcomes("envoy", "invalid") == 3
    until(lambda: "did you mean tenant?" in cluster.log())


def test_a_call_that_failed_open_is_charged(start: Start, own_cluster: Cluster, provider: Provider) -> None:
    cluster, target = own_cluster, own_cluster.target()
    envoy = start("envoy", target, {**NO_WAIT, "timeout: 5s": "timeout: 2s"}, cluster)
    provider.on_call = lambda: cluster.signal(signal.SIGCONT)
    cluster.signal(signal.SIGSTOP)
    assert envoy.call().status == 200
    assert envoy.stat(FAILED_OPEN) == 1
    until(lambda: cluster.used(target) == {"requests": 1, "tokens": 42})


def test_without_a_quorum_calls_are_refused_until_it_is_an_outage(start: Start, own_cluster: Cluster) -> None:
    cluster, target = own_cluster, own_cluster.target()
    envoy = start("envoy", target, {**NO_WAIT, "timeout: 5s": "timeout: 2s"}, cluster)
    cluster.kill(2, 3)
    since = time.monotonic()
    first = envoy.call()
    assert (first.status, first.problem["reason"]) == (503, "NO_QUORUM")
    until(lambda: envoy.call().status == 200)
    assert time.monotonic() - since > 3
    assert envoy.stat(FAILED_OPEN) == 0
    cluster.start(2, 3)
    until(lambda: cluster.used(target) == {"requests": 1, "tokens": 42})


def test_a_peek_in_a_long_outage_is_charged_afterwards(start: Start, own_cluster: Cluster) -> None:
    cluster, target = own_cluster, own_cluster.target()
    free = {'descriptor_value: "1"': 'descriptor_value: "0"', '"4000"': '"0"', **NO_WAIT}
    envoy = start("envoy", target, free, cluster)
    cluster.kill(2, 3)
    until(lambda: envoy.call().status == 200)
    until(lambda: sum(cluster.series("weir_ungated_calls_unreported").values()) == 1)
    cluster.start(2, 3)
    until(lambda: cluster.used(target) == {"requests": 0, "tokens": 42})


def test_calls_are_gated_over_tls(start: Start, tmp_path: Path) -> None:
    (directory := tmp_path / "cluster").mkdir()
    with Cluster(directory, has_tls=True) as cluster:
        cluster.ctl("apply", "--yes", "--file", str(EXAMPLES / "policy.toml"))
        envoy = start("envoy", "demo/chat", on=cluster)
        assert envoy.call().status == 200
        assert envoy.stat(FAILED_OPEN) == 0
        until(lambda: cluster.used("demo/chat") == {"requests per minute": 1, "tokens per minute": 42})
        until(lambda: envoy.stat("cluster.weir.membership_healthy") == 3)

        # What the guide warns of, and its remedy.
        default = {"tls_params:": "# tls_params:"}
        envoy = start("envoy", "demo/chat", default, cluster)
        assert (envoy.call().status, envoy.stat(FAILED_OPEN)) == (200, 1)
        closed = {"failure_mode_deny: false": "failure_mode_deny: true"}
        assert start("envoy", "demo/chat", default | closed, cluster).call().status == 500
