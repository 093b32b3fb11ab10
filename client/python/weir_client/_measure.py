"""Settles a grant with what a user's function reads from the call's result."""

import logging
import traceback
from collections.abc import Callable, Mapping
from typing import Any

from ._base import BaseGrant

Measure = Callable[[Any], Mapping[str, Any] | None]
"""Reads the units that a call used from its result."""

# Mistakes that are logged. Each is a line of a program, so only generated code can have more.
_LOGGED_MAX = 1000

_logged: set[object] = set()


def settle_with(grant: BaseGrant, measure: Measure, result: object, log: logging.Logger) -> None:
    """Logs each mistake once instead of raising: the call was paid for, and its engine would make it again."""
    try:
        used = measure(result)
        grant.settle(**({} if used is None else used))
    except Exception as error:
        name = getattr(measure, "__qualname__", type(measure).__name__)
        lines = tuple((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))
        mistake = (getattr(measure, "__code__", name), type(error), lines)
        if mistake not in _logged and len(_logged) < _LOGGED_MAX:
            _logged.add(mistake)
            log.exception("%s could not read the use of a call, so its estimate stays. This is logged once", name)
