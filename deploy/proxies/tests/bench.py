"""Sends a steady load through Envoy with its default timeout, and prints how fast Weir has answered."""

import argparse
import asyncio
import re
import tempfile
import time
from contextlib import redirect_stdout
from pathlib import Path

from rig import Cluster, Proxy, proxy
from servers import free_port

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


def counts(cluster: Cluster, envoy: Proxy) -> dict[str, float]:
    found = {it: cluster.outcomes("envoy", it) for it in ("admitted", "limited", "undecided", "released")}
    found["failed open"] = envoy.stat("cluster.provider.ratelimit.failure_mode_allowed")
    return found | cluster.series("weir_envoy_answer_seconds_bucket")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=2000, help="requests a second")
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--cap", type=int, default=1_000_000, help="the target's requests a second")
    options = parser.parse_args()
    # Servers print their logs when they end, which would bury the figures.
    with redirect_stdout(None), tempfile.TemporaryDirectory() as directory, Cluster(Path(directory)) as cluster:
        target = cluster.target(f'cap = {options.cap * 10}, per = "10s", burst = "100ms"')
        with proxy("envoy", Path(directory), cluster, free_port(), target, EDITS) as envoy:
            asyncio.run(load(envoy.port, options.rate, 2))
            before, began = counts(cluster, envoy), time.monotonic()
            times = asyncio.run(load(envoy.port, options.rate, options.seconds))
            took = time.monotonic() - began
            grown = {name: it - before.get(name, 0) for name, it in counts(cluster, envoy).items()}
    buckets = sorted((float(le[1]), it) for name, it in grown.items() if (le := re.search(r'le="(.*)"', name)))
    total = buckets[-1][1]
    print(f"{len(times) / took:.0f} requests a second")
    for percent in (50, 99):
        bound = next(le for le, it in buckets if it >= total * percent / 100)
        whole = times[len(times) * percent // 100]
        print(f"p{percent}: at most {bound * 1000:g} ms in Weir, {whole * 1000:.1f} ms through Envoy and the provider")
    print(", ".join(f"{name}: {it:.0f}" for name, it in grown.items() if "{" not in name))


if __name__ == "__main__":
    main()
