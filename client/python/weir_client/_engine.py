"""What the adapters of engines share: ask, run the function if it is admitted, and settle by its result."""

import hashlib
import inspect
import logging
import traceback
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from . import Call, Client, Deferral, WrongType, sync
from ._base import BaseGrant
from ._names import expect
from ._outcome import grant_misuse_in, has_status
from ._place import Place, held_ticket
from ._upstream import avoiding_failed, moves_on, running
from ._wait import TASKS, THREADS, Way, finish

_log = logging.getLogger("weir_client")
# The attribute that marks a provider's error as final. The error keeps its class, by which callers catch it.
_TOO_LARGE = "_weir_too_large"
# Mistakes that are logged. Each is a line of a program, so only generated code can have more.
_LOGGED_MAX = 1000
_logged: set[object] = set()

Describe = Call | Callable[..., Call]
"""A call, or a function that makes one from the gated function's arguments. Its id is replaced by the engine's."""
Measure = Callable[[Any], Mapping[str, Any] | None]
"""Reads the units that a call used from its result."""


def id_of(key: object) -> str:
    """The same for equal keys, in any process. The ids of engines can be longer than those of calls."""
    return hashlib.blake2b(ascii(key).encode(), digest_size=16).hexdigest()


def fits_nowhere(error: BaseException) -> bool:
    """True for a provider's error, or one raised from it, about a call that is too large for all its upstreams."""
    return any(hasattr(it, _TOO_LARGE) for it in (error, error.__cause__))


def settle_with(grant: BaseGrant, measure: Measure, result: object, log: logging.Logger) -> None:
    """Logs each mistake once instead of raising: the call was paid for, and its engine would make it again."""
    try:
        used = measure(result)
        grant.settle(**({} if used is None else used))
    except Exception as error:
        name = getattr(measure, "__qualname__", type(measure).__name__)
        lines = tuple((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))
        mistake = (getattr(measure, "__code__", name), type(error), lines)
        if mistake not in _logged and len(_logged) < _LOGGED_MAX:
            _logged.add(mistake)
            log.exception("%s could not read the use of a call, so its estimate stays. This is logged once", name)


@dataclass(frozen=True)
class Deferred:
    """The function did not run."""

    retry_in: float
    """Seconds until the next ask."""
    place: Place | None
    """`None` if the cluster did not answer."""
    ticket: str | None
    """For the next ask, if it needs one."""


@dataclass(frozen=True)
class Gated:
    """A function that makes one call to a target."""

    function: Callable[..., Any]
    client: Any
    call: Describe
    actual: Measure | None
    wait: float
    task_of: Callable[[Any], object] | None = None
    """For an engine whose retries have keys of their own: the part of a key that stays the same."""

    def require(self, *, asynchronous: bool) -> None:
        """Raises `WrongType` unless function and client are both for asyncio, or both for threads."""
        if inspect.iscoroutinefunction(self.function) != asynchronous:
            keyword = "async def" if asynchronous else "def, not async def"
            raise WrongType(f"{self.function.__name__} must be defined with {keyword}", field="function")
        kind, name = (Client, "Client") if asynchronous else (sync.Client, "sync.Client")
        if not isinstance(self.client, kind):
            raise WrongType(f"client must be a weir_client.{name} for {self.function.__name__}", field="client")

    def try_run(self, key: object, ticket: str | None, /, *args: Any, **kwargs: Any) -> Any:
        """The function's result, or `Deferred`. Equal keys have the same place in the queue, in any process.

        A call that is too large for its upstream goes to each other one at once, since the engine's next run may be in
        another process. A granted client's refusal is raised as the `Invalid` that it stands for.
        """
        return finish(self._try_run(THREADS, key, ticket, args, kwargs))

    async def try_run_async(self, key: object, ticket: str | None, /, *args: Any, **kwargs: Any) -> Any:
        """As `try_run`."""
        return await self._try_run(TASKS, key, ticket, args, kwargs)

    async def _try_run(self, way: Way, key: object, ticket: str | None, args: Any, kwargs: Any) -> Any:
        task = id_of(key if self.task_of is None else self.task_of(key))
        while True:
            call = self.call(*args, **kwargs) if callable(self.call) else self.call
            expect("call", call, Call, "a Call or return one")
            call = avoiding_failed(replace(call, id=id_of(key)), task)
            answer = await way.returned(self.client.try_admit(call, ticket, wait=self.wait))
            if isinstance(answer, Deferral):
                return Deferred(answer.retry_in, Place.of(call, answer), held_ticket(answer))
            try:
                with running(answer, task):
                    result = await way.returned(self.function(*args, **kwargs))
                    if self.actual is not None:
                        settle_with(answer, self.actual, result, _log)
                    return result
            except Exception as error:
                if (misuse := grant_misuse_in(error)) is not None:
                    raise misuse from error
                # The function may have dealt with the provider's error itself, as by sending a retry.
                is_refused = answer._status >= 400 and has_status(error, answer._status)
                if not is_refused or (await way.returned(answer.verdict())).kind != "too_large":
                    raise
                if not moves_on(call, answer.upstream, task):
                    vars(error)[_TOO_LARGE] = True
                    raise
            ticket = None
