"""Loads that make a node hold many things of one kind. Each adds the items with the given numbers."""

import json
import socket
from collections.abc import Callable
from dataclasses import dataclass

from h2.config import H2Configuration
from h2.connection import H2Connection
from runner import Json
from runner.cluster import PATIENCE_S
from servers import eventually

from node import Answer, Node, call, chunks, first_refusal, limit, policy
from rpc import Session, all_are, ask

TARGET = "load"
# Few, so that the memory for parsing a file does not hide that of the targets.
TARGETS_PER_FILE = 100
ACCOUNTS_PER_CALL = 16
# A full table has a reserve for tenants that hold less than a thousandth of it. So the items from these on belong to
# `LARGE_TENANT`, which then holds too many to get the one past the bound.
LARGE_TENANT, ITS_FIRST_ACCOUNT, ITS_FIRST_ROW = "large", 2**20 - 66 * ACCOUNTS_PER_CALL, 100_000 - 100
MEMBER_CAPS_PER_UPDATE = 1_000
# A prime, so that calls in a row have different tenants. No tenant comes near its own bound.
WAITING_TENANTS = 101
POLLS_PER_CONNECTION = 256
PRICES = {"model": {"*": {"requests": "1"}}}


@dataclass(frozen=True)
class Load:
    add: Callable[[Node, range], Answer]
    # The keys of the policy of `TARGET`, if the load needs that target.
    keys: Json | None = None
    # Whether a first call uses the whole cap, so that all others wait.
    spent: bool = False
    # The items that every node has already.
    present: int = 0

    def prepare(self, node: Node) -> None:
        if self.keys is not None:
            node.define(TARGET, **self.keys)
        if self.spent:
            node.admit(TARGET, tenant="default").require()


def _served(node: Node, asks: list[Json]) -> Answer:
    """Each call is admitted and then released."""
    session = Session(node)
    for chunk in chunks(asks, 4096):
        answers = list(session.run(chunk))
        if not (answer := all_are("admitted", answers)).accepted:
            return answer
        releases = (
            {"release": {"target": it["admit"]["target"], "grant": answer.admit.admitted.grant, "outcome": 1}}
            for it, answer in zip(chunk, answers, strict=True)
        )
        for released in session.run(releases):
            assert released.release.status == 1, released
    return Answer(True, "")


def _targets(node: Node, numbers: range) -> Answer:
    files = ("".join(policy(f"pool-{it}/model") for it in chunk) for chunk in chunks(numbers, TARGETS_PER_FILE))
    applied = first_refusal(map(node.apply, files))
    return _served(node, [ask(f"pool-{it}/model") for it in numbers]) if applied.accepted else applied


def _tenants(node: Node, numbers: range) -> Answer:
    return _served(node, [ask(TARGET, tenant=f"tenant-{it}") for it in numbers])


def _accounts(node: Node, numbers: range) -> Answer:
    """Calls that open many accounts each, and then calls that open one."""
    asks = [
        ask(TARGET, tenant=f"tenant-{it}", labels={"opens": "many"})
        for it in range(numbers.start, min(numbers.stop, ITS_FIRST_ACCOUNT), ACCOUNTS_PER_CALL)
    ]
    asks += [
        ask(TARGET, tenant=LARGE_TENANT, labels={"opens": "one", "user": f"user-{it}"})
        for it in range(max(numbers.start, ITS_FIRST_ACCOUNT), numbers.stop)
    ]
    answer = _served(node, asks)
    held = node.target(TARGET)["accounts"]["accounts"]
    assert not answer.accepted or held == numbers.stop, f"the target has {held} accounts"
    return answer


def _waiting(tenant: Callable[[int], str]) -> Callable[[Node, range], Answer]:
    def add(node: Node, numbers: range) -> Answer:
        answer = all_are("deferred", Session(node).run(ask(TARGET, tenant=tenant(it)) for it in numbers))
        assert not answer.accepted or node.target(TARGET)["waiting"] == numbers.stop
        return answer

    return add


def _blocked(node: Node, numbers: range) -> Answer:
    if numbers.start == 0:
        first_calls = [ask(TARGET, tenant=f"tenant-{it}") for it in range(WAITING_TENANTS)]
        _served(node, first_calls).require()
    asks = (ask(TARGET, tenant=f"tenant-{it % WAITING_TENANTS}") for it in numbers)
    return all_are("deferred", Session(node).run(asks))


def _long_polls(node: Node, numbers: range) -> Answer:
    """Over HTTP/2, so that they need few file descriptors. A lone one is the step past the bound, and is answered."""
    bodies = (call(TARGET, tenant=f"tenant-{it % WAITING_TENANTS}", wait_ms=120_000) for it in numbers)
    if len(numbers) == 1:
        return node.post("/v1/admit", next(bodies))
    host, port = node.address.split(":")
    headers = [(":method", "POST"), (":scheme", "http"), (":authority", node.address), (":path", "/v1/admit")]
    waiting = numbers.start
    for chunk in chunks(bodies, POLLS_PER_CONNECTION):
        http2 = H2Connection(H2Configuration(validate_outbound_headers=False, normalize_outbound_headers=False))
        http2.initiate_connection()
        for body in chunk:
            stream = http2.get_next_available_stream_id()
            http2.send_headers(stream, headers)
            http2.send_data(stream, json.dumps(body).encode(), end_stream=True)
        node.kept.enter_context(socket.create_connection((host, int(port)))).sendall(http2.data_to_send())
        waiting += len(chunk)
        _wait_for_queue(node, waiting)
    return Answer(True, "")


