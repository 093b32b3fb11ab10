"""Envoy in front of the mock provider, with the example configuration, and workers that call through it."""

import asyncio
import re
import time
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path

from . import Failure
from .cluster import PATIENCE_S, POLL_S, Cluster, quoted
from .processes import free_port, kill, spawn
from .provider import Provider

EXAMPLE = Path(__file__).resolve().parents[3] / "deploy/proxies/envoy.yaml"


def replaced(config: str, old: str, new: str) -> str:
    if config.count(old) != 1:
        raise Failure(f"{EXAMPLE} must have {old!r} exactly once")
    return config.replace(old, new)


def closed_with_tls(credentials: dict[str, str]) -> str:
    """The example, changed to present a certificate to the nodes and to send no call without their answer."""
    ca, cert, key = (f"{{ filename: {quoted(credentials[name])} }}" for name in ("ca", "cert", "key"))
    cluster = "\n    - name: weir\n"
    socket = f"""\
      transport_socket:
        name: tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            alpn_protocols: [h2]
            tls_params: {{ tls_maximum_protocol_version: TLSv1_3 }}
            tls_certificates: [{{ certificate_chain: {cert}, private_key: {key} }}]
            validation_context: {{ trusted_ca: {ca} }}
"""
    config = replaced(EXAMPLE.read_text(), "failure_mode_deny: false", "failure_mode_deny: true")
    return replaced(config, cluster, cluster + socket)


async def start_envoy(
    stack: AsyncExitStack, directory: Path, cluster: Cluster, provider: Provider, example: str | None = None
) -> int:
    """Runs the example, or this variant of it, with nothing but its ports changed, and returns the port for calls."""
    ports = {8080: free_port(), 9901: free_port(), 7500: provider.port}
    ports |= dict(zip((7400, 7410, 7420), cluster.ports.values(), strict=True))
    config = directory / "envoy.yaml"
    example = example or EXAMPLE.read_text()
    config.write_text(re.sub(r"(?<=port_value: )\d+", lambda it: str(ports[int(it[0])]), example))
    command = ["envoy", "--config-path", str(config), "--concurrency", "1", "--disable-hot-restart"]
    envoy = await spawn(command, directory / "envoy.log")
    stack.push_async_callback(kill, envoy)
    until = time.monotonic() + PATIENCE_S
    while await status_of(ports[9901], "/ready") != 200:
        if envoy.returncode is not None or time.monotonic() > until:
            raise Failure("Envoy did not become ready")
        await asyncio.sleep(POLL_S)
    return ports[8080]


async def status_of(port: int, path: str) -> int:
    """The status of a request of the tenant `envoy`, or 0 if there is no response."""
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        try:
            writer.write(f"GET {path} HTTP/1.1\r\nhost: api\r\nx-tenant: envoy\r\nconnection: close\r\n\r\n".encode())
            return int((await reader.read())[9:12] or 0)
        finally:
            writer.close()
    except OSError:
        return 0


async def behind_envoy(port: int, path: str, until: float, statuses: Counter[int]) -> None:
    """A worker that knows nothing of Weir."""
    while time.monotonic() < until:
        status = await status_of(port, path)
        statuses[status] += 1
        if status != 200:
            await asyncio.sleep(0.1)
