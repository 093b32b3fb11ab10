"""Compares the gateway with LiteLLM's proxy under overload, and while a deployment dies: `bash .ci/gateway compare`.

It prints the table of docs/concepts/comparison.md. benches/README.md has the method. Linux only.
"""

import argparse
import asyncio
import io
import itertools
import json
import math
import os
import random
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, redirect_stdout, suppress
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from answers import WORD
from caller import ask
from deployments import COUNTINGS, LIMITS, PERIOD_S, Arrival, Deployments, latency_s, prompt
from litellm_proxy.proxy import deployment, proxy_of, python
from load import post, session
from rig import Table, cluster, gateway
from servers import free_port, valkey
from upstream import serving

PROCESSES, WAIT_MAX_S, CALLER_TIMEOUT_S = 2, 10, 60
# In tokens. Inputs are log-normal, and bounded so that each call fits each deployment. Outputs are uniform.
INPUT_MEAN, INPUT_SIGMA, INPUT_MAX, OUTPUT_MAX = 650, 0.8, 8000, 300
# The calls of the mean size that each deployment serves in a period.
CAPACITY = {name: min(it["requests"], it["tokens"] / (INPUT_MEAN + OUTPUT_MAX / 2)) for name, it in LIMITS.items()}
# What each tenant asks for under each load, as a part of the whole capacity.
LOADS = {"overload": {"greedy": 1.0, "modest": 0.3}, "death": {"greedy": 0.55, "modest": 0.3}}
# LiteLLM's strategy that routes by the limits and their use, and its default, which takes the limits as weights.
STRATEGIES: dict[str, Table] = {"usage-based-routing-v2": {"enable_pre_call_checks": True}, "simple-shuffle": {}}


@dataclass(frozen=True)
class Call:
    # Since the load began.
    at_s: float
    tenant: str
    inputs: int
    outputs: int


def calls_of(load: str, seconds: float, seed: int) -> list[Call]:
    """Each tenant's calls, which arrive independently of each other, in the order of their times."""
    calls = []
    for tenant, demand in LOADS[load].items():
        chance, at_s = random.Random(f"{tenant}/{seed}"), 0.0
        while (at_s := at_s + chance.expovariate(demand * sum(CAPACITY.values()) / PERIOD_S)) < seconds:
            inputs = math.ceil(INPUT_MEAN * chance.lognormvariate(-(INPUT_SIGMA**2) / 2, INPUT_SIGMA))
            calls.append(Call(at_s, tenant, min(inputs, INPUT_MAX), chance.randrange(1, OUTPUT_MAX)))
    return sorted(calls, key=lambda it: it.at_s)


@dataclass(frozen=True)
class System:
    # All its processes work in this directory or below it.
    directory: Path
    mock: Deployments
    ports: Sequence[int]
    key: str

    def cpu_s(self) -> float:
        """The processor time of all its processes, with that of their children that have ended."""
        ticks = []
        for process in Path("/proc").glob("[0-9]*"):
            # Another program's process may end meanwhile, or be closed to this user.
            with suppress(OSError):
                if (process / "cwd").readlink().is_relative_to(self.directory):
                    ticks.append(sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15])))
        assert len(ticks) > len(self.ports), f"a process is missing in {self.directory}"
        return sum(ticks) / os.sysconf("SC_CLK_TCK")


def start_weir(stack: ExitStack, directory: Path, mock: Deployments) -> System:
    """Gateways and a node, which are told neither the limits nor how they are counted."""
    directory.mkdir()
    upstreams = "".join(f'[[target.upstream]]\nname = "{it}"\n' for it in LIMITS)
    weir = stack.enter_context(
        cluster(directory / "cluster", f'[[target]]\nname = "llm"\nprovider = "any"\n{upstreams}')
    )
    config = {
        "wait_max": f"{WAIT_MAX_S}s",
        "route": [{"prefix": "/v1", "api": "openai", "target": "llm", "upstreams": list(LIMITS)}],
        "upstream": [{"name": it, "url": mock.url(it), "key_file": "provider.key"} for it in LIMITS],
    }
    key = weir.key("load", "--tenants", "t-*")
    gateways = [stack.enter_context(gateway(directory / str(it), weir, config).running()) for it in range(PROCESSES)]
    return System(directory, mock, [it.port for it in gateways], key)


