"""The bounds of the hook, with their units and reasons."""

WAIT_DEFAULT_S = 30.0
"""How long a request may wait in the queue. Load balancers commonly drop a connection that is silent for 60 s."""
WAIT_MIN_S = 1.0
"""The least that can be set, and what a try gets when earlier ones have used up the wait. It covers a slow ask."""
BLOCKING_WAIT_S = WAIT_MIN_S
"""The wait of a try that LiteLLM sends from a blocking client. It holds one of the few threads that all calls need."""
WAIT_MAX_S = 3600.0
"""The most that can be set. A waiting request holds a connection, and its prompt in memory."""
DIGEST_CHARS = 16
"""Hexadecimal digits that stand for a key. Two of a million keys share them with a chance of 3 in 100 million."""
LITELLM_NEWEST = (1, 115)
"""The newest minor version that is tested. The extra `litellm` in pyproject.toml ends with it."""
WARNINGS_MAX = 256
"""Different warnings that are remembered, so that each is logged once."""
