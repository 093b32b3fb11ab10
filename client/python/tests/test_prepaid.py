"""Calls that start on prepaid grants: each is charged, counted and checked as any other."""

import asyncio
import copy
import itertools
import pickle
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from textwrap import dedent
from types import MappingProxyType
from typing import Any

import pytest
from servers import PACKAGE, Cluster, eventually

from weir_client import Call, Client, Invalid, Throttled, WrongType, _wait, sync

COST = {"requests": 1, "tokens": 100}
# Enough at once that their calls are frequent also on a slow machine.
CALLERS = 16
PATIENCE_S = 60
# A tenant's quota counts what was used, from the end of a call.
QUOTAS = """reply_window = "2s"
limit = [
    { name = "requests", each = "tenant", dimension = "requests", cap = 1_000_000_000, per = "1h" },
    { name = "tokens", each = "tenant", dimension = "tokens", cap = 1_000_000_000_000, per = "1h" },
]
"""
OPTIONS: dict[str, Any] = {"mode": "closed", "try_timeout": 5, "answer_within": 10, "prepaid": True}


def in_threads(call: Callable[[], bool], wanted: int = 100) -> int:
    """Makes calls until so many have said that they were prepaid. Returns how many were made."""
    results: list[bool] = []
    until = time.monotonic() + PATIENCE_S

    def caller(_: int) -> None:
        while sum(results) < wanted:
            assert time.monotonic() < until, f"only {sum(results)} of {len(results)} calls were prepaid"
            results.append(call())

    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(caller, range(CALLERS)))
    return len(results)


class Busy:
    """A client, and a target of its own."""

    def __init__(self, weir: Cluster) -> None:
        self.weir, self.target = weir, weir.target_with(QUOTAS)
        self.client = sync.Client(weir.seeds, **OPTIONS)

    def call(self) -> bool:
        with self.client.admit(self.target, cost=COST) as grant:
            grant.settle(tokens=7)
        return grant.prepaid

    @contextmanager
    def meanwhile(self) -> Iterator[None]:
        """Has other threads make calls, so that the client has prepaid grants most of the time."""
        done = threading.Event()

        def caller() -> None:
            while not done.wait(0.002):
                self.call()

        in_threads(self.call, 1)
        with ThreadPoolExecutor(CALLERS) as pool:
            callers = [pool.submit(caller) for _ in range(CALLERS)]
            try:
                yield
            finally:
                done.set()
            for it in callers:
                it.result()

    def used(self) -> tuple[int, int]:
        """Requests and tokens, once all grants have ended."""
        self.client.flush()
        eventually(lambda: self.weir.ctl("target", self.target)["grants"] == 0, "all grants are released")
        limits = self.client.quota(self.target, "default").limits
        return limits["requests"].used, limits["tokens"].used


@pytest.fixture
def busy(weir: Cluster) -> Busy:
    return Busy(weir)


def test_threads_are_charged_for_each_call_by_how_it_ended(busy: Busy) -> None:
    turns, charges = itertools.count(), []

    def call() -> bool:
        turn = next(turns) % 5
        with suppress(KeyError), busy.client.admit(busy.target, cost=COST) as grant:
            assert grant.charged == COST
            charges.append([(1, 7), (1, 8), (0, 0), (1, 100), (1, 100)][turn])
            if turn == 0:
                grant.settle(tokens=7)
            elif turn == 1:
                grant.settle(tokens=8.0)
            elif turn == 2:
                grant.not_sent()
            elif turn == 3:
                raise KeyError
        assert grant.outcome is not None
        assert grant.outcome.kind == ["ok", "ok", "not_sent", "failed", "ok"][turn]
        return grant.prepaid

    in_threads(call)
    assert busy.used() == tuple(map(sum, zip(*charges, strict=True)))