def start_litellm(stack: ExitStack, directory: Path, mock: Deployments, strategy: str) -> System:
    """Proxies that know the limits and share a Valkey. Their retries and cooldowns are the default ones."""
    directory.mkdir()
    redis = {"redis_host": "127.0.0.1", "redis_port": port_of(stack.enter_context(valkey(directory)))}
    config = {
        "model_list": [
            deployment("chat", "openai/gpt-4o", mock.url(name), {"id": name}, rpm=it["requests"], tpm=it["tokens"])
            for name, it in LIMITS.items()
        ],
        "router_settings": {"routing_strategy": strategy, **STRATEGIES[strategy], **redis},
        # Or `proxy_of` would add Weir's hook.
        "litellm_settings": {"callbacks": []},
    }
    ports = []
    for own in (directory / str(it) for it in range(PROCESSES)):
        own.mkdir()
        ports.append(port_of(stack.enter_context(proxy_of(own, config, LITELLM_OFFLINE_MODE="true")).url))
    return System(directory, mock, ports, "sk-load")


def port_of(url: str) -> int:
    return int(url.rpartition(":")[2])


async def send(http: aiohttp.ClientSession, port: int, call: Call, began_s: float) -> float | None:
    """Makes the call at its time. Returns the seconds that it took beyond the mock's own, or None if it failed."""
    await asyncio.sleep(began_s + call.at_s - time.monotonic())
    request = ask(prompt=prompt(call.inputs, call.outputs), max_tokens=OUTPUT_MAX).at("/v1/chat/completions")
    tenant = {"x-weir-tenant": f"t-{call.tenant}", "x-test-key": json.dumps({"team_id": call.tenant})}
    # On a reused connection, a call could fail only because the server has just closed that as idle.
    request, sent_s = request.plus({**tenant, "connection": "close"}), time.monotonic()
    try:
        async with asyncio.timeout(CALLER_TIMEOUT_S), await post(http, port, request) as response:
            body = await response.read()
    except TimeoutError:
        return None
    if response.status == 429 or response.status >= 500:
        return None
    # Any other error means that the system is set up wrongly, which must not pass for a result.
    assert (response.status, body.count(WORD.encode())) == (200, call.outputs), (response.status, body)
    return time.monotonic() - sent_s - latency_s(call.outputs)


@dataclass(frozen=True)
class Result:
    """What began in the measured seconds."""

    seconds: float
    # Each call, with what `send` has returned.
    outcomes: Sequence[tuple[Call, float | None]]
    arrivals: Sequence[Arrival]
    cpu_s: float

    def capacity_used(self) -> float:
        """The use of each deployment's fuller limit, weighted by the deployment's part of the capacity."""
        used = 0.0
        for name, caps in LIMITS.items():
            costs = [it.cost for it in self.arrivals if (it.deployment, it.status) == (name, 200)]
            used += CAPACITY[name] * max(sum(it[unit] for it in costs) / cap for unit, cap in caps.items())
        return used / sum(CAPACITY.values()) * PERIOD_S / self.seconds

    def failed(self, *tenants: str) -> str:
        return share([wait_s is None for call, wait_s in self.outcomes if call.tenant in tenants])

    def wait(self, quantile: float, *tenants: str) -> str:
        """Of the calls that were served."""
        waits_s = sorted(it for call, it in self.outcomes if call.tenant in tenants and it is not None)
        return f"{waits_s[math.ceil(quantile * len(waits_s)) - 1]:.2f} s" if waits_s else "none"

    def rows(self, load: str) -> dict[str, str]:
        if load == "death":
            demand = f"{100 * sum(LOADS[load].values()):.0f} %"
            return {
                f"failed calls at {demand} of the capacity, if a deployment dies": self.failed(*LOADS[load]),
                "the p95 wait of the others": self.wait(0.95, *LOADS[load]),
            }
        return {
            "calls to the provider that got a 429": share([it.status == 429 for it in self.arrivals]),
            "capacity used": f"{100 * self.capacity_used():.0f} %",
            "failed calls of the modest tenant": self.failed("modest"),
            "its p95 wait": self.wait(0.95, "modest"),
            "failed calls of the greedy tenant": self.failed("greedy"),
            "its median wait": self.wait(0.5, "greedy"),
            "processor time for each call": f"{1000 * self.cpu_s / len(self.outcomes):.1f} ms",
        }


