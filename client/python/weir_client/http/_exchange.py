"""One request and its tries: ask, send, and for an error read the verdict."""

import math
import random
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from .. import _native
from .._base import BaseClient, BaseGrant
from .._limits import SECONDS_MAX
from .._names import integer_of
from .._outcome import Outcome, is_cancellation, is_shortage
from .._slot import Ask, current_slot
from .._wait import Way, finish
from ..errors import DeadlinePassed, Rejected, WeirError
from ._body import Body
from ._context import Said, said
from ._library import mixed
from ._refusal import refusal

RETRIES_MAX = 3
"""How often a throttled call is sent again. A provider that still refuses it has a reason that Weir cannot see."""
PAUSE_S = 0.25
"""Before the first of these retries if the provider names no wait. It doubles, and up to half of it is left out."""
PAUSE_MAX_S = 600.0
"""A request without a timeout does not wait this long for a retry. It is the default timeout of the SDKs."""
WAIT_SHARE = 0.5
"""Of a request's timeout, what its waits may take by default. While demand is above a cap, every call waits as long as
it may, so without this share each would be sent, paid for and given up before its answer."""
SIGNED_WAIT_MAX_S = 240.0
"""The longest wait of a request with a signature for AWS, which lasts five minutes. The rest is for clocks' errors."""
WAIT_IGNORED_S = 0.05
"""A wait up to this long is not taken from the request's timeout: it is the time of one ask."""
READ_MIN_S = 0.001
"""What is left of a timeout at least. To a socket, zero means something else."""
HOLD_MAX_S = 5.0
"""How long a request keeps its connection while a late grant is replaced: as long as httpx trusts an idle one. Without
a bound, it could also wait for a slot whose holder waits for that connection."""
OWN_LABELS_MAX = 6
"""The most labels of a caller that leave room for `provider` and `generates` among the eight of a call."""

# Of the libraries' errors, those that come before any byte of the request has left.
_NOT_SENT = ("ConnectError", "ConnectTimeout", "PoolTimeout", "ProxyError", "UnsupportedProtocol")
_WRITES = ("http11.send_request_headers.started", "http2.send_request_headers.started")

GRANT = "weir_grant"
"""The extension of a provider's response that holds the name of its call's grant."""

Send = Callable[[Any], Any]
"""Sends a request, and returns its response in the caller's `Way`."""


class Late(Exception):
    """Stops a request before its first byte. Its cause, if any, is why the call has got no new grant."""


@dataclass(frozen=True, slots=True)
class Gate:
    """What the requests of one client share."""

    client: BaseClient
    target: str
    provider: str | None
    said: Said
    library: Any

    async def handle(self, way: Way, request: Any, send: Send) -> Any:
        return await Exchange(self, way, request).carry_out(send)


