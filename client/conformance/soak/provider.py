"""The soak's mock provider. It refuses nothing, and notes each call in the record with what it bills for it."""

import asyncio
import json
import math
import random
import socket
import struct
import sys
import time
from collections import defaultdict, deque

from runner.provider import Provider, Response

from .plan import ACTUAL, GATEWAYS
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
    choice = {"index": 0, "delta" if streamed else "message": {"content": "yes"}, "finish_reason": "stop"}
    if not streamed:
        return Response(body=json.dumps({"model": "large", "choices": [choice], "usage": usage}))
    chunks = [json.dumps({"model": "large"} | it) for it in ({"choices": [choice]}, {"choices": [], "usage": usage})]
    return Response(body="".join(f"data: {it}\n\n" for it in (*chunks, "[DONE]")), content_type="text/event-stream")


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
        at, calls = self.now() - unread_s, self._record.calls[stream]
        used, response = (ACTUAL["input_tokens"], ACTUAL["output_tokens"]), Response()
        # A driver is told what to report, but a gateway has only the answer to go by.
        if stream.tenant in GATEWAYS:
            used = (self._chance.randint(used[0] // 2, used[0]), self._chance.randint(used[1] // 2, used[1]))
            response = completion(*used, streamed=json.loads(body)["stream"])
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
        return response._replace(headers=headers)

    async def watch_for_stalls(self) -> None:
        """Notes when this process has been late, which shows a busy machine. It runs until cancelled."""
        tick_s = 0.02
        while True:
            due = time.monotonic() + tick_s
            await asyncio.sleep(tick_s)
            if (now := time.monotonic()) - due >= STALL_MIN_S:
                self._record.stalls.append(Stall(now - self._begin, now - due))