@pytest.mark.parametrize("form", ["arguments", "call", "mapping"])
async def test_tasks_start_on_prepaid_grants_without_waiting(
    busy: Busy, form: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, waited = Client(busy.weir.seeds, **OPTIONS), set()
    results: list[tuple[bool, bool]] = []
    in_task = _wait.in_task

    def noting(operation: Any) -> Any:
        waited.add(asyncio.current_task())
        return in_task(operation)

    async def caller() -> None:
        # Only the usual types take the shortest way.
        while sum(prepaid and (is_short or form == "mapping") for prepaid, is_short in results) < 100:
            waited.discard(asyncio.current_task())
            cost = MappingProxyType(COST) if form == "mapping" else COST
            block = (
                client.admit(Call(busy.target, cost=cost)) if form == "call" else client.admit(busy.target, cost=cost)
            )
            async with block as grant:
                grant.settle(tokens=7)
            results.append((grant.prepaid, asyncio.current_task() not in waited))

    monkeypatch.setattr(_wait, "in_task", noting)
    await asyncio.wait_for(asyncio.gather(*(caller() for _ in range(CALLERS))), PATIENCE_S)
    await client.flush()
    assert busy.used() == (len(results), 7 * len(results))
    stats = client.stats()
    assert (stats.admitted, stats.prepaid_calls) == (len(results), sum(prepaid for prepaid, _ in results))
    assert 0 < stats.prepaid_grants < stats.prepaid_calls


def test_a_call_with_an_id_and_a_client_without_the_option_ask_singly(busy: Busy) -> None:
    drawn, plain = (
        Call(busy.target, cost=COST),
        sync.Client(busy.weir.seeds, mode="closed", try_timeout=5, answer_within=10),
    )
    assert type(drawn.id) is str
    kept = [replace(drawn), copy.copy(drawn), pickle.loads(pickle.dumps(drawn)), Call(**asdict(drawn))]
    assert kept == [drawn] * 4
    with busy.meanwhile():
        blocks = [busy.client.admit(it) for it in kept]
        for block in [*blocks, busy.client.admit(busy.target, cost=COST, id=1), plain.admit(drawn)]:
            with block as grant:
                assert not grant.prepaid


def test_mistakes_are_refused_also_while_a_grant_is_at_hand(busy: Busy) -> None:
    mistakes: list[tuple[dict[str, Any], type[Exception], str]] = [
        ({"cost": {"requests": True, "tokens": 100}}, WrongType, "cost"),
        ({"cost": {"requests": 1, "tokens": -1}}, Invalid, "cost"),
        ({"cost": {"requests": 0, "tokens": 0}}, Invalid, "cost"),
        ({"cost": {"requests": 1, "token": 100}}, Invalid, "token"),
        ({"cost": COST, "cost_max": {"tokens": 99}}, Invalid, "cost_max"),
        ({"cost": COST, "deadline": float("nan")}, Invalid, "deadline"),
        ({"cost": COST, "tenant": None}, WrongType, "tenant"),
        ({"cost": COST, "tennant": "acme"}, TypeError, "tennant"),
        ({}, TypeError, "cost"),
    ]
    with busy.meanwhile():
        for fields, kind, name in mistakes:
            with pytest.raises(kind, match=name), busy.client.admit(busy.target, **fields):
                pass
    with pytest.raises(WrongType, match="prepaid must be a bool"):
        sync.Client(busy.weir.seeds, prepaid="no")  # type: ignore[arg-type]


def test_a_429_of_a_prepaid_call_reaches_the_cluster(busy: Busy) -> None:
    once = threading.Lock()

    def call() -> bool:
        with suppress(Throttled), busy.client.admit(busy.target, cost=COST) as grant:
            if grant.prepaid and once.acquire(blocking=False):
                raise Throttled(0.05)
        return grant.prepaid

    in_threads(call, 1)
    eventually(lambda: busy.weir.count(busy.target, "throttled") == 1, "the 429 is counted")


def test_a_prepaid_call_that_is_detached_keeps_its_estimate_and_draws_a_warning(
    busy: Busy, caplog: pytest.LogCaptureFixture
) -> None:
    def call() -> bool:
        with busy.client.admit(busy.target, cost=COST) as grant:
            assert not grant.prepaid or grant.detach() is None
        return grant.prepaid

    calls = in_threads(call, 2)
    assert busy.used() == (calls, 100 * calls)
    eventually(lambda: "cannot be detached" in caplog.text, "the warning")
    assert caplog.text.count("cannot be detached") == 1


def test_a_child_takes_its_own_grants_and_all_return_the_rest_at_exit(busy: Busy) -> None:
    script = """
        import os, sys, warnings
        from test_prepaid import COST, OPTIONS, in_threads
        from weir_client import sync

        warnings.filterwarnings("ignore", ".*multi-threaded")
        target, *seeds = sys.argv[1:]
        client = sync.Client(seeds, **OPTIONS)

        def call():
            with client.admit(target, cost=COST) as grant:
                grant.settle(tokens=7)
            return grant.prepaid

        print(in_threads(call) + 1, flush=True)
        with client.admit(target, cost=COST) as grant:
            if os.fork() == 0:
                grant.settle(tokens=1000)
                assert not call()
                print(in_threads(call) + 1)
                sys.exit()
            assert os.wait()[1] == 0
            grant.settle(tokens=7)
    """
    path = f"import sys; sys.path.append({str(PACKAGE / 'tests')!r})"
    command = [sys.executable, "-c", path + dedent(script), busy.target, *busy.weir.seeds]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    calls = sum(map(int, done.stdout.split()))
    assert busy.used() == (calls, 7 * calls)
