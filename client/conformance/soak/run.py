"""Starts the cluster and the clients, keeps up the load, and collects the record."""

import asyncio
import time
import traceback
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, contextmanager
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

from runner import Failure
from runner.cluster import PATIENCE_S, Cluster
from runner.driver import Driver, Pending, Program, answer_to
from runner.envoy import behind_envoy, closed_with_tls, start_envoy

from . import plan, store
from .faults import SHARDS, kill_leaders
from .provider import RecordingProvider, path_of
from .record import Counts, Record, Row, Stream
from .resources import take_samples

RECORD = "record.json"
# No call may go out without a decision, since no cap is promised for it.
NODE_SETTINGS = '[http]\noutage = "closed"\n'
CLIENT_OPTIONS = {"mode": "closed", "ungated_after_ms": round(PATIENCE_S * 1000), "prepaid": True}


class Client(NamedTuple):
    driver: Driver
    features: Sequence[str]


async def open_clients(
    stack: AsyncExitStack, directory: Path, cluster: Cluster, programs: Sequence[Program]
) -> dict[str, Client]:
    clients = {}
    for program in programs:
        driver = await Driver.start(program, directory / f"client-{program.name}.log")
        stack.push_async_callback(driver.kill)
        opening = driver.send("open", servers=cluster.servers, **cluster.credentials(), **CLIENT_OPTIONS)
        clients[program.name] = Client(driver, (await answer_to(program.name, opening)).get("features", []))
        if "tls" not in clients[program.name].features:
            raise Failure(
                f"the driver {program.name} lacks the feature tls, which client/conformance/README.md describes"
            )
    for feature in ("prepaid", "report"):
        if not any(feature in it.features for it in clients.values()):
            raise Failure(f"no driver has the feature {feature}; add Python's")
    return clients


def start_fleets(clients: Mapping[str, Client], record: Record, provider: RecordingProvider) -> dict[Stream, Pending]:
    fleets = {}
    for target in record.targets:
        for stream in (Stream(target.name, it) for it in target.tenants if it != plan.ENVOY):
            driver, features = clients[stream.tenant]
            fleets[stream] = driver.send(
                "fleet",
                call=target.call(stream.tenant),
                url=provider.url(path_of(stream)),
                actual=plan.ACTUAL if target.priced else None,
                end="report" if target.reports and "report" in features else None,
                workers=target.workers,
                for_ms=round(record.seconds * 1000),
            )
    return fleets


async def read_ledger(cluster: Cluster, record: Record) -> None:
    """All clients have closed, and a client that closes has delivered its releases."""
    for target in (it.name for it in record.targets if it.priced):
        record.open_grants[target] = (await cluster.ctl("target", target))["grants"]
        for row in (await cluster.ctl("ledger", target))["rows"]:
            stream = Stream(target, row["tenant"] if row["value"] == "large" else f"{row['tenant']}/{row['value']}")
            settled, estimated = (int(Decimal(row[it]).scaleb(12)) for it in ("settled_usd", "estimated_usd"))
            record.ledger[stream] = Row(row["calls"], settled, estimated)


async def collect(
    cluster: Cluster, clients: Mapping[str, Client], fleets: Mapping[Stream, Pending], record: Record
) -> None:
    for stream, pending in fleets.items():
        answer = await answer_to(stream.tenant, pending)
        record.counts[stream] = Counts(answer["sent"], answer["errors"], answer.get("prepaid", 0))
    for name, client in clients.items():
        await answer_to(name, client.driver.send("close"))
    await read_ledger(cluster, record)


@contextmanager
def saving(record: Record, file: Path, begin: float) -> Iterator[None]:
    """Saves the record however the run ends. An error ends here and goes into the record; an interruption goes on."""
    record.broke_off = "it was interrupted"
    try:
        yield
        record.broke_off = None
    except Exception as error:
        cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
        record.broke_off = str(cause) if isinstance(cause, Failure) else repr(cause)
        if not isinstance(cause, Failure):
            traceback.print_exc()
    finally:
        record.seconds = min(record.seconds, time.monotonic() - begin)
        store.save(record, file)


async def soak(
    stack: AsyncExitStack, directory: Path, programs: Sequence[Program], seconds: float, kill_every_s: float, seed: int
) -> None:
    """Leaves the logs in `directory`, and also the record once the load has begun."""
    cluster = Cluster(directory, 3, shards=SHARDS, tls=True, settings=NODE_SETTINGS)
    stack.push_async_callback(cluster.close)
    await cluster.start()
    clients = await open_clients(stack, directory, cluster, programs)
    targets = plan.targets(list(clients), [name for name, it in clients.items() if "prepaid" in it.features])
    await cluster.apply("".join(it.policy() for it in targets))
    statuses: Counter[int] = Counter()
    record = Record(targets, seconds, kills_due=int(seconds // kill_every_s), seed=seed, envoy_statuses=statuses)
    provider = RecordingProvider(record)
    stack.callback(provider.close)
    await provider.start()
    envoy_port = await start_envoy(stack, directory, cluster, provider, closed_with_tls(cluster.credentials()))

    begin = provider.begin()
    stack.callback(asyncio.create_task(provider.watch_for_stalls()).cancel)
    fleets = start_fleets(clients, record, provider)
    processes = {name: it.driver.process for name, it in clients.items()}
    with saving(record, directory / RECORD, begin):
        async with asyncio.TaskGroup() as group:
            group.create_task(kill_leaders(cluster, record, begin, kill_every_s, seed))
            group.create_task(take_samples(cluster, processes, provider.port, record, begin))
            for target in (it for it in targets if plan.ENVOY in it.tenants):
                path = f"/{path_of(Stream(target.name, plan.ENVOY))}"
                for _ in range(target.workers):
                    group.create_task(behind_envoy(envoy_port, path, begin + seconds, statuses))
        await collect(cluster, clients, fleets, record)
