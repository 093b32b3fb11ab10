"""docs/guides/credit.md and its program, as they are written but for their addresses and paths."""

import base64
import json
import os
import secrets
import subprocess
import sys
import uuid
from collections.abc import Iterator
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path

import httpx
import pytest
from llm import CHAT
from pasted import blocks
from scripted_provider import Provider
from servers import PACKAGE, WEIR, Cluster, eventually, free_port, listens, running
from standardwebhooks import Webhook

from weir_client import Rejected, http, sync

GUIDE = blocks(PACKAGE.parents[1] / "docs/guides/credit.md")
(PROGRAM,), (WEBHOOK, POLICY, MEMBER), (TERMS, MEMBER_TERMS, TOKENS, SERVE, REFUND) = (
    [text for language, text in GUIDE if language == wanted] for wanted in ("python", "toml", "sh")
)


class Shop:
    """A node with access control, and the files that the guide has its reader write."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.port = directory, free_port()
        self.weir = Cluster(directory, 1, settings=lambda _: self.moved(WEBHOOK))
        (directory / "policy.toml").write_text(POLICY)
        (directory / "credit_service.py").write_text(PROGRAM)
        (directory / "weir").symlink_to(Path(WEIR).resolve())
        for name in ("payments", "notices"):
            (directory / f"{name}.secret").touch(0o600)
            (directory / f"{name}.secret").write_text(f"whsec_{base64.b64encode(secrets.token_bytes(32)).decode()}\n")
        path = os.pathsep.join([str(directory), str(Path(sys.executable).parent), os.environ["PATH"]])
        self.variables = {"PATH": path, "WEIR_SERVER": self.weir.seeds[0]}

    def moved(self, text: str) -> str:
        return text.replace("8000", str(self.port)).replace("/etc/weir", str(self.directory))

    def shell(self, text: str) -> str:
        command, env = ["sh", "-ec", text], os.environ | self.variables
        return subprocess.check_output(command, cwd=self.directory, env=env, text=True, timeout=100).strip()

    def send(self, path: str, event: object, signer: str) -> httpx.Response:
        body, name, now = json.dumps(event), uuid.uuid4().hex, datetime.now(timezone.utc)
        signature = Webhook((self.directory / f"{signer}.secret").read_text().strip()).sign(name, now, body)
        headers = {"webhook-id": name, "webhook-timestamp": str(int(now.timestamp())), "webhook-signature": signature}
        return httpx.post(f"http://127.0.0.1:{self.port}{path}", content=body, headers=headers, timeout=30)

    def pay(self, kind: str, signer: str = "payments") -> httpx.Response:
        data = {"id": "pay_8f2", "customer": "acme", "cents": 2000}
        return self.send("/payments", {"type": kind, "data": data}, signer)


@pytest.fixture
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    shop = Shop(tmp_path_factory.mktemp("shop"))
    try:
        shop.weir.start(1)
        eventually(lambda: listens(shop.weir.ports[1]), "the node listens")
        shop.weir.leader()
        assert "warning" not in shop.shell("exec 2>&1\n" + TERMS)
        (shop.directory / "policy.toml").write_text(POLICY.replace("\n]", f"\n{MEMBER}]"))
        assert "warning" not in shop.shell("exec 2>&1\n" + MEMBER_TERMS)
        shop.shell("weir ctl key create acme\nweir ctl access set ops --roles cluster-admin")
        shop.variables["WEIR_TOKEN"] = shop.shell("weir ctl access token ops")
        shop.shell("weir ctl access enable\n" + TOKENS)
        with running(["sh", "-ec", shop.moved(SERVE)], shop.directory / "service.log", **shop.variables):
            eventually(lambda: listens(shop.port), "the service listens")
            yield shop
    finally:
        shop.weir.kill(1)


def test_the_guide_shows_the_example() -> None:
    assert (PACKAGE / "examples/credit_service.py").read_text() == PROGRAM


def test_a_customer_pays_runs_low_and_charges_back(shop: Shop, provider: Provider) -> None:
    token, ann = (shop.directory / "acme.token").read_text().strip(), {"model": "gpt-5", "user": "ann"}
    with sync.Client(shop.weir.seeds, token=token, mode="closed", try_timeout=5, answer_within=10) as acme:
        with http.client(acme, "llm", labels=ann) as gated:
            refused = gated.post(f"{provider.url}/v1/chat/completions", json=CHAT)
        refusal = http.refusal_of(refused)
        assert isinstance(refusal, Rejected)
        assert (refused.status_code, refused.headers.get("retry-after"), refusal.limit) == (402, None, "credit")

        assert shop.pay("payment.succeeded", signer="notices").status_code == 401
        assert shop.send("/notices", {"data": {}}, signer="payments").status_code == 401
        assert shop.pay("payment.created").json() == {"status": "ignored"}
        for status in ("applied", "already"):
            assert shop.pay("payment.succeeded").json() == {"status": status, "balance": "20.00"}

        with acme.admit("llm", labels=ann, cost={"input_tokens": 10}) as grant:
            grant.settle(input_tokens=0, output_tokens=1_600_000)
        log = shop.directory / "service.log"
        eventually(lambda: "acme has $4.00 of credit left" in log.read_text(), "the notice arrives")

        shop.shell(REFUND)
        limits = acme.quota("llm", "acme", labels=ann).limits
        assert limits["credit"].balance_usd == Decimal("4.40")
        assert (limits["plan"].used, limits["member"].remaining) == (15_600_000, 34_400_000)

    for status in ("applied", "already"):
        assert shop.pay("payment.charged_back").json() == {"status": status, "balance": "-15.60"}
    assert (provider.requests, "Traceback" in log.read_text()) == ([], False)


def test_a_top_up_opens_no_account_that_no_key_can_spend(shop: Shop) -> None:
    top_up = "weir ctl adjust llm 'cus_1 ' --id p1 --add 'credit=$10' 2>&1"
    assert 'send it for "cus_1"' in shop.shell(f"! {top_up}")
    shop.shell("weir ctl adjust llm 'cus_1 ' --id c1 --charge '$1' --label model=gpt-5")
    assert "a balance of $9.00" in shop.shell(top_up)


def test_a_leader_without_a_webhook_says_that_notices_wait(tmp_path: Path) -> None:
    shop = Shop(tmp_path)
    weir = Cluster(tmp_path, 1)
    shop.variables["WEIR_SERVER"] = weir.seeds[0]
    try:
        weir.start(1)
        eventually(lambda: listens(weir.ports[1]), "the node listens")
        weir.leader()
        shop.shell(TERMS + "weir ctl adjust llm acme --id p1 --add 'credit=$20'")
        shop.shell("weir ctl adjust llm acme --id c1 --charge '$16' --label model=gpt-5")
        eventually(lambda: any("has no [webhook]" in it.read_text() for it in tmp_path.glob("*.log")), "the node warns")
    finally:
        weir.kill(1)
