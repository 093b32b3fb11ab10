"""What a caller asks for."""

import os
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from datetime import timedelta
from typing import Any, TypedDict

from .errors import WrongType


@dataclass(frozen=True, slots=True)
class Call:
    """One logical call. Keep it, or its id, over all retries of the same work; make a new one for new work.

    Names are 1 to 128 bytes without control characters. The fields are checked when the call is asked for.
    """

    target: str
    """The name of a target in the cluster's policies."""
    _: KW_ONLY
    priority: str
    """One of the target's priorities."""
    cost: Mapping[str, int]
    """Units in up to 8 dimensions, at least one above zero. The lower bound where `cost_max` is given too."""
    tenant: str = "default"
    """Whose call it is. Tenants share their priority's capacity by weight."""
    cost_max: Mapping[str, int] | None = None
    """Upper bounds, for example input tokens plus the maximum output tokens."""
    labels: Mapping[str, str] | None = None
    """Up to 8, for example the model."""
    deadline: float | timedelta | None = None
    """Give up after this many seconds, counted from each `admit`, `try_admit` or `turn`."""
    # From the system, because a generator in the process would repeat itself in forked workers.
    id: str = field(default_factory=lambda: os.urandom(16).hex())
    """The call's idempotency key and its place in line. Random unless given."""


class _RequiredFields(TypedDict):
    priority: str
    cost: Mapping[str, int]


class CallFields(_RequiredFields, total=False):
    """The keyword arguments of `Call`."""

    tenant: str
    cost_max: Mapping[str, int] | None
    labels: Mapping[str, str] | None
    deadline: float | timedelta | None
    id: str


def call_of(call: Call | str, fields: Mapping[str, Any]) -> Call:
    """The call that the arguments of `admit` describe."""
    if not isinstance(call, Call):
        return Call(call, **fields)
    if fields:
        name = next(iter(fields))
        raise WrongType(f"{name} must be given in the Call, not beside it", field=name)
    return call
