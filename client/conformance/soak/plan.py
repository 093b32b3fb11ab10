"""The targets of the soak: the policy of each, and what that promises about the calls that reach the provider."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from runner import Json

NODES = 3
ENVOY = "envoy"
# In an outage one gateway lets its calls through, and the other holds them. That one is in a region of its own.
OPEN_GATEWAY, FAR_GATEWAY = GATEWAYS = ("open-gateway", "far-gateway")
CROWD = "crowd"
HOSTILE = "hostile"
# A call beside that tenant may wait for an election, but for nothing that takes longer than this.
STALL_S = 5
PERIOD_S = 10
# A restore treats limits up to this period as used up. A longer wait would take up most of a short run.
TRUST_ABOVE_S = 20
# A busy machine delays a call on its way to the mock provider far more than loopback does.
SEND_SPREAD_MS = 250

ACTUAL = {"requests": 1, "input_tokens": 13, "output_tokens": 7}
# More than a call uses, so that each release has to correct the price.
OUTPUT_TOKENS_MAX = 12
# Under the first prices, in 10^-6 dollars and rounded up: what such a call costs, and what it reserves.
CALL_MICRO_USD, RESERVED_MICRO_USD = 87, 137
# Three to five calls. A tenant that lives on top-ups has five times the usual weight, to spend one in each period.
TOP_UP_MICRO_USD, PAYER_WEIGHT = 300, 500
# The credit of the other tenants, which no run uses up.
AMPLE_MICRO_USD = 10**12
PICO_IN_MICRO = 10**6

# In dollars per million tokens of input and output. They have all six decimals, so that any rounding shows in the
# ledger. The provider has the same in a form of its own.
PRICES = 'prices.model.large = { input_tokens = "1.234567", output_tokens = "10.000001" }'
LATER_PRICES = 'prices.model.large = { input_tokens = "1.500003", output_tokens = "7.654321" }'
WEST_PRICES = 'prices.model.large = { input_tokens = "0.900007", output_tokens = "8.000009" }'

Act = Literal[
    "echoed words", "server error", "billing error", "huge prompt", "parallel calls", "early hang-up", "late hang-up"
]


class Cap(NamedTuple):
    """A bound on the number of calls of a target."""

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
    upstream: str = ""
    """It counts only the calls to this upstream."""
    lowered: int = 0
    """The cap while the operator has lowered it."""


class Target(NamedTuple):
    name: str
    tenants: Sequence[str]
    """Each client and each gateway is the tenant of its own name."""
    caps: Sequence[Cap]
    keys: str = ""
    """Further keys of the policy."""
    limits: Sequence[str] | None = None
    """The tables of the limits, unless they are just the caps."""
    workers: int = 4
    """For each tenant."""
    takes_s: float = 0
    """How long the provider takes to answer."""
    reports: Cap | None = None
    """The limit that the provider names in its responses."""
    prepaid: bool = False
    priced: bool = True
    credit: bool = False
    payers: Sequence[str] = []
    """The tenants whose calls wait for each top-up."""
    overdraft: bool = False
    """Of the credit, which then refuses calls in place of holding them."""
    acts: Sequence[Act] = []
    """What the hostile tenant does to the target."""

    @property
    def upstreams(self) -> list[str]:
        return [it.upstream for it in self.caps if it.upstream]

    @property
    def changes(self) -> bool:
        """The operator lowers and raises its cap under load, and gives it other prices after the restore."""
        return any(it.lowered for it in self.caps)

    def first_credit(self, tenant: str) -> int:
        """In 10^-6 dollars."""
        return TOP_UP_MICRO_USD if tenant in self.payers else AMPLE_MICRO_USD

    def call(self, tenant: str) -> Json:
        call: Json = {"target": self.name, "tenant": tenant, "priority": "interactive", "cost": {"requests": 1}}
        if self.priced:
            cost = {"requests": 1, "input_tokens": ACTUAL["input_tokens"]}
            call |= {"cost": cost, "cost_max": {"output_tokens": OUTPUT_TOKENS_MAX}, "labels": {"model": "large"}}
        return call | ({"upstreams": self.upstreams} if self.upstreams else {})

    def policy(self, *, lowered: bool = False, repriced: bool = False) -> str:
        caps = [it._replace(calls=it.lowered) if lowered and it.lowered else it for it in self.caps]
        limits = list(self.limits or [limit(it) for it in caps if not it.upstream])
        if self.credit:
            own = ", ".join(f'"{it}" = "{dollars(TOP_UP_MICRO_USD)}"' for it in self.payers)
            keys = f'each = "tenant", kind = "fixed", per = "never", cap = "{dollars(AMPLE_MICRO_USD)}"'
            keys += ", overdraft = true, queue_max = 0, refuse_with = 402" if self.overdraft else ""
            limits.append(f'{{ name = "credit", {keys}, caps = {{ {own} }} }}')
        weights = ", ".join(f'"{it}" = {PAYER_WEIGHT}' for it in self.payers)
        prices = LATER_PRICES if repriced and self.changes else PRICES
        return f"""
            [[target]]
            name = "{self.name}"
            send_spread = "{SEND_SPREAD_MS}ms"
            {"" if self.overdraft else 'estimate = "reserve"'}
            priority = [{{ name = "interactive", weight = 1 }}]
            limit = [{", ".join(limits)}]
            tenant_weights = {{ {weights} }}
            {prices if self.priced else ""}
            {self.keys}
            {"".join(upstream(it) for it in caps if it.upstream)}
        """


def dollars(micro_usd: int) -> str:
    return f"${micro_usd // 10**6}.{micro_usd % 10**6:06}"


def limit(cap: Cap) -> str:
    """The limit on requests that states this cap in a policy."""
    keys = f'name = "{cap.name}", dimension = "requests", kind = "{cap.kind}", cap = {cap.calls}'
    keys += ', ttl = "30s"' if cap.kind == "slots" else f', per = "{cap.per_s}s"'
    if cap.depth:
        keys += f', burst = "{cap.depth * cap.per_s * 1000 // cap.calls}ms"'
    if cap.each:
        keys += ', each = "tenant"'
    return f"{{ {keys} }}"


def upstream(cap: Cap) -> str:
    """The upstream that has this cap. Those in the west have prices of their own."""
    return f"""
        [[target.upstream]]
        name = "{cap.upstream}"
        profile = "openai"
        limit = [{{ name = "{cap.name}", dimension = "requests", per = "{cap.per_s}s", cap = {cap.calls} }}]
        {WEST_PRICES if cap.upstream.endswith("west") else ""}
    """


def targets(clients: Sequence[str], proxies: Sequence[str], percent: int = 100) -> list[Target]:
    """One for each kind of limit. At 100 %, four clients make about 120 calls a second."""

    def scaled(calls: int) -> int:
        return calls * percent // 100

    sliding = Cap("sliding", "sliding", scaled(400))
    bucket = Cap("bucket", "bucket", 5 * scaled(40), depth=scaled(40))
    fixed = Cap("fixed", "fixed", scaled(200))
    quota = Cap("quota", "sliding", scaled(50), each=True)
    slots = Cap("slots", "slots", 6)
    # The last call just fits while it is reserved, and the price of a further one would not. So one too many shows.
    budget = Cap("budget", "fixed", scaled(30), each=True)
    budget_usd = dollars((budget.calls - 1) * CALL_MICRO_USD + RESERVED_MICRO_USD)
    typed = Cap("typed", "sliding", scaled(300), binds=False)
    # Only the typed cap is known until the first response is reported.
    reported = Cap("reported", "sliding", scaled(150), after_s=PERIOD_S)

    per = f'per = "{PERIOD_S}s"'
    tokens = f'{{ dimension = "tokens", cap = 1_000_000_000, {per} }}'
    money = f'{{ name = "budget", each = "tenant", kind = "fixed", cap = "{budget_usd}", {per} }}'
    unbinding = Cap("requests", "sliding", scaled(1_000), binds=False)
    return [
        # The name and the dimensions are those of Envoy's example. It has no prices, since a grant that a dying node
        # owes to Envoy keeps its charge.
        Target("demo/chat", [*clients, *proxies], [sliding], limits=[limit(sliding), tokens], priced=False),
        Target("bucket", clients, [bucket]),
        # With instant answers, one client could use up a window while the others look for a leader. The fair queue
        # would then rightly hold it for several periods, which the judge could not tell from a stall.
        Target("fixed", clients, [fixed], takes_s=1),
        Target("quota", clients, [quota]),
        Target("slots", clients, [slots], workers=8, takes_s=2),
        Target("budget", clients, [budget, unbinding], limits=[money, limit(unbinding)]),
        Target("followed", clients, [typed, reported], 'provider = "http"', [limit(typed)], reports=reported),
    ]


def prepaid(client: str) -> Target:
    """It adds 120 calls a second. Under limits per minute, a key is prepaid from 80 calls a second in one process."""
    frequent = Cap("sliding", "sliding", 7_200, per_s=60)
    return Target(f"prepaid/{client}", [client], [frequent], 'horizon = "100ms"', workers=32, prepaid=True)


def crowd(clients: Sequence[str]) -> Target:
    """It has calls only in a burst, and then more at once than a node lets wait for a slow processor."""
    return Target(CROWD, [*clients, *GATEWAYS], [Cap("sliding", "sliding", 300, binds=False)], workers=80)


def lender(client: str) -> Target:
    """It adds 25 calls a second. While calls wait, a smaller cap would leave no block for the far gateway's region."""
    sliding = Cap("sliding", "sliding", 250)
    return Target("lender", [client, FAR_GATEWAY], [sliding], workers=8, takes_s=0.25, priced=False)


def shared() -> list[Target]:
    """The gateways' usual callers share these with the hostile tenant. They alone would never have to wait.

    There are three, since a billing error holds the tenant that has met it, and a huge prompt would end its credit.
    """
    calls = Cap("sliding", "sliding", 400, binds=False)
    tokens = f'{{ dimension = "tokens", cap = 400_000, per = "{PERIOD_S}s" }}'
    base = Target("", [*GATEWAYS, HOSTILE], [calls], 'provider = "any"', workers=1)
    return [
        base._replace(name="shared/errors", acts=["echoed words", "server error", "billing error"]),
        base._replace(
            name="shared/tokens", limits=[limit(calls), tokens], acts=["huge prompt", "early hang-up", "late hang-up"]
        ),
        base._replace(
            name="shared/credit", credit=True, payers=[HOSTILE], overdraft=True, acts=["parallel calls", "late hang-up"]
        ),
    ]
