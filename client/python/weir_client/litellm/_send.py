"""Gates the requests that LiteLLM has announced, as httpx sends them.

LiteLLM makes its HTTP clients in many places and has no option for their transports, so their `send` is wrapped, as
tracing libraries do. All other requests of the process pass untouched.
"""

import importlib
import re
from contextlib import suppress
from functools import cache, partial, wraps
from typing import Any

from .. import _native
from .._wait import TASKS, THREADS, Way, finish
from ._caller import Caller, current, name_from
from ._deployment import address_of
from ._try import Try

_MODEL_FIELD = re.compile(rb'; ?name="?model"?\r\n(?:[^\r\n]{1,256}\r\n){0,4}\r\n([^\r\n]+)')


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
