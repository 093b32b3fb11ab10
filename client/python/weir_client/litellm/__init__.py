"""Gates the calls of a LiteLLM proxy: `callbacks: [weir_client.litellm.hook]` in its `litellm_settings`.

LiteLLM's callbacks cannot gate a call exactly. They run before its cache is asked and well before anything is sent,
miss the retries of the SDKs beneath, and do not all fire when a caller hangs up. So the callbacks in `_hook` only note
who calls (`_caller`) and where LiteLLM is about to send (`_deployment`). `_send` then recognises that request as httpx
sends it, and hands it to the transport of `weir_client.http`. `_refusal` carries its refusals past LiteLLM's router.

LiteLLM has other ways to send. `_rust` gates the routes that run in Rust, and `_detours` leads others back to httpx.
What neither can gate, `_unsupported` refuses.
"""

from functools import cache

from ._caller import tenant_of
from ._hook import Hook

__all__ = ["Hook", "hook", "tenant_of"]

hook: Hook
"""`Hook()`, which takes all its options from the environment. It is made when it is first used."""

_from_environment = cache(Hook)


def __getattr__(name: str) -> Hook:
    if name != "hook":
        raise AttributeError(f"{__name__} has no {name!r}: name {__name__}.hook, or a Hook in a module of your own")
    return _from_environment()
