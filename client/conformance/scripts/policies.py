"""Draws policies. Each limit is either far away or spent at a certain call, so that no clock decides."""

from random import Random

from .script import Way

# No grant is to be late, however busy the machine is.
HEAD = 'provider = "any"\nreply_window = "10s"\n'
RESTRICTIONS = ("", "", "", ', models = ["chat", "see*"]', ', only = { priority = "interactive" }')
PRICES = """
prices.model.chat = { input_tokens = "2", output_tokens = "8", cache_read = "0.5" }
prices.model.writer = { input_tokens = "3", output_tokens = "15" }
prices.model."see*" = { input_tokens = "1", output_tokens = "4" }
prices.model.bot = "writer"
prices.model.painter = { input_tokens = "5", extra = { input_image = "10", output_image = "40" } }
prices.model.embedder = { input_tokens = "0.1" }
prices.model.reader = "embedder"
prices.model.listener = "chat"
prices.model.speaker = "chat"
"""
SPENT_SOON = 'kind = "fixed", per = "month", enforced_by = "us"'
CREDIT = 'kind = "fixed", per = "never", refuse_with = 402'
OWN_LIMITS = (
    f'name = "own", each = "tenant", dimension = "requests", cap = 1, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "requests", cap = 2, queue_max = 0, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "requests", cap = 1, queue_max = 0, refuse_with = 402, {SPENT_SOON}',
    f'name = "own", dimension = "requests", cap = 1, only = {{ model = "chat" }}, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "tokens", cap = 1500, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "requests", cap = 1, queue_max = 0, {CREDIT}',
    'name = "own", each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "5m"',
)
RESERVING = 'name = "own", each = "tenant", estimate = "reserve"'
# Each has room for one running call of `chat` with up to 2,000 tokens of output, and for several that have ended.
CONTESTED = (
    f'{RESERVING}, cap = "$0.025", queue_max = 0, {CREDIT}',
    f'{RESERVING}, cap = "$0.025", queue_max = 0, {SPENT_SOON}',
    f'{RESERVING}, dimension = "tokens", cap = 4000, queue_max = 0, {CREDIT}',
    'name = "own", each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "5m"',
    'name = "own", dimension = "requests", kind = "slots", cap = 1, ttl = "5m", enforced_by = "us"',
)
# A call starts every half second, and its grant waits for that.
PACE = (
    'name = "pace", dimension = "requests", kind = "bucket", cap = 20, per = "10s", burst = "500ms", enforced_by = "us"'
)
# Names that find their entry exactly, without their date, by a pattern, through an alias, or only by the star.
MODELS = ("chat", "chat-2025-08-07", "seer", "seer@20250929", "bot", "bot-20250929", "aide-2", "other")


def _tables(limits: list[str]) -> str:
    return "".join("[[target.limit]]\n" + it.replace(", ", "\n") + "\n" for it in limits)


def drawn(chance: Random, way: Way, upstreams: tuple[str, ...], profile: str, *, is_tight: bool, is_local: bool) -> str:
    # A gateway has its own estimate of the tokens of a routed call.
    limits = (
        [chance.choice([it for it in OWN_LIMITS if way != "route" or "tokens" not in it])]
        if is_tight and chance.random() < 0.5
        else []
    )
    if is_tight and upstreams and chance.random() < 0.25:
        at = chance.choice(upstreams)
        limits.append(f'name = "at", dimension = "requests", cap = 1, only = {{ provider = "{at}@@" }}, {SPENT_SOON}')
    text = HEAD + (PRICES if chance.random() < 0.8 else "")
    # A loop that fails over has its upstreams in a strict order, which a gateway can follow too.
    # So has the local mode, where a call leaves its home for an equal upstream whose share has accrued sooner.
    is_ordered = way == "route" or chance.random() < 0.3 or is_local
    # With some caps missing, clients have to agree on what else to weigh the upstreams by.
    is_sparse = way == "admit" and chance.random() < 0.5
    tables = []
    for rank, name in enumerate(upstreams):
        keys = f'name = "{name}@@", profile = "{profile}"'
        keys += f', spill_after = "{rank * 10}m"' if is_ordered and rank else ""
        keys += chance.choice(RESTRICTIONS) if rank and is_tight else ""
        caps = {"requests": chance.choice([1, 3, 9]) * 10**6, "tokens": chance.choice([1, 3, 9]) * 10**8}
        own = [
            f'{{ name = "its_{it}", dimension = "{it}", per = "1m", cap = {cap}, start_cap = {cap} }}'
            for it, cap in caps.items()
            if not is_sparse or chance.random() < 0.4
        ]
        tables.append(f"  {{ {keys}, limit = [{', '.join(own)}] }},\n")
        if is_sparse and chance.random() < 0.5:
            slots = f'dimension = "requests", kind = "slots", cap = {chance.choice([0, 0, 8] if rank else [4, 16])}'
            limits.append(
                f'name = "{name}", {slots}, ttl = "5m", enforced_by = "us", only = {{ provider = "{name}@@" }}'
            )
    text += f"upstream = [\n{''.join(tables)}]\n" if tables else ""
    return text + _tables(limits)


