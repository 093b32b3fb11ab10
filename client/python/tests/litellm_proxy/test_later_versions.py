"""A LiteLLM that is changed as a later version might be. The hook must refuse what it then cannot gate."""

import json
import re
from pathlib import Path

from scripted_provider import Provider
from servers import PACKAGE, free_port

from .proxy import python

PROGRAM = """
import asyncio, json, os
from unittest.mock import patch
import litellm
from litellm.rust_bridge import catalog, runtime
from litellm.rust_bridge.host import http_transport
from weir_client import Invalid
from weir_client.litellm import Hook, _limits

litellm.suppress_debug_info = True

def start(**options):
    try:
        litellm.callbacks = [Hook(**options)]
        return "started"
    except Invalid as error:
        return str(error)

def call(function, model, **arguments):
    try:
        result = function(model=model, api_base=os.environ["PROVIDER"], api_key="none", **arguments)
        asyncio.run(result) if asyncio.iscoroutine(result) else result
        return "sent"
    except Exception as error:
        return str(error)

def chat_rules(rollout):
    return patch.object(catalog, "RULES", (catalog.RouteRule(catalog.Route.CHAT_COMPLETIONS, rollout), *catalog.RULES))

hello = {"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 5}
document = {"type": "document_url", "document_url": "data:application/pdf;base64,AAAA"}
seen, unwrapped = {"newest": _limits.LITELLM_NEWEST}, runtime.arun
del runtime.arun
seen["layout"] = start()
runtime.arun = unwrapped
with patch.dict(os.environ, _LITELLM_GATEWAY_SUPERVISED="{}"):
    seen["gateway"] = start()
with chat_rules(catalog.Rollout.RUST_REQUIRED):
    seen["passing"], seen["catalog"] = start(unsupported="pass"), start()
seen["as it is"] = start()
with chat_rules(catalog.Rollout.RUST_REQUIRED):
    seen["required"] = call(litellm.acompletion, "anthropic/claude-sonnet-4-5", **hello)
with chat_rules(catalog.Rollout.RUST_OPT_OUT):
    seen["optional"] = call(litellm.acompletion, "anthropic/claude-sonnet-4-5", **hello)
with patch.object(runtime, "arun", unwrapped):
    seen["other entry"] = call(litellm.aocr, "mistral/ocr", document=document)
seen["blocking"] = call(litellm.ocr, "mistral/ocr", document=document)
with patch.object(http_transport, "sends_through_python", lambda *_: False, create=True):
    seen["own client"] = call(litellm.anthropic_messages, "anthropic/claude-sonnet-4-5", **hello)
print(json.dumps(seen))
"""


def test_nothing_passes_that_the_hook_cannot_gate(provider: Provider, tmp_path: Path) -> None:
    # No cluster answers, so a call that reaches the gate is not sent either.
    env = {"WEIR_SERVER": f"127.0.0.1:{free_port()}", "WEIR_MODE": "closed", "WEIR_WAIT_MAX_S": "1"}
    seen = json.loads(python(PROGRAM, tmp_path, PROVIDER=provider.url, **env))
    assert not provider.requests
    assert (seen["as it is"], seen["passing"]) == ("started", "started")
    for case in ("layout", "catalog", "required", "other entry", "blocking"):
        assert re.search("cannot gate .* or a newer weir-client", seen[case]), (case, seen[case])
    assert "chat_completions" in seen["catalog"]
    assert "LITELLM_RUST_FIRST=false" in seen["gateway"]
    assert "Weir did not admit the call to llm" in seen["optional"]
    assert "Weir did not admit the call" in seen["own client"]
    major, minor = seen["newest"]
    assert f',<{major}.{minor + 1}"]' in (PACKAGE / "pyproject.toml").read_text()
