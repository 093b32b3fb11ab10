"""Plays a round to one implementation, on a cluster and a provider of its own, and notes the facts."""

import asyncio
import json
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import groupby, pairwise
from pathlib import Path
from statistics import quantiles

from runner import Failure, Json
from runner import scenario as steps
from runner.cluster import PATIENCE_S, POLL_S
from runner.driver import Pending, Program
from runner.play import CALL, METERS, Play
from runner.processes import free_port

from .mock import FAILS_AFTER_S, ScriptedProvider, Visit
from .rules import DELEGATE, GATEWAY
from .script import Call, Event, Facts, Fault, Phase, Round, Script
from .wire import Lane, Wire

UNGATED_AFTER_MS = 3000
SPELL_S = 4.5
# Go repeats a release for 30 s before it keeps it, and the others for 10 s.
LONG_OUTAGE_S = 32
# Clients read a policy and its caps in the background, after a target's first calls.
READS_POLICY_S = 2.5
# The books are final when nothing has changed for this long. Nobody tells when a node or a gateway has reported all.
QUIET_S = 1.5
# More would make grants late on a busy machine.
CALLS_AT_A_TIME = 6
# A call that has been refused so often for the reservations of another counts as kept waiting.
REFUSALS_MAX = 5
# Such a call pauses for half a second at least. A busy machine can only lengthen that.
SHORT_PAUSE_S = 0.49
# Random pauses are spread over half a second. The middle half of so many is never this narrow by chance.
PAUSES_MIN, NARROW_S = 30, 0.07
# No pause is above a second. A runner so slow that it sees asks in bunches makes most of them seem longer than this.
LONG_PAUSE_S = 1.2
# The names of the driver protocol for `x-weir-reason`.
REASONS = {"deadline_passed": "deadline", "tenant_queue_full": "queue_full", "malformed": "invalid"}
REASONS |= {"cluster_silent": "unavailable", "upstream_unreachable": "other"}
# Its calls show when the implementation has noticed the end of the outage.
CANARY = Script(number=99, way="fetch", policy='provider = "any"\n', calls=(), profile="openai", path="/v1/responses")


