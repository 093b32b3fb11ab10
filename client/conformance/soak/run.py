"""Starts the cluster and its callers, restores it from a backup, and keeps up the load while the faults strike."""

import asyncio
import gc
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

from runner import Failure
from runner.cluster import Cluster
from runner.driver import Program
from runner.envoy import closed_with_tls, start_envoy

from . import mix, plan
from .disks import Disks
from .faults import strike
from .flatness import HISTORY_ROWS_MIB
from .gateways import FAR_REGION, Gateway
from .hostile import Hostile
from .load import Load, having, open_clients
from .operator import Operator
from .record import Record
from .resources import take_samples
from .rig import EDGE, RECORD, SHARDS, SURVIVOR, Rig, saving, start_provider

# No call of Envoy may go out without a decision, since no cap is promised for it.
NODE_SETTINGS = '[http]\noutage = "closed"\n'
NODE_SETTINGS += f"[history]\nmax_mib = {HISTORY_ROWS_MIB}\nspend_max_mib = {HISTORY_ROWS_MIB}\n"
# The restore restarts every node, which would hide a leak. So it has the first minute, and the kills have the rest.
RESTORE_S = 60
BEFORE_BACKUP_S, AFTER_BACKUP_S = 12, 4


class Settings(NamedTuple):
    seconds: float
    kill_every_s: float
    percent: int
    """Of the caps in `plan.targets`."""
    seed: int


async def set_up(
    stack: AsyncExitStack, directory: Path, programs: Sequence[Program], settings: Settings, disks: Disks
) -> Rig:
    cluster = Cluster(directory, plan.NODES, shards=SHARDS, tls=True, settings=NODE_SETTINGS, region="home")
    stack.push_async_callback(cluster.close)
    cluster.program = [*disks.prefix, *cluster.program]
    await cluster.start()
    # The gateways' keys count only under access control. All others are the one principal.
    await cluster.ctl("access", "set", "worker", "--roles", "client,cluster-admin", "--certificates", "worker")
    await cluster.ctl("access", "enable")
    token = (await cluster.ctl("access", "token", "worker"))["token"]
    options = {"servers": cluster.servers, "token": token, **cluster.credentials()}
    clients = await open_clients(stack, directory, programs, options)
    if lacking := clients.keys() - having(clients, "tls"):
        raise Failure(f"the driver {min(lacking)} lacks the feature tls, which client/conformance/README.md describes")
    for feature in ("prepaid", "transport"):
        if not having(clients, feature):
            raise Failure(f"no driver has the feature {feature}; add Python's")
    names = list(clients)
    targets = plan.targets(names, [plan.ENVOY, *plan.GATEWAYS], settings.percent)
    targets += [
        plan.crowd(names),
        plan.lender(names[0]),
        *plan.shared(),
        *mix.targets(names, having(clients, "prepaid"), settings.seed),
    ]
    await cluster.apply("".join(it.policy() for it in targets))
    record = Record(
        targets, settings.seconds, int((settings.seconds - RESTORE_S) // settings.kill_every_s), settings.seed
    )
    provider = await start_provider(stack, record)
    load = Load(clients, provider, record)
    load.envoy_port = await start_envoy(stack, directory, cluster, provider, closed_with_tls(cluster.credentials()))
    for name in plan.GATEWAYS:
        load.gateways[name] = Gateway(name, cluster, provider, record)
        await load.gateways[name].start(stack, directory, targets)
    load.hostile = Hostile((await cluster.ctl("key", "create", plan.HOSTILE))["secret"], provider, record)
    return Rig(directory, cluster, provider, load, record)


async def lose_and_restore(rig: Rig, operator: Operator) -> None:
    """The cluster is lost right after its last calls, so that windows have calls of both clusters if they can."""
    await asyncio.gather(rig.load.run(BEFORE_BACKUP_S), operator.pay(rig.provider.now() + BEFORE_BACKUP_S))
    await rig.back_up()
    await asyncio.gather(rig.load.run(AFTER_BACKUP_S), operator.pay(rig.provider.now() + AFTER_BACKUP_S))
    await rig.restore()
    await operator.reprice()
    await operator.pay_again()


async def soak(stack: AsyncExitStack, directory: Path, programs: Sequence[Program], settings: Settings) -> None:
    """Leaves the logs in `directory`, and also the record once the load has begun."""
    disks = Disks(directory)
    rig = await set_up(stack, directory, programs, settings, disks)
    cluster, load, operator = rig.cluster, rig.load, Operator(rig)
    processes = {name: it.driver.process for name, it in load.clients.items()}
    processes |= {name: it.process for name, it in load.gateways.items()}
    begin = rig.provider.begin()
    with saving(rig.record, directory / RECORD, begin):
        await lose_and_restore(rig, operator)
        # The record's lists exist by now. A collector that went through them would stall this process ever longer.
        gc.freeze()
        async with asyncio.TaskGroup() as group:
            group.create_task(load.run(max(settings.seconds - rig.provider.now(), 0)))
            group.create_task(operator.pay(settings.seconds))
            await rig.rejoin()
            await cluster.add_edge(EDGE, FAR_REGION, via=SURVIVOR)
            group.create_task(operator.change_caps(settings.seconds))
            group.create_task(take_samples(cluster, processes, rig.provider.port, rig.record, begin))
            await strike(rig, disks, RESTORE_S, settings.kill_every_s)
        rig.record.block_starts = await cluster.counted("weir_starts_total", 'source="block"')
        await rig.finish()
