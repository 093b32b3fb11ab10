"""Finds the operations in the bytes that a proxy carries, so that a fault can strike them and spare all else.

It knows the HTTP API over HTTP/1.1, and over HTTP/2 a session, gRPC's `Admit` and `Report`, and the stream on which a
node forwards to a leader. Messages of gRPC are told apart by their fields, which saves decoding compressed headers.
It ignores HTTP/2's flow control, since a scenario holds back much less than a window.
"""

import base64
import json
import re
import struct
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Literal, NamedTuple

Write = Callable[[bytes], object]
Intercept = Callable[[Callable[[], object]], object]
"""Is called when the node has answered, with the function that lets the client have that answer."""
Kind = Literal["ask", "dry_run", "report", "other", "read"]
"""Only a `read`, such as a liveness probe, does not need the log."""

PRIORITY = "batch"
NAME = re.compile(rb"[\w.-]+")
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM = 0, 1, 3
END_STREAM, END_HEADERS = 1, 4
FRAME_BYTES_MAX = 16_384
GRPC_CODES = {"OVERLOADED": 8, "NO_QUORUM": 14, "MALFORMED": 3, "UNAUTHENTICATED": 16, "FORBIDDEN": 7}
HTTP_STATUSES = {"OVERLOADED": 503, "NO_QUORUM": 503, "MALFORMED": 400, "UNAUTHENTICATED": 401, "FORBIDDEN": 403}


class Refusal(NamedTuple):
    reason: str
    retry_in_ms: int
    refusal: bool = False
    """The node refuses the credential, and cannot confirm its access policy."""


@dataclass(frozen=True)
class Operation:
    """A request to a node. Unless one of its functions is called, it never gets an answer."""

    kind: Kind
    content: bytes
    pass_on: Callable[[], object]
    refuse: Callable[[Refusal], object]
    intercept: Callable[[Intercept], object] | None = None
    """Passes it on, and holds its answer back. None for a unary request, whose headers cannot change their order."""


class Http1:
    def __init__(self, take: Callable[[Operation], None], to_node: Write, to_client: Write) -> None:
        self._take, self._to_node, self._to_client = take, to_node, to_client
        self._unread = b""
        self._intercept: Intercept | None = None
        self._held = b""

    def requests(self, chunk: bytes) -> None:
        self._unread += chunk
        head, blank, rest = self._unread.partition(b"\r\n\r\n")
        length = int(found[1]) if (found := re.search(rb"(?i)\r\ncontent-length: *(\d+)", head)) else 0
        if not blank or len(rest) < length:
            return
        request, self._unread = head + blank + rest[:length], rest[length:]
        if head.startswith(b"POST "):
            is_ask = head.startswith(b"POST /v1/admit ")
            send = partial(self._send, request)
            self._take(Operation("ask" if is_ask else "other", request, lambda: send(None), self._refuse, send))
        else:
            self._take(Operation("read", request, lambda: self._to_node(request), self._refuse))

    def answers(self, chunk: bytes) -> bytes:
        if not self._intercept:
            return chunk
        is_first, self._held = not self._held, self._held + chunk
        if is_first:
            self._intercept(self._deliver)
        return b""

    def _send(self, request: bytes, intercept: Intercept | None) -> None:
        self._intercept = intercept
        self._to_node(request)

    def _deliver(self) -> None:
        self._to_client(self._held)
        self._intercept, self._held = None, b""

    def _refuse(self, refusal: Refusal) -> None:
        status = HTTPStatus(HTTP_STATUSES[refusal.reason])
        body = json.dumps({"status": status, "detail": "a planted fault"} | refusal._asdict())
        head = f"content-type: application/problem+json\r\ncontent-length: {len(body)}\r\n"
        self._to_client(f"HTTP/1.1 {status} {status.phrase}\r\n{head}\r\n{body}".encode())


