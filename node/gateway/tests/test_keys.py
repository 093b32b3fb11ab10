"""A virtual key decides who pays, and what may be called."""

import time

import pytest

from caller import APIS, Request, ask, bearer, fetch, get, refused
from rig import PROVIDER_KEY, Rig, unique
from servers import eventually

# The longest that the gateway keeps what it knows of a key, with some time for a busy machine.
REVOKED_WITHIN_S = 5 + 3
PROVIDER_HEADERS = {
    "openai": ("authorization", f"Bearer {PROVIDER_KEY}"),
    "azure": ("api-key", PROVIDER_KEY),
    "anthropic": ("x-api-key", PROVIDER_KEY),
    "gemini": ("x-goog-api-key", PROVIDER_KEY),
    "bedrock": ("authorization", f"Bearer {PROVIDER_KEY}"),
}


@pytest.mark.parametrize("api", APIS)
def test_the_key_may_be_in_any_of_four_headers_and_is_replaced(rig: Rig, api: str) -> None:
    key = rig.service_key
    for header in (bearer(key), {"x-api-key": key}, {"api-key": key}, {"x-goog-api-key": key}):
        assert rig.send_plain(ask(api).plus(header | {"x-weir-tenant": rig.tenant})).status == 200
        fields = rig.mock.received[-1].fields
        assert [it for it in fields if key in it[1] or PROVIDER_KEY in it[1]] == [PROVIDER_HEADERS[api]]
    rig.expect_exact_bill()


def test_geminis_key_is_removed_from_the_query(rig: Rig) -> None:
    request = ask("gemini stream").plus({"x-weir-tenant": rig.tenant})
    assert rig.send_plain(request.at(f"{request.target}&key={rig.service_key}")).status == 200
    assert rig.mock.exchange().target == request.target
    rig.expect_exact_bill()


def test_nothing_but_a_callers_key_is_let_in(rig: Rig) -> None:
    for headers in ({}, bearer(""), bearer("unknown"), bearer(rig.service_key[:-1]), bearer(PROVIDER_KEY)):
        refused(rig.send_plain(ask().plus(headers)), 401)
    for token in (rig.weir.admin_token, (rig.weir.directory / "gateway.token").read_text()):
        assert rig.send_plain(ask().plus(bearer(token))).status in (401, 403)
    assert rig.send(ask().plus({"x-api-key": "another"})).status in (400, 401)
    signature = "AWS4-HMAC-SHA256 Credential=a/20260101/eu-west-1/bedrock/aws4_request, SignedHeaders=host, Signature=0"
    assert rig.send_plain(ask("bedrock").plus({"authorization": signature})).status in (400, 401)
    assert rig.mock.received == []


def test_a_key_ends_when_it_expires_or_is_revoked(rig: Rig) -> None:
    def status(key: str) -> int:
        return rig.send_plain(get("/openai/v1/models/chat").plus(bearer(key))).status

    name = unique("revoked")
    revoked = rig.weir.key(name)
    assert status(revoked) == 200
    created_s = time.monotonic()
    expiring = rig.weir.key(unique("expiring"), "--expires", "4s")
    assert status(expiring) == 200
    rig.weir.text_of("key", "revoke", name)
    revoked_s = time.monotonic()

    eventually(lambda: status(expiring) == 401, "the key expires", REVOKED_WITHIN_S, every=0.1)
    # The expiry is kept in whole seconds.
    assert time.monotonic() - created_s >= 3
    eventually(lambda: status(revoked) == 401, "the key is revoked", revoked_s + REVOKED_WITHIN_S - time.monotonic())
    assert "expired" in refused(rig.send_plain(ask().plus(bearer(expiring))), 401)
    refused(rig.send_plain(ask().plus(bearer(revoked))), 401)
    assert rig.mock.received == []


