"""Checks a grant when its request is about to be written, by the `trace` extension of httpcore.

Until then, a wait for the pool, a handshake or a busy event loop may have used up the reply window. An inner transport
that is not built on httpcore ignores the extension, and sends on the check that came with the grant.
"""

from collections.abc import Callable
from typing import Any

from .. import _native
from .._base import BaseGrant
from .._wait import in_task, in_thread
from ..errors import WeirError
from ._exchange import Exchange

_WRITES = ("http11.send_request_headers.started", "http2.send_request_headers.started")


class Late(Exception):
    """Stops a request before its first byte. Its cause, if any, is why the call has got no new grant."""


class WriteCheck:
    """A context in which one try of a request is checked. The caller's own trace still gets all events."""

    def __init__(self, exchange: Exchange, request: Any, grant: BaseGrant, *, asynchronous: bool) -> None:
        self._exchange, self._extensions, self._grant = exchange, request.extensions, grant
        self._own: Callable[[str, Any], Any] | None = request.extensions.get("trace")
        self._trace = self._trace_async if asynchronous else self._trace_sync
        self._has_written = False

    def __enter__(self) -> None:
        self._extensions["trace"] = self._trace

    def __exit__(self, *error: object) -> None:
        self._extensions.pop("trace", None)
        if self._own is not None:
            self._extensions["trace"] = self._own

    def _trace_sync(self, event: str, info: Any) -> None:
        if self._own is not None:
            self._own(event, info)
        try:
            while (renewal := self._renewal(event, info)) is not None:
                self._renewed(in_thread(renewal))
        except WeirError as error:
            raise Late from error

    async def _trace_async(self, event: str, info: Any) -> None:
        if self._own is not None:
            await self._own(event, info)
        try:
            while (renewal := self._renewal(event, info)) is not None:
                self._renewed(await in_task(renewal))
        except WeirError as error:
            raise Late from error

    def _renewal(self, event: str, info: Any) -> _native.Operation[_native.Guard | None] | None:
        """What to wait for before the request may go on. Raises `Late` if it cannot wait here."""
        # A proxy's tunnel comes before the call, and a redirect that an inner client follows comes after it.
        if event not in _WRITES or self._has_written or info["request"].method == b"CONNECT":
            return None
        if self._grant.is_current():
            self._has_written = True
            return None
        if event.startswith("http2"):
            # The stream's number is taken only by the write, so nothing may come between. The connection stays open.
            raise Late
        # Raising would close the connection, and the next handshake could make the next grant late too.
        return self._exchange.renewal(self._grant, holds_connection=True)

    def _renewed(self, guard: _native.Guard | None) -> None:
        if guard is None:
            raise Late
        self._grant._guard = guard
        self._exchange.sending()
