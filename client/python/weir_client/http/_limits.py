"""The bounds of the transports, with their units and reasons."""

RETRIES_MAX = 3
"""How often a throttled call is sent again. A provider that still refuses it has a reason that Weir cannot see."""
PAUSE_S = 0.25
"""Before the first of these retries if the provider names no wait. It doubles, and up to half of it is left out."""
PAUSE_MAX_S = 600.0
"""A request without a timeout does not wait this long for a retry. It is the default timeout of the SDKs."""
ERROR_BYTES_MAX = 64 * 1024
"""Of an error's body as it was sent, read before the verdict is asked for. The caller gets the rest as it comes."""
DECODE_BYTES = 1024
"""Compressed bytes that are decoded at a time for nobody but the scanner: gzip makes at most a megabyte of them."""
WAIT_SHARE = 0.5
"""Of a request's timeout, what its waits may take by default. While demand is above a cap, every call waits as long as
it may, so without this share each would be sent, paid for and given up before its answer."""
SIGNED_WAIT_MAX_S = 240.0
"""The longest wait of a request with a signature for AWS, which lasts five minutes. The rest is for clocks' errors."""
WAIT_IGNORED_S = 0.05
"""A wait up to this long is not taken from the request's timeout: it is the time of one ask."""
READ_MIN_S = 0.001
"""What is left of a timeout at least. To a socket, zero means something else."""
HOLD_MAX_S = 5.0
"""How long a request keeps its connection while a late grant is replaced: as long as httpx trusts an idle one. Without
a bound, it could also wait for a slot whose holder waits for that connection."""
OWN_LABELS_MAX = 6
"""The most labels of a caller that leave room for `provider` and `generates` among the eight of a call."""

CONNECTIONS_MAX = 1000
IDLE_CONNECTIONS_MAX = 100
"""The defaults of OpenAI's and Anthropic's SDKs. Those of httpx would keep admitted calls waiting for a connection."""
KEEPALIVE = {"TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 60, "TCP_KEEPCNT": 5}
"""Seconds, seconds and probes, as in Anthropic's SDK. Gateways drop a connection that is silent while a model works."""
