"""The proxy that most tests share, with its deployments and their providers."""

import json
from dataclasses import dataclass
from typing import Any

import httpx
from llm import Llm
from scripted_provider import Provider
from servers import free_port

from .proxy import Proxy, deployment

# One call at a time for each team, so a grant that leaks holds up the next.
SLOT = '{ name = "slot", each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "5m" },'

OTHERS = {
    "gemini": "gemini/gemini-2.5-flash",
    "bedrock": "bedrock/anthropic.claude-3-5-sonnet-20240620-v1:0",
    "azure": "azure/gpt-4o",
    **{name: f"{name}/any" for name in ("groq", "mistral", "openrouter", "hosted_vllm")},
}
OTHER_ROUTES = {
    "embeddings": "openai/text-embedding-3-small",
    "completions": "text-completion-openai/gpt-3.5-turbo-instruct",
    "images/generations": "openai/gpt-image-1",
    "audio/speech": "openai/tts-1",
    "rerank": "hosted_vllm/any",
    "moderations": "openai/omni-moderation-latest",
    "responses/compact": "openai/gpt-4o",
    "videos": "openai/sora-2",
    "audio/transcriptions": "openai/whisper-1",
    "images/edits": "openai/gpt-image-1",
}
# The deployments that the newest LiteLLM calls from Rust, each with its route and model.
IN_RUST = {
    "anthropic": ("messages", "anthropic/claude-sonnet-4-5"),
    "foundry": ("messages", "azure_ai/claude-sonnet-4-5"),
    "invoke": ("messages", "bedrock/us.anthropic.claude-sonnet-4-5-20250929-v1:0"),
    "ocr": ("ocr", "mistral/mistral-ocr-latest"),
    "voxtral": ("audio/transcriptions", "bedrock/mistral.voxtral-mini-3b-2507"),
}
AWS = {"aws_access_key_id": "none", "aws_secret_access_key": "none", "aws_region_name": "us-east-1"}


@dataclass(frozen=True)
class Rig:
    proxy: Proxy
    provider: Provider
    mock: str
    llm: Llm
    rationed: Llm
    ranked: str

    def models(self) -> list[str]:
        """Of the requests that have reached the scripted provider."""
        return [json.loads(body)["model"] for _, body in self.provider.requests]

    def set_mock(self, **settings: int) -> None:
        httpx.post(f"{self.mock}/mock", json=settings, trust_env=False).raise_for_status()


def models(mock: str, script: str, rationed: str, ranked: str) -> list[Any]:
    once = {"weir_target": rationed}

    def scripted(name: str, model: str, info: Any = None) -> Any:
        return deployment(name, model, script, info, **({**AWS, "api_key": None} if "bedrock/" in model else {}))

    return [
        deployment("openai", "openai/gpt-4o", f"{mock}/v1"),
        deployment("claude", "anthropic/claude-sonnet-4-5", mock, {"weir_provider": "anthropic"}),
        deployment("embed", "openai/text-embedding-3-small", f"{mock}/v1"),
        deployment("script", "openai/scripted", script),
        deployment("azure", "azure/scripted", script, api_version="2024-10-21"),
        deployment("first", "openai/first", script, num_retries=1),
        deployment("hasty", "openai/hasty", script, timeout=2),
        deployment("brief", "openai/brief", script, {"weir_wait_max_s": 2}),
        deployment("down", "openai/down", f"http://127.0.0.1:{free_port()}"),
        deployment("aside", "aiohttp_openai/aside", script),
        deployment("ranked", "openai/ranked", script, {"weir_target": ranked}),
        deployment("lost", "openai/lost", script, {"weir_target": "no/such"}),
        deployment("misspelt", "openai/misspelt", script, {"weir_traget": "llm"}),
        deployment("once", "openai/once-a", script, once),
        deployment("once", "openai/once-b", script, once),
        deployment("once-claude", "anthropic/claude-sonnet-4-5", mock, once),
        deployment("once-claude", "anthropic/claude-haiku-4-5", mock, once),
        deployment("once-then", "openai/once-a", script, once),
        deployment("blocking", "oobabooga/blocking", script),
        deployment("once blocking", "oobabooga/blocking", script, once),
        deployment("once aside", "aiohttp_openai/aside", script, once),
        deployment("realtime", "openai/gpt-realtime", script),
        deployment("riva", "nvidia_riva/any", script),
        scripted("once-then-claude", "anthropic/claude-haiku-4-5", once),
        scripted("once-then-ocr", "mistral/mistral-ocr-2505", once),
        scripted("once-then-gemini", OTHERS["gemini"], once),
        *(scripted(name, model) for name, (_, model) in IN_RUST.items()),
        *(scripted(f"once {name}", model, once) for name, (_, model) in IN_RUST.items()),
        deployment("mixed", "openai/once-a", script, once, weight=1_000_000),
        deployment("mixed", "openai/free", script, weight=1),
        *(
            deployment(f"once {name}", model, script, once, **(AWS if name == "bedrock" else {}))
            for name, model in [*OTHERS.items(), *OTHER_ROUTES.items()] * 2
        ),
    ]
