"""The place of a call that sleeps on its engine's timer, and how to give it up if the call will not return."""

from __future__ import annotations

import json
import logging
import os
import threading
import time
from collections.abc import Callable, Hashable, Iterable
from contextlib import suppress
from dataclasses import astuple, dataclass
from typing import Any, Generic, TypeVar

from ._answers import Deferral
from ._base import BaseClient
from ._call import Call
from ._wait import THREADS, Way, finish
from .errors import Rejected, WeirError

K = TypeVar("K", bound=Hashable)

# Sleepers that one process watches, at about a kilobyte each. The places of further ones lapse by themselves.
_SLEEPERS_MAX = 100_000
# Seconds for which a sleeper is watched: the longest deferral is a minute, and soon after it the place lapses.
_WATCH_S = 70.0

_log = logging.getLogger("weir_client")


def held_ticket(deferral: Deferral) -> str | None:
    """The ticket, if the call's next ask needs it so that no outage lets it through a limit that is spent.

    The place is kept by the call's id, so other tickets need not travel.
    """
    return str(deferral.ticket) if deferral.ticket.held_for > 0 else None


def is_turned_away(error: BaseException) -> bool:
    """True if an adapter must not ask again.

    The policy says that the call is not to wait, room for its model can be a day away, or somebody has to pay first.
    """
    if not isinstance(error, Rejected):
        return False
    return error.cause in ("queue_max", "shed", "models_full") or error.credit or error.refuse_with is not None


def details_of(error: Rejected) -> dict[str, object]:
    """What a workflow needs to know of a call that was turned away. No time is named for credit, since none helps."""
    details: dict[str, object] = {"cause": error.cause, "limit": error.limit, "retry_in": error.retry_in}
    if error.credit:
        details |= {"credit": True, "retry_in": None}
    return details if error.refuse_with is None else details | {"refuse_with": error.refuse_with}


@dataclass(frozen=True, slots=True)
class Place:
    """All that a cancel needs. Giving it up is always safe: if the call has asked again since, nothing happens."""

    target: str
    tenant: str
    id: str
    ticket: str

    @classmethod
    def of(cls, call: Call, deferral: Deferral) -> Place | None:
        """`None` unless the cluster has put the call in the queue."""
        if deferral.origin != "cluster":
            return None
        return cls(call.target, call.tenant, call.id, str(deferral.ticket))

    def text(self) -> str:
        """For messages, journals and histories, which outlast this version: fields may only be appended."""
        return json.dumps(astuple(self))

    @classmethod
    def read(cls, text: Any) -> Place | None:
        """`None` for anything but the result of `text`."""
        with suppress(TypeError, ValueError, KeyError):
            return cls(*json.loads(text)[:4])
        return None

    async def give_up(self, way: Way, client: BaseClient) -> bool:
        """True if the place was still held. Never raises a `WeirError`, because the place lapses by itself too."""
        # A cancel sends neither priority nor cost.
        call = Call(self.target, tenant=self.tenant, id=self.id, priority="any", cost={"any": 1})
        try:
            return await way.result(client._rust.cancel(call, self.ticket)) == "place_dropped"
        except WeirError as error:
            _log.info("the place of %s at %s was not given up, and will lapse: %s", self.id, self.target, error)
            return False


@dataclass(frozen=True, slots=True)
class _Sleeper:
    client: BaseClient
    place: Place
    until: float


class Sleepers(Generic[K]):
    """For engines that run no code when a sleeping task is cancelled: a thread gives up the places of such tasks."""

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
