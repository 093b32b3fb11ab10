"""`/v1/check` itself."""

import json

from rig import Answer, Cluster, fetch, until


def check(cluster: Cluster, target: str, **headers: str) -> Answer:
    named = {f"weir-{name.replace('_', '-')}": value for name, value in headers.items()}
    return fetch(cluster.ports[2], "/v1/check", {"weir-target": target, **named})


def test_a_repeated_id_keeps_its_place_and_is_charged_each_time(cluster: Cluster) -> None:
    target = cluster.target('cap = 2, per = "1h", burst = "1h"')
    assert [check(cluster, target, id="same").status for _ in range(2)] == [200, 200]
    places = [check(cluster, target, id=name).problem["place"] for name in ["same", "other", "same"]]
    assert places == [0, 1, 0]


def test_a_check_is_booked_at_once(cluster: Cluster) -> None:
    target = cluster.target(keys='prices.model."*" = { tokens = "1" }')
    assert check(cluster, target, tenant="acme", cost="tokens=2e6").status == 200
    until(lambda: "acme" in json.dumps(cluster.ctl("ledger", target)))
    assert cluster.used(target)["tokens"] == 2_000_000


def test_a_check_is_an_estimate_by_its_labels_whatever_host_its_user_names(cluster: Cluster) -> None:
    usual = 'prices.model.m = { tokens = "1", when = [{ service_tier = "regional", tokens = "3" }] }'
    target = cluster.target(keys=f'{usual}\nprices.model.m-eu = {{ tokens = "2" }}')
    for model in ("m", "m-eu"):
        named = {
            "weir-target": target,
            "weir-tenant": model,
            "weir-labels": f"model={model}",
            "weir-cost": "tokens=1e6",
        }
        assert fetch(cluster.ports[2], "/v1/check", {**named, "x-forwarded-host": "eu.api.openai.com"}).status == 200
    until(lambda: len(cluster.ctl("ledger", target)["rows"]) == 2)
    booked = {it["tenant"]: (it["settled_usd"], it["estimated_usd"]) for it in cluster.ctl("ledger", target)["rows"]}
    assert booked == {"m": ("0.00", "1.00"), "m-eu": ("0.00", "2.00")}


def test_a_check_keeps_its_slot(cluster: Cluster) -> None:
    target = cluster.target('kind = "slots", cap = 1, ttl = "5m"')
    assert check(cluster, target).status == 200
    assert check(cluster, target, id="next", wait_ms="300").status == 429
    until(lambda: "has its slots for a whole ttl" in cluster.log())


def test_a_page_cannot_check(cluster: Cluster) -> None:
    target, port = cluster.target(), cluster.ports[1]
    plain = fetch(port, f"/v1/check?weir-target={target}", {"origin": "https://example.com"})
    assert (plain.status, plain.headers["access-control-allow-origin"]) == (400, None)
    assert fetch(port, "/v1/check", {"weir-target": target, "host": "example.com"}).status == 403


def test_a_users_content_type_and_timeout_mean_nothing(cluster: Cluster) -> None:
    headers = {"weir-target": "missing", "content-type": "application/grpc", "grpc-timeout": "1n"}
    assert fetch(cluster.ports[1], "/v1/check", headers).problem["reason"] == "TARGET_UNKNOWN"
