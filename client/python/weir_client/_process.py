"""What exists once in each process: the Rust runtime, its log, and the connections of all clients.

Threads do not survive `fork`, so a child starts its own on first use.
"""

import logging
import multiprocessing.util
import os
import re
import threading
import weakref
from collections.abc import Mapping, Sequence

from . import _native, _use, _wait
from .errors import Unavailable

_log = logging.getLogger("weir_client")


class Shortage(Unavailable, OSError):
    """This process lacks the file descriptors, memory or threads to start a client."""

    retryable = True


class _Process:
    def __init__(self) -> None:
        self.runtime = _native.Runtime()
        self.clients: weakref.WeakKeyDictionary[object, _native.Client] = weakref.WeakKeyDictionary()
        self.has_log_thread = False
        # Unlike `atexit`, this also runs when a child of `multiprocessing` ends.
        multiprocessing.util.Finalize(None, flush, exitpriority=0)

    def start_log_thread(self) -> None:
        self.has_log_thread = True
        try:
            threading.Thread(target=self._forward_logs, name="weir-log", daemon=True).start()
        except RuntimeError:
            # In an exit handler, or for lack of resources. Until there is one, callers and `flush` write the log.
            self.has_log_thread = False
            self.write_logs()

    def _forward_logs(self) -> None:
        while True:
            _wait.in_thread(self.runtime.logged(), daemon=True)
            self.write_logs()

    def write_logs(self) -> None:
        for level, message in self.runtime.take_logs():
            # Each Rust client warns of an ignored name once, and a process may make many clients.
            if found := re.fullmatch("the use of (.+?): (no limit counts .+ no price concerns .+)", message):
                _use.warn(found[1], found[2])
            else:
                _log.log(level, "%s", message)


_lock = threading.RLock()
_process: _Process | None = None


def client_of(owner: object, seeds: Sequence[str], options: Mapping[str, object]) -> _native.Client:
    """The Rust client of `owner` in this process. It lives as long as its owner. Raises `Shortage`."""
    global _process
    process = _process
    if process is None or (client := process.clients.get(owner)) is None:
        try:
            with _lock:
                process = _process = _process or _Process()
                if (client := process.clients.get(owner)) is None:
                    client = process.clients[owner] = _native.Client(process.runtime, seeds, options)
        except OSError as error:
            raise Shortage(f"this process lacks the resources to start a client: {error}") from error
    # Not under the lock, which does not keep other greenlets out: starting a thread lets them run.
    if not process.has_log_thread:
        process.start_log_thread()
    return client


def flush() -> None:
    """Delivers what is pending in all clients of this process, for at most two seconds."""
    if _process is None:
        return
    with _lock:
        for client in _process.clients.values():
            client.flush_later()
    _wait.in_thread(_process.runtime.drain())
    _process.write_logs()


def _forget_parent() -> None:
    global _lock, _process
    _lock, _process = threading.RLock(), None


os.register_at_fork(after_in_child=_forget_parent)
