"""Gives up the places of sleeping calls for engines that run no code when a sleeping task is cancelled."""

import logging
import os
import threading
import time
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Generic, TypeVar

from ._base import BaseClient
from ._place import Place
from ._wait import THREADS, finish

K = TypeVar("K", bound=Hashable)

# Sleepers that one process watches, at about a kilobyte each. The places of further ones lapse by themselves.
_SLEEPERS_MAX = 100_000
# Seconds for which a sleeper is watched: the longest deferral is a minute, and soon after it the place lapses.
_WATCH_S = 70.0

_log = logging.getLogger("weir_client")


@dataclass(frozen=True, slots=True)
class _Sleeper:
    client: BaseClient
    place: Place
    until: float


class Sleepers(Generic[K]):
    """The sleeping calls that this process knows of. A thread watches them while there are any."""

    def __init__(self, cancelled: Callable[[list[K]], Iterable[K]], every: float) -> None:
        """Starts nothing.

        Args:
            cancelled: Asks the engine which of these tasks will not return.
            every: Seconds between two such questions.
        """
        self._cancelled, self._every = cancelled, every
        self._reset()
        os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._lock = threading.Lock()
        self._sleepers: dict[K, _Sleeper] = {}
        self._is_watching = False

    def add(self, key: K, client: BaseClient, place: Place) -> None:
        """Watches a task from now on. It does not wait."""
        with self._lock:
            self._sleepers.pop(key, None)
            if len(self._sleepers) < _SLEEPERS_MAX:
                self._sleepers[key] = _Sleeper(client, place, time.monotonic() + _WATCH_S)
            if not self._is_watching:
                threading.Thread(target=self._watch, name="weir-sleepers", daemon=True).start()
                self._is_watching = True

    def forget(self, key: K) -> None:
        """The task holds no place any more."""
        with self._lock:
            self._sleepers.pop(key, None)

    def _watch(self) -> None:
        while True:
            time.sleep(self._every)
            with self._lock:
                now = time.monotonic()
                self._sleepers = {key: it for key, it in self._sleepers.items() if now < it.until}
                watched = dict(self._sleepers)
                if not watched:
                    self._is_watching = False
                    return
            try:
                for key in self._cancelled(list(watched)):
                    with self._lock:
                        if self._sleepers.get(key) is watched[key]:
                            del self._sleepers[key]
                    finish(watched[key].place.give_up(THREADS, watched[key].client))
            except Exception as error:
                # The engine's database may be down, which the engine reports itself.
                _log.info("cannot tell which sleeping calls were cancelled: %r", error)
