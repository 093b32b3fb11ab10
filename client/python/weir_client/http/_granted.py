"""The transports that never ask: they send one request on the grant of the block around it, and report its response."""

import time
from dataclasses import dataclass
from typing import Any

from .. import _native
from .._base import BaseGrant, entered_grant
from .._outcome import is_cancellation, outcome_of_status
from ..errors import Invalid
from ._body import Body
from ._exchange import final, follow, release_unanswered
from ._refusal import refusal
from ._transport import AsyncWrapper, Wrapper

_NO_GRANT = (
    "a granted client needs a grant: send from a gated activity, task or step, or inside `with client.admit(...)`, in "
    "the same process, and in a thread that has a copy of that context. To ask for each request, use http.client"
)
_USED = (
    "a grant permits one request, and is used or released: give each request an activity, task, step or grant of its "
    "own, and give an SDK max_retries=0"
)


@dataclass(frozen=True, slots=True)
class Granted:
    """What the requests of one client share."""

    library: Any
    body: type[Body]


class _Send:
    """One request on its grant: all that is the same for threads and for asyncio."""

    def __init__(self, gate: Granted, grant: BaseGrant, request: Any) -> None:
        self._gate, self._grant, self._request = gate, grant, request
        url, body = request.url, request.read() if isinstance(request.stream, gate.library.ByteStream) else b""
        *_, self._answers = _native.estimate(url.netloc.decode("ascii"), url.raw_path, body, None, request.method)
        self._sent_at = time.monotonic()

    @classmethod
    def or_refusal(cls, gate: Granted, request: Any) -> Any:
        """Takes the caller's grant. Without one that is unused, the result is the response that says so."""
        grant, own = entered_grant.get(), object()
        if grant is None:
            return refusal(gate.library, request.url.host, Invalid(_NO_GRANT, field="grant"), is_estimated=False)
        # `setdefault` is atomic, so of two threads only one gets the grant.
        if grant._guard.released or grant.outcome is not None or vars(grant).setdefault("_sender", own) is not own:
            # After a failed request this is an SDK's retry, which a new grant may get through.
            is_retry = grant.outcome is not None and grant.outcome.kind != "ok"
            error = Invalid(_USED, field="grant", retryable=is_retry)
            return refusal(gate.library, grant._target, error, is_estimated=False)
        return cls(gate, grant, request)

    def failed(self, error: BaseException) -> None:
        """No response came."""
        if is_cancellation(error):
            self._grant._is_left = True
        else:
            release_unanswered(self._gate.library, self._grant, error)

    def answered(self, response: Any) -> Body | None:
        """Hands the grant to the response's body. `None` if that was read before, and the grant is released."""
        body = follow(self._gate.body, self._grant, self._request, response, self._sent_at, self._answers)
        if body is not None and response.status_code < 400 and not self._grant._guard.released:
            body.end_with_block(self._grant)
        return body

    def refused(self, response: Any, body: Body | None) -> Any:
        """The provider's error, once it is read. Tells engines how long to pause, and `failover` the cause."""
        self._grant.outcome = outcome_of_status(response.status_code, response.headers)
        self._grant._error = response.text if body is None else body.error_text(self._gate.library, response)
        # An SDK's retry would be refused, and that refusal would hide this error.
        return final(response)


class GrantedTransport(Wrapper):
    """Sends each request on the grant of its caller's block."""

    def __init__(self, gate: Granted, inner: Any) -> None:
        self._gate, self._inner = gate, inner

    def handle_request(self, request: Any) -> Any:
        if not isinstance(send := _Send.or_refusal(self._gate, request), _Send):
            return send
        try:
            response = self._inner.handle_request(request)
        except BaseException as error:
            send.failed(error)
            raise
        body = send.answered(response)
        if response.status_code < 400:
            return response
        try:
            if body is not None:
                body.read_error(response)
        except BaseException:
            response.close()
            raise
        return send.refused(response, body)


class AsyncGrantedTransport(AsyncWrapper):
    """As `GrantedTransport`."""

    def __init__(self, gate: Granted, inner: Any) -> None:
        self._gate, self._inner = gate, inner

    async def handle_async_request(self, request: Any) -> Any:
        if not isinstance(send := _Send.or_refusal(self._gate, request), _Send):
            return send
        try:
            response = await self._inner.handle_async_request(request)
        except BaseException as error:
            send.failed(error)
            raise
        body = send.answered(response)
        if response.status_code < 400:
            return response
        try:
            if body is not None:
                await body.read_error_async(response)
        except BaseException:
            await response.aclose()
            raise
        return send.refused(response, body)
