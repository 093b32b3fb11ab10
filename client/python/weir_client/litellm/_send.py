"""Gates the requests that LiteLLM has announced, as httpx sends them.

LiteLLM makes its HTTP clients in many places and has no option for their transports, so their `send` is wrapped, as
tracing libraries do. All other requests of the process pass untouched.
"""

import importlib
from contextlib import suppress
from functools import cache, partial, wraps
from typing import Any

from .. import _native
from ._caller import Caller, current
from ._deployment import Deployment, address_of
from ._try import Try


@cache
def install() -> None:
    """LiteLLM uses httpx, and httpx2 through OpenAI's SDK."""
    for name in ("httpx", "httpx2"):
        with suppress(ModuleNotFoundError):
            library = importlib.import_module(name)
            _wrap(library)
            _wrap_blocking(library)


def _wrap(library: Any) -> None:
    inner = library.AsyncClient.send

    @wraps(inner)
    async def send(client: Any, request: Any, *, stream: bool = False, **options: Any) -> Any:
        caller = current.get()
        if caller is None or (deployment := _deployment_for(library, caller, request)) is None:
            return await inner(client, request, stream=stream, **options)
        response = await Try(library, caller, deployment).run(request, partial(inner, client, stream=True, **options))
        if not stream:
            try:
                await response.aread()
            except BaseException:
                await response.aclose()
                raise
        return response

    library.AsyncClient.send = send


def _wrap_blocking(library: Any) -> None:
    inner = library.Client.send

    @wraps(inner)
    def send(client: Any, request: Any, *, stream: bool = False, **options: Any) -> Any:
        caller = current.get()
        if caller is None or (deployment := _deployment_for(library, caller, request)) is None:
            return inner(client, request, stream=stream, **options)
        response = Try(library, caller, deployment).run_blocking(
            request, partial(inner, client, stream=True, **options)
        )
        if not stream:
            try:
                response.read()
            except BaseException:
                response.close()
                raise
        return response

    library.Client.send = send


def _deployment_for(library: Any, caller: Caller, request: Any) -> Deployment | None:
    """`None` for the requests of guardrails, loggers and caches, which run in the caller's context too."""
    if request.method != "POST" or not caller.announced:
        return None
    deployment = caller.deployment_at(address_of(request.url))
    if deployment is not None and deployment.id is not None:
        return deployment
    # Without an address or a deployment, only the request itself can show that it calls a model.
    deployment = deployment or caller.deployment_at(None)
    if deployment is None or not isinstance(request.stream, library.ByteStream):
        return None
    labels, _, _ = _native.estimate(request.url.netloc.decode("ascii"), request.url.raw_path, request.read(), None)
    return deployment if "model" in labels else None
