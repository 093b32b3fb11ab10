"""The soak's mock provider. It refuses nothing, and notes each call in the record."""

import asyncio
import time
from collections import defaultdict, deque

from runner.provider import Provider

from .record import Record, Stream


def path_of(stream: Stream) -> str:
    return f"{stream.target.replace('/', '.')}.{stream.tenant}"


class RecordingProvider(Provider):
    def __init__(self, record: Record) -> None:
        super().__init__()
        self._record = record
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

    async def handle(self, name: str) -> str:
        at, (target, stream) = time.monotonic() - self._begin, self._streams[name]
        calls = self._record.calls[stream]
        calls.arrived.append(at)
        calls.arrived_unix.append(time.time())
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
        calls.answered.append(time.monotonic() - self._begin)
        return headers

    async def watch_for_stalls(self) -> None:
        """Notes how late this process has been, since arrivals are then noted late too. It runs until cancelled."""
        tick_s = 0.02
        while True:
            due = time.monotonic() + tick_s
            await asyncio.sleep(tick_s)
            self._record.longest_stall_s = max(self._record.longest_stall_s, time.monotonic() - due)
