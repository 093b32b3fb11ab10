"""The program has what its references list.

They are written by hand, and .ci/compat holds them to those of the last release. So without these tests a key or a path
could leave the program and stay on the page.
"""

import re
import subprocess
from pathlib import Path

import pytest

from caller import ask
from rig import HERE, Rig, Table, toml_file, write_secret
from servers import WEIR, free_port

REFERENCE = HERE.parents[2] / "docs/reference"
KEYS = re.findall(r"^\| `([\w.]+)` \|[^|]*\|[^|]*\.\s\|$", (REFERENCE / "gateway-config.md").read_text(), re.MULTILINE)
# Each API's kind of request, and what stands before each of its paths or methods.
BEFORE = {
    "openai": "/openai/v1/",
    "anthropic": "/anthropic/",
    "gemini": "/gemini/v1beta/models/chat:",
    "bedrock": "/bedrock/model/chat/",
}


def test_the_parser_reads_each_key(tmp_path: Path) -> None:
    """No key takes a list of lists, so the parser must complain of one that has it, and not as unknown."""
    assert {"listen", "route.read_to_end", "upstream.aws.region", "upstream.idle_timeout"} <= set(KEYS)
    write_secret(tmp_path / "aws.ini", "[default]\naws_access_key_id = example\naws_secret_access_key = example\n")
    unread, address = {}, f"127.0.0.1:{free_port()}"
    for key in KEYS:
        # With these settings every key has an effect. One that has none would not be read.
        proxy, aws = {"proxy": f"http://{address}"}, {"region": "eu-west-1", "credentials_file": "aws.ini"}
        config: Table = {
            **proxy,
            "cluster": {"servers": [address], "mode": "local", "local_share": "25%"},
            "route": [{"api": "bedrock", "target": "llm", "upstreams": ["mock"]}],
            "upstream": [{"name": "mock", "url": f"https://{address}", "aws": aws, **proxy}],
        }
        *tables, name = key.split(".")
        table = config
        for part in tables:
            table = table[part][0] if part in ("route", "upstream") else table.setdefault(part, {})
        table[name] = [[]]
        (tmp_path / "gateway.toml").write_text(toml_file(config))
        command = [WEIR, "gateway", "--config", "gateway.toml", "--check"]
        told = subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True, check=False).stderr
        if not re.match(rf"error: gateway.toml: .*\b{name}\b", told) or "no such key" in told:
            unread[key] = told
    assert unread == {}


@pytest.mark.parametrize("api", BEFORE)
def test_each_path_reaches_the_upstream(rig: Rig, api: str) -> None:
    [cell] = re.findall(rf"^\| `{api}` \|([^|]*)\|", (REFERENCE / "gateway.md").read_text(), re.MULTILINE)
    # The others are patterns, or go before a path.
    paths = [it for it in re.findall("`([^`]+)`", cell) if "MODEL" not in it and not it.endswith("/")]
    assert paths
    for path in paths:
        before, target = len(rig.mock.received), (BEFORE[api] + path).replace("models/chat:interactions", path)
        answer = rig.send(ask(api).at(target).with_body(ask().body))
        assert [it.target for it in rig.mock.received[before:]] == [target], answer
