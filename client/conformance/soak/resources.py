"""Takes samples of memory, descriptors and disk from the operating system, which must be Linux."""

import asyncio
import os
import time
from asyncio.subprocess import Process
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from runner import Failure
from runner.cluster import Cluster

from .plan import GATEWAYS
from .record import Gauge, Record, Resource, Sample
from .rig import EDGE, SURVIVOR

EVERY_S = 5
ESTABLISHED = "01"
FIRST_LOG_FILE = "log/0000000000000001.raftlog"


def resident_bytes(process: Process) -> int:
    """Without the pages of files, such as the program's own, which the system takes back whenever it likes."""
    _, resident, of_files = map(int, Path(f"/proc/{process.pid}/statm").read_text().split()[:3])
    return (resident - of_files) * os.sysconf("SC_PAGE_SIZE")


def open_files(pid: int) -> set[tuple[str, str]]:
    """The number of each descriptor, and what it names."""
    files = set()
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            files.add((link.name, os.readlink(link)))
    return files


def descriptors(pids: Sequence[int], provider_port: int) -> Iterator[dict[Resource, int]]:
    """For each process. Connections come and go with the calls, and would hide a slow leak among the other descriptors.

    A connection is open at both ends, or goes to the provider, which may have closed it before its answer was read.
    """
    before = [open_files(it) for it in pids]
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    live = {f"socket:[{it[9]}]" for it in rows if it[3] == ESTABLISHED or it[2].endswith(f":{provider_port:04X}")}
    for pid, files in zip(pids, before, strict=True):
        # The table says nothing about a socket that came or went while it was read.
        lasting = [name in live for _, name in files & open_files(pid)]
        yield {"connections": lasting.count(True), "descriptors": lasting.count(False)}


def disk_bytes(data_dir: Path) -> dict[Resource, int]:
    parts: dict[str, Resource] = {"log": "log", "history": "history"}
    sizes: dict[Resource, int] = {"log": 0, "history": 0, "other files": 0}
    for folder, _, names in os.walk(data_dir):
        for file in (Path(folder, it) for it in names):
            # The node removes files meanwhile.
            with suppress(FileNotFoundError):
                sizes[parts.get(file.relative_to(data_dir).parts[0], "other files")] += file.stat().st_size
    return sizes


def measure(cluster: Cluster, clients: Mapping[str, Process], provider_port: int) -> dict[Gauge, int]:
    """Memory and descriptors of the processes that are never restarted, and the disks of all nodes."""
    values = {}
    lasting = {**{f"node {it}": cluster.running[it] for it in (SURVIVOR, EDGE)}, **clients}
    # The caller learns of a process that has ended from its exit code.
    with suppress(FileNotFoundError, ProcessLookupError):
        counts = descriptors([it.pid for it in lasting.values()], provider_port)
        for (owner, process), kinds in zip(lasting.items(), counts, strict=True):
            is_driver = owner in clients and owner not in GATEWAYS
            values[Gauge(owner, "client memory" if is_driver else "memory")] = resident_bytes(process)
            values |= {Gauge(owner, kind): it for kind, it in kinds.items()}
    for node in (*cluster.nodes, EDGE):
        sizes = disk_bytes(cluster.data_dir(node))
        if node == EDGE:
            # It has no replica, so it never reuses a file of its log, and the log has no reason to grow.
            sizes["other files"] += sizes.pop("log")
        values |= {Gauge(f"node {node}", part): size for part, size in sizes.items()}
    return values


async def take_samples(
    cluster: Cluster, clients: Mapping[str, Process], provider_port: int, record: Record, begin: float
) -> None:
    """Runs as long as the load, and fails if a process ends that nobody has killed."""
    while (at := time.monotonic() - begin) < record.seconds:
        for name, process in {**clients, **{f"node {node}": it for node, it in cluster.running.items()}}.items():
            if process.returncode is not None:
                raise Failure(f"{name} ended by itself, with the code {process.returncode}")
        # In a thread, so that a slow disk does not stall the provider.
        for gauge, value in (await asyncio.to_thread(measure, cluster, clients, provider_port)).items():
            record.samples[gauge].append(Sample(at, value))
        reused = (it for it in cluster.nodes if not (cluster.data_dir(it) / FIRST_LOG_FILE).exists())
        record.reused_log = {f"node {it}" for it in reused}
        await asyncio.sleep(EVERY_S)
