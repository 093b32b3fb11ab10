"""docs/guides/litellm.md as a reader would paste it, and the options."""

import json
import os
from pathlib import Path

from pasted import PROVIDER, DevCluster, blocks
from servers import PACKAGE, eventually, free_port

from .proxy import LITELLM, python, started

BLOCKS = blocks(PACKAGE.parents[1] / "docs/guides/litellm.md")


def test_the_first_proxy_runs_as_written_but_for_its_ports(dev: DevCluster, tmp_path: Path) -> None:
    assert [language for language, _ in BLOCKS] == ["yaml", "sh", "sh", "toml", "python"]
    port = free_port()
    config, start, call = (
        text.replace("4000", str(port)).replace(PROVIDER, dev.provider).replace("127.0.0.1:7400", dev.address)
        for _, text in BLOCKS[:3]
    )
    (tmp_path / "litellm.yaml").write_text(config)
    before = dev.admitted("llm")
    with started(["sh", "-ec", start], port, tmp_path, PATH=f"{LITELLM.parent}:{os.environ['PATH']}") as proxy:
        output = dev.shell(f"export no_proxy=127.0.0.1\n{call}")
        assert '"choices"' in output
        assert "gpt-5" in output
        assert dev.admitted("llm") == before + 1
        eventually(lambda: dev.target("llm")["grants"] == 0, "the grant is released")
        assert "Weir:" not in proxy.log.read_text()


OPTIONS = """
import json, os
from litellm.proxy._types import UserAPIKeyAuth as Key
import gate
from weir_client import Invalid
from weir_client.litellm import Hook, tenant_of

def field(**given):
    os.environ.update({name: value for name, value in given.items() if name.isupper()})
    try:
        Hook(**{name: value for name, value in given.items() if name.islower()})
    except Invalid as error:
        return error.field if error.field in str(error) else str(error)
    finally:
        [os.environ.pop(name, None) for name in given]

wrong = [{"WEIR_WAIT_MAX_S": it} for it in ("30s", "nan", "0", "1e9")] + [
    {"WEIR_MODE": "shut"}, {"WEIR_SERVER": "a b"}, {"WEIR_CA": "missing.pem"}, {"client": ["a:1"]}, {"target": 1},
    {"priority": 1}, {"wait_max": -1}, {"wait_max": True}, {"tenant": "acme"}, {"cost": 1}, {"target": ""},
    {"WEIR_UNSUPPORTED": "allow"}, {"unsupported": True},
]
assert [field(**it) for it in wrong] == [next(iter(it)) for it in wrong], [field(**it) for it in wrong]
assert field(WEIR_SERVER="a:1, b:2", WEIR_TOKEN="", WEIR_WAIT_MAX_S="1.5") is None
assert "async_pre_call_hook" in vars(type("Own", (Hook,), {}))
keys = [
    Key(team_id="a", key_alias="b"), Key(key_alias="b", api_key="secret"), Key(api_key="secret", user_id="c"),
    Key(user_id="c"), Key(), Key(team_id="x" * 129), Key(key_alias="a\\nb"),
]
print(json.dumps([repr(gate.hook.client), *map(tenant_of, keys)]))
"""


def test_options_are_checked_and_no_tenant_holds_a_key(tmp_path: Path) -> None:
    (tmp_path / "gate.py").write_text(BLOCKS[4][1])
    client, team, alias, key, user, nobody, long, broken = json.loads(python(OPTIONS, tmp_path))
    assert "closed" in client
    assert (team, alias, key, user, nobody) == ("a", "key:b", "key:2bb80d537b1da3e3", "user:c", "litellm")
    assert (len(long), len(broken)) == (16, 20)