def test_a_key_has_only_its_models_and_targets(rig: Rig) -> None:
    key = bearer(rig.weir.key(unique("key"), "--tenant", rig.tenant, "--models", "chat,own-*", "--targets", "llm"))
    for api in APIS:
        assert "dear" in refused(rig.send_plain(ask(api, "dear").plus(key)), 403, api)
    refused(rig.send_plain(ask(model="chat-2").plus(key)), 403)
    refused(rig.send_plain(ask().at("/plain-budget/v1/chat/completions").plus(key)), 403)
    assert rig.mock.received == []
    assert [it["id"] for it in rig.send_plain(get("/openai/v1/models").plus(key)).json()["data"]] == ["chat"]
    assert {rig.send_plain(ask(model=it).plus(key)).status for it in ("chat", unique("own"))} == {200}
    rig.expect_exact_bill()


def test_the_upstream_lists_the_models_unless_the_key_or_the_route_narrows_them(rig: Rig) -> None:
    assert rig.served(get("/openai/v1/models")).json() == {"path": "/openai/v1/models"}
    assert "chat" in {it["id"] for it in rig.served(get("/renamed/v1/models")).json()["data"]}
    key = bearer(rig.weir.key(unique("key"), "--models", "own-*"))
    listed = rig.send_plain(get("/renamed/v1/models").plus(key)).json()
    assert listed["data"] == []
    assert "`models`" in listed["warning"]
    assert len(rig.mock.received) == 1
    rig.served(ask())
    rig.expect_exact_bill()


def test_the_priority_is_the_keys_first_or_another_of_its_list(rig: Rig) -> None:
    both = bearer(rig.weir.key(unique("key"), "--tenants", "t-*", "--priorities", "batch,interactive"))
    low = bearer(rig.weir.key(unique("key"), "--tenants", "t-*", "--priorities", "batch"))
    urgent = {"x-weir-priority": "interactive"}
    refused(rig.send(ask().plus(low | urgent)), 403)
    holder = rig.take_slot()
    calls = [
        rig.queue(ask("openai", "solo", "usual", priority="interactive").plus(both)),
        rig.queue(ask("openai", "solo", "urgent").plus(both | urgent)),
    ]
    holder.finish()
    assert {it.answer().status for it in calls} == {200}
    assert [b"urgent" in it.body for it in rig.mock.received[1:]] == [True, False]


@pytest.mark.parametrize("is_bound", [True, False])
def test_a_customers_key_cannot_choose_another_tenant(rig: Rig, is_bound: bool) -> None:
    victim = unique("t")
    key = rig.weir.key(unique("key"), "--tenant", rig.tenant) if is_bound else rig.weir.key(rig.tenant)
    named = dict.fromkeys(["user", "tenant", "x-weir-tenant", "safety_identifier"], victim)
    request = ask("openai", "chat", "Hello", metadata=named, **named).plus(bearer(key))
    assert rig.send_plain(request.at(f"{request.target}?tenant={victim}&x-weir-tenant={victim}")).status == 200
    # Either answer is safe: a refusal, or a call that the key's own tenant pays for.
    assert rig.send_plain(request.plus({"x-weir-tenant": victim})).status in (200, 403)
    rig.expect_exact_bill()
    assert rig.weir.ledger(tenant=victim) == (0, 0)


def test_a_services_key_names_only_its_own_tenants(rig: Rig) -> None:
    for tenant in ("other", "T-1", "xt-1"):
        refused(rig.send(ask().plus({"x-weir-tenant": tenant})), 403)
    # These differ in case, so both are sent.
    assert rig.send(ask().plus({"X-Weir-Tenant": "other"})).status in (400, 403)
    assert rig.mock.received == []


@pytest.mark.parametrize(
    "request_",
    [
        Request("/v1/admit", b'{"target": "llm", "tenant": "t-1", "priority": "batch", "cost": {"requests": 1}}'),
        Request("/v1/report", b'{"calls": [{"target": "llm", "tenant": "t-1", "id": "1", "actual": {"requests": 1}}]}'),
        get("/v1/ledger?target=llm"),
        get("/v1/target?target=llm"),
        get("/v1/keys"),
    ],
    ids=lambda it: it.target,
)
def test_a_key_permits_nothing_at_the_cluster(rig: Rig, request_: Request) -> None:
    assert fetch(rig.weir.ports[1], request_.plus(bearer(rig.service_key))).status == 403
