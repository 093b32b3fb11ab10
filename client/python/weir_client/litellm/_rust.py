"""Gates the routes that LiteLLM runs in Rust, whose own HTTP client no Python code can see.

Each such call begins in `run` or `arun` of LiteLLM's `rust_bridge.runtime`, which are wrapped. Messages can be told to
send through httpx, where `_send` gates them like any other request. OCR and transcription cannot, so the whole call
runs under one grant. Any other route stays in Python if it can, and is otherwise refused.

Rust announces a request through Python just before it sends. One that has come that far ungated is stopped there.
"""

import importlib
import json
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache, partial
from typing import Any

import httpx

from .._reading import as_sent, beside_usage
from .._tokens import member
from .._wait import TASKS
from ._caller import current_or_own, name_from, note_route, routed
from ._deployment import Deployment, address_of
from ._refusal import MARK, as_error
from ._send import Try
from ._unsupported import OTHER_VERSION, Unsupported, refuse, wrapping

_BRIDGE = "litellm.rust_bridge"
# These call no provider.
_LOCAL = frozenset({"token_counter", "tokenizer"})
_UNDER_ONE_GRANT = frozenset({"ocr", "transcription"})
# For a request whose host only Rust knows. Nothing is sent to it.
_NO_URL = "https://provider.invalid"


@dataclass(slots=True)
class _Progress:
    """How far one call in Rust has come."""

    is_gated: bool = False
    """It has a grant, or will send through httpx."""
    is_announced: bool = False
    url: object = None
    """The one that was announced."""


_progress: ContextVar[_Progress | None] = ContextVar("weir_rust", default=None)


def install() -> None:
    """Raises `Unsupported`, or `ImportError` or `AttributeError` if LiteLLM lacks what is wrapped."""
    catalog = importlib.import_module(f"{_BRIDGE}.catalog")
    gated = _wrap(catalog)
    required = {rule.route.value for rule in catalog.RULES if rule.rollout is catalog.Rollout.RUST_REQUIRED}
    if others := required - gated - _LOCAL:
        raise Unsupported(f"what runs in Rust on the routes {', '.join(sorted(others))}")


@cache
def _wrap(catalog: Any) -> frozenset[str]:
    """Returns the routes that are gated in Rust."""
    gated = _UNDER_ONE_GRANT | ({"messages"} if _send_messages_through_httpx() else set())
    _stop_ungated_requests()
    _wrap_runtime(importlib.import_module(f"{_BRIDGE}.runtime"), catalog, gated)
    return gated


def _send_messages_through_httpx() -> bool:
    """False before LiteLLM 1.111, which cannot do that, but can serve them in Python."""
    transport: Any = importlib.import_module(f"{_BRIDGE}.host.http_transport")
    messages: Any = importlib.import_module(f"{_BRIDGE}.host.routes.messages")
    if not hasattr(messages, "transport_handler"):
        return False

    @wrapping(messages, "transport_handler")
    def transport_handler(*arguments: Any, **keywords: Any) -> Any:
        chosen = transport_handler.__wrapped__(*arguments, **keywords)
        if (progress := _progress.get()) is not None:
            # The first item is a client of httpx, or `None` for that of Rust.
            progress.is_gated = isinstance(chosen, tuple) and chosen[0] is not None
        return chosen

    transport.sends_through_python = lambda *_, **__: True
    return True


def _wrap_runtime(runtime: Any, catalog: Any, gated: frozenset[str]) -> None:
    inner_run, inner_arun = runtime.run, runtime.arun

    def stays_in_python(context: Any, python: object, keywords: Mapping[str, Any]) -> bool:
        """For a call that cannot be gated in Rust. Refuses it if Python cannot serve it either."""
        if callable(python) and catalog.rollout(context, keywords.get("rules")) is not catalog.Rollout.RUST_REQUIRED:
            return True
        refuse(f"this call of the route {context.route.value}, which runs in Rust", OTHER_VERSION)
        return False

    @wrapping(runtime, "run")
    def run(context: Any, *, python: Any, **keywords: Any) -> Any:
        if context.route.value not in _LOCAL and stays_in_python(context, python, keywords):
            return python()
        return inner_run(context, python=python, **keywords)

    @wrapping(runtime, "arun")
    async def arun(context: Any, *, python: Any, native: Any, **keywords: Any) -> Any:
        route = context.route.value
        if route not in gated | _LOCAL and stays_in_python(context, python, keywords):
            return await python()

        def under_one_grant(entry: Any) -> Any:
            return native(partial(_under_one_grant, context, entry))

        with _following():
            chosen = under_one_grant if route in _UNDER_ONE_GRANT else native
            return await inner_arun(context, python=python, native=chosen, **keywords)


