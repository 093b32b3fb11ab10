"""Resumes the tasks or greenlets of one event loop when their operations can go on."""

import os
import resource
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from ._limits import DESCRIPTORS_PER_WATCHING_LOOP, POLL_MAX_S, POLL_MIN_S
from ._native import Wakeups

Callback = Callable[[], object]


class Loop(Protocol):
    """What is needed of asyncio's event loop, or of the hub of gevent or eventlet."""

    def watch(self, descriptor: int, callback: Callback) -> Callback:
        """Calls back whenever the descriptor is readable. Returns what ends that in a forked child."""

    def later(self, seconds: float, callback: Callback) -> Callback:
        """Calls back once. Returns what cancels that."""


class Dispatcher:
    """Has two file descriptors for all waiters of its loop, which keeps it alive. If none can be spared, it polls."""

    def __init__(self, loop: Loop) -> None:
        self.wakeups = Wakeups()
        self._loop = loop
        self._waiting: dict[int, Callback] = {}
        self._unwatch: Callback | None = None
        self._cancel_poll: Callback | None = None
        self._watch()

    def add(self, token: int, resume: Callback) -> None:
        """Calls `resume` once, from the loop, when the token appears in `wakeups`."""
        self._waiting[token] = resume
        if self._unwatch is None:
            self._stop_polling()
            self._poll_in(POLL_MIN_S)

    def remove(self, token: int) -> None:
        """Undoes `add`."""
        self._waiting.pop(token, None)

    def _dispatch(self) -> None:
        for token in self.wakeups.take():
            if (resume := self._waiting.pop(token, None)) is not None:
                resume()

    def _watch(self) -> None:
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if descriptors == resource.RLIM_INFINITY or len(_watching) * DESCRIPTORS_PER_WATCHING_LOOP < descriptors:
            with suppress(OSError):
                self._unwatch = self._loop.watch(self.wakeups.fileno(), self._dispatch)
                _watching.add(self)

    def _poll_in(self, seconds: float) -> None:
        def poll() -> None:
            self._stop_polling()
            self._watch()
            self._dispatch()
            if self._waiting and self._unwatch is None:
                self._poll_in(min(2 * seconds, POLL_MAX_S))

        self._cancel_poll = self._loop.later(seconds, poll)

    def _stop_polling(self) -> None:
        cancel, self._cancel_poll = self._cancel_poll, None
        if cancel is not None:
            cancel()


_dispatchers: weakref.WeakValueDictionary[int, Dispatcher] = weakref.WeakValueDictionary()
_watching: weakref.WeakSet[Dispatcher] = weakref.WeakSet()


def dispatcher_of(owner: object, loop: Callable[[], Loop]) -> Dispatcher:
    """The dispatcher of an event loop or hub. What `loop` makes for a new one must refer to `owner`."""
    dispatcher = _dispatchers.get(id(owner))
    if dispatcher is None:
        dispatcher = _dispatchers[id(owner)] = Dispatcher(loop())
    return dispatcher


def _forget_parent() -> None:
    # A hub goes on in the child, and would take the parent's wakeups from the socket that they share.
    for dispatcher in list(_dispatchers.values()):
        dispatcher._stop_polling()
        if dispatcher._unwatch is not None:
            dispatcher._unwatch()
    _dispatchers.clear()
    _watching.clear()


os.register_at_fork(after_in_child=_forget_parent)
