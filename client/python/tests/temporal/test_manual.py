"""The snippets of the guide to Temporal and of the experiment's README, as a reader would paste them."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from pasted import blocks, dev_cluster
from servers import PACKAGE

from .test_experiment import EXAMPLE

MANUAL = PACKAGE.parents[1] / "docs/guides/temporal.md"
EXPERIMENT = EXAMPLE / "README.md"


def test_the_manual_runs_as_written_but_for_its_ports(temporal: str, tmp_path: Path) -> None:
    assert [language for language, _ in blocks(MANUAL)] == ["python", "python", "toml", "python", "sh"]
    with dev_cluster(tmp_path) as weir:
        for calls, (_, program) in enumerate(blocks(MANUAL)[:2], 1):
            assert "Hello!" in weir.python(program.replace("127.0.0.1:7233", temporal))
            assert weir.admitted() == calls
        assert "tenant acme in batch" in weir.shell(blocks(MANUAL)[-1][1])


def test_the_recipe_for_deployments_learns_the_limits_that_they_report(temporal: str, tmp_path: Path) -> None:
    _, second, policy, recipe, _ = (text for _, text in blocks(MANUAL))
    program, activities = re.subn(r"@activity\.defn\n.*\n.*\n", lambda _: recipe, second)
    program, plugins = re.subn(r"plugin = WeirPlugin\(\n.*\n.*\n    \)", "plugin = routing_plugin()", program)
    assert (activities, plugins) == (1, 1)
    (tmp_path / "policy.toml").write_text(policy)
    with dev_cluster(tmp_path) as weir:
        weir.shell(f"weir ctl apply --yes --file {tmp_path / 'policy.toml'}")
        program = program.replace("127.0.0.1:7233", temporal).replace("agent-2", "agent-3")
        assert "total_tokens" in weir.python(program)
        assert (weir.admitted("deployments"), weir.served()) == (1, 1)
        [account] = weir.target("deployments")["provider_accounts"]
        limits = {it["dimension"]: it["reported"] for it in account["limits"]}
        assert limits == {"requests": 300, "tokens": 1_000_000}


def commands() -> list[list[str]]:
    [(language, text)] = blocks(EXPERIMENT)
    assert language == "console"
    return [shlex.split(line.removeprefix("$ ")) for line in text.splitlines()]


def test_the_experiment_installs_what_it_imports() -> None:
    """.ci/python-install runs the installation itself."""
    (pip, install, package, *others), _ = commands()
    assert (pip, install, package) == ("pip", "install", "./client/python[temporal]")
    sources = list(EXPERIMENT.parent.glob("*.py"))
    words = [line.split() for source in sources for line in source.read_text().splitlines()]
    imported = {
        it[1].split(".")[0] for it in words if it[:1] == ["import"] or (it[:1], it[2:3]) == (["from"], ["import"])
    }
    own = {source.stem for source in sources} | {"weir_client", "temporalio"}
    assert imported - own - sys.stdlib_module_names == set(others)


def test_the_experiment_starts_as_written() -> None:
    """Its options are all read before `--help`. test_experiment.py goes on from there, with a short run."""
    _, (python, *arguments) = commands()
    assert (python, arguments) == ("python", [str((EXAMPLE / "run.py").relative_to(PACKAGE.parents[1]))])
    [flags] = [it for it in EXPERIMENT.read_text().split("`") if it.startswith("--workloads")]
    subprocess.run([sys.executable, *arguments, *flags.split(), "--help"], cwd=PACKAGE.parents[1], check=True)
