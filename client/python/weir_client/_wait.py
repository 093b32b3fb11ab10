"""Runs the Rust client's futures in the task, thread or greenlet that waits for them.

A grant must not be used late, and the Rust client checks that as the last step of its future. Because the caller
polls that future itself, holding the interpreter lock, a busy event loop or a wait for the lock counts as lateness.
Rust's own thread never enters the interpreter: it only wakes a thread, or makes a file descriptor readable. No waiter
has a descriptor of its own.

Logic that waits several times is written once, as a coroutine that is given its `Way`. With `TASKS` it is awaited. With
`THREADS` each wait blocks instead, so the coroutine never suspends, and `finish` runs it without an event loop.
"""

import asyncio
import contextvars
import os
import threading
import time
from collections.abc import Coroutine
from concurrent.futures import CancelledError, Future
from functools import partial
from typing import Any, TypeVar

from ._dispatch import Callback, dispatcher_of
from ._green import current_hub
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
        if (hub := current_hub()) is not None:
            dispatcher, token = dispatcher_of(hub.hub, lambda: hub), id(operation)
            while (ready := operation.poll(dispatcher.wakeups, token)) is None:
                hub.wait(dispatcher, token, daemon=daemon)
            return ready[0]
        wakeups = Wakeups()
        while (ready := operation.poll(wakeups, 0)) is None:
            # By the system's id, which monkey-patching leaves alone.
            is_main = threading.get_native_id() == os.getpid()
            while not wakeups.wait(MAIN_THREAD_WAIT_MS if is_main else THREAD_WAIT_MS):
                pass
        return ready[0]
    finally:
        operation.close()


class Way:
    """How a caller waits: in a task of asyncio, or by blocking its thread or greenlet."""

    def __init__(self, *, blocks: bool) -> None:
        self.blocks = blocks

    async def result(self, operation: Operation[T]) -> T:
        return in_thread(operation) if self.blocks else await in_task(operation)

    async def returned(self, value: Any) -> Any:
        """The result of a function of the caller's kind, which in asyncio has returned an awaitable."""
        return value if self.blocks else await value

    async def sleep(self, seconds: float) -> None:
        """Other greenlets run meanwhile, even if `time.sleep` is not monkey-patched."""
        await self.returned(((current_hub() or time) if self.blocks else asyncio).sleep(seconds))

    async def close(self, stream: Any) -> None:
        await self.returned(stream.close() if self.blocks else stream.aclose())

    async def future(self, future: Future[T]) -> T:
        """The result of another thread's work. An interruption cancels that, unless it is marked as running."""
        try:
            return future.result() if self.blocks else await asyncio.wrap_future(future)
        except CancelledError:
            # Unlike that of `concurrent.futures`, it passes through an SDK.
            raise asyncio.CancelledError from None
        finally:
            future.cancel()


TASKS, THREADS = Way(blocks=False), Way(blocks=True)


def finish(work: Coroutine[Any, Any, T]) -> T:
    """The result of a coroutine that was given `THREADS`."""
    try:
        work.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    except RuntimeError as error:
        # Python puts this in place of a program's own `StopIteration`.
        if error.args == ("coroutine raised StopIteration",) and error.__cause__ is not None:
            raise error.__cause__ from None
        raise
    raise RuntimeError("a coroutine that should block has waited for an event loop")
