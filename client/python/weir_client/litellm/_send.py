"""Gates the requests that LiteLLM has announced, as httpx sends them.

LiteLLM makes its HTTP clients in many places and has no option for their transports, so their `send` is wrapped, as
tracing libraries do. All other requests of the process pass untouched.
"""

import importlib
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial, wraps
from typing import Any

from .. import _native
from .._wait import TASKS, THREADS, Way, finish
from ..errors import WeirError
from ..http._context import Said
from ..http._exchange import Exchange, Gate, Send
from ._caller import Caller, current, name_from
from ._deployment import Deployment, Settings, address_of
from ._limits import BLOCKING_WAIT_S, WAIT_MIN_S
from ._options import warn_once
from ._refusal import for_router, refusal_of

_MODEL_FIELD = re.compile(rb'; ?name="?model"?\r\n(?:[^\r\n]{1,256}\r\n){0,4}\r\n([^\r\n]+)')


@dataclass(frozen=True, slots=True)
class Try:
    """One request to a provider, as a transport of `weir_client.http` carries it out or refuses it."""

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


@cache
def install() -> None:
    """LiteLLM uses httpx, and httpx2 through OpenAI's SDK."""
    for name in ("httpx", "httpx2"):
        with suppress(ModuleNotFoundError):
            _wrap(importlib.import_module(name))


def _wrap(library: Any) -> None:
    inner, inner_async = library.Client.send, library.AsyncClient.send

    @wraps(inner)
    def send(client: Any, request: Any, **options: Any) -> Any:
        return finish(_send(THREADS, library, partial(inner, client), request, **options))

    @wraps(inner_async)
    async def send_async(client: Any, request: Any, **options: Any) -> Any:
        return await _send(TASKS, library, partial(inner_async, client), request, **options)

    library.Client.send, library.AsyncClient.send = send, send_async


async def _send(way: Way, library: Any, inner: Any, request: Any, *, stream: bool = False, **options: Any) -> Any:
    caller = current.get()
    if caller is None or (attempt := _try_of(library, caller, request)) is None:
        return await way.returned(inner(request, stream=stream, **options))
    response = await attempt.run(way, request, partial(inner, stream=True, **options))
    if not stream:
        try:
            await way.returned(response.read() if way.blocks else response.aread())
        except BaseException:
            await way.close(response)
            raise
    return response


def _try_of(library: Any, caller: Caller, request: Any) -> Try | None:
    """`None` for the requests of guardrails, loggers and caches, which run in the caller's context too."""
    if request.method != "POST" or not caller.announced:
        return None
    deployment = caller.deployment_at(address_of(request.url))
    if deployment is not None and deployment.id is not None:
        return Try(library, caller, deployment)
    # Without an address or a deployment, only the request itself can show that it calls a model.
    deployment = deployment or caller.deployment_at(None)
    if deployment is None:
        return None
    if (model := _model_in_form(library, request)) is not None:
        return Try(library, caller, deployment, labels={"model": name_from("", model)})
    if not isinstance(request.stream, library.ByteStream):
        return None
    labels, *_ = _native.estimate(request.url.netloc.decode("ascii"), request.url.raw_path, request.read(), None)
    return Try(library, caller, deployment) if "model" in labels else None


def _model_in_form(library: Any, request: Any) -> str | None:
    """Requests with audio or images are forms. httpx has their fields, unless LiteLLM passes on their bytes."""
    if not request.headers.get("content-type", "").lower().startswith("multipart/form-data"):
        return None
    if isinstance(request.stream, library.ByteStream):
        found = _MODEL_FIELD.search(request.read())
        value = found and found[1]
    else:
        fields = getattr(request.stream, "fields", ())
        value = next((getattr(it, "value", None) for it in fields if it.name == "model"), None)
    return (value.decode(errors="replace") if isinstance(value, bytes) else value) or None
