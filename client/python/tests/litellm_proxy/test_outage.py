"""A proxy whose cluster does not answer."""

from pathlib import Path

import pytest
from scripted_provider import Provider
from servers import free_port

from .proxy import deployment, proxy_of


@pytest.mark.parametrize(("mode", "status", "sent"), [("open", 200, 1), ("closed", 503, 0)])
def test_the_mode_decides(provider: Provider, tmp_path: Path, mode: str, status: int, sent: int) -> None:
    config = {"model_list": [deployment("chat", "openai/gpt-4o", provider.url)]}
    with proxy_of(tmp_path, config, 1, WEIR_SERVER=f"127.0.0.1:{free_port()}", WEIR_MODE=mode) as proxy:
        response = proxy.call("chat", "acme")
    assert (response.status_code, len(provider.requests)) == (status, sent), response.text
