"""Every example in docs/reference is parsed, by the real program where that can read it."""

import json
import re
import tomllib
from pathlib import Path

import pytest

from examples import Mistake, Weir, check_curl, check_query, commands
from pages import ROOT, Located, Page

PAGES = {it.name: Page(it.read_text()) for it in sorted((ROOT / "docs/reference").glob("*.md"))}
BLOCKS = [(name, language, block) for name, page in PAGES.items() for language, block in page.code_blocks()]
# Output and wire formats.
NOT_EXAMPLES = ("text", "http")
# The tests that run the first block of a page.
RUN_ELSEWHERE = {("http-operators.md", "sh"): "node/tests/it/http/operators.rs"}

POLICY = """[[target]]
name = "llm"
priority = [{ name = "normal", weight = 1 }]
limit = [{ dimension = "requests", cap = 600, per = "1m" }]
"""
GATEWAY = """route = [{ prefix = "/openai/v1", api = "openai", target = "llm", upstreams = ["a", "b", "c", "d"] }]
cluster = { servers = ["weir-1:7400"], ca = "/etc/weir/ca.crt", token_file = "/etc/weir/token" }
upstream = [
  { name = "a", url = "https://a.example.com/v1", key_env = "KEY" },
  { name = "b", url = "https://b.example.com/v1", key_file = "/etc/weir/key" },
  { name = "c", url = "https://c.example.com/v1", key_command = "false" },
  { name = "d", url = "https://d.example.com/v1" },
]
"""
ADMIT = """$ curl 127.0.0.1:7400/v1/admit -d '{"target": "llm",\n  "cost": {"requests": 1}}'\n{"grant": "..."}\n"""


def check(weir: Weir, page: str, language: str, block: Located) -> None:
    match language:
        case "toml":
            file = tomllib.loads(block.text)
            if isinstance(file.get("target"), list):
                weir.check_policy(block.text)
            elif "route" in file:
                weir.check_gateway(file)
            # A gateway's file has sections with the same names as a node's.
            elif page == "config.md" or (not page.startswith("gateway") and set(file) <= weir.node_sections()):
                weir.check_node(block.text)
        case "json":
            json.loads(block.text)
        case "python":
            compile(block.text, page, "exec")
        case "promql":
            check_query(block.text)
        case "console":
            for words in commands(block):
                if words[0] == "weir":
                    weir.check_command(words[1:])
                elif words[0] == "curl":
                    check_curl(words)
        case _ if (page, language) in RUN_ELSEWHERE and block == next(PAGES[page].code_blocks())[1]:
            assert page in (ROOT / RUN_ELSEWHERE[page, language]).read_text()
        case _ if language not in NOT_EXAMPLES:
            raise Mistake(f"no test checks a block of {language!r}")


@pytest.mark.parametrize(("page", "language", "block"), BLOCKS, ids=[f"{it[0]}:{it[2].line}" for it in BLOCKS])
def test_an_example_is_right(tmp_path: Path, page: str, language: str, block: Located) -> None:
    check(Weir(tmp_path), page, language, block)


def test_the_index_of_commands_links_to_each() -> None:
    page = PAGES["cli.md"]
    sections = re.findall(r"^#+ `(weir(?: ctl)? [\w-]+)`$", (ROOT / "docs/reference/cli.md").read_text(), re.MULTILINE)
    assert "weir ctl apply" in sections
    assert {f"#{it.replace(' ', '-')}" for it in sections} <= {it.text for it in page.links()}


@pytest.mark.parametrize(
    ("language", "text", "right", "wrong"),
    [
        ("console", "$ weir ctl apply -f policy.toml --dry-run  # a comment\n", "--dry-run", "--dry-ran"),
        ("console", "$ A=b weir ctl \\\n  targets 2>log | cat\n", "targets", "tagrets"),
        ("console", "$ cat file | weir ctl spend --by model > file\n", "model", "moon"),
        ("console", "$ weir ctl quota llm --tenant acme\n", " --tenant acme", ""),
        ("console", ADMIT, "admit", "admits"),
        ("console", ADMIT, '"cost"', '"costs"'),
        ("console", ADMIT, "curl", "curl -X PUT"),
        ("console", "$ curl 'localhost:7400/v1/quota?target=llm&tenant=acme'\n", "tenant", "tennant"),
        ("toml", POLICY, "cap", "cup"),
        ("toml", GATEWAY, "prefix", "prefixes"),
        ("toml", "[threads]\ncount = 4\n", "count", "cuont"),
        ("toml", "[threads]\ncount = 4\n", "4", "400"),
        ("promql", "sum by (target) (weir_queue_depth)", "depth", "length"),
        ("promql", "sum by (target) (weir_queue_depth)", "target", "tenant"),
        ("promql", 'weir_provider_held{cause="unpaid"}', "cause", "reason"),
        ("json", '{"a": 1}', "1", "..."),
        ("python", "print(1)", ")", ""),
    ],
)
def test_a_mistake_is_noticed(tmp_path: Path, language: str, text: str, right: str, wrong: str) -> None:
    check(Weir(tmp_path), "mock.md", language, Located(1, text))
    with pytest.raises((Mistake, ValueError, SyntaxError)):
        check(Weir(tmp_path), "mock.md", language, Located(1, text.replace(right, wrong)))


@pytest.mark.parametrize("language", ["sh", "rust", ""])
def test_a_block_that_no_test_checks_is_refused(tmp_path: Path, language: str) -> None:
    with pytest.raises(Mistake, match="no test checks"):
        check(Weir(tmp_path), "http-operators.md", language, Located(1, "true\n"))
