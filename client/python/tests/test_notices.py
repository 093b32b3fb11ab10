"""Notices on three real nodes, with the package `standardwebhooks` as their receiver."""

import base64
import secrets
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import httpx
import pytest
from servers import Cluster, eventually, free_port, listens, serving
from standardwebhooks import Webhook

DOWN_FOR_S = 600
KILL_EVERY_S = 60
PROMPT_WITHIN_S = 2
# The longest wait between two attempts is ten minutes and a quarter of that.
RETRIED_WITHIN_S = 780

POLICY = """
prices.model."*" = { input_tokens = "1", output_tokens = "1" }
limit = [
  { name = "credit", each = "tenant", kind = "fixed", per = "never", cap = "$10", notify_below = "$3" },
  { name = "plan", each = "tenant", kind = "fixed", per = "year", cap = "$10", notify_at = [50, 80] },
]
"""
# The dollars that a tenant spends, and the limits and thresholds that it passes by that.
PASSED = {
    4: [],
    6: [("plan", 50)],
    9: [("plan", 50), ("plan", 80), ("credit", 3_000_000)],
}

# A tenant, a limit and a threshold.
Notice = tuple[str, str, int]


class Receiver:
    """Keeps the ids of the notices whose signatures are right, and when each notice first came."""

    def __init__(self) -> None:
        self.port = free_port()
        self.secret = f"whsec_{base64.b64encode(secrets.token_bytes(32)).decode()}"
        self.ids: dict[Notice, list[str]] = defaultdict(list)
        self.first_at: dict[Notice, float] = {}

    @contextmanager
    def up(self) -> Iterator[None]:
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                data = Webhook(receiver.secret).verify(body, dict(self.headers))["data"]
                notice = (data["tenant"], data["limit"], data["threshold"])
                receiver.ids[notice].append(self.headers["webhook-id"])
                receiver.first_at.setdefault(notice, time.monotonic())
                self.send_response(204)
                self.end_headers()

            def log_message(self, format: str, *args: Any) -> None:
                pass

        with serving(ThreadingHTTPServer(("127.0.0.1", self.port), Handler)):
            yield


class Customers:
    """Spends money for new tenants, and knows which notices that must give."""

    def __init__(self, weir: Cluster, http: httpx.Client) -> None:
        self.weir, self.http, self.target = weir, http, weir.target_with(POLICY)
        self.passed_at: dict[Notice, float] = {}
        self.tenants = 0

    def post(self, path: str, body: dict[str, object]) -> Any:
        def attempt() -> Any:
            url = f"http://{self.weir.seeds[self.weir.leader() - 1]}/v1/{path}"
            return self.http.post(url, json=body).raise_for_status().json()

        try:
            return self.http.post(f"http://{self.weir.seeds[0]}/v1/{path}", json=body).raise_for_status().json()
        except httpx.HTTPError:
            return eventually(attempt, f"an answer to {path}", despite=(httpx.HTTPError,))

    def spend(self, rounds: int) -> None:
        for dollars in [*PASSED] * rounds:
            self.tenants += 1
            tenant = f"tenant-{self.tenants}"
            ask = {"target": self.target, "tenant": tenant, "id": tenant, "priority": "batch"}
            grant = self.post("admit", ask | {"labels": {"model": "m"}, "cost": {"input_tokens": 1}})["grant"]
            self.passed_at |= {(tenant, *passed): time.monotonic() for passed in PASSED[dollars]}
            self.post("release", {"grant": grant, "actual": {"input_tokens": dollars * 10**6, "output_tokens": 0}})

    def spend_and_kill_the_leader(self) -> None:
        leader = self.weir.leader()
        self.spend(3)
        self.weir.kill(leader)
        self.spend(1)
        self.weir.start(leader)
        eventually(lambda: listens(self.weir.ports[leader]), "the node listens again")


@pytest.fixture
def receiver() -> Receiver:
    return Receiver()


@pytest.fixture
def customers(tmp_path: Path, receiver: Receiver) -> Iterator[Customers]:
    secret = tmp_path / "notices.secret"
    secret.touch(0o600)
    secret.write_text(receiver.secret)
    section = f'[webhook]\nurl = "http://127.0.0.1:{receiver.port}"\nsecret_file = "{secret}"\ninsecure = true\n'
    weir = Cluster(tmp_path, 3, settings=lambda _: section)
    try:
        weir.start(*weir.ports)
        eventually(lambda: all(map(listens, weir.ports.values())), "nodes listen")
        weir.leader()
        with httpx.Client(timeout=30, trust_env=False) as http:
            yield Customers(weir, http)
    finally:
        weir.kill(*weir.ports)


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_every_threshold_is_delivered_under_one_id(customers: Customers, receiver: Receiver) -> None:
    def delivered(within: float) -> None:
        eventually(lambda: all(it in receiver.first_at for it in customers.passed_at), "all notices arrive", within)

    with receiver.up():
        customers.spend(20)
        delivered(60)
        delays = [receiver.first_at[notice] - at for notice, at in customers.passed_at.items()]
        print(f"all is well: {len(delays)} notices, the slowest after {max(delays):.2f} s")
        assert max(delays) < PROMPT_WITHIN_S
        for _ in range(3):
            customers.spend_and_kill_the_leader()

    down_at = time.monotonic()
    for until in range(KILL_EVERY_S, DOWN_FOR_S + 1, KILL_EVERY_S):
        customers.spend_and_kill_the_leader()
        time.sleep(max(0, down_at + until - time.monotonic()))

    up_at, due = time.monotonic(), len(customers.passed_at) - len(receiver.first_at)
    with receiver.up():
        delivered(RETRIED_WITHIN_S)
    ids = [name for names in receiver.ids.values() for name in names]
    print(f"down for {up_at - down_at:.0f} s: {due} were due, and came within {time.monotonic() - up_at:.0f} s")
    print(f"in all: {len(customers.passed_at)} thresholds, {len(ids)} deliveries, {len(set(ids))} ids")
    assert receiver.ids.keys() == customers.passed_at.keys()
    assert {notice: names for notice, names in receiver.ids.items() if len(set(names)) > 1} == {}
    assert len(set(ids)) == len(receiver.ids)
