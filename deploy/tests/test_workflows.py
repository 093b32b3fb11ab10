"""What starts the checks on GitHub, and that nothing is published without them. actionlint checks the syntax."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from support import DEPLOY, run

ROOT = DEPLOY.parent
SCRIPTS = [".ci/run", ".ci/nightly"]
PARTS = "./.github/workflows/parts.yml"
# A script with the real frame, and a part for each way to end.
SAMPLE = """
set -euo pipefail
source .ci/parts
# Passes.
part_passing() { true; }
# Fails.
part_failing() { false; }
# Has no network.
part_offline() { skip 'no network'; }
choose_parts "$@"
attempt build true
attempt_parts "${chosen[@]}"
conclude
"""

Table = dict[Any, Any]


def workflow(path: str) -> Table:
    """All values are text, and so is the key `on`, which YAML would take for true."""
    return yaml.load((ROOT / path).read_text(), yaml.BaseLoader)


def awaited(jobs: Table, name: str) -> set[str]:
    """The jobs that must have passed before this one starts."""
    needs = jobs[name].get("needs", [])
    direct = {needs} if isinstance(needs, str) else set(needs)
    return direct.union(*(awaited(jobs, it) for it in direct))


def scripts_of(job: Table) -> set[str]:
    """The scripts whose parts a job runs in any case, through workflows of the same commit."""
    called = job.get("uses", "")
    if "if" in job or not called.startswith("./"):
        return set()
    if called == PARTS:
        return {job["with"]["script"]}
    return {script for it in workflow(called)["jobs"].values() for script in scripts_of(it)}


def can_publish(job: Table) -> bool:
    """Whether it has a secret, or a right to write."""
    return "environment" in job or "secrets" in json.dumps(job) or "write" in json.dumps(job.get("permissions"))


def run_step(name: str, folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs the step that has its job's name as its id, in the way of GitHub's `shell: bash`."""
    step = next(it for it in workflow(PARTS)["jobs"][name]["steps"] if it.get("id") == name)
    command = ["bash", "-eo", "pipefail", "-c", step["run"]]
    return subprocess.run(command, cwd=folder, env=os.environ | variables, capture_output=True, text=True)


def test_whatever_can_publish_waits_for_both_scripts() -> None:
    publishers = set()
    for file in (ROOT / ".github/workflows").iterdir():
        whole = workflow(str(file))
        jobs = whole.pop("jobs")
        assert whole["permissions"] == {"contents": "read"}
        assert not can_publish(whole)
        for name in (name for name, job in jobs.items() if can_publish(job)):
            publishers.add(name)
            before = awaited(jobs, name)
            assert {script for it in before for script in scripts_of(jobs[it])} == set(SCRIPTS), name
            # With a function such as always(), a job starts although one that it needs has failed.
            assert {jobs[it].get("if") for it in {name, *before}} <= {None, "github.event_name == 'push'"}, name
    assert publishers == {"pypi", "npm", "image-and-chart", "github"}


@pytest.mark.parametrize(
    ("file", "script", "events"),
    [("run.yml", ".ci/run", {"push", "pull_request"}), ("nightly.yml", ".ci/nightly", {"schedule"})],
)
def test_each_script_starts_by_itself(file: str, script: str, events: set[str]) -> None:
    whole = workflow(f".github/workflows/{file}")
    assert events <= set(whole["on"])
    assert [scripts_of(it) for it in whole["jobs"].values()] == [{script}]


def test_no_part_is_left_out_or_excused() -> None:
    jobs = workflow(PARTS)["jobs"]
    assert jobs["part"]["strategy"]["matrix"] == {"part": "${{ fromJSON(needs.list.outputs.parts) }}"}
    assert "continue-on-error" not in json.dumps(jobs)
    steps = {it.get("id", it.get("uses")): it for it in jobs["part"]["steps"]}
    assert not any("if" in it for it in [*jobs.values(), steps["part"]])
    # Without a `ref`, it is the commit that started the workflow.
    checkout = next(it for name, it in steps.items() if str(name).startswith("actions/checkout@"))
    assert checkout["with"] == {"fetch-depth": "0", "persist-credentials": "false"}


@pytest.mark.parametrize("script", SCRIPTS)
def test_the_matrix_has_the_parts_that_the_script_lists(script: str, tmp_path: Path) -> None:
    done = run_step("list", ROOT, SCRIPT=script, GITHUB_OUTPUT=str(tmp_path / "output"))
    assert done.returncode == 0, done.stderr
    outputs = dict(it.split("=") for it in (tmp_path / "output").read_text().splitlines())
    listed = [it.split()[0] for it in run("bash", script, "--list", cwd=ROOT).splitlines()]
    assert json.loads(outputs["parts"]) == listed != []
    assert f'rust-version = "{outputs["rust"]}"' in (ROOT / "Cargo.toml").read_text()


@pytest.mark.parametrize(
    ("part", "code", "told"), [("passing", 0, "2 passed"), ("failing", 1, "1 failed"), ("offline", 1, "was skipped")]
)
def test_only_a_part_that_has_passed_passes_its_job(part: str, code: int, told: str, tmp_path: Path) -> None:
    (tmp_path / ".ci").mkdir()
    shutil.copy(ROOT / ".ci/parts", tmp_path / ".ci")
    (tmp_path / ".ci/sample").write_text(SAMPLE)
    folder = str(tmp_path)
    done = run_step("part", tmp_path, SCRIPT=".ci/sample", PART=part, RUNNER_TEMP=folder, TMPDIR=folder)
    assert (done.returncode, told in done.stdout) == (code, True), done
