"""Plays a course to one client, on a cluster and a provider of its own, and notes the facts."""

import asyncio
import signal
import time
from collections.abc import Callable
from pathlib import Path

from runner import Failure, Json
from runner.cluster import NO_HISTORY, PATIENCE_S, POLL_S, Cluster
from runner.decisions import Decisions
from runner.driver import Driver, Pending, Program, answer_to
from runner.operations import Operation
from runner.play import CALL, METERS, PATIENT_RAFT, result_of
from runner.processes import send_signal
from runner.provider import Provider
from runner.proxy import Proxy

from .incidents import TARGETS, Course, Incident
from .policies import HEAD
from .script import UNKNOWN, Facts
from .stage import eventually, flattened

# Heartbeats are most of what idle nodes cost. With these, a sign of a quorum is still recent for every client.
SETTINGS = f"{NO_HISTORY}{PATIENT_RAFT}heartbeat_ms = 200\n"
# Nodes restart this long before an outage is due.
RESTARTS_BEFORE_S = 1
# An incident that spares a quorum lasts this much longer than `ungated_after`.
OUTLASTS_S = 2
# An outage that begins this much later than it is due counts as late. Clients need up to a second.
LATE_S = 5
# What a client gets to take note of an answer, or to hang up.
NOTICES_S = 0.5
# That time passes in steps, each of which takes an answer of the driver too. So a busy machine lengthens it.
STEP_S = 0.05
# Clients listen for the answer to an ask for six seconds after its timeout.
LISTENS_S = 6
# Longer than a client's pause between two tries in a short silence.
WATCHED_S = 2


class LateAnswers(Decisions):
    """Adds the states of an incident whose decisions are `late`."""

    def __init__(self) -> None:
        super().__init__()
        self.passes_only_asks = self.holds_answers = False
        self._held: list[Callable[[], object]] = []

    def take(self, operation: Operation) -> None:
        if self.passes_only_asks and operation.kind != "ask":
            return
        if not self.holds_answers:
            super().take(operation)
        elif operation.intercept:
            operation.intercept(self._held.append)

    def deliver_first(self) -> None:
        """Only the first ask is sure to have been decided, since a client then tries nodes that do not lead."""
        self.holds_answers = False
        for deliver in self._held[:1]:
            deliver()


def _results(commands: list[Pending]) -> list[str]:
    """Without their counts, since a fault may show in any number of targets."""
    return sorted({result_of(it.answer.result()) if it.answer.done() else "waits" for it in commands})


async def _ended(commands: list[Pending], within_s: float = PATIENCE_S / 2) -> list[str]:
    await asyncio.wait([it.answer for it in commands], timeout=within_s)
    return _results(commands)


