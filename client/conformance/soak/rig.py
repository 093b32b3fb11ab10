"""The parts of a run, and the steps that the soak and the upgrade share."""

import asyncio
import sys
import time
import traceback
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from runner import Failure
from runner.cluster import PATIENCE_S, POLL_S, Cluster

from . import store
from .flatness import MIB
from .judge import early_failures
from .load import Load
from .plan import PERIOD_S, TRUST_ABOVE_S
from .provider import RecordingProvider
from .record import Reading, Record, Row, Span, SpanKind, Stream

RECORD = "record.json"
SHARDS = 2
# A restart would hide a leak, so this node is never killed after the restore. Clients that ask the first node that
# answers thus lose their node, and then come to this one.
SURVIVOR = 2
EDGE = 4
# After a restore, a limit counts as used up for its period, and for up to 11 s more.
USED_UP_S = PERIOD_S + 11
# A client that has lost an answer repeats its release or cancel for up to half a minute.
SETTLE_MAX_S = 30


@contextmanager
def saving(record: Record, file: Path, begin: float) -> Iterator[None]:
    """Saves the record however the run ends. An error ends here and goes into the record; an interruption goes on."""
    record.broke_off = "it was interrupted"
    try:
        yield
        record.broke_off = None
    except Exception as error:
        cause: BaseException = error
        while isinstance(cause, ExceptionGroup):
            cause = cause.exceptions[0]
        record.broke_off = str(cause) if isinstance(cause, Failure) else repr(cause)
        if not isinstance(cause, Failure):
            traceback.print_exc()
    finally:
        record.seconds = min(record.seconds, time.monotonic() - begin)
        store.save(record, file)


async def start_provider(stack: AsyncExitStack, record: Record) -> RecordingProvider:
    provider = RecordingProvider(record)
    stack.callback(provider.close)
    await provider.start()
    stack.callback(asyncio.create_task(provider.watch_for_stalls()).cancel)
    return provider


@dataclass
class Rig:
    directory: Path
    cluster: Cluster
    provider: RecordingProvider
    load: Load
    record: Record
    backed_up_at: float = 0
    looked_back_at: float = 0

    def tell(self, event: str) -> None:
        print(f"{self.provider.now():6.0f} s: {event}", file=sys.stderr)

    async def look_back(self) -> None:
        """Tells how the run stands, so that a failure need not wait for its end. No outage may be under way."""
        record, now = self.record, self.provider.now()
        since = max(self.looked_back_at - max(cap.per_s for it in record.targets for cap in it.caps), 0)
        self.looked_back_at = now
        for it in await asyncio.to_thread(early_failures, record.lately(since, now), since):
            self.tell(f"FAILED: {it.check} of {it.subject}: {it.detail}")
        calls = sum(len(it.arrived) for it in record.calls.values())
        estimated = await self.cluster.counted("weir_estimated_calls_total")
        memory = (
            f"{key.owner} {it[-1].value // MIB}" for key, it in record.samples.items() if "memory" in key.resource
        )
        self.tell(f"{calls} calls, {estimated} estimated by the running nodes; MiB of memory: {', '.join(memory)}")

    async def sleep_until(self, at: float) -> None:
        await asyncio.sleep(at - self.provider.now())

    @asynccontextmanager
    async def span(self, kind: SpanKind) -> AsyncIterator[None]:
        """Notes the time that the block takes, also if the run breaks off in it."""
        begin = self.provider.now()
        try:
            yield
        finally:
            self.record.spans.append(Span(kind, begin, self.provider.now()))

    async def read_accounts(self) -> None:
        """Waits for the last releases, and notes ledgers and balances. The load must have stopped."""
        reading, until = Reading(self.provider.now(), {}, {}, {}), self.provider.now() + SETTLE_MAX_S
        for target in (it for it in self.record.targets if it.priced):
            while (left := (await self.cluster.ctl("target", target.name))["grants"]) and self.provider.now() < until:
                await asyncio.sleep(0.5)
            reading.open_grants[target.name] = left
        for target in (it for it in self.record.targets if it.priced):
            for row in (await self.cluster.ctl("ledger", target.name))["rows"]:
                tenant = row["tenant"] if row["value"] == "large" else f"{row['tenant']}/{row['value']}"
                settled, estimated = (int(Decimal(row[it]).scaleb(12)) for it in ("settled_usd", "estimated_usd"))
                reading.ledger[Stream(target.name, tenant)] = Row(row["calls"], settled, estimated)
            for tenant in target.tenants if target.credit else []:
                limits = (await self.cluster.ctl("quota", target.name, "--tenant", tenant))["limits"]
                reading.balances[Stream(target.name, tenant)] = next(it["balance"] for it in limits if it["credit"])
        self.record.readings.append(reading)

    async def back_up(self) -> None:
        """No call runs meanwhile, so the judge knows exactly which calls the backup has."""
        async with self.span("quiet"):
            await self.read_accounts()
            await self.cluster.ctl("backup", str(self.directory / "weir.backup"))
        self.backed_up_at = self.provider.now()
        self.tell("took a backup")

    async def outlive_prepaid_grants(self) -> None:
        """Calls could still start on a grant of the lost cluster. The judge would take them for the new one's."""
        until = self.provider.now() + SETTLE_MAX_S
        for target in (it for it in self.record.targets if it.prepaid):
            while (state := await self.cluster.ctl("target", target.name))["grants"] or state["waiting"]:
                if self.provider.now() > until:
                    raise Failure(f"{target.name} keeps grants or waiting calls although the load has stopped")
                await asyncio.sleep(POLL_S)

    async def restore(self) -> None:
        """Loses the cluster, and restores the backup on one node. The load must have stopped."""
        await self.outlive_prepaid_grants()
        self.record.spans.append(Span("lost", self.backed_up_at, self.provider.now()))
        async with self.span("restore"):
            await self.cluster.restore(self.directory / "weir.backup", SURVIVOR, "--trust-above", f"{TRUST_ABOVE_S}s")
        self.record.spans.append(Span("used up", self.provider.now(), self.provider.now() + USED_UP_S))
        self.tell("killed all nodes, and restored the backup")

    async def rejoin(self) -> None:
        """Returns when the other nodes have their replicas of the restored cluster."""
        await self.cluster.start()
        until = self.provider.now() + PATIENCE_S
        while True:
            groups = (await self.cluster.ctl("member", "list"))["shards"]
            if all(len(it["voters"]) == len(self.cluster.nodes) and not it["moving_to"] for it in groups):
                break
            if self.provider.now() > until:
                raise Failure("the restored cluster did not get its replicas")
            await asyncio.sleep(0.5)
        await self.cluster.ctl("placement", "--wait", "--timeout", f"{PATIENCE_S:.0f}s")
        self.tell("the other nodes have joined")

    async def finish(self) -> None:
        async with self.span("quiet"):
            await self.load.close()
            await self.read_accounts()
