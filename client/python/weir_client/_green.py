"""Waiting in a greenlet of gevent or eventlet. Neither is imported here: a thread that has a hub waits through it.

So it does not matter whether or when the standard library was monkey-patched.
"""

import sys
from functools import partial
from typing import Any

from ._dispatch import Callback, Dispatcher, Loop

# Any time serves: the waiter only polls once more when it is over.
_KEEP_RUNNING_S = 3_600.0


class Hub(Loop):
    """The event loop of one thread's greenlets."""

    def __init__(self, hub: Any, library: str) -> None:
        self.hub, self._library = hub, library

    def sleep(self, seconds: float) -> None:
        """Runs other greenlets for this long."""
        sys.modules[self._library].sleep(seconds)

    def _soon(self, callback: Callback) -> None:
        self.later(0, callback)

    def _keep_running(self, resume: Callback) -> Callback | None:
        """Keeps the hub from finishing, if it needs that. Returns what lets it finish again."""
        return None

    def wait(self, dispatcher: Dispatcher, token: int, *, daemon: bool) -> None:
        """Runs other greenlets until the token appears. Nobody who waits for the hub to finish waits for a daemon."""
        waiter = _current()
        is_waiting = True

        def resume() -> None:
            # A timeout or a kill may have come first.
            if is_waiting:
                waiter.switch()

        # Not from the dispatcher itself: an exception that ends one greenlet would keep it from resuming the others.
        dispatcher.add(token, partial(self._soon, resume))
        # A hub that finishes raises an error in the thread's main greenlet.
        let_finish = self._keep_running(resume) if not daemon or waiter.parent is None else None
        try:
            self.hub.switch()
        finally:
            is_waiting = False
            dispatcher.remove(token)
            if let_finish is not None:
                let_finish()


class _Gevent(Hub):
    def watch(self, descriptor: int, callback: Callback) -> Callback:
        return _started(self.hub.loop.io(descriptor, 1, ref=False), callback)

    def later(self, seconds: float, callback: Callback) -> Callback:
        return _started(self.hub.loop.timer(seconds, ref=False), callback)

    def _soon(self, callback: Callback) -> None:
        self.hub.loop.run_callback(callback)

    def _keep_running(self, resume: Callback) -> Callback:
        return _started(self.hub.loop.timer(_KEEP_RUNNING_S), resume)


def _started(watcher: Any, callback: Callback) -> Callback:
    def stop() -> None:
        watcher.stop()
        watcher.close()

    watcher.start(callback)
    return stop


class _Eventlet(Hub):
    def watch(self, descriptor: int, callback: Callback) -> Callback:
        # The hub may still have a listener for a closed file with the same number.
        self.hub.mark_as_reopened(descriptor)
        listener = self.hub.add(self.hub.READ, descriptor, lambda _: callback(), lambda _: None, None)

        def forget() -> None:
            # Not `remove`: a child shares its parent's epoll, so the parent would no longer be woken.
            listener.cb = lambda _: None

        return forget

    def later(self, seconds: float, callback: Callback) -> Callback:
        cancel: Callback = self.hub.schedule_call_global(seconds, callback).cancel
        return cancel


def current_hub() -> Hub | None:
    """The hub of this thread, if it has one and the caller can yield to it. Callbacks of the hub itself cannot."""
    # Their public functions would make one.
    existing = getattr(sys.modules.get("gevent._hub_local"), "get_hub_if_exists", None)
    if existing is not None and (hub := existing()) is not None:
        return _Gevent(hub, "gevent") if _current() is not hub else None
    local = getattr(sys.modules.get("eventlet.hubs"), "_threadlocal", None)
    if (hub := getattr(local, "hub", None)) is not None:
        return _Eventlet(hub, "eventlet") if _current() is not hub.greenlet else None
    return None


def _current() -> Any:
    return sys.modules["greenlet"].getcurrent()
