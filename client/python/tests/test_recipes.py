"""The examples for SDKs, as they are written but for their ports."""

import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from llm import Llm
from pasted import PROVIDER, DevCluster
from scripted_provider import ANSWER, EVENTS, TOKENS, Provider, Reply, event
from servers import PACKAGE, Cluster, eventually, free_port, listens, running

EXAMPLES = PACKAGE / "examples"


@pytest.mark.parametrize(("example", "calls"), [("openai_chat", 1), ("anthropic_stream", 2), ("langchain_chat", 4)])
def test_an_example_runs_on_weir_dev(dev: DevCluster, example: str, calls: int) -> None:
    admitted, served = dev.admitted("llm"), dev.served()
    assert dev.python((EXAMPLES / f"{example}.py").read_text()).strip()
    assert (dev.admitted("llm") - admitted, dev.served() - served, dev.target("llm")["grants"]) == (calls, calls, 0)


def test_the_first_example_is_short() -> None:
    assert len((EXAMPLES / "openai_chat.py").read_text().splitlines()) <= 15


def test_the_service_streams_for_each_tenant_and_notices_a_disconnect(
    weir: Cluster, provider: Provider, tmp_path: Path
) -> None:
    word = event({"choices": [{"delta": {"content": "word"}}]})

    def endless() -> Iterator[bytes]:
        yield word
        provider.silence()

    llm, port = Llm.with_turns(weir, 200, ", queue_max = 1"), free_port()
    source = (EXAMPLES / "fastapi_stream.py").read_text().replace("127.0.0.1:7400", weir.seeds[0])
    source = source.replace(f"http://{PROVIDER}", provider.url).replace('"llm"', repr(llm.name))
    (tmp_path / "service.py").write_text(source)
    whole = [word, word, event({"choices": [], "usage": ANSWER["usage"]}), b"data: [DONE]\n\n"]
    provider.script = [Reply(body=whole, headers=EVENTS), Reply(body=endless(), headers=EVENTS)]
    url, log = f"http://127.0.0.1:{port}/chat?prompt=Hello", tmp_path / "service.log"

    with running([sys.executable, "-m", "uvicorn", "service:app", "--port", port], log):
        eventually(lambda: listens(port), "the service listens")
        assert httpx.get(url, headers={"x-tenant": "acme"}, timeout=30).text == "wordword"
        assert llm.charged("acme") == TOKENS

        with httpx.stream("GET", url, headers={"x-tenant": "globex"}, timeout=30) as response:
            assert next(response.iter_text()) == "word"
        # A stopped answer counts for its prompt and its own text.
        assert llm.charged("globex") == 16

        with socket.create_connection(("127.0.0.1", port)) as browser:
            browser.sendall(b"GET /chat?prompt=Hello HTTP/1.1\r\nhost: service\r\nx-tenant: acme\r\n\r\n")
            eventually(lambda: llm.waiting(), "the call waits")
            assert "your limit" in httpx.get(url, headers={"x-tenant": "acme"}, timeout=30).text
        eventually(lambda: not llm.waiting(), "the call leaves the queue", within=10)
    assert (len(provider.requests), "Traceback" in log.read_text()) == (2, False)
