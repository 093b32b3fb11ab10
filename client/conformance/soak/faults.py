"""Kills a leader in each interval, and starts it again."""

import asyncio
import random
import sys
import time

from runner import Failure
from runner.cluster import Cluster

from .record import Kill, Record

SHARDS = 2
# A restart would hide a leak, so this node is never killed. Clients that ask the first node that answers thus lose
# their node, and then come to this one.
SURVIVOR = 2
VICTIMS = (1, 3)
# Long enough for an election, so that the others must go on without the node.
DOWN_S = (2.0, 5.0)


async def sleep_until(moment: float) -> None:
    await asyncio.sleep(moment - time.monotonic())


async def hand_over(cluster: Cluster, shard: int, node: int) -> None:
    if await cluster.leader(shard) != node:
        try:
            await cluster.ctl("transfer", str(shard), str(node))
        except Failure as failure:
            # An election may get in the way. The judge fails a run in which too few leaders died.
            print(f"shard {shard} was not handed to node {node}: {failure}", file=sys.stderr)


async def kill_leaders(cluster: Cluster, record: Record, begin: float, every_s: float, seed: int) -> None:
    """The victim gets one shard and the survivor the other, so that the survivor does a leader's work too."""
    chance = random.Random(seed)
    for turn in range(record.kills_due):
        victim, shard = VICTIMS[turn % len(VICTIMS)], chance.randrange(SHARDS)
        # At any phase of the limits' periods, and early enough for the node to be back within the interval.
        kill_at, down_s = begin + (turn + chance.uniform(0.25, 0.6)) * every_s, chance.uniform(*DOWN_S)
        await sleep_until(begin + turn * every_s)
        await hand_over(cluster, (shard + 1) % SHARDS, SURVIVOR)
        await hand_over(cluster, shard, victim)
        await sleep_until(kill_at)
        # The cluster may have moved it back to its preferred node.
        await hand_over(cluster, shard, victim)
        led = [it for it in range(SHARDS) if await cluster.leader(it) == victim]
        if (at := time.monotonic() - begin) > record.seconds:
            return
        await cluster.kill(victim)
        record.kills.append(Kill(at, victim, led))
        print(f"{at:6.0f} s: killed node {victim}, which led the shards {led}", file=sys.stderr)
        await asyncio.sleep(down_s)
        await cluster.start()
