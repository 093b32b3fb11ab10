"""Every test that docs/internals/promises.md names exists."""

import re
from collections.abc import Mapping

import pytest

from links import files_of
from pages import ROOT

# How a test with the name NAME begins, by the suffix of its file.
DECLARATIONS = {
    "rs": r"#\[(?:tokio::)?test\b.*\s*(?:#\[.*\s*)*(?:async )?fn NAME\(",
    "py": r"^ *(?:async )?def (?=test_)NAME\(",
    "go": r"^func (?=Test)NAME\(",
    "ts": r"\b(?:test|it)\(\s*[\"']NAME[\"']",
}
SAMPLE = {"a/b.rs": "#[test]\nfn holds() {}\nfn helps() {}\n", "a/c.py": "def test_it():\n", "a/scripts/one": ""}


def named_tests(page: str) -> list[str]:
    """The paths in the last column of the page's tables."""
    cells = re.findall(r"^\|.*\|([^|\n]*)\|$", page, re.MULTILINE)
    return [name for cell in cells for name in re.findall(r"`([^`]+)`", cell) if "/" in name or "::" in name]


def exists(test: str, files: Mapping[str, str]) -> bool:
    path, _, name = test.partition("::")
    declaration = DECLARATIONS.get(path.rpartition(".")[2])
    if declaration is None:
        return (f"{path}/{name}" if name else path) in files
    pattern = declaration.replace("NAME", re.escape(name))
    return re.search(pattern, files.get(path, ""), re.MULTILINE) is not None


def test_every_named_test_exists() -> None:
    files = files_of(ROOT)
    tests = named_tests(files["docs/internals/promises.md"])
    assert tests
    assert [it for it in tests if not exists(it, files)] == []


@pytest.mark.parametrize(
    ("test", "is_found"),
    [
        ("a/b.rs::holds", True),
        ("a/c.py::test_it", True),
        ("a/scripts/one", True),
        ("a/b.rs::hold", False),
        ("a/b.rs::helps", False),
        ("a/b.rs", False),
        ("a/gone.rs::holds", False),
        ("a/scripts/two", False),
    ],
)
def test_a_missing_test_is_noticed(test: str, is_found: bool) -> None:
    [named] = named_tests(f"| `some/promise` | `{test}` |\n")
    assert exists(named, SAMPLE) == is_found
