"""The tutorial's commands run as they are written, and print what it shows. Only ports and Raft's timeouts differ."""

from pathlib import Path

import pytest

from pages import ROOT
from reader import GATEWAY, Reader, free_base_port, install, wait_for, with_ports
from terminal import terminal
from transcript import Step

CONFIGS = "deploy/config/local"
# With the defaults, servers that an overloaded machine starves of processor time keep deposing their leaders.
RAFT_TIMEOUTS = {
    "WEIR__RAFT__HEARTBEAT_MS": "300",
    "WEIR__RAFT__ELECTION_MIN_MS": "1500",
    "WEIR__RAFT__ELECTION_MAX_MS": "3000",
}


def make_clone(directory: Path, base: int) -> dict[str, str]:
    """Puts what the tutorial needs of a clone into a directory, and returns the environment for its commands."""
    (directory / CONFIGS).mkdir(parents=True)
    for config in (ROOT / CONFIGS).glob("*.toml"):
        (directory / CONFIGS / config.name).write_text(with_ports(config.read_text(), base))
    return install(directory) | {"WEIR_SERVER": f"127.0.0.1:{base}"} | RAFT_TIMEOUTS


def test_the_tutorial_runs_as_written(tmp_path: Path) -> None:
    base = free_base_port()
    environment = make_clone(tmp_path, base)
    reader = Reader.of("docs/tutorial.md", base)
    # WEIR_BIN stands in for the installation, which is the only command that is not run.
    installation, (_, budget), (_, policy) = reader.files
    assert installation == ("sh", "cargo install --path node --locked\n")
    (tmp_path / "budget.toml").write_text(budget)
    (tmp_path / "policy.toml").write_text(policy)
    dev, *rest = reader.steps
    stop_dev_at = [step.command for step in rest].index("mkdir weir-data")
    readme = Reader.of("README.md", base)
    [first_call] = [step for step in readme.steps if step.command.startswith("curl")]

    with terminal(tmp_path, environment) as first, terminal(tmp_path, environment) as second:
        reader.start(first, dev, f"--port {base} --gateway-port {base + GATEWAY}", tmp_path / "dev.log")
        readme.run(second, first_call)
        for step in rest[:stop_dev_at]:
            reader.run(second, step)
        first.interrupt()
        assert wait_for(first).code == 0
        assert "token_file" not in (tmp_path / "dev.log").read_text(), "the gateway should keep its token's file"
        for step in rest[stop_dev_at:]:
            reader.run(second, step)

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