def share(cases: Sequence[bool]) -> str:
    """The part that is true. It is a bare 0 only if none is."""
    if not cases:
        return "none"
    return f"{100 * sum(cases) / len(cases):.1f} %" if any(cases) else "0"


async def measure(system: System, load: str, options: argparse.Namespace) -> Result:
    # The load outlasts the measurement, so that the last measured calls have as many rivals as the others.
    calls = calls_of(load, options.warm_up + options.seconds + WAIT_MAX_S, options.seed)
    began_s = time.monotonic()
    from_s = began_s + options.warm_up
    until_s = from_s + options.seconds
    if load == "death":
        system.mock.dead_s = (from_s + options.seconds / 3, until_s - options.seconds / 3)
    async with session(system.key) as http, asyncio.TaskGroup() as callers:
        ports = itertools.cycle(system.ports)
        tasks = {it: callers.create_task(send(http, next(ports), it, began_s)) for it in calls}
        await asyncio.sleep(from_s - time.monotonic())
        cpu_before_s = system.cpu_s()
        await asyncio.sleep(until_s - time.monotonic())
        cpu_s = system.cpu_s() - cpu_before_s
    outcomes = [(it, task.result()) for it, task in tasks.items() if from_s <= began_s + it.at_s < until_s]
    assert any(wait_s is not None for _, wait_s in outcomes), "none of the measured calls was served"
    return Result(options.seconds, outcomes, [it for it in system.mock.arrivals if from_s <= it.at_s < until_s], cpu_s)


def run(load: str, counting: str, options: argparse.Namespace) -> list[Result]:
    """The results of Weir and of LiteLLM, which are started anew and take the same calls at the same time."""

    async def measure_all(*systems: System) -> list[Result]:
        return await asyncio.gather(*(measure(it, load, options) for it in systems))

    # The servers' logs are printed when they end, and matter only after a failure.
    logs = io.StringIO()
    try:
        with tempfile.TemporaryDirectory() as name, redirect_stdout(logs), ExitStack() as stack:
            directory = Path(name).resolve()
            mocks = [Deployments(free_port(), counting) for _ in range(2)]
            for mock in mocks:
                stack.enter_context(serving(mock))
            weir = start_weir(stack, directory / "weir", mocks[0])
            litellm = start_litellm(stack, directory / "litellm", mocks[1], options.strategy)
            return asyncio.run(measure_all(weir, litellm))
    except Exception:
        print(logs.getvalue())
        raise


def print_rows(load: str, runs: Sequence[Sequence[Result]]) -> None:
    """Prints a column for each system, whose cells have a figure from each run."""
    columns = [[it.rows(load) for it in own] for own in zip(*runs, strict=True)]
    for row in columns[0][0]:
        print(f"| {row} | {' | '.join(' and '.join(it[row] for it in column) for column in columns)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--warm-up", type=int, default=60, help="seconds of load before the measured ones")
    parser.add_argument("--seconds", type=int, default=120, help="measured seconds; limits show only in whole minutes")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS), help="each adds its rows")
    parser.add_argument("--countings", nargs="+", choices=COUNTINGS, default=list(COUNTINGS), help="of the mock")
    parser.add_argument("--strategy", choices=STRATEGIES, default=next(iter(STRATEGIES)), help="of LiteLLM's router")
    parser.add_argument("--seed", type=int, default=1, help="of the calls' times and sizes")
    options = parser.parse_args()
    if options.warm_up < 0 or options.seconds < 1:
        parser.error("--warm-up must be at least 0, and --seconds at least 1")
    version = python("from importlib.metadata import version; print(version('litellm'))", Path.cwd()).strip()
    print(f"The mock counts in {' and in '.join(options.countings)}. LiteLLM's strategy is {options.strategy}.\n")
    print(f"| | Weir | LiteLLM {version} |\n|---|--:|--:|", flush=True)
    for load in options.loads:
        print_rows(load, [run(load, it, options) for it in options.countings])


if __name__ == "__main__":
    main()
