"""Takes samples of memory, descriptors and disk from the operating system, which must be Linux."""

import asyncio
import os
import time
from asyncio.subprocess import Process
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from runner import Failure
from runner.cluster import Cluster

from .faults import SURVIVOR
from .record import Gauge, Record, Resource, Sample

EVERY_S = 2
FIRST_LOG_FILE = "log/0000000000000001.raftlog"


def resident_bytes(process: Process) -> int:
    return int(Path(f"/proc/{process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def descriptors(process: Process) -> int:
    return len(os.listdir(f"/proc/{process.pid}/fd"))


def disk_bytes(data_dir: Path) -> dict[Resource, int]:
    parts: dict[str, Resource] = {"log": "log", "history": "history"}
    sizes: dict[Resource, int] = {"log": 0, "history": 0, "other files": 0}
    for folder, _, names in os.walk(data_dir):
        for file in (Path(folder, it) for it in names):
            # The node removes files meanwhile.
            with suppress(FileNotFoundError):
                sizes[parts.get(file.relative_to(data_dir).parts[0], "other files")] += file.stat().st_size
    return sizes


def measure(cluster: Cluster, clients: Mapping[str, Process]) -> dict[Gauge, int]:
    """Memory and descriptors of the processes that are never restarted, and the disks of all nodes."""
    values = {}
    lasting: dict[Gauge, Process] = {Gauge(f"node {SURVIVOR}", "memory"): cluster.running[SURVIVOR]}
    lasting |= {Gauge(name, "client memory"): it for name, it in clients.items()}
    for gauge, process in lasting.items():
        # The caller learns of a process that has ended from its exit code.
        with suppress(FileNotFoundError, ProcessLookupError):
            values[gauge] = resident_bytes(process)
            values[Gauge(gauge.owner, "descriptors")] = descriptors(process)
    for node in cluster.nodes:
        values |= {Gauge(f"node {node}", part): size for part, size in disk_bytes(cluster.data_dir(node)).items()}
    return values


async def take_samples(cluster: Cluster, clients: Mapping[str, Process], record: Record, begin: float) -> None:
    """Runs as long as the load, and fails if a process ends that nobody has killed."""
    while (at := time.monotonic() - begin) < record.seconds:
        for name, process in {**clients, **{f"node {node}": it for node, it in cluster.running.items()}}.items():
            if process.returncode is not None:
                raise Failure(f"{name} ended by itself, with the code {process.returncode}")
        # In a thread, so that a slow disk does not stall the provider.
        for gauge, value in (await asyncio.to_thread(measure, cluster, clients)).items():
            record.samples[gauge].append(Sample(at, value))
        await asyncio.sleep(EVERY_S)
    record.reused_log = {f"node {it}" for it in cluster.nodes if not (cluster.data_dir(it) / FIRST_LOG_FILE).exists()}
