"""How the scripts choose, run and report their parts. Each real script runs in a copy, with stand-ins for its tools."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

CI = Path(__file__).resolve().parents[1]
# These programs and scripts are replaced by one that only notes its call.
PROGRAMS = ("cargo", "chrt", "git", "shellcheck", "ruff", "pytest")
SUITES = "compat simulate python typescript go conformance proxies gateway openapi console docs deploy".split()  # noqa: SIM905
STAND_IN = """#!/bin/sh
call="${0##*/} $*"
echo "$call" >>"$CALLS"
! echo "$call" | grep -Eq -- "$FAILING"
"""


@pytest.fixture
def run(tmp_path):
    copy, programs = tmp_path / ".ci", tmp_path / "bin"
    (copy / "tests").mkdir(parents=True)
    programs.mkdir()
    for name in ("run", "nightly", "measure", "parts", "builds", "cached"):
        shutil.copy(CI / name, copy)
    installers = re.findall(r"^(\w+)\(\) ", (CI / "tools").read_text(), re.MULTILINE)
    (copy / "tools").write_text("".join(f"{it}() {{ :; }}\n" for it in installers))
    for path in [copy / it for it in SUITES] + [programs / it for it in PROGRAMS]:
        path.write_text(STAND_IN)
        path.chmod(0o755)

    def run(script, *arguments, failing="^$", **variables):
        """The exit status, the result of each part, and the calls of tools. Calls that match `failing` fail."""
        calls = tmp_path / "calls"
        calls.write_text("")
        path = f"{programs}:{os.defpath}"
        env = {"PATH": path, "HOME": str(tmp_path), "CALLS": str(calls), "FAILING": failing, "WEIR_BIN": "/bin/true"}
        env |= variables
        # Tests that were started in the background ignore interrupts, and the script would inherit that.
        command = ["env", "--default-signal=INT", "bash", copy / script, *arguments]
        done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
        (tmp_path / "printed").write_text(done.stdout)
        results = dict(re.findall(r"^([\w-]+) +(ok|FAILED|skipped) +\d+ s +\d+ s$", done.stdout, re.MULTILINE))
        return done.returncode, results, [it.strip() for it in calls.read_text().splitlines()]

    return run


def parts_of(script):
    listed = subprocess.run(["bash", CI / script, "--list"], capture_output=True, text=True, check=True).stdout
    return [line.split()[0] for line in listed.splitlines()]


def test_every_listed_part_has_a_place_in_the_schedule(run):
    status, results, _ = run("run")
    assert status == 0
    assert set(results) == {*parts_of("run"), "downloads", "build", "module"}


def test_a_part_runs_alone_after_the_builds_that_it_needs(run):
    assert run("run", "deny") == (
        0,
        {"downloads": "ok", "deny": "ok"},
        ["cargo deny --locked check bans licenses sources"],
    )
    assert run("run", "go", "go")[2] == ["cargo test --workspace --locked --no-run", "go"]
    assert run("run", "python")[2] == ["cargo test --workspace --locked --no-run", "python build", "python -m not slow"]


@pytest.mark.parametrize(
    ("part", "call"),
    [
        ("format", "fmt --all"),
        ("rust", "--no-fail-fast"),
        ("docs", "^docs"),
        ("go", "^go"),
        ("clippy", "clippy --workspace"),
        ("simulation", "^simulate"),
    ],
)
def test_a_failure_fails_the_run_and_stops_no_other_part(run, part, call):
    status, results, _ = run("run", "format", "rust", "docs", "go", "proxies", "clippy", "simulation", failing=call)
    assert status == 1
    assert {name for name, result in results.items() if result != "ok"} == {part}
    assert results["proxies"] == "ok"


def test_the_end_of_the_output_says_why_a_part_has_failed(run, tmp_path):
    (tmp_path / ".ci/typescript").write_text("echo the reason; exit 1")
    (tmp_path / ".ci/go").write_text("seq 1000")
    run("run", "typescript", "go")
    assert "the reason" in (tmp_path / "printed").read_text().splitlines()[-20:]


def test_an_interrupted_run_lets_its_suite_clean_up_and_starts_no_other(run, tmp_path):
    (tmp_path / ".ci/typescript").write_text(
        """trap 'echo cleaned up >>"$CALLS"; exit 2' INT
        read -r _ _ _ _ group _ </proc/$$/stat
        read -r _ _ _ script _ </proc/$group/stat
        kill -INT "$script"
        for _ in {1..300}; do sleep 0.1; done
        """
    )
    status, _, calls = run("run", "typescript", "go")
    assert status != 0
    assert calls == ["cargo test --workspace --locked --no-run", "cleaned up"]


def test_the_parts_of_a_killed_job_fail(run, tmp_path):
    (tmp_path / ".ci/typescript").write_text("kill -KILL 0")
    status, results, _ = run("run", "typescript", "go", "docs")
    assert status == 1
    assert [results[it] for it in ("typescript", "go", "docs")] == ["FAILED", "FAILED", "ok"]


def test_no_test_runs_after_a_failed_build(run):
    status, results, _ = run("run", "go", "deny", failing="--no-run")
    assert (status, results) == (1, {"downloads": "ok", "deny": "ok", "build": "FAILED"})


@pytest.mark.parametrize("script", ["run", "nightly", "measure"])
@pytest.mark.parametrize("name", ["nope", "", "--all", "format deny"])
def test_an_unknown_part_is_refused_before_anything_runs(run, script, name):
    assert run(script, parts_of(script)[0], name) == (2, {}, [])


def test_a_part_without_its_network_is_skipped(run):
    status, results, calls = run("nightly", "advisories", "rustdoc", failing="^git ls-remote")
    assert (status, results) == (0, {"advisories": "skipped", "rustdoc": "ok"})
    assert not any("deny" in it for it in calls)


def test_a_part_with_its_network_can_fail(run):
    assert run("nightly", "advisories", failing="check advisories")[:2] == (1, {"advisories": "FAILED"})


def test_a_part_whose_tests_are_gone_fails(run):
    status, results, calls = run("nightly", "overload", "threads")
    assert (status, results) == (1, {"overload": "FAILED", "threads": "ok"})
    assert calls[0].endswith("-- --list --ignored throttled::")


def test_each_script_runs_its_own_form_of_the_gateways_suite(run):
    assert run("run", "gateway")[2] == ["cargo test --workspace --locked --no-run", "gateway"]
    assert run("nightly", "gateway")[2] == ["gateway slow"]
    assert run("measure", "gateway")[2] == ["gateway bench"]


def test_a_suite_that_is_only_checked_on_every_change_runs_nightly(run):
    assert [it for it in run("run", "proxies")[2] if not it.startswith("chrt")] == ["proxies check"]
    assert "proxies" in run("nightly", "proxies")[2]


@pytest.mark.parametrize(
    ("part", "calls"),
    [
        ("conformance", ["python build", "conformance check", "conformance"]),
        ("console", ["console quick"]),
        ("openapi", ["openapi"]),
    ],
)
def test_a_suite_on_real_servers_runs_on_every_change(run, part, calls):
    assert run("run", part)[2] == ["cargo test --workspace --locked --no-run", *calls]


@pytest.mark.parametrize(
    ("variables", "cache"),
    [({}, "sccache"), ({"RUSTC_WRAPPER": "other"}, "other"), ({"RUSTC_WRAPPER": ""}, None)],
)
def test_code_is_compiled_through_a_cache_behind_the_workspaces_wrapper(run, tmp_path, variables, cache):
    for name in ("sccache", "other", "rustc", "clippy-driver"):
        shutil.copy(tmp_path / "bin/git", tmp_path / "bin" / name)
    flags = "--test -C debug-assertions=on --emit=dep-info,link"
    (tmp_path / "bin/cargo").write_text(
        f"""#!/bin/sh
        $RUSTC_WRAPPER rustc --emit=dep-info,metadata,link
        $RUSTC_WRAPPER {CI.parent}/.cargo/rustc rustc {flags}
        $RUSTC_WRAPPER rustc --emit=dep-info,metadata
        $RUSTC_WRAPPER clippy-driver rustc --emit=link
        """
    )
    compiler = f"{cache} rustc" if cache else "rustc"
    assert run("run", "deny", **variables)[2] == [
        f"{compiler} --emit=dep-info,metadata,link",
        f"{compiler} {flags} -C opt-level=0",
        "rustc --emit=dep-info,metadata",
        "clippy-driver rustc --emit=link",
    ]


def test_a_measurement_never_fails_the_script(run):
    assert run("measure", "counts", "memory", failing=" counts")[:2] == (0, {"counts": "FAILED", "memory": "ok"})
