"""A proxy whose cluster does not answer."""

from pathlib import Path

import pytest
from scripted_provider import Provider
from servers import free_port

from .proxy import deployment, proxy_of, send


@pytest.mark.parametrize(("mode", "status", "sent"), [("open", 200, 1), ("closed", 503, 0)])
def test_the_mode_decides(provider: Provider, tmp_path: Path, mode: str, status: int, sent: int) -> None:
    config = {"model_list": [deployment("chat", "openai/gpt-4o", provider.url)]}
    with proxy_of(tmp_path, config, 1, WEIR_SERVER=f"127.0.0.1:{free_port()}", WEIR_MODE=mode) as proxy:
        response = proxy.call("chat", "acme")
    # LiteLLM lists the models when it starts.
    calls = [path for path, _ in provider.requests if path != "/v1/models"]
    assert (response.status_code, len(calls)) == (status, sent), response.text


def test_a_pass_through_request_is_gated_if_it_is_the_first(provider: Provider, tmp_path: Path) -> None:
    env = {"WEIR_SERVER": f"127.0.0.1:{free_port()}", "WEIR_MODE": "closed"}
    env |= {"ANTHROPIC_API_BASE": provider.url, "ANTHROPIC_API_KEY": "none"}
    with proxy_of(tmp_path, {"model_list": []}, 1, **env) as proxy:
        request = proxy.request("claude-sonnet-4-5", {"team_id": "acme"}, "messages")
        response = send({**request, "url": f"{proxy.url}/anthropic/v1/messages"})
    assert (response.status_code, len(provider.requests)) == (503, 0), response.text
