"""Gates an SDK, or any other user of httpx or httpx2, in one line: `OpenAI(http_client=http.client(weir, "llm"))`.

Each request is estimated, waits in the queue, and is released with what its response says. A call that the provider
throttles goes through the queue again. A call that Weir does not admit gets a response in the shape of a provider's
error, with `x-should-retry: false`, or the library's `PoolTimeout` if its time ran out while it waited.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._outcome import refusal_of
from ..errors import WrongType
from ._build import client_of, gate_of, transport_of
from ._context import Block, Cost, Fields, Said
from ._exchange import GRANT
from ._granted import Granted
from ._library import Library, library_of

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import timedelta

    from typing_extensions import Unpack

    from .. import Client, sync
    from .._names import Name

__all__ = [
    "async_client",
    "async_granted_client",
    "async_transport",
    "client",
    "context",
    "grant_of",
    "granted_client",
    "refusal_of",
    "transport",
]


def client(
    weir: Client | sync.Client,
    target: str,
    *,
    tenant: Name | None = None,
    priority: str | None = None,
    labels: Mapping[str, str] | None = None,
    cost: Cost | None = None,
    cost_max: Cost | None = None,
    max_wait: float | timedelta | None = None,
    provider: str | None = None,
    library: Library | None = None,
    **options: Any,
) -> Any:
    """A `Client` of httpx or httpx2 whose requests are all gated, also through proxies and after redirects.

    Args:
        weir: A client of either kind.
        target: The name of a target, usually one with a `provider` in its policy.
        tenant: As in a `Call`. A `context` replaces this and the next five.
        priority: Likewise.
        labels: Added to `provider` and `model`, which are read from the request, or in their place.
        cost: Units by dimension, or a function that makes them from the request. Replaces the estimate.
        cost_max: Their upper bounds, in the same forms. Without `cost`, other dimensions keep their estimate.
        max_wait: Seconds that a request may wait, over all its tries, and at most its timeout. By default half of that
            timeout, so that the provider has the other half to answer.
        provider: The name of a profile, for a host that does not tell it, such as a gateway's.
        library: `"httpx"` or `"httpx2"`. By default the one that the program's SDKs need.
        options: For the library's client. Connections and redirects have the defaults of OpenAI's and Anthropic's SDKs.

    Raises:
        Invalid: An argument is wrong, or the SDKs need different libraries and none is chosen.
        ModuleNotFoundError: The library is not installed.
    """
    fields = {"tenant": tenant, "priority": priority, "labels": labels, "cost": cost, "cost_max": cost_max}
    gate = gate_of(library_of(library, options.values()), weir, target, provider, {**fields, "max_wait": max_wait})
    return client_of(gate, options, asynchronous=False)


def async_client(
    weir: Client | sync.Client,
    target: str,
    *,
    tenant: Name | None = None,
    priority: str | None = None,
    labels: Mapping[str, str] | None = None,
    cost: Cost | None = None,
    cost_max: Cost | None = None,
    max_wait: float | timedelta | None = None,
    provider: str | None = None,
    library: Library | None = None,
    **options: Any,
) -> Any:
    """As `client`, but an `AsyncClient`, for asyncio."""
    fields = {"tenant": tenant, "priority": priority, "labels": labels, "cost": cost, "cost_max": cost_max}
    gate = gate_of(library_of(library, options.values()), weir, target, provider, {**fields, "max_wait": max_wait})
    return client_of(gate, options, asynchronous=True)


def transport(
    weir: Client | sync.Client,
    target: str,
    inner: Any = None,
    *,
    provider: str | None = None,
    library: Library | None = None,
    **fields: Unpack[Fields],
) -> Any:
    """A `BaseTransport` that gates the requests to `inner`, by default a new `HTTPTransport`. Else as `client`.

    A client that is given a transport ignores the environment's proxies, and its `proxy` and `mounts` bypass it.
    """
    gate = gate_of(library_of(library, [inner]), weir, target, provider, fields)
    return transport_of(gate, inner, asynchronous=False)


def async_transport(
    weir: Client | sync.Client,
    target: str,
    inner: Any = None,
    *,
    provider: str | None = None,
    library: Library | None = None,
    **fields: Unpack[Fields],
) -> Any:
    """As `transport`, but an `AsyncBaseTransport`, for asyncio."""
    gate = gate_of(library_of(library, [inner]), weir, target, provider, fields)
    return transport_of(gate, inner, asynchronous=True)


def granted_client(*, library: Library | None = None, **options: Any) -> Any:
    """A `Client` of httpx or httpx2 that never asks Weir, for calls that have a grant already, such as routed ones.

    It sends a request on the grant of the gated activity, task or step that makes it, or else of the innermost grant's
    `with` block, and releases that grant with the response. The call's fields are the grant's, so no `context` applies.
    It repeats nothing. A request without a grant, and a second one on a grant, get a 400 for which `refusal_of` is
    `Invalid`. A stream that was begun in the block is billed for what has arrived when the block ends. One that nobody
    has begun keeps the grant until it is read, closed or collected.

    Args:
        library: As for `client`.
        options: For the library's client. It follows no redirects by default.

    Raises:
        Invalid: An argument is wrong, or the SDKs need different libraries and none is chosen.
        ModuleNotFoundError: The library is not installed.
    """
    return client_of(Granted(library_of(library, options.values())), options, asynchronous=False)


def async_granted_client(*, library: Library | None = None, **options: Any) -> Any:
    """As `granted_client`, but an `AsyncClient`, for asyncio."""
    return client_of(Granted(library_of(library, options.values())), options, asynchronous=True)


def grant_of(response: Any) -> str | None:
    """The name of the grant on which a request was sent, for `Client.release` once the batch that it started has ended.

    Args:
        response: One of httpx or httpx2, or an SDK's raw one, as from `with_raw_response`.

    Returns:
        `None` if the call was prepaid, or was not admitted.

    Raises:
        WrongType: It is no such response.
    """
    extensions = getattr(getattr(response, "http_response", response), "extensions", None)
    if not isinstance(extensions, dict):
        kind = type(response).__name__
        raise WrongType(f"response must be a raw one, as from with_raw_response, not {kind}", field="response")
    return extensions.get(GRANT)


def context(**fields: Unpack[Fields]) -> Block:
    """A block whose requests have this `tenant`, `priority`, `cost`, `cost_max` or `max_wait`, and further `labels`.

    It holds for the thread or task that enters it, and for the tasks started inside. It wins over outer blocks and
    over the arguments of clients. As a decorator, it holds for each call of a `def` or an `async def`.

    Raises:
        Invalid: `max_wait` is not above 0.
        WrongType: An argument is unknown or has the wrong type, or the decorated function is a generator.
    """
    return Block(Said.of(fields))
