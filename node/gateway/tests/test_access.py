"""Promises of docs/operate/access.md that a node keeps, tried on the cluster whose access control is on."""

import hashlib
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import grpc
import pytest

from caller import PATIENCE_S, Answer, Request, bearer, fetch, get
from rig import Cluster, cluster, unique
from servers import eventually

ONE_SLOT = '{ name = "all", dimension = "requests", kind = "slots", cap = 1, ttl = "60s" }'
OWN_SLOT = '{ name = "own", each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "60s" }'
OWN_RATE = '{ name = "rate", each = "tenant", dimension = "requests", cap = 1_000_000, per = "1s" }'


@dataclass
class Scene:
    """One test's targets and principals."""

    weir: Cluster
    principals: list[str] = field(default_factory=list)

    def target(self, *limits: str) -> str:
        name = unique("target")
        priority = 'priority = [{ name = "usual", weight = 1 }]'
        self.weir.apply(f'[[target]]\nname = "{name}"\n{priority}\nlimit = [{", ".join(limits)}]\n')
        return name

    def set(self, roles: str, *flags: str) -> str:
        """Makes a principal, and returns the warnings."""
        self.principals.append(unique("principal"))
        done = self.weir.run_ctl(self.weir.seeds, "access", "set", self.principals[-1], "--roles", roles, *flags)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def token(self, roles: str, *flags: str) -> str:
        """The token of a new principal."""
        self.set(roles, *flags)
        return self.weir.text_of("access", "token", self.principals[-1])

    def send(self, token: str, request: Request) -> Answer:
        return fetch(self.weir.ports[1], request.plus(bearer(token)))

    def post(self, token: str, path: str, **body: object) -> Any:
        return self.send(token, Request(f"/v1/{path}", json.dumps(body).encode())).json()

    def admit(self, token: str, target: str, **more: object) -> Any:
        return self.post(token, "admit", target=target, tenant="acme", cost={"requests": 1}, **more)

    def newest_record(self) -> Any:
        return self.weir.http(get("/v1/audit?page_size=1"))["records"]

    def reads(self, token: str, **known: object) -> dict[str, Answer]:
        """The answer of each route that reads, to those of these parameters that it has."""
        minute = int(time.time()) // 60 * 60
        known |= {"from_unix_s": minute - 120, "to_unix_s": minute + 60, "step_s": 60}
        answers = {}
        for path, operations in self.weir.http(get("/openapi.json"))["paths"].items():
            if "get" in operations:
                names = {it["name"] for it in operations["get"].get("parameters", [])}
                query = urlencode({name: value for name, value in known.items() if name in names})
                answers[path] = self.send(token, get(f"{path}?{query}"))
        return answers


@pytest.fixture
def scene(weir: Cluster) -> Iterator[Scene]:
    it = Scene(weir)
    yield it
    # A confined principal would change how the cluster weighs the responses of later tests.
    for name in it.principals:
        weir.text_of("access", "remove", name)


def test_a_refusal_is_the_same_whether_or_not_the_target_exists_and_is_not_recorded(scene: Scene) -> None:
    token = scene.token("client,policy-admin", "--targets", "own")
    before = scene.newest_record()

    def refusals(target: str) -> list[str]:
        reads = scene.reads(token, target=target, tenant="acme").values()
        changes = [
            scene.admit(token, target),
            scene.post(token, "target/resume", target=target),
            scene.post(token, "target/reset", target=target, limit="budget"),
            scene.post(token, "tenant", target=target, tenant="acme", reset_all=True),
            scene.post(token, "tenant/adjust", target=target, tenant="acme", id="1", charge="$1"),
        ]
        assert {it["reason"] for it in changes} == {"FORBIDDEN"}
        return [str(it).replace(target, "") for it in (*changes, *(it.body for it in reads if it.status != 200))]

    assert refusals("plain-budget") == refusals("missing")
    assert scene.newest_record() == before


def test_an_admin_of_some_tenants_reads_nothing_of_the_others(scene: Scene) -> None:
    other = unique("other")
    scene.weir.spend_budget(other)
    scene.weir.key(other)
    token = scene.token("tenant-admin", "--tenants", "eu-*")
    for tenant in ({}, {"tenant": "eu-1"}, {"tenant": other}):
        answers = scene.reads(token, target="llm", **tenant)
        assert [path for path, it in answers.items() if it.status == 200 and other.encode() in it.body] == []
        assert (answers["/v1/shares"].status, answers["/v1/tenants"].status) == (403, 200)
    of_admin = scene.reads(scene.weir.admin_token, target="llm", tenant=other)
    assert all(other.encode() in of_admin[it].body for it in ("/v1/ledger", "/v1/keys"))


def test_not_even_an_admin_touches_the_call_of_another(scene: Scene) -> None:
    target, owner, admin = scene.target(ONE_SLOT), scene.token("client"), scene.token("client,cluster-admin")
    grant, ticket = scene.admit(owner, target, id="a")["grant"], scene.admit(owner, target, id="b")["ticket"]
    answers = [
        scene.post(admin, "release", grant=grant),
        scene.post(admin, "extend", grant=grant),
        scene.post(admin, "cancel", ticket=ticket),
        scene.admit(admin, target, id="b"),
    ]
    assert scene.post(owner, "release", grant=grant)["status"] == "applied"
    answers.append(scene.admit(admin, target, id="a"))
    assert [it["reason"] for it in answers] == ["NOT_OWNER"] * 5


