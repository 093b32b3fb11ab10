"""Keeps a process that has used Temporal's SDK from crashing as it exits.

The SDK delivers each result from a thread of its own, through the event loop's `call_soon_threadsafe`. That gives up
the interpreter lock to wake the loop, so the program can end before the thread runs again. Python before 3.14 then
kills the thread, whose Rust frames free Python objects without the lock: SIGSEGV or SIGABRT. Weir has no part in it
(https://github.com/temporalio/sdk-python/issues/300), but a worker's exit status should not depend on luck.
"""

import atexit
import sys
import time
from types import FrameType

from ._limits import EXIT_POLL_S, EXIT_WAIT_S


def _is_delivering(frame: FrameType) -> bool:
    """Python did not start the SDK's thread, so `call_soon_threadsafe` is the outermost frame of its stack."""
    while frame.f_back is not None:
        frame = frame.f_back
    return frame.f_code.co_name == "call_soon_threadsafe"


@atexit.register
def _wait_for_deliveries() -> None:
    until = time.monotonic() + EXIT_WAIT_S
    while any(map(_is_delivering, sys._current_frames().values())) and time.monotonic() < until:
        time.sleep(EXIT_POLL_S)
