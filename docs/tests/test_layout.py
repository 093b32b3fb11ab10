"""The source stays laid out so that a newcomer can find the way: small folders, each of which explains itself."""

import re
import subprocess
import tomllib
from collections import Counter
from pathlib import Path

from pages import ROOT

FILES_PER_FOLDER_MAX = 15
OPENINGS = ("mod.rs", "lib.rs", "main.rs")

listed = subprocess.run(["git", "ls-files", "*src/*"], cwd=ROOT, capture_output=True, text=True, check=True)
SOURCES = [Path(it) for it in listed.stdout.splitlines()]


def test_no_folder_is_crowded() -> None:
    files = Counter(it.parent for it in SOURCES)
    assert files[Path("admission/src")] > 0
    assert {str(folder): count for folder, count in files.items() if count > FILES_PER_FOLDER_MAX} == {}


def test_every_folder_opens_with_a_comment() -> None:
    # A module's tests may have a folder to themselves, and each program in `bin` has its own comment.
    folders = {it.parent for it in SOURCES if it.suffix == ".rs" and it.name != "tests.rs"}
    folders = {it for it in folders if it.name not in ("bin", "tests")}

    def opens_with_a_comment(folder: Path) -> bool:
        openings = [ROOT / folder / name for name in OPENINGS] + [(ROOT / folder).with_suffix(".rs")]
        return any(it.exists() and it.read_text().startswith("//! ") for it in openings)

    assert sorted(str(it) for it in folders if not opens_with_a_comment(it)) == []


def test_no_unit_test_is_in_a_library_that_runs_none() -> None:
    def is_never_run(file: Path) -> bool:
        crate = ROOT.joinpath(*file.parts[: file.parts.index("src")])
        return not tomllib.loads((crate / "Cargo.toml").read_text()).get("lib", {}).get("test", True)

    rust = [it for it in SOURCES if it.suffix == ".rs"]
    with_tests = [it for it in rust if re.search(r"#\[(tokio::)?test\b", (ROOT / it).read_text())]
    assert with_tests
    assert [str(it) for it in with_tests if is_never_run(it)] == []
