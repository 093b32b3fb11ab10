"""Reads what a caller reports about a call that has ended.

Nothing here raises over a value: the call was paid for, and an error would lose its answer or have it repeated. What
can be used is used, the rest keeps its estimate, and each mistake is logged once.
"""

import logging
import math
import unicodedata
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any, TypeGuard

from . import _native
from ._common import DIMENSIONS_MAX, NAME_BYTES_MAX, UNITS_MAX
from ._limits import RETRY_AFTER_MAX_S, WARNINGS_MAX
from ._names import integer_of, is_bool
from ._outcome import Outcome

Use = Mapping[str, object]
"""Units by dimension. They should be whole numbers, of any type."""

# A total with its parts, as readers of providers' answers report it. That a policy counts only some is no mistake.
_TOKENS = frozenset({"tokens", "input_tokens", "output_tokens"})

_log = logging.getLogger("weir_client")
# Targets and messages. A message never holds the value, so it is the same for every call with that mistake.
_warned: dict[tuple[str, str], object] = {}


def use_of(client: _native.Client, target: str, actual: object, charged: Collection[str] = ()) -> dict[str, int]:
    """The part of `actual` that a release can carry.

    Args:
        client: Checks in the background that the target's limits count the dimensions that were not charged.
        target: The name of the call's target.
        actual: A `Use`, or `None`.
        charged: The dimensions of the grant, if they are known.
    """
    used: dict[str, int] = {}
    # The report of an ungated call names the charged dimensions too, so their room is kept.
    room = DIMENSIONS_MAX - len(charged)
    items = _items(target, actual)
    names = {dimension for dimension, _ in items if isinstance(dimension, str)}
    unchecked = _TOKENS if "tokens" in names and len(names & _TOKENS) > 1 else frozenset()
    # `usage_of` names these whatever the policy counts, so they must not take the room of priced ones.
    for dimension, value in sorted(items, key=lambda it: isinstance(it[0], str) and it[0] in unchecked):
        if not is_name(dimension):
            warn(target, f"a dimension that is not a str of 1 to {NAME_BYTES_MAX} printable bytes is ignored")
            continue
        if (units := _units(target, dimension, value)) is None:
            continue
        if dimension not in charged:
            if units and dimension not in unchecked:
                forms = [unicodedata.normalize("NFC", dimension), unicodedata.normalize("NFD", dimension)]
                client.check_dimension(target, [dimension, *forms])
            if (room := room - 1) < 0:
                if dimension not in unchecked:
                    warn(target, f"more than {DIMENSIONS_MAX} dimensions are named, so {dimension!r} is ignored")
                continue
        used[dimension] = units
    return used


def sendable(target: str, outcome: Outcome) -> Outcome:
    """The outcome without values that a release cannot carry. They usually come from a provider's headers."""
    if not isinstance(outcome, Outcome):
        return outcome
    given: object = outcome.retry_after
    if outcome.dimension is None and type(given) is float and given == 0:
        return outcome
    seconds = given.total_seconds() if isinstance(given, timedelta) else 0 if given is None else number_of(given)
    if seconds is None or seconds < 0:
        warn(target, "retry_after is not a number of seconds from 0, so it counts as absent")
        seconds = 0
    dimension = outcome.dimension
    if dimension is not None and not is_name(dimension):
        warn(target, "the dimension of a refusal is not a name, so it counts as absent")
        dimension = None
    return replace(outcome, retry_after=float(min(seconds, RETRY_AFTER_MAX_S)), dimension=dimension)


def _items(target: str, actual: Any) -> list[tuple[Any, object]]:
    try:
        return [] if actual is None else [(dimension, value) for dimension, value in actual.items()]
    except Exception:
        warn(target, f"{type(actual).__name__} is not a mapping of dimensions to units, so the estimate stays")
        return []


def _units(target: str, dimension: str, value: object) -> int | None:
    """`None` if the estimate stays."""
    if type(value) is int and 0 <= value <= UNITS_MAX:
        return value
    number = number_of(value)
    if number is None:
        if dimension == "service_tier":
            warn(target, "service_tier is no dimension, so it is ignored; give it to release or report as an argument")
            return None
        what = "None" if value is None else f"not a finite number ({type(value).__name__})"
        warn(target, f"{dimension!r} is {what}, so its estimate stays")
        return None
    if not 0 <= number <= UNITS_MAX:
        # Cut to the largest that can be charged, a wrong number would stop the target for a whole period.
        warn(target, f"{dimension!r} is {'negative' if number < 0 else f'above {UNITS_MAX}'}, so its estimate stays")
        return None
    units = math.ceil(number)
    if units != number:
        warn(target, f"{dimension!r} is not a whole number, so it is rounded up")
    elif isinstance(value, str):
        warn(target, f"{dimension!r} is a str, which is read as a number")
    return units


def number_of(value: Any) -> float | None:
    """The value as a finite number. A float is exact for all units that can be charged."""
    try:
        if is_bool(value) or isinstance(value, bytes | bytearray):
            return None
        integer = integer_of(value)
        number = float(value) if integer is None else integer
    except Exception:
        return None
    return number if isinstance(number, int) or math.isfinite(number) else None


def is_name(value: object) -> TypeGuard[str]:
    if not isinstance(value, str) or not 0 < len(value) <= NAME_BYTES_MAX:
        return False
    # Control characters, and surrogates, which cannot be encoded.
    is_text = value.isprintable() or not any(unicodedata.category(it) in ("Cc", "Cs") for it in value)
    return is_text and len(value.encode()) <= NAME_BYTES_MAX


def warn(target: str, mistake: str) -> None:
    """Logs a mistake, unless it was logged for this target before."""
    first = object()
    # `setdefault` is atomic, and unlike a lock it is safe across forks, signal handlers and monkey-patching.
    if len(_warned) < WARNINGS_MAX and _warned.setdefault((target, mistake), first) is first:
        _log.warning("the use of %s: %s", target, mistake)
        if len(_warned) == WARNINGS_MAX:
            _log.warning("further mistakes in reported use are passed over without a warning")
