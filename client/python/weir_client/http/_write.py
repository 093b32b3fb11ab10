"""Checks a grant when its request is about to be written, by the `trace` extension of httpcore.

Until then, a wait for the pool, a handshake or a busy event loop may have used up the reply window. An inner transport
that is not built on httpcore ignores the extension, and sends on the check that came with the grant.
"""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from .._base import BaseGrant
from .._wait import Way, finish
from ..errors import WeirError

_WRITES = ("http11.send_request_headers.started", "http2.send_request_headers.started")


class Late(Exception):
    """Stops a request before its first byte. Its cause, if any, is why the call has got no new grant."""


@contextmanager
def checking(way: Way, request: Any, grant: BaseGrant, renew: Callable[[], Awaitable[bool]]) -> Iterator[None]:
    """Around one try of a request. `renew` is false if it gives up. The caller's own trace still gets all events."""
    extensions, own, has_written = request.extensions, request.extensions.get("trace"), False

    async def trace(event: str, info: Any) -> None:
        nonlocal has_written
        if own is not None:
            await way.returned(own(event, info))
        # A proxy's tunnel comes before the call, and a redirect that an inner client follows comes after it.
        if event not in _WRITES or has_written or info["request"].method == b"CONNECT":
            return
        try:
            while not grant.is_current():
                # Only the write takes the stream's number, so nothing may come between. The connection stays open.
                if event.startswith("http2"):
                    raise Late
                # Raising at once would close the connection, and the next handshake could make the next grant late too.
                if not await renew():
                    raise Late
        except WeirError as error:
            raise Late from error
        has_written = True

    extensions["trace"] = (lambda event, info: finish(trace(event, info))) if way.blocks else trace
    try:
        yield
    finally:
        extensions.pop("trace", None)
        if own is not None:
            extensions["trace"] = own
