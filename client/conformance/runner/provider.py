"""A mock provider that notes when each call arrives. It refuses nothing, so that every excess is seen."""

import asyncio
import socket
import time
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple


class Arrival(NamedTuple):
    name: str
    """The first segment of the request's path."""
    at: float
    """Seconds of the monotonic clock."""
    upstream: str = ""
    """The second segment, which a routed call has."""


def fullest_window(times: Sequence[float], seconds: float) -> int:
    """The most of these ascending times that any window of this length holds."""
    return max((bisect_left(times, at + seconds) - index for index, at in enumerate(times)), default=0)


class Provider:
    def __init__(self) -> None:
        self.arrivals: list[Arrival] = []
        self.port = 0
        self._held: dict[str, asyncio.Event] = {}
        self._server: asyncio.Server | None = None
        # The event loop refers to a task only weakly.
        self._serving: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0, backlog=1024)
        self.port = self._server.sockets[0].getsockname()[1]

    def close(self) -> None:
        if self._server:
            self._server.close()
        for task in self._serving:
            task.cancel()

    def url(self, name: str) -> str:
        return f"http://127.0.0.1:{self.port}/{name}"

    def hold(self, name: str) -> None:
        """Calls of this name get no response until `finish`."""
        self._held[name] = asyncio.Event()

    def finish(self, name: str) -> None:
        self._held.pop(name).set()

    async def handle(self, path: str, connection: socket.socket) -> str:
        """Notes a call, and returns when it is to be answered, with further lines for the head of the response."""
        name, _, upstream = path.partition("/")
        self.arrivals.append(Arrival(name, time.monotonic(), upstream))
        if held := self._held.get(name):
            await held.wait()
        return ""

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, EOFError, IndexError, asyncio.LimitOverrunError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
                headers = await self.handle(head.split(" ")[1].removeprefix("/"), writer.get_extra_info("socket"))
                headers += "content-type: application/json\r\ncontent-length: 2\r\n"
                writer.write(f"HTTP/1.1 200 OK\r\n{headers}\r\n{{}}".encode())
                await writer.drain()
                if "connection: close" in head.lower():
                    break
        writer.close()