def flattened(path: str, value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for name, it in value.items():
            yield from flattened(f"{path}/{name}", it)
    elif value:
        yield path, value


def waiting_in(target: Json) -> int:
    """The calls in a target's own queue and in those of its accounts."""
    return int(target["waiting"] + target.get("accounts", {}).get("blocked", 0))


def _are_alike(pauses: list[float]) -> bool:
    """Callers who are turned away together, and pause alike, come back together."""
    if len(pauses) < PAUSES_MIN:
        return False
    low, _, high = quantiles(pauses)
    return high - low < NARROW_S and high < LONG_PAUSE_S


async def eventually(is_true: Callable[[], object]) -> None:
    """Gives up in silence, since the facts then show what is missing."""
    until = time.monotonic() + PATIENCE_S / 2
    while not is_true() and time.monotonic() < until:
        await asyncio.sleep(POLL_S)


@dataclass
class Begun:
    """A call that the driver has been given."""

    script: Script
    number: int
    call: Call
    visit: Visit
    commands: list[Pending]

    @property
    def has_ended(self) -> bool:
        return all(it.answer.done() for it in self.commands)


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
        self._running: dict[str, Begun] = {}
        """By target, the call whose reply the provider holds back."""
        self._ended_in_outage: list[Begun] = []
        self._turns = asyncio.Semaphore(CALLS_AT_A_TIME)
        self._facts: dict[str, Facts] = {it.target: {} for it in played.scripts}

    async def facts(self) -> dict[str, Facts]:
        """Plays the round, and returns the facts by target."""
        scripts = self._round.scripts
        await self.set_up()
        await self._apply_policies()
        await self.take(steps.Open(options=self._for_gateway() if self._name == GATEWAY else {}))
        await asyncio.gather(*[self._play(it, "before") for it in scripts])
        if self._running or any(call.in_outage for it in scripts for call in it.calls):
            await asyncio.sleep(READS_POLICY_S)
            await self._outage()
        await self._aftermath()
        for script, books in zip(scripts, await self._final_books(), strict=True):
            self._note(script, "books", books)
            for number, call in enumerate(script.calls, 1):
                reports = self._wire.reports(script.target, number) if call.copies == 1 else []
                unsent = [it for it in reports if it.get("outcome") == "not_sent"]
                self._note_each(script, f"call {number}/report", [it for it in reports if it not in unsent])
                self._note_each(script, f"call {number}/unsent report", unsent)
        return self._facts

    async def close(self) -> None:
        await super().close()
        self._deaf.close()

    async def _apply_policies(self) -> None:
        def policies(scripts: list[Script], more: str) -> str:
            return "".join(
                f'[[target]]\nname = "{it.target}"\n{it.policy.replace("@@", it.suffix)}{more}' for it in scripts
            )

        if restored := [it for it in self._round.scripts if it.is_restored]:
            # The meters come later, since they would begin used up too.
            await self._cluster.apply(policies(restored, METERS[METERS.index("[[target.priority]]") :]))
            await self._cluster.ctl("backup", str(backup := self._directory / "backup"))
            await self._cluster.restore(backup, 1)
        meters = METERS.replace("[[target.limit]]", '[[target.limit]]\ninitial_use = "empty"')
        await self._cluster.apply(policies([*self._round.scripts, CANARY], meters))

    def _for_gateway(self) -> Json:
        routes = [self._route(it) for it in [*self._round.scripts, CANARY]]
        return {"routes": routes, "directory": str(self._directory), "port": free_port(), "admin_port": free_port()}

    async def _outage(self) -> None:
        is_killed = self._round.outage == "killed"
        await self.take(steps.Kill(node="quorum") if is_killed else steps.Network(state="lose_all"))
        lasting = asyncio.sleep(LONG_OUTAGE_S * self._round.is_long)
        await asyncio.gather(lasting, *[self._play(it, "outage") for it in self._round.scripts])
        await self.take(steps.Recover() if is_killed else steps.Network(state="sound"))
        await asyncio.gather(*[self._returned(it) for it in self._round.scripts])
        await self._noticed_return()

    async def _returned(self, script: Script) -> None:
        """Waits for what the outage has kept from the cluster, and ends the call that has outlasted it."""
        if (running := self._running.get(script.target)) and running.call.in_outage:
            await self._reported(running, has_ended=False)
            self._note_each(script, f"call {running.number}/early", self._wire.reports(script.target, running.number))
        outlasting = [running] if running else []
        await self._finish(script, "return")
        for begun in [it for it in self._ended_in_outage if it.script is script] + outlasting:
            if begun.call.in_outage:
                await self._reported(begun, has_ended=True)
            elif begun is not running:
                await self._note_releases(begun)

    async def _reported(self, begun: Begun, *, has_ended: bool) -> None:
        def is_reported() -> bool:
            reports = self._wire.reports(begun.script.target, begun.number)
            sent = [it for it in reports if it.get("outcome") != "not_sent" and not (has_ended and it.get("running"))]
            return len(sent) >= len(begun.visit.received)

        # A node's own reports cannot be seen, so only the quiet books tell of them.
        await eventually(lambda: self._name == DELEGATE or is_reported())

    async def _noticed_return(self) -> None:
        call = Call(command={"call": {"deadline_ms": 10_000}, "body": '{"model": "chat", "input": "Hello"}'})
        until = time.monotonic() + PATIENCE_S
        while time.monotonic() < until:
            answer = await self._answer_in_time(
                self._send(CANARY, call, "1", "fetch" if self._name == GATEWAY else "admit")
            )
            # A gateway does not tell whether a call was gated, but only such a call is released.
            if self._wire.lanes[CANARY.target, "release"].seen or (answer["result"], answer.get("ungated")) == (
                "sent",
                False,
            ):
                return
            await asyncio.sleep(POLL_S)
        raise Failure("the outage does not end")

    async def _answer_in_time(self, pending: Pending) -> Json:
        self._until = time.monotonic() + PATIENCE_S
        return await self._answer(pending)

    async def _aftermath(self) -> None:
        """Plays the last calls, and closes a client while their releases are pending."""
        if self._round.spell:
            self._wire.change(self._round.spell, "")
            asyncio.get_running_loop().call_later(SPELL_S, self._wire.change, "sound", "")
        await asyncio.gather(*[self._play(it, "after") for it in self._round.scripts])
        if self._name not in (DELEGATE, GATEWAY):
            # It may give up a release whose answer was lost. Only the books tell whether one is missing.
            await self._answer_in_time(self._drivers["a"].send("close"))
            await self._drivers.pop("a").kill()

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

    async def _play(self, script: Script, phase: Phase) -> None:
        if phase == "outage":
            await self._finish(script, "outage")
        ungated = [it for it in self._ended_in_outage if it.script is script and it.call.in_outage]
        if phase == "after" and ungated and not any(it.visit.received for it in ungated):
            # Without a report, nothing shows when a client that judges each target has noticed this one's return.
            return
        for number, call in enumerate(script.calls, 1):
            if call.phase != phase:
                continue
            # In an outage, the first call of each target waits, and no grant can be late.
            async with asyncio.Semaphore() if call.in_outage else self._turns:
                begun = self._begin(script, call, number)
                await self._attend(begun)
            if begun.has_ended or not call.runs_until:
                await self._note_end(begun)
            if self._running.get(script.target) is not begun:
                await self._finish(script, "next_call")
        await self._finish(script, "next_call")

    def _begin(self, script: Script, call: Call, number: int) -> Begun:
        if not call.in_outage:
            faults: list[Fault] = ["late_answer"] if call.leaves == "unanswered" else [*call.ask_faults]
            crowd = call.copies * call.is_gathered
            self._wire.lanes[script.target, "ask"] = Lane(faults=faults, denial=call.denial, crowd=crowd)
            self._wire.lanes[script.target, "release"] = Lane(faults=[] if call.runs_until else [*call.release_faults])
        visit = self._mock.visits[script.target] = Visit(list(call.replies), is_held=bool(call.runs_until))
        commands = [self._send(script, call, f"{number}.{it}", script.way) for it in range(call.copies)]
        return Begun(script, number, call, visit, commands)

    def _send(self, script: Script, call: Call, label: str, way: str) -> Pending:
        fields = CALL | call.command["call"] | {"target": script.target}
        fields |= {
            name: [it + script.suffix for it in fields[name]] for name in ("upstreams", "avoid") if name in fields
        }
        fields["labels"] = fields.get("labels", {}) | {"call": label}
        command = call.command | {"call": fields, "provider": script.profile, "path": script.path}
        if "webhook" in command:
            command["webhook"] = self._nowhere + command["webhook"]
        if way == "route":
            command["urls"] = {it + script.suffix: self._url(script, it) + script.path for it in script.upstreams}
        else:
            command["url"] = self._url(script, "") + (script.path if way == "fetch" else "")
        return self._drivers["a"].send(way, **command)

    async def _attend(self, begun: Begun) -> None:
        """Returns when the call has ended or runs on. Meanwhile, it makes each event happen whose time has come."""
        target, call, visit = begun.script.target, begun.call, begun.visit
        until, has_left = time.monotonic() + PATIENCE_S, False
        while not begun.has_ended and time.monotonic() < until:
            if visit.received and visit.is_held and not visit.goes_on.is_set():
                self._running[target] = begun
                if not call.in_outage:
                    self._note_asks(begun)
                return
            asks, running = self._wire.lanes[target, "ask"], self._running.get(target)
            is_beside = running is not None and running.call.runs_until == "next_call" and not call.in_outage
            is_queued = (is_beside or call.leaves == "queued") and waiting_in(await self._target(begun.script))
            is_leaving = {"unanswered": asks.held, "queued": is_queued, None: visit.is_silent}[call.leaves]
            is_kept_waiting = is_queued or len(asks.seen) >= REFUSALS_MAX * call.copies
            if is_leaving and not has_left:
                has_left = True
                self._drivers["a"].send("abort", of=begun.commands[0].seq)
            elif running and is_beside and not call.leaves and is_kept_waiting:
                running.visit.goes_on.set()
            await asyncio.wait([it.answer for it in begun.commands], timeout=POLL_S)

    async def _finish(self, script: Script, event: Event) -> None:
        """Ends the target's running call, if that waits for this event."""
        if (begun := self._running.get(script.target)) and begun.call.runs_until == event:
            del self._running[script.target]
            self._wire.lanes[script.target, "release"].faults += begun.call.release_faults
            begun.visit.goes_on.set()
            await self._attend(begun)
            await self._note_end(begun, is_cut_off=event == "outage")

    async def _note_end(self, begun: Begun, *, is_cut_off: bool = False) -> None:
        script, call, path = begun.script, begun.call, f"call {begun.number}"
        told = [self._told(it) for it in begun.commands]
        if call.copies == 1:
            self._note(script, f"{path}/told", told[0])
            self._note_each(script, f"{path}/request", begun.visit.received)
        else:
            drawn = Counter(upstream for it in told if (upstream := it.pop("upstream", None)))
            kinds = Counter(json.dumps(dict(flattened("", it | {"remaining": None})), sort_keys=True) for it in told)
            self._note(script, f"{path}/told", {"crowd": sorted(kinds.items()), "drawn": drawn})
        if is_cut_off or (call.in_outage and not begun.visit.goes_on.is_set()):
            self._ended_in_outage.append(begun)
        elif not call.in_outage:
            if not begun.visit.goes_on.is_set():
                self._note_asks(begun)
            if call.phase == "before":
                await self._note_releases(begun)

    def _told(self, pending: Pending) -> Json:
        if not pending.answer.done():
            return {"result": "no answer"}
        told = {name: it for name, it in pending.answer.result().items() if name not in ("seq", "detail")}
        if told["result"] == "broken":
            raise Failure(f"{self._name}: {pending.answer.result()['detail']}")
        if reason := told.pop("reason", None):
            return {"result": "error", "error": REASONS.get(reason, reason), "refusal_status": told["status"]}
        if "\ufffd" in (told.get("body") or ""):
            # Each language replaces bytes that are not UTF-8 in its own way.
            told["body"] = "binary"
        return told

    def _note_asks(self, begun: Begun) -> None:
        """Times count only by their lower bounds, which hold on a busy machine too."""
        script, call, path = begun.script, begun.call, f"call {begun.number}"
        lane = self._wire.collect(script.target, "ask")
        asks = list(lane.seen.values())
        for index, ask in enumerate(asks):
            passed_s = call.command["call"]["deadline_ms"] / 1000 - ask.pop("deadline_us", 0) / 1e6
            follows_failure = index > 0 and bool(call.replies[1:]) and not script.dead
            ask["has_new_deadline"] = follows_failure and passed_s < FAILS_AFTER_S
        if not call.replies[1:]:
            # How often a call is refused for another's reservations depends on when that one ends.
            asks = [ask for ask, _ in groupby(asks)]
        self._note_each(script, f"{path}/ask", asks)
        pauses = [b - a for times in lane.begun_at.values() for a, b in pairwise(times) if not call.replies[1:]]
        manners = {"impatient": lane.is_impatient and call.copies == 1, "claims_several_returns": lane.claims > 1}
        manners["pauses_briefly"] = not script.dead and min(pauses, default=SHORT_PAUSE_S) < SHORT_PAUSE_S
        manners["returns_in_step"] = _are_alike(pauses)
        manners["a_crowd_asks_again"] = 1 < call.copies < lane.operations and not call.denial
        self._note(script, f"{path}/asking", manners)

    async def _note_releases(self, begun: Begun) -> None:
        """The next call has to meet the true charge of this one. A grant that stays open shows in the books."""
        script, until = begun.script, time.monotonic() + PATIENCE_S / 2
        running = self._running.get(script.target)
        grants_left = 1 if running and not running.call.in_outage and not running.visit.goes_on.is_set() else 0
        while time.monotonic() < until:
            target = await self._target(script)
            if target["grants"] <= grants_left and not waiting_in(target):
                break
            await asyncio.sleep(POLL_S)
        lane = self._wire.collect(script.target, "release")
        lane.let_go()
        self._note_each(script, f"call {begun.number}/release", list(lane.seen.values()))
        self._note(script, f"call {begun.number}/release escapes its refusal", "MALFORMED" in lane.faults)

    async def _target(self, script: Script) -> Json:
        target: Json = (await self._cluster.read(f"/v1/target?target={script.target}"))["target"]
        return target

    async def _books(self, script: Script) -> Json:
        target = await self._target(script)
        ledger = await self._cluster.read(f"/v1/ledger?target={script.target}")
        used = {it["name"]: it["used"] for it in target["limits"] if it["name"] in ("requests", "tokens")}
        rows = {f"{it.pop('tenant')} {it.pop('value')}": it for it in ledger["rows"]}
        return {"used": used, "grants": target["grants"], "waiting": waiting_in(target), "ledger": rows}

    async def _final_books(self) -> list[Json]:
        before = None
        while (books := [await self._books(it) for it in self._round.scripts]) != before:
            before = books
            await asyncio.sleep(QUIET_S)
        return books
