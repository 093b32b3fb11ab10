"""Leads calls that LiteLLM would send in another way, or too late for a refusal, to the gate in `_send`.

Those that cannot be led there are refused where they would leave.
"""

from collections.abc import Mapping
from contextvars import ContextVar
from functools import cache
from typing import Any

import litellm

from ._caller import current, current_or_own
from ._deployment import Address, address_of
from ._unsupported import refuse_sdk, refuse_websocket, wrapping

_AIOHTTP = "aiohttp_openai"

last_announced: ContextVar[Address | None] = ContextVar("weir_announced", default=None)
"""Where this task is about to send. A pass-through route announces its WebSocket before it says who calls."""


@cache
def install() -> None:
    """Raises `ImportError` or `AttributeError` if LiteLLM lacks what is wrapped."""
    _open_streams_early()
    _answer_websockets_by_http()
    _refuse_other_websockets()
    _refuse_vertex_sdk()


def without_aiohttp(arguments: Mapping[str, Any]) -> dict[str, Any] | None:
    """Gives a call of the provider `aiohttp_openai` to `openai`, which has the same API. `None` for other calls."""
    model = str(arguments.get("model"))
    if arguments.get("custom_llm_provider") != _AIOHTTP and not model.startswith(f"{_AIOHTTP}/"):
        return None
    changed = {"model": f"openai/{model.removeprefix(f'{_AIOHTTP}/')}", "custom_llm_provider": "openai"}
    if isinstance(base := arguments.get("api_base"), str):
        changed["api_base"] = base.rstrip("/").removesuffix("/chat/completions")
    return {**arguments, **changed}


def _open_streams_early() -> None:
    """LiteLLM opens some providers' streams, such as Gemini's, only when they are first read.

    Its router opens those of chat completions at once. A route that is translated into one has by then begun its own
    answer, so a refusal would break that off, and no retry or fallback would follow.
    """

    @wrapping(litellm, "acompletion")
    async def acompletion(*arguments: Any, **keywords: Any) -> Any:
        response, caller = await acompletion.__wrapped__(*arguments, **keywords), current.get()
        is_translated = caller is not None and caller.route not in (None, "acompletion")
        if is_translated and isinstance(response, litellm.CustomStreamWrapper):
            await response.fetch_stream()
        return response


def _answer_websockets_by_http() -> None:
    """Without a provider's configuration, LiteLLM makes a request over HTTP for each response on a WebSocket."""
    from litellm.llms.custom_httpx.llm_http_handler import BaseLLMHTTPHandler

    @wrapping(BaseLLMHTTPHandler, "async_responses_websocket")
    async def serve(*arguments: Any, **keywords: Any) -> Any:
        if not current_or_own().settings.passes_unsupported:
            keywords["responses_api_provider_config"] = None
        return await serve.__wrapped__(*arguments, **keywords)


def _refuse_other_websockets() -> None:
    """Pass-through routes have no try that could be refused. The WebSockets of guardrails are not announced."""
    from websockets.asyncio.client import connect

    @wrapping(connect, "__init__")
    def init(connecting: Any, uri: str, **options: Any) -> None:
        if (address := last_announced.get()) is not None and address == address_of(uri):
            refuse_websocket(f"{address[0]}:{address[1]}")
        init.__wrapped__(connecting, uri, **options)


def _refuse_vertex_sdk() -> None:
    from litellm.llms.vertex_ai import vertex_ai_non_gemini

    @wrapping(vertex_ai_non_gemini, "completion")
    def completion(*arguments: Any, **keywords: Any) -> Any:
        refuse_sdk("this model of Vertex AI")
        return completion.__wrapped__(*arguments, **keywords)
