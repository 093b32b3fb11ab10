"""A mock of three deployments of one model, which enforce unequal limits and report them in OpenAI's headers.

A deployment's base URL ends in `/NAME/v1`. A call counts when it arrives, unless it is refused. All times are seconds
of `time.monotonic`.
"""

import json
import math
import time
from collections import deque
from dataclasses import dataclass, field

from answers import JSON, Reply, Use, chat, dumps
from upstream import Connection, Exchange, Mock

PERIOD_S = 60
# For each period. With calls of 800 tokens, `east` runs out of tokens first, and the others of requests.
LIMITS = {
    "east": {"requests": 180, "tokens": 90_000},
    "west": {"requests": 120, "tokens": 150_000},
    "north": {"requests": 60, "tokens": 60_000},
}
# The deployment that can die. It is the smallest, so that the others can serve most of its calls.
MORTAL = "north"


def prompt(inputs: int, outputs: int) -> str:
    """A text of `inputs` tokens, here and for OpenAI's tokenizers, which gets an answer of `outputs` tokens."""
    return f"{outputs}{' the' * (inputs - 1)}"


def latency_s(outputs: int) -> float:
    """How long a deployment takes for an answer of this many tokens."""
    return 0.2 + outputs / 200


@dataclass
class Window:
    """Allows `cap` units in any period."""

    cap: int
    # When each charge leaves the window, and its units.
    charges: deque[tuple[float, int]] = field(default_factory=deque)

    def left(self, now_s: float) -> float:
        while self.charges and self.charges[0][0] <= now_s:
            self.charges.popleft()
        return self.cap - sum(units for _, units in self.charges)

    def wait_s(self, now_s: float, units: int) -> float:
        """The time until these units fit. They must not exceed the cap."""
        left, fits_s, charges = self.left(now_s), now_s, iter(self.charges)
        while left < units:
            fits_s, freed = next(charges)
            left += freed
        return fits_s - now_s

    def charge(self, now_s: float, units: int) -> None:
        self.charges.append((now_s + PERIOD_S, units))


@dataclass
class Bucket:
    """Holds up to `cap` units, and gains as many in each period."""

    cap: int
    # When it will be full, if it has been used.
    full_s: float | None = None

    def left(self, now_s: float) -> float:
        if self.full_s is None:
            # It begins 30 % full, which a warm-up of one period at 130 % of its rate uses up.
            self.full_s = now_s + 0.7 * PERIOD_S
        return self.cap - max(0, self.full_s - now_s) * self.cap / PERIOD_S

    def wait_s(self, now_s: float, units: int) -> float:
        """The time until these units fit. They must not exceed the cap."""
        return max(0, units - self.left(now_s)) * PERIOD_S / self.cap

    def charge(self, now_s: float, units: int) -> None:
        self.full_s = now_s + self.wait_s(now_s, self.cap) + units * PERIOD_S / self.cap


COUNTINGS: dict[str, type[Window | Bucket]] = {"windows": Window, "buckets": Bucket}


@dataclass(frozen=True)
class Arrival:
    at_s: float
    deployment: str
    cost: dict[str, int]
    status: int


def error(status: int, code: str, message: str, headers: dict[str, str]) -> Reply:
    return Reply([dumps({"error": {"message": message, "type": code, "code": code}})], status, JSON | headers)


class Deployments(Mock):
    """Answers chat completions whose text is from `prompt`. `counting` is a key of `COUNTINGS`."""

    def __init__(self, port: int, counting: str) -> None:
        super().__init__(port, keeps_requests=False)
        meter = COUNTINGS[counting]
        self.meters = {name: {unit: meter(cap) for unit, cap in caps.items()} for name, caps in LIMITS.items()}
        self.arrivals: list[Arrival] = []
        # From when until when `MORTAL` answers with 503.
        self.dead_s = (0.0, 0.0)

    def url(self, name: str) -> str:
        return f"http://127.0.0.1:{self.port}/{name}/v1"

    def decide(self, now_s: float, name: str, use: Use) -> Reply:
        """The answer of the deployment `name`, which charges the call if it serves it."""
        meters, cost = self.meters[name], {"requests": 1, "tokens": use.inputs + use.outputs}
        wait_s, fullest = max((meter.wait_s(now_s, cost[unit]), unit) for unit, meter in meters.items())
        if name == MORTAL and self.dead_s[0] <= now_s < self.dead_s[1]:
            reply = error(503, "server_error", "The deployment is down.", {})
        elif wait_s > 0:
            retry = {"retry-after": str(math.ceil(wait_s)), "retry-after-ms": str(math.ceil(wait_s * 1000))}
            message = f"Rate limit reached on {fullest} per min."
            reply = error(429, "rate_limit_exceeded", message, self._report(now_s, name) | retry)
        else:
            for unit, meter in meters.items():
                meter.charge(now_s, cost[unit])
            reply = Reply(chat(use, {}), 200, JSON | self._report(now_s, name))
        self.arrivals.append(Arrival(now_s, name, cost, reply.status))
        return reply

    def _report(self, now_s: float, name: str) -> dict[str, str]:
        headers = {}
        for unit, meter in self.meters[name].items():
            headers[f"x-ratelimit-limit-{unit}"] = str(meter.cap)
            headers[f"x-ratelimit-remaining-{unit}"] = str(int(meter.left(now_s)))
            headers[f"x-ratelimit-reset-{unit}"] = f"{meter.wait_s(now_s, meter.cap):.3f}s"
        return headers

    def take(self, head: bytes, body: bytes, connection: Connection) -> Exchange:
        if head.startswith(b"GET "):
            # LiteLLM sends a few of these by itself. They are no calls to the model, so they do not count.
            return super().take(head, body, connection)
        # Only the prompt counts, since a proxy may write the rest of the body anew.
        request = json.loads(body)
        words = request["messages"][0]["content"].split()
        use = Use(request["model"], len(words), int(words[0]))
        reply = self.decide(time.monotonic(), head.split(b"/")[1].decode(), use)
        self.hold(reply)
        exchange = super().take(head, body, connection)
        connection.loop.call_later(latency_s(use.outputs) if reply.status == 200 else 0, exchange.finish)
        return exchange
