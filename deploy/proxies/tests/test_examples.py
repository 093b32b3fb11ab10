"""What holds for all four examples."""

import pytest

from conftest import Start
from rig import FILES, Cluster, Headers, Provider, fetch, until

TWO_EACH = 'each = "tenant", cap = 2, per = "1h"'
TOKEN_LINES = {
    "envoy": ("# initial_metadata", "initial_metadata", "TOKEN"),
    "nginx": ("# proxy_set_header Weir-Auth", "proxy_set_header Weir-Auth", "TOKEN"),
    "caddy": ("# header_up Weir-Auth", "header_up Weir-Auth", "{env.WEIR_TOKEN}"),
    "traefik": ("# Weir-Auth", "Weir-Auth", "TOKEN"),
}
# Headers with which a spent tenant must get no further call through.
ODD_HEADERS: list[Headers] = [
    {"weir-tenant": "other"},
    {"weir-cost": "tokens=1", "weir-target": "other", "weir-refuse-with": "403"},
    {"connection": "weir-tenant, weir-cost, weir-target"},
    {"content-type": "application/grpc"},
    {"grpc-timeout": "1n"},
    {"connection": "upgrade", "upgrade": "websocket"},
    {"x-envoy-upstream-rq-timeout-ms": "1"},
    {"cookie": "a" * 7000, "x-other": "a" * 7000},
]


@pytest.mark.parametrize("name", FILES)
def test_a_tenant_gets_its_cap_and_then_weirs_refusal(
    name: str, start: Start, cluster: Cluster, provider: Provider
) -> None:
    proxy = start(name, cluster.target(TWO_EACH))
    from_browser = {"origin": "https://app.example.com", "sec-fetch-site": "cross-site", "host": "api.example.com"}
    assert proxy.call(from_browser, "/v1/chat?stream=false", b"x" * 5000).status == 200
    assert proxy.call({"connection": "upgrade", "upgrade": "h2c"}).status == 200

    refusal = proxy.call(path="/page.html", body=b"{}")
    assert (refusal.status, refusal.problem["reason"], refusal.problem["limit"]) == (429, "DEADLINE", "requests")
    assert 3000 < int(refusal.headers["retry-after"]) < 4000
    assert refusal.headers["x-should-retry"] == "false"
    assert refusal.headers["ratelimit"].startswith('"requests";r=0;t=')
    assert refusal.headers["ratelimit-policy"] == '"requests";q=2;w=3600'

    for headers in ODD_HEADERS:
        proxy.call(headers)
        assert len(provider.calls) == 2, list(headers)
    assert {header for call in provider.calls for header in call if "weir" in header} <= {"weir-tenant"}


@pytest.mark.parametrize("name", ["envoy", "nginx", "caddy"])
def test_an_invalid_tenant_opens_no_gate(name: str, start: Start, cluster: Cluster, provider: Provider) -> None:
    proxy = start(name, cluster.target(TWO_EACH))
    for tenant in [b"a" * 200, b"\xff\xfe"]:
        answer = proxy.call({"x-tenant": tenant})
        assert (answer.status, answer.problem["reason"]) == (400, "MALFORMED")
    for length in [10_000, 50_000]:
        assert proxy.call({"x-tenant": "a" * length}).status >= 400
    assert provider.calls == []
    assert proxy.call({"x-tenant": "zoë".encode()}).status == 200
    unnamed = [fetch(proxy.port), proxy.call({"x-tenant": ""}), proxy.call({"x-tenant": "default"})]
    assert [answer.status for answer in unnamed] == [200, 200, 429]


@pytest.mark.parametrize("name", FILES)
def test_a_prompt_may_be_as_large_as_an_image(name: str, start: Start, cluster: Cluster, provider: Provider) -> None:
    assert start(name, cluster.target()).call(body=b"x" * 3_000_000).status == 200
    assert [call["content-length"] for call in provider.calls] == ["3000000"]


def test_a_call_waits_for_its_turn(start: Start, cluster: Cluster) -> None:
    for name in FILES:
        proxy = start(name, cluster.target('cap = 4, per = "1s", burst = "250ms"'))
        assert [proxy.call().status for _ in range(4)] == [200] * 4


def test_only_the_proxys_token_counts(start: Start, own_cluster: Cluster, provider: Provider) -> None:
    cluster, target = own_cluster, own_cluster.target()
    cluster.ctl("access", "set", "ops", "--roles", "cluster-admin")
    cluster.ctl("access", "set", "proxy", "--roles", "client")
    token = cluster.ctl("access", "token", "proxy")["token"]
    (file := cluster.directory / "ops.token").write_text(cluster.ctl("access", "token", "ops")["token"])
    cluster.flags = ["--token-file", str(file)]
    cluster.ctl("access", "enable")
    until(lambda: all(fetch(port, "/v1/check").status == 401 for port in cluster.ports.values()))

    as_user = {"weir-target": target, "authorization": f"Bearer {token}"}
    assert fetch(cluster.ports[1], "/v1/check", as_user).status == 401
    assert start("envoy", target, on=cluster).call().problem["reason"] == "UNAUTHENTICATED"
    assert provider.calls == []
    for name, (comment, line, placeholder) in TOKEN_LINES.items():
        assert start(name, target, {comment: line, placeholder: token}, cluster).call().status == 200, name


def test_calls_go_on_when_the_leader_dies(start: Start, own_cluster: Cluster) -> None:
    target = own_cluster.target()
    # With this wait, an election that is slow ends in an outage, and not in a refusal.
    proxies = [start(name, target, {"2000": "4000"}, own_cluster) for name in FILES]
    own_cluster.kill(own_cluster.leader())
    for proxy in proxies:
        assert [proxy.call().status for _ in range(4)] == [200] * 4, proxy.name
    assert proxies[0].stat("cluster.provider.ratelimit.failure_mode_allowed") == 0
    until(lambda: own_cluster.used(target)["requests"] == 16)
