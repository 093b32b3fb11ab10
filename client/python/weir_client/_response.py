"""A provider's response as any HTTP library gives it, and what the cluster makes of it."""

import inspect
import io
import json
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, TypeGuard

from . import _native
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
        if is_of_boto(body):
            body = _unread_json(body) or body
        if isinstance(body, list) and any(map(_is_chunk, body)):
            body = b"".join(map(_as_event, body))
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


def is_of_boto(body: object) -> TypeGuard[dict[str, Any]]:
    """True for an answer of boto3, whose body has not been read when a program reports it."""
    return isinstance(body, dict) and "ResponseMetadata" in body


def stream_to_follow(target: str, answer: dict[str, Any]) -> str | None:
    """The key under which an answer has a stream of events, if only those tell the usage and none has been read."""
    key = next((key for key, it in answer.items() if type(it).__name__.endswith("EventStream")), None)
    if key is None or "x-amzn-bedrock-output-token-count" in str(answer["ResponseMetadata"]):
        return None
    events = getattr(answer[key], "_event_generator", None)
    if inspect.isgenerator(events) and inspect.getgeneratorstate(events) != inspect.GEN_CREATED:
        warn(target, "a stream was read before its answer was reported, so its estimate stays; report first")
        return None
    return key


def _unread_json(answer: dict[str, Any]) -> bytes | None:
    """The whole JSON of `invoke_model`, which stays there for the program to read."""
    body: Any = answer.get("body")
    is_json = "json" in str(answer.get("contentType"))
    if not is_json or type(body).__module__ != "botocore.response" or getattr(body, "_amount_read", None) != 0:
        return None
    # In place, since the program may hold the body already. If this read fails, so does the program's.
    with suppress(Exception):
        data: bytes = body._raw_stream.read()
        body._raw_stream = io.BytesIO(data)
        return data
    return None


def _as_event(event: object) -> bytes:
    """One event of a stream as a server-sent event with the JSON that came for it."""
    payload = next(iter(event.values())) if isinstance(event, dict) and len(event) == 1 else event
    if not (isinstance(payload, dict) and isinstance(data := payload.get("bytes"), bytes)):
        data = json.dumps(payload, default=lambda _: None, skipkeys=True).encode()
    return b"data: %s\n\n" % b" ".join(data.splitlines())


def _is_chunk(event: object) -> bool:
    """True for an event of `invoke_model_with_response_stream`."""
    return isinstance(event, dict) and isinstance(chunk := event.get("chunk"), dict) and "bytes" in chunk


class Events:
    """Stands in for a stream of events, shows each to the scanner, and calls `end` with whether all have come."""

    def __init__(self, stream: Any, scanner: _native.Response, begin: Callable[[], None], end: Callable[[bool], None]):
        self._stream, self._scanner, self._begin, self._end = stream, scanner, begin, end

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def __del__(self) -> None:
        self._end(False)

    def __iter__(self) -> Iterator[Any]:
        with self._reading():
            for event in self._stream:
                self._scanner.feed(_as_event(event))
                yield event

    async def __aiter__(self) -> AsyncIterator[Any]:
        with self._reading():
            async for event in self._stream:
                self._scanner.feed(_as_event(event))
                yield event

    def close(self) -> Any:
        self._end(False)
        return self._stream.close()

    @contextmanager
    def _reading(self) -> Iterator[None]:
        self._begin()
        try:
            yield
        except Exception as error:
            response = getattr(error, "response", None)
            if isinstance(response, dict) and isinstance(told := response.get("Error"), dict):
                self._scanner.feed(_as_event({"exception": {"error": {"type": told.get("Code")}}}))
            self._end(False)
            raise
        self._end(True)
