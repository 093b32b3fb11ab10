"""The parts of clients and grants that never wait, and so are the same for asyncio and for threads."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextvars import ContextVar, Token
from dataclasses import replace
from datetime import timedelta
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from . import _native, _process
from ._answers import Deferral, Receipt, Settlement, Stats
from ._call import Call
from ._common import SENDS_MAX
from ._limits import SHORTAGE_PAUSE_S, SHORTAGE_WAIT_S
from ._money import price_of
from ._names import expect
from ._outcome import Outcome, error_answer_of, error_body_of, is_unanswered, outcome_of, outcome_of_status
from ._quota import Remaining
from ._reading import is_read, split
from ._response import Events, Verdict, bytes_of_body, is_of_boto, response_of, status_of, stream_to_follow, tier_of
from ._trace import AskSpan, current_span
from ._upstream import has_other
from ._use import Use, sendable, use_of, warn
from ._wait import Way
from .errors import Unavailable, WeirError

if TYPE_CHECKING:
    from typing_extensions import Self

Mode = Literal["open", "local", "closed"]
"""What happens to calls in an outage: they go out, they go out within a local share, or they raise `Unavailable`."""

Transport = Literal["session", "unary"]
"""One stream per node for all callers, or one gRPC call per operation, which costs more and gets no wakes."""

G = TypeVar("G", bound="BaseGrant")

_log = logging.getLogger("weir_client")

OK = Outcome("ok")
FAILED = Outcome("failed")

entered_grant: ContextVar[BaseGrant | None] = ContextVar("weir_entered_grant", default=None)
"""The grant of the innermost block. Engines run a gated function in the block of its grant."""


def _served(
    target: str, outcome: Outcome, actual: object, service_tier: object, *, is_older: bool
) -> tuple[tuple[_native.Response, bool] | None, object]:
    """The response that a release stands for with whether it is whole, if it needs one, and the use beside it.

    `is_older` says that the cluster is known to be before feature level 5.
    """
    tier = tier_of(target, service_tier)
    kind = outcome.kind if isinstance(outcome, Outcome) else None
    if kind != "ok" and not (kind == "failed" and is_read(actual)):
        if tier is not None:
            warn(target, "service_tier concerns only a call that was served, so it is ignored")
        if outcome == Outcome("not_sent") and isinstance(actual, Mapping) and actual:
            warn(target, "a call that was not sent is refunded, so its use is ignored; release it as failed or ok")
        return None, actual
    reading = None
    if tier is not None or not is_older:
        reading, actual = split(target, actual)
    if reading is None and tier is None:
        return None, actual
    response = _native.Response(200, [], 0.0) if reading is None else reading.response()
    response.describe(tier, False)
    if kind == "failed":
        response.fail()
    return (response, reading is None or reading.is_whole), actual


class BaseClient:
    def __init__(
        self,
        seeds: Sequence[str],
        *,
        region: str | None = None,
        mode: Mode = "open",
        ungated_after: float | timedelta | None = None,
        local_share: float | None = None,
        try_timeout: float | timedelta | None = None,
        answer_within: float | timedelta | None = None,
        transport: Transport = "session",
        classify: Callable[[BaseException], Outcome] = outcome_of,
        ca: str | PathLike[str] | None = None,
        cert: str | PathLike[str] | None = None,
        key: str | PathLike[str] | None = None,
        token: str | None = None,
        prepaid: bool = False,
    ) -> None:
        """Checks the options. Starts and sends nothing, so a client can be made at import time.

        Args:
            seeds: 1 to 64 addresses of nodes, as `host:port`. The client learns the others from them.
            region: Where this process runs, as the nodes name it. A node there then starts most calls at once.
            mode: What happens to calls once the cluster has not answered for `ungated_after`.
            ungated_after: Until then calls are deferred. At most an hour; default 3 s, longer than an election.
            local_share: Each process's share of every cap in the mode `local`, 0.000001 to 1; default 0.01.
            try_timeout: Timeout of one send, 1 ms to 10 s; by default 1.2 s at a node that has been answering,
                250 ms in a search for one, and more where answers take longer.
            answer_within: How long one decision may take while answers are missing, 1 ms to 10 s; default 500 ms,
                and more where answers take longer.
            transport: How operations are sent.
            classify: Tells how a call ended from the exception that leaves its grant's `with` block.
            ca: Turns TLS on: the PEM file of the trusted authorities. All three files are reloaded when they change.
            cert: The PEM file of this client's certificate.
            key: The PEM file of its private key.
            token: Identifies this client in place of a certificate. Without `ca` it is sent only to loopback.
            prepaid: Frequent calls without an `id` start on grants that the client takes ahead for many calls. They
                then need no answer from the cluster, but have no place in the queue of their own.

        Raises:
            Invalid: An option is out of range, or names a file that cannot be used.
        """
        files = {"ca": ca, "cert": cert, "key": key}
        self._options: dict[str, object] = {
            "region": region,
            "mode": mode,
            "ungated_after": ungated_after,
            "local_share": local_share,
            "try_timeout": try_timeout,
            "answer_within": answer_within,
            "transport": transport,
            "token": token,
            "prepaid": prepaid,
            **files,
        }
        _native.check_options(seeds, self._options)
        # A worker may change its directory before its first call.
        self._options |= {name: Path(file).absolute() for name, file in files.items() if file is not None}
        expect("classify", classify, Callable, "a function")
        if local_share is not None and mode != "local":
            _log.warning('local_share has no effect in the mode %r; add mode="local"', mode)
        self._seeds = list(seeds)
        self._classify = classify
        self._prepaid = prepaid

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._seeds!r}, mode={self._options['mode']!r})"

    @property
    def _rust(self) -> _native.Client:
        return _process.client_of(self, self._seeds, self._options)

    def _start_prepaid(self, kind: type[G], call: Call | str, fields: dict[str, Any] | None = None) -> G | None:
        """Starts a call on a prepaid grant that is at hand. `None` leaves it to an ask, which also reports mistakes.

        A call within a sampled trace is left to that too, for its span.
        """
        try:
            guard = self._rust.start_prepaid(call, fields) if current_span() is None else None
        except _process.Shortage:
            return None
        return None if guard is None else kind(self, call if isinstance(call, str) else call.target, guard, None)

    async def _grant(self, way: Way, kind: type[G], call: Call) -> G:
        """Waits for the call's grant, and before that for the resources to start the Rust client."""
        if self._prepaid and (grant := self._start_prepaid(kind, call)) is not None:
            return grant
        with AskSpan(call) as span:
            while True:
                try:
                    rust = self._rust
                    break
                except _process.Shortage:
                    limit = call.deadline.total_seconds() if isinstance(call.deadline, timedelta) else call.deadline
                    longest = min(SHORTAGE_WAIT_S, limit) if isinstance(limit, int | float) else SHORTAGE_WAIT_S
                    if time.monotonic() - span.asked_at + SHORTAGE_PAUSE_S > longest:
                        raise
                await way.sleep(SHORTAGE_PAUSE_S)
            return kind(self, call.target, await way.result(rust.admit(call, span.traceparent)), span)

    async def _try_admit(
        self, way: Way, kind: type[G], call: Call, ticket: _native.Ticket | str | None, wait: float | timedelta
    ) -> G | Deferral:
        with AskSpan(call) as span:
            answer = await way.result(self._rust.try_admit(call, ticket, wait, span.traceparent))
            return kind._or_deferral(self, call, answer, span)

    async def _release(
        self, way: Way, target: str, grant: str, outcome: Outcome, actual: Use | None, service_tier: str | None
    ) -> Settlement:
        rust = self._rust
        expect("target", target, str, "a str")
        if is_read(actual) and not rust.bills_calls():
            # The form of the release depends on a feature level that may not be known yet.
            try:
                await way.result(rust.priorities(target))
            except Unavailable:
                raise
            except WeirError:
                # A refusal comes after the routes, which have the level. The release reports its own mistakes.
                pass
        served, rest = _served(target, outcome, actual, service_tier, is_older=not rust.bills_calls())
        if served is not None:
            return await way.result(rust.release_response(target, grant, *served, use_of(rust, target, rest)))
        return await way.result(rust.release(target, grant, sendable(target, outcome), use_of(rust, target, actual)))

    def stats(self) -> Stats:
        """The counters of this client in this process."""
        return self._rust.stats()


