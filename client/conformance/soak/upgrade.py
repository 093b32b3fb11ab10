"""Takes a cluster of an earlier release through docs/operate/upgrade.md, under the load of that release's clients."""

import asyncio
import math
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from runner import Failure
from runner.cluster import PATIENCE_S, POLL_S, WEIR, Cluster
from runner.driver import Program

from . import plan
from .gateways import Gateway
from .load import Client, Load, having, open_clients
from .operator import Operator
from .record import Record
from .rig import RECORD, SHARDS, USED_UP_S, Rig, saving, start_provider

# It brought accounts, prices and prepaid grants, and its release the first drivers that have TLS.
ACCOUNTS_LEVEL = 4
# It brought credit, and its release the gateway.
CREDIT_LEVEL = 5
# The one whose mode is `closed`, so that no restart lets a call out ungated.
GATEWAY = plan.FAR_GATEWAY
# Level 2 comes by itself once all nodes allow it, so only nodes that do not can go back to the first release.
PINNED = ["env", "WEIR__CLUSTER__FEATURE_LEVEL_MAX=1", WEIR]


class Release(NamedTuple):
    program: str
    level: int
    """The feature level at which it founds a cluster."""


def targets(clients: Mapping[str, Client], level: int, percent: int) -> list[plan.Target]:
    """Those that a cluster at this level can have."""
    every = plan.targets(list(clients), [], percent)
    if level >= CREDIT_LEVEL:
        caps = [plan.Cap("sliding", "sliding", 40)]
        credit = plan.Target("credit", [*clients, GATEWAY], caps, 'provider = "any"', workers=2, credit=True)
        every.append(credit._replace(payers=[GATEWAY]))
    if level >= ACCOUNTS_LEVEL:
        return every + [plan.prepaid(it) for it in having(clients, "prepaid")]
    # The first clients name no reply window, and the default is too short for a program that is not optimized.
    plain = (it for it in every if it.name in ("demo/chat", "bucket"))
    return [it._replace(priced=False, keys='reply_window = "200ms"') for it in plain]


async def until_all_are_served(rig: Rig) -> None:
    def calls(client: str) -> int:
        return sum(len(it.arrived) for stream, it in rig.record.calls.items() if stream.tenant == client)

    before, until = {it: calls(it) for it in rig.load.clients}, rig.provider.now() + PATIENCE_S
    while waiting := [name for name, it in before.items() if calls(name) == it]:
        if rig.provider.now() > until:
            raise Failure(f"the client {waiting[0]} is no longer served")
        await asyncio.sleep(POLL_S)


async def roll(rig: Rig, program: Sequence[str], name: str) -> None:
    """Every client makes a call with each mix of programs."""
    rig.cluster.program = program
    for node in rig.cluster.nodes:
        await rig.cluster.stop(node)
        await rig.cluster.start()
        await until_all_are_served(rig)
        rig.tell(f"node {node} runs {name}")


async def expect_level(rig: Rig, level: int) -> None:
    """Returns when every replica has the rules of this level."""
    until = rig.provider.now() + PATIENCE_S
    while True:
        nodes = (await rig.cluster.ctl("status"))["nodes"]
        found = {group["rules"] for node in nodes for group in node["groups"]}
        if found == {level} and all(it["reachable"] for it in nodes):
            return
        if rig.provider.now() > until:
            raise Failure(f"not all replicas have the rules {level}; those that answer have {sorted(found)}")
        await asyncio.sleep(5 * POLL_S)


async def raise_level(rig: Rig) -> None:
    newest = max(it["newest_rules"] or 0 for it in (await rig.cluster.ctl("status"))["nodes"])
    await rig.cluster.ctl("upgrade", "--yes")
    await expect_level(rig, newest)
    rig.tell(f"raised the feature level to {newest}")
    # A whole window, so that each limit has to carry its use over the change.
    await asyncio.sleep(plan.PERIOD_S)
    await until_all_are_served(rig)


@asynccontextmanager
async def under_load(rig: Rig) -> AsyncIterator[None]:
    """Keeps up the calls and the top-ups. Before and after, it repeats all payments, which must count once."""
    if not any(it.payers for it in rig.record.targets):
        async with rig.load.running():
            yield
        return
    operator, ended = Operator(rig), asyncio.Event()

    async def pay() -> None:
        while not ended.is_set():
            await operator.pay(rig.provider.now() + plan.PERIOD_S)

    await operator.pay_again()
    async with rig.load.running(), asyncio.TaskGroup() as group:
        group.create_task(pay())
        yield
        ended.set()
    await operator.pay_again()


async def play(rig: Rig, old: Release) -> None:
    trial = PINNED if old.level == 1 else [WEIR]
    async with under_load(rig):
        await until_all_are_served(rig)
        await roll(rig, trial, "the new program")
        await expect_level(rig, old.level)
        await roll(rig, [old.program], "the old program again")
        # The first release has no backups, so the new program takes one at its level.
        if old.level == 1:
            await roll(rig, trial, "the new program")
    await rig.back_up()
    async with under_load(rig):
        await roll(rig, [WEIR], "the new program")
        await raise_level(rig)
    async with rig.span("quiet"):
        await rig.read_accounts()
    await rig.restore()
    restored_at = rig.provider.now()
    async with under_load(rig):
        await rig.rejoin()
        await rig.sleep_until(restored_at + USED_UP_S)
        await raise_level(rig)
    await rig.finish()


async def upgrade(
    stack: AsyncExitStack, directory: Path, programs: Sequence[Program], old: Release, percent: int
) -> None:
    """Leaves the logs in `directory`, and also the record once the load has begun."""
    has_tls = old.level >= ACCOUNTS_LEVEL
    cluster = Cluster(directory, 3, shards=SHARDS, tls=has_tls, settings="")
    stack.push_async_callback(cluster.close)
    cluster.program = [old.program]
    await cluster.start()
    if old.level >= CREDIT_LEVEL:
        # A gateway's keys count only under access control. All others have the one certificate.
        await cluster.ctl("access", "set", "worker", "--roles", "client,cluster-admin", "--certificates", "worker")
        await cluster.ctl("access", "enable")
    options = {"servers": cluster.servers, **(cluster.credentials() if has_tls else {})}
    clients = await open_clients(stack, directory, programs, options)
    record = Record(targets(clients, old.level, percent), math.inf, kills_due=0)
    await cluster.apply("".join(it.policy() for it in record.targets))
    provider = await start_provider(stack, record)
    rig = Rig(directory, cluster, provider, Load(clients, provider, record), record)
    if old.level >= CREDIT_LEVEL:
        # It is a client like the others, so it stays at its release.
        rig.load.gateways[GATEWAY] = Gateway(GATEWAY, cluster, provider, record)
        await rig.load.gateways[GATEWAY].start(stack, directory, record.targets, old.program)
    with saving(record, directory / RECORD, provider.begin()):
        await play(rig, old)
