"""The recipes of the guide to routing run as they are written, with the mock of `weir dev` as every upstream."""

import json
import socket
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import pytest

from reader import GATEWAY, MOCK, PATIENCE_S, Reader, free_base_port, install, wait_for
from terminal import Terminal, terminal

OPENAI = "https://api.openai.com/v1"
URLS = (
    OPENAI,
    "https://reserved.openai.azure.com/openai/v1",
    "https://on-demand.openai.azure.com/openai/v1",
    "https://api.groq.com/openai/v1",
    "http://gpu-1.internal:8000/v1",
    "http://gpu-2.internal:8000/v1",
)


@pytest.fixture(scope="module")
def base(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """The first port of a node with its mock."""
    directory, base = tmp_path_factory.mktemp("dev"), free_base_port()
    with terminal(directory, install(directory)) as shell:
        shell.type(f"weir dev --nodes 1 --no-gateway --port {base}")
        result = wait_for(shell, lambda it: "Stop with Ctrl-C." in it.output)
        assert f"http://127.0.0.1:{base + MOCK}/v1" in result.output
        yield base


@dataclass(frozen=True)
class Recipe:
    """A recipe whose gateway runs."""

    reader: Reader
    shell: Terminal
    policy: Path
    port: int

    def change_policy(self, old: str, new: str) -> None:
        assert old in self.policy.read_text()
        self.policy.write_text(self.policy.read_text().replace(old, new))
        self.reader.run(self.shell, self.reader.steps[0])

    def call(self, prompt: str = "Hello", headers: Mapping[str, str] | None = None) -> tuple[int, str, str]:
        """The status, the upstream, and the model that has answered."""
        body = {"model": "gpt-5", "max_tokens": 5, "messages": [{"role": "user", "content": prompt}]}
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)) as connection:
            connection.request("POST", "/openai/v1/chat/completions", json.dumps(body), dict(headers or {}))
            answer = connection.getresponse()
            return answer.status, answer.getheader("x-weir-upstream", ""), json.load(answer).get("model", "")


def is_ready(port: int) -> bool:
    with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    return False


@contextmanager
def recipe(number: int, directory: Path, base: int, changes: Mapping[str, str] | None = None) -> Iterator[Recipe]:
    """Runs the guide's commands for a recipe. `changes` has what stands in for further texts of the page."""
    urls = dict.fromkeys(URLS, f"http://127.0.0.1:{base + MOCK}/v1") | dict(changes or {})
    reader = Reader.of("docs/guides/routing.md", base, urls)
    (_, policy), (_, file) = reader.files[2 * number : 2 * number + 2]
    addresses = f'listen = "127.0.0.1:{base + GATEWAY}"\nadmin_listen = ""\ncluster.servers = ["127.0.0.1:{base}"]\n'
    (directory / "policy.toml").write_text(policy)
    (directory / "gateway.toml").write_text(addresses + file)
    keys = {"FIRST_KEY": "sk-first-of-the-mock", "SECOND_KEY": "sk-second-of-the-mock"}
    environment = install(directory) | keys | {"WEIR_SERVER": f"127.0.0.1:{base}"}
    apply, check, start, call = reader.steps
    with terminal(directory, environment) as first, terminal(directory, environment) as second:
        reader.run(first, apply)
        reader.run(first, check)
        first.type(start.command)
        assert wait_for(first, lambda _: is_ready(base + GATEWAY)).code is None, first.result().output
        reader.run(second, call)
        yield Recipe(reader, second, directory / "policy.toml", base + GATEWAY)
        first.interrupt()
        assert wait_for(first).code == 0


def test_two_keys_both_get_calls(tmp_path: Path, base: int) -> None:
    with recipe(0, tmp_path, base) as it:
        assert {it.call(f"Question {number}")[:2] for number in range(12)} == {(200, "first"), (200, "second")}


def test_reserved_capacity_spills_over_until_the_budget_is_spent(tmp_path: Path, base: int) -> None:
    # The guide's own call then fills the deployment for a minute.
    with recipe(1, tmp_path, base, {'"10s", cap = 500': '"60s", cap = 1'}) as it:
        assert it.call() == (200, "on-demand", "gpt-5")
        it.change_policy('"$500"', '"$0.00001"')
        assert it.call(headers={"x-weir-wait-ms": "3000"})[:2] == (429, "")


def test_the_fallback_answers_with_its_own_model_while_the_provider_is_down(tmp_path: Path, base: int) -> None:
    # A port that is taken, and at which nobody listens.
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        with recipe(2, tmp_path, base, {OPENAI: f"http://127.0.0.1:{dead.getsockname()[1]}/v1"}) as it:
            assert it.call() == (200, "groq", "openai/gpt-oss-120b")


def test_replicas_share_the_conversations_and_each_keeps_its_own(tmp_path: Path, base: int) -> None:
    with recipe(3, tmp_path, base) as it:
        homes = [{it.call(turn, {"x-weir-session": f"s{number}"})[:2] for turn in "ab"} for number in range(10)]
    assert {len(home) for home in homes} == {1}
    assert set().union(*homes) == {(200, "gpu-1"), (200, "gpu-2")}
