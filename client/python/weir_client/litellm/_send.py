"""Gates the requests that LiteLLM has announced, as httpx sends them.

LiteLLM makes its HTTP clients in many places and has no option for their transports, so `AsyncClient.send` is wrapped,
as tracing libraries do. All other requests of the process pass untouched.
"""

import importlib
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial, wraps
from typing import Any

from .. import _native
from ..errors import WeirError
from ..http._build import body_of
from ..http._exchange import Exchange, Gate
from ..http._limits import READ_MIN_S
from ..http._transport import AsyncTransport
from ._caller import Caller, current
from ._deployment import Deployment, Settings, address_of
from ._limits import WAIT_MIN_S
from ._options import warn_once
from ._refusal import for_router, refusal_of

Send = Callable[[Any], Awaitable[Any]]


@cache
def install() -> None:
    """LiteLLM uses httpx, and httpx2 through OpenAI's SDK."""
    for name in ("httpx", "httpx2"):
        with suppress(ModuleNotFoundError):
            _wrap(importlib.import_module(name))


def _wrap(library: Any) -> None:
    inner = library.AsyncClient.send

    @wraps(inner)
    async def send(client: Any, request: Any, *, stream: bool = False, **options: Any) -> Any:
        caller = current.get()
        if caller is None or (deployment := _deployment_for(library, caller, request)) is None:
            return await inner(client, request, stream=stream, **options)
        caller.was_gated = True
        response = await _Try(library, caller, deployment).run(request, partial(inner, client, stream=True, **options))
        if not stream:
            try:
                await response.aread()
            except BaseException:
                await response.aclose()
                raise
        return response

    library.AsyncClient.send = send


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


@dataclass(frozen=True, slots=True)
class _Inner:
    handle_async_request: Send


@dataclass(frozen=True, slots=True)
class _Try:
    """One request of LiteLLM to a provider."""

    library: Any
    caller: Caller
    deployment: Deployment

    async def run(self, request: Any, send: Send) -> Any:
        try:
            settings = self.caller.settings.under(self.deployment.info)
        except WeirError as error:
            return self.refused(request, self.caller.settings, error)
        library = self.library
        gate = Gate(settings.client, settings.target, settings.provider, settings.said, library, body_of(library))
        return await AsyncTransport(gate, _Inner(send)).carry_out(_Exchange(gate, request, self, settings), request)

    def refused(self, request: Any, settings: Settings, error: WeirError) -> Any:
        caller = self.caller
        caller.refusal = refusal_of(error, settings.target, settings.wait_max)
        caller.refused.add(self.deployment.id)
        if caller.refusal.status == 500:
            warn_once(caller.refusal.message)
        if self.deployment.id is None:
            # No router is in the way, and a pass-through route hands this to the caller as it is.
            return caller.refusal.response(self.library, request)
        return for_router(self.library, request, has_others=not caller.candidates <= caller.refused)


class _Exchange(Exchange):
    """Its wait has a bound of its own. If that came out of the timeout, a long line would look like a slow provider."""

    def __init__(self, gate: Gate, request: Any, attempt: _Try, settings: Settings) -> None:
        super().__init__(gate, request)
        self._try, self._settings, self._timeout = attempt, settings, None
        self._waited_before = attempt.caller.waited
        self._until = self._began + max(settings.wait_max - self._waited_before, WAIT_MIN_S)

    def time_left(self) -> float:
        return max(self._until - time.monotonic(), READ_MIN_S)

    def sending(self) -> None:
        super().sending()
        self._count_wait()

    def refused(self, error: WeirError) -> Any:
        self._count_wait()
        if self._throttled is not None:
            return super().refused(error)
        return self._try.refused(self._request, self._settings, error)

    def _count_wait(self) -> None:
        self._try.caller.waited = self._waited_before + time.monotonic() - self._began
