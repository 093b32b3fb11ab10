"""The processes of one run: Temporal, the gate's servers and the workers, all on loopback."""

import json
import random
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

from workloads import CAPS, TARGET, WEIGHTS, Settings

#: Seconds that a process may take to start, on a busy machine.
START_MAX_S = 90
#: Below the ports of outgoing connections, one of which could take that of a killed server.
PORTS = range(24_000, 32_000)
HOST = "127.0.0.1"


class FleetError(Exception):
    """A process did not do its part."""


def _free_ports() -> Iterator[int]:
    for port in random.sample(PORTS, len(PORTS)):
        with socket.socket() as probe:
            try:
                probe.bind((HOST, port))
            except OSError:
                continue
        yield port


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def provider_policy(slow: int) -> str:
    """The provider's caps."""
    lines = ["[[target]]", f'name = "{TARGET}"', "rejected_counts = false"]
    for dimension, cap in CAPS.items():
        lines += ["[[target.limit]]", f'dimension = "{dimension}"', f"cap = {cap}", f'per = "{slow}s"']
    for priority, weight in WEIGHTS.items():
        lines += ["[[target.priority]]", f'name = "P{priority}"', f"weight = {weight}"]
    return "\n".join(lines)


class Fleet:
    """Named processes, each with a log."""

    def __init__(self, folder: Path, weir: str) -> None:
        """Keeps logs and data in `folder`; `weir` is the path of the program."""
        self._folder, self._weir = folder, weir
        self._ports = _free_ports()
        self._commands: dict[str, tuple[str, ...]] = {}
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def start_temporal(self, *, durable: bool, fair: bool) -> str:
        """Returns its address. `fair` makes its queues heed fairness keys."""
        port = next(self._ports)
        flags = ["--headless", f"--ip={HOST}", f"--port={port}", "--log-level=error"]
        flags += ["--db-filename=temporal.db", "--sqlite-pragma=journal_mode=WAL"] * durable
        flags += ["--dynamic-config-value=matching.enableFairness=true"] * fair
        self._start("temporal", "temporal", "server", "start-dev", *flags)
        self._wait_for("Temporal", lambda: "Server:" in self._log("temporal").read_text())
        return f"{HOST}:{port}"

    def start_valkey(self) -> list[str]:
        """One primary without persistence. Returns its address."""
        port = next(self._ports)
        self._start("valkey", "valkey-server", "--bind", HOST, "--port", str(port), "--save", "")
        self._wait_for("Valkey", lambda: _listens(port))
        return [f"{HOST}:{port}"]

    def start_weir(self, policy: str, shards: int | None = None) -> list[str]:
        """Three nodes with this policy. Returns their addresses."""
        ports = {node: next(self._ports) for node in (1, 2, 3)}
        members = "".join(
            f'[[cluster.member]]\nid = {node}\nclient = "{HOST}:{port}"\n'
            f'peer = "{HOST}:{next(self._ports)}"\nadmin = "{HOST}:{next(self._ports)}"\n'
            for node, port in ports.items()
        )
        settings = "" if shards is None else f"shards = {shards}\n"
        for node in ports:
            name = f"weir{node}"
            config = f'[node]\nid = {node}\ndata_dir = "{name}"\n[cluster]\nname = "fleet"\n{settings}{members}'
            (self._folder / f"{name}.toml").write_text(config)
            self._start(name, self._weir, "server", "--config", f"{name}.toml")
        self._wait_for("Weir", lambda: all(map(_listens, ports.values())))
        servers = [f"{HOST}:{port}" for port in ports.values()]
        (self._folder / "policy.toml").write_text(policy)
        self._ctl(servers[0], "apply", "--yes", "-f", "policy.toml")
        return servers

    def start_workers(self, count: int, settings: Settings) -> None:
        """Their names are worker1, worker2, ..."""
        names = [f"worker{number + 1}" for number in range(count)]
        program = str(Path(__file__).resolve().with_name("worker.py"))
        for name in names:
            self._start(name, sys.executable, program, json.dumps(asdict(settings)))
        self._wait_for("a worker", lambda: all("ready\n" in self._log(name).read_text() for name in names))

    def leader(self, server: str) -> str:
        """The name of the node that leads the target's shard."""
        shard = json.loads(self._ctl(server, "target", TARGET))["shard"]
        groups = json.loads(self._ctl(server, "status"))["nodes"][0]["groups"]
        return next(f"weir{group['leader']}" for group in groups if group["shard"] == shard)

    def slot_changes(self) -> list[tuple[float, int]]:
        """When activity slots were taken (+1) and freed (-1)."""
        changes: list[tuple[float, int]] = []
        for log in self._folder.glob("worker*.log"):
            for life in log.read_text().split("ready\n"):
                lines = (line.split() for line in life.splitlines() if line.startswith("slot "))
                if own := [(float(words[1]), int(words[2])) for words in lines]:
                    # A killed worker frees all that it held.
                    changes += [*own, (own[-1][0], -sum(change for _, change in own))]
        return changes

    def kill(self, name: str) -> None:
        """Sends SIGKILL."""
        process = self._running.pop(name)
        process.kill()
        process.wait()

    def restart(self, name: str) -> None:
        """Starts a killed process again, with its ports and data."""
        self._start(name, *self._commands[name])

    def check(self) -> None:
        """Raises `FleetError` if a process has ended by itself."""
        for name, process in self._running.items():
            if process.poll() is not None:
                raise FleetError(f"{name} has ended:\n{self._log(name).read_text()[-2000:]}")

    def close(self) -> None:
        """Kills all."""
        for name in reversed(list(self._running)):
            self.kill(name)

    def _log(self, name: str) -> Path:
        return self._folder / f"{name}.log"

    def _start(self, name: str, *command: str) -> None:
        self._commands[name] = command
        with self._log(name).open("a") as log:
            self._running[name] = subprocess.Popen(command, stdout=log, stderr=log, cwd=self._folder)

    def _wait_for(self, what: str, ready: Callable[[], bool]) -> None:
        until = time.monotonic() + START_MAX_S
        while not ready():
            self.check()
            if time.monotonic() > until:
                raise FleetError(f"{what} did not start within {START_MAX_S} s")
            time.sleep(0.05)

    def _ctl(self, server: str, *arguments: str) -> str:
        command = [self._weir, "ctl", "--server", server, *arguments, "--output", "json"]
        done = subprocess.run(command, capture_output=True, text=True, cwd=self._folder, check=False)
        if done.returncode:
            raise FleetError(f"weir ctl {arguments[0]} failed: {done.stderr}{done.stdout}")
        return done.stdout
