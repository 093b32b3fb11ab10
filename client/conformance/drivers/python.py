"""The Python client's driver. The README beside this folder describes the protocol."""

import asyncio
import json
import sys
import time
from collections import Counter
from contextlib import suppress
from functools import cache
from typing import Any
from urllib.parse import urlsplit

from weir_client import Call, Client, Deferral, Grant, http
from weir_client.errors import Rejected, WeirError

Json = dict[str, Any]

ERRORS = {"deadline_passed": "deadline", "tenant_queue_full": "queue_full"} | {
    name: name
    for name in (
        *("never_fits", "deadline", "queue_full", "id_conflict", "target_unknown"),
        *("invalid", "denied", "unavailable", "overloaded"),
    )
}
# The mock has no TLS, and each client would take long to load the system's authorities.
# The runner holds some replies back for a whole round, and bounds each of its own waits.
HTTPX: Json = {"library": "httpx", "verify": False, "trust_env": False, "timeout": None}


class OwnError(Exception):
    """The error by which `throw` leaves the scope."""


def call_of(command: Json) -> Call:
    fields = dict(command["call"])
    if "deadline_ms" in fields:
        fields["deadline"] = fields.pop("deadline_ms") / 1000
    return Call(fields.pop("target"), **fields)


async def get(url: str) -> None:
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        writer.write(f"GET {parts.path} HTTP/1.1\r\nhost: {parts.netloc}\r\nconnection: close\r\n\r\n".encode())
        await reader.read()
    finally:
        writer.close()


async def run(grant: Grant, command: Json) -> None:
    """The body of a scope."""
    if command.get("end") == "not_sent":
        grant.not_sent()
        return
    if command.get("end") == "connection_failed":
        grant.connection_failed()
        return
    await get(command["url"] + (f"/{grant.upstream}" if grant.upstream else ""))
    if "webhook" in command:
        await get(command["webhook"])
    if command.get("end") == "throw":
        raise OwnError
    grant.settle(**command.get("actual", {}))


def ran(grant: Grant, command: Json) -> Json:
    result = "not_sent" if command.get("end") in ("not_sent", "connection_failed") else "sent"
    remaining = {it.limit: it.remaining for it in grant.remaining if result == "sent"}
    return {"result": result, "ungated": grant.ungated, "upstream": grant.upstream, "remaining": remaining}


@cache
def granted_client() -> Any:
    return http.async_granted_client(**HTTPX)


async def post(sender: Any, url: str, command: Json) -> Json:
    """Reads the response to its end. The answer has no `body` if that breaks off."""
    headers = {"content-type": "application/json"}
    async with sender.stream("POST", url, content=command["body"], headers=headers) as response:
        answer = {"result": "answered", "status": response.status_code, "reason": response.headers.get("x-weir-reason")}
        with suppress(Exception):
            answer["body"] = (await response.aread()).decode(errors="replace")
        return answer | ({"prepaid": http.grant_of(response) is None} if "cost" in command else {})


class Driver:
    client: Client

    def __init__(self) -> None:
        self.tasks: dict[int, asyncio.Task[None]] = {}
        self.gated: dict[tuple[str, str], Any] = {}

    async def op_open(self, command: Json) -> Json:
        names = ("token", "mode", "local_share", "ca", "cert", "key", "prepaid")
        options: Json = {name: command[name] for name in names if name in command}
        if "ungated_after_ms" in command:
            options["ungated_after"] = command["ungated_after_ms"] / 1000
        self.client = Client(command["servers"], **options)
        return {"features": ["tls", "prepaid", "transport"]}

    async def op_admit(self, command: Json) -> Json:
        with suppress(OwnError):
            async with self.client.admit(call_of(command)) as grant:
                await run(grant, command)
        return ran(grant, command)

    async def op_fetch(self, command: Json) -> Json:
        call, key = command["call"], (command["call"]["target"], command["provider"])
        if key not in self.gated:
            self.gated[key] = http.async_client(self.client, key[0], provider=key[1], **HTTPX)
        terms = {name: call[name] for name in ("tenant", "priority", "labels")}
        terms |= {name: command[name] for name in ("cost", "cost_max") if name in command}
        with http.context(**terms, max_wait=call["deadline_ms"] / 1000):
            return await post(self.gated[key], command["url"], command)

    async def op_route(self, command: Json) -> Json:
        call = call_of(command)
        while True:
            grant = None
            try:
                async with self.client.admit(call) as grant:
                    url = command["urls"][grant.upstream]
                    answer = await post(granted_client(), url, command)
            except Exception:
                if grant is None or (following := grant.failover(call)) is None:
                    raise
            else:
                if (following := grant.failover(call)) is None:
                    return answer
            call = following

    async def op_try(self, command: Json) -> Json:
        answer = await self.client.try_admit(call_of(command), command.get("ticket"))
        if isinstance(answer, Deferral):
            return {"result": "deferred", "ticket": str(answer.ticket), "retry_in_ms": round(answer.retry_in * 1000)}
        with suppress(OwnError), answer:
            await run(answer, command)
        return ran(answer, command)

    async def op_cancel(self, command: Json) -> Json:
        await self.client.cancel(call_of(command), command["ticket"])
        return {}

    async def op_abort(self, command: Json) -> Json:
        if task := self.tasks.get(command["of"]):
            task.cancel()
        return {}

    async def op_fleet(self, command: Json) -> Json:
        loop = asyncio.get_running_loop()
        until = loop.time() + command["for_ms"] / 1000
        counts = Counter(sent=0, errors=0, prepaid=0)

        async def work() -> None:
            while loop.time() < until:
                try:
                    async with asyncio.timeout_at(until) as waiting, self.client.admit(call_of(command)) as grant:
                        waiting.reschedule(None)
                        await run(grant, command)
                    counts["sent"] += 1
                    counts["prepaid"] += grant.prepaid
                except (WeirError, OSError) as error:
                    if not waiting.expired():
                        counts["errors"] += 1
                        print(time.time(), command["call"]["target"], repr(error), file=sys.stderr)
                        await asyncio.sleep(0.1)

        await asyncio.gather(*[work() for _ in range(command["workers"])])
        return dict(counts)

    async def op_close(self, _: Json) -> Json:
        await self.client.flush()
        return {}

    async def answer(self, command: Json) -> None:
        try:
            answer = await getattr(self, f"op_{command['op']}")(command)
        except asyncio.CancelledError:
            answer = {"result": "error", "error": "aborted"}
        except Exception as error:
            name = ERRORS.get(error.reason, "other") if isinstance(error, WeirError) else "other"
            answer = {"result": "error", "error": name, "detail": repr(error)}
            if isinstance(error, Rejected):
                answer |= {it: getattr(error, it) for it in ("limit", "spent", "refuse_with", "credit", "restored")}
        print(json.dumps({"seq": command["seq"], "result": "ok"} | answer), flush=True)
        del self.tasks[command["seq"]]


async def main() -> None:
    driver, lines = Driver(), asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        command = json.loads(line)
        driver.tasks[command["seq"]] = asyncio.create_task(driver.answer(command))


if __name__ == "__main__":
    asyncio.run(main())
