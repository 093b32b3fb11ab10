"""What exists once in each process: the Rust runtime, its log, and the connections of all clients.

Threads do not survive `fork`, so a child starts its own on first use.
"""

import logging
import multiprocessing.util
import os
import threading
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress

from . import _native, _wait

_log = logging.getLogger("weir_client")


class _Process:
    def __init__(self) -> None:
        self._log_wakeups = _native.Wakeups()
        self.runtime = _native.Runtime(self._log_wakeups)
        self.clients: weakref.WeakKeyDictionary[object, _native.Client] = weakref.WeakKeyDictionary()
        # No thread can be started in an exit handler; `flush` writes the log then.
        with suppress(RuntimeError):
            threading.Thread(target=self._forward_logs, name="weir-log", daemon=True).start()
        # Unlike `atexit`, this also runs when a child of `multiprocessing` ends.
        multiprocessing.util.Finalize(None, flush, exitpriority=0)

    def _forward_logs(self) -> None:
        while True:
            _wait.block_on(self._log_wakeups)
            self.write_logs()

    def write_logs(self) -> None:
        for level, message in self.runtime.take_logs():
            _log.log(level, "%s", message)


_lock = threading.RLock()
_process: _Process | None = None


def client_of(owner: object, seeds: Sequence[str], options: Mapping[str, object]) -> _native.Client:
    """The Rust client of `owner` in this process. It lives as long as its owner."""
    global _process
    if _process is not None and (client := _process.clients.get(owner)) is not None:
        return client
    with _lock:
        if _process is None:
            _process = _Process()
        if owner not in _process.clients:
            _process.clients[owner] = _native.Client(_process.runtime, seeds, options)
        return _process.clients[owner]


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
