"""A LiteLLM proxy as a process, and its callers."""

import json
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import httpx
from servers import eventually, free_port, listens, running

LITELLM = Path(os.environ.get("LITELLM_BIN", "litellm"))
OFFLINE = {
    "LITELLM_LOCAL_MODEL_COST_MAP": "True",
    "LITELLM_LOCAL_AUTOROUTER_PRESETS": "True",
    "LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS": "True",
    "LITELLM_TELEMETRY_DISABLED": "True",
    "AWS_EC2_METADATA_DISABLED": "true",
    "no_proxy": "127.0.0.1",
    # A call that ignores its deployment's address must not reach a real provider.
    **dict.fromkeys(("http_proxy", "https_proxy"), f"http://127.0.0.1:{free_port()}"),
}
# Keys and teams otherwise need LiteLLM's database, whose engine it downloads.
AUTH = """
import json
from fastapi import Request
from litellm.proxy._types import UserAPIKeyAuth

async def auth(request: Request, api_key: str) -> UserAPIKeyAuth:
    return UserAPIKeyAuth(api_key=api_key, **json.loads(request.headers.get("x-test-key", "{}")))
"""
# Posts to the address in a key's metadata after each call, as a logger or a guardrail does.
LOGGER = """
import httpx
from litellm.integrations.custom_logger import CustomLogger

class Logger(CustomLogger):
    async def async_post_call_success_hook(self, data, user_api_key_dict, response):
        if url := user_api_key_dict.metadata.get("log_to"):
            async with httpx.AsyncClient() as http:
                await http.post(url, json={"model": data["model"], "messages": data["messages"]})

logger = Logger()
"""
HELLO = [{"role": "user", "content": "Hello"}]
BODIES: dict[str, dict[str, Any]] = {
    "chat/completions": {"messages": HELLO},
    "messages": {"messages": HELLO, "max_tokens": 500},
    "responses": {"input": "Hello"},
    "embeddings": {"input": "Hello"},
    "completions": {"prompt": "Hello"},
    "images/generations": {"prompt": "Hello"},
    "audio/speech": {"input": "Hello", "voice": "alloy"},
    "rerank": {"query": "Hello", "documents": ["Hello"]},
    "moderations": {"input": "Hello"},
    "responses/compact": {"input": "Hello"},
    "videos": {"prompt": "Hello"},
    "ocr": {"document": {"type": "document_url", "document_url": "data:application/pdf;base64,AAAA"}},
    "audio/transcriptions": {},
    "images/edits": {"prompt": "Hello"},
}
# The routes whose body is a form, each with its file.
FILES = {
    "audio/transcriptions": {"file": ("a.wav", b"RIFF0000", "audio/wav")},
    "images/edits": {"image": ("a.png", b"\x89PNG\r\n\x1a\n", "image/png")},
}


@dataclass(frozen=True)
class Proxy:
    url: str
    log: Path

    def request(self, model: str, key: Mapping[str, Any], route: str = "chat/completions", **body: Any) -> Any:
        """The arguments of httpx for a call. `key` has the fields of LiteLLM's record of the caller's key."""
        headers = {"authorization": "Bearer secret-of-the-caller", "x-test-key": json.dumps(key)}
        body = {"model": model, **BODIES[route], **body}
        content = {"data": body, "files": FILES[route]} if route in FILES else {"json": body}
        return {"method": "POST", "url": f"{self.url}/v1/{route}", "headers": headers, "timeout": 60, **content}

    def call(self, model: str, team: str, route: str = "chat/completions", **body: Any) -> httpx.Response:
        return send(self.request(model, {"team_id": team}, route, **body))

    @contextmanager
    def opened(self, request: Mapping[str, Any]) -> Iterator[None]:
        """Sends a request, and hangs up at the end of the block."""
        with closing(HTTPConnection(self.url.removeprefix("http://"))) as connection:
            built = httpx.Request(**{name: value for name, value in request.items() if name != "timeout"})
            connection.request("POST", built.url.path, built.read(), dict(built.headers))
            yield


def send(request: Mapping[str, Any]) -> httpx.Response:
    return httpx.request(**request, trust_env=False)


def deployment(name: str, model: str, base: str, info: Mapping[str, Any] | None = None, **params: Any) -> Any:
    params = {"model": model, "api_base": base, "api_key": "none", **params}
    return {"model_name": name, "litellm_params": params, "model_info": info or {}}


def python(program: str, directory: Path, **env: str) -> str:
    """What a program prints in the proxy's environment."""
    command = [str(LITELLM.with_name("python")), "-c", program]
    return subprocess.check_output(command, cwd=directory, env=os.environ | OFFLINE | env, text=True, timeout=100)


@contextmanager
def started(command: Sequence[object], port: int, directory: Path, workers: int = 1, **env: str) -> Iterator[Proxy]:
    log = directory / "litellm.log"
    with running(command, log, **OFFLINE, **env) as process:

        def is_ready() -> bool:
            assert process.poll() is None, "the proxy has ended"
            return log.read_text().count("Application startup complete") >= workers and listens(port)

        eventually(is_ready, "the proxy listens", within=200)
        yield Proxy(f"http://127.0.0.1:{port}", log)


@contextmanager
def proxy_of(directory: Path, config: Mapping[str, Any], workers: int = 1, **env: str) -> Iterator[Proxy]:
    """With the hook and the tests' authentication."""
    settings = {"callbacks": ["weir_client.litellm.hook", "logs.logger"], **config.get("litellm_settings", {})}
    general = {"custom_auth": "keys.auth", "cancel_on_disconnect": True, "enable_openai_websocket_passthrough": True}
    (directory / "keys.py").write_text(AUTH)
    (directory / "logs.py").write_text(LOGGER)
    file = directory / "litellm.yaml"
    file.write_text(json.dumps({**config, "litellm_settings": settings, "general_settings": general}))
    port = free_port()
    command = [LITELLM, "--config", file, "--host", "127.0.0.1", "--port", port, "--num_workers", workers]
    # Or a busy machine's workers are killed for starting slowly.
    command += ["--timeout_worker_healthcheck", 100]
    with started(command, port, directory, workers, LITELLM_MASTER_KEY="sk-of-the-tests", **env) as proxy:
        yield proxy
