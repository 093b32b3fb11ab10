"""A stream with a price is read on after its caller has left, and with `read_to_end` any call is."""

import signal
import time
from dataclasses import replace

import pytest

from caller import PATIENCE_S, STREAMS, Request, ask
from rig import Gateway, Rig, routes, unique
from servers import eventually, listens
from upstream import Exchange


def use_gateway(rig: Rig, **config: object) -> Gateway:
    tables = [it | {"read_to_end": True} for it in routes(rig.mock.port)["route"]]
    return rig.use_own_gateway(route=tables, before=(), **config)


def leave(rig: Rig, request: Request, after_steps: int) -> Exchange:
    """Hangs up after these steps of the answer, and waits until the gateway has noticed that."""
    call, sent = rig.hold(request, after_steps=after_steps)
    if after_steps:
        assert call.read(1)
    ended = rig.gateway.metric("requests_total")
    call.hang_up()
    eventually(lambda: rig.gateway.metric("requests_total") > ended, "the gateway notices", PATIENCE_S, every=0.005)
    return sent


@pytest.mark.parametrize("after_steps", [0, 5])
@pytest.mark.parametrize("kind", STREAMS)
def test_a_stream_that_its_caller_leaves_is_billed_for_its_usage(rig: Rig, kind: str, after_steps: int) -> None:
    rig.use_own_gateway()
    leave(rig, ask(kind, unique("own"), "say 50 words"), after_steps).finish()
    rig.expect_exact_bill()


@pytest.mark.slow
@pytest.mark.parametrize("after_steps", [0, 5])
def test_by_default_a_stream_is_read_on_for_30_seconds(rig: Rig, after_steps: int) -> None:
    began = time.monotonic()
    sent = leave(rig, ask("openai stream", unique("own")), after_steps)
    eventually(lambda: sent.is_abandoned, "the upstream is closed", 30 + PATIENCE_S)
    assert time.monotonic() - began >= 30
    assert rig.weir.estimated(rig.tenant) > 0


@pytest.mark.parametrize(("kind", "after_steps"), [("openai", 0), ("openai stream", 3)])
def test_a_call_keeps_its_slot_until_it_is_read(rig: Rig, kind: str, after_steps: int) -> None:
    use_gateway(rig)
    sent = leave(rig, ask(kind, "solo"), after_steps)
    second = rig.queue(ask(model="solo"))
    assert second.is_silent()
    sent.finish()
    assert second.answer().status == 200
    rig.expect_exact_bill()


def test_a_stream_that_ends_before_its_last_event_is_billed_as_an_estimate(rig: Rig) -> None:
    use_gateway(rig)
    request = ask("anthropic stream", unique("own"), "say 50 words")
    sent = leave(rig, request, 5)
    sent.finish()
    rig.expect_exact_bill()
    settled = rig.mock.invoice
    rig.mock.hold(replace(sent.reply, chunks=sent.reply.chunks[:20]), after_steps=5)
    call = rig.open(request)
    assert call.read(1)
    call.hang_up()
    rig.gateway.expect_metric("requests_total", 2)
    rig.mock.exchange(1).finish()
    assert rig.weir.estimated(rig.tenant) > 0
    assert rig.weir.ledger(tenant=rig.tenant)[0] == settled


def test_a_drain_waits_for_the_stream(rig: Rig) -> None:
    gateway = use_gateway(rig, drain_after="0s")
    sent = leave(rig, ask("anthropic stream"), 3)
    gateway.process.send_signal(signal.SIGTERM)
    eventually(lambda: not listens(gateway.port), "the port closes", PATIENCE_S, every=0.005)
    sent.finish()
    assert gateway.process.wait(PATIENCE_S) == 0
    rig.expect_exact_bill()


def test_a_stream_that_outlasts_the_drain_is_billed_as_an_estimate(rig: Rig) -> None:
    gateway = use_gateway(rig, drain_after="0s", drain_max="1s")
    leave(rig, ask("openai stream"), 3)
    gateway.process.send_signal(signal.SIGTERM)
    gateway.process.wait(PATIENCE_S)
    assert rig.weir.estimated(rig.tenant) > 0


def test_a_stream_that_does_not_end_in_time_is_closed_and_billed_as_an_estimate(rig: Rig) -> None:
    use_gateway(rig, limits={"upstream_silence": "2s"})
    sent = leave(rig, ask("openai stream", unique("own")), 3)
    eventually(lambda: sent.is_abandoned, "the upstream is closed", PATIENCE_S, every=0.005)
    assert rig.weir.estimated(rig.tenant) > 0


def test_only_a_quarter_as_many_answers_as_connections_are_read_on(rig: Rig) -> None:
    gateway = use_gateway(rig, limits={"connections_max": 16})
    *read_on, further = [leave(rig, ask("openai stream", unique("own")), 3) for _ in range(5)]
    eventually(lambda: further.is_abandoned, "the fifth upstream is closed", PATIENCE_S, every=0.005)
    assert rig.weir.estimated(rig.tenant) > 0
    assert not any(it.is_abandoned for it in read_on)
    eventually(lambda: "raise limits.connections_max" in gateway.log(), "the warning", PATIENCE_S)
    for sent in read_on:
        sent.finish()
