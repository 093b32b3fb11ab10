"""Plays a round to one implementation, on a cluster and a provider of its own, and notes the facts."""

import asyncio
import socket
import time
import zlib
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from runner import Failure, Json
from runner import scenario as steps
from runner.cluster import PATIENCE_S, POLL_S
from runner.driver import Pending, Program
from runner.play import CALL, METERS, Play
from runner.processes import free_port
from runner.provider import Provider, Response

from .rules import DELEGATE, GATEWAY
from .script import Call, Facts, Round, Script
from .wire import Wire

UNGATED_AFTER_MS = 3000
# Clients read a policy and its caps in the background, after a target's first calls.
READS_POLICY_S = 2.5
# The books are final when nothing has changed for this long. Nobody tells when a node or a gateway has reported all.
QUIET_S = 1.5
# More would make grants late on a busy machine.
CALLS_AT_A_TIME = 6
# The names of the driver protocol for `x-weir-reason`.
REASONS = {"deadline_passed": "deadline", "tenant_queue_full": "queue_full", "malformed": "invalid"}
REASONS |= {"cluster_silent": "unavailable", "upstream_unreachable": "other"}


def flattened(path: str, value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for name, it in value.items():
            yield from flattened(f"{path}/{name}", it)
    elif value:
        yield path, value


class ScriptedProvider(Provider):
    """Gives each target the replies of its current call."""

    def __init__(self) -> None:
        super().__init__()
        self.replies: dict[str, list[Response | None]] = {}
        self.received: defaultdict[str, list[Json]] = defaultdict(list)
        self.silent: set[str] = set()

    async def handle(self, path: str, body: bytes, connection: socket.socket) -> Response:
        target, _, rest = path.partition("/")
        self.received[target].append({"path": rest, "body": zlib.crc32(body)})
        replies = self.replies.get(target, [Response()])
        if reply := replies.pop(0) if replies[1:] else replies[0]:
            return reply
        self.silent.add(target)
        return await asyncio.Future[Response]()


class Stage(Play):
    def __init__(self, played: Round, program: Program, directory: Path) -> None:
        options: Json = {"mode": played.mode, "ungated_after_ms": UNGATED_AFTER_MS}
        options |= {"local_share": 0.5} if played.mode == "local" else {}
        self._round, self._name = played, program.name
        self._wire, self._mock = Wire(readable=program.name != DELEGATE), ScriptedProvider()
        scenario = steps.Scenario(name="scripts", steps=[], options=options)
        delegate: steps.Delegate | None = "follower" if program.name == DELEGATE else None
        super().__init__(scenario, program, directory, delegate, self._wire, self._mock)
        # It refuses connections, and no other program can take its port.
        self._deaf = socket.socket()
        self._deaf.bind(("127.0.0.1", 0))
        self._nowhere = f"http://127.0.0.1:{self._deaf.getsockname()[1]}/"
        self._ungated: list[tuple[str, int, int]] = []
        """The target and the number of each call in the outage, and how often the provider has received it."""
        self._turns = asyncio.Semaphore(CALLS_AT_A_TIME)
        self._facts: dict[str, Facts] = {it.target: {} for it in played.scripts}

    async def facts(self) -> dict[str, Facts]:
        """Plays the round, and returns the facts by target."""
        scripts = self._round.scripts
        await self.set_up()
        policies = [f'name = "{it.target}"\n{it.policy.replace("@", it.suffix)}{METERS}' for it in scripts]
        await self._cluster.apply("".join(f"[[target]]\n{it}" for it in policies))
        await self.take(steps.Open(options=self._for_gateway() if self._name == GATEWAY else {}))
        await asyncio.gather(*[self._play(it, in_outage=False) for it in scripts])
        if later := [it for it in scripts if it.calls[-1].in_outage]:
            await asyncio.sleep(READS_POLICY_S)
            await self._outage(later)
        for script, books in zip(scripts, await self._final_books(), strict=True):
            self._note(script, "books", books)
            for number in range(1, len(script.calls) + 1):
                reports = self._wire.reports(script.target, number)
                unsent = [it for it in reports if it.get("outcome") == "not_sent"]
                self._note_each(script, f"call {number}/report", [it for it in reports if it not in unsent])
                self._note_each(script, f"call {number}/unsent report", unsent)
        return self._facts

    async def close(self) -> None:
        await super().close()
        self._deaf.close()

    def _for_gateway(self) -> Json:
        routes = [self._route(it) for it in self._round.scripts]
        return {"routes": routes, "directory": str(self._directory), "port": free_port(), "admin_port": free_port()}

    async def _outage(self, scripts: list[Script]) -> None:
        is_killed = self._round.outage == "killed"
        await self.take(steps.Kill(node="quorum") if is_killed else steps.Network(state="lose_all"))
        await asyncio.gather(*[self._play(it, in_outage=True) for it in scripts])
        await self.take(steps.Recover() if is_killed else steps.Network(state="sound"))
        # Each ungated call is reported. A node's own reports cannot be seen, so only the quiet books tell of them.
        until = time.monotonic() + PATIENCE_S / 2
        for target, number, sent in self._ungated if self._name != DELEGATE else ():
            while len(self._wire.reports(target, number)) < sent and time.monotonic() < until:
                await asyncio.sleep(POLL_S)

    def _url(self, script: Script, upstream: str) -> str:
        return (
            self._nowhere + script.target
            if upstream in script.dead
            else self._mock.url(f"{script.target}/{upstream or 'only'}")
        )

    def _route(self, script: Script) -> Json:
        urls = {it + script.suffix: self._url(script, it) for it in script.upstreams or [""]}
        return {"target": script.target, "api": script.profile, "urls": urls}

    def _note(self, script: Script, path: str, value: object) -> None:
        self._facts[script.target].update(flattened(path, value))

    def _note_each(self, script: Script, path: str, values: list[Json]) -> None:
        for number, value in enumerate(values, 1):
            self._note(script, f"{path} {number}", value)

    async def _play(self, script: Script, *, in_outage: bool) -> None:
        for number, call in enumerate(script.calls, 1):
            if call.in_outage != in_outage:
                continue
            self._wire.faults[script.target, "ask"] = list(call.ask_faults)
            self._wire.faults[script.target, "release"] = list(call.release_faults)
            self._mock.replies[script.target] = list(call.replies)
            # In an outage, the first call of each target waits, and no grant can be late.
            async with asyncio.Semaphore() if in_outage else self._turns:
                self._note(script, f"call {number}/told", await self._told(script, self._send(script, call, number)))
            received = self._mock.received.pop(script.target, [])
            self._note_each(script, f"call {number}/request", received)
            if in_outage:
                self._ungated.append((script.target, number, len(received)))
            else:
                await self._released(script)
                self._note_each(script, f"call {number}/ask", self._wire.collect(script.target, "ask"))
                releases = self._wire.collect(script.target, "release")
                self._note_each(script, f"call {number}/release", releases)

    def _send(self, script: Script, call: Call, number: int) -> Pending:
        fields = CALL | call.command["call"] | {"target": script.target}
        fields |= {
            name: [it + script.suffix for it in fields[name]] for name in ("upstreams", "avoid") if name in fields
        }
        fields["labels"] = fields.get("labels", {}) | {"call": str(number)}
        command = call.command | {"call": fields, "provider": script.profile, "path": script.path}
        if script.way == "route":
            command["urls"] = {it + script.suffix: self._url(script, it) + script.path for it in script.upstreams}
        else:
            command["url"] = self._url(script, "") + (script.path if script.way == "fetch" else "")
        return self._drivers["a"].send(script.way, **command)

    async def _told(self, script: Script, pending: Pending) -> Json:
        until = time.monotonic() + PATIENCE_S
        while not (await asyncio.wait([pending.answer], timeout=POLL_S))[0]:
            if script.target in self._mock.silent:
                self._mock.silent.remove(script.target)
                self._drivers["a"].send("abort", of=pending.seq)
            if time.monotonic() > until:
                return {"result": "no answer"}
        told = {name: it for name, it in pending.answer.result().items() if name not in ("seq", "detail")}
        if told["result"] == "broken":
            raise Failure(f"{self._name}: {pending.answer.result()['detail']}")
        if reason := told.pop("reason", None):
            return {"result": "error", "error": REASONS.get(reason, reason), "refusal_status": told["status"]}
        return told

    async def _released(self, script: Script) -> None:
        """The next call has to meet the true charge of this one. A grant that stays open shows in the books."""
        until = time.monotonic() + PATIENCE_S / 2
        while (await self._target(script))["grants"] and time.monotonic() < until:
            await asyncio.sleep(POLL_S)

    async def _target(self, script: Script) -> Json:
        target: Json = (await self._cluster.read(f"/v1/target?target={script.target}"))["target"]
        return target

    async def _books(self, script: Script) -> Json:
        target = await self._target(script)
        ledger = await self._cluster.read(f"/v1/ledger?target={script.target}")
        used = {it["name"]: it["used"] for it in target["limits"] if it["name"] in ("requests", "tokens")}
        rows = {f"{it.pop('tenant')} {it.pop('value')}": it for it in ledger["rows"]}
        return {"used": used, "grants": target["grants"], "ledger": rows}

    async def _final_books(self) -> list[Json]:
        before = None
        while (books := [await self._books(it) for it in self._round.scripts]) != before:
            before = books
            await asyncio.sleep(QUIET_S)
        return books
