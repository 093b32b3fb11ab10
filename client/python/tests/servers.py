"""Real servers for tests, on free ports of loopback."""

import json
import os
import random
import shutil
import signal
import socket
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

PACKAGE = Path(__file__).resolve().parents[1]
WEIR = os.environ.get("WEIR_BIN", str(PACKAGE.parents[1] / "target/debug/weir"))

# Below the ports that the system gives to outgoing connections, so that a restarted server finds its own still free.
_ports = iter(random.SystemRandom().sample(range(12_000, 22_000), 10_000))


def free_port() -> int:
    for port in _ports:
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no free port")


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def eventually(probe: Callable[[], T | None], what: str, within: float = 60) -> T:
    """The first true result of `probe`."""
    until = time.monotonic() + within
    while not (result := probe()):
        assert time.monotonic() < until, f"not within {within} s: {what}"
        time.sleep(0.05)
    return result


@contextmanager
def running(command: Sequence[object], log: Path, **env: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in the directory of its log, and kills it with all its children at the end."""
    program = shutil.which(str(command[0]))
    assert program, f"{command[0]} is missing: .ci/python builds or installs all that the tests need"
    with log.open("ab") as output:
        process = subprocess.Popen(
            [os.path.abspath(program), *map(str, command[1:])],
            cwd=log.parent,
            env=os.environ | env,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        # Shown by pytest if the test failed.
        print(f"--- {log}\n{log.read_text(errors='replace')[-4000:]}")


class Cluster:
    """Weir with one shard and a process for each node. Nodes are numbered from 1."""

    def __init__(self, directory: Path, nodes: int, flags: Sequence[str] = ()) -> None:
        self._directory = directory
        self._flags = flags
        self._running = {node: ExitStack() for node in range(1, nodes + 1)}
        self.seeds = [f"127.0.0.1:{free_port()}" for _ in self._running]
        members = "".join(
            f'[[cluster.member]]\nid = {node}\nclient = "{seed}"\n'
            f'peer = "127.0.0.1:{free_port()}"\nadmin = "127.0.0.1:{free_port()}"\n'
            for node, seed in enumerate(self.seeds, 1)
        )
        for node in self._running:
            (directory / f"node{node}.toml").write_text(
                f'[node]\nid = {node}\ndata_dir = "node{node}"\n[cluster]\nname = "test"\nshards = 1\n{members}'
            )

    def start(self, node: int) -> None:
        command = [WEIR, "server", "--config", f"node{node}.toml", *self._flags]
        self._running[node].enter_context(running(command, self._directory / f"node{node}.log"))

    def kill(self, node: int) -> None:
        self._running[node].close()

    def ctl(self, *arguments: str) -> Any:
        """The answer of `weir ctl`, as JSON."""
        command = [WEIR, "ctl", "--server", ",".join(self.seeds), "--output", "json", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def leader(self) -> int:
        """The node that leads, once there is one."""
        return int(eventually(lambda: self.ctl("status")["shards"][0].get("leader"), "a leader"))

    def used(self, target: str) -> dict[str, int]:
        """Units that count against each limit."""
        return {limit["name"]: limit["used"] for limit in self.ctl("target", target)["limits"]}

    def count(self, target: str, what: str) -> int:
        """Calls of all priorities that are `waiting`, or were `admitted`, `deferred` or `throttled`."""
        return sum(priority[what] for priority in self.ctl("target", target)["priorities"])

    def apply(self, policy: str) -> None:
        file = self._directory / "policy.toml"
        file.write_text(policy)
        answer = self.ctl("apply", "--yes", "--file", str(file))
        assert "error" not in answer, answer

    def target(
        self,
        caps: Mapping[str, int],
        per: str = "60s",
        *,
        name: str | None = None,
        burst: str | None = None,
        priorities: Mapping[str, int] | None = None,
        **keys: object,
    ) -> str:
        """Creates a target and returns its name. By default its whole cap may start at once."""
        name = name or f"test/{uuid.uuid4().hex}"
        policy = "[[target]]\n"
        for key, value in {"name": name, "reply_window": "250ms", **keys}.items():
            policy += f"{key} = {json.dumps(value)}\n"
        for dimension, cap in caps.items():
            policy += f'[[target.limit]]\ndimension = "{dimension}"\ncap = {cap}\n'
            policy += f'per = "{per}"\nburst = "{burst or per}"\n'
        for priority, weight in (priorities or {"interactive": 5, "batch": 2}).items():
            policy += f'[[target.priority]]\nname = "{priority}"\nweight = {weight}\n'
        self.apply(policy)
        return name

    def target_with(self, keys: str) -> str:
        """Creates a target with these lines of a policy file and the priority `batch`, and returns its name."""
        name, priority = f"test/{uuid.uuid4().hex}", '[{ name = "batch", weight = 1 }]'
        self.apply(f'[[target]]\nname = "{name}"\npriority = {priority}\n{keys}')
        return name


@contextmanager
def cluster(directory: Path, nodes: int = 1, flags: Sequence[str] = ()) -> Iterator[Cluster]:
    """A cluster that has elected its leader."""
    weir = Cluster(directory, nodes, flags)
    with ExitStack() as stack:
        for node in range(1, nodes + 1):
            stack.callback(weir.kill, node)
            weir.start(node)
        eventually(lambda: all(listens(int(seed.split(":")[1])) for seed in weir.seeds), "nodes listen")
        weir.leader()
        yield weir


@contextmanager
def valkey(directory: Path) -> Iterator[str]:
    """The URL of a Valkey server that stores nothing on disk."""
    port = free_port()
    with running(["valkey-server", "--bind", "127.0.0.1", "--port", port, "--save", ""], directory / "valkey.log"):
        eventually(lambda: listens(port), "Valkey listens")
        yield f"redis://127.0.0.1:{port}"
