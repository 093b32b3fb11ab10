"""Kills a leader in each interval and starts it again. Some intervals also have overload, slow disks or an outage."""

import asyncio
import random
import signal
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext

from runner import Failure
from runner.cluster import Cluster
from runner.processes import send_signal

from .disks import Disks
from .excuses import election_s
from .plan import CROWD, PERIOD_S
from .record import Kill, Spell
from .rig import SHARDS, SURVIVOR, Rig

VICTIMS = (1, 3)
# Long enough for an election, so that the others must go on without the node.
DOWN_S = (2.0, 5.0)
# Clients notice an outage within four seconds.
OUTAGE_S = 6.0
# In intervals. The first has a burst and slow disks, and the second an outage, so that a short run has them all.
BURST_EVERY, SLOW_EVERY, OUTAGE_EVERY = 2, 5, 10
# Up to the longest sync with which a cluster promises to serve its callers.
SYNCS_S = (0.3, 0.6, 1.0, 1.5)
BURST_S = 5.0
# In a burst the nodes have a third of their time, as under a CPU quota. That overloads them without loading the
# machine. A pause is above the lag of 50 ms at which a node sheds asks, and far below an election timeout.
PAUSED_S, RUNNING_S = 0.1, 0.05
REFUSALS = "weir_overload_refusals_total"


async def hand_over(rig: Rig, shard: int, node: int) -> None:
    if await rig.cluster.leader(shard) != node:
        try:
            await rig.cluster.ctl("transfer", str(shard), str(node))
        except Failure as failure:
            # An election may get in the way. The judge fails a run in which too few leaders died.
            rig.tell(f"shard {shard} was not handed to node {node}: {failure}")


def throttle(cluster: Cluster) -> None:
    """It needs a thread of its own. A busy event loop would prolong a pause, and so cause a real outage.

    The nodes do not count as frozen, since the operator would then have none to ask.
    """
    for _ in range(round(BURST_S / (PAUSED_S + RUNNING_S))):
        for number, seconds in ((signal.SIGSTOP, PAUSED_S), (signal.SIGCONT, RUNNING_S)):
            for process in list(cluster.running.values()):
                send_signal(process, number)
            time.sleep(seconds)


async def burst(rig: Rig) -> None:
    """All clients and gateways send a crowd of calls, while the nodes are short of processor time."""
    cluster, refused = rig.cluster, await rig.cluster.counted(REFUSALS)
    crowd = [it for it in rig.record.targets if it.name == CROWD]
    async with rig.span("burst"):
        await asyncio.gather(rig.load.run(BURST_S, crowd), asyncio.to_thread(throttle, cluster))
    rig.record.refusals.append(await cluster.counted(REFUSALS) - refused)
    rig.tell(f"a burst has ended, in which the nodes refused {rig.record.refusals[-1]} asks")


@asynccontextmanager
async def slow_disks(rig: Rig, disks: Disks, sync_s: float) -> AsyncIterator[None]:
    """For a block that kills a leader. The spell lasts until its successor has had a period to serve calls."""
    begin, nodes = rig.provider.now(), {rig.cluster.running[it].pid for it in rig.cluster.nodes}
    try:
        with disks.slow(sync_s):
            rig.tell(f"each sync takes {sync_s} s")
            yield
            await rig.sleep_until(rig.record.kills[-1].at + election_s(sync_s) + PERIOD_S)
    finally:
        rig.record.spells.append(Spell(begin, rig.provider.now(), sync_s, len(nodes & disks.delayed())))
    rig.tell("the disks are quick again")


async def strike(rig: Rig, disks: Disks, begin: float, every_s: float) -> None:
    """The victim gets one shard and the survivor the other, so that the survivor does a leader's work too."""
    cluster, record, chance = rig.cluster, rig.record, random.Random(rig.record.seed)
    for turn in range(record.kills_due):
        victim, shard = VICTIMS[turn % len(VICTIMS)], chance.randrange(SHARDS)
        # At any phase of the limits' periods, and early enough for the node to be back within the interval.
        kill_at, down_s = begin + (turn + chance.uniform(0.25, 0.6)) * every_s, chance.uniform(*DOWN_S)
        await rig.sleep_until(begin + turn * every_s)
        await hand_over(rig, (shard + 1) % SHARDS, SURVIVOR)
        await hand_over(rig, shard, victim)
        if turn % BURST_EVERY == 0:
            await burst(rig)
        sync_s = chance.choice(SYNCS_S)
        is_slow = turn % SLOW_EVERY == 0 and kill_at + election_s(sync_s) + PERIOD_S < record.seconds
        await rig.sleep_until(kill_at - PERIOD_S)
        async with slow_disks(rig, disks, sync_s) if is_slow else nullcontext():
            await rig.sleep_until(kill_at)
            # The cluster may have moved it back to its preferred node.
            await hand_over(rig, shard, victim)
            led = [it for it in range(SHARDS) if await cluster.leader(it) == victim]
            if (at := rig.provider.now()) > record.seconds:
                return
            record.kills.append(Kill(at, victim, led))
            if turn % OUTAGE_EVERY == 1:
                async with rig.span("outage"):
                    await cluster.kill(*VICTIMS)
                    rig.tell(f"killed the nodes {VICTIMS}, which is an outage")
                    await asyncio.sleep(OUTAGE_S)
                    await cluster.start()
            else:
                await cluster.kill(victim)
                rig.tell(f"killed node {victim}, which led the shards {led}")
                await asyncio.sleep(down_s)
                await cluster.start()
        await rig.look_back()
