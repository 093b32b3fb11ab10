"""Plays one scenario with one driver, on a cluster and a provider of their own."""

import asyncio
import json
import time
from pathlib import Path

from . import Failure, Json
from . import scenario as steps
from .cluster import NO_HISTORY, PATIENCE_S, POLL_S, TARGET, Cluster
from .decisions import Decisions
from .driver import Driver, Pending, Program
from .judge import TENANT, Judge
from .operations import PRIORITY
from .provider import Provider

# Only scenarios about outages should meet one, however slow the machine is.
OPTIONS: Json = {"mode": "closed", "ungated_after_ms": 120_000}
CALL: Json = {"target": TARGET, "tenant": TENANT, "priority": PRIORITY, "cost": {"requests": 1}}
# Two limits that never bind. They forget nothing during a scenario, so they show all that was charged.
METERS = """
[[target.limit]]
dimension = "requests"
cap = 1_000_000_000
per = "1h"
burst = "1h"

[[target.limit]]
dimension = "tokens"
cap = 1_000_000_000_000
per = "1h"
burst = "1h"

[[target.priority]]
name = "interactive"
weight = 1

[[target.priority]]
name = "batch"
weight = 1
"""
# Between nodes, heartbeats pass through the proxies of this process, whose stalls must cause no election.
PATIENT_RAFT = "[raft]\nelection_min_ms = 1500\nelection_max_ms = 2000\n"
# Polls begin fast and slow down to this, because each one starts a process.
POLL_MAX_S = 0.8


def result_of(answer: Json) -> str:
    """An answer in the words of `expect`."""
    if answer["result"] == "sent" and answer.get("ungated"):
        return "ungated"
    return str(answer.get("error") if answer["result"] == "error" else answer["result"])


def _require(answer: Json, expected: str) -> None:
    if result_of(answer) != expected:
        raise Failure(f"expected {expected}, but the driver answered {json.dumps(answer)}")


def _http_settings(options: Json) -> str:
    """A client's options, as the configuration of a node that takes its part."""
    keys = {"outage": options["mode"], "ungated_after_ms": options["ungated_after_ms"]}
    return "[http]\n" + "".join(f"{key} = {json.dumps(it)}\n" for key, it in keys.items() if it != "")


