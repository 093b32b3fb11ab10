"""Targets that have several features together. The seed draws their features and their callers."""

import random
from collections.abc import Sequence

from . import plan
from .plan import GATEWAYS, Cap, Target

FEATURES = ("changes", "credit", "gateways", "quota", "slots", "upstreams")
TARGETS = 4


def mixed(name: str, features: set[str], clients: Sequence[str], chance: random.Random) -> Target:
    """It has prices, and about four calls a second."""
    tenants = chance.sample(clients, chance.randint(min(2, len(clients)), len(clients)))
    tenants += GATEWAYS if "gateways" in features else []
    caps = [Cap("sliding", "sliding", 40, lowered=30 if "changes" in features else 0)]
    if "quota" in features:
        # With it, a tenant that has the target nearly to itself still uses two thirds of the cap.
        caps.append(Cap("quota", "sliding", 27, each=True, binds=False))
    if "slots" in features:
        caps.append(Cap("slots", "slots", 3, binds=False))
    if "upstreams" in features:
        # Neither can serve all calls.
        for place, calls in (("east", 20), ("west", 27)):
            caps.append(Cap(place, "sliding", calls, binds=False, upstream=f"{name}-{place}"))
    return Target(
        name,
        tenants,
        caps,
        'provider = "any"' if features & {"gateways", "upstreams"} else "",
        workers=2,
        takes_s=0.3 if "slots" in features else 0,
        credit="credit" in features,
        # One driver is left to use up the cap.
        payers=chance.sample(tenants[1:], min(2, len(tenants) - 1)) if "credit" in features else [],
    )


def prepaid(client: str, chance: random.Random) -> Target:
    """It has no slots and no upstreams, since their calls are never prepaid."""
    target = plan.prepaid(client)
    caps = [it._replace(lowered=chance.choice([0, it.calls * 9 // 10])) for it in target.caps]
    return target._replace(caps=caps, credit=chance.random() < 0.5)


def targets(clients: Sequence[str], prepaying: Sequence[str], seed: int) -> list[Target]:
    """Each has each feature with even odds, and no feature is missing from all."""
    chance = random.Random(seed)
    drawn = [{it for it in FEATURES if chance.random() < 0.5} for _ in range(TARGETS)]
    for feature in FEATURES:
        if not any(feature in it for it in drawn):
            chance.choice(drawn).add(feature)
    mixes = [mixed(f"mix{number}", it, clients, chance) for number, it in enumerate(drawn, 1)]
    return mixes + [prepaid(it, chance) for it in prepaying]
