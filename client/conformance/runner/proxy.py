"""A TCP proxy in front of a node. Its own faults know no protocol, so they treat gRPC and HTTP alike."""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from .decisions import Decisions
from .operations import PREFACE, Http1, Http2, Write

State = Literal["sound", "delay_answers", "hold_answers", "lose_answers", "lose_all", "bad_gateway"]

# Several times the reply window that clients ask for at first.
DELAY_S = 0.3
# Chunks that one direction of a connection buffers before it stops reading.
CHUNKS_MAX = 1024
# What a load balancer says without its node. To HTTP/2, it is a broken connection.
BAD_GATEWAY = b"HTTP/1.1 502 Bad Gateway\r\nconnection: close\r\ncontent-length: 13\r\n\r\n<html></html>"


@dataclass(eq=False)
class _Link:
    client: asyncio.StreamWriter
    node: asyncio.StreamWriter
    # A stream with a hole is useless, so a link that has lost bytes never carries an answer again.
    broken: bool = False
    deaf: bool = False
    # The client has written last.
    owes_answer: bool = False
    protocol: Http1 | Http2 | None = None

    def answer(self, data: bytes) -> None:
        self.owes_answer = False
        _writing(self.client)(data)

    def close(self) -> None:
        self.client.close()
        self.node.close()


def _writing(writer: asyncio.StreamWriter) -> Write:
    """An operation that was delayed may find its connection closed."""
    return lambda data: None if writer.is_closing() else writer.write(data)


class Proxy:
    """Forwards connections from `port` to `node_port`, as its state allows. `decisions` gets their operations."""

    def __init__(self, port: int, node_port: int, decisions: Decisions | None) -> None:
        self.connections = 0
        self.asked_at = 0.0
        """When a client has last written, in seconds of the monotonic clock."""
        self._decisions = decisions
        self._port, self._node_port = port, node_port
        self._state: State = "sound"
        self._flowing = asyncio.Event()
        self._flowing.set()
        self._links: set[_Link] = set()
        self._server: asyncio.Server | None = None

    @property
    def owes_answers(self) -> bool:
        """True if a client keeps a connection of HTTP/1.1 open, on which its last request has no answer."""
        return any(it.owes_answer for it in self._links)

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self._port)

    def close(self) -> None:
        if self._server:
            self._server.close()
        self._flowing.set()
        for link in self._links:
            link.close()

    def change(self, state: State, reset: bool) -> None:
        """With `reset`, connections that have lost bytes are closed. Otherwise they stay open and silent."""
        self._state = state
        if state == "hold_answers":
            self._flowing.clear()
        else:
            self._flowing.set()
        for link in self._links:
            if link.broken and reset:
                link.close()

    async def _serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            from_node, to_node = await asyncio.open_connection("127.0.0.1", self._node_port)
        except OSError:
            to_client.close()
            return
        link = _Link(to_client, to_node)
        self._links.add(link)
        answers: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_MAX)
        reading = asyncio.create_task(self._read_answers(link, from_node, answers))
        writing = asyncio.create_task(self._write_answers(link, answers))
        try:
            with suppress(OSError, asyncio.CancelledError):
                await self._pass_requests(link, from_client)
        finally:
            reading.cancel()
            writing.cancel()
            link.close()
            self._links.discard(link)

    def _protocol(self, link: _Link, is_http2: bool) -> Http1 | Http2 | None:
        """The link's first bytes decide it."""
        if self._decisions and not link.protocol:
            kind = Http2 if is_http2 else Http1
            link.protocol = kind(self._decisions.take, _writing(link.node), link.answer)
        return link.protocol

    async def _pass_requests(self, link: _Link, client: asyncio.StreamReader) -> None:
        while chunk := await client.read(65_536):
            self.asked_at, link.owes_answer = time.monotonic(), True
            if self._state == "bad_gateway":
                link.answer(BAD_GATEWAY)
                return
            if self._state == "lose_all":
                link.broken = link.deaf = True
            if not link.deaf:
                protocol = self._protocol(link, is_http2=chunk.startswith(PREFACE[:3]))
                (protocol.requests if protocol else link.node.write)(chunk)
                await link.node.drain()

    async def _read_answers(
        self, link: _Link, node: asyncio.StreamReader, answers: asyncio.Queue[tuple[float, bytes]]
    ) -> None:
        with suppress(OSError):
            while chunk := await node.read(65_536):
                link.broken |= self._state in ("lose_answers", "lose_all")
                # Only HTTP/2 lets a server speak first.
                if protocol := self._protocol(link, is_http2=True):
                    chunk = protocol.answers(chunk)
                if chunk and not link.broken:
                    await answers.put((time.monotonic() + DELAY_S * (self._state == "delay_answers"), chunk))
        await answers.put((0, b""))

    async def _write_answers(self, link: _Link, answers: asyncio.Queue[tuple[float, bytes]]) -> None:
        with suppress(OSError):
            while (answer := await answers.get())[1]:
                await asyncio.sleep(answer[0] - time.monotonic())
                await self._flowing.wait()
                link.answer(answer[1])
                await link.client.drain()
        link.close()
