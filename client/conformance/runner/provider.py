"""A mock provider that notes when each call arrives. It refuses nothing, so that every excess is seen."""

import asyncio
import re
import socket
import time
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

# Between a part of a body and the break, so that the caller has read that part. Some libraries drop what is unread.
BREAK_AFTER_S = 0.2


class Arrival(NamedTuple):
    name: str
    """The first segment of the request's path."""
    at: float
    """Seconds of the monotonic clock."""
    upstream: str = ""
    """The second segment, which a routed call has."""


class Response(NamedTuple):
    headers: str = ""
    """Further lines for the head."""
    body: str = "{}"
    """Bytes that are not UTF-8 are escaped as surrogates."""
    content_type: str = "application/json"
    status: int = 200
    end: Literal["whole", "broken", "stalled", "hang_up"] = "whole"
    """The connection is closed before the last byte of a `broken` body, and instead of a response with `hang_up`.
    The last byte of a `stalled` body never comes."""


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

    async def handle(self, path: str, body: bytes, connection: socket.socket) -> Response:
        """Notes a call, and returns when it is to be answered."""
        name, _, upstream = path.partition("/")
        self.arrivals.append(Arrival(name, time.monotonic(), upstream))
        if held := self._held.get(name):
            await held.wait()
        return Response()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, EOFError, IndexError, asyncio.LimitOverrunError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
                length = re.search(r"^content-length: *(\d+)", head, re.IGNORECASE | re.MULTILINE)
                sent = await reader.readexactly(int(length[1])) if length else b""
                path = head.split(" ")[1].removeprefix("/")
                headers, body, content_type, status, end = await self.handle(
                    path, sent, writer.get_extra_info("socket")
                )
                if end == "hang_up":
                    break
                content = body.encode(errors="surrogateescape")
                promised = len(content) + (end != "whole")
                headers += f"content-type: {content_type}\r\ncontent-length: {promised}\r\n"
                writer.write(f"HTTP/1.1 {status} Mock\r\n{headers}\r\n".encode() + content)
                await writer.drain()
                if end == "broken":
                    await asyncio.sleep(BREAK_AFTER_S)
                    break
                if "connection: close" in head.lower():
                    break
        writer.close()
