"""Has a released program fill a folder of `weir gateway --data`, and runs any program on such a folder.

After a release, freeze what it writes, here with the folder of servers.py on the PYTHONPATH:
`python released.py PROGRAM fixtures/folder_vX_Y.tar.xz`.
"""

import hashlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from caller import Answer, Request, ask, bearer, fetch, get
from servers import NOT_READY, eventually, free_port, launched
from upstream import Mock, serving

# The longest that a node can be told to keep the spend.
SPEND_DAYS = 3660
PROVIDER_KEY = "example-key-of-the-provider"
# A call costs a fraction of a micro-USD, and a charge has a label, so that the spend needs its formats 2 and 3.
POLICY = """
[[target]]
name = "llm"
provider = "any"
reply_window = "5s"
ledger_label = "user"
prices.model."*" = { input_tokens = "1.234567", output_tokens = "10.000001" }
limit = [
  { name = "credit", each = "tenant", kind = "fixed", per = "never", cap = "$0", queue_max = 0, refuse_with = 402 },
  { dimension = "requests", per = "1s", start_cap = 1_000_000, min_cap = 1_000_000 },
  { dimension = "tokens", per = "1s", start_cap = 100_000_000_000, min_cap = 100_000_000_000 },
]
"""
# By their ids. The backup has only the first.
PAYMENTS = {"before-the-backup": "$20", "after-the-backup": "$5"}


def secret(name: str) -> str:
    """A key or a token, which nobody can take for a real one."""
    return f"example-secret-of-{name}"


def node_port() -> int:
    """A free port, whose next two are free too. It is a multiple of three, so that no two such ranges overlap."""
    while True:
        if (port := free_port()) % 3 == 0:
            with socket.socket() as second, socket.socket() as third, suppress(OSError):
                second.bind(("127.0.0.1", port + 1))
                third.bind(("127.0.0.1", port + 2))
                return port


@dataclass
class Machine:
    """`root` has the folder `data`, its backup `weir.backup`, and its writer's answers in `seen.json`."""

    root: Path
    mock: Mock
    port: int = field(default_factory=node_port)
    node_port: int = field(default_factory=node_port)

    @property
    def data(self) -> Path:
        return self.root / "data"

    @contextmanager
    def running(self, program: str, *flags: object) -> Iterator[None]:
        """Returns when the gateway is ready, and stops it as an operator would."""
        variables = {"PROVIDER_KEY": PROVIDER_KEY, "WEIR__HISTORY__SPEND_DAYS": str(SPEND_DAYS)}
        command, log = [program, "gateway", "--data", self.data, *flags], self.root / "gateway.log"
        with launched(command, log, {"PATH": os.environ["PATH"], **variables}) as process:

            def is_ready() -> bool:
                assert process.poll() is None, log.read_text()
                return fetch(self.port, get("/readyz")).status == 200

            eventually(is_ready, "the gateway is ready", despite=(OSError,))
            yield
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0

    def ctl(self, program: str, *arguments: object) -> Any:
        access = ["--server", f"127.0.0.1:{self.node_port}", "--token-file", self.data / "admin.token"]
        return json.loads(run(program, "ctl", *access, "--output", "json", *arguments))

    def http(self, path: str, **fields: object) -> Any:
        """The node's answer to the admin. With fields, the request is a POST."""
        request = Request(path, json.dumps(fields).encode()) if fields else get(path)
        answer = fetch(self.node_port, request.plus(bearer(secret("admin"))))
        if answer.status != 200:
            raise LookupError(answer)
        return answer.json()

    def call(self, key: str, model: str = "chat") -> Answer:
        return fetch(self.port, ask(model=model).plus(bearer(secret(key))))

    def add_key(self, name: str, **fields: object) -> None:
        self.http("/v1/keys", name=name, sha256=hashlib.sha256(secret(name).encode()).hexdigest(), **fields)

    def pay(self, payment: str, amount: str = "") -> str:
        """Tops up the credit of `acme`, and tells whether that was `applied`, or done `already`."""
        add = {"credit": amount or PAYMENTS[payment]}
        return str(self.http("/v1/tenant/adjust", target="llm", tenant="acme", id=payment, add=add)["status"])

    def books(self) -> dict[str, Any]:
        """What a backup has, and what does not change with time."""
        limits = self.http("/v1/quota?target=llm&tenant=acme")["limits"]
        return {
            "principals": self.http("/v1/access")["principals"],
            "policy": self.http("/v1/target?target=llm")["target"]["policy"],
            "balance": next(int(it["cap"]) - int(it["used"]) for it in limits if it["name"] == "credit"),
            "ledger": self.http("/v1/ledger?target=llm")["rows"],
        }

    def spend(self, last_day: str) -> Any:
        """The rows of this day and the one before, since a writer may meet midnight."""
        first_day = (datetime.fromisoformat(last_day) - timedelta(days=1)).date()
        return self.http(f"/v1/spend?from_day={first_day}&to_day={last_day}")["rows"]

    def expect_calls(self, calls: int) -> None:
        """Waits until the ledger has booked this many."""
        eventually(lambda: sum(int(it["calls"]) for it in self.books()["ledger"]) == calls, f"{calls} calls are booked")

    def seen(self) -> Any:
        return json.loads((self.root / "seen.json").read_text())


