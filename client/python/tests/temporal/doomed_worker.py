"""A worker whose calls never end. Arguments: Temporal's address, the task queue, Weir's address."""

import asyncio
import sys
from datetime import timedelta

from temporalio import activity
from temporalio.client import Client
from temporalio.worker import Worker

from weir_client.temporal import WeirPlugin


@activity.defn
async def chat(prompt: str) -> None:
    print("sent", prompt, flush=True)
    while True:
        activity.heartbeat()
        await asyncio.sleep(0.1)


async def main(temporal: str, queue: str, weir: str) -> None:
    await Worker(
        await Client.connect(temporal),
        task_queue=queue,
        activities=[chat],
        plugins=[WeirPlugin([weir], wait_in_place=60)],
        max_heartbeat_throttle_interval=timedelta(milliseconds=100),
    ).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