class Http2:
    def __init__(self, take: Callable[[Operation], None], to_node: Write, to_client: Write) -> None:
        self._take, self._to_node, self._to_client = take, to_node, to_client
        self._preface_left = len(PREFACE)
        self._unread_requests, self._unread_answers = bytearray(), bytearray()
        self._messages: defaultdict[int, bytearray] = defaultdict(bytearray)
        # Streams that the client has reset, and those whose one message is an operation.
        self._reset: set[int] = set()
        self._unary: set[int] = set()
        # A refusal must not overtake the frame with which the node opens its side of a stream.
        self._seen: set[tuple[int, int]] = set()
        self._early: defaultdict[tuple[int, int], bytes] = defaultdict(bytes)
        # By stream, and by the sequence number of the operation.
        self._intercepts: defaultdict[int, dict[object, Intercept]] = defaultdict(dict)

    def requests(self, chunk: bytes) -> None:
        preface = chunk[: self._preface_left]
        self._preface_left -= len(preface)
        self._to_node(preface)
        self._unread_requests += chunk[len(preface) :]
        for kind, flags, stream, payload in _frames(self._unread_requests):
            if kind == RST_STREAM:
                self._reset.add(stream)
            if kind != DATA:
                self._to_node(_frame(kind, flags, stream, payload))
                continue
            unread = self._messages[stream]
            unread += payload
            while len(unread) >= 5 and len(unread) >= (end := 5 + int.from_bytes(unread[1:5])):
                self._message(stream, bytes(unread[5:end]))
                del unread[:end]
            if flags & END_STREAM and stream not in self._unary:
                self._to_node(_frame(DATA, END_STREAM, stream, b""))

    def answers(self, chunk: bytes) -> bytes:
        """Only whole frames, so that a refusal can go between any two."""
        self._unread_answers += chunk
        whole = b""
        for kind, flags, stream, payload in _frames(self._unread_answers):
            self._seen.add((stream, kind))
            if kind == DATA and self._intercepts.get(stream):
                payload = self._without_intercepted(stream, payload)
            whole += _frame(kind, flags, stream, payload) + self._early.pop((stream, kind), b"")
        return whole

    def _without_intercepted(self, stream: int, payload: bytes) -> bytes:
        """A node writes its small answers whole, so a frame begins with a message."""
        rest = b""
        while len(payload) >= 5 and len(payload) >= (end := 5 + int.from_bytes(payload[1:5])):
            for sequence, message in _answers_in(payload[5:end]):
                if intercept := self._intercepts[stream].pop(sequence, None):
                    intercept(partial(self._to_client, _data(stream, message)))
                else:
                    rest += _prefixed(message)
            payload = payload[end:]
        return rest + payload

    def _send_intercepted(self, stream: int, sequence: object, message: bytes, intercept: Intercept) -> None:
        self._intercepts[stream][sequence] = intercept
        self._send(stream, message)

    def _message(self, stream: int, message: bytes) -> None:
        fields = dict(fields_of(message))
        nested = {number: it for number, it in fields.items() if isinstance(it, bytes)}
        if fields.keys() == nested.keys() == {2}:
            for _, operation in fields_of(nested[2]):
                assert isinstance(operation, bytes)
                self._session_operation(stream, operation)
        elif 3 in nested and isinstance(sequence := fields.get(2), int):
            # A ForwardRequest has its operation in the stored format, where a release or a cancel names no priority.
            self._take(
                Operation(
                    "ask" if PRIORITY.encode() in nested[3] else "other",
                    message,
                    lambda: self._send(stream, message),
                    lambda it: self._answer(stream, HEADERS, _field(1, sequence) + _field(2, _session_error(it))),
                    partial(self._send_intercepted, stream, sequence, message),
                )
            )
        elif {1, 2, 7} <= nested.keys():
            self._take_unary(_kind_of_ask(message), stream, message)
        elif fields.keys() == nested.keys() == {1} and _is_ungated_call(nested[1]):
            self._take_unary("report", stream, message)
        elif fields.keys() == nested.keys() == {1} and NAME.fullmatch(nested[1]):
            self._take_unary("read", stream, message)
        else:
            self._send(stream, message)

    def _take_unary(self, kind: Kind, stream: int, message: bytes) -> None:
        self._unary.add(stream)
        self._take(Operation(kind, message, lambda: self._send(stream, message), lambda it: self._end(stream, it)))

    def _session_operation(self, stream: int, operation: bytes) -> None:
        fields = dict(fields_of(operation))
        ask, sequence = fields.get(3), _field(1, fields.get(1, 0))
        message = _field(2, _field(1, operation))
        self._take(
            Operation(
                _kind_of_ask(ask) if isinstance(ask, bytes) else "other",
                operation,
                lambda: self._send(stream, message),
                lambda it: self._answer(stream, DATA, _field(2, _field(1, sequence + _field(7, _session_error(it))))),
                partial(self._send_intercepted, stream, fields.get(1), message),
            )
        )

    def _send(self, stream: int, message: bytes) -> None:
        if stream not in self._reset:
            end = _frame(DATA, END_STREAM, stream, b"") if stream in self._unary else b""
            self._to_node(_data(stream, message) + end)

    def _answer(self, stream: int, after: int, message: bytes) -> None:
        if (stream, after) in self._seen:
            self._to_client(_data(stream, message))
        else:
            self._early[stream, after] += _data(stream, message)

    def _end(self, stream: int, refusal: Refusal) -> None:
        """Refuses a unary request by a status."""
        code, (seconds, millis) = GRPC_CODES[refusal.reason], divmod(refusal.retry_in_ms, 1000)
        details = {
            b"ErrorInfo": _field(1, refusal.reason.encode()) + _field(2, b"weir.dev"),
            b"RetryInfo": _field(1, _field(1, seconds) + _field(2, millis * 10**6)),
        }
        status = _field(1, code)
        for name, detail in details.items():
            status += _field(3, _field(1, b"type.googleapis.com/google.rpc." + name) + _field(2, detail))
        headers = {b":status": b"200", b"content-type": b"application/grpc", b"grpc-status": b"%d" % code}
        headers[b"grpc-status-details-bin"] = base64.b64encode(status).rstrip(b"=")
        # Literals that are not indexed leave the client's table of headers as the node knows it.
        block = b"".join(b"\0" + _literal(name) + _literal(value) for name, value in headers.items())
        self._to_client(_frame(HEADERS, END_STREAM | END_HEADERS, stream, block))
        self._to_node(_frame(RST_STREAM, 0, stream, struct.pack(">I", 8)))


