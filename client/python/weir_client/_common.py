"""What has to be the same in all clients. Code generated from client/common.toml. DO NOT EDIT."""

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
