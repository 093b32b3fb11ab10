"""The gate that never asks: it sends one request on the grant of the block around it, and reports its response."""

import time
from dataclasses import dataclass
from typing import Any

from .. import _native
from .._base import BaseGrant, entered_grant
from .._outcome import is_cancellation, outcome_of_status
from .._wait import Way
from ..errors import Invalid
from ._exchange import Send, final, follow, release_unanswered
from ._refusal import refusal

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

    async def handle(self, way: Way, request: Any, send: Send) -> Any:
        """Takes the caller's grant. Without one that is unused, the result is the response that says so."""
        grant, own = entered_grant.get(), object()
        if grant is None:
            return refusal(self.library, request.url.host, Invalid(_NO_GRANT, field="grant"), is_estimated=False)
        # `setdefault` is atomic, so of two threads only one gets the grant.
        if grant._guard.released or grant.outcome is not None or vars(grant).setdefault("_sender", own) is not own:
            # After a failed request this is an SDK's retry, which a new grant may get through.
            is_retry = grant.outcome is not None and grant.outcome.kind != "ok"
            error = Invalid(_USED, field="grant", retryable=is_retry)
            return refusal(self.library, grant._target, error, is_estimated=False)
        return await self._send_on(grant, way, request, send)

    async def _send_on(self, grant: BaseGrant, way: Way, request: Any, send: Send) -> Any:
        url, content = request.url, request.read() if isinstance(request.stream, self.library.ByteStream) else b""
        *_, answers = _native.estimate(url.netloc.decode("ascii"), url.raw_path, content, None, request.method)
        sent_at = time.monotonic()
        try:
            response = await way.returned(send(request))
        except BaseException as error:
            if is_cancellation(error):
                grant._is_left = True
            else:
                release_unanswered(self.library, grant, error)
            raise
        body = follow(self.library, grant, request, response, sent_at, answers)
        if response.status_code < 400:
            if body is not None and not grant._guard.released:
                body.end_with_block(grant)
            return response
        try:
            if body is not None:
                await body.read_error(way, response)
        except BaseException:
            await way.close(response)
            raise
        # This tells engines how long to pause.
        grant.outcome = outcome_of_status(response.status_code, response.headers)
        # An SDK's retry would be refused, and that refusal would hide this error.
        return final(response)
