"""Refuses what the hook cannot gate, when the proxy starts or else for each call. Only an option lets it pass."""

import importlib.metadata
import os
import re
from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from typing import Any

from ..errors import Invalid
from ._caller import current_or_own
from ._limits import LITELLM_NEWEST
from ._options import warn_once
from ._refusal import MARK, Refusal, as_error

_NEWEST = ".".join(map(str, LITELLM_NEWEST))
OTHER_VERSION = f"Use a LiteLLM up to {_NEWEST} or a newer weir-client"
"""The remedy for whatever a later LiteLLM has changed."""

# LiteLLM sends these through boto3 and gRPC.
_OTHER_SDKS = {("aembedding", "sagemaker"), ("atranscription", "nvidia_riva")}


class Unsupported(Exception):
    """From a function that wraps LiteLLM. It says which calls cannot be gated."""


def wrapping(owner: object, name: str) -> Callable[[Callable[..., Any]], Any]:
    """Puts the decorated function in place of an attribute, which it can call as its `__wrapped__`."""

    def replace(function: Callable[..., Any]) -> Any:
        setattr(owner, name, wraps(getattr(owner, name))(function))
        return function

    return replace


def check_start(installers: Iterable[Callable[[], None]], *, passes: bool) -> None:
    """Wraps LiteLLM with these functions. Raises `Invalid` if calls would go round the hook, unless they may pass."""
    version, gaps = importlib.metadata.version("litellm"), []
    # The gateway sets this for the Python process behind it.
    if "_LITELLM_GATEWAY_SUPERVISED" in os.environ:
        gaps.append(("the calls that LiteLLM's gateway in Rust answers by itself", "Set LITELLM_RUST_FIRST=false"))
    for install in installers:
        try:
            install()
        except Unsupported as error:
            gaps.append((f"{error} of LiteLLM {version}", OTHER_VERSION))
        except (ImportError, AttributeError) as error:
            gaps.append((f"all calls of LiteLLM {version}, whose layout it does not know ({error})", OTHER_VERSION))
    for what, remedy in gaps:
        if not passes:
            raise Invalid(_refusing(what, remedy), field="unsupported")
        warn_once(_passing(what))
    if tuple(map(int, re.findall(r"\d+", version)[:2])) > LITELLM_NEWEST:
        warn_once(f"LiteLLM {version} is newer than {_NEWEST}, the last that the hook is tested with")


def check_try(kind: str | None, arguments: Mapping[str, Any]) -> None:
    """Refuses a try whose type of call and provider show that it cannot be gated."""
    if kind == "_arealtime":
        refuse_websocket("a realtime model")
    provider = arguments.get("custom_llm_provider") or str(arguments.get("model")).partition("/")[0]
    if (kind, str(provider)) in _OTHER_SDKS:
        refuse_sdk(f"{kind} to {provider}")


def refuse_websocket(peer: str) -> None:
    refuse(f"a WebSocket to {peer}", "Use a route over HTTP")


def refuse_sdk(what: str) -> None:
    refuse(f"{what}, which LiteLLM sends through the provider's SDK", "Use another deployment")


def refuse(what: str, remedy: str) -> None:
    """Fails the current try without a cooldown of its deployment. Returns only if such calls may pass."""
    caller = current_or_own()
    if caller.settings.passes_unsupported:
        warn_once(_passing(what))
        return
    warn_once(why := _refusing(what, remedy))
    caller.refusal = Refusal(500, f"{MARK}: {why}", {"x-weir-reason": "unsupported", "x-should-retry": "false"})
    raise as_error(400, caller.refusal.message)


def _refusing(what: str, remedy: str) -> str:
    return f"the hook cannot gate {what}. {remedy}, or set WEIR_UNSUPPORTED=pass to go without limits and charges there"


def _passing(what: str) -> str:
    return f"the hook cannot gate {what}, and lets that pass without limits and charges, as it was told to"
