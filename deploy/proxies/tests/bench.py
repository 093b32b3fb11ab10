"""Sends a steady load through Envoy with its default timeout, and prints how fast Weir has answered.

Two controls take the same load first: Envoy without the filter, and with a service that admits everything. If calls
fail open in the second, this machine is too slow for the rate, whatever Weir does.
"""

import argparse
import asyncio
import os
import re
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path

from rig import Cluster, Proxy, StandIns, proxy, until
from servers import free_port, listens, running

# Envoy serves the provider's part too, so that no slow mock takes the processor.
PROVIDER = """  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 7500 } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: provider
                route_config:
                  virtual_hosts:
                    - { name: all, domains: ["*"], routes: [{ match: { prefix: / }, direct_response: { status: 200 } }] }
                http_filters:
                  - name: router
                    typed_config: { "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router }
"""  # noqa: E501
EDITS = {
    "  listeners:\n": PROVIDER,
    "timeout: 5s": "",
    'wait_ms, descriptor_value: "2000"': 'wait_ms, descriptor_value: "0"',
    # The example's own rate limit would refuse a higher rate before Weir sees it.
    "max_tokens: 1000, tokens_per_fill: 1000": "max_tokens: 1000000, tokens_per_fill: 1000000",
}
NO_FILTER = {
    f"- name: {name}\n{' ' * 20}typed": f"- name: {name}\n{' ' * 20}disabled: true\n{' ' * 20}typed"
    for name in ("weir", "weir-end")
}


async def load(port: int, rate: int, seconds: int) -> list[float]:
    """Sends requests at an even pace, however slow the answers are. Returns how long each took from when it was due."""
    idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
    times: list[float] = []

    async def call(due: float) -> None:
        reader, writer = idle.pop() if idle else await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET / HTTP/1.1\r\nhost: bench\r\n\r\n")
        length = re.search(rb"content-length: (\d+)", await reader.readuntil(b"\r\n\r\n"))
        await reader.readexactly(int(length[1]) if length else 0)
        times.append(time.monotonic() - due)
        idle.append((reader, writer))

    began = time.monotonic()
    async with asyncio.TaskGroup() as calls:
        for number in range(rate * seconds):
            due = began + number / rate
            if (early := due - time.monotonic()) > 0:
                await asyncio.sleep(early)
            calls.create_task(call(due))
    for _, writer in idle:
        writer.close()
    return sorted(times)


@dataclass
class Run:
    """What one load has shown."""

    seconds: float
    # The seconds that each request took, in ascending order.
    times: list[float]
    # By how much each counter has grown.
    counts: dict[str, float]
    # The processor time of each process, in seconds.
    busy: dict[str, float]


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user, system = fields[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def measure(
    options: argparse.Namespace, envoy: Proxy, pids: dict[str, int], count: Callable[[], dict[str, float]] = dict
) -> Run:
    """Warms up, and then sends the load. `pids` are the processes beside Envoy, and `count` reads their counters."""

    def read() -> tuple[dict[str, float], dict[str, float]]:
        counts = count() | {"failed open": envoy.stat("cluster.provider.ratelimit.failure_mode_allowed")}
        processes = {"load": os.getpid(), "Envoy": envoy.pid} | pids
        return counts, {name: processor_seconds(pid) for name, pid in processes.items()}

    asyncio.run(load(envoy.port, options.rate, 2))
    before, began = read(), time.monotonic()
    times = asyncio.run(load(envoy.port, options.rate, options.seconds))
    seconds = time.monotonic() - began
    counts, busy = (
        {name: it - old.get(name, 0) for name, it in new.items()} for old, new in zip(before, read(), strict=True)
    )
    return Run(seconds, times, counts, busy)


def measure_controls(options: argparse.Namespace, directory: Path) -> dict[str, Run]:
    nodes = StandIns({node: free_port() for node in (1, 2, 3)})
    command = [sys.executable, Path(__file__).resolve().with_name("admit_all.py"), *nodes.ports.values()]
    with running(command, directory / "service.log") as service:
        until(lambda: all(map(listens, nodes.ports.values())))
        with proxy("envoy", directory, nodes, free_port(), "any", EDITS | NO_FILTER) as envoy:
            without = measure(options, envoy, {})
        with proxy("envoy", directory, nodes, free_port(), "any", EDITS) as envoy:
            trivial = measure(options, envoy, {"service": service.pid})
    return {"Without the filter": without, "With a service that admits everything": trivial}


def measure_weir(options: argparse.Namespace, directory: Path) -> Run:
    with Cluster(directory) as cluster:

        def count() -> dict[str, float]:
            found = {it: cluster.outcomes("envoy", it) for it in ("admitted", "limited", "undecided", "released")}
            return found | cluster.series("weir_envoy_answer_seconds_bucket")

        target = cluster.target(f'cap = {options.cap * 10}, per = "10s", burst = "100ms"')
        pids = {f"node {node}": process.pid for node, process in cluster.processes.items()}
        with proxy("envoy", directory, cluster, free_port(), target, EDITS) as envoy:
            return measure(options, envoy, pids, count)


def show(title: str, run: Run) -> None:
    calls = len(run.times)
    print(f"{title}: {calls / run.seconds:.0f} requests a second")
    buckets = sorted((float(le[1]), it) for name, it in run.counts.items() if (le := re.search(r'le="(.*)"', name)))
    for percent in (50, 99):
        line = f"  p{percent}: {run.times[calls * percent // 100] * 1000:.1f} ms through Envoy and the provider"
        if buckets:
            bound = next(le for le, it in buckets if it >= buckets[-1][1] * percent / 100)
            line += f", at most {bound * 1000:g} ms in Weir"
        print(line)
    print("  " + ", ".join(f"{name}: {it:.0f}" for name, it in run.counts.items() if "{" not in name))
    each = (f"{name} {it / calls * 1e6:.0f} µs ({it / run.seconds:.0%})" for name, it in run.busy.items())
    print("  processor time for a call (and share of a core): " + ", ".join(each))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=500, help="requests a second")
    parser.add_argument("--seconds", type=int, default=30, help="for each of the three loads")
    parser.add_argument("--cap", type=int, default=1_000_000, help="the target's requests a second")
    options = parser.parse_args()
    # Servers print their logs when they end, which would bury the figures.
    with redirect_stdout(None), tempfile.TemporaryDirectory() as directory:
        runs = measure_controls(options, Path(directory)) | {"With Weir": measure_weir(options, Path(directory))}
    for title, run in runs.items():
        show(title, run)


if __name__ == "__main__":
    main()
