"""Options from the environment, and warnings about the configuration."""

import logging
import os
from contextlib import suppress
from datetime import timedelta
from functools import lru_cache
from typing import Any

from .._asyncio import Client
from .._names import is_bool
from ..errors import Invalid
from ._limits import WAIT_MAX_S, WAIT_MIN_S, WARNINGS_MAX

_log = logging.getLogger("weir_client.litellm")

_VARIABLES = {
    "seeds": "WEIR_SERVER",
    "mode": "WEIR_MODE",
    "region": "WEIR_REGION",
    "token": "WEIR_TOKEN",
    "ca": "WEIR_CA",
    "cert": "WEIR_CERT",
    "key": "WEIR_KEY",
}


def variable(name: str) -> str | None:
    """An empty one counts as unset, because templates of deployments leave such."""
    return os.environ.get(name, "").strip() or None


def client_from_environment() -> Client:
    """Raises `Invalid`, which names the variable."""
    options: dict[str, Any] = {option: value for option, name in _VARIABLES.items() if (value := variable(name))}
    seeds = [seed.strip() for seed in options.pop("seeds", "127.0.0.1:7400").split(",")]
    try:
        return Client(seeds, **options)
    except Invalid as error:
        name = _VARIABLES.get(error.field or "seeds", _VARIABLES["seeds"])
        raise Invalid(f"{name}: {error}", field=name) from None


def passes_unsupported(value: object, field: str) -> bool:
    """Raises `Invalid`."""
    if value not in ("refuse", "pass"):
        raise Invalid(f'{field} must be "refuse" or "pass", not {value!r:.80}', field=field)
    return value == "pass"


def wait_of(value: object, field: str) -> float:
    """Seconds, also from text, as variables and YAML give them. Raises `Invalid`."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, int | float | str) and not is_bool(seconds):
        with suppress(ValueError, OverflowError):
            if WAIT_MIN_S <= float(seconds) <= WAIT_MAX_S:
                return float(seconds)
    message = f"{field} must be a number of seconds from {WAIT_MIN_S:g} to {WAIT_MAX_S:g}, not {value!r:.80}"
    raise Invalid(message, field=field)


@lru_cache(WARNINGS_MAX)
def warn_once(message: str) -> None:
    _log.warning("Weir: %s", message)
