"""Runs the Rust client's futures in the task, thread or greenlet that waits for them.

A grant must not be used late, and the Rust client checks that as the last step of its future. Because the caller
polls that future itself, holding the interpreter lock, a busy event loop or a wait for the lock counts as lateness.
Rust's own thread never enters the interpreter: it only wakes a thread, or makes a file descriptor readable. No waiter
has a descriptor of its own.
"""

import asyncio
import contextvars
import os
import threading
import time
from functools import partial
from typing import TypeVar

from ._dispatch import Callback, dispatcher_of
from ._green import Hub, current_hub
from ._limits import MAIN_THREAD_WAIT_MS, THREAD_WAIT_MS
from ._native import Operation, Wakeups

T = TypeVar("T")


class _Asyncio:
    """A `Loop`. Its callbacks get an empty context, or they would keep the context variables of the first caller."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop

    def watch(self, descriptor: int, callback: Callback) -> Callback:
        contextvars.Context().run(self._loop.add_reader, descriptor, callback)
        # A forked child does not go on with its parent's loop.
        return lambda: None

    def later(self, seconds: float, callback: Callback) -> Callback:
        return self._loop.call_later(seconds, callback, context=contextvars.Context()).cancel


async def in_task(operation: Operation[T]) -> T:
    """The result of an operation. Cancelling the task drops it."""
    loop = asyncio.get_running_loop()
    dispatcher, token = dispatcher_of(loop, partial(_Asyncio, loop)), id(operation)
    try:
        while (ready := operation.poll(dispatcher.wakeups, token)) is None:
            woken = loop.create_future()
            dispatcher.add(token, partial(_resolve, woken))
            await woken
        return ready[0]
    finally:
        dispatcher.remove(token)
        operation.close()


def _resolve(woken: asyncio.Future[None]) -> None:
    if not woken.done():
        woken.set_result(None)


def in_thread(operation: Operation[T], *, daemon: bool = False) -> T:
    """The result of an operation. An exception from a signal handler, or one that is thrown into a greenlet, drops it.

    Args:
        operation: What to wait for.
        daemon: If true, `gevent.wait()` does not wait for it.
    """
    try:
        hub = current_hub()
        return _blocking(operation) if hub is None else _yielding(operation, hub, daemon)
    finally:
        operation.close()


def sleep(seconds: float) -> None:
    """As `time.sleep`, but other greenlets run meanwhile even if that is not monkey-patched."""
    (current_hub() or time).sleep(seconds)


def _blocking(operation: Operation[T]) -> T:
    wakeups = Wakeups()
    while (ready := operation.poll(wakeups, 0)) is None:
        # By the system's id, which monkey-patching leaves alone.
        is_main = threading.get_native_id() == os.getpid()
        while not wakeups.wait(MAIN_THREAD_WAIT_MS if is_main else THREAD_WAIT_MS):
            pass
    return ready[0]


def _yielding(operation: Operation[T], hub: Hub, daemon: bool) -> T:
    dispatcher, token = dispatcher_of(hub.hub, lambda: hub), id(operation)
    while (ready := operation.poll(dispatcher.wakeups, token)) is None:
        hub.wait(dispatcher, token, daemon=daemon)
    return ready[0]