def contested(chance: Random) -> str:
    return HEAD + PRICES + _tables([chance.choice(CONTESTED)])


def for_crowd(chance: Random, *, is_paced: bool) -> str:
    """Admits two calls of a tenant, and rejects the others."""
    period = chance.choice([SPENT_SOON, CREDIT])
    own = f'name = "own", each = "tenant", dimension = "requests", cap = 2, queue_max = 0, {period}'
    return HEAD + 'horizon = "1s"\n' + _tables([own, PACE] if is_paced else [own])


def for_draws(chance: Random, upstreams: tuple[str, ...]) -> str:
    """Caps of all kinds, some of them missing. They are equal or far apart, so that a wrong weight shows."""
    tables, limits = [], []
    for name in upstreams:
        own = [
            f'{{ name = "its_{it}", dimension = "{it}", per = "1m", cap = {cap}, start_cap = {cap} }}'
            for it in ("requests", "tokens")
            if chance.random() < 0.6 and (cap := chance.choice([10**5, 10**12]))
        ]
        tables.append(f'  {{ name = "{name}@@", profile = "openai", limit = [{", ".join(own)}] }},\n')
        if chance.random() < 0.4:
            cap = chance.choice([100] if name == upstreams[0] else [0, 100])
            slots = f'dimension = "requests", kind = "slots", cap = {cap}, ttl = "5m"'
            limits.append(f'name = "{name}", {slots}, enforced_by = "us", only = {{ provider = "{name}@@" }}')
    return HEAD + f"upstream = [\n{''.join(tables)}]\n" + _tables(limits)


def for_share(chance: Random, upstreams: tuple[str, ...]) -> str:
    """A local share of the budget pays for a cheap call within milliseconds, and for a dear one within minutes."""

    def prices(names: list[str]) -> list[str]:
        return [f'prices.model."{it}" = {{ input_tokens = "{chance.choice([1, 10**5])}" }}' for it in names]

    aliases = ['prices.model.bot = "writer"', 'prices.model."aide-*" = "chat"', 'prices.model."*" = "writer"']
    text = HEAD + "".join(f"{it}\n" for it in prices(["chat", "writer", "see*"]) + aliases)
    tables = []
    for rank, name in enumerate(upstreams):
        own = ", ".join(prices(chance.sample(["chat", "writer", "see*", "bot", "*"], 2)))
        tables.append(f'  {{ name = "{name}@@", profile = "openai", spill_after = "{rank * 10}m", {own} }},\n')
    text += f"upstream = [\n{''.join(tables)}]\n" if tables else ""
    only = chance.choice(["chat", "see*", "bot"])
    limits = [
        f'name = "budget", cap = "$1000000", {SPENT_SOON}',
        f'name = "one", dimension = "requests", cap = 5, only = {{ model = "{only}" }}, {SPENT_SOON}',
    ]
    return text + _tables(limits[: chance.randint(1, 2)])


def for_spent_upstream(chance: Random, upstreams: tuple[str, ...]) -> str:
    """The first upstream takes one call, and the second serves only `chat`."""
    keys = ["", ', models = ["chat"], spill_after = "10m"', ', spill_after = "20m"']
    tables = [f'  {{ name = "{name}@@", profile = "openai"{it} }},\n' for name, it in zip(upstreams, keys, strict=True)]
    whose = chance.choice([SPENT_SOON, f'each = "tenant", {SPENT_SOON}', f'each = "tenant", queue_max = 0, {CREDIT}'])
    limit = f'name = "told", dimension = "requests", cap = 1, only = {{ provider = "{upstreams[0]}@@" }}, {whose}'
    return HEAD + f"upstream = [\n{''.join(tables)}]\n" + _tables([limit])


def for_restore(chance: Random) -> str:
    return HEAD + _tables([chance.choice(OWN_LIMITS[:3])])