class Exchange:
    """Made in the caller's context. Times are seconds."""

    def __init__(self, gate: Gate, way: Way, request: Any) -> None:
        self._gate, self._way, self._request = gate, way, request
        self._began = self._sent_at = time.monotonic()
        self._timeouts = request.extensions.get("timeout")
        self._timeout: float | None = self._timeouts.get("read") if self._timeouts else None
        self._is_repeatable = isinstance(request.stream, gate.library.ByteStream)
        self._throttled: Any = None
        self._late: BaseGrant | WeirError | None = None
        self._has_asked_anew = False
        self._slot = current_slot()
        self._retries = 0 if self._slot is None else self._slot.throttles
        own = gate.said if (inner := said.get()) is None else inner.over(gate.said)
        timeout = math.inf if self._timeout is None else self._timeout
        self._wait_max = timeout * WAIT_SHARE if own.max_wait is None else min(own.max_wait, timeout)
        is_signed = request.headers.get("authorization", "").startswith("AWS4-")
        self._signed_until = self._began + SIGNED_WAIT_MAX_S if is_signed else math.inf
        self._ask = self._estimate(own)

    def _estimate(self, own: Said) -> Ask:
        gate, request = self._gate, self._request
        tenant, priority, own_labels, own_cost, own_max, _ = own
        url, body = request.url, request.read() if self._is_repeatable else _outline_of_form(request)
        host = url.netloc.decode("ascii")
        found = _native.estimate(host, url.raw_path, body, gate.provider, request.method)
        labels, cost, cost_max, singly, self._answers = found
        # A caller's own cost says that the request uses something.
        if own_cost is not None or own_max is not None or len(own_labels or ()) > OWN_LABELS_MAX:
            labels.pop("generates", None)
        if own_labels:
            labels.update(own_labels)
        self._is_estimated = own_cost is None
        if own_cost is None and own_max is None:
            return Ask(gate.target, tenant, priority, labels, cost, cost_max, singly)
        least, most = (it(request) if callable(it) else it for it in (own_cost, own_max))
        if own_cost is not None:
            return Ask(gate.target, tenant, priority, labels, least or {}, most, singly)
        if not isinstance(most, Mapping):
            # For the ask to refuse.
            return Ask(gate.target, tenant, priority, labels, cost, most, singly)
        for dimension, units in most.items():
            if (bound := integer_of(units)) is not None:
                cost[dimension] = max(min(cost.get(dimension, 0), bound), 0)
        return Ask(gate.target, tenant, priority, labels, cost, {**cost_max, **most}, singly)

    async def carry_out(self, send: Send) -> Any:
        """Asks for a grant for each try. Returns the provider's response, or Weir's refusal."""
        while True:
            try:
                grant = await self._admit()
            except WeirError as error:
                if (pause := self._pause_for(error)) is None:
                    return self.refused(error)
                await self._pause(pause)
                continue
            try:
                response = await self._send_on(grant, send)
            except Late:
                continue
            body = follow(self._gate.library, grant, self._request, response, self._sent_at, self._answers)
            if response.status_code < 400:
                return response
            try:
                is_whole = body is None or await body.read_error(self._way, response)
                pause = self._pause_after(response, *await self._way.result(grant._guard.verdict()), is_whole=is_whole)
            except BaseException:
                await self._way.close(response)
                raise
            if pause is None:
                return response
            await self._pause(pause)

    async def _admit(self) -> BaseGrant:
        """After a grant that was late at the write, renews that, or raises the error of a renewal that has failed."""
        late, self._late = self._late, None
        if isinstance(late, WeirError):
            raise late
        if late is not None:
            if await self._renew(late, SECONDS_MAX):
                return late
            self._not_served()
        if self._slot is None:
            return await self._gate.client._grant(self._way, BaseGrant, self._ask.call(self._wait_left()))
        grant, is_timed = await self._slot.admit(self._way, self._gate.client, self._ask, self._wait_left())
        if not grant.is_current():
            # It came from another thread or task.
            grant._guard = await self._way.result(grant._guard.renew())
        if not is_timed:
            # The wait so far was the engine's, which has timeouts of its own.
            self._began = time.monotonic()
        return grant

    async def _pause(self, seconds: float) -> None:
        await (self._way.sleep(seconds) if self._slot is None else self._slot.pause(self._way, self._ask, seconds))

    def _wait_left(self) -> float | None:
        """How much longer a try may take to go out. `None` if nothing bounds that."""
        left = min(self._began + self._wait_max, self._signed_until) - time.monotonic()
        return None if left == math.inf else max(left, READ_MIN_S)

    def _pause_for(self, error: WeirError) -> float | None:
        """How long to wait before asking again, if only the reservations of running calls have kept the call out."""
        if not isinstance(error, Rejected) or error.ask_again_in is None:
            return None
        pause, left = error.ask_again_in, self._wait_left()
        return pause if pause < (self._began + PAUSE_MAX_S - time.monotonic() if left is None else left) else None

    def refused(self, error: WeirError) -> Any:
        """The response to a call that was not admitted. Raises the library's timeout if the call waited too long."""
        if self._throttled is not None:
            return final(self._throttled)
        gate = self._gate
        if isinstance(error, DeadlinePassed) and error.field == "deadline":
            seconds = min(self._wait_max, self._signed_until - self._began)
            message = f"Weir did not admit the call to {gate.target} within the {seconds:g} s that it may wait"
            if self._timeout is not None:
                message += f" of the request's timeout of {self._timeout} s"
            raise gate.library.PoolTimeout(message, request=self._request) from error
        return refusal(gate.library, gate.target, error, is_estimated=self._is_estimated)

    def sending(self) -> None:
        """The headers of the response get the time that the wait has left."""
        self._sent_at = time.monotonic()
        if (waited := self._sent_at - self._began) > WAIT_IGNORED_S and self._timeout is not None:
            self._request.extensions["timeout"] = {**self._timeouts, "read": max(self._timeout - waited, READ_MIN_S)}

    async def _send_on(self, grant: BaseGrant, send: Send) -> Any:
        """The response. Raises `Late` if the grant was late at the write, and nothing was sent."""
        try:
            self.sending()
            with self._checking(grant):
                return await self._way.returned(send(self._request))
        except Late as late:
            if grant._guard.released:
                grant._ended()
                self._late = late.__cause__ if isinstance(late.__cause__, WeirError) else None
                self._not_served()
            else:
                self._late = grant
            raise
        except BaseException as error:
            if release_unanswered(self._gate.library, grant, error):
                self._not_served()
            raise
        finally:
            if self._timeout is not None:
                self._request.extensions["timeout"] = self._timeouts

    @contextmanager
    def _checking(self, grant: BaseGrant) -> Iterator[None]:
        """Checks a grant when its request is about to be written, by the `trace` extension of httpcore.

        Until then, a wait for the pool, a handshake or a busy event loop may have used up the reply window. An inner
        transport that is not built on httpcore ignores the extension, and sends on the check that came with the grant.
        """
        extensions, own, has_written = self._request.extensions, self._request.extensions.get("trace"), False

        async def trace(event: str, info: Any) -> None:
            nonlocal has_written
            # The caller's own trace still gets all events.
            if own is not None:
                await self._way.returned(own(event, info))
            # A proxy's tunnel comes before the call, and a redirect that an inner client follows comes after it.
            if event not in _WRITES or has_written or info["request"].method == b"CONNECT":
                return
            try:
                while not grant.is_current():
                    # In HTTP/2 only the write takes the stream's number, so nothing may come between, and the
                    # connection stays open. HTTP/1 would close it, and a handshake could make the next grant late too.
                    if event.startswith("http2") or not await self._renew(grant, HOLD_MAX_S):
                        raise Late
            except WeirError as error:
                raise Late from error
            has_written = True

        extensions["trace"] = (lambda event, info: finish(trace(event, info))) if self._way.blocks else trace
        try:
            yield
        finally:
            extensions.pop("trace", None)
            if own is not None:
                extensions["trace"] = own

    async def _renew(self, grant: BaseGrant, within: float) -> bool:
        """Replaces a grant that was late at the write. False if that takes too long."""
        renewal: _native.Operation[_native.Guard | None]
        # The time to connect is no wait.
        left, spare = self._wait_left(), max(min(self._began + self._wait_max - self._sent_at, HOLD_MAX_S), READ_MIN_S)
        if self._slot is not None and left is not None:
            # The first call of an engine's task has asked without the request's deadline.
            within = min(within, max(left, spare))
        if self._slot is not None or left != READ_MIN_S or self._has_asked_anew:
            renewal = grant._guard.renew_within(round(within * 1000))
        else:
            # The deadline has passed while the request was connecting. Only a new call can still ask.
            self._has_asked_anew = True
            grant._guard.release(Outcome("not_sent"), None)
            renewal = self._gate.client._rust.admit(self._ask.call(spare), None)
        if (guard := await self._way.result(renewal)) is not None:
            grant._guard = guard
            self.sending()
        return guard is not None

    def _not_served(self) -> None:
        if self._slot is not None:
            self._slot.not_served()

    def _pause_after(self, response: Any, verdict: str, retry_in: float, *, is_whole: bool) -> float | None:
        """How long to wait before the call joins the queue again. `None` if the caller gets this error."""
        if verdict in ("exhausted", "too_large"):
            final(response)
        if verdict != "throttled":
            return None
        self._not_served()
        if not (self._is_repeatable and is_whole):
            # An SDK may know how to send its upload again.
            return None
        # The queue alone would not do: in an outage, or on one worker's word, the cluster holds nothing.
        pause = retry_in or PAUSE_S * 2**self._retries * random.uniform(0.5, 1)
        self._retries += 1
        if self._retries <= RETRIES_MAX and self._slot is not None:
            self._slot.throttled(self._ask, pause)
        if self._retries > RETRIES_MAX or pause >= (self._wait_left() or PAUSE_MAX_S):
            final(response)
            return None
        self._throttled = response
        return pause


