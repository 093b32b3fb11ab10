"""Where a try goes, and how it is gated."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlsplit

from .._base import BaseClient
from ..errors import Invalid, WrongType
from ..http._context import Said
from ._options import wait_of

_KEYS = ("weir_target", "weir_provider", "weir_wait_max_s")

Address = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Settings:
    """The hook's options, or those of one deployment."""

    client: BaseClient
    target: str
    wait_max: float
    said: Said
    passes_unsupported: bool
    provider: str | None = None

    def under(self, info: Mapping[str, Any]) -> "Settings":
        """With what a deployment's `model_info` says. Raises `Invalid`."""
        if unknown := [key for key in info if key.startswith("weir") and key not in _KEYS]:
            raise Invalid(f"model_info has {unknown[0]}, but Weir knows only {', '.join(_KEYS)}", field=unknown[0])
        target, provider, wait = map(info.get, _KEYS)
        for key, value in (("weir_target", target), ("weir_provider", provider)):
            if not isinstance(value, str | None):
                raise WrongType(f"{key} in model_info must be text, not {value!r:.80}", field=key)
        wait_max = self.wait_max if wait is None else wait_of(wait, "weir_wait_max_s")
        return replace(self, target=self.target if target is None else target, provider=provider, wait_max=wait_max)


@dataclass(frozen=True, slots=True)
class Deployment:
    """As the router has it. A call that bypasses the router has no `id` and no `info`."""

    id: str | None
    info: Mapping[str, Any]


def deployment_of(details: Mapping[str, Any]) -> Deployment:
    """From the details of a call that is about to be sent.

    Only the id is taken from them, and only where the router has written it: the rest may be the caller's words.
    """
    from litellm.proxy.proxy_server import llm_router

    params = details.get("litellm_params") or {}
    if llm_router is not None and details.get("call_type") != "pass_through_endpoint":
        # Routes whose API has a `metadata` of its own leave that to the caller.
        for holder in (params, params.get("litellm_metadata"), params.get("metadata")):
            info = holder.get("model_info") if isinstance(holder, Mapping) else None
            name = info.get("id") if isinstance(info, Mapping) else None
            if isinstance(name, str) and (known := llm_router.get_model_info(name)):
                return Deployment(name, known.get("model_info") or {})
    return Deployment(None, {})


def address_of(url: object) -> Address | None:
    """`None` if it is no URL. Some of LiteLLM's providers announce none."""
    try:
        parts = urlsplit(str(url))
        is_secure = parts.scheme in ("https", "wss")
        return (parts.hostname, parts.port or (443 if is_secure else 80)) if parts.hostname else None
    except ValueError:
        return None
