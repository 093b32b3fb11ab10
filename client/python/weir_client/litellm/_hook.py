"""The callbacks that LiteLLM calls."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any, Literal

from fastapi import HTTPException
from litellm import logging_callback_manager
from litellm.constants import LITELLM_LOGGING_NO_UPSTREAM_LLM_CALL
from litellm.integrations.custom_logger import CustomLogger

from .._asyncio import Client
from .._names import Name, expect
from ..errors import Invalid
from ..http._context import Cost, Said
from . import _detours, _rust, _send, _unsupported
from ._caller import PROXY_TENANT, Caller, current, current_or_own, note_route, priority_of, routed, tenant_of
from ._deployment import Settings, address_of
from ._limits import WAIT_DEFAULT_S
from ._options import client_from_environment, passes_unsupported, variable, wait_of, warn_once
from ._refusal import MARK

# Those that always call a model. Others only fetch or delete something, and are rightly not gated.
_MODEL_CALLS = frozenset(
    {"acompletion", "atext_completion", "aembedding", "aresponses", "anthropic_messages", "arerank", "aocr"}
    | {"aimage_generation", "aspeech", "atranscription", "aimage_edit", "amoderation", "avideo_generation"}
    | {"agenerate_content", "agenerate_content_stream", "acreate_interaction", "acompact_responses"}
)


class Hook(CustomLogger):  # type: ignore[misc]
    """For the `callbacks` of a LiteLLM proxy. Each request that the proxy sends to a model then needs a grant."""

    client: Client
    """The client of Weir, for its `stats`."""

    def __init__(
        self,
        client: Client | None = None,
        target: str | None = None,
        *,
        priority: str | None = None,
        wait_max: float | timedelta | None = None,
        tenant: Callable[[Any], Name] = tenant_of,
        cost: Cost | None = None,
        cost_max: Cost | None = None,
        unsupported: Literal["refuse", "pass"] | None = None,
    ) -> None:
        """Checks the options and the installed LiteLLM, and wraps the functions with which that sends. Sends nothing.

        Args:
            client: By default one made from `WEIR_SERVER`, `WEIR_MODE`, `WEIR_REGION`, `WEIR_TOKEN`, `WEIR_CA`,
                `WEIR_CERT` and `WEIR_KEY`.
            target: For deployments without a `weir_target`. By default `WEIR_TARGET`, or else `llm`.
            priority: For teams and keys without a `weir_priority`. By default `WEIR_PRIORITY`, or else the only one.
            wait_max: Seconds that a request may wait, 1 to 3600. By default `WEIR_WAIT_MAX_S`, or else 30.
            tenant: Makes the tenant from LiteLLM's `UserAPIKeyAuth`. The cluster stores it: return no secret.
            cost: As in `weir_client.http.client`, for a target without a `provider`.
            cost_max: Likewise.
            unsupported: What becomes of calls that the hook cannot gate. They get an error, or pass with a warning in
                the log. By default `WEIR_UNSUPPORTED`, or else `refuse`.

        Raises:
            Invalid: An option or a variable is wrong, or this LiteLLM has a route that the hook cannot gate.
        """
        super().__init__()
        expect("client", client, Client | None, "a weir_client.Client")
        expect("target", target, str | None, "a str")
        if target == "":
            raise Invalid("target must not be empty; leave it out for the default", field="target")
        expect("tenant", tenant, Callable, "a function")
        if wait_max is None:
            wait = wait_of(variable("WEIR_WAIT_MAX_S") or WAIT_DEFAULT_S, "WEIR_WAIT_MAX_S")
        else:
            wait = wait_of(wait_max, "wait_max")
        priority = variable("WEIR_PRIORITY") if priority is None else priority
        said = Said.of({"tenant": PROXY_TENANT, "priority": priority, "cost": cost, "cost_max": cost_max})
        if unsupported is None:
            passes = passes_unsupported(variable("WEIR_UNSUPPORTED") or "refuse", "WEIR_UNSUPPORTED")
        else:
            passes = passes_unsupported(unsupported, "unsupported")
        self.client = client or client_from_environment()
        self._settings = Settings(self.client, target or variable("WEIR_TARGET") or "llm", wait, said, passes)
        self._tenant = tenant
        _unsupported.check_start([_send.install, _rust.install, _detours.install], passes=passes)
        Caller.own_settings = self._settings

    def __init_subclass__(cls) -> None:
        # LiteLLM skips this callback where it is only inherited, and all calls would have one tenant.
        cls.async_pre_call_hook = cls.async_pre_call_hook  # type: ignore[method-assign]

    async def async_pre_call_hook(self, user_api_key_dict: Any, cache: Any, data: Any, call_type: Any) -> None:
        """Called once for each request, after authentication."""
        from litellm.proxy.proxy_server import general_settings

        if "cancel_on_disconnect" not in general_settings:
            warn_once(
                "a caller that hangs up keeps its place in the queue, and its call is made. "
                "Set cancel_on_disconnect in general_settings: to true, or to false if that is meant"
            )
        # LiteLLM does this only with its first ordinary call, and would announce no pass-through request until then.
        logging_callback_manager.add_litellm_input_callback(self)
        auth = user_api_key_dict
        said = Said.of({"tenant": self._tenant(auth), "priority": priority_of(auth)}).over(self._settings.said)
        current.set(Caller(replace(self._settings, said=said), call_type))
        routed.set(None)

    async def async_filter_deployments(self, model: str, healthy_deployments: list[Any], *_: Any, **__: Any) -> Any:
        """Called before each try. Steers it away from the deployments for which Weir has refused this request."""
        if (caller := current.get()) is None:
            return healthy_deployments
        others = [it for it in healthy_deployments if it["model_info"]["id"] not in caller.refused]
        caller.candidates = {it["model_info"]["id"] for it in others}
        return others or healthy_deployments

    async def async_pre_call_deployment_hook(self, kwargs: Any, call_type: Any) -> Any:
        """Called for each try, also for those that the proxy makes for itself. Returns its arguments if they change."""
        caller, kind = current_or_own(), getattr(call_type, "value", None)
        if (caller.route, kind) == ("_aresponses_websocket", "aresponses"):
            caller.begin_turn()
        note_route(kwargs)
        _unsupported.check_try(kind, kwargs)
        return _detours.without_aiohttp(kwargs)

    def log_pre_api_call(self, model: Any, messages: Any, kwargs: Mapping[str, Any]) -> None:
        """Called when the cache has missed and the request is ready, sometimes in another thread."""
        address = address_of((kwargs.get("additional_args") or {}).get("api_base"))
        _detours.last_announced.set(address)
        if (caller := current.get()) is not None and LITELLM_LOGGING_NO_UPSTREAM_LLM_CALL not in kwargs:
            caller.announce(address, kwargs)

    async def async_log_success_event(self, kwargs: Any, response_obj: Any, start_time: Any, end_time: Any) -> None:
        """Called after a request was served. Warns if it went out in a way that the hook does not know."""
        caller, kind = current.get(), kwargs.get("call_type")
        is_local = kwargs.get("cache_hit") or (kwargs.get("litellm_params") or {}).get("mock_response")
        if caller is not None and not caller.was_gated and not is_local and kind in _MODEL_CALLS:
            provider = kwargs.get("custom_llm_provider")
            warn_once(f"{kind} to {provider} is not gated, because LiteLLM sends it in a way that the hook cannot see")

    async def async_post_call_failure_hook(
        self, request_data: Any, original_exception: Exception, user_api_key_dict: Any, traceback_str: Any = None
    ) -> HTTPException | None:
        """Called when retries and fallbacks have failed. Gives a refusal its real status."""
        caller = current.get()
        if caller is None or (refusal := caller.refusal) is None or MARK not in str(original_exception):
            return None
        # The route /v1/messages ignores what is returned, and reads these.
        vars(original_exception).update(status_code=refusal.status, message=refusal.message)
        return HTTPException(refusal.status, refusal.message, dict(refusal.headers))
