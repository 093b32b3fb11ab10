"""Settles a grant with what its call used. A mistake here is only logged: a failure would repeat a served call."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from .._asyncio import Grant
from ..errors import WeirError
from ._limits import EXTEND_EVERY_S

Usage = Callable[[Any], Mapping[str, int] | None]

_log = logging.getLogger("weir_client.temporal")
_held: ContextVar[Grant | None] = ContextVar("weir_grant", default=None)
# Dimensions, and what providers call them.
_COUNTS = {
    "tokens": ("total_tokens", "tokens"),
    "input_tokens": ("input_tokens", "prompt_tokens"),
    "output_tokens": ("output_tokens", "completion_tokens"),
}


def usage_of(result: object) -> dict[str, int]:
    """Reads `tokens`, `input_tokens` and `output_tokens` from the `usage` of an object or a mapping.

    Understands the answers of OpenAI and Anthropic. What it does not find is left out, and so keeps its estimate.
    """
    usage = _member(result, "usage")
    used = {
        dimension: units
        for dimension, names in _COUNTS.items()
        for name in names
        if isinstance(units := _member(usage, name), int)
    }
    if "input_tokens" in used and "output_tokens" in used:
        used.setdefault("tokens", used["input_tokens"] + used["output_tokens"])
    return used


def settle(**actual: int) -> None:
    """Reports from inside an activity that its call was served and used these units, whatever happens next.

    Does nothing in an activity that is not gated, or runs in another process than its worker.
    """
    settle_by(lambda _: actual, None)


def settle_by(usage: Usage, result: object) -> None:
    grant = _held.get()
    if grant is None or grant.outcome is not None:
        return
    try:
        grant.settle(**(usage(result) or {}))
    except Exception:
        _log.exception("the use of a call could not be read; its estimate stays")


@contextmanager
def holding(grant: Grant) -> Iterator[None]:
    """Keeps the grant alive and within reach of `settle`, and releases it at the end."""
    token, extending = _held.set(grant), asyncio.create_task(_keep(grant))
    try:
        with grant:
            yield
    finally:
        extending.cancel()
        _held.reset(token)


async def _keep(grant: Grant) -> None:
    while True:
        await asyncio.sleep(EXTEND_EVERY_S)
        with suppress(WeirError):
            await grant.extend()


def _member(value: object, name: str) -> object:
    return value.get(name) if isinstance(value, Mapping) else getattr(value, name, None)
