"""The packages in WEIR_DIST, and a user's machine to try them on."""

import json
import os
import random
import re
import shutil
import socket
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from builder.parts import PARTS, choose
from builder.source import ROOT, Platform, read_release
from support import fetch, run, server, until

DIST = Path(os.environ["WEIR_DIST"])
RELEASE = read_release(ROOT, Platform.current())
CHOSEN = choose(os.environ["WEIR_PARTS"].split(), RELEASE.platform)
NOTICES = {"LICENSE", "RUST-NOTICES.html", "THIRD-PARTY-NOTICES.txt"}
CALL = json.dumps({"target": "llm", "cost": {"requests": 1}, "wait_ms": 30000})
# From the first client port of `weir dev` to the admin port of its third node.
DEV_PORTS = 23
# Where its mock provider listens: the first of those ports that no node takes.
PROVIDER_OFFSET = 3


def tries(part: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(part not in CHOSEN, reason=f"{part} is not chosen")


def package(part: str, pattern: str = "*") -> Path:
    files = [it for it in DIST.glob("*") if PARTS[part].owns(it, RELEASE) and fnmatchcase(it.name, pattern)]
    assert len(files) == 1, f"{DIST} has {files}: run `bash .ci/release {part}`"
    return files[0]


def user_environment(home: Path, *folders: Path) -> dict[str, str]:
    """Has only these folders on the path, so neither Rust nor anything of the checkout."""
    path = os.pathsep.join(map(str, folders))
    assert not shutil.which("cargo", path=path)
    return {"HOME": str(home), "PATH": path}


def free_dev_port() -> int:
    """Below the ports that Linux and macOS give to outgoing connections."""
    for first in random.sample(range(10_000, 30_000), 100):
        with suppress(OSError), ExitStack() as held:
            for port in range(first, first + DEV_PORTS):
                held.enter_context(socket.create_server(("127.0.0.1", port)))
            return first
    pytest.fail(f"no {DEV_PORTS} ports in a row are free")


@contextmanager
def weir_dev(home: Path, env: dict[str, str]) -> Iterator[str]:
    """Runs the `weir` on that path, and yields its address. It must be of this release, and stop cleanly."""
    assert run("weir", "--version", env=env).split()[:2] == ["weir", RELEASE.version]
    port, log = free_dev_port(), home / "weir.log"
    ports = [f"--port={port}", f"--provider-port={port + PROVIDER_OFFSET}"]
    with server(home, "weir", "dev", *ports, env=env) as process:
        until(lambda: process.poll() is not None or "Weir is running" in log.read_text())
        assert process.poll() is None, log.read_text()
        yield f"127.0.0.1:{port}"
    assert process.returncode == 0, log.read_text()


def with_addresses(program: str, address: str) -> str:
    """A program of the manual, for the `weir dev` at this address."""
    host, port = address.split(":")
    return program.replace("127.0.0.1:7400", address).replace("127.0.0.1:7500", f"{host}:{int(port) + PROVIDER_OFFSET}")


def program_in(description: str) -> str:
    """The one program in a package's description, which must also have no link into the checkout."""
    assert not re.search(r"\]\((?!https?:)", description)
    (program,) = re.findall(r"^```(?:js|python)\n(.*?)^```", description, re.MULTILINE | re.DOTALL)
    return str(program)


def assert_has_examples(prefix: Path) -> None:
    tracked = run("git", "ls-files", "config", "proxies", "chart/monitoring", ":!proxies/tests", cwd=ROOT / "deploy")
    folder = prefix / "share/weir/examples"
    packed = {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    assert packed == {name.removeprefix("chart/"): (ROOT / "deploy" / name).read_bytes() for name in tracked.split()}


def assert_granted(answer: str) -> None:
    admitted = json.loads(answer)
    assert admitted["grant"]
    assert admitted["charged"]["requests"] == 1


def assert_serves(home: Path, prefix: Path) -> None:
    """The program under a prefix admits a call and serves its console, and its other files are in place."""
    with weir_dev(home, user_environment(home, prefix / "bin")) as address:
        assert_granted(fetch(urllib.request.Request(f"http://{address}/v1/admit", CALL.encode())))
        assert "<html" in fetch(urllib.request.Request(f"http://{address}/", headers={"Accept": "text/html"}))
    assert ".TH " in run("gzip", "-dc", prefix / "share/man/man1/weir-ctl-apply.1.gz")
    completes = 'source "$1"; COMP_WORDS=(weir ctl ok-to-stop --wa) COMP_CWORD=3; _weir weir --wa; echo $COMPREPLY'
    assert run("bash", "-c", completes, "bash", prefix / "share/bash-completion/completions/weir") == "--wait\n"
