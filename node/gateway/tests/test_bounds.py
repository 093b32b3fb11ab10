"""Each bound of the gateway holds, its refusal is quick, and other calls are still served."""

import gzip
import os
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import zstandard

from answers import EVENTS, Reply, event
from caller import BROKEN, PATIENCE_S, Answer, Call, Request, ask, refused
from rig import Rig, unique
from servers import eventually

KIB, MIB = 1 << 10, 1 << 20
# Far more than the sockets between the mock and a caller can hold.
FLOOD = Reply([event({"choices": [{"index": 0, "delta": {"content": "x" * 60_000}}]})] * 2000, 200, EVENTS)


def of_size(size: int, model: str = "chat") -> Request:
    request = ask(model=model)
    return request.with_body(request.body.ljust(size))


def fill(rig: Rig, request_of: Callable[[int], Request], calls_max: int) -> tuple[list[Call], Answer]:
    """The calls that were let into the queue, and the first refusal."""
    calls: list[Call] = []
    while (call := rig.queue(request_of(len(calls)))).is_silent():
        calls.append(call)
        assert len(calls) <= calls_max
    return calls, call.answer()


def test_a_body_is_bounded_however_it_is_sent(rig: Rig) -> None:
    rig.use_own_gateway(limits={"body_max": 64 * KIB})
    fits, large = of_size(64 * KIB), of_size(64 * KIB + 1)
    refused(rig.connect(rig.signed(large).head()).answer(), 413)
    unfinished = large.with_body(b"%x\r\n%s\r\n" % (len(large.body), large.body))
    refused(rig.send(unfinished.plus({"transfer-encoding": "chunked"})), 413)
    for encoding, compress in (("gzip", gzip.compress), ("zstd", zstandard.compress)):
        refused(rig.send(large.with_body(compress(large.body)).plus({"content-encoding": encoding})), 413)
        rig.served(fits.with_body(compress(fits.body)).plus({"content-encoding": encoding}))
    rig.served(fits)
    assert [it.body for it in rig.mock.received] == [fits.body] * 3


def test_the_default_bounds_of_a_request(rig: Rig) -> None:
    refused(rig.connect(rig.signed(ask().plus({"content-length": str(32 * MIB + 1)})).head()).answer(), 413)
    for headers in ({"x-large": "x" * MIB}, {f"x-{at}": "x" for at in range(2000)}):
        with suppress(ConnectionError):
            assert rig.send(ask().plus(headers)).status == 431
    refused(rig.send(ask(model="own-" + "x" * 10_000)), 400)
    assert rig.send(ask().plus({"x-weir-tenant": "t-" + "x" * 10_000})).status in (400, 403)
    assert rig.mock.received == []
    deep = b'{"model":"chat","metadata":%s}' % (b"[" * 100_000 + b"]" * 100_000)
    rig.mock.script(Reply([b"{}"], 400))
    assert rig.send(ask().with_body(deep)).status == 400
    rig.mock.reset()
    rig.served(ask())


def test_a_stranger_is_refused_before_its_body_is_read(rig: Rig) -> None:
    refused(rig.connect(ask().plus({"content-length": str(MIB)}).head()).answer(), 401)


