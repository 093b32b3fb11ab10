"""Promises of docs/concepts/guarantees.md and of the README that concern the gateway."""

import os
import select
import signal
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile

import pytest

from caller import PATIENCE_S, ask, fetch, refused
from rig import Rig, gateway, routes, unique
from servers import WEIR, eventually, free_port, launched, listens


def test_the_same_call_reaches_the_provider_each_time(rig: Rig) -> None:
    for _ in range(2):
        rig.served(ask(temperature=0))
    assert len(rig.mock.received) == 2
    rig.expect_exact_bill()


def test_the_margin_of_a_limit_per_minute_is_212_ms(rig: Rig) -> None:
    assert "212ms" in rig.weir.text_of("target", "search").split()


def test_a_call_whose_connection_is_slow_to_open_stays_under_the_cap(rig: Rig) -> None:
    name, period_s = unique("paced"), 2
    limit = f'dimension = "requests", cap = 1, per = "{period_s}s"'
    priority = 'priority = [{ name = "interactive", weight = 1 }]'
    rig.weir.apply(f'[[target]]\nname = "{name}"\n{priority}\nlimit = [{{ {limit} }}]\n')

    def serve(listener: socket.socket) -> list[float]:
        """Is both a slow proxy and the provider. Returns a time before the first call, and when each call was seen."""
        arrivals = []
        with listener.accept()[0] as link, link.makefile("rb") as reader:
            link.settimeout(PATIENCE_S)
            for is_tunnel in (True, False, False):
                lines: Iterator[bytes] = takewhile(bytes.strip, reader)
                head = b"".join(lines).lower()
                if is_tunnel:
                    time.sleep(period_s / 2)
                    # This thread may see the first call late, so it notes the last moment without that call.
                    empty_at = opened_at = time.monotonic()
                    link.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
                    while (at := time.monotonic()) and not select.select([link], [], [], 0.005)[0]:
                        assert at - opened_at < PATIENCE_S, "no call has come through the tunnel"
                        empty_at = at
                    arrivals.append(empty_at)
                    continue
                arrivals.append(time.monotonic())
                reader.read(int(head.split(b"content-length: ")[1].split()[0]))
                link.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
        return arrivals

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(PATIENCE_S)
        proxy = f"http://127.0.0.1:{listener.getsockname()[1]}"
        upstream = {"url": "http://llm.test/v1", "insecure": True, "proxy": proxy}
        rig.use_own_gateway(({"prefix": "/paced/v1", "target": name}, upstream), threads=1)
        served = pool.submit(serve, listener)
        for _ in range(2):
            rig.served(ask().at("/paced/v1/chat/completions"))
        before_first, _, second = served.result()
    assert second - before_first >= period_s


@pytest.mark.slow
def test_a_wrong_address_lets_no_call_through(rig: Rig) -> None:
    cluster = {"servers": [f"127.0.0.1:{free_port()}"], "mode": "open"}
    lost = gateway(rig.directory / "lost", rig.weir, routes(rig.mock.port) | {"cluster": cluster})
    lost.write()
    with launched([WEIR, "gateway", "--config", lost.file], lost.directory / "gateway.log", {}):
        eventually(lambda: listens(lost.port), "the gateway listens", every=0.01)
        for request in (rig.signed(ask()), ask()):
            assert fetch(lost.port, request).status in (401, 503)
    assert rig.mock.received == []


@pytest.mark.slow
def test_a_gateway_that_was_paused_sends_nothing_on_its_old_grant(rig: Rig) -> None:
    name = unique("paused")
    limit = '{ dimension = "requests", cap = 1, per = "2s", initial_use = "empty" }'
    rig.weir.apply(
        f'[[target]]\nname = "{name}"\npriority = [{{ name = "interactive", weight = 1 }}]\nlimit = [{limit}]'
    )
    process = rig.use_own_gateway(({"prefix": "/paused/v1", "target": name}, {})).process
    request = ask().at("/paused/v1/chat/completions")
    rig.served(request)
    eventually(lambda: rig.weir.used(name) == {"requests": 0}, "the first call has left the window")
    # The node decides the ask only when the gateway is stopped.
    rig.weir.freeze(1)
    try:
        call = rig.open(request)
        rig.gateway.expect_metric("waiting_calls", 1)
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
    finally:
        rig.weir.thaw(1)
    eventually(lambda: rig.weir.grants(name) == 1, "the call is granted")
    eventually(lambda: rig.weir.used(name) == {"requests": 0}, "its grant has left the window")
    process.send_signal(signal.SIGCONT)
    assert call.answer().status == 200
    assert rig.weir.used(name) == {"requests": 1}


@pytest.mark.slow
def test_a_spent_budget_stays_spent_in_an_outage(rig: Rig) -> None:
    rig.use_own_gateway(cluster={"mode": "open"}, wait_max="8s")
    rig.weir.spend_budget(rig.tenant)
    refused(rig.send(ask()), 402)
    rig.weir.freeze(1)
    try:
        rig.served(ask().plus({"x-weir-tenant": unique("t")}))
        refused(rig.send(ask()), 402)
    finally:
        rig.weir.thaw(1)
    assert len(rig.mock.received) == 1
