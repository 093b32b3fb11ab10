"""Runs the Rust client's futures in the task or thread that waits for them.

A grant must not be used late, and the Rust client checks that as the last step of its future. Because the caller
polls that future itself, holding the interpreter lock, a busy event loop or a wait for the lock counts as lateness.
Rust's own thread never enters the interpreter: it only makes a file descriptor readable.
"""

import asyncio
import contextvars
import os
import select
import threading
import weakref
from typing import TypeVar

from ._native import Operation, Wakeups

T = TypeVar("T")


class _Dispatcher:
    """Resumes the tasks of one event loop, which keeps it alive until it is closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.wakeups = Wakeups()
        self.waiting: dict[int, asyncio.Future[None]] = {}
        # The reader would otherwise keep the context variables of the first caller.
        contextvars.Context().run(loop.add_reader, self.wakeups.fileno(), self._dispatch)

    def _dispatch(self) -> None:
        for token in self.wakeups.take():
            woken = self.waiting.get(token)
            if woken is not None and not woken.done():
                woken.set_result(None)


_dispatchers: weakref.WeakValueDictionary[int, _Dispatcher] = weakref.WeakValueDictionary()
_thread = threading.local()


async def in_task(operation: Operation[T]) -> T:
    """The result of an operation. Cancelling the task drops it."""
    loop = asyncio.get_running_loop()
    dispatcher = _dispatchers.get(id(loop))
    if dispatcher is None:
        dispatcher = _dispatchers[id(loop)] = _Dispatcher(loop)
    token = id(operation)
    try:
        while (ready := operation.poll(dispatcher.wakeups, token)) is None:
            woken = dispatcher.waiting[token] = loop.create_future()
            await woken
        return ready[0]
    finally:
        dispatcher.waiting.pop(token, None)
        operation.close()


def in_thread(operation: Operation[T]) -> T:
    """The result of an operation. An exception from a signal handler, as on Ctrl-C, drops it."""
    # Taken out while in use: a signal handler that uses a client must not consume this operation's wakeups.
    wakeups = vars(_thread).pop("wakeups", None) or Wakeups()
    try:
        while (ready := operation.poll(wakeups, 0)) is None:
            block_on(wakeups)
        return ready[0]
    finally:
        _thread.wakeups = wakeups
        operation.close()


def block_on(wakeups: Wakeups) -> None:
    """Waits for a wakeup, without the interpreter lock."""
    readable = select.poll()
    readable.register(wakeups.fileno(), select.POLLIN)
    readable.poll()
    wakeups.take()


def _forget_parent() -> None:
    _dispatchers.clear()
    vars(_thread).clear()


os.register_at_fork(after_in_child=_forget_parent)
