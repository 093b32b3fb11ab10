"""Every Python snippet in the docs runs as it is written, and every example policy is right for its provider."""

import ast
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent

import pytest
import tomllib
from pasted import PROVIDER
from servers import PACKAGE, WEIR, Cluster

from weir_client import sync

ROOT = PACKAGE.parents[1]
# What is built or installed, and what only tests read.
SKIPPED = {"target", "node_modules", "site-packages", "tests", "fuzz"}
# Pages whose snippets need an engine or a server of their own, and the tests that run them.
RUN_ELSEWHERE = {
    "docs/guides/temporal.md": "temporal/test_manual.py",
    "docs/guides/credit.md": "test_credit_guide.py",
    "docs/guides/engines.md": "test_engines.py",
    "docs/reference/clients.md": "test_upstreams.py",
    "docs/guides/litellm.md": "litellm_proxy/test_guide.py",
    "docs/guides/gateway.md": "../../../docs/tests/test_gateway_guides.py",
}
# Pages whose snippets call a target of the page's first policy, instead of the one that `weir dev` has.
OWN_TARGETS = {"docs/guides/budgets.md": "openai"}
# What the providers that examples name count against their token limits, as docs/guides/limits.md says.
PROVIDER_COUNTS = {"openai": "use", "azure": "reservation", "anthropic": "use", "bedrock": "use"}
# Named only with limits of requests.
WITHOUT_TOKEN_LIMITS = {"gemini", "vllm"}
MADE_UP_PROVIDERS = {"api", "chat", "demo", "payments", "search"}


def files(suffix: str) -> Iterator[tuple[str, str]]:
    """Their names from the root, and their texts."""
    for directory, children, names in os.walk(ROOT):
        children[:] = sorted(it for it in children if it not in SKIPPED and not it.startswith("."))
        for file in (Path(directory, name) for name in sorted(names) if name.endswith(suffix)):
            yield str(file.relative_to(ROOT)), file.read_text()


def fenced(text: str, language: str) -> list[str]:
    blocks = re.findall(rf"^ *(```|~~~) *(?:{language})\b.*\n((?:.*\n)*?) *\1", text, re.MULTILINE | re.IGNORECASE)
    return [dedent(block) for _, block in blocks]


def in_docstrings(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
            text = node.value.value + "\n"
            assert ">>>" not in text, "write the example as a block after `::`, which can be pasted"
            yield from fenced(text, "python3?|py")
            yield from (dedent(block) for block, _ in re.findall(r"::\n\n(( +).*\n(?:\2.*\n|\n)*)", text))


SNIPPETS = [(page, it) for page, text in files(".md") for it in fenced(text, "python3?|py|pycon")]
SNIPPETS += [(module, it) for module, source in files(".py") for it in in_docstrings(source)]
POLICIES = [(page, it) for page, text in files(".md") for it in fenced(text, "toml")] + list(files(".toml"))
POLICIES = [(name, text) for name, text in POLICIES if re.search(r"^\[\[target\]\]", text, re.MULTILINE)]


def test_the_known_examples_are_found() -> None:
    pages = {"README.md", "docs/guides/python.md", "client/python/README.md", "client/python/weir_client/__init__.py"}
    assert dict(SNIPPETS).keys() >= pages | RUN_ELSEWHERE.keys()
    policies = {"docs/tutorial.md", "docs/guides/limits.md", "docs/reference/policy.md", "deploy/config/policy.toml"}
    assert dict(POLICIES).keys() >= policies


@pytest.mark.parametrize(("page", "snippet"), SNIPPETS, ids=[page for page, _ in SNIPPETS])
def test_a_snippet_runs_as_written_but_for_its_addresses(
    weir: Cluster, tmp_path: Path, page: str, snippet: str, request: pytest.FixtureRequest
) -> None:
    compile(snippet, page, "exec")
    if test := RUN_ELSEWHERE.get(page):
        assert page in (PACKAGE / "tests" / test).read_text(), f"{test} should run it"
        return
    if PROVIDER in snippet:
        dev = request.getfixturevalue("dev")
        before = dev.admitted("llm")
        assert dev.python(snippet)
        assert dev.admitted("llm") > before
        return
    policy = (ROOT / "node/src/bin/weir/dev/sample.toml").read_text()
    target = "demo/chat"
    if page in OWN_TARGETS:
        policy, target = next(text for name, text in POLICIES if name == page), OWN_TARGETS[page]
    if prepays := "prepaid=True" in snippet:
        policy, target = next(text for name, text in POLICIES if name == page and '"search"' in text), "search"
    weir.apply(policy)
    program = tmp_path / "snippet.py"
    program.write_text(re.sub(r'"[\w.-]+:7400"', f'"{weir.seeds[0]}"', snippet))

    def decided() -> int:
        return weir.count(target, "admitted") + weir.count(target, "deferred")

    before = decided()
    done = subprocess.run([sys.executable, program], capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    if ".admit(" in snippet:
        assert decided() > before
    if prepays:
        prepaid, calls = map(int, re.findall(r"\d+", done.stdout))
        assert prepaid > calls / 2, done.stdout


@pytest.mark.parametrize(("file", "policy"), POLICIES, ids=[file for file, _ in POLICIES])
def test_a_policy_counts_as_its_provider_does(tmp_path: Path, file: str, policy: str) -> None:
    (tmp_path / "policy.toml").write_text(policy)
    subprocess.run([WEIR, "ctl", "apply", "--check", "--file", tmp_path / "policy.toml"], check=True)
    for target in tomllib.loads(policy)["target"]:
        provider = target["name"].split("/")[0]
        # A target that names its provider learns from its profile what is counted.
        if provider in MADE_UP_PROVIDERS or "provider" in target:
            continue
        assert provider in {*PROVIDER_COUNTS, *WITHOUT_TOKEN_LIMITS}, f"{file} names a new provider: add what it counts"
        for limit in target["limit"]:
            is_theirs = "tokens" in limit.get("dimension", "") and limit.get("enforced_by") != "us"
            assert limit.get("provider_counts", "use") == (PROVIDER_COUNTS[provider] if is_theirs else "use"), limit


def test_the_guides_policy_does_not_count_max_tokens(weir: Cluster) -> None:
    weir.apply(dict(POLICIES)["docs/guides/limits.md"])
    client, cost = sync.Client(weir.seeds), {"requests": 1, "tokens": 100}
    with client, client.admit("openai/gpt-5", priority="batch", cost=cost, cost_max={"tokens": 2100}) as grant:
        grant.settle(tokens=140)
    assert weir.used("openai/gpt-5")["tokens per minute"] == 140
