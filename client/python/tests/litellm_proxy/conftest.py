"""Starts the shared proxy. Each test has teams of its own."""

import uuid
from collections.abc import Iterator

import pytest
from llm import Llm
from pasted import DevCluster
from scripted_provider import POLICY, provider_server
from servers import Cluster, eventually

from .proxy import proxy_of
from .rig import SLOT, Rig, models


@pytest.fixture(scope="session")
def running_rig(weir: Cluster, dev: DevCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    llm, rationed, mock = Llm(weir, SLOT), Llm.with_turns(weir, 3600), f"http://{dev.provider}"
    priorities = '[{ name = "interactive", weight = 5 }, { name = "batch", weight = 1 }]'
    weir.apply(f'[[target]]\nname = "ranked"\npriority = {priorities}\n{POLICY % ""}')
    with provider_server() as provider:
        fallbacks = [{"first": ["script"]}, {"once-then": ["script"]}, {"once-then-claude": ["anthropic"]}]
        fallbacks += [{"once-then-ocr": ["ocr"]}, {"once-then-gemini": ["openai"]}]
        config = {
            "model_list": models(mock, provider.url, rationed.name, "ranked"),
            "router_settings": {"fallbacks": fallbacks},
            "litellm_settings": {"cache": True, "cache_params": {"type": "local", "mode": "default_off"}},
        }
        env = {"WEIR_SERVER": weir.seeds[0], "WEIR_TARGET": llm.name, "WEIR_PRIORITY": "batch", "WEIR_MODE": "closed"}
        env |= {"ANTHROPIC_API_BASE": mock, "ANTHROPIC_API_KEY": "none", "OPENAI_API_KEY": "none"}
        # Some routes ignore a deployment's address.
        env |= dict.fromkeys(("AWS_BEDROCK_RUNTIME_ENDPOINT", "OPENAI_BASE_URL", "OPENAI_API_BASE"), provider.url)
        with proxy_of(tmp_path_factory.mktemp("litellm"), config, 1, **env) as proxy:
            yield Rig(proxy, provider, mock, llm, rationed, "ranked")


@pytest.fixture
def rig(running_rig: Rig) -> Iterator[Rig]:
    running_rig.provider.script.clear()
    running_rig.provider.requests.clear()
    running_rig.set_mock(token_ms=0, answer_tokens=20, requests_per_minute=100_000)
    yield running_rig
    eventually(lambda: running_rig.llm.view()["grants"] == 0, "no grant has leaked", within=10)


@pytest.fixture
def team() -> str:
    return uuid.uuid4().hex
