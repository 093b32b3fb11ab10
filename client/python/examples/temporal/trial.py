"""One workload through one gate, on servers of its own."""

import asyncio
import math
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from agent import Agent
from figures import Record
from fleet import Fleet, provider_policy
from provider import Provider
from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.common import Priority
from workloads import CAPS, TASK_QUEUE, Settings, Workload

#: Windows that pass at least before the measurement: buckets start full, and lines empty.
WARM_UP_WINDOWS = 2
#: Seconds for the last calls after a kill. Those of a killed worker must time out first.
DRAIN_MAX_S = 120


@dataclass(frozen=True)
class Method:
    """What all runs of a comparison have in common."""

    slow: int
    windows: int
    workers: int

    def __str__(self) -> str:
        """For the reader of the figures."""
        return (
            f"The provider allows {CAPS['requests']} requests and {CAPS['tokens']} tokens in each fixed "
            f"window of {self.slow} s, and answers in {50 * self.slow} to {150 * self.slow} ms. "
            f"Each row is one run of {self.windows} windows after a warm-up, with {self.workers} workers."
        )


async def run(workload: Workload, gate: str, method: Method, weir: str) -> Record:
    """Starts everything, runs the load, and ends everything. Raises `FleetError`."""
    slow, seconds, provider = method.slow, method.slow * method.windows, Provider(method.slow)
    async with provider.serve() as url:
        with tempfile.TemporaryDirectory() as folder, closing(Fleet(Path(folder), weir)) as fleet:
            servers = []
            if gate == "weir":
                servers = fleet.start_weir(provider_policy(slow))
            elif gate == "paper":
                servers = fleet.start_valkey()
            temporal = fleet.start_temporal(durable=workload.kill == "temporal", fair=gate == "queue-rate")
            settings = Settings(gate, slow, temporal, url, servers)
            fleet.start_workers(method.workers, settings)

            # Whole windows of the provider, so that no gate can seem to use more than the cap.
            start = slow * (math.ceil(time.time() / slow) + WARM_UP_WINDOWS)
            agents = await _start_agents(workload, settings, until=start + seconds)
            made = {}
            if workload.kill:
                await _sleep_until(start + seconds / 3)
                victim = await asyncio.to_thread(_victim, workload, settings, fleet)
                fleet.kill(victim)
                await _sleep_until(start + 2 * seconds / 3)
                fleet.restart(victim)
            await _sleep_until(start + seconds)
            if workload.kill:
                made = dict(await asyncio.gather(*map(_calls_made, agents)))
            fleet.check()
            fleet.close()
            return Record(start, seconds, slow, provider.requests, fleet.slot_changes(), made)


async def _start_agents(workload: Workload, settings: Settings, until: float) -> list[WorkflowHandle[Agent, int]]:
    client = await Client.connect(settings.temporal)
    starts = (
        client.start_workflow(
            Agent.run,
            args=[settings.gate, tenant, until],
            id=f"{tenant.name}-{number}",
            task_queue=TASK_QUEUE,
            priority=Priority(priority_key=tenant.priority, fairness_key=tenant.name),
        )
        for tenant in workload.tenants
        for number in range(tenant.workflows)
    )
    return await asyncio.gather(*starts)


def _victim(workload: Workload, settings: Settings, fleet: Fleet) -> str:
    if workload.kill == "gate":
        return fleet.leader(settings.gate_servers[0]) if settings.gate == "weir" else "valkey"
    return "worker1" if workload.kill == "worker" else "temporal"


async def _calls_made(agent: WorkflowHandle[Agent, int]) -> tuple[str, int | None]:
    try:
        return agent.id, await asyncio.wait_for(agent.result(), DRAIN_MAX_S)
    except (WorkflowFailureError, asyncio.TimeoutError):
        return agent.id, None


async def _sleep_until(instant: float) -> None:
    await asyncio.sleep(instant - time.time())
