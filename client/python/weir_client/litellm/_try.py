"""One request of LiteLLM to a provider, as a transport of `weir_client.http` carries it out."""

import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any

from ..errors import WeirError
from ..http._build import body_of
from ..http._context import Said
from ..http._exchange import Exchange, Gate
from ..http._transport import AsyncTransport, Transport
from ._caller import Caller
from ._deployment import Deployment, Settings
from ._limits import BLOCKING_WAIT_S, WAIT_MIN_S
from ._options import warn_once
from ._refusal import for_router, refusal_of


@dataclass(frozen=True, slots=True)
class Try:
    """Both ways to run it return the provider's response, or one with Weir's refusal."""

    library: Any
    caller: Caller
    deployment: Deployment
    provider: str | None = None
    """Stands in for the host, if the request does not have the real one and the deployment names no profile."""
    labels: Mapping[str, str] | None = None
    """Those that the request does not tell."""

    async def run(self, request: Any, send: Callable[[Any], Awaitable[Any]]) -> Any:
        try:
            settings = self._begin()
        except WeirError as error:
            return self.refused(request, self.caller.settings, error)
        gate = self._gate(settings)
        transport = AsyncTransport(gate, SimpleNamespace(handle_async_request=send))
        return await transport.carry_out(_Exchange(gate, request, self, settings), request)

    def run_blocking(self, request: Any, send: Callable[[Any], Any]) -> Any:
        try:
            settings = replace(self._begin(), wait_max=BLOCKING_WAIT_S)
        except WeirError as error:
            return self.refused(request, self.caller.settings, error)
        gate = self._gate(settings)
        transport = Transport(gate, SimpleNamespace(handle_request=send))
        return transport.carry_out(_Exchange(gate, request, self, settings), request)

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

    def _begin(self) -> Settings:
        self.caller.was_gated = True
        return self.caller.settings.under(self.deployment.info)

    def _gate(self, settings: Settings) -> Gate:
        said, provider = Said(labels=self.labels).over(settings.said), settings.provider or self.provider
        return Gate(settings.client, settings.target, provider, said, self.library, body_of(self.library))


class _Exchange(Exchange):
    """Its wait has a bound of its own. If that came out of the timeout, a long line would look like a slow provider."""

    def __init__(self, gate: Gate, request: Any, attempt: Try, settings: Settings) -> None:
        super().__init__(gate, request)
        self._try, self._settings, self._timeout = attempt, settings, None
        self._waited_before = attempt.caller.waited
        self._wait_max = max(settings.wait_max - self._waited_before, WAIT_MIN_S)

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
