"""One request of LiteLLM to a provider, as a transport of `weir_client.http` carries it out."""

import time
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from .._wait import Way
from ..errors import WeirError
from ..http._context import Said
from ..http._exchange import Exchange, Gate, Send
from ._caller import Caller
from ._deployment import Deployment, Settings
from ._limits import BLOCKING_WAIT_S, WAIT_MIN_S
from ._options import warn_once
from ._refusal import for_router, refusal_of


@dataclass(frozen=True, slots=True)
class Try:
    """Running it returns the provider's response, or one with Weir's refusal."""

    library: Any
    caller: Caller
    deployment: Deployment
    provider: str | None = None
    """Stands in for the host, if the request does not have the real one and the deployment names no profile."""
    labels: Mapping[str, str] | None = None
    """Those that the request does not tell."""

    async def run(self, way: Way, request: Any, send: Send) -> Any:
        self.caller.was_gated = True
        try:
            settings = self.caller.settings.under(self.deployment.info)
        except WeirError as error:
            return self.refused(request, self.caller.settings, error)
        if way.blocks:
            settings = replace(settings, wait_max=BLOCKING_WAIT_S)
        said, provider = Said(labels=self.labels).over(settings.said), settings.provider or self.provider
        gate = Gate(settings.client, settings.target, provider, said, self.library)
        return await _Exchange(gate, way, request, self, settings).carry_out(send)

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

    def __init__(self, gate: Gate, way: Way, request: Any, attempt: Try, settings: Settings) -> None:
        super().__init__(gate, way, request)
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
