"""Grants that have become late when their request is about to be written."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from llm import CHAT
from scripted_provider import ANSWER, Provider
from servers import Cluster, eventually
from test_http import Way, two_ways, way

from weir_client import Deferral
from weir_client._base import BaseGrant
from weir_client._slot import Ask, Slot
from weir_client.http import _exchange

__all__ = ["way"]

ONE = {"requests": 1}
BATCH = {"batch": 1}
GRANTS: list[BaseGrant] = []
"""Those on which a request was begun."""


@pytest.fixture(autouse=True)
def noting_grants(monkeypatch: pytest.MonkeyPatch) -> None:
    send_on = _exchange.Exchange._send_on

    def noting(exchange: Any, grant: BaseGrant, send: Any) -> Any:
        GRANTS.append(grant)
        return send_on(exchange, grant, send)

    GRANTS.clear()
    monkeypatch.setattr(_exchange.Exchange, "_send_on", noting)


def stall() -> None:
    """No fixed time would do, since the reply window grows with the time of the answers."""
    eventually(lambda: not GRANTS[-1].is_current(), "the reply window ends")


def stalling(way: Way, events: list[str], act: Callable[[], object] = stall) -> dict[str, Any]:
    """A request whose own trace notes all events, and acts once the first connection is made."""

    def trace(event: str, _: object) -> None:
        events.append(event)
        if event == "connection.connect_tcp.complete" and events.count(event) == 1:
            act()

    async def trace_async(event: str, info: object) -> None:
        trace(event, info)

    return {"json": CHAT, "extensions": {"trace": trace_async if way.asynchronous else trace}}


def counts(weir: Cluster, target: str) -> tuple[int, int]:
    """The grants that were used, and those that were replaced."""
    [it] = weir.ctl("target", target)["priorities"]
    return it["admitted"] - it["late"], it["late"]


async def test_a_late_grant_is_replaced_on_the_same_connection(way: Way, weir: Cluster, provider: Provider) -> None:
    target, events = weir.target(ONE, priorities=BATCH), list[str]()
    response = await way.post(target=target, cost=ONE, content=stalling(way, events))
    assert (response.json(), len(provider.requests), events.count("connection.connect_tcp.complete")) == (ANSWER, 1, 1)
    used, replaced = counts(weir, target)
    assert (used, replaced > 0) == (1, True)


@two_ways
async def test_the_time_to_connect_is_no_wait(way: Way, weir: Cluster, provider: Provider) -> None:
    target = weir.target(ONE, priorities=BATCH)
    content = stalling(way, [], lambda: time.sleep(2.1))
    assert (await way.post(target=target, cost=ONE, max_wait=2, content=content)).json() == ANSWER
    assert len(provider.requests) == 1


@two_ways
async def test_a_late_call_that_gets_no_new_grant_is_not_sent(way: Way, weir: Cluster, provider: Provider) -> None:
    target = weir.target(ONE, priorities=BATCH)

    def lower_cap() -> None:
        weir.target({"requests": 0}, name=target, priorities=BATCH)
        stall()

    response = await way.post(target=target, cost=ONE, content=stalling(way, [], lower_cap))
    assert (response.status_code, response.json()["error"]["code"], provider.requests) == (429, "weir_never_fits", [])


@two_ways
async def test_a_call_that_has_to_wait_again_gives_up_its_connection(
    way: Way, weir: Cluster, provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_exchange, "HOLD_MAX_S", 0.05)
    target, events = weir.target({"requests": 10}, priorities=BATCH), list[str]()

    def make_it_wait() -> None:
        stall()
        grant = weir.ctl("admit", target, "--cost", "requests=1")["grant"]
        weir.ctl("release", target, grant, "--outcome", "throttled", "--retry-after", "2s")

    assert (await way.post(target=target, cost=ONE, content=stalling(way, events, make_it_wait))).json() == ANSWER
    assert (len(provider.requests), events.count("connection.connect_tcp.complete") > 1) == (1, True)


@pytest.mark.parametrize("way", ["httpx-threads"], indirect=True)
async def test_a_late_request_leaves_a_shared_connection_before_it_waits(way: Way, weir: Cluster) -> None:
    target, stopped = weir.target(ONE, priorities=BATCH), list[bool]()

    def over_http2(request: Any) -> Any:
        if not stopped:
            stall()
        stopped.append(True)
        request.extensions["trace"]("http2.send_request_headers.started", {"request": request})
        stopped[-1] = False
        return way.library.Response(200)

    response = await way.post(target=target, cost=ONE, transport=way.library.MockTransport(over_http2))
    assert (response.status_code, stopped[0], stopped[-1], counts(weir, target)[0]) == (200, True, False, 1)


class Staying(Slot):
    """Asks first without a deadline, as the engines do, and never leaves."""

    async def _admit_or_leave(self, way: Any, client: Any, ask: Ask) -> Any:
        answer = await client._try_admit(way, BaseGrant, ask.call(), None, 0 if GRANTS else 10)
        return None if isinstance(answer, Deferral) else answer

    def _leave_if_long(self, ask: Ask, pause: float) -> None:
        pass


@two_ways
async def test_a_task_whose_grant_is_late_waits_no_longer_than_its_request_may(way: Way, weir: Cluster) -> None:
    target = weir.target({"requests": 10}, priorities=BATCH)

    def over_http2(request: Any) -> Any:
        if len(GRANTS) == 1:
            stall()
            grant = weir.ctl("admit", target, "--cost", "requests=1")["grant"]
            weir.ctl("release", target, grant, "--outcome", "throttled", "--retry-after", "40s")
        return request.extensions["trace"]("http2.send_request_headers.started", {"request": request})

    with Staying().running(), suppress(way.library.PoolTimeout):
        response = await way.post(target=target, cost=ONE, max_wait=1, transport=way.library.MockTransport(over_http2))
        assert response.headers["x-weir-reason"] == "deadline"
    assert len(GRANTS) == 1
