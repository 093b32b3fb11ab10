"""Asking, waiting and releasing, as the cluster counts them."""

import asyncio
import logging
import pickle
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from datetime import timedelta

import pytest
from servers import Cluster, eventually, free_port

from weir_client import (
    Call,
    Client,
    Deferral,
    Grant,
    Invalid,
    Outcome,
    Rejected,
    Throttled,
    Transport,
    Unavailable,
    sync,
)

ONE = {"requests": 1}


@pytest.fixture
def client(weir: Cluster) -> Client:
    return Client(weir.seeds, mode="closed")


async def granted(client: Client, call: Call) -> Grant:
    grant = await client.try_admit(call, wait=10)
    assert isinstance(grant, Grant)
    return grant


async def in_queue(client: Client, call: Call, ticket: str | None = None) -> Deferral:
    deferral = await client.try_admit(call, ticket, wait=2)
    assert isinstance(deferral, Deferral)
    assert deferral.origin == "cluster"
    return deferral


@pytest.mark.parametrize("transport", ["session", "unary"])
async def test_the_first_release_replaces_the_estimate(weir: Cluster, call: Call, transport: Transport) -> None:
    async with Client(weir.seeds, transport=transport) as client, client.admit(call) as grant:
        assert (grant.charged, grant.ungated) == (call.cost, False)
        grant.settle(tokens=123)
        grant.not_sent()
    assert weir.used(call.target) == {"requests": 1, "tokens": 123}
    assert grant.outcome == Outcome("ok")
    assert not grant.is_current()
    assert asdict(client.stats()).items() >= {"admitted": 1, "releases_pending": 0}.items()


@pytest.mark.parametrize(
    ("error", "tokens", "held"),
    [
        (KeyError(), 800, False),
        (asyncio.CancelledError(), 800, False),
        (ConnectionRefusedError(), 0, False),
        (Throttled(50), 800, True),
    ],
)
async def test_an_exception_releases_by_what_it_says(
    weir: Cluster, client: Client, call: Call, error: BaseException, tokens: int, held: bool
) -> None:
    with pytest.raises(type(error)):
        async with client, client.admit(call):
            raise error
    target = weir.ctl("target", call.target)
    assert (weir.used(call.target)["tokens"], target["held_for_us"] > 0, target["grants"]) == (tokens, held, 0)


async def test_a_retry_after_holds_the_very_next_ask(weir: Cluster, call: Call) -> None:
    client = Client(weir.seeds, classify=lambda _: Outcome("throttled", 50))
    with pytest.raises(KeyError):
        async with client.admit(call):
            raise KeyError
    assert 40 < (await in_queue(client, replace(call, id="small", cost=ONE))).earliest_in < 51


async def test_a_ticket_keeps_the_place_for_another_client(weir: Cluster, client: Client, call: Call) -> None:
    (await granted(client, call)).settle()
    second, third = replace(call, id="second"), replace(call, id="third")
    stored = pickle.loads(pickle.dumps(await in_queue(client, second)))
    behind = await in_queue(client, third)
    back = await in_queue(Client(weir.seeds), second, stored.ticket)
    assert (back.place, behind.place, back.limit) == (0, 1, "tokens")
    assert await client.cancel(second, str(back.ticket)) == "place_dropped"
    assert weir.count(call.target, "waiting") == 1


async def test_cancelling_the_task_gives_up_its_place(weir: Cluster, client: Client, call: Call) -> None:
    (await granted(client, call)).settle()
    task = asyncio.ensure_future(client.admit(replace(call, id="next")).__aenter__())
    await asyncio.to_thread(eventually, lambda: weir.count(call.target, "waiting"), "in the queue")
    task.cancel()
    await asyncio.wait([task])
    await client.flush()
    assert weir.count(call.target, "waiting") == 0


async def test_a_turn_is_woken_when_room_is_returned(client: Client, call: Call) -> None:
    first = await granted(client, call)
    turn = client.turn(replace(call, id="next"))
    while isinstance(answer := await turn.try_admit(), Deferral) and answer.origin != "cluster":
        await turn.near()
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(turn.near(), 0.05)
    first.not_sent()
    while isinstance(answer, Deferral):
        await asyncio.wait_for(turn.near(), 10)
        answer = await turn.try_admit()
    assert client.stats().woken > 0


async def test_short_deferrals_are_waited_for_in_place(client: Client, call: Call) -> None:
    first = await granted(client, call)
    begun = time.monotonic()
    first.release(Outcome("throttled", 1))
    await granted(client, replace(call, id="small", cost=ONE))
    assert time.monotonic() - begun > 0.99


async def test_a_deadline_that_cannot_be_met_names_the_earliest_start(client: Client, call: Call) -> None:
    (await granted(client, call)).settle()
    with pytest.raises(Rejected) as raised:
        await granted(client, replace(call, id="next", deadline=timedelta(seconds=10)))
    assert (raised.value.reason, raised.value.field) == ("deadline", "deadline")
    assert 10 < (raised.value.retry_in or 0) < 62


async def test_a_grant_is_extended_here_and_released_elsewhere(weir: Cluster, client: Client, call: Call) -> None:
    async with client, client.admit(call) as grant:
        assert (await grant.extend() or 0) > 60
        name = grant.detach()
    assert name
    assert await grant.extend() is None
    assert sync.Client(weir.seeds, try_timeout=5).release(call.target, name, actual={"tokens": 7}) == "applied"
    assert await client.release(call.target, name) == "already"
    assert weir.used(call.target)["tokens"] == 7


