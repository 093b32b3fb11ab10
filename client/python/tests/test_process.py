"""Fork, exit, Ctrl-C and leaks, each in an interpreter of its own."""

import re
import signal
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest
from servers import PACKAGE, Cluster, cluster, eventually, running

PRELUDE = """
import asyncio, atexit, gc, multiprocessing, os, signal, sys, threading, warnings

@atexit.register
def after_all_other_exit_handlers():
    assert client.stats().releases_pending + blocking.stats().releases_pending == 0

import weir_client, weir_client.sync
warnings.filterwarnings("ignore", ".*multi-threaded")
signal.signal(signal.SIGINT, signal.default_int_handler)
target, *seeds = sys.argv[1:]
client, blocking = weir_client.Client(seeds, mode="closed"), weir_client.sync.Client(seeds, mode="closed")

def call():
    return weir_client.Call(target, priority="batch", cost={"tokens": 100})

def in_thread():
    with blocking.admit(call()) as grant:
        grant.settle(tokens=1)

async def in_task():
    async with client.admit(call()) as grant:
        grant.settle(tokens=1)
"""


def python(weir: Cluster, target: str, script: str) -> list[str]:
    return [sys.executable, "-X", "dev", "-c", PRELUDE + dedent(script), target, *weir.seeds]


def tokens_after(weir: Cluster, script: str, cap: int = 100_000) -> int:
    """What a script that must end without a complaint has used: 1 for each settled call, 100 for each other."""
    target = weir.target({"tokens": cap}, "10m")
    done = subprocess.run(python(weir, target, script), capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert not re.search("Traceback|Warning|panic", done.stderr)
    return weir.used(target)["tokens"]


@pytest.mark.parametrize(
    "script", ["in_thread()", "asyncio.run(in_task())", "in_thread(); blocking = client", "atexit.register(in_thread)"]
)
def test_releases_are_delivered_at_exit(weir: Cluster, script: str) -> None:
    assert tokens_after(weir, script) == 1


def test_children_of_a_busy_parent_have_their_own_connections_and_ids(weir: Cluster) -> None:
    script = """
        def child():
            in_thread()
            asyncio.run(in_task())
            assert client.stats().admitted == 1

        child()
        busy = threading.Thread(target=lambda: [in_thread() for _ in range(100)])
        busy.start()
        children = [multiprocessing.get_context("fork").Process(target=child) for _ in range(8)]
        for it in children:
            it.start()
        for it in [*children, busy]:
            it.join()
    """
    assert tokens_after(weir, script) == 2 + 100 + 8 * 2


def test_a_child_leaves_its_parents_grant_alone(weir: Cluster) -> None:
    script = """
        with blocking.admit(call()) as grant:
            if os.fork() == 0:
                in_thread()
                sys.exit()
            assert os.wait()[1] == 0
            grant.settle(tokens=1)
    """
    assert tokens_after(weir, script) == 2


def test_the_interpreter_exits_under_daemon_threads_that_ask(weir: Cluster) -> None:
    script = """
        def ask(call):
            while True:
                blocking.try_admit(call)
                blocking.stats()

        in_thread()
        for _ in range(8):
            threading.Thread(target=ask, args=[call()], daemon=True).start()
        while blocking.stats().deferred < 50:
            pass
    """
    assert tokens_after(weir, script, cap=100) == 1


def test_loops_threads_and_calls_leave_nothing_behind(weir: Cluster) -> None:
    script = """
        def held_after(rounds):
            for _ in range(rounds):
                asyncio.run(in_task())
                thread = threading.Thread(target=in_thread)
                thread.start()
                thread.join()
            gc.collect()
            return len(os.listdir("/dev/fd")), len(gc.get_objects())

        before, after = held_after(5), held_after(100)
        assert after[0] - before[0] < 10 and after[1] - before[1] < 100, (before, after)
    """
    assert tokens_after(weir, script) == 210


@pytest.mark.parametrize("wait", ["in_thread()", "asyncio.run(in_task())"])
def test_ctrl_c_ends_a_wait_and_gives_up_the_place(weir: Cluster, tmp_path: Path, wait: str) -> None:
    target = weir.target({"tokens": 100}, "10m")
    with running(python(weir, target, f"in_thread(); {wait}"), tmp_path / "log") as process:
        eventually(lambda: weir.count(target, "waiting"), "in the queue")
        process.send_signal(signal.SIGINT)
        assert process.wait(10) == -signal.SIGINT
    assert weir.count(target, "waiting") == 0


def test_the_first_example(tmp_path: Path) -> None:
    with cluster(tmp_path) as weir:
        weir.target({"requests": 60, "tokens": 30_000}, name="demo/chat")
        with running(
            [sys.executable, PACKAGE / "examples/first.py"], tmp_path / "log", WEIR_SERVER=weir.seeds[0]
        ) as it:
            assert it.wait() == 0
        assert weir.used("demo/chat") == {"requests": 1, "tokens": 640}