class CourseStage:
    _driver: Driver

    def __init__(self, course: Course, program: Program, directory: Path) -> None:
        self._course, self._program, self._directory = course, program, directory
        self._decisions, self._provider, size = LateAnswers(), Provider(), len(course.incidents[0].nodes)
        self._cluster = Cluster(
            directory, size, proxied="client", decisions=self._decisions, replicas=size, settings=SETTINGS
        )
        self._targets = [f"course-{it}" for it in range(TARGETS)]
        self._proxies: list[Proxy] = []
        """From the leader's on."""

    async def facts(self) -> Facts:
        await self._set_up()
        facts: Facts = {}
        for incident in self._course.incidents:
            facts.update(flattened(incident.path, await self._play(incident)))
        return facts

    async def close(self) -> None:
        self._provider.close()
        await self._cluster.close()
        if hasattr(self, "_driver"):
            await self._driver.kill()

    async def _set_up(self) -> None:
        await self._provider.start()
        for proxy in self._cluster.proxies:
            await proxy.start()
        await self._cluster.start()
        await self._cluster.apply("".join(f'[[target]]\nname = "{it}"\n{HEAD}{METERS}' for it in self._targets))
        first, servers = await self._cluster.leader() - 1, self._cluster.servers
        self._proxies = self._cluster.proxies[first:] + self._cluster.proxies[:first]
        self._driver = await Driver.start(self._program, self._directory / "client.log")
        options: Json = {"mode": self._course.mode, "ungated_after_ms": self._course.ungated_after_s * 1000}
        opening = self._driver.send("open", servers=servers[first:] + servers[:first], **options)
        await answer_to(self._program.name, opening)

    def _admit(self, targets: list[str], name: str = "call") -> list[Pending]:
        return [self._driver.send("admit", call=CALL | {"target": it}, url=self._provider.url(name)) for it in targets]

    async def _let_run(self, for_s: float = NOTICES_S) -> None:
        for _ in range(round(for_s / STEP_S)):
            await asyncio.sleep(STEP_S)
            # A driver answers an unknown command without its client.
            if await _ended([self._driver.send("nothing")]) == ["waits"]:
                raise Failure("the driver does not answer")

    async def _play(self, incident: Incident) -> Json:
        targets, after_s = self._targets[: incident.targets], self._course.ungated_after_s
        running = await self._begin_calls(targets, name := f"running-{incident.number}")
        began = time.monotonic()
        self._strike(incident)
        calls = self._admit(targets)
        self._provider.finish(name)
        if incident.closes == "at_once":
            await _ended(running, NOTICES_S)
            return await self._close_client(calls)
        ended_after: list[float] = []
        for call in calls:
            call.answer.add_done_callback(lambda _: ended_after.append(time.monotonic() - began))
        if incident.stalls:
            await asyncio.sleep(NOTICES_S)
            send_signal(self._driver.process, signal.SIGSTOP)
            await asyncio.sleep(after_s)
            send_signal(self._driver.process, signal.SIGCONT)
        if "restarts" in incident.nodes:
            await asyncio.sleep(began + after_s - RESTARTS_BEFORE_S - time.monotonic())
            for proxy, reach in zip(self._proxies, incident.nodes, strict=True):
                if reach == "restarts":
                    await proxy.start()
        # Where calls can be decided or the mode has to step in, their end is waited for however busy the machine is.
        is_open_ended = incident.is_total or incident.decisions == "sound"
        lasts_s = after_s + (PATIENCE_S / 2 if is_open_ended else OUTLASTS_S)
        facts: Json = {"told": await _ended(calls, began + lasts_s - time.monotonic())}
        if incident.closes:
            return facts | await self._close_client(calls)
        if incident.is_total and ended_after:
            facts["outage"] = {"is_early": ended_after[0] < after_s, "is_late": ended_after[0] > after_s + LATE_S}
        if incident.decisions == "late":
            self._decisions.deliver_first()
            await self._let_run()
            is_in_time = time.monotonic() < began + LISTENS_S
            facts["told after one answer"] = await _ended(self._admit(targets)) if is_in_time else UNKNOWN
        await self._mend(incident)
        return facts | {"told in the end": await _ended(calls + running)}

    async def _begin_calls(self, targets: list[str], name: str) -> list[Pending]:
        """Returns when a gated call of each target runs, so that nothing is left of the last incident."""
        until = time.monotonic() + PATIENCE_S
        while (results := await _ended(self._admit(targets))) != ["sent"]:
            if time.monotonic() > until:
                raise Failure(f"with all nodes back, calls are still told {results}")
            await asyncio.sleep(POLL_S * 3)
        self._provider.hold(name)
        running = self._admit(targets, name)
        await eventually(lambda: sum(it.name == name for it in self._provider.arrivals) == len(targets))
        return running

    def _strike(self, incident: Incident) -> None:
        for proxy, reach in zip(self._proxies, incident.nodes, strict=True):
            if reach == "hangs":
                proxy.change("lose_all", reset=False)
            elif reach == "bad_gateway":
                proxy.change(reach, reset=False)
            elif reach != "sound":
                proxy.close()
        if incident.decisions == "late":
            self._decisions.passes_only_asks = self._decisions.holds_answers = True
        else:
            self._decisions.change(incident.decisions, "")

    async def _mend(self, incident: Incident) -> None:
        self._decisions.passes_only_asks = False
        self._decisions.change("sound", "")
        for proxy, reach in zip(self._proxies, incident.nodes, strict=True):
            proxy.change("sound", reset=True)
            if reach == "refuses":
                await proxy.start()

    async def _close_client(self, calls: list[Pending]) -> Json:
        closing = self._driver.send("close")
        await _ended([closing])
        # Only Go's result says whether all was delivered.
        facts: Json = {"hangs": not closing.answer.done()}
        later = self._admit(self._targets[:1])
        await self._let_run()
        facts |= {"told": _results(calls), "told to a later call": _results(later)}
        facts["leaves_requests_open"], quiet_from = any(it.owes_answers for it in self._proxies), time.monotonic()
        await asyncio.sleep(WATCHED_S)
        facts["goes_on_sending"] = any(it.asked_at > quiet_from for it in self._proxies)
        return {"closed": facts}
