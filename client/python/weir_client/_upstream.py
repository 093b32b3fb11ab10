"""Routed calls in engines: where a gated function has to send its call, and which upstreams have failed its task."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING

from ._call import Call
from ._common import UPSTREAMS_MAX
from ._limits import FAILED_TASKS_MAX

if TYPE_CHECKING:
    from ._base import BaseGrant

# No upstream has this name. A call that avoids any name is never the probe of an upstream that is down.
_NO_PROBE = "(retry)"


_granted: ContextVar[str | None] = ContextVar("weir_upstream", default=None)
# By task, the latest last. Each step is atomic, and unlike a lock that is safe across forks.
_failed: OrderedDict[str, tuple[str, ...]] = OrderedDict()
# Likewise, the upstreams for which a task's call is too large.
_too_small: OrderedDict[str, tuple[str, ...]] = OrderedDict()


def granted_upstream() -> str | None:
    """In a gated activity, task or step: the one of its call's `upstreams` to which the call has to go.

    `None` if the call lists none, and outside such a function. So it is in an activity that runs in another process
    than its worker, and in a thread that was started without a copy of the function's context.
    """
    return _granted.get()


def avoiding_failed(call: Call, task: str, *, is_first_run: bool = True) -> Call:
    """The call, which also avoids the upstreams that have not served earlier runs of its task in this process.

    A later run may be the task's last, so it is no probe even if the earlier ones were elsewhere.
    """
    failed = _failed.get(task) or (() if is_first_run or call.avoid else (_NO_PROBE,))
    if not call.upstreams or not failed:
        return call
    too_small = _too_small.get(task, ())
    avoid = list(dict.fromkeys([*too_small, *failed, *(call.avoid or ())]))
    if too_small and set(avoid).issuperset(call.upstreams):
        # An upstream that has failed otherwise may still serve the call.
        avoid = list(too_small)
    return replace(call, avoid=avoid[:UPSTREAMS_MAX])


def moves_on(call: Call, upstream: str | None, task: str) -> bool:
    """Notes that a task's call is too large for this upstream. True if it lists another that has not said so."""
    if upstream is not None and has_other(replace(call, avoid=_too_small.get(task)), upstream):
        _note(_too_small, task, upstream)
        return True
    _too_small.pop(task, None)
    return False


def _note(tasks: OrderedDict[str, tuple[str, ...]], task: str, upstream: str) -> None:
    tasks[task] = tuple(dict.fromkeys([*tasks.pop(task, ()), upstream]))
    if len(tasks) > FAILED_TASKS_MAX:
        with suppress(KeyError):
            tasks.popitem(last=False)


def has_other(call: Call, upstream: str | None) -> bool:
    """True if a call that went to this upstream lists another that it does not avoid.

    False if it has come back to an avoided one. The policy then lacks the others, or they cannot serve it.
    """
    untried = set(call.upstreams or ()).difference(call.avoid or ())
    return upstream in untried and len(untried) > 1


@contextmanager
def running(grant: BaseGrant, task: str) -> Iterator[None]:
    """Around a gated function: sets what `granted_upstream` tells, releases the grant, and notes if the call failed."""
    upstream = grant.upstream
    token = _granted.set(upstream)
    if upstream is not None:
        # Before the call, because an engine starts the next run after a timeout even if this one still hangs.
        _note(_failed, task, upstream)
    has_returned = False
    try:
        with grant:
            yield
        has_returned = True
    finally:
        _granted.reset(token)
        # A stream that a timeout has interrupted is released as served, for what has arrived.
        if has_returned and (grant.outcome is None or grant.outcome.kind == "ok"):
            _failed.pop(task, None)
            _too_small.pop(task, None)