def run(*command: object) -> str:
    done = subprocess.run([str(it) for it in command], env={}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    return done.stdout


def fill(it: Machine, program: str) -> dict[str, Any]:
    """Gives a running machine its keys, payments and calls, and returns what it then answers."""
    # A key cannot be made with an expiry that has passed.
    it.add_key("expired", tenant="acme", expires=f"@{int(time.time()) + 4}")
    it.add_key("acme", models=["chat"], expires="9999-01-01")
    it.add_key("revoked", tenant="acme")
    it.pay("before-the-backup")
    assert [it.call(key).status for key in ("acme", "revoked")] == [200, 200]
    it.http("/v1/tenant/adjust", target="llm", tenant="acme", id="fee", charge="$0.40", labels={"user": "ann"})
    it.ctl(program, "key", "revoke", "revoked")
    it.expect_calls(2)
    seen = {"at_backup": it.books()}
    it.ctl(program, "backup", it.root / "weir.backup")
    it.pay("after-the-backup")
    assert it.call("acme").status == 200
    it.expect_calls(3)
    is_expired = lambda: fetch(it.port, get("/openai/v1/models").plus(bearer(secret("expired")))).status == 401  # noqa: E731
    eventually(is_expired, "the key has expired")
    day, books = str(datetime.now(UTC).date()), it.books()
    booked = sum(int(row["settled_pico_usd"]) for row in books["ledger"])
    eventually(lambda: sum(int(row["pico_usd"]) for row in it.spend(day)) == booked, "the spend", despite=NOT_READY)
    return seen | {"at_end": books, "day": day, "spend": it.spend(day)}


def write(program: str, archive: Path, mock: Mock) -> None:
    """Packs a new folder of this program."""
    with TemporaryDirectory() as root:
        it = Machine(Path(root).resolve(), mock)
        it.data.mkdir()
        # A first start keeps the secrets that it finds.
        for file in ("admin.token", "gateway.token", "first.key"):
            (it.data / file).touch(0o600)
            (it.data / file).write_text(secret(file.partition(".")[0]) + "\n")
        (it.root / "policy.toml").write_text(POLICY)
        upstream = ["--upstream", f"http://127.0.0.1:{mock.port}/v1", "--key-env", "PROVIDER_KEY"]
        ports = ["--listen", f"127.0.0.1:{it.port}", "--node-port", it.node_port]
        with it.running(program, *upstream, *ports, "--policy", "policy.toml"):
            seen = fill(it, program) | {"ports": [mock.port, it.port, it.node_port]}
        (it.root / "seen.json").write_text(json.dumps(seen, indent=1))
        # The folder then looks like one that was moved, and names no path of this machine.
        node_file = it.data / "node.toml"
        node_file.write_text(node_file.read_text().replace(str(it.root), "/nonexistent"))
        # Programs since version 1.2 make this secret, and nothing here was sealed with it.
        if (it.data / "seal.key").exists():
            (it.data / "seal.key").write_text(secret("the-seals-of-a-test") + "\n")
        with tarfile.open(archive, "w:xz") as packed:
            for name in ("data", "weir.backup", "seen.json"):
                packed.add(it.root / name, name, filter=lambda file: file.replace(uname="", gname="", deep=False))


def unpack(archive: Path, root: Path, mock: Mock) -> Machine:
    """The folder as it was written, except that its two files have ports that are free now."""
    run("tar", "--extract", "--no-same-owner", "--file", archive, "--directory", root)
    it = Machine(root, mock)
    old_mock, old_port, old_node = it.seen()["ports"]
    ports = {old_mock: mock.port, old_port: it.port} | {old_node + n: it.node_port + n for n in range(3)}
    for file in it.data.glob("*.toml"):
        file.write_text(re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: str(ports[int(port[0])]), file.read_text()))
    return it


if __name__ == "__main__":
    with serving(Mock(free_port())) as provider:
        write(sys.argv[1], Path(sys.argv[2]), provider)
