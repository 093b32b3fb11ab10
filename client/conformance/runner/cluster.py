"""Real nodes on loopback, and the faults that they can suffer."""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import time
from asyncio.subprocess import Process
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

from . import Failure, Json
from .decisions import Decisions
from .processes import ENVIRONMENT, free_port, kill, send_signal, spawn
from .proxy import Proxy

WEIR = os.environ.get("WEIR_BIN", str(Path(__file__).resolve().parents[3] / "target/debug/weir"))
TARGET = "conformance"
NO_HISTORY = "[history]\nretention_hours = 0\n"

# How long the runner waits for what should happen. Only a failure takes this long, so it suits a slow machine.
PATIENCE_S = 40.0
POLL_S = 0.1


def quoted(path: Path | str) -> str:
    """As a string of TOML or YAML."""
    return json.dumps(str(path), ensure_ascii=False)


class Cluster:
    """Nodes are numbered from 1. Each advertises a proxy in place of its `proxied` port, so nobody goes around it.

    The proxies hand their operations to `decisions`. `replicas` is that of each shard, or 0 for the default.
    With `tls`, the nodes demand certificates. `settings` are further sections of each node's configuration.
    `region` is that of all nodes but an edge node.
    """

    def __init__(
        self,
        directory: Path,
        nodes: int,
        *,
        proxied: Literal["client", "peer"] | None = None,
        decisions: Decisions | None = None,
        replicas: int = 0,
        shards: int = 1,
        tls: bool = False,
        settings: str = NO_HISTORY,
        region: str = "",
    ) -> None:
        self.program: Sequence[str] = [WEIR]
        """The command of the nodes that are started from now on."""
        self.nodes = range(1, nodes + 1)
        self.running: dict[int, Process] = {}
        self.frozen: set[int] = set()
        self.proxies: list[Proxy] = []
        self.ports = {node: free_port() for node in self.nodes}
        self._directory = directory
        self._admin = {node: free_port() for node in self.nodes}
        self._peers = {node: free_port() for node in self.nodes}
        self._unproxied: dict[int, int] = {}
        self._seed: int | None = None
        self._environment = dict(ENVIRONMENT)
        if tls:
            self._issue_certificates("--client", "worker", "--node", ",".join(map(str, self.nodes)))
            self._environment |= {f"WEIR_{name.upper()}": file for name, file in self.credentials().items()}
        members = "".join(
            f'[[cluster.member]]\nid = {node}\nclient = "{self.address(node)}"\n'
            f'peer = "127.0.0.1:{self._peers[node]}"\nadmin = "127.0.0.1:{self._admin[node]}"\n'
            for node in self.nodes
        )
        for node in self.nodes:
            listen = {"client": self.ports[node], "peer": self._peers[node]}
            if proxied:
                advertised, listen[proxied] = listen[proxied], free_port()
                self.proxies.append(Proxy(advertised, listen[proxied], decisions))
            self._unproxied[node] = listen["client"]
            # Keys at their defaults are left out, since the first release refuses those that it lacks.
            self._config(node).write_text(
                f"[node]\nid = {node}\ndata_dir = {quoted(self.data_dir(node))}\n"
                + (f'region = "{region}"\n' if region else "")
                + f'[listen]\nclient = "127.0.0.1:{listen["client"]}"\npeer = "127.0.0.1:{listen["peer"]}"\n'
                + f"{settings}[cluster]\nshards = {shards}\n"
                + (f"replicas = {replicas}\n" if replicas else "")
                + members
                + (self._tls_section(node) if tls else "")
            )

    def _config(self, node: int) -> Path:
        return self._directory / f"node{node}.toml"

    def _tls_section(self, node: int) -> str:
        files = self.credentials(f"node-{node}")
        return "[tls]\n" + "".join(f"{name} = {quoted(file)}\n" for name, file in files.items())

    def _issue_certificates(self, *holders: str) -> None:
        command = [WEIR, "certs", "--dir", str(self._directory / "certs"), "--host", "127.0.0.1", *holders]
        try:
            subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=True)
        except OSError as error:
            raise Failure(f"cannot start {WEIR}: {error.strerror}") from None
        except subprocess.CalledProcessError as error:
            raise Failure(f"weir certs failed: {error.stderr}") from None

    def credentials(self, holder: str = "worker") -> dict[str, str]:
        """The files for TLS, by the names that the configuration and the driver protocol give them."""
        files = {"ca": "ca.crt", "cert": f"{holder}.crt", "key": f"{holder}.key"}
        return {name: str(self._directory / "certs" / file) for name, file in files.items()}

    def data_dir(self, node: int) -> Path:
        return self._directory / f"node{node}"

    def address(self, node: int) -> str:
        return f"127.0.0.1:{self.ports[node]}"

    @property
    def servers(self) -> list[str]:
        return [self.address(node) for node in self.nodes]

    async def start(self, nodes: Sequence[int] = ()) -> None:
        """Starts these nodes, or all that do not run, and wakes those that are frozen. Returns when all are ready."""
        self.thaw()
        for node in nodes or self.nodes:
            if node not in self.running:
                command = [*self.program, "server", "--config", str(self._config(node))]
                if self._seed is not None and node != self._seed:
                    command += ["--join", f"127.0.0.1:{self._peers[self._seed]}"]
                self.running[node] = await spawn(command, self._directory / f"node{node}.log")
        until = time.monotonic() + PATIENCE_S
        for node, process in self.running.items():
            while " 200 " not in (await self._get(node, "/readyz"))[:16]:
                if process.returncode is not None or time.monotonic() > until:
                    raise Failure(f"node {node} did not become ready")
                await asyncio.sleep(POLL_S)

    async def stop(self, node: int) -> None:
        """Sends SIGTERM, as for a planned restart. Fails unless the node exits with 0."""
        send_signal(self.running[node], signal.SIGTERM)
        try:
            code = await asyncio.wait_for(self.running[node].wait(), PATIENCE_S)
        except TimeoutError:
            raise Failure(f"node {node} did not stop") from None
        del self.running[node]
        if code != 0:
            raise Failure(f"node {node} stopped with the code {code}")

    async def restore(self, backup: Path, node: int, *flags: str) -> None:
        """Loses all nodes with their data, and starts a new cluster on one of them. `start` lets the others join it."""
        await self.kill(*self.running)
        for lost in self.nodes:
            await asyncio.to_thread(shutil.rmtree, self.data_dir(lost))
        command = [*self.program, "restore", str(backup), "--config", str(self._config(node)), *flags]
        if await (await spawn(command, self._directory / "restore.log")).wait() != 0:
            raise Failure("weir restore failed, as restore.log tells")
        self._seed = node
        await self.start([node])

    async def add_edge(self, node: int, region: str, via: int) -> None:
        """Starts an edge node in a cluster with TLS. It is among `running`, but not among `nodes`."""
        await asyncio.to_thread(self._issue_certificates, "--node", str(node))
        self.ports[node], self._admin[node] = free_port(), free_port()
        self._config(node).write_text(
            f'[node]\nid = {node}\ndata_dir = {quoted(self.data_dir(node))}\nregion = "{region}"\nedge = true\n'
            f'client = "{self.address(node)}"\npeer = "127.0.0.1:{free_port()}"\n'
            f'admin = "127.0.0.1:{self._admin[node]}"\n{self._tls_section(node)}'
        )
        self._seed = via
        await self.start([node])

    async def close(self) -> None:
        for proxy in self.proxies:
            proxy.close()
        await self.kill(*self.running)

    async def kill(self, *nodes: int) -> None:
        await asyncio.gather(*[kill(self.running.pop(node)) for node in nodes if node in self.running])

    def freeze(self, node: int) -> None:
        if node in self.running:
            send_signal(self.running[node], signal.SIGSTOP)
            self.frozen.add(node)

    def thaw(self) -> None:
        for node in self.frozen & self.running.keys():
            send_signal(self.running[node], signal.SIGCONT)
        self.frozen.clear()

    async def ctl(self, *arguments: str) -> Json:
        """The answer of `weir ctl`, which is repeated while the cluster is unavailable."""
        servers = ",".join(self.address(node) for node in self.running if node not in self.frozen)
        command = [WEIR, "ctl", "--server", servers, "--output", "json", *arguments]
        until = time.monotonic() + PATIENCE_S
        while True:
            pipe = asyncio.subprocess.PIPE
            process = await asyncio.create_subprocess_exec(*command, stdout=pipe, stderr=pipe, env=self._environment)
            output, errors = await process.communicate()
            answer: Json = json.loads(output) if output else {"error": errors.decode()}
            if "error" not in answer and process.returncode != 3:
                return answer
            if process.returncode != 3 or time.monotonic() > until:
                raise Failure(f"weir ctl {arguments[0]} failed: {answer.get('error', answer)}")
            await asyncio.sleep(POLL_S)

    async def leader(self, shard: int = 0) -> int:
        until = time.monotonic() + PATIENCE_S
        while time.monotonic() < until:
            for node in self.running.keys() - self.frozen:
                if f'weir_raft_is_leader{{shard="{shard}"}} 1' in await self._get(node, "/metrics"):
                    return node
            await asyncio.sleep(POLL_S)
        raise Failure(f"shard {shard} has no leader")

    async def moved(self) -> None:
        """Returns when the first shard has its configured replicas. Every founder has one at first."""
        until = time.monotonic() + PATIENCE_S
        logs = [self._directory / f"node{node}.log" for node in self.nodes]
        while not any('"a group has moved","group":"shard 0"' in it.read_text(errors="replace") for it in logs):
            if time.monotonic() > until:
                raise Failure("shard 0 did not get its replicas")
            await asyncio.sleep(POLL_S)

    async def apply(self, policy: str) -> None:
        file = self._directory / "policy.toml"
        file.write_text(policy)
        for target in (await self.ctl("apply", "--yes", "--file", str(file)))["targets"]:
            if "error" in target:
                raise Failure(f"the policy of {target['target']} was not applied: {target['error']}")

    async def enable_access(self) -> str:
        """Turns access control on, and returns the token of a principal with the role `client`."""
        tokens = []
        for principal, role in (("runner", "cluster-admin"), ("fleet", "client")):
            await self.ctl("access", "set", principal, "--roles", role)
            tokens.append(str((await self.ctl("access", "token", principal))["token"]))
        self._environment["WEIR_TOKEN"] = tokens[0]
        await self.ctl("access", "enable")
        return tokens[1]

    async def grants_made(self) -> int:
        """How many asks the running nodes have admitted. It is read past the proxies, so their faults do not matter."""
        return await self.counted("weir_admit_decisions_total", 'outcome="admitted"')

    async def counted(self, metric: str, label: str = "") -> int:
        """The sum of a counter at the running nodes, over the series that have this label."""
        pages = [await self._get(node, "/metrics") for node in self.running.keys() - self.frozen]
        lines = [line for page in pages for line in page.splitlines() if line.startswith(metric)]
        return sum(int(line.split()[-1]) for line in lines if label in line)

    async def read(self, path: str) -> Json:
        """An answer of the HTTP API without TLS. It is read past the proxies, and repeated until it has no error."""
        until, node = time.monotonic() + PATIENCE_S, min(self.running)
        while " 200 " not in (response := await self._get(node, path, self._unproxied[node]))[:16]:
            if time.monotonic() > until:
                raise Failure(f"GET {path} failed: {response}")
            await asyncio.sleep(POLL_S)
        answer: Json = json.loads(response.partition("\r\n\r\n")[2])
        return answer

    async def _get(self, node: int, path: str, port: int = 0) -> str:
        """The whole response of a node's `port`, by default its admin port, or nothing if it does not answer."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                reader, writer = await asyncio.open_connection("127.0.0.1", port or self._admin[node])
                try:
                    writer.write(f"GET {path} HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n".encode())
                    return (await reader.read()).decode()
                finally:
                    writer.close()
        except OSError:
            return ""
