"""Whatever points to a page of the manual finds it."""

import re
from pathlib import Path

import pytest

from links import Repository, files_of
from pages import ROOT

README_LINES_MAX = 130
# These name pages that need not exist: the past, and the examples below.
NOT_CURRENT = ("CHANGELOG.md", str(Path(__file__).resolve().relative_to(ROOT)))
SAMPLE = {"docs/a.md": "# The `cap`, and why?\n## Twice\n## Twice\n```sh\n# Comment\n```\n", "src/lib.rs": ""}


@pytest.fixture(scope="module")
def repository() -> Repository:
    return Repository(files_of(ROOT))


def test_every_link_and_anchor_leads_somewhere(repository: Repository) -> None:
    broken = list(repository.broken_links())
    assert not broken, "\n".join(broken)


def test_every_page_that_a_file_mentions_exists(repository: Repository) -> None:
    current = (file for file in repository.files if not file.startswith(NOT_CURRENT))
    broken = [mention for file in current for mention in repository.broken_mentions(file)]
    assert not broken, "\n".join(broken)


def test_every_alert_links_to_a_section_of_the_manual(repository: Repository) -> None:
    _, *alerts = repository.files["deploy/chart/monitoring/alerts.yaml"].split("- alert: ")
    assert alerts
    for alert in alerts:
        link = re.search(r"^ *runbook: (\S+)#(\S+)$", alert, re.MULTILINE)
        assert link, f"{alert.split()[0]} names no section"
        assert repository.has(link[1], link[2]), f"{alert.split()[0]}: {link[0].strip()}"


def test_the_index_lists_every_page(repository: Repository) -> None:
    listed = {path for _, path, _ in repository.links("docs/README.md")}
    assert {page for page in repository.pages if page.startswith("docs/")} - listed == {"docs/README.md"}


def test_the_readme_is_short(repository: Repository) -> None:
    assert len(repository.files["README.md"].splitlines()) <= README_LINES_MAX


@pytest.mark.parametrize(
    ("text", "is_broken"),
    [
        ("[x](a.md#the-cap-and-why)", False),
        ("[x](a.md#twice-1)", False),
        ("[x](../src) [y](../src/lib.rs) [z](https://example.com/gone.md)", False),
        ("# Own\n[x](#own)", False),
        ("`[x](gone.md)`", False),
        ("[x](gone.md)", True),
        ("[x](A.md)", True),
        ("[x](docs/a.md)", True),
        ("[x](a.md#twice-2)", True),
        ("[x](a.md#comment)", True),
        ("[x](#twice)", True),
        ("![x](gone.svg)", True),
        ("[x][y]\n\n[y]: gone.md", True),
        ("| a |\n|---|\n| [x](gone.md) |", True),
    ],
)
def test_a_broken_link_is_noticed(text: str, is_broken: bool) -> None:
    assert any(Repository(SAMPLE | {"docs/b.md": text}).broken_links()) == is_broken


@pytest.mark.parametrize(
    ("file", "text", "is_broken"),
    [
        ("src/b.rs", "//! See `docs/a.md#twice`, a.md or ../docs/a.md.", False),
        ("src/b.rs", 'format!("docs/{name}.md") // docs/*.md, https://example.com/gone.md', False),
        ("src/b.rs", "//! See deploy/a.md.", True),
        ("src/b.rs", 'const HELP: &str = "see docs/a.md#gone";', True),
        ("docs/b.md", "[gone.md](a.md)", False),
        ("docs/b.md", "See `gone.md`.", True),
        ("docs/b.md", "```toml\n# See gone.md\n```", True),
    ],
)
def test_a_broken_mention_is_noticed(file: str, text: str, is_broken: bool) -> None:
    assert any(Repository(SAMPLE | {file: text}).broken_mentions(file)) == is_broken
