"""Many waiters of every kind under the usual limit of file descriptors, and processes that have none left."""

import subprocess
import sys
from textwrap import dedent

import pytest
from servers import Cluster

PATCHES = {
    "gevent": "import gevent.monkey; gevent.monkey.patch_all()",
    # Its own resolver imports cryptography if that is installed, and patching that prints a traceback.
    "eventlet": "import os; os.environ['EVENTLET_NO_GREENDNS'] = 'yes'; import eventlet; eventlet.monkey_patch()",
}
GREENLETS = {
    "gevent": "from gevent import Timeout, sleep, spawn; result = lambda it: it.get()",
    "eventlet": "from eventlet import Timeout, sleep, spawn; result = lambda it: it.wait()",
}
PRELUDE = """
import asyncio, errno, os, resource, sys, threading, time, warnings
import weir_client, weir_client.sync
warnings.filterwarnings("ignore", ".*multi-threaded")
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
target, *seeds = sys.argv[1:]
client, blocking = weir_client.Client(seeds, ungated_after=30), weir_client.sync.Client(seeds, ungated_after=30)

def one():
    with blocking.admit(target, priority="batch", cost={"requests": 1}) as grant:
        assert not grant.ungated

async def one_task():
    async with client.admit(target, priority="batch", cost={"requests": 1}) as grant:
        assert not grant.ungated

def hold(seconds):
    with blocking.admit(target, priority="batch", cost={"requests": 1}) as grant:
        grant.release(weir_client.Outcome("throttled", seconds))

def in_threads(count, work):
    threads = [threading.Thread(target=work) for _ in range(count)]
    for it in threads:
        it.start()
    for it in threads:
        it.join()

def take_all_descriptors():
    taken = []
    try:
        while True:
            taken.append(os.dup(0))
    except OSError as error:
        assert error.errno == errno.EMFILE
    return lambda: [os.close(it) for it in taken]
"""


def calls_of(weir: Cluster, *parts: str, host: str = "127.0.0.1") -> int:
    """How many calls were charged to a script that must end without a complaint, and leave none waiting."""
    target = weir.target({"requests": 100_000}, "10m")
    seeds = [it.replace("127.0.0.1", host) for it in weir.seeds]
    command = [sys.executable, "-c", "\n".join(map(dedent, parts)), target, *seeds]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert "panic" not in done.stderr
    assert weir.count(target, "waiting") == 0
    return weir.used(target)["requests"]


@pytest.mark.parametrize("library", PATCHES)
@pytest.mark.parametrize(
    "patched",
    [
        "before the import",
        *(pytest.param(it, marks=pytest.mark.slow) for it in ("after the import", "after the first call", "never")),
    ],
)
def test_a_thousand_greenlets(weir: Cluster, library: str, patched: str) -> None:
    def patch(when: str) -> str:
        return PATCHES[library] if when == patched else ""

    script = """
        hold(600)
        waiters = [spawn(one) for _ in range(1000)]
        sleep(0)
        assert not any(it.dead for it in waiters), "all wait at once"
        assert len(os.listdir("/dev/fd")) < 30
        assert os.system(f"{os.environ['WEIR_BIN']} ctl --server {seeds[0]} resume {target}") == 0
        for it in waiters:
            result(it)
    """
    parts = [patch("before the import"), PRELUDE, patch("after the import"), "one()", patch("after the first call")]
    if patched != "after the first call":
        parts.remove("one()")
    assert calls_of(weir, *parts, GREENLETS[library], script) == 1001 + ("one()" in parts)


@pytest.mark.parametrize("library", PATCHES)
def test_a_greenlet_that_times_out_or_is_killed_gives_up_its_place(weir: Cluster, library: str) -> None:
    script = """
        hold(600)
        doomed = spawn(one)
        while not blocking.stats().deferred:
            sleep(0.01)
        with Timeout(0.2, False):
            one()
            sys.exit("admitted")
        doomed.kill()
    """
    assert calls_of(weir, PATCHES[library], PRELUDE, GREENLETS[library], script) == 1


def test_gevent_waits_for_callers_but_not_for_the_log(weir: Cluster) -> None:
    script = "spawn(one); spawn(one); gevent.wait()"
    assert calls_of(weir, PATCHES["gevent"], PRELUDE, GREENLETS["gevent"], script) == 2


@pytest.mark.parametrize("library", PATCHES)
def test_workers_that_are_forked_from_a_hub_in_use(weir: Cluster, library: str) -> None:
    script = """
        def work():
            for it in [spawn(one) for _ in range(50)]:
                result(it)

        work()
        children = []
        for _ in range(3):
            children.append(os.fork())
            if children[-1] == 0:
                work()
                blocking.flush()
                os._exit(0)
        work()
        assert [os.waitpid(it, 0)[1] for it in children] == [0, 0, 0]
        work()
    """
    assert calls_of(weir, PATCHES[library], PRELUDE, GREENLETS[library], script) == 6 * 50


def test_a_thousand_threads(weir: Cluster) -> None:
    script = """
        together = threading.Barrier(1000)
        in_threads(1000, lambda: (together.wait(), one(), together.wait()))
    """
    assert calls_of(weir, PRELUDE, script) == 1000


def test_as_many_event_loops_as_the_limit_allows(weir: Cluster) -> None:
    script = """
        # Each has three descriptors of its own.
        together = threading.Barrier(300)

        async def work():
            await one_task()
            # Only one tries: if all did at once, they would need 300 more.
            if together.wait(60) == 0:
                os.close(os.dup(0))
            together.wait(60)

        in_threads(300, lambda: asyncio.run(work()))
    """
    assert calls_of(weir, PRELUDE, script) == 300


@pytest.mark.parametrize("library", [*PATCHES, "asyncio", "threads"])
def test_a_connected_client_needs_no_further_descriptor(weir: Cluster, library: str) -> None:
    script = {
        "asyncio": "loop = asyncio.new_event_loop(); take_all_descriptors(); loop.run_until_complete(one_task())",
        "threads": "take_all_descriptors(); in_threads(1, one)",
    }.get(library) or f"{GREENLETS[library]}; sleep(0.001); take_all_descriptors(); result(spawn(one))"
    assert calls_of(weir, PRELUDE, "one(); asyncio.run(one_task())", script) == 3


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
@pytest.mark.parametrize("transport", ["session", "unary"])
def test_calls_wait_for_a_descriptor_to_connect(weir: Cluster, host: str, transport: str) -> None:
    script = f"""
        blocking = weir_client.sync.Client(seeds, ungated_after=0, try_timeout=10, transport={transport!r})
        blocking.stats()
        give_back = take_all_descriptors()
        waiter = threading.Thread(target=one)
        waiter.start()
        while blocking.stats().deferred_locally < 2:
            assert waiter.is_alive()
            time.sleep(0.01)
        give_back()
        waiter.join()
    """
    assert calls_of(weir, PRELUDE, script, host=host) == 1


@pytest.mark.parametrize("wait", ["one()", "loop.run_until_complete(one_task())"])
def test_calls_wait_for_the_descriptors_to_start(weir: Cluster, wait: str) -> None:
    script = f"""
        loop = asyncio.new_event_loop()
        give_back = take_all_descriptors()
        try:
            blocking.try_admit(weir_client.Call(target, priority="batch", cost={{"requests": 1}}))
            sys.exit("answered")
        except weir_client.Unavailable as error:
            assert error.retryable and "Too many open files" in str(error)
        threading.Timer(0.3, give_back).start()
        {wait}
    """
    assert calls_of(weir, PRELUDE, script) == 1
