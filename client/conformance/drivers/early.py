"""A driver for the Python client of a release that has none of its own. It knows only what an upgrade needs."""

import asyncio
import json
import socket
import sys
from collections import Counter
from typing import Any
from urllib.parse import urlsplit

from weir_client import Client, WeirError

Json = dict[str, Any]


async def get(url: str) -> None:
    """The request leaves before any other task runs, so that a busy event loop uses none of the send spread."""
    parts = urlsplit(url)
    with socket.socket() as connection:
        connection.connect((parts.hostname, parts.port))
        connection.sendall(f"GET {parts.path} HTTP/1.1\r\nhost: {parts.netloc}\r\nconnection: close\r\n\r\n".encode())
        connection.setblocking(False)
        while await asyncio.get_running_loop().sock_recv(connection, 4096):
            pass


def answer(command: Json, **fields: int) -> None:
    print(json.dumps({"seq": command["seq"], "result": "ok", **fields}), flush=True)


async def fleet(client: Client, command: Json) -> None:
    loop, fields = asyncio.get_running_loop(), dict(command["call"])
    target, until, counts = fields.pop("target"), loop.time() + command["for_ms"] / 1000, Counter(sent=0, errors=0)

    async def work() -> None:
        while loop.time() < until:
            try:
                async with asyncio.timeout_at(until) as waiting, client.admit(target, **fields):
                    waiting.reschedule(None)
                    await get(command["url"])
                counts["sent"] += 1
            except (WeirError, OSError) as error:
                if not waiting.expired():
                    counts["errors"] += 1
                    print(target, repr(error), file=sys.stderr)
                    await asyncio.sleep(0.1)

    await asyncio.gather(*[work() for _ in range(command["workers"])])
    answer(command, **counts)


async def main() -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    opening = json.loads(await lines.readline())
    client = Client(opening["servers"], mode="closed", ungated_after=opening["ungated_after_ms"] / 1000)
    answer(opening)
    async with asyncio.TaskGroup() as fleets:
        while (command := json.loads(await lines.readline()))["op"] == "fleet":
            fleets.create_task(fleet(client, command))
    await client.flush()
    answer(command)


if __name__ == "__main__":
    asyncio.run(main())
