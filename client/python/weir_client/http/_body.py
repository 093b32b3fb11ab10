"""Shows a response's body to the scanner as its reader gets it, and releases the grant when it ends."""

import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from .. import _native
from .._base import FAILED, OK, BaseGrant
from .._limits import EXTEND_EVERY_S
from .._outcome import is_cancellation
from .._wait import Way, in_thread
from ..errors import WeirError

ERROR_BYTES_MAX = 64 * 1024
"""Of an error's body as it was sent, read before the verdict is asked for. The caller gets the rest as it comes."""
DECODE_BYTES = 1024
"""Compressed bytes that are decoded at a time for nobody but the scanner: gzip makes at most a megabyte of them."""


class Decoder:
    """Stands in for the decoder of a compressed response, so that one decoding serves the reader and the scanner.

    The response stays as it was sent, for readers of its raw bytes. Neither library has a public way to do that.
    """

    def __init__(self, response: Any, feed: Callable[[bytes], None]) -> None:
        self._decoder, self._feed = response._get_content_decoder(), feed
        self.is_used = False

    def decode(self, data: bytes) -> Iterable[bytes] | bytes:
        self.is_used = True
        return self._scanned(self._decoder.decode(data))

    def flush(self) -> Iterable[bytes] | bytes:
        return self._scanned(self._decoder.flush())

    def scan(self, data: bytes) -> None:
        """For bytes that no reader has decoded. If they are damaged, that is for their reader to find."""
        with suppress(Exception):
            for at in range(0, len(data), DECODE_BYTES):
                if not isinstance(decoded := self._scanned(self._decoder.decode(data[at : at + DECODE_BYTES])), bytes):
                    for _ in decoded:
                        pass

    def _scanned(self, decoded: Iterable[bytes] | bytes) -> Iterable[bytes] | bytes:
        # httpx returns bytes, and httpx2 yields them.
        if isinstance(decoded, bytes):
            self._feed(decoded)
            return decoded
        return self._each(decoded)

    def _each(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            self._feed(chunk)
            yield chunk


class Body:
    """The stream of a response, for both kinds of client. It must be mixed with the library's class of streams."""

    def __init__(self, response: Any, grant: BaseGrant, scanner: _native.Response) -> None:
        self._grant: BaseGrant | None = grant
        self._stream, self._scanner, self._status = response.stream, scanner, response.status_code
        self._extend_at = time.monotonic() + EXTEND_EVERY_S
        self._ahead: list[bytes] = []
        self._rest: Any = None
        self._break: Exception | None = None
        """What has ended the reading ahead. Its reader gets that after the bytes before it."""
        self._is_closed = False
        self._decoder: Decoder | None = None
        if "content-encoding" in response.headers:
            # The library raises the same error again when the body is read.
            with suppress(Exception):
                self._decoder = response._decoder = Decoder(response, scanner.feed)

    def __del__(self) -> None:
        self._release(ended=False)

    def __iter__(self) -> Iterator[bytes]:
        with self._reading():
            yield from self._replay()
            for chunk in self._stream if self._rest is None else self._rest:
                self._arrived(chunk)
                yield chunk
                self._passed(chunk)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        chunks = aiter(self._stream) if self._rest is None else self._rest
        try:
            with self._reading():
                for chunk in self._replay():
                    yield chunk
                async for chunk in chunks:
                    self._arrived(chunk)
                    yield chunk
                    self._passed(chunk)
        finally:
            # Or the event loop would have to, once the generator is collected.
            if hasattr(chunks, "aclose"):
                await chunks.aclose()

    def close(self) -> None:
        self._release(ended=False)
        if not self._is_closed:
            self._stream.close()
            self._is_closed = True

    async def aclose(self) -> None:
        self._release(ended=False)
        if not self._is_closed:
            await self._stream.aclose()
            self._is_closed = True

    async def read_error(self, way: Way, response: Any) -> bool:
        """Reads ahead and releases the grant. True if that was the whole body, and its connection is free."""
        self._rest, room = iter(self._stream) if way.blocks else aiter(self._stream), ERROR_BYTES_MAX
        take: Any = next if way.blocks else anext
        try:
            while room >= 0 and (chunk := await way.returned(take(self._rest, None))) is not None:
                if chunk:
                    self._ahead.append(chunk)
                    self._arrived(chunk)
                    self._passed(chunk)
                room -= len(chunk)
        except Exception as error:
            if is_cancellation(error):
                raise
            # To raise it here would keep the error's status from the caller.
            self._break = error
        is_whole = room >= 0 and self._break is None
        self._release(ended=is_whole)
        if self._decoder is not None:
            # The caller decodes from the start.
            self._decoder = None
            del response._decoder
        if is_whole:
            await way.close(self)
        return is_whole

    def end_with_block(self, grant: BaseGrant) -> None:
        """Lets the end of the grant's block release it with what has arrived, as for a stream of `Grant.report`."""
        # Not through `self`, which has to be collected once its reader drops it.
        status, scanner = self._status, self._scanner
        grant.outcome, grant._end_stream = OK, lambda it: it._report(status, scanner, False)

    def _replay(self) -> Iterator[bytes]:
        yield from self._ahead
        if self._break is not None:
            raise self._break

    def _arrived(self, chunk: bytes) -> None:
        if self._grant is not None:
            self._grant._is_reading = True
        if self._decoder is None:
            self._scanner.feed(chunk if type(chunk) is bytes else bytes(chunk))
        if time.monotonic() > self._extend_at and self._grant is not None:
            self._extend_at = time.monotonic() + EXTEND_EVERY_S
            # In a thread of its own, so that no chunk waits for the cluster.
            with suppress(RuntimeError):
                threading.Thread(target=_extend, args=[self._grant], name="weir-extend", daemon=True).start()

    def _passed(self, chunk: bytes) -> None:
        if self._decoder is not None and not self._decoder.is_used:
            self._decoder.scan(chunk)

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Releases the grant when the body has ended or broken off, or its reader has left."""
        try:
            yield
            self._release(ended=True)
        except Exception as error:
            grant, is_broken = self._grant, self._status < 400 and not is_cancellation(error)
            if is_broken and grant is not None and grant.upstream is not None and not grant._guard.released:
                # Without this, the circuit breaker would take it for a success that its reader has closed.
                self._scanner.fail()
                self._release(ended=False)
                grant.outcome = FAILED
            raise
        finally:
            self._release(ended=False)

    def _release(self, *, ended: bool) -> None:
        grant, self._grant = self._grant, None
        if grant is not None:
            grant._report(self._status, self._scanner, ended)


def _extend(grant: BaseGrant) -> None:
    with suppress(WeirError):
        in_thread(grant._guard.extend())