def _kind_of_ask(ask: bytes) -> Literal["ask", "dry_run"]:
    return "dry_run" if dict(fields_of(ask)).get(11) else "ask"


def _is_ungated_call(content: bytes) -> bool:
    """Other messages have a name, a hello or a policy as their only field. A call has an id and an attempt."""
    try:
        fields = dict(fields_of(content))
    except IndexError:
        return False
    return all(isinstance(fields.get(it), bytes) for it in (1, 2, 4)) and isinstance(fields.get(5), int)


def _answers_in(message: bytes) -> Iterator[tuple[object, bytes]]:
    """Splits a SessionResponse or a ForwardResponse into messages with one answer each, beside its sequence number."""
    fields = dict(fields_of(message))
    if fields.keys() != {2} or not isinstance(frame := fields[2], bytes):
        yield fields.get(1), message
        return
    for number, part in fields_of(frame):
        assert isinstance(part, bytes)
        yield dict(fields_of(part)).get(1) if number == 1 else None, _field(2, _field(number, part))


def _session_error(refusal: Refusal) -> bytes:
    code, reason = GRPC_CODES[refusal.reason], refusal.reason.encode()
    error = _field(1, code) + _field(2, reason) + _field(3, b"a planted fault") + _field(4, refusal.retry_in_ms * 1000)
    return error + _field(7, _field(1, b"refusal")) * refusal.refusal


def _frames(unread: bytearray) -> Iterator[tuple[int, int, int, bytes]]:
    """Takes out the whole frames of HTTP/2, as their type, flags, stream and payload."""
    while len(unread) >= 9 and len(unread) >= (end := 9 + int.from_bytes(unread[:3])):
        frame = unread[3], unread[4], int.from_bytes(unread[5:9]), bytes(unread[9:end])
        del unread[:end]
        yield frame


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def _prefixed(message: bytes) -> bytes:
    return struct.pack(">BI", 0, len(message)) + message


def _data(stream: int, message: bytes) -> bytes:
    data = _prefixed(message)
    starts = range(0, len(data), FRAME_BYTES_MAX)
    return b"".join(_frame(DATA, 0, stream, data[at : at + FRAME_BYTES_MAX]) for at in starts)


def _literal(text: bytes) -> bytes:
    """A string of HPACK."""
    return (bytes([len(text)]) if len(text) < 127 else b"\x7f" + _varint(len(text) - 127)) + text


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value)
    return _varint(number << 3 | 2) + _varint(len(value)) + value


def fields_of(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    """The fields of a message of Protocol Buffers, by their numbers."""
    at = 0

    def take(length: int) -> bytes:
        nonlocal at
        at += length
        return message[at - length : at]

    def varint() -> int:
        byte = take(1)[0]
        return byte if byte < 128 else byte & 127 | varint() << 7

    while at < len(message):
        number, kind = divmod(varint(), 8)
        if kind == 2:
            yield number, take(varint())
        else:
            yield number, varint() if kind == 0 else int.from_bytes(take(8 if kind == 1 else 4), "little")
