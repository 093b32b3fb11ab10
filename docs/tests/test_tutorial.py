"""The tutorial's commands run as they are written, and print what it shows. Only ports and Raft's timeouts differ."""

import os
import random
import re
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from shlex import quote

import pytest

from pages import ROOT, Page
from terminal import Result, Terminal, terminal
from transcript import Step, steps

TUTORIAL = "docs/tutorial.md"
CONFIGS = "deploy/config/local"
# The ports of three nodes, counted from the first, which the tutorial has at 7400.
PORT_OFFSETS = (0, 1, 2, 10, 11, 12, 20, 21, 22)
# With the defaults, servers that an overloaded machine starves of processor time keep deposing their leaders.
RAFT_TIMEOUTS = {
    "WEIR__RAFT__HEARTBEAT_MS": "300",
    "WEIR__RAFT__ELECTION_MIN_MS": "1500",
    "WEIR__RAFT__ELECTION_MAX_MS": "3000",
}
# Only a failing test waits this long.
PATIENCE_S = 60
# These change nothing, so a reader can repeat them until an election is over.
REPEATABLE = ("weir ctl status", "weir ctl target ", "weir ctl explain ")


def free_base_port() -> int:
    """The first of nine free ports, below those that the system gives to outgoing connections."""
    while True:
        base = random.randrange(10_000, 21_900)
        with suppress(OSError), ExitStack() as probes:
            for offset in PORT_OFFSETS:
                probes.enter_context(socket.create_server(("127.0.0.1", base + offset)))
            return base


def with_ports(file: Path, base: int) -> str:
    return re.sub(r"127\.0\.0\.1:74(\d\d)\b", lambda port: f"127.0.0.1:{base + int(port[1])}", file.read_text())


def make_clone(directory: Path, base: int) -> dict[str, str]:
    """Puts what the tutorial needs of a clone into a directory, and returns the environment for its commands."""
    (directory / CONFIGS).mkdir(parents=True)
    for config in (ROOT / CONFIGS).glob("*.toml"):
        (directory / CONFIGS / config.name).write_text(with_ports(config, base))
    (directory / "bin").mkdir()
    (directory / "bin/weir").symlink_to(Path(os.environ["WEIR_BIN"]).resolve())
    path = f"{directory / 'bin'}:{os.environ['PATH']}"
    return {"PATH": path, "TMPDIR": str(directory), "WEIR_SERVER": f"127.0.0.1:{base}"} | RAFT_TIMEOUTS


def wait_for(shell: Terminal, is_done: Callable[[Result], bool] = lambda _: False) -> Result:
    """The result of the last command, once that has ended or is done, or once patience has run out."""
    deadline = time.monotonic() + PATIENCE_S
    while (result := shell.result()).code is None and not is_done(result) and time.monotonic() < deadline:
        time.sleep(0.02)
    return result


def failure(step: Step, result: Result) -> str:
    printed = f"exited with {result.code} and printed\n{result.output}"
    return f"{TUTORIAL}:{step.line}: `{step.command}` should print\n{step.shown}\nbut it {printed}"


def start(shell: Terminal, step: Step, base: int, log: Path) -> None:
    """Starts `weir dev`, which keeps its terminal. On a busy machine it also logs warnings, so its log is set aside."""
    shell.type(f"{step.command} --port {base} 2>{quote(str(log))}")
    result = wait_for(shell, lambda it: step.shows(it.output))
    if result.code is not None or not step.shows(result.output):
        pytest.fail(failure(step, result) + log.read_text())


def run(shell: Terminal, step: Step) -> None:
    code = 1 if step.shown.startswith("rejected") else 0
    deadline = time.monotonic() + PATIENCE_S
    while True:
        shell.type(step.command)
        result = wait_for(shell)
        if result.code == code and step.shows(result.output):
            return
        if not step.command.startswith(REPEATABLE) or time.monotonic() > deadline:
            pytest.fail(failure(step, result))
        time.sleep(0.1)


def test_the_tutorial_runs_as_written(tmp_path: Path) -> None:
    base = free_base_port()
    environment = make_clone(tmp_path, base)
    blocks = list(Page(with_ports(ROOT / TUTORIAL, base)).code_blocks())
    [policy] = [block.text for language, block in blocks if language == "toml"]
    (tmp_path / "policy.toml").write_text(policy)
    # WEIR_BIN stands in for the installation, which is the only command that is not run.
    others = [block.text for language, block in blocks if language not in ("toml", "console")]
    assert others == ["cargo install --path node --locked\n"]
    dev, *rest = (step for language, block in blocks if language == "console" for step in steps(block))
    stop_dev_at = [step.command for step in rest].index("mkdir weir-data")

    with terminal(tmp_path, environment) as first, terminal(tmp_path, environment) as second:
        start(first, dev, base, tmp_path / "dev.log")
        for step in rest[:stop_dev_at]:
            run(second, step)
        first.interrupt()
        assert wait_for(first).code == 0
        for step in rest[stop_dev_at:]:
            run(second, step)

    assert {it.name for it in tmp_path.iterdir()} == {"bin", "deploy", "dev.log"}, "the tutorial should clean up"


@pytest.mark.parametrize(
    ("shown", "output", "is_right"),
    [
        ("a  b\n", "\na     b\n\n", True),
        ("...\nb ... d\n...\n", "a\nb c c d\n", True),
        ("", "", True),
        ("", "a\n", False),
        ("a\n", "a\nb\n", False),
        ("a ...\n", "a b\nc\n", False),
        ("...\nused 1\n...\n", "used 12\n", False),
        ("1.1s\n", "101s\n", False),
    ],
)
def test_only_what_is_elided_may_differ(shown: str, output: str, is_right: bool) -> None:
    assert Step(1, "true", shown).shows(output) == is_right
