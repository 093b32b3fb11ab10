"""Runs the snippets of the engines' manuals against `weir dev`."""

import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from servers import WEIR, eventually, free_port, running

PROVIDER = "127.0.0.1:7500"
"""The mock provider of `weir dev`."""


def blocks(page: Path) -> list[tuple[str, str]]:
    """The language and the text of each block of code."""
    return re.findall(r"^```(\w*)\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


@dataclass(frozen=True)
class DevCluster:
    directory: Path
    address: str
    provider: str

    def program(self, text: str) -> Path:
        """A file with this program, but for its addresses."""
        assert "127.0.0.1:7400" in text
        program = self.directory / "pasted_program.py"
        program.write_text(text.replace("127.0.0.1:7400", self.address).replace(PROVIDER, self.provider))
        return program

    def python(self, text: str) -> str:
        """What a program prints."""
        env = os.environ | {"no_proxy": "127.0.0.1"}
        return subprocess.check_output([sys.executable, self.program(text)], text=True, timeout=100, env=env)

    def shell(self, text: str) -> str:
        env = os.environ | {"WEIR_SERVER": self.address, "PATH": f"{self.directory}:{os.environ['PATH']}"}
        return subprocess.check_output(["sh", "-ec", text], text=True, timeout=100, env=env)

    def target(self, name: str) -> Any:
        return json.loads(self.shell(f"weir ctl --output=json target {name}"))

    def served(self) -> int:
        """Calls that the mock provider has answered."""
        with closing(HTTPConnection(self.provider)) as connection:
            connection.request("GET", "/mock")
            return int(json.load(connection.getresponse())["calls"]["served"])

    def admitted(self, target: str = "demo/chat") -> int:
        return sum(it["admitted"] - it["late"] for it in self.target(target)["priorities"])


@contextmanager
def dev_cluster(directory: Path) -> Iterator[DevCluster]:
    (directory / "weir").symlink_to(Path(WEIR).resolve())
    port, log = dev_port(), directory / "weir.log"
    # The ports of the nodes are still free too.
    provider = next(it for it in iter(free_port, None) if not port <= it <= port + 22)
    with running([WEIR, "dev", "--port", port, "--provider-port", provider, "--data", "data"], log):
        eventually(lambda: "admit" in log.read_text(), "weir dev prints its commands")
        yield DevCluster(directory, f"127.0.0.1:{port}", f"127.0.0.1:{provider}")


def dev_port() -> int:
    """The first of the nine ports that `weir dev` takes."""
    while True:
        base = free_port()
        with suppress(OSError), ExitStack() as probes:
            for offset in (0, 1, 2, 10, 11, 12, 20, 21, 22):
                probes.enter_context(socket.socket()).bind(("127.0.0.1", base + offset))
            return base
