"""SIGKILL, while one call is under way and others wait in place, on a retry and on a timer."""

import asyncio
import sys
from collections import Counter
from pathlib import Path

from servers import Cluster, running
from temporalio.client import Client

from .rig import ANSWER, Handle, Rig, Temporal, until

ONCE_EACH = Counter(["under way", "in place", "retry", "timer"])


async def fill_queue(rig: Rig, **timeouts: float) -> list[Handle]:
    """Returns when Temporal has stored the sleeps. A short timeout keeps a call from waiting in place."""
    await rig.hold(6)
    short = {**timeouts, "start_to_close": 10}
    in_place, retry, timer = await asyncio.gather(
        rig.start(rig.job(prompts=["in place"], timeouts=timeouts)),
        rig.start(rig.job(prompts=["retry"], timeouts=short)),
        rig.start(rig.job(prompts=["timer"], timeouts=short, attempts=2)),
    )
    await rig.shows(waiting=3)
    async for event in timer.fetch_history_events(wait_new_event=True):
        if event.HasField("timer_started_event_attributes"):
            break
    return [in_place, retry, timer]


async def all_served_once(rig: Rig, handles: list[Handle]) -> None:
    for handle in handles:
        assert await handle.result() == [ANSWER]
        await rig.replay(handle)
    assert Counter(rig.calls) == ONCE_EACH


async def test_a_killed_worker_repeats_only_the_call_under_way(rig: Rig, temporal: str, tmp_path: Path) -> None:
    log, program = tmp_path / "worker.log", Path(__file__).with_name("doomed_worker.py")
    async with rig.worker({"activities": []}):
        with running([sys.executable, program, temporal, rig.queue, rig.weir.seeds[0]], log):
            first = await rig.start(rig.job(prompts=["under way"], timeouts={"heartbeat": 4}))
            await until(lambda: "sent under way" in log.read_text())
            others = await fill_queue(rig, heartbeat=4)
        async with rig.worker({"workflows": []}):
            await all_served_once(rig, [first, *others])
    assert log.read_text().count("sent ") == 1
    # The provider may have counted the dead worker's call, so Weir does.
    await rig.shows(tokens=800 + 4 * 123, grants=1, waiting=0)


async def test_a_killed_leader_loses_and_doubles_nothing(temporal: str, own_weir: Cluster) -> None:
    rig, killed = Rig(await Client.connect(temporal), own_weir), asyncio.Event()
    rig.script = [killed.wait]
    async with rig.worker(wait_in_place=60):
        first = await rig.start(rig.job(prompts=["under way"]))
        await until(lambda: rig.calls)
        leader = own_weir.leader()
        others = await fill_queue(rig)
        own_weir.kill(leader)
        killed.set()
        await all_served_once(rig, [first, *others])
    own_weir.start(leader)
    await rig.shows(tokens=4 * 123, grants=0, waiting=0)


async def test_a_killed_temporal_server_loses_and_doubles_nothing(weir: Cluster, tmp_path: Path) -> None:
    with Temporal(tmp_path, "--db-filename=temporal.db", "--sqlite-pragma=journal_mode=WAL") as server:
        server.start()
        rig, killed = Rig(await Client.connect(server.address), weir), asyncio.Event()
        rig.script = [killed.wait]
        async with rig.worker(wait_in_place=60):
            first = await rig.start(rig.job(prompts=["under way"]))
            await until(lambda: rig.calls)
            others = await fill_queue(rig)
            server.close()
            killed.set()
            await asyncio.to_thread(server.start)
            await all_served_once(rig, [first, *others])
    await rig.shows(tokens=4 * 123, grants=0, waiting=0)
