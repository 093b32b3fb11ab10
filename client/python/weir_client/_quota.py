"""What a tenant has left at a target, and the terms that are set for it outside the policy."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Literal, SupportsIndex, TypedDict

from ._money import MICRO_USD, micro_usd, usd
from ._names import Name, name_of
from .errors import WrongType


@dataclass(frozen=True, slots=True)
class LimitLeft:
    """What is left of one limit."""

    name: str
    dimension: str
    """What it counts. `micro_usd` is money, in millionths of a US dollar."""
    kind: Literal["sliding", "bucket", "fixed", "slots", "unknown"]
    each: str | None
    """`tenant` or the name of a label if the account is the tenant's own; `None` if all tenants share it."""
    value: str | None
    """The value of the label in `each` whose account this is."""
    only: str | None
    """The label, or `priority`, of which the limit counts only some values."""
    enforce: bool
    """False if the limit only counts, and holds nobody."""
    cap: int
    """The account's cap in units, after tiers and exceptions."""
    used: int
    """Units that count against it now. Reports and corrections can take this above the cap."""
    remaining: int
    """Units that could start now, if no call waited and none was paced."""
    resets_in: float | None
    """Seconds until the next reset of a fixed window, or else until all present use has expired. `None` for slots."""

    @property
    def cap_usd(self) -> Decimal | None:
        """`cap` in dollars; `None` unless the limit counts money."""
        return self._usd(self.cap)

    @property
    def used_usd(self) -> Decimal | None:
        """`used` in dollars; `None` unless the limit counts money."""
        return self._usd(self.used)

    @property
    def remaining_usd(self) -> Decimal | None:
        """`remaining` in dollars; `None` unless the limit counts money."""
        return self._usd(self.remaining)

    def _usd(self, units: int) -> Decimal | None:
        return usd(units, 6) if self.dimension == MICRO_USD else None


@dataclass(frozen=True, slots=True)
class Terms:
    """What is set for one tenant outside the policy."""

    tier: str | None
    """`None` if the policy decides."""
    caps: dict[str, int]
    """Its own caps in units, by the name of a limit."""


@dataclass(frozen=True, slots=True)
class Quota:
    """What one tenant has left at a target."""

    tier: str | None
    """From its terms, or else from the policy."""
    terms: Terms
    limits: dict[str, LimitLeft]
    """By name, the limits that can count its calls, including those that it shares with other tenants."""
    policy_version: int


class TenantChanges(TypedDict, total=False):
    """The keyword arguments of `Client.update_tenant`. Whatever they do not mention stays."""

    tier: str | None
    """A tier of the policy. `None` returns the tenant to the tier that the policy gives it, if any."""
    caps: Mapping[str, SupportsIndex | Decimal | str | None]
    """Its own caps in limits with `each`, by name: units as an integer, or dollars as a `Decimal` or as `"$49.99"`.
    `None` removes its own cap."""
    reset: bool | Sequence[str]
    """The limits with `each` whose use is forgotten. `True` means all of them, except slots."""
    labels: Mapping[str, str]
    """Select the account that is reset where a limit has one for each value of a label."""


def query_of(target: str, tenant: Name, priority: str | None, labels: Mapping[str, str] | None) -> dict[str, object]:
    """The arguments of `Client.quota` for the Rust client, which checks them."""
    return {"target": target, "tenant": name_of(tenant, "tenant"), "priority": priority, "labels": labels}


def update_of(target: str, tenant: Name, changes: TenantChanges) -> dict[str, object]:
    """The arguments of `Client.update_tenant` for the Rust client, which checks what is not checked here."""
    known = list(TenantChanges.__annotations__)
    if unknown := next((name for name in changes if name not in known), None):
        raise WrongType(f"{unknown} is no argument of update_tenant, which takes {', '.join(known)}", field=unknown)
    caps: object = changes.get("caps")
    in_dollars = {}
    if isinstance(caps, Mapping):
        for limit, cap in caps.items():
            if isinstance(cap, float):
                message = f'caps[{limit!r}] must be units as an int, or dollars as a Decimal or "$49.99", not float'
                raise WrongType(message, field="caps")
            if isinstance(cap, Decimal | str):
                in_dollars[limit] = micro_usd(cap, "caps", f"caps[{limit!r}]")
        caps = {**caps, **in_dollars}
    return {
        "target": target,
        "tenant": name_of(tenant, "tenant"),
        # To the cluster, an empty tier is the policy's.
        "tier": "" if changes.get("tier", "") is None else changes.get("tier"),
        "caps": caps,
        "in_dollars": list(in_dollars),
        "reset": changes.get("reset", False),
        "labels": changes.get("labels"),
    }