class Play:
    """With a `delegate`, the driver asks one such node of three, and the proxies stand between the nodes."""

    def __init__(
        self,
        scenario: steps.Scenario,
        program: Program,
        directory: Path,
        delegate: steps.Delegate | None,
        decisions: Decisions | None = None,
        provider: Provider | None = None,
    ) -> None:
        self._scenario, self._program, self._directory, self._delegate = scenario, program, directory, delegate
        self._options = OPTIONS | scenario.options
        self._decisions = decisions or Decisions()
        kinds = {type(it) for it in scenario.steps} | ({steps.Decisions} if decisions else set())
        self._cluster = Cluster(
            directory,
            3 if delegate else scenario.nodes,
            proxied=None if not kinds & {steps.Network, steps.Decisions} else "peer" if delegate else "client",
            decisions=self._decisions if steps.Decisions in kinds else None,
            replicas=1 if delegate == "no_replica" else 0,
            settings=NO_HISTORY + (PATIENT_RAFT + _http_settings(self._options) if delegate else ""),
        )
        self._provider = provider or Provider()
        self._judge = Judge(self._cluster, self._provider, self._decisions)
        self._options = {"servers": self._cluster.servers} | self._options
        self._asked_node: int | None = None
        self._drivers: dict[str, Driver] = {}
        self._commands: dict[str, tuple[Driver, Pending]] = {}
        self._tickets: dict[str, tuple[Json, str]] = {}
        self._until = 0.0

    async def set_up(self) -> None:
        await self._provider.start()
        for proxy in self._cluster.proxies:
            await proxy.start()
        await self._cluster.start()
        await self._cluster.apply(f'[[target]]\nname = "{TARGET}"\n{self._scenario.policy}\n{METERS}')
        if self._delegate == "no_replica":
            await self._cluster.moved()
        if self._delegate and (node := await self._follower()):
            self._asked_node, self._options["servers"] = node, [self._cluster.address(node)]
        if self._scenario.access:
            self._options = {"token": await self._cluster.enable_access()} | self._options

    async def close(self) -> None:
        self._provider.close()
        await asyncio.gather(self._cluster.close(), *[it.kill() for it in self._drivers.values()])

    async def take(self, step: steps.Step, patience_s: float = PATIENCE_S) -> None:
        """Carries out a step, or raises `Failure`."""
        if isinstance(step, steps.ClientStep):
            if step.client not in self._drivers:
                await self._open(step.client, step.options if isinstance(step, steps.Open) else {})
            elif isinstance(step, steps.Open):
                raise Failure(f"the client {step.client} is open already")
        self._until = time.monotonic() + patience_s
        match step:
            case steps.Admit():
                await self._admit(step)
            case steps.Try():
                await self._try(step)
            case steps.Fleet():
                self._call("fleet", step, workers=step.workers, for_ms=step.for_ms)
            case steps.Cancel():
                call, ticket = self._tickets.pop(step.name)
                _require(await self._answer(self._drivers[step.client].send("cancel", call=call, ticket=ticket)), "ok")
            case steps.Close():
                _require(await self._answer(self._drivers[step.client].send("close")), "ok")
                await self._drivers.pop(step.client).kill()
            case steps.Abort():
                driver, pending = self._commands[step.name]
                _require(await self._answer(driver.send("abort", of=pending.seq)), "ok")
                _require(await self._answer(pending), "aborted")
            case steps.Await():
                _require(await self._answer(self._commands[step.name][1]), step.expect)
            case steps.Finish():
                self._provider.finish(step.name)
            case steps.Kill() | steps.Freeze():
                await self._strike(step)
            case steps.Recover():
                await self._cluster.start()
            case steps.Network():
                await self._judge.note_fault()
                for proxy in self._cluster.proxies:
                    proxy.change(step.state, step.reset)
            case steps.Decisions():
                await self._judge.note_fault()
                self._decisions.change(step.state, step.tenant)
            case steps.Ctl():
                await self._cluster.ctl(*step.arguments)
            case steps.Sleep():
                await asyncio.sleep(step.ms / 1000)
            case steps.See():
                await self._see(step)

    async def _open(self, client: str, options: Json) -> None:
        self._drivers[client] = driver = await Driver.start(self._program, self._directory / f"client-{client}.log")
        self._until = time.monotonic() + PATIENCE_S
        # TOML has no null, so an empty text stands for the client's default.
        options = {name: it for name, it in (self._options | options).items() if it != ""}
        _require(await self._answer(driver.send("open", **options)), "ok")

    async def _answer(self, pending: Pending) -> Json:
        await asyncio.wait([pending.answer], timeout=max(self._until - time.monotonic(), 1))
        if not pending.answer.done():
            raise Failure("the driver did not answer in time")
        return pending.answer.result()

    async def _pause(self, problem: str, seconds: float = POLL_S) -> None:
        """Waits before another look, or fails with `problem` if patience is at its end."""
        if time.monotonic() > self._until:
            raise Failure(problem)
        await asyncio.sleep(seconds)

    def _call(self, op: str, step: steps.CallStep, call: Json = CALL, **fields: object) -> Pending:
        driver, url = self._drivers[step.client], self._provider.url(step.name)
        pending = driver.send(op, call=call | step.call, url=url, actual=step.actual, **fields)
        self._commands[step.name] = driver, pending
        return pending

    async def _admit(self, step: steps.Admit) -> None:
        if step.hold:
            self._provider.hold(step.name)
        pending = self._call("admit", step, end=step.end)
        while step.hold and all(it.name != step.name for it in self._provider.arrivals):
            if pending.answer.done():
                raise Failure(f"the provider never saw the call, and the driver answered {pending.answer.result()}")
            await self._pause("the provider never saw the call", POLL_S / 5)
        if step.expect:
            while result_of(answer := await self._answer(pending)) != step.expect and step.repeat:
                await self._pause(f"no call was {step.expect}; the last answer was {json.dumps(answer)}")
                pending = self._call("admit", step, end=step.end)
            _require(answer, step.expect)
            if any(answer.get(name) != it for name, it in step.tells.items()):
                raise Failure(f"expected {json.dumps(step.tells)}, but the driver answered {json.dumps(answer)}")

    async def _try(self, step: steps.Try) -> None:
        call = CALL | {"id": step.name} | step.call
        end = time.monotonic() + step.for_ms / 1000
        self._until += step.for_ms / 1000
        while True:
            ticket = self._tickets[step.name][1] if step.name in self._tickets else None
            answer = await self._answer(self._call("try", step, call, ticket=ticket))
            if answer["result"] != "deferred":
                return _require(answer, step.expect)
            if not isinstance(answer.get("ticket"), str) or not isinstance(answer.get("retry_in_ms"), int | float):
                raise Failure(f"a deferral needs a ticket and retry_in_ms, but the driver answered {answer}")
            self._tickets[step.name] = call, answer["ticket"]
            # A client may defer a call by itself, as when the machine is slow. That gives it no place.
            queued = step.expect == "queued" and await self._judge.ahead_of(call["id"]) is not None
            if (queued or step.expect == "deferred") and time.monotonic() >= end:
                return None
            await self._pause(f"expected {step.expect}, but the driver still answers {json.dumps(answer)}")

    async def _follower(self) -> int | None:
        leader = await self._cluster.leader()
        return next((it for it in self._cluster.nodes if it != leader), None)

    async def _strike(self, step: steps.Kill | steps.Freeze) -> None:
        if isinstance(step.node, int):
            nodes = [step.node]
        elif step.node == "all":
            nodes = list(self._cluster.nodes)
        elif step.node == "quorum":
            spared = self._asked_node or await self._follower()
            nodes = [it for it in self._cluster.nodes if it != spared]
        else:
            leader = await self._cluster.leader()
            nodes = [it for it in self._cluster.nodes if (it == leader) == (step.node == "leader")]
        await self._judge.note_fault()
        if isinstance(step, steps.Kill):
            await self._cluster.kill(*nodes)
        else:
            for node in nodes:
                self._cluster.freeze(node)

    async def _see(self, step: steps.See) -> None:
        pause = POLL_S
        while objections := await self._judge.objections(step):
            await self._pause("; ".join(objections), pause)
            pause = min(pause * 1.5, POLL_MAX_S)
        end = time.monotonic() + step.for_ms / 1000
        while (left := end - time.monotonic()) > 0:
            await asyncio.sleep(min(left, POLL_MAX_S))
            if objections := await self._judge.objections(step):
                raise Failure("; ".join(objections))