def test_calls_keep_their_places_when_access_control_is_turned_on(scene: Scene) -> None:
    target, token = scene.target(ONE_SLOT), scene.token("client")
    scene.weir.text_of("access", "disable")
    try:
        _, *waiting = (scene.admit(token, target) for _ in range(4))
    finally:
        scene.weir.text_of("access", "enable")
    assert [scene.admit(token, target, ticket=it["ticket"])["place"] for it in reversed(waiting)] == [2, 1, 0]


@pytest.mark.slow
def test_an_expiry_is_final_and_ends_long_polls_and_releases(scene: Scene) -> None:
    target, lasting, token = scene.target(ONE_SLOT), scene.token("client"), unique("token")
    grant = scene.admit(lasting, target)["grant"]

    def add(expires_unix_s: int) -> Any:
        fields = {"principal": scene.principals[-1], "sha256": hashlib.sha256(token.encode()).hexdigest()}
        return scene.post(scene.weir.admin_token, "access", add_token=fields | {"expires_unix_s": expires_unix_s})

    assert add(int(time.time()) + 2)["changed"]
    assert add(0)["reason"] == "MALFORMED"
    assert "expired at" in scene.admit(token, target, wait_ms=PATIENCE_S * 500)["message"]
    assert scene.post(token, "release", grant=grant)["reason"] == "UNAUTHENTICATED"
    assert scene.post(lasting, "release", grant=grant)["status"] == "applied"


def test_a_node_stores_no_token(scene: Scene) -> None:
    token = scene.token("client")
    assert scene.send(token, get("/v1/whoami")).status == 200
    stored = b"".join(it.read_bytes() for it in scene.weir.directory.glob("node1/**/*") if it.is_file())
    assert hashlib.sha256(token.encode()).digest() in stored
    assert token.encode() not in stored


def test_a_caller_with_a_key_stays_a_caller(weir: Cluster) -> None:
    name = unique("key")
    weir.key(name)
    assert "roles must not change" in weir.run_ctl(weir.seeds, "access", "set", name, "--roles", "client").stderr


def test_health_reflection_and_the_admin_port_need_no_credential(weir: Cluster) -> None:
    with grpc.insecure_channel(weir.seeds[0], [("grpc.enable_http_proxy", 0)]) as channel:
        # In protobuf, these are the status SERVING and a request for the list of services.
        check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
        assert check(b"", timeout=PATIENCE_S) == b"\x08\x01"
        reflect: Any = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        assert b"weir.v1.AdmissionService" in next(reflect(iter([b"\x3a\x00"]), timeout=PATIENCE_S))
    assert fetch(weir.admin_ports[1], get("/metrics")).status == 200
    assert fetch(weir.ports[1], get("/v1/status")).status == 401


def test_a_429_holds_others_only_if_its_principal_is_trusted(scene: Scene) -> None:
    target, fleet = scene.target(OWN_RATE), scene.token("client")
    for flags, is_held in (([], False), (["--trusted"], True)):
        assert "grant" in scene.admit(fleet, target)
        token = scene.token("client", "--bound-tenant", "globex", *flags)
        for grant in [scene.admit(token, target)["grant"] for _ in range(2)]:
            scene.post(token, "release", grant=grant, outcome="throttled", retry_after_ms=60_000)
        assert ("ticket" in scene.admit(fleet, target)) == is_held
    reader = scene.token("client", "--bound-tenant", "acme")
    for token, shown in ((scene.weir.admin_token, scene.principals[-2]), (reader, "")):
        waits = scene.send(token, get(f"/v1/target?target={target}")).json()["target"]["waits"]
        assert {it["principal"] for it in waits} == {shown}


def test_shared_slots_draw_a_warning_unless_the_tenant_has_slots_of_its_own(scene: Scene) -> None:
    for own, is_warned in ((OWN_SLOT, False), (OWN_RATE, True)):
        warnings = scene.set("client", "--bound-tenant", "acme", "--targets", scene.target(ONE_SLOT, own))
        assert ("tenants share slots" in warnings) == is_warned


@pytest.mark.slow
def test_without_a_quorum_only_undrain_goes_ahead(tmp_path: Path) -> None:
    with cluster(tmp_path / "cluster", nodes=3) as weir:
        scene = Scene(weir)
        weir.kill(3)
        eventually(lambda: "node 3 did not confirm" in weir.run_ctl(weir.seeds, "access", "enable").stderr, "a warning")
        weir.kill(2)
        changes: dict[str, dict[str, Any]] = {
            "drain": {"node_id": 1},
            "transfer": {"shard": 0, "to": 1},
            "target/resume": {"target": "llm"},
            "access": {"enabled": False},
        }
        for path, body in changes.items():
            assert "reason" in scene.post(weir.admin_token, path, **body), path
        assert scene.post(weir.admin_token, "undrain", node_id=1) == {}
        eventually(lambda: "undrain node 1" in (weir.directory / "node1.log").read_text(), "the undrain is logged")


@pytest.mark.slow
def test_a_node_says_that_it_has_not_checked_the_targets_of_other_nodes(tmp_path: Path) -> None:
    with cluster(tmp_path / "cluster", nodes=3) as weir:
        weir.text_of("placement", "set", "--replicas", "1")
        change = ["access", "set", "acme", "--roles", "client", "--bound-tenant", "acme"]

        def nodes_that_say_so() -> int:
            return sum("has not checked" in weir.run_ctl([it], *change).stderr for it in weir.seeds)

        eventually(lambda: nodes_that_say_so() == 2, "the two nodes without a replica say so")