def test_the_bodies_of_one_tenant_and_of_all_are_bounded(rig: Rig) -> None:
    gateway = rig.use_own_gateway(limits={"body_max": 64 * KIB, "bodies_max": 512 * KIB})
    holder, request = rig.take_slot(), of_size(60 * KIB, "solo")
    own, refusal = fill(rig, lambda _: request, 128 // 60)
    refused(refusal, 429)
    others, refusal = fill(rig, lambda at: request.plus({"x-weir-tenant": f"{rig.tenant}-{at}"}), 512 // 60 - len(own))
    refused(refusal, 503)
    assert own
    assert len(others) >= 3
    holder.finish()
    assert {it.answer().status for it in own + others} == {200}
    gateway.expect_metric("body_bytes", 0)


def test_waiting_calls_are_bounded(rig: Rig) -> None:
    rig.use_own_gateway(limits={"waiting_max": 8})
    holder = rig.take_slot()
    calls, refusal = fill(rig, lambda at: ask(model="solo").plus({"x-weir-tenant": f"{rig.tenant}-{at}"}), 8)
    refused(refusal, 503)
    assert "retry-after" in refusal.headers
    holder.finish()
    assert {it.answer().status for it in calls} == {200}
    rig.served(ask())


def test_connections_are_bounded(rig: Rig) -> None:
    rig.use_own_gateway(limits={"connections_max": 16})
    calls: list[Call] = []
    while True:
        rig.mock.hold()
        call = rig.open(ask().plus({"x-weir-tenant": f"{rig.tenant}-{len(calls)}"}))
        eventually(lambda it=call: not it.is_silent() or len(rig.mock.received) > len(calls), "a decision", every=0.002)  # type: ignore[misc]
        if not call.is_silent():
            break
        calls.append(call)
        assert len(calls) <= 16
    with suppress(ConnectionError):
        assert call.answer().status == 503
    rig.mock.reset()
    assert {it.answer().status for it in calls} == {200}
    # These connections are idle now, and must not keep a new caller out for good.
    for it in calls:
        it.hang_up()
    eventually(lambda: rig.send(ask()).status == 200, "a call is served", PATIENCE_S, despite=(ConnectionError,))


def test_nobody_can_stay_silent_for_long(rig: Rig) -> None:
    times = dict.fromkeys(["head_timeout", "body_timeout", "upstream_silence"], "1s")
    rig.use_own_gateway(limits=times)
    request = rig.signed(ask())
    in_head, in_body = rig.connect(request.head()[:-9]), rig.connect(bytes(request)[:-9])
    unanswered, first = rig.hold(ask(model=unique("own")))
    stalled, second = rig.hold(ask("openai stream", unique("own")), after_steps=3)

    assert in_head.answer().status == 408
    refused(in_body.answer(), 408)
    refused(unanswered.answer(), 504)
    with pytest.raises(BROKEN):
        stalled.answer()
    eventually(lambda: first.is_abandoned and second.is_abandoned, "the upstream is closed", PATIENCE_S)
    assert len(rig.mock.received) == 2
    assert rig.weir.estimated(rig.tenant) > 0


def test_an_error_that_is_too_long_keeps_only_its_status(rig: Rig) -> None:
    rig.mock.script(Reply([b"x" * MIB] * 2, 400))
    answer = rig.send(ask(model=unique("own")))
    assert answer.status == 400
    assert "too long" in answer.json()["error"]["message"]


def test_a_caller_that_stops_reading_stops_its_upstream_and_is_cut_off(rig: Rig) -> None:
    gateway = rig.stop_streams_with_their_callers(limits={"reader_silence": "1s"})
    rig.mock.script(FLOOD)
    call = rig.open(ask("openai stream", unique("own")))
    call.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
    sent = rig.mock.exchange()
    eventually(lambda: sent.is_abandoned, "the upstream is closed", PATIENCE_S)
    assert sent.steps_sent < len(FLOOD.chunks) / 2
    with pytest.raises(BROKEN):
        call.answer()
    assert rig.weir.estimated(rig.tenant) > 0
    assert gateway.metric("broken_streams_total") == 1


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_bounds_hold_under_a_cap_on_memory(rig: Rig) -> None:
    # Offered: 1.8 GiB of bodies, 64 GiB in compressed ones, and 7 GiB of answers that nobody reads.
    cap, limits = 640 * MIB, {"bodies_max": 256 * MIB, "reader_silence": "5s"}
    gateway = rig.stop_streams_with_their_callers(before=["prlimit", f"--data={cap}"], limits=limits)
    holder = rig.take_slot()

    def status(request: Request) -> int | None:
        """None if the connection was closed while the body was still being sent."""
        with suppress(ConnectionError):
            return rig.send(request.plus({"x-weir-tenant": unique("t"), "x-weir-wait-ms": "3000"})).status
        return None

    spaces = b" " * (64 * MIB)
    bombs = [
        ask().with_body(gzip.compress(spaces) * 16).plus({"content-encoding": "gzip"}),
        ask().with_body(zstandard.compress(spaces) * 16).plus({"content-encoding": "zstd"}),
    ]
    with ThreadPoolExecutor(64) as pool:
        assert set(pool.map(status, [of_size(29 * MIB, "solo")] * 64)) - {None} <= {429, 503}
        assert set(pool.map(status, bombs * 32)) - {None} <= {413, 429, 503}
    holder.finish()

    endless_event = Reply([b"data: ", *[os.urandom(30_000).hex().encode()] * 2000], 200, EVENTS)
    rig.mock.reset()
    rig.mock.script(*[FLOOD, endless_event] * 32)
    for _ in range(64):
        rig.open(ask("openai stream", "own-flood"))
    rig.mock.exchange(63)
    eventually(lambda: all(it.is_abandoned for it in rig.mock.received), "all streams are cut off", 120)

    rig.served(ask())
    gateway.expect_metric("body_bytes", 0)
    assert gateway.memory("VmHWM") < cap
