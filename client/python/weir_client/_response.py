"""A provider's response as any HTTP library gives it, and what the cluster makes of it."""

import json
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal

from . import _boto, _native
from ._common import NAME_BYTES_MAX
from ._names import integer_of
from ._use import is_name, number_of, warn
from .errors import Invalid, WrongType


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a provider did with a call."""

    kind: Literal["ok", "failed", "throttled", "overloaded", "exhausted", "too_large"]
    """One of:

    - `ok`: it was served.
    - `failed`: for a reason that has nothing to do with limits.
    - `throttled`: a rate limit refused it. Ask for a new grant and send it again.
    - `overloaded`: the provider as a whole has too much to do.
    - `exhausted`: billing, or a quota for a day or longer. Sending it again soon does not help.
    - `too_large`: it is larger than a limit. Sending it again never helps.
    """
    retry_in: float
    """Seconds that the provider asks to wait, or zero."""


def status_of(status: object) -> int:
    """Raises `Invalid` unless it is an HTTP status or 0."""
    number = integer_of(status)
    if number is None:
        raise WrongType(f"status must be an int, not {type(status).__name__}", field="status")
    if number != 0 and not 100 <= number <= 999:
        raise Invalid(f"status must be 100 to 999, or 0 if no response came, not {number}", field="status")
    return number


def response_of(target: str, status: int, headers: Any, headers_after: object) -> _native.Response:
    """Never raises over a value, for the reason that `_use` gives."""
    try:
        pairs = headers.items() if hasattr(headers, "items") else headers or ()
        raw = [(_bytes(name), _bytes(value)) for name, value in pairs]
    except Exception:
        warn(target, f"{type(headers).__name__} is not a mapping or pairs of headers, so they are ignored")
        raw = []
    seconds = number_of(headers_after.total_seconds() if isinstance(headers_after, timedelta) else headers_after or 0)
    if seconds is None or not 0 <= seconds <= timedelta.max.total_seconds():
        warn(target, "headers_after is not a number of seconds from 0, so it counts as unknown")
        seconds = 0
    return _native.Response(status, raw, float(seconds))


def bytes_of_body(target: str, body: object) -> bytes:
    """A body as its provider has sent it. Empty if it cannot be one."""
    try:
        if _boto.is_answer(body):
            body = _boto.unread_json(body) or body
        if isinstance(body, list) and any(map(_boto.is_chunk, body)):
            body = b"".join(map(_boto.as_event, body))
        if isinstance(body, dict | list):
            # boto3's answers also hold times, bytes and open streams.
            body = json.dumps(body, default=lambda _: None, skipkeys=True)
        if not isinstance(body, str | bytes | bytearray | memoryview | None):
            raise TypeError
        return _bytes(body or b"")
    except (TypeError, ValueError, RecursionError):
        warn(target, f"a body of the type {type(body).__name__} is not bytes, text or JSON, so the estimate stays")
        return b""


def tier_of(target: str, tier: object) -> str | None:
    """A caller's service tier, unless it cannot be one."""
    if tier is None or is_name(tier):
        return tier
    warn(target, f"service_tier is not a str of 1 to {NAME_BYTES_MAX} printable bytes, so it counts as absent")
    return None


def _bytes(value: object) -> bytes:
    return bytes(value) if isinstance(value, bytes | bytearray | memoryview) else str(value).encode(errors="replace")
