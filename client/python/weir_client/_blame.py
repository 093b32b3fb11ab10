"""Which errors are an upstream's own, so that another upstream may serve the same call. All clients have to agree."""

# The statuses with which a proxy gives up on a call that may go on behind it.
_PROXY_TIMEOUTS = (504, 524)
_STATUSES = (401, 402, 403, 404, 408, 429)
# Many providers give these causes the status of a bad request, or send them in a stream.
_PHRASES = (
    # Billing.
    *("credit balance", "usage limits", "insufficient_quota", "insufficient balance", "insufficient credit"),
    *("billing_hard_limit", "billing_not_active", "billing_error", "enable billing", "budget_exceeded"),
    *("spend_limit", "arrearage"),
    # The key or the account.
    *("api key", "api_key_invalid", "invalid_api_key", "has been disabled", "deactivated", "suspended"),
    "location is not supported",
    # Overload.
    *("overloaded", "rate_limit_error", "rate_limit_exceeded", "throttlingexception", "capacity_exceeded"),
    # The model.
    *("model_not_found", "model not found", "model not exist", "model_not_available", "model_decommissioned"),
    *("invalid model", "unknown model", "unknown_model", "not a valid model", "model identifier is invalid"),
)


def blames_upstream(status: int, error: str) -> bool:
    """True if an upstream has turned a call down for a cause of its own. `error` is the text of its error, or empty."""
    if status in _PROXY_TIMEOUTS:
        return False
    text = error.lower()
    return status >= 500 or status in _STATUSES or any(it in text for it in _PHRASES)