def _stop_ungated_requests() -> None:
    callbacks: Any = importlib.import_module(f"{_BRIDGE}.host.callbacks_legacy_python")

    @wrapping(callbacks, "pre_call")
    def pre_call(*arguments: Any, **keywords: Any) -> Any:
        progress = _progress.get() or _Progress()
        if not progress.is_gated:
            refuse("a request that LiteLLM sends from Rust", OTHER_VERSION)
        details = keywords.get("additional_args", arguments[-1] if arguments else None)
        progress.is_announced, progress.url = True, details.get("api_base") if isinstance(details, Mapping) else None
        return pre_call.__wrapped__(*arguments, **keywords)


@contextmanager
def _following(*, is_gated: bool = False) -> Iterator[_Progress]:
    token = _progress.set(progress := _Progress(is_gated))
    try:
        yield progress
    finally:
        _progress.reset(token)


async def _under_one_grant(context: Any, entry: Callable[[Any], Awaitable[Any]], call: Any) -> Any:
    """Runs a call in Rust as if it were one request through httpx. Raises what it raises, or Weir's refusal."""
    arguments, is_ocr = call.resolved, context.route.value == "ocr"
    if is_ocr:
        # Rust runs the callbacks of this route's try, and so too late.
        note_route(arguments)
    base = arguments.get("api_base") if address_of(arguments.get("api_base")) else None
    labels = {"model": name_from("", str(context.model).removeprefix(f"{context.provider}/"))}
    deployment = Deployment(None, {}) if (own := routed.get()) is None else own.deployment
    attempt = Try(httpx, current_or_own(), deployment, None if base else context.provider, labels)
    native = _NativeCall(partial(entry, call), announces=is_ocr)
    try:
        # A stream as the body keeps the transport from repeating the call, whose file may have been read.
        response = await attempt.run(TASKS, httpx.Request("POST", base or _NO_URL, content=iter(())), native.send)
    except httpx.ConnectError:
        if native.error is None:
            raise
    if native.error is not None:
        raise native.error
    if native.result is None:
        raise as_error(response.status_code, MARK)
    return native.result


@dataclass(slots=True)
class _NativeCall:
    """Keeps how a call has ended, and shows that to the transport as a response."""

    begin: Callable[[], Awaitable[Any]]
    announces: bool
    """True if a call that was not announced has not been sent."""
    result: Any = None
    error: Exception | None = None

    async def send(self, request: httpx.Request) -> httpx.Response:
        with _following(is_gated=True) as progress:
            try:
                self.result = await self.begin()
            except Exception as error:
                if (response := _response_behind(error)) is None and (progress.is_announced or not self.announces):
                    raise
                self.error = error
                if response is None:
                    # For this error the transport refunds a call.
                    raise httpx.ConnectError("LiteLLM has not sent the call") from None
                return response
        if address_of(progress.url):
            # Rust may have made the host from a region, which has prices of its own.
            request.url = httpx.URL(str(progress.url))
        result = self.result
        usage = result.get("usage") if isinstance(result, Mapping) else getattr(result, "usage_info", None)
        names = {name: it for name in ("model", "service_tier") if isinstance(it := member(result, name), str)}
        return httpx.Response(200, content=json.dumps({**beside_usage(result), "usage": as_sent(usage), **names}))


def _response_behind(error: BaseException) -> httpx.Response | None:
    """The provider's, which Rust raises with its status and body as arguments, and LiteLLM wraps once."""
    for cause in (error, error.__cause__, error.__context__):
        if type(cause).__name__ == "RustUpstreamError" and cause is not None:
            status, body, *_ = cause.args
            # The body is decoded already.
            headers = [it for it in getattr(cause, "headers", None) or () if it[0].lower() != "content-encoding"]
            return httpx.Response(status, headers=headers, text=body) if status else None
    return None
