"""The targets of the soak: the policy of each, and what that promises about the calls that reach the provider."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from runner import Json

ENVOY = "envoy"
PERIOD_S = 10
# A busy machine delays a call on its way to the mock provider far more than loopback does.
SEND_SPREAD_MS = 250

# In dollars per million units. They have all six decimals, so that any rounding shows in the ledger.
PRICES = 'prices.model.large = { input_tokens = "1.234567", output_tokens = "10.000001" }'
ACTUAL = {"requests": 1, "input_tokens": 13, "output_tokens": 7}
PRICE_PICO_USD = 13 * 1_234_567 + 7 * 10_000_001
# The 30th call just fits while it is reserved, and the price of a 31st would not. So one call too many shows.
BUDGET_MICRO_USD = 29 * 87 + 137


class Cap(NamedTuple):
    """A bound on the calls of a target. All calls use the same, so it is in calls."""

    name: str
    kind: Literal["sliding", "bucket", "fixed", "slots"]
    calls: int
    per_s: int = PERIOD_S
    depth: int = 0
    """Of a bucket."""
    each: bool = False
    """Each tenant has the cap. Weir then counts starts, and leaves no margin for the way to the provider."""
    after_s: float = 0
    """The cap holds from this time of the run on."""
    binds: bool = True
    """The load must reach this cap, or the run shows nothing about it."""


class Target(NamedTuple):
    name: str
    tenants: Sequence[str]
    """Each client is the tenant of its own name."""
    keys: str
    """The limits and further keys of the policy."""
    caps: Sequence[Cap]
    workers: int = 4
    """For each tenant."""
    takes_s: float = 0
    """How long the provider takes to answer."""
    reports: Cap | None = None
    """The limit that the provider names in its responses."""
    prepaid: bool = False

    @property
    def priced(self) -> bool:
        """A grant that a dying node owes to Envoy keeps its charge, so a ledger with Envoy's calls cannot be exact."""
        return ENVOY not in self.tenants

    def call(self, tenant: str) -> Json:
        call: Json = {"target": self.name, "tenant": tenant, "priority": "interactive", "cost": {"requests": 1}}
        if self.priced:
            cost = {"requests": 1, "input_tokens": ACTUAL["input_tokens"]}
            # More than a call uses, so that each release has to correct the price.
            call |= {"cost": cost, "cost_max": {"output_tokens": 12}, "labels": {"model": "large"}}
        return call

    def policy(self) -> str:
        return f"""
            [[target]]
            name = "{self.name}"
            send_spread = "{SEND_SPREAD_MS}ms"
            estimate = "reserve"
            priority = [{{ name = "interactive", weight = 1 }}]
            {PRICES if self.priced else ""}
            {self.keys}
        """


def limit(cap: Cap) -> str:
    """The limit on requests that states this cap in a policy."""
    keys = f'name = "{cap.name}", dimension = "requests", kind = "{cap.kind}", cap = {cap.calls}'
    keys += ', ttl = "30s"' if cap.kind == "slots" else f', per = "{cap.per_s}s"'
    if cap.depth:
        keys += f', burst = "{cap.depth * cap.per_s * 1000 // cap.calls}ms"'
    if cap.each:
        keys += ', each = "tenant"'
    return f"{{ {keys} }}"


def limits(*tables: str) -> str:
    return f"limit = [{', '.join(tables)}]\n"


def targets(clients: Sequence[str], prepaying: Sequence[str]) -> list[Target]:
    """About 125 calls a second, and 120 more for each client that prepays."""
    sliding = Cap("sliding", "sliding", 400)
    bucket = Cap("bucket", "bucket", 200, depth=40)
    fixed = Cap("fixed", "fixed", 200)
    quota = Cap("quota", "sliding", 50, each=True)
    slots = Cap("slots", "slots", 6)
    budget = Cap("budget", "fixed", BUDGET_MICRO_USD * 10**6 // PRICE_PICO_USD, each=True)
    typed = Cap("typed", "sliding", 300, binds=False)
    # Only the typed cap is known until the first response is reported.
    reported = Cap("reported", "sliding", 150, after_s=PERIOD_S)
    # Under limits per minute, a key is prepaid from 80 calls a second in one process.
    frequent = Cap("sliding", "sliding", 7_200, per_s=60)

    per = f'per = "{PERIOD_S}s"'
    tokens = f'{{ dimension = "tokens", cap = 1_000_000_000, {per} }}'
    dollars = f'{{ name = "budget", each = "tenant", kind = "fixed", cap_usd = {BUDGET_MICRO_USD / 1e6}, {per} }}'
    unbinding = Cap("requests", "sliding", 1_000, binds=False)
    following = 'provider = "http"\n' + limits(limit(typed))
    prepaid = 'horizon = "100ms"\n' + limits(limit(frequent))
    return [
        # The name and the dimensions are those of Envoy's example.
        Target("demo/chat", [*clients, ENVOY], limits(limit(sliding), tokens), [sliding]),
        Target("bucket", clients, limits(limit(bucket)), [bucket]),
        Target("fixed", clients, limits(limit(fixed)), [fixed]),
        Target("quota", clients, limits(limit(quota)), [quota]),
        Target("slots", clients, limits(limit(slots)), [slots], workers=8, takes_s=1),
        Target("budget", clients, limits(dollars, limit(unbinding)), [budget, unbinding]),
        Target("followed", clients, following, [typed, reported], reports=reported),
        *(Target(f"prepaid/{it}", [it], prepaid, [frequent], workers=32, prepaid=True) for it in prepaying),
    ]
