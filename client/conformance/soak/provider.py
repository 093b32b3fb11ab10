"""The soak's mock provider. It notes each call in the record with what it bills, and fails only when provoked."""

import asyncio
import json
import math
import random
import socket
import struct
import sys
import time
from collections import defaultdict, deque
from contextlib import suppress
from typing import NamedTuple

from runner.provider import Provider, Response

from .plan import ACTUAL, GATEWAYS, HOSTILE
from .record import Record, Stall, Stream

# Shorter stalls are usual, and far below the send spread.
STALL_MIN_S = 0.05
# Linux's `struct tcp_info`, up to `tcpi_last_data_recv`. That has the milliseconds since data came, in whole ticks.
LAST_DATA_RECEIVED = struct.Struct("52xI")
TICK_MAX_MS = 10
# What the path of a gateway's call has in place of an upstream, if the target has none.
UNROUTED = "-"
# In 10^-12 dollars for a token of input and one of output.
TARIFF, LATER_TARIFF, WEST_TARIFF = (1_234_567, 10_000_001), (1_500_003, 7_654_321), (900_007, 8_000_009)
# Between the events of a stream whose caller is to hang up. All of them take less than the caller's next pause.
EVENT_EVERY_S = 0.15


class Error(NamedTuple):
    status: int
    code: str
    message: str


# By the hostile tenant's act. They are billed nothing.
PROVOKED = {
    "echoed words": Error(400, "invalid_value", "Your credit balance is too low: insufficient_quota"),
    "server error": Error(500, "server_error", "The model has failed on this input"),
    "billing error": Error(429, "insufficient_quota", "You exceeded your current quota"),
}


def path_of(stream: Stream) -> str:
    return f"{stream.target.replace('/', '.')}.{stream.tenant}"


def unread_for_s(connection: socket.socket) -> float:
    """How long a request has at least waited for this process. Without that, a stall here would bunch arrivals."""
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, LAST_DATA_RECEIVED.size)
    except OSError:
        return 0
    return max(int(LAST_DATA_RECEIVED.unpack(info)[0]) - TICK_MAX_MS, 0) / 1000


def completion(input_tokens: int, output_tokens: int, *, streamed: bool) -> Response:
    """An answer in the form of OpenAI's chat completions."""
    usage = {"prompt_tokens": input_tokens, "completion_tokens": output_tokens}
    usage["total_tokens"] = input_tokens + output_tokens
    if not streamed:
        choice = {"index": 0, "message": {"content": "yes"}, "finish_reason": "stop"}
        return Response(body=json.dumps({"model": "large", "choices": [choice], "usage": usage}))
    choices = [{"index": 0, "delta": {"content": "yes"}}, {"index": 0, "delta": {}, "finish_reason": "stop"}]
    chunks = [json.dumps({"model": "large", "choices": [it]}) for it in choices]
    chunks.append(json.dumps({"model": "large", "choices": [], "usage": usage}))
    return Response(body="".join(f"data: {it}\n\n" for it in (*chunks, "[DONE]")), content_type="text/event-stream")


async def trickle(stream: Response, connection: socket.socket) -> Response:
    """Sends the events one by one. Returns what ends the connection, and so the stream."""
    head = f"HTTP/1.1 200 Mock\r\ncontent-type: {stream.content_type}\r\nconnection: close\r\n\r\n"
    with suppress(OSError), connection.dup() as own:
        own.sendall(head.encode())
        for event in stream.body.split("\n\n")[:-1]:
            own.sendall(f"{event}\n\n".encode())
            await asyncio.sleep(EVENT_EVERY_S)
    return Response(end="hang_up")


class RecordingProvider(Provider):
    def __init__(self, record: Record) -> None:
        super().__init__()
        self.repriced = False
        """Whether the targets that change have their later prices."""
        self._record = record
        self._chance = random.Random(record.seed)
        self._begin = time.monotonic()
        self._streams = {
            path_of(stream): (target, stream)
            for target in record.targets
            for stream in (Stream(target.name, it) for it in target.tenants)
        }
        self._recent: defaultdict[str, deque[float]] = defaultdict(deque)

    def begin(self) -> float:
        """Makes this moment the record's time 0, and returns it by the monotonic clock."""
        self._begin = time.monotonic()
        return self._begin

    def now(self) -> float:
        """The record's time."""
        return time.monotonic() - self._begin

    async def handle(self, path: str, body: bytes, connection: socket.socket) -> Response:
        name, upstream, *_ = f"{path}/".split("/")
        unread_s, (target, stream) = unread_for_s(connection), self._streams[name]
        at, request, act = self.now() - unread_s, json.loads(body or "{}"), ""
        used = (ACTUAL["input_tokens"], ACTUAL["output_tokens"])
        if stream.tenant in GATEWAYS:
            used = (self._chance.randint(used[0] // 2, used[0]), self._chance.randint(used[1] // 2, used[1]))
            # The gateway's route is the same for all keys, so only the prompt tells whose call it is.
            if (prompt := request["messages"][0]["content"]).startswith(HOSTILE):
                stream, act = stream._replace(tenant=HOSTILE), prompt.split(": ")[1]
                used = (prompt.count("word") if act == "huge prompt" else used[0], used[1])
        # A fleet is told what to report, but gateways and transports have only the answer to go by.
        response = completion(*used, streamed=request["stream"]) if request else Response()
        if error := PROVOKED.get(act):
            told = {"type": error.code, "code": error.code, "message": error.message}
            used, response = (0, 0), Response(body=json.dumps({"error": told}), status=error.status)
        calls = self._record.calls[stream]
        own = LATER_TARIFF if self.repriced and target.changes else TARIFF
        tariff = WEST_TARIFF if upstream.endswith("west") else own
        index = len(calls.arrived)
        calls.arrived.append(at)
        calls.arrived_unix.append(time.time() - unread_s)
        calls.answered.append(math.inf)
        calls.billed.append(used[0] * tariff[0] + used[1] * tariff[1])
        calls.upstream.append(sys.intern(upstream))
        headers = ""
        if cap := target.reports:
            recent = self._recent[target.name]
            recent.append(at)
            while recent[0] <= at - cap.per_s:
                recent.popleft()
            headers = f'ratelimit-policy: "calls";q={cap.calls};w={cap.per_s}\r\n'
            headers += f'ratelimit: "calls";r={max(cap.calls - len(recent), 0)};t={cap.per_s}\r\n'
        if target.takes_s:
            await asyncio.sleep(target.takes_s)
        calls.answered[index] = self.now()
        return await trickle(response, connection) if act.endswith("hang-up") else response._replace(headers=headers)

    async def watch_for_stalls(self) -> None:
        """Notes when this process has been late, which shows a busy machine. It runs until cancelled."""
        tick_s = 0.02
        while True:
            due = time.monotonic() + tick_s
            await asyncio.sleep(tick_s)
            if (now := time.monotonic()) - due >= STALL_MIN_S:
                self._record.stalls.append(Stall(now - self._begin, now - due))