def release_unanswered(library: Any, grant: BaseGrant, error: BaseException) -> bool:
    """Releases the grant of a request that has got no response. True if the request was certainly not sent."""
    if not isinstance(error, tuple(getattr(library, name) for name in _NOT_SENT)):
        grant._give_up(has_timed_out=not is_cancellation(error))
        return False
    if isinstance(error, library.ConnectError | library.ConnectTimeout) and not is_shortage(error):
        grant.connection_failed()
    else:
        grant.not_sent()
    return True


def follow(library: Any, grant: BaseGrant, request: Any, response: Any, sent_at: float, answers: int) -> Body | None:
    """Hands the grant to the response's body. `None` if that was read before, and the grant is released.

    `sent_at` is monotonic, and `answers` is how many the request has asked for.
    """
    after, url, headers = time.monotonic() - sent_at, request.url, response.headers.raw
    scanner = _native.Response(response.status_code, headers, after, request.method, url.path, answers, url.host)
    response.extensions[GRANT] = grant.name
    if response.is_stream_consumed:
        scanner.feed(getattr(response, "_content", b""))
        grant._report(response.status_code, scanner, True)
        return None
    body: Body = mixed(Body, library.SyncByteStream, library.AsyncByteStream)(response, grant, scanner)
    response.stream = body
    return body


def final(response: Any) -> Any:
    """Keeps an SDK from sleeping and trying again."""
    response.headers["x-should-retry"] = "false"
    return response


def _outline_of_form(request: Any) -> bytes:
    """For the estimate, the request's multipart form without the files that httpx has yet to read. Otherwise empty."""
    parts = []
    for field in getattr(request.stream, "fields", None) or ():
        value = getattr(field, "value", None)
        header = f'--outline\r\nContent-Disposition: form-data; name="{field.name}"'
        header += "; filename=f" if value is None else ""
        content = value.encode(errors="replace") if isinstance(value, str) else value or b""
        parts.append(b"%s\r\n\r\n%s\r\n" % (header.encode(errors="replace"), content))
    return b"".join([*parts, b"--outline--"]) if parts else b""
