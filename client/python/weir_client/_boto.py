"""The answers of boto3, whose bodies have not been read when a program reports them."""

import inspect
import io
import json
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, TypeGuard

from . import _native
from ._use import warn


def is_answer(body: object) -> TypeGuard[dict[str, Any]]:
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


def unread_json(answer: dict[str, Any]) -> bytes | None:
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


def as_event(event: object) -> bytes:
    """One event of a stream as a server-sent event with the JSON that came for it."""
    payload = next(iter(event.values())) if isinstance(event, dict) and len(event) == 1 else event
    if not (isinstance(payload, dict) and isinstance(data := payload.get("bytes"), bytes)):
        data = json.dumps(payload, default=lambda _: None, skipkeys=True).encode()
    return b"data: %s\n\n" % b" ".join(data.splitlines())


def is_chunk(event: object) -> bool:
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
                self._scanner.feed(as_event(event))
                yield event

    async def __aiter__(self) -> AsyncIterator[Any]:
        with self._reading():
            async for event in self._stream:
                self._scanner.feed(as_event(event))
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
                self._scanner.feed(as_event({"exception": {"error": {"type": told.get("Code")}}}))
            self._end(False)
            raise
        self._end(True)
