"""What has to be the same in all clients. Code generated from client/common.toml. DO NOT EDIT."""

# The statuses below 500 after which a routed call fails over, whatever the error says.
OWN_STATUSES = (401, 402, 403, 404, 408, 429)
# The statuses with which a proxy gives up on a call that may go on behind it.
PROXY_TIMEOUTS = (504, 524)
# Words of an upstream's own errors, which many providers send as a bad request or in a stream.
OWN_CAUSES = (
    "credit balance", "usage limits", "insufficient_quota", "insufficient balance", "insufficient credit",
    "billing_hard_limit", "billing_not_active", "billing_error", "enable billing", "budget_exceeded", "spend_limit",
    "arrearage", "api key", "api_key_invalid", "invalid_api_key", "has been disabled", "deactivated", "suspended",
    "location is not supported", "overloaded", "rate_limit_error", "rate_limit_exceeded", "throttlingexception",
    "capacity_exceeded", "model_not_found", "model not found", "model not exist", "model_not_available",
    "model_decommissioned", "invalid model", "unknown model", "unknown_model", "not a valid model",
    "model identifier is invalid",
)  # fmt: skip
# Upstreams to which failover leads one call. More would multiply the load of a failure that they all share.
SENDS_MAX = 3
# Well-known hosts and their profiles. A leading `*` stands for any text.
HOSTS = (
    ("api.openai.com", "openai"),
    ("*.api.openai.com", "openai"),
    ("api.anthropic.com", "anthropic"),
    ("generativelanguage.googleapis.com", "gemini"),
    ("api.groq.com", "groq"),
    ("api.mistral.ai", "mistral"),
    ("codestral.mistral.ai", "mistral"),
    ("openrouter.ai", "openrouter"),
    ("api.github.com", "github"),
)
# The cluster's bound for names and ids.
NAME_BYTES_MAX = 128
# The cluster's bound for the dimensions of a call.
DIMENSIONS_MAX = 8
# The upstreams that a call may list, and those that it may avoid.
UPSTREAMS_MAX = 16
# The cluster's bound for a cost.
UNITS_MAX = 70_368_744_177_664
# Levels of a usage object that are kept, itself included. Anthropic's iterations have counts in the fourth.
USAGE_DEPTH_MAX = 4
