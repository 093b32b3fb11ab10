"""Real servers for tests, on free ports of loopback.

The tests in `deploy` and `benches/scale` import this file too, and `.ci/python-install` copies it alone into an empty
environment. So it may import only the standard library.
"""

import json
import os
import random
import shutil
import signal
import socket
import subprocess
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from http.server import HTTPServer
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

PACKAGE = Path(__file__).resolve().parents[1]
WEIR = os.environ.get("WEIR_BIN", str(PACKAGE.parents[1] / "target/debug/weir"))
# What a probe raises while a server does not answer yet, or its answer still lacks a field.
NOT_READY = (OSError, LookupError)

# Below the ports that the system gives to outgoing connections, so that a restarted server finds its own still free.
# `.ci/run` moves the range for a suite that runs beside another one with these ports.
_FIRST_PORT = int(os.environ.get("TESTS_FIRST_PORT", "12000"))
# Each process of pytest-xdist has a part of the range. A gap follows it, since `weir dev` takes later ports too.
_PART = 10_000 // int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
_OWN_FIRST = _FIRST_PORT + _PART * int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
_OWN_PORTS = range(_OWN_FIRST, _OWN_FIRST + _PART - 30)
_ports = iter(random.SystemRandom().sample(_OWN_PORTS, len(_OWN_PORTS)))


def free_port() -> int:
    for port in _ports:
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no free port")


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def eventually(
    probe: Callable[[], T | None],
    what: str,
    within: float = 60,
    *,
    every: float = 0.05,
    despite: tuple[type[Exception], ...] = (),
) -> T:
    """The first true result of `probe`. Times are in seconds. The exceptions in `despite` count as a false result."""
    until = time.monotonic() + within
    while True:
        try:
            if result := probe():
                return result
            last = repr(result)
        except despite as error:
            last = f"{type(error).__name__}: {error}"
        assert time.monotonic() < until, f"not within {within} s: {what}; the last result was {last}"
        time.sleep(every)


