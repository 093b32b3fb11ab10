"""What the adapters of Celery, Airflow, Restate and DBOS share: ask, and run the function if it is admitted."""

import hashlib
import inspect
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from . import Call, Client, Deferral, WrongType, sync
from ._base import OK, BaseGrant

_log = logging.getLogger("weir_client")

Describe = Call | Callable[..., Call]
"""A call, or a function that makes one from the gated function's arguments. Its id is replaced by the engine's."""

Measure = Callable[[Any], Mapping[str, int]]
"""Reads the units that a call used from the gated function's result."""


@dataclass(frozen=True)
class Gated:
    """A function that makes one call to a target."""

    function: Callable[..., Any]
    client: Any
    call: Describe
    actual: Measure | None
    wait: float

    def require(self, *, asynchronous: bool) -> None:
        """Raises `WrongType` unless function and client are both for asyncio, or both for threads."""
        if inspect.iscoroutinefunction(self.function) != asynchronous:
            keyword = "async def" if asynchronous else "def, not async def"
            raise WrongType(f"{self.function.__name__} must be defined with {keyword}", field="function")
        kind, name = (Client, "Client") if asynchronous else (sync.Client, "sync.Client")
        if not isinstance(self.client, kind):
            raise WrongType(f"client must be a weir_client.{name} for {self.function.__name__}", field="client")

    def try_run(self, key: object, /, *args: Any, **kwargs: Any) -> Any:
        """The function's result, or a `Deferral`. Equal keys have the same place in line, in any process."""
        answer = self.client.try_admit(self._describe(key, args, kwargs), wait=self.wait)
        if isinstance(answer, Deferral):
            return answer
        with answer:
            return self._settle(answer, self.function(*args, **kwargs))

    async def try_run_async(self, key: object, /, *args: Any, **kwargs: Any) -> Any:
        """As `try_run`."""
        answer = await self.client.try_admit(self._describe(key, args, kwargs), wait=self.wait)
        if isinstance(answer, Deferral):
            return answer
        with answer:
            return self._settle(answer, await self.function(*args, **kwargs))

    def _describe(self, key: object, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Call:
        call = self.call(*args, **kwargs) if callable(self.call) else self.call
        if not isinstance(call, Call):
            raise WrongType(f"call must be a Call or return one, not {type(call).__name__}", field="call")
        # The ids of engines can be longer than those of calls.
        return replace(call, id=hashlib.blake2b(ascii(key).encode(), digest_size=16).hexdigest())

    def _settle(self, grant: BaseGrant, result: object) -> object:
        try:
            grant.release(OK, self.actual(result) if self.actual else None)
        except Exception:
            # The call was served and paid for. If the task failed now, its engine would make it again.
            _log.exception("cannot read what %s used, so the estimate stays", self.function.__name__)
        return result
