"""What a process uses, as Linux counts it, and a cap on its memory."""

import ctypes
import os
import re
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path

KIB = 1024
MIB = 1024 * KIB
WATCH_EVERY_S = 0.01


def cpu_s(pid: int) -> float:
    """The time of all threads, also those that have ended. /proc has it only in ticks of 10 ms."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def peak_bytes(pid: int) -> int:
    """The highest resident memory so far. A process that has ended has none."""
    with suppress(FileNotFoundError, ProcessLookupError):
        if found := re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text()):
            return int(found[1]) * KIB
    return 0


class MemoryCap:
    """Kills a process whose resident memory passes the cap, as a container's limit would.

    A resource limit cannot do that: it counts address space, which mimalloc reserves by the gibibyte.
    """

    def __init__(self, pid: int, cap_mib: int) -> None:
        self._pid = pid
        self._cap_mib = cap_mib
        self._peak_bytes = 0
        self._done = threading.Event()
        self._watcher = threading.Thread(target=self._watch)

    def __enter__(self) -> None:
        self._watcher.start()

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self._watcher.join()
        assert self._holds(), f"the process took {self._peak_bytes // MIB} MiB, and may take {self._cap_mib}"

    def _holds(self) -> bool:
        self._peak_bytes = max(self._peak_bytes, peak_bytes(self._pid))
        return self._peak_bytes <= self._cap_mib * MIB

    def _watch(self) -> None:
        while not self._done.wait(WATCH_EVERY_S):
            if not self._holds():
                with suppress(ProcessLookupError):
                    os.kill(self._pid, signal.SIGKILL)
                return