def test_threads_have_the_same_operations(weir: Cluster, call: Call) -> None:
    with sync.Client(weir.seeds, try_timeout=5, answer_within=5) as client, client.admit(call) as first:
        assert client.priorities(call.target) == ["interactive", "batch"]
        first.renew()
        assert first.extend()
        deferral = client.try_admit(replace(call, id="second"))
        assert isinstance(deferral, Deferral)
        assert client.cancel(replace(call, id="second"), deferral.ticket) == "place_dropped"
        turn = client.turn(replace(call, id="third"))
        while isinstance(answer := turn.try_admit(), Deferral):
            first.not_sent()
            turn.near()
        answer.settle(tokens=5)
    assert weir.used(call.target) == {"requests": 1, "tokens": 5}


async def test_a_grant_that_waited_for_a_blocked_event_loop_is_not_used(weir: Cluster, call: Call) -> None:
    # The block is also longer than `ungated_after`, and must not pass for an outage.
    client, began = Client(weir.seeds, ungated_after=1), time.monotonic()
    (await granted(client, replace(call, id="connect"))).not_sent()
    await client.flush()
    late = client.stats().late_answers
    # The reply window grows with the time that the answers so far have taken.
    longer_than_window = 2 + 2 * (time.monotonic() - began)

    def block() -> None:
        weir.thaw(1)
        eventually(lambda: weir.used(call.target) == call.cost, "the grant is made")
        time.sleep(longer_than_window)

    # Otherwise the answer could come before the task first waits for it, and so before the block.
    weir.freeze(1)
    asyncio.get_running_loop().call_soon(block)
    async with client.admit(call) as grant:
        assert not grant.ungated
    assert client.stats().late_answers > late
    assert weir.used(call.target) == call.cost


async def test_a_renewed_grant_is_charged_once(weir: Cluster, client: Client, call: Call) -> None:
    async with client, client.admit(call) as grant:
        eventually(lambda: not grant.is_current(), "the reply window ends")
        asks = client.stats().asks
        await grant.renew()
        assert client.stats().asks > asks
        grant.settle(tokens=5)
    assert weir.used(call.target) == {"requests": 1, "tokens": 5}
    with pytest.raises(Invalid, match="grant has ended"):
        await grant.renew()


async def test_a_block_during_the_first_asks_is_no_outage(weir: Cluster) -> None:
    client, target = Client(weir.seeds, ungated_after=1), weir.target({"requests": 1000})
    grants = asyncio.gather(*(granted(client, Call(target, priority="batch", cost=ONE)) for _ in range(20)))
    asyncio.get_running_loop().call_soon(time.sleep, 2)
    assert [grant for grant in await grants if grant.ungated] == []


def test_event_loops_and_threads_together_keep_the_cap(weir: Cluster, client: Client) -> None:
    target = weir.target({"requests": 40}, "1s")
    blocking = sync.Client(weir.seeds, mode="closed")
    starts: list[float] = []

    async def task() -> None:
        async with client.admit(target, priority="batch", cost=ONE) as grant:
            # The cap holds for starts within the reply window, which a stall here would miss.
            while (at := time.monotonic()) and not grant.is_current():
                await grant.renew()
            starts.append(at)

    async def loop() -> None:
        await asyncio.gather(*(task() for _ in range(50)))

    def thread() -> None:
        with blocking.admit(target, priority="batch", cost=ONE) as grant:
            while (at := time.monotonic()) and not grant.is_current():
                grant.renew()
            starts.append(at)

    with ThreadPoolExecutor(22) as pool:
        for done in [pool.submit(asyncio.run, loop()) for _ in range(2)] + [pool.submit(thread) for _ in range(20)]:
            done.result()
    starts.sort()
    assert len(starts) == 120
    assert min(last - first for first, last in zip(starts, starts[40:], strict=False)) >= 1


async def test_calls_are_charged_once_across_a_failover(own_weir: Cluster) -> None:
    target = own_weir.target({"requests": 1000}, "10m")
    async with Client(own_weir.seeds, ungated_after=60) as client:
        for number in range(10):
            async with client.admit(target, priority="batch", cost=ONE):
                if number == 4:
                    own_weir.kill(own_weir.leader())
    assert own_weir.used(target) == {"requests": 10}


async def test_without_a_cluster_the_mode_decides(call: Call, caplog: pytest.LogCaptureFixture) -> None:
    nowhere = f"127.0.0.1:{free_port()}"
    deferral = await Client([nowhere]).try_admit(call)
    assert isinstance(deferral, Deferral)
    assert deferral.origin == "no_answer"

    async with Client([nowhere], ungated_after=0.1).admit(call) as grant:
        assert grant.ungated
    eventually(lambda: ("weir_client", logging.WARNING) in [it[:2] for it in caplog.record_tuples], "a warning")

    with pytest.raises(Unavailable, match=nowhere) as raised:
        await granted(Client([nowhere], mode="closed", ungated_after=0.1), call)
    assert (raised.value.retryable, raised.value.may_have_happened) == (True, False)