@contextmanager
def launched(
    command: Sequence[object], log: Path, environment: Mapping[str, str], grace_s: float = 0
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in the directory of its log, with only this environment.

    At the end it gets `grace_s` seconds to stop after SIGTERM, and is then killed with all its children.
    """
    program = shutil.which(str(command[0]), path=environment.get("PATH"))
    assert program, f"{command[0]} is missing: this suite's script in .ci builds or installs all that it needs"
    with log.open("ab") as output:
        process = subprocess.Popen(
            [os.path.abspath(program), *map(str, command[1:])],
            cwd=log.parent,
            env=environment,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        yield process
    finally:
        if grace_s:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(grace_s)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        # Shown by pytest if the test failed.
        print(f"--- {log}\n{log.read_text(errors='replace')[-4000:]}")


def running(command: Sequence[object], log: Path, **env: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
    """Runs a program with these further variables, and kills it with all its children at the end."""
    return launched(command, log, os.environ | env)


@contextmanager
def serving(server: HTTPServer) -> Iterator[int]:
    """Runs a server of the test's own in a thread, and yields its port."""
    with server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


class Nodes:
    """Weir with one shard and a process for each node. Nodes are numbered from 1.

    `flags` go to each `weir server`, and `settings` returns further sections for the configuration of a node.
    """

    def __init__(
        self, directory: Path, nodes: int, flags: Sequence[str] = (), settings: Callable[[int], str] = lambda _: ""
    ) -> None:
        self.directory = directory
        self.ports = {node: free_port() for node in range(1, nodes + 1)}
        self.admin_ports = {node: free_port() for node in self.ports}
        self.seeds = [f"127.0.0.1:{port}" for port in self.ports.values()]
        # The nodes that have been started, and not killed since.
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._flags = flags
        self._running = {node: ExitStack() for node in self.ports}
        members = "".join(
            f'[[cluster.member]]\nid = {node}\nclient = "{seed}"\n'
            f'peer = "127.0.0.1:{free_port()}"\nadmin = "127.0.0.1:{self.admin_ports[node]}"\n'
            for node, seed in enumerate(self.seeds, 1)
        )
        for node in self.ports:
            (directory / f"node{node}.toml").write_text(
                f'[node]\nid = {node}\ndata_dir = "node{node}"\n{settings(node)}'
                f'[cluster]\nname = "test"\nshards = 1\n{members}'
            )

    def start(self, *nodes: int) -> None:
        for node in nodes:
            command = [WEIR, "server", "--config", f"node{node}.toml", *self._flags]
            log = self.directory / f"node{node}.log"
            self.processes[node] = self._running[node].enter_context(running(command, log))

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.processes.pop(node, None)
            self._running[node].close()

    def freeze(self, node: int) -> None:
        """Returns once the node stands still. On a busy machine, its threads may go on for a while after the signal."""
        self.processes[node].send_signal(signal.SIGSTOP)
        os.waitpid(self.processes[node].pid, os.WUNTRACED)

    def thaw(self, node: int) -> None:
        self.processes[node].send_signal(signal.SIGCONT)

    def run_ctl(self, servers: Iterable[str], *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs `weir ctl` against these addresses, with JSON as its output."""
        command = [WEIR, "ctl", "--server", ",".join(servers), "--output", "json", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def ctl(self, *arguments: str) -> Any:
        """The answer of `weir ctl`, as JSON, even if that is an error."""
        done = self.run_ctl(self.seeds, *arguments)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def leader(self) -> int:
        """The node that leads, once there is one."""
        return int(eventually(lambda: self.ctl("status")["shards"][0]["leader"], "a leader", despite=NOT_READY))

    def used(self, target: str) -> dict[str, int]:
        """Units that count against each limit."""
        return {limit["name"]: limit["used"] for limit in self.ctl("target", target)["limits"]}

    def apply(self, policy: str) -> None:
        file = self.directory / "policy.toml"
        file.write_text(policy)
        answer = self.ctl("apply", "--yes", "--file", str(file))
        assert "error" not in answer, answer


class Cluster(Nodes):
    """Nodes with the targets that the tests of the client need."""

    def count(self, target: str, what: str) -> int:
        """Calls of all priorities that are `waiting`, or were `admitted`, `deferred` or `throttled`."""
        return sum(priority[what] for priority in self.ctl("target", target)["priorities"])

    def admitted(self, target: str) -> int:
        """Without the grants that came too late to be used."""
        return sum(it["admitted"] - it["late"] for it in self.ctl("target", target)["priorities"])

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

    def routed_target(self, **slots: int) -> str:
        """Creates a target with the upstreams `east` and `west`, and returns its name.

        `slots` has the number of calls that may run at once at an upstream.
        """
        name = f"test/{uuid.uuid4().hex}"
        policy = f'[[target]]\nname = "{name}"\nprovider = "any"\nreply_window = "10s"\n'
        policy += 'priority = [{ name = "batch", weight = 1 }]\n'
        for upstream, cap in slots.items():
            policy += f'[[target.limit]]\nname = "{upstream}"\nonly = {{ provider = "{upstream}" }}\n'
            policy += f'dimension = "requests"\nkind = "slots"\ncap = {cap}\nttl = "30s"\n'
        for upstream in ("east", "west"):
            policy += f'[[target.upstream]]\nname = "{upstream}"\nprofile = "openai"\n'
            policy += 'limit = [{ dimension = "requests", per = "60s", start_cap = 600_000 }]\n'
        self.apply(policy)
        return name


@contextmanager
def cluster(directory: Path, nodes: int = 1, flags: Sequence[str] = ()) -> Iterator[Cluster]:
    """A cluster that has elected its leader."""
    weir = Cluster(directory, nodes, flags)
    with ExitStack() as stack:
        stack.callback(weir.kill, *weir.ports)
        weir.start(*weir.ports)
        eventually(lambda: all(map(listens, weir.ports.values())), "nodes listen")
        weir.leader()
        yield weir


@contextmanager
def valkey(directory: Path) -> Iterator[str]:
    """The URL of a Valkey server that stores nothing on disk."""
    port = free_port()
    with running(["valkey-server", "--bind", "127.0.0.1", "--port", port, "--save", ""], directory / "valkey.log"):
        eventually(lambda: listens(port), "Valkey listens")
        yield f"redis://127.0.0.1:{port}"
