"""A mock of all providers on loopback, which records its requests and keeps its own invoice.

`python upstream.py PORT` runs one in a process of its own, for loads. It keeps no requests, and `GET /invoice` tells
what it has billed and when each call arrived.
"""

import asyncio
import math
import ssl
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import uvloop

from answers import Reply, answer, dumps
from servers import eventually


@dataclass
class Exchange:
    """A request that has arrived, and the state of its answer. The head and each chunk are one step of that answer."""

    method: str
    target: str
    fields: list[tuple[str, str]]
    body: bytes
    reply: Reply
    steps_allowed: float
    connection: "Connection"
    arrived_s: float = field(default_factory=time.monotonic)
    steps_sent: int = 0
    # Whether the connection has ended before the answer did.
    is_abandoned: bool = False

    @property
    def headers(self) -> dict[str, str]:
        return dict(self.fields)

    @property
    def sent(self) -> bytes:
        return b"".join(self.reply.chunks)

    def advance(self, steps: float = 1) -> None:
        self.steps_allowed += steps
        self.connection.loop.call_soon_threadsafe(self.connection.changed.set)

    def finish(self) -> None:
        self.advance(math.inf)

    def break_off(self) -> None:
        self.connection.loop.call_soon_threadsafe(self.connection.transport.close)


class Mock:
    def __init__(self, port: int, *, keeps_requests: bool = True) -> None:
        self.port, self.keeps_requests = port, keeps_requests
        self.received: list[Exchange] = []
        self.arrivals_s: list[float] = []
        # In 10^-12 USD. As at a provider, a call is billed in full even if nobody reads its answer.
        self.invoice = 0
        # The answer to a method, a target and a body, unless a script has one.
        self.answer: Callable[[str, str, bytes], Reply] = lambda _, target, body: answer(target, body)
        self._script: deque[tuple[Reply | None, float]] = deque()

    def reset(self) -> None:
        for exchange in self.received:
            exchange.finish()
        self.received, self.arrivals_s, self.invoice = [], [], 0
        self._script.clear()

    def script(self, *replies: Reply) -> None:
        """The next requests get these answers."""
        self._script.extend((it, math.inf) for it in replies)

    def hold(self, reply: Reply | None = None, *, after_steps: int = 0) -> None:
        """The answer to the next request stops after these steps, until its exchange is advanced."""
        self._script.append((reply, after_steps))

    def exchange(self, index: int = 0) -> Exchange:
        """The request with this index, once it has arrived."""
        eventually(lambda: len(self.received) > index, f"request {index} arrives at the mock", 20, every=0.002)
        return self.received[index]

    def take(self, head: bytes, body: bytes, connection: "Connection") -> Exchange:
        line, *lines = head.decode("latin-1").split("\r\n")
        method, target, _ = line.split(" ")
        fields = [(name.lower(), value.strip()) for name, _, value in (it.partition(":") for it in lines)]
        reply, steps = self._script.popleft() if self._script else (None, math.inf)
        if target == "/invoice":
            reply = Reply([dumps({"pico_usd": self.invoice, "arrivals_s": self.arrivals_s})])
            return Exchange(method, target, fields, body, reply, steps, connection)
        exchange = Exchange(method, target, fields, body, reply or self.answer(method, target, body), steps, connection)
        self.invoice += exchange.reply.pico_usd
        self.arrivals_s.append(exchange.arrived_s)
        if self.keeps_requests:
            self.received.append(exchange)
        return exchange


class Connection(asyncio.Protocol):
    """HTTP/1.1, for requests that state their length."""

    transport: asyncio.Transport

    def __init__(self, mock: Mock) -> None:
        self.mock, self.loop, self.changed = mock, asyncio.get_running_loop(), asyncio.Event()
        self._buffer, self._is_paused = bytearray(), False
        self._running: tuple[Exchange, asyncio.Task[None]] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport  # type: ignore[assignment]

    def connection_lost(self, exc: Exception | None) -> None:
        if self._running and self._running[1].cancel():
            self._running[0].is_abandoned = True

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self.changed.set()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        while (head_end := self._buffer.find(b"\r\n\r\n")) >= 0:
            head = bytes(self._buffer[:head_end])
            length = head.lower().partition(b"\r\ncontent-length:")[2].partition(b"\r\n")[0]
            end = head_end + 4 + int(length or 0)
            if len(self._buffer) < end:
                return
            exchange = self.mock.take(head, bytes(self._buffer[head_end + 4 : end]), self)
            del self._buffer[:end]
            self._running = exchange, self.loop.create_task(self._send(exchange))

    async def _send(self, exchange: Exchange) -> None:
        for step in steps_of(exchange.reply):
            while self._is_paused or exchange.steps_sent >= exchange.steps_allowed:
                self.changed.clear()
                await self.changed.wait()
            if exchange.reply.gap_s and exchange.steps_sent > 1:
                await asyncio.sleep(exchange.reply.gap_s)
            if self.transport.is_closing():
                exchange.is_abandoned = True
                return
            self.transport.write(step)
            exchange.steps_sent += 1


def steps_of(reply: Reply) -> Iterator[bytes]:
    is_whole = len(reply.chunks) == 1
    framing = {"content-length": len(reply.chunks[0])} if is_whole else {"transfer-encoding": "chunked"}
    fields = "".join(f"{name}: {value}\r\n" for name, value in {**reply.headers, **framing}.items())
    yield f"HTTP/1.1 {reply.status} Mock\r\n{fields}\r\n".encode()
    for number, chunk in enumerate(reply.chunks, 1):
        end = b"0\r\n\r\n" if number == len(reply.chunks) else b""
        yield chunk if is_whole else b"%x\r\n%s\r\n%s" % (len(chunk), chunk, end)


async def listen(mock: Mock, port: int, tls: ssl.SSLContext | None = None) -> asyncio.Server:
    connect: Callable[[], Connection] = lambda: Connection(mock)  # noqa: E731
    return await asyncio.get_running_loop().create_server(connect, "127.0.0.1", port, ssl=tls, backlog=4096)


@contextmanager
def serving(mock: Mock, tls: tuple[int, ssl.SSLContext] | None = None) -> Iterator[Mock]:
    """Runs the mock on a thread of this process, and with `tls` on that second port too."""
    loop = uvloop.new_event_loop()
    servers = [loop.run_until_complete(listen(mock, *it)) for it in [(mock.port, None), *([tls] if tls else [])]]
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield mock
    finally:
        for server in servers:
            loop.call_soon_threadsafe(server.close)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


async def serve_alone(port: int) -> None:
    await (await listen(Mock(port, keeps_requests=False), port)).serve_forever()


if __name__ == "__main__":
    uvloop.run(serve_alone(int(sys.argv[1])))
