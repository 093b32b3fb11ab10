"""One request to the proxy: whose it is, and what its tries have met."""

import hashlib
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, ClassVar

from .._common import NAME_BYTES_MAX
from ._deployment import Address, Deployment, Settings, deployment_of
from ._limits import DIGEST_CHARS
from ._refusal import Refusal

PROXY_TENANT = "litellm"
"""Of the proxy's own calls, such as health checks, and of callers without a key."""


@dataclass(slots=True)
class Caller:
    """Shared by all tasks and threads that work for the request, because a stream may be opened in another task."""

    own_settings: ClassVar[Settings]
    """For the calls that the proxy makes for itself, without a request: those of the hook that was made last."""
    settings: Settings
    route: str | None = None
    """LiteLLM's type of the call that was asked for. `None` if the proxy calls for itself."""
    announced: dict[Address | None, Deployment] = field(default_factory=dict)
    """Where LiteLLM has said that it sends. The router's retries and fallbacks bound it."""
    candidates: set[str] = field(default_factory=set)
    """The deployments among which the router chose last."""
    refused: set[str | None] = field(default_factory=set)
    refusal: Refusal | None = None
    """The last one."""
    waited: float = 0.0
    """Seconds, over all tries."""
    was_gated: bool = False

    def announce(self, address: Address | None, details: Mapping[str, Any]) -> None:
        own = routed.get()
        # A cache may have called another model in this task since the try began.
        if own is not None and own.call_id == details.get("litellm_call_id"):
            own.addresses.add(address)
            self.announced[address] = own.deployment
        else:
            self.announced[address] = deployment_of(details)

    def begin_turn(self) -> None:
        """Each response of a WebSocket is a request of its own, with the whole wait."""
        self.waited, self.refusal = 0.0, None
        self.refused.clear()

    def deployment_at(self, address: Address | None) -> Deployment | None:
        own = routed.get()
        return own.deployment if own is not None and address in own.addresses else self.announced.get(address)


@dataclass(frozen=True, slots=True)
class Routed:
    """What the router has chosen for the try of one task.

    A request for the models `a,b` has two tries at once. They share LiteLLM's details of the call, and perhaps a host.
    """

    call_id: object
    deployment: Deployment
    addresses: set[Address | None] = field(default_factory=set)
    """Those that this try has announced."""


routed: ContextVar[Routed | None] = ContextVar("weir_routed", default=None)
# Not in the request's metadata, which its sender can write and loggers copy.
current: ContextVar[Caller | None] = ContextVar("weir_caller", default=None)


def current_or_own() -> Caller:
    """The request that this task works for. If there is none, the task's calls are the proxy's own from now on."""
    if (caller := current.get()) is None:
        current.set(caller := Caller(Caller.own_settings))
    return caller


def note_route(arguments: Mapping[str, Any]) -> None:
    """Notes the deployment in the arguments with which the router begins a try."""
    chosen = deployment_of({"litellm_params": {"model_info": arguments.get("model_info")}})
    routed.set(None if chosen.id is None else Routed(arguments.get("litellm_call_id"), chosen))


def tenant_of(auth: Any) -> str:
    """The tenant of a `UserAPIKeyAuth`: its team's id, or else `key:` and the key's alias or a digest of the key."""
    if auth.team_id:
        return name_from("", auth.team_id)
    if auth.key_alias:
        return name_from("key:", auth.key_alias)
    # LiteLLM has usually hashed it already, but leaves some keys of custom authentication as they are.
    if secret := auth.api_key or auth.token:
        return f"key:{_digest(secret)}"
    return name_from("user:", auth.user_id) if auth.user_id else PROXY_TENANT


def priority_of(auth: Any) -> str | None:
    """The team's wins, because members may be allowed to write the metadata of their own keys."""
    for metadata in (auth.team_metadata, auth.metadata):
        if isinstance(metadata, Mapping) and (priority := metadata.get("weir_priority")) is not None:
            return str(priority)
    return None


def name_from(prefix: str, text: str) -> str:
    """With a digest in place of a text that makes no valid name."""
    name = prefix + text
    return name if name.isprintable() and len(name.encode()) <= NAME_BYTES_MAX else prefix + _digest(text)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:DIGEST_CHARS]