class BaseGrant:
    outcome: Outcome | None = None
    """How the call ended, once the grant is released. After `report`, by the status alone."""
    _end_stream: Callable[[BaseGrant], None] | None = None
    """Set once a stream of events was reported: releases the grant with what has arrived."""
    _is_reading = False
    _status = 0
    """That of the reported response, if there was one."""
    _entered: Token[BaseGrant | None] | None = None
    _sender: object = None
    """Set once a client of `http.granted_client` has taken the grant for its request."""
    _is_left = False
    """True once that request was cancelled before its response. Only the end of the block shows if a timeout did so."""

    def __init__(self, client: BaseClient, target: str, guard: _native.Guard, span: AskSpan | None) -> None:
        self._client = client
        self._target = target
        self._guard = guard
        self._asked_at = None if span is None else span.asked_at
        self._end_span = None if span is None else span.admitted(guard)

    @classmethod
    def _or_deferral(
        cls, client: BaseClient, call: Call, answer: _native.Guard | Deferral, span: AskSpan
    ) -> Self | Deferral:
        return span.deferred(answer) if isinstance(answer, Deferral) else cls(client, call.target, answer, span)

    def __repr__(self) -> str:
        return f"<Grant charged={self.charged} ungated={self.ungated} outcome={self.outcome}>"

    def __enter__(self) -> Self:
        if self._entered is None:
            self._entered = entered_grant.set(self)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            if self._end_stream is not None:
                # A stream that nobody has begun may be read after the block.
                if error is not None or self._is_reading:
                    self._end_stream(self)
            elif not self._guard.released:
                if self._is_left:
                    self._give_up(has_timed_out=isinstance(error, TimeoutError))
                elif error is None:
                    self.settle()
                else:
                    self._fail(error)
            if error is not None and self._sender is not None and self.outcome == OK:
                self._note_error_in_stream(error)
        except BaseException:
            self.release(FAILED)
            raise
        finally:
            self._leave()
            if self._end_span is not None:
                self._ended()

    def _leave(self) -> None:
        token, self._entered = self._entered, None
        # Not `suppress`, which would take a noticeable part of a prepaid call's time.
        try:
            if token is not None:
                entered_grant.reset(token)
        except ValueError:
            # A generator that was abandoned inside the block is closed in another context, which has nothing to undo.
            pass

    def _note_error_in_stream(self, error: BaseException) -> None:
        """The cluster has that error from the response. Retries and `failover` learn of it from the SDK's exception."""
        if body := error_body_of(error):
            self.outcome = FAILED
            self._status, _ = error_answer_of(error) or (self._status, None)
            self._note_error(body)

    def _note_error(self, body: str) -> None:
        # An error without a status of its own is judged by its words alone, as a 400 is.
        response = _native.Response(max(self._status, 400), [], 0.0)
        response.feed(bytes_of_body(self._target, body))
        self._guard.note_error(response)

    def _fail(self, error: BaseException) -> None:
        outcome = self._client._classify(error)
        # Only the response tells a call that the provider has turned down from one that it may have worked on, and an
        # unpaid bill from a rate limit. A caller's `Throttled` or `classify` that says something else wins over it.
        answer = error_answer_of(error)
        # The 529 of an unrouted call holds its target, which a response with that status would not.
        if answer and outcome == outcome_of_status(*answer) and (answer[0] != 529 or self.upstream is not None):
            status, headers = answer
            response = response_of(self._target, status, headers, None)
            response.feed(bytes_of_body(self._target, error_body_of(error)))
            self._report(status, response, True)
            self.outcome = outcome
        elif outcome == FAILED and self.upstream is not None and is_unanswered(error):
            self._give_up(has_timed_out=True)
        else:
            self.release(outcome)
            if outcome == FAILED:
                self._note_error(error_body_of(error))

    def _give_up(self, *, has_timed_out: bool) -> None:
        """Releases a call without an answer. Its upstream is not to blame if its caller has left."""
        # The response tells the node that nobody has seen the call's end, and lets the circuit breaker count a timeout.
        response = _native.Response(0, [], 0.0)
        if not has_timed_out:
            response.leave()
        self._report(0, response, False)

    @property
    def name(self) -> str | None:
        """The call as text, which any process can pass to `Client.release`. `None` if the call is prepaid.

        Keep it if the call starts a batch or other work that ends later.
        """
        return self._guard.name

    @property
    def upstream(self) -> str | None:
        """Where the call has to go: one of its `upstreams`, also in an outage. `None` if it lists none.

        It may change with `renew`. The grant's name has it too, so `Client.resume` tells it in any process.
        """
        return self._guard.upstream

    @property
    def charged(self) -> dict[str, int]:
        """Units charged per dimension: the cluster's estimate, or the upper bound for an ungated call."""
        return self._guard.charged

    @property
    def ungated(self) -> bool:
        """True if the call goes out in an outage, without a decision by the cluster."""
        return self._guard.ungated

    @property
    def prepaid(self) -> bool:
        """True if the call runs on a grant that the client has taken for many calls."""
        return self._guard.prepaid

    @property
    def would_hold(self) -> str | None:
        """The first limit with `enforce = false` that would have held the call, if there is one."""
        return self._guard.would_hold

    @property
    def remaining(self) -> tuple[Remaining, ...]:
        """For a call `with_remaining`: the four fullest of its caller's own limits, fullest first.

        Empty for an ungated call, and if a branch or a leader of version 1.0 has admitted it.
        """
        return tuple(Remaining(*it) for it in self._guard.remaining)

    def is_current(self) -> bool:
        """True if the call may still be sent, as it may when the grant is returned.

        If anything slow happens in between, check just before sending, or call `renew`. The cluster counts the call
        as sent at the last check.
        """
        return self._guard.is_current()

    def settle(self, /, **actual: object) -> None:
        """The call was served and used these units. Dimensions that are not given keep their estimate.

        It never raises over a value. Numbers of any type count, rounded up. With `None`, or anything else that cannot
        be a number of units, the estimate stays. A dimension that no limit counts is ignored. Each mistake is logged
        once for each target.
        """
        if is_read(actual) or not self._guard.settle_plain(actual):
            self.release(OK, actual)
            return
        self.outcome = OK
        if self._end_span is not None:
            self._ended()

    def not_sent(self) -> None:
        """The call was certainly not sent: its whole charge is refunded."""
        self.release(Outcome("not_sent"))

    def connection_failed(self) -> None:
        """As `not_sent`, for a call that could not connect. The circuit breaker of its upstream counts that."""
        self.release(Outcome("not_sent", connection_failed=True))

    def failover(self, call: Call) -> Call | None:
        """For the released grant of a routed `call`: the call to ask for at once, which also avoids this upstream.

        `None` unless the connection has failed, or the upstream has answered with 401 to 404, 408, 429, 5xx or an error
        about its billing, key, account, load or model. So it is after a timeout, a 504 or a 524, since the upstream may
        still serve and bill the call. It is also `None` if no other upstream is left, the call would avoid three, or
        its `deadline` has passed. The new call has the rest of that. An error with which the body of a success begins
        counts like the status that it stands for.
        """
        outcome, upstream, avoid = self.outcome, self.upstream, set(call.avoid or ())
        if outcome is None or upstream is None or not has_other(call, upstream) or len(avoid) + 1 >= SENDS_MAX:
            return None
        if not (outcome.kind == "throttled" or outcome.connection_failed or self._guard.fail_over):
            return None
        left = call.deadline.total_seconds() if isinstance(call.deadline, timedelta) else call.deadline
        if left is not None and self._asked_at is not None:
            left = float(left) - (time.monotonic() - self._asked_at)
        return replace(call, avoid={*avoid, upstream}, deadline=left) if left is None or left > 0 else None

    def release(self, outcome: Outcome, actual: Use | None = None, *, service_tier: str | None = None) -> None:
        """Ends the grant. Only the first release counts. It does not wait: delivery is retried in the background.

        `actual` is read as by `settle`. `service_tier` is the one that has served the call, on which prices can depend.

        Raises:
            Invalid: `outcome` is not an `Outcome` of a known kind.
        """
        if not self._guard.released:
            outcome = sendable(self._target, outcome)
            if actual is None and service_tier is None:
                self._guard.release(outcome, None)
            else:
                rust = self._client._rust
                # A client learns the feature level before its first admission.
                is_older = not rust.bills_calls() and rust.stats().admitted > 0
                served, rest = _served(self._target, outcome, actual, service_tier, is_older=is_older)
                used = use_of(rust, self._target, rest, self.charged)
                if served is None:
                    self._guard.release(outcome, used)
                else:
                    # A response stands for one request, but the caller's cost may have named more.
                    if (requests := self.charged.get("requests", 1)) != 1:
                        used.setdefault("requests", requests)
                    self._guard.release_response(*served, used)
            self.outcome = outcome
            self._ended()
        elif self.outcome is not None and isinstance(actual, Mapping) and actual:
            warn(self._target, "the grant was released before, so this use is ignored; give it with the first release")

    def report(
        self,
        status: int,
        headers: Mapping[str, Any] | Iterable[tuple[Any, Any]] | None = None,
        body: bytes | str | dict[str, Any] | list[Any] | None = None,
        *,
        partial: bool = False,
        headers_after: float | timedelta | None = None,
        actual: Use | None = None,
        service_tier: str | None = None,
        background: bool = False,
    ) -> None:
        """Ends the grant with the provider's response, from which the cluster learns outcome, use and limits.

        Only the headers about limits, the usage and the start of an error leave this process. Like `release`, it does
        not wait, and like `settle` it logs the values that it cannot use. `verdict` then tells what the response means.

        Args:
            status: The HTTP status, or 0 if the call was sent and no response came.
            headers: As any HTTP library has them.
            body: Without compression: JSON or server-sent events, or the parsed JSON. Or an answer of boto3, before
                its body is read. If that has a stream of events, the grant ends with the stream.
            partial: True if the body broke off. The call is then billed for what has arrived, as an estimate.
            headers_after: The time from sending to the headers, which a policy with `slow_after` needs.
            actual: Units that win over those in the body.
            service_tier: The one that has served the call, if the response does not say.
            background: True if the call has started work that ends later, and the response does not say so. It is
                booked at its estimate, which `Client.release` corrects within 48 hours.

        Raises:
            Invalid: `status` is not an HTTP status.
        """
        status = status_of(status)
        if self._guard.released or self._end_stream is not None:
            return
        used = None if actual is None else use_of(self._client._rust, self._target, actual, self.charged)
        key = stream_to_follow(self._target, body) if is_of_boto(body) and not partial else None
        response = response_of(self._target, status, headers, headers_after)
        response.feed(bytes_of_body(self._target, body if key is None else None))
        response.describe(tier_of(self._target, service_tier), bool(background))
        if key is None or not isinstance(body, dict):
            self._report(status, response, not partial, used)
            return
        self.outcome, self._end_stream = OK, lambda grant: grant._report(status, response, False, used)
        begin, end = lambda: setattr(self, "_is_reading", True), lambda it: self._report(status, response, it, used)
        body[key] = Events(body[key], response, begin, end)

    async def _receipt(self, way: Way) -> Receipt:
        if self._end_stream is not None:
            self._end_stream(self)
        pico_usd, estimated, ignored = await way.result(self._guard.receipt())
        return Receipt(price_of(pico_usd), estimated, tuple(ignored))

    async def _verdict(self, way: Way) -> Verdict:
        is_streaming = self._end_stream is not None and not self._guard.released
        return Verdict("ok", 0.0) if is_streaming else Verdict(*await way.result(self._guard.verdict()))

    def _report(self, status: int, response: _native.Response, ended: bool, used: dict[str, int] | None = None) -> None:
        if not self._guard.released:
            self._guard.release_response(response, ended, used)
            self._status = status
            self.outcome = OK if 0 < status < 400 else outcome_of_status(status, None)
            self._ended()

    def detach(self) -> str | None:
        """Gives up the grant for its name, which any process can pass to `Client.resume` or `Client.release`.

        If none does, the estimate stays and the call's slots are freed after their TTL.
        `None` if the grant has ended or the call is ungated. So it is for a prepaid call, which then ends at its
        estimate: give calls that are to be detached an `id`.
        """
        name = self._guard.detach()
        self._ended()
        return name

    def _ended(self) -> None:
        end_span, self._end_span = self._end_span, None
        if end_span is not None:
            end_span()
