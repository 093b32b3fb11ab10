"""A plain caller of the HTTP API, which leaves outages to the node that it asks. It knows `admit` and `fleet`.

It repeats a request only where the API tells it to, so a scenario judges the node's delegate and not this driver.
"""

import asyncio
import json
import sys
import uuid
from collections import Counter
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]

POLL_MS = 2_000

options: Json = {}
background: list[asyncio.Task[None]] = []


class Refused(Exception):
    """Its argument has the fields of the protocol's error."""


async def exchange(address: str, path: str, body: Json | None = None) -> Json:
    host, port = address.split(":")
    content = json.dumps(body) if body else ""
    reader, writer = await asyncio.open_connection(host, port)
    try:
        head = f"host: {address}\r\nconnection: close\r\ncontent-length: {len(content)}\r\n"
        writer.write(f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\n{head}\r\n{content}".encode())
        answer: Json = json.loads((await reader.read()).partition(b"\r\n\r\n")[2])
        return answer
    finally:
        writer.close()


async def is_released(node: str, release: Json) -> bool:
    status = (await exchange(node, "/v1/release", release))["status"]
    if status == 400:
        # The node leaves the grant open for the corrected release. This caller knows no better use than its estimate.
        release.pop("actual", None)
        status = (await exchange(node, "/v1/release", release))["status"]
    return isinstance(status, str) or status < 500


async def repeat_release(node: str, release: Json) -> None:
    while not await is_released(node, release):
        await asyncio.sleep(0.1)


async def admit(command: Json) -> Json:
    node, url = options["servers"][0], urlsplit(command["url"])
    request = {"id": uuid.uuid4().hex, "wait_ms": POLL_MS} | command["call"]
    request.pop("with_remaining", None)
    while "grant" not in (answer := await exchange(node, "/v1/admit", request)):
        if answer["status"] >= 500 and answer["reason"] != "OVERLOADED" and options.get("mode") == "closed":
            raise Refused({"error": "unavailable"})
        if answer["status"] < 500 and answer["reason"] != "DEFERRED":
            error = "invalid" if answer["status"] == 400 else answer["reason"].lower()
            own = answer.get("own_limit", {})
            details = {name: answer.get(name) for name in ("limit", "spent", "refuse_with")}
            details |= {"credit": own.get("credit") and answer.get("spent"), "restored": own.get("restored")}
            raise Refused({"error": error} | details)
        await asyncio.sleep(answer.get("retry_in_ms", 100) / 1000)
    end, upstream = command.get("end", "settle"), answer.get("upstream")
    told = {"result": "sent", "ungated": answer.get("ungated", False), "upstream": upstream}
    if end in ("not_sent", "connection_failed"):
        told["result"] = "not_sent"
        release = {"outcome": "not_sent", "connection_failed": end == "connection_failed"}
    else:
        await exchange(url.netloc, url.path + (f"/{upstream}" if upstream else ""))
        told["remaining"] = {it["limit"]: it["remaining"] for it in answer.get("remaining", [])}
        release = {"outcome": "failed"} if end == "throw" else {"actual": command.get("actual")}
    if not await is_released(node, release := {"grant": answer["grant"]} | release):
        background.append(asyncio.create_task(repeat_release(node, release)))
    return told


async def fleet(command: Json) -> Json:
    counts = Counter(sent=0, errors=0)

    async def work() -> None:
        while True:
            try:
                await admit(command)
                counts["sent"] += 1
            except Refused:
                counts["errors"] += 1
                await asyncio.sleep(0.1)

    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*[work() for _ in range(command["workers"])]), command["for_ms"] / 1000)
    return dict(counts)


async def carry_out(command: Json) -> None:
    answer: Json = {}
    try:
        if command["op"] == "open":
            options.update(command)
        else:
            answer = await {"admit": admit, "fleet": fleet}[command["op"]](command)
    except Exception as error:
        answer = {"result": "error", "error": "other", "detail": repr(error)}
        answer |= error.args[0] if isinstance(error, Refused) else {}
    print(json.dumps({"seq": command["seq"], "result": "ok"} | answer), flush=True)


async def main() -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    # The loop keeps only weak references to its tasks.
    tasks = [asyncio.create_task(carry_out(json.loads(line))) async for line in lines]
    for task in tasks:
        task.cancel()


if __name__ == "__main__":
    asyncio.run(main())