def _wait_for_queue(node: Node, length: int) -> None:
    eventually(lambda: node.target(TARGET)["waiting"] == length, f"{length} calls wait", PATIENCE_S, every=0.01)


def _terms(node: Node, numbers: range) -> Answer:
    updates = ({"target": TARGET, "tenant": f"tenant-{it}", "tier": "paid"} for it in numbers)
    return first_refusal(node.post_all("/v1/tenant", updates))


def _member_caps(node: Node, items: range) -> Answer:
    caps = ({"limit": "member", "value": f"user-{it}", "cap": 1} for it in items)
    updates = ({"target": TARGET, "tenant": "acme", "value_caps": it} for it in chunks(caps, MEMBER_CAPS_PER_UPDATE))
    return first_refusal(node.post_all("/v1/tenant", updates))


def _listed_tenants(node: Node, items: range) -> Answer:
    """Accepted if one page has all tenants."""
    _terms(node, items).require()
    page = node.get(f"/v1/tenants?target={TARGET}&page_size={items.stop}").json()
    count, has_token = len(page["tenants"]), bool(page["next_page_token"])
    return Answer(count == items.stop, f"{count} tenants, and {'a' if has_token else 'no'} token")


def _ledger_rows(node: Node, numbers: range) -> Answer:
    """Accepted if each row has kept its model."""
    tenants = ((it, LARGE_TENANT if it >= ITS_FIRST_ROW else f"tenant-{it}") for it in numbers)
    _served(node, [ask(TARGET, tenant=name, labels={"model": f"model-{it}"}) for it, name in tenants]).require()
    rows = node.target(TARGET)["accounts"]["ledger_rows"]
    assert rows == numbers.stop, f"the ledger has {rows} rows"
    own = node.get(f"/v1/ledger?target={TARGET}&tenant={LARGE_TENANT}").json()["rows"]
    lacking = sum(not it["value"] for it in own)
    return Answer(lacking == 0, f"{rows} rows, {lacking} without a model")


def _idle_tenants(node: Node, numbers: range) -> Answer:
    """The next operation forgets the surplus, so the last tenant calls twice."""
    _tenants(node, numbers).require()
    _served(node, [ask(TARGET, tenant=f"tenant-{numbers[-1]}")]).require()
    known = node.target(TARGET)["tenants"]
    return Answer(known == numbers.stop, f"{known} tenants are remembered")


def _models(node: Node, numbers: range) -> Answer:
    return first_refusal(node.admit(TARGET, labels={"model": f"model-{it}"}, wait_ms=10_000) for it in numbers)


def _versions(node: Node, numbers: range) -> Answer:
    for number in numbers:
        node.define(TARGET, limit=[limit(cap=number + 1)])
    kept = [it["version"] for it in node.get(f"/v1/target/versions?target={TARGET}").json()["versions"]]
    return Answer(min(kept) == 1, f"{len(kept)} versions are kept, from version {min(kept)} on")


def _tokens(node: Node, numbers: range) -> Answer:
    node.post("/v1/access", {"set_principal": {"name": "fleet", "roles": ["ROLE_CLIENT"]}}).require()
    tokens = ({"add_token": {"principal": "fleet", "sha256": f"{it:02x}" * 32}} for it in numbers)
    return first_refusal(node.post("/v1/access", it) for it in tokens)


def _members(node: Node, numbers: range) -> Answer:
    """They are invited, and never come."""
    return first_refusal(node.post("/v1/members", {"node_id": it + 1}) for it in numbers)


_ONE_A_DAY = {"limit": [limit(cap=1, per="1d")]}
# A label that a call lacks counts as one more value, so each of these limits opens an account.
_MANY_ACCOUNTS = [
    limit(name=f"quota-{it}", each=f"label-{it}", only={"opens": "many"}) for it in range(ACCOUNTS_PER_CALL)
]

TARGETS = Load(_targets, present=1)
TENANTS = Load(_tenants, {})
IDLE_TENANTS = Load(_idle_tenants, {})
ACCOUNTS = Load(_accounts, {"limit": [*_MANY_ACCOUNTS, limit(each="user", only={"opens": "one"})]})
WAITING = Load(_waiting(lambda it: f"tenant-{it % WAITING_TENANTS}"), _ONE_A_DAY, spent=True)
WAITING_OF_ONE_TENANT = Load(_waiting(lambda _: "acme"), _ONE_A_DAY, spent=True)
BLOCKED = Load(_blocked, {"limit": [limit(cap=1, per="1d", each="tenant")]})
LONG_POLLS = Load(_long_polls, _ONE_A_DAY, spent=True)
TERMS = Load(_terms, {"tiers": {"paid": []}, "limit": [limit(each="tenant", caps={"tier:paid": 1})]})
LISTED_TENANTS = Load(_listed_tenants, TERMS.keys)
MEMBER_CAPS = Load(_member_caps, {"limit": [limit(name="member", each="user")]})
LEDGER_ROWS = Load(_ledger_rows, {"prices": PRICES})
MODELS = Load(_models, {"provider": "openai"})
VERSIONS = Load(_versions)
TOKENS = Load(_tokens)
MEMBERS = Load(_members, present=1)
