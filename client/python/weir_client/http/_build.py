"""Makes clients and transports whose classes derive from those of the chosen library."""

import socket
from collections.abc import Mapping
from typing import Any

from .._base import BaseClient
from .._names import expect
from .._slot import transport_clients
from .._wait import TASKS, THREADS, finish
from ..errors import WrongType
from ._context import Said
from ._exchange import Gate
from ._granted import Granted
from ._library import mixed

CONNECTIONS_MAX = 1000
IDLE_CONNECTIONS_MAX = 100
"""The defaults of OpenAI's and Anthropic's SDKs. Those of httpx would keep admitted calls waiting for a connection."""
KEEPALIVE = {"TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 60, "TCP_KEEPCNT": 5}
"""Seconds, seconds and probes, as in Anthropic's SDK. Gateways drop a connection that is silent while a model works."""
_SOCKET_OPTIONS = [
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    *((socket.IPPROTO_TCP, getattr(socket, name), value) for name, value in KEEPALIVE.items() if hasattr(socket, name)),
]


def gate_of(library: Any, weir: BaseClient, target: str, provider: str | None, fields: Mapping[str, Any]) -> Gate:
    """Raises `WrongType`."""
    expect("weir", weir, BaseClient, "a weir_client.Client or a sync.Client")
    expect("target", target, str, "a str")
    expect("provider", provider, str | None, "a str")
    transport_clients[target] = weir
    return Gate(weir, target, provider, Said.of(fields), library)


def transport_of(gate: Gate | Granted, inner: Any, *, asynchronous: bool) -> Any:
    """Gates `inner`, or else a new transport of the library."""
    library = gate.library
    base = library.AsyncBaseTransport if asynchronous else library.BaseTransport
    if inner is None:
        inner = _connections(library, asynchronous, {"limits": _limits(library)})
    if not hasattr(inner, "handle_async_request" if asynchronous else "handle_request"):
        message = f"transport must be a {library.__name__}.{base.__name__}, not {type(inner).__name__}"
        raise WrongType(message, field="transport")
    return mixed(AsyncTransport if asynchronous else Transport, base)(gate, inner)


def client_of(gate: Gate | Granted, options: dict[str, Any], *, asynchronous: bool) -> Any:
    """The timeout stays the library's default, for which SDKs put their own."""
    library = gate.library
    # On a grant that was given, a redirect would be a second request.
    options = {"limits": _limits(library), "follow_redirects": isinstance(gate, Gate), **options}
    if mounts := options.get("mounts"):
        options["mounts"] = {
            pattern: inner and transport_of(gate, inner, asynchronous=asynchronous) for pattern, inner in mounts.items()
        }
    return mixed(_Client, library.AsyncClient if asynchronous else library.Client)(gate, asynchronous, options)


class Wrapper:
    """Hands requests to its gate, and opens and closes the transport that it wraps. Mixed with the library's class."""

    def __init__(self, gate: Gate | Granted, inner: Any) -> None:
        self._gate, self._inner = gate, inner


class Transport(Wrapper):
    def handle_request(self, request: Any) -> Any:
        return finish(self._gate.handle(THREADS, request, self._inner.handle_request))

    def __enter__(self) -> Any:
        self._inner.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._inner.__exit__(*error)

    def close(self) -> None:
        self._inner.close()


class AsyncTransport(Wrapper):
    async def handle_async_request(self, request: Any) -> Any:
        return await self._gate.handle(TASKS, request, self._inner.handle_async_request)

    async def __aenter__(self) -> Any:
        await self._inner.__aenter__()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._inner.__aexit__(*error)

    async def aclose(self) -> None:
        await self._inner.aclose()


class _Client:
    """Gates the transports that a client makes for itself. Given one, it would ignore the environment's proxies.

    A release of the library that no longer called these methods would send calls ungated, so that is checked.
    """

    def __init__(self, gate: Gate | Granted, asynchronous: bool, options: Mapping[str, Any]) -> None:
        self._weir = gate, asynchronous
        super().__init__(**options)
        made = [getattr(self, "_transport", None), *filter(None, getattr(self, "_mounts", {}).values())]
        if not all(isinstance(it, Wrapper) for it in made):
            name = gate.library.__name__
            raise RuntimeError(f"this version of {name} is unknown to Weir: give its client an http.transport instead")

    def __deepcopy__(self, memo: object) -> "_Client":
        """Frameworks copy the settings that hold a client. Its connections cannot be copied, so they are shared."""
        return self

    def _init_transport(self, transport: Any = None, app: None = None, **options: Any) -> Any:
        gate, asynchronous = self._weir
        if app is not None:
            raise WrongType("app cannot be gated: give an ASGI or WSGI transport instead", field="app")
        inner = _connections(gate.library, asynchronous, options) if transport is None else transport
        return transport_of(gate, inner, asynchronous=asynchronous)

    def _init_proxy_transport(self, proxy: Any, **options: Any) -> Any:
        return self._init_transport(proxy=proxy, **options)


def _limits(library: Any) -> Any:
    return library.Limits(max_connections=CONNECTIONS_MAX, max_keepalive_connections=IDLE_CONNECTIONS_MAX)


def _connections(library: Any, asynchronous: bool, options: Mapping[str, Any]) -> Any:
    kind = library.AsyncHTTPTransport if asynchronous else library.HTTPTransport
    return kind(**options, socket_options=_SOCKET_OPTIONS)
