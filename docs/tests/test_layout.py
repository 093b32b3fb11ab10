"""The source stays laid out so that a newcomer can find the way: small folders that explain themselves, in layers."""

import re
import subprocess
import tomllib
from collections import Counter
from pathlib import Path

from imports import Library, in_cycles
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


def test_the_modules_of_a_node_import_only_from_the_layers_below() -> None:
    src = ROOT / "node/src"
    layers = re.findall(r"^//! \| \[?`(\w+)`\]? \|", (src / "lib.rs").read_text(), re.MULTILINE)
    library = Library.read(src)
    assert sorted(layers) == sorted(library.modules), "the table in lib.rs has one row for each module"
    assert ("request", "shards") in {(it.importer, it.imported) for it in library.imports()}
    upward = library.upward_imports(layers)
    assert not upward, "\n".join(upward)


def test_the_imports_of_the_accounts_point_one_way() -> None:
    imports = Library.read(ROOT / "admission/src").imports_within("accounts")
    assert ("accounts", "accounts::table") in imports
    assert in_cycles(imports) == []
    parts = ("accounts::records", "accounts::table", "accounts::queues")
    assert sorted(it for it in imports if it[0].startswith(parts) and not it[1].startswith(parts)) == []


def test_only_the_predicates_of_the_rules_compare_with_a_version() -> None:
    version, comparison = r"(?:\w+::)*Rules::V\d+", r" (?:[<>]=?|[=!]=) "
    compares = re.compile(rf"{comparison}{version}|{version}{comparison}|\.includes\({version}")
    # The model is a second opinion, so it shares no predicate with the rules.
    exempt = re.compile(r"^admission/src/rules/|^admission/model/|/tests[/.]")
    files = [it for it in SOURCES if it.suffix == ".rs"]
    found = [str(it) for it in files if compares.search((ROOT / it).read_text())]
    assert "admission/src/rules/v2.rs" in found
    assert [it for it in found if not exempt.search(it)] == []
