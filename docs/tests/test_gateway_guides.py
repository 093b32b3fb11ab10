"""The gateway's guides run as they are written, with the mock of `weir dev` as every provider."""

import csv
import json
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from tempfile import mkdtemp
from threading import Thread

import pytest

from reader import GATEWAY, MOCK, PATIENCE_S, Reader, free_base_port, install, wait_for
from terminal import Terminal, terminal

# What the guide to your own model asks of its server, and the time that the mock then takes for each token.
SLOTS, CALLS, TOKENS, TOKEN_MS = 2, 11, 20, 15
# The mock's address tells neither.
APIS = "--api openai --api anthropic"
KEYS = {"PROVIDER_KEY": "sk-of-the-mock", "ANTHROPIC_KEY": "sk-ant-of-the-mock"}


@pytest.fixture(scope="module")
def mock(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Its address."""
    directory, base = tmp_path_factory.mktemp("mock"), free_base_port()
    with terminal(directory, install(directory)) as shell:
        shell.type(f"weir dev --nodes 1 --port {base}")
        result = wait_for(shell, lambda it: "Stop with Ctrl-C." in it.output)
        assert f"http://127.0.0.1:{base + MOCK}/v1" in result.output
        yield f"127.0.0.1:{base + MOCK}"


def status_of(address: str, path: str, body: object) -> int:
    with closing(HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        connection.request("POST", path, json.dumps(body))
        return connection.getresponse().status


def typed(shell: Terminal, command: str) -> str:
    shell.type(command)
    result = wait_for(shell)
    assert result.code == 0, result.output
    return result.output


@dataclass
class Table:
    url: str
    body: bytes


@contextmanager
def table_of_prices() -> Iterator[Table]:
    """Serves a table in LiteLLM's form, behind a redirect."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if self.path == "/moved" else 302)
            self.send_header("location", "/moved")
            self.end_headers()
            self.wfile.write(table.body)

    models = {
        name: {"litellm_provider": provider, "mode": "chat", "input_cost_per_token": 2e-6, "output_cost_per_token": it}
        for name, provider, it in [("gpt-5", "openai", 1e-5), ("claude-sonnet-5", "anthropic", 1.5e-5)]
    }
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        table = Table(f"http://127.0.0.1:{server.server_port}/prices.json", json.dumps(models).encode())
        Thread(target=server.serve_forever, daemon=True).start()
        yield table
        server.shutdown()


@contextmanager
def gateway(reader: Reader, directory: Path, base: int, flags: str = "") -> Iterator[tuple[str, Terminal]]:
    """Runs the page's first command. Yields what that has printed, and a second terminal."""
    home = Path(mkdtemp(dir=directory))
    environment = install(home)
    with terminal(directory, environment | KEYS) as first, terminal(directory, environment) as second:
        ports = f"--listen 127.0.0.1:{base + GATEWAY} --node-port {base}"
        yield reader.start(first, reader.steps[0], f"{ports} {flags}", home / "gateway.log"), second
        first.interrupt()
        assert wait_for(first).code == 0


def test_the_guide_to_hosted_providers_runs_as_written(tmp_path: Path, mock: str) -> None:
    base, openai = free_base_port(), {"https://api.openai.com": f"http://{mock}"}
    reader = Reader.of("docs/guides/gateway.md", base, openai | {"https://api.anthropic.com": f"http://{mock}"})
    (_, program), *_ = reader.files
    (tmp_path / "hello.py").write_text(program)
    start, *steps = reader.steps

    with (
        table_of_prices() as table,
        gateway(reader, tmp_path, base, f"{APIS} --prices {table.url}") as (greeting, shell),
    ):
        in_readme = Reader.of("README.md", base, openai).steps[-1]
        assert start.command.startswith(in_readme.command)
        assert in_readme.shows(greeting)
        for step in steps:
            output = reader.run(shell, step)
            assert output.strip() or step.command != "python hello.py"
        shared = "weir ctl --data weir-data key create intern --tenant ci --budget '$1/month' 2>&1 || true"
        assert "is the whole tenant's" in typed(shell, shared)
        assert "$500" in typed(shell, "weir ctl --data weir-data quota llm --tenant ci")
        assert "eve" in typed(shell, "weir ctl --data weir-data tenants llm")
        assert "check the spelling" in typed(shell, "weir ctl --data weir-data tenant llm evee --cap budget=1usd 2>&1")
        assert 'budget = "$20/month"' in typed(shell, "weir ctl --data weir-data export llm")

        # The table lacks this model.
        body = json.dumps({"model": "claude-new", "max_tokens": 9, "messages": [{"role": "user", "content": "Hi"}]})
        typed(
            shell,
            f"curl -sf 127.0.0.1:{base + GATEWAY}/anthropic/v1/messages -H \"x-api-key: $(cat bob.key)\" -d '{body}'",
        )
        [row] = csv.DictReader(typed(shell, "weir ctl --data weir-data ledger llm --tenant bob --csv").splitlines())
        assert float(row["settled_usd"]) == 0 < float(row["estimated_usd"])
        assert "bob" in typed(shell, "weir ctl --data weir-data spend --csv")


def test_prices_follow_their_table_but_outlast_its_failure_and_keep_the_users_own(tmp_path: Path, mock: str) -> None:
    base = free_base_port()
    urls = dict.fromkeys(["https://api.openai.com", "https://api.anthropic.com"], f"http://{mock}")
    reader = Reader.of("docs/guides/gateway.md", base, urls)
    export = "weir ctl --data weir-data export llm"

    with table_of_prices() as table:
        flags, good = f"{APIS} --prices {table.url}", table.body
        table.body = good[:-1]
        with terminal(tmp_path, install(tmp_path) | KEYS) as shell:
            shell.type(f"{reader.steps[0].command} {flags}")
            refused = wait_for(shell)
        assert (refused.code, "with --prices" in refused.output) == (2, True), refused.output

        table.body = good
        with gateway(reader, tmp_path, base, flags) as (_, shell):
            typed(shell, f'{export} | sed \'s/"15[.0]*"/"11"/\' | weir ctl --data weir-data apply -f - --yes')
        table.body = good.replace(b"1e-05", b"7e-05").replace(b"1.5e-05", b"9e-05")
        with gateway(reader, tmp_path, base, flags) as (_, shell):
            refreshed = typed(shell, export)
        assert re.search(r'gpt-5\b.*output_tokens = "70', refreshed), refreshed
        assert re.search(r'claude-sonnet-5\b.*output_tokens = "11', refreshed), refreshed

        table.body = b"<html>"
        with gateway(reader, tmp_path, base, flags) as (_, shell):
            assert any("the last prices stay in force" in it.read_text() for it in tmp_path.glob("*/gateway.log"))
            assert typed(shell, export) == refreshed

        # While the table is broken, a policy without prices gets the last ones, and the updates go on.
        start = replace(reader.steps[0], command=reader.steps[0].command.replace("--budget '$20/month'", ""))
        (tmp_path / "plain.toml").write_text('[[target]]\nname = "llm"\nprovider = "any"\n')
        with gateway(replace(reader, steps=[start]), tmp_path, base, f"{flags} --policy plain.toml") as (_, shell):
            assert re.search(r'gpt-5\b.*output_tokens = "70', typed(shell, export))
        assert (tmp_path / "weir-data/prices.source").read_text().strip() == table.url

        # A policy with only its own prices no longer follows the table, whose names would come before `*`.
        table.body = good
        (tmp_path / "own.toml").write_text(
            '[[target]]\nname = "llm"\nprovider = "any"\nprices.model."*" = { tokens = "20" }\n'
        )
        with gateway(reader, tmp_path, base, flags) as (_, shell):
            typed(shell, "weir ctl --data weir-data apply -f own.toml --yes")
        with gateway(reader, tmp_path, base, flags) as (_, shell):
            assert "gpt-5" not in typed(shell, export)


def test_a_server_without_a_key_beside_paid_providers_uses_no_budget(tmp_path: Path, mock: str) -> None:
    base = free_base_port()
    urls = dict.fromkeys(["https://api.openai.com", "https://api.anthropic.com"], f"http://{mock}")
    reader = Reader.of("docs/guides/gateway.md", base, urls)
    own = f"--upstream http://{mock.replace('127.0.0.1', 'localhost')}/v1 --key-env none"
    # With a third upstream, the greeting has a line more than the guide's.
    reader = replace(reader, steps=[replace(reader.steps[0], shown="...\n...openai-2/v1...\n...")])
    with (
        table_of_prices() as table,
        gateway(reader, tmp_path, base, f"{APIS} {own} --api openai --prices {table.url}") as (_, shell),
    ):
        body = json.dumps({"model": "llama3.2", "messages": [{"role": "user", "content": "Hi"}]})
        for tenant, route in [("paid", "openai"), ("own", "openai-2")]:
            key = f"$(weir ctl --data weir-data key create {tenant})"
            url = f"127.0.0.1:{base + GATEWAY}/{route}/v1/chat/completions"
            typed(shell, f"curl -sf {url} -H \"Authorization: Bearer {key}\" -d '{body}'")
        rows = csv.DictReader(typed(shell, "weir ctl --data weir-data ledger llm --csv").splitlines())
        assert {it["tenant"] for it in rows if float(it["total_usd"])} == {"paid"}
        assert "the cluster agrees" in typed(
            shell, "PROVIDER_KEY=a ANTHROPIC_KEY=b weir gateway --config weir-data/gateway.toml --check"
        )


def test_the_guide_to_your_own_model_runs_as_written(tmp_path: Path, mock: str) -> None:
    base = free_base_port()
    reader = Reader.of("docs/guides/self-hosted.md", base, {"http://127.0.0.1:8000": f"http://{mock}"})
    (_, policy), (_, script) = reader.files
    (tmp_path / "policy.toml").write_text(policy)
    (tmp_path / "crowd.sh").write_text(script)
    # Every answer then has all the tokens that its call allows.
    assert status_of(mock, "/mock", {"answer_tokens": 2 * TOKENS, "token_ms": TOKEN_MS}) == 200

    with gateway(reader, tmp_path, base) as (_, shell):
        *_, crowd = (reader.run(shell, step) for step in reader.steps[1:])

    waits_ms = [int(it) for it in re.findall(r"^\w+ waited (\d+) ms$", crowd, re.MULTILINE)]
    assert len(waits_ms) == len(crowd.splitlines()) == CALLS, crowd
    # The last call waits for five rounds, less the time by which it was sent later than the first.
    assert max(waits_ms) >= (CALLS // SLOTS - 2) * TOKENS * TOKEN_MS, crowd
