"""Calls to regional endpoints. No request goes to these hosts: they are only what the hook is shown."""

from pathlib import Path

from scripted_provider import POLICY, Provider, Reply
from servers import Cluster

from .proxy import python

PRICES = """
prices.model."*" = { requests = "1000000", when = [{ service_tier = "regional", requests = "1100000" }] }
"""
PROGRAM = """
import asyncio, os
import httpx, litellm, openai
from litellm.rust_bridge.host import callbacks_legacy_python as callbacks
from weir_client.litellm import Hook

litellm.callbacks = [hook := Hook()]
announce = callbacks.pre_call

async def chat(model, host):
    choice = {"index": 0, "message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"}
    answer = {"choices": [choice], "usage": {"prompt_tokens": 30, "completion_tokens": 12, "total_tokens": 42}}
    http = httpx.AsyncClient(transport=httpx.MockTransport(lambda _: httpx.Response(200, json=answer)))
    client = openai.AsyncOpenAI(base_url=f"https://{host}/v1", api_key="none", http_client=http)
    await litellm.acompletion(f"openai/{model}", [{"role": "user", "content": "Hello"}], client=client)

async def ocr(model, host):
    # Rust sends to the provider on loopback, and seems to announce the host.
    def pre_call(logger, input, api_key, additional_args):
        url = additional_args["api_base"].replace(os.environ["PROVIDER"], f"https://{host}")
        announce(logger, input, api_key, {**additional_args, "api_base": url})

    callbacks.pre_call = pre_call
    document = {"type": "document_url", "document_url": "data:application/pdf;base64,AAAA"}
    await litellm.aocr(model=f"mistral/{model}", document=document, api_base=os.environ["PROVIDER"], api_key="none")

async def main():
    await chat("chat", "api.openai.com")
    await chat("regional-chat", "eu.api.openai.com")
    await ocr("ocr", "aiplatform.googleapis.com")
    await ocr("regional-ocr", "us-east5-aiplatform.googleapis.com")
    await hook.client.flush()

asyncio.run(main())
"""


def test_a_call_has_the_prices_of_its_region_also_in_rust(weir: Cluster, provider: Provider, tmp_path: Path) -> None:
    target = weir.target_with(PRICES + POLICY % "")
    provider.script += [Reply(body=[b'{"pages": [], "model": "m", "usage_info": {"pages_processed": 1}}'])] * 2
    python(PROGRAM, tmp_path, PROVIDER=provider.url, WEIR_SERVER=weir.seeds[0], WEIR_TARGET=target, WEIR_MODE="closed")
    settled = {it["value"]: it["settled_usd"] for it in weir.ctl("ledger", target)["rows"]}
    assert settled == {"chat": "1.00", "regional-chat": "1.10", "ocr": "1.00", "regional-ocr": "1.10"}
