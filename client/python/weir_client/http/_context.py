"""What is said about calls: by the arguments of a client, and by the blocks around a request."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import timedelta
from typing import Any, NamedTuple, TypedDict, TypeVar, cast

from .._names import Name, is_bool, name_of
from ..errors import Invalid, WrongType

F = TypeVar("F", bound=Callable[..., Any])

Cost = Mapping[str, int] | Callable[[Any], Mapping[str, int]]
"""Units by dimension, or a function that makes them from the request."""


class Fields(TypedDict, total=False):
    """The keyword arguments of `context`."""

    tenant: Name | None
    priority: str | None
    labels: Mapping[str, str] | None
    cost: Cost | None
    cost_max: Cost | None
    max_wait: float | timedelta | None


class Said(NamedTuple):
    """`Fields` whose types are checked. Their values are checked when a call is asked for."""

    tenant: str | None = None
    priority: str | None = None
    labels: Mapping[str, str] | None = None
    cost: Cost | None = None
    cost_max: Cost | None = None
    max_wait: float | None = None

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> Said:
        if unknown := sorted(fields.keys() - cls._fields):
            message = f"there is no argument {unknown[0]!r}; calls have {', '.join(cls._fields)}"
            raise WrongType(message, field=unknown[0])
        tenant, priority, labels, cost, cost_max, max_wait = map(fields.get, cls._fields)
        _expect("priority", priority, isinstance(priority, str), "a str")
        is_text = isinstance(labels, Mapping) and all(isinstance(it, str) for pair in labels.items() for it in pair)
        _expect("labels", labels, is_text, "a mapping of str to str")
        for name, units in (("cost", cost), ("cost_max", cost_max)):
            _expect(name, units, isinstance(units, Mapping) or callable(units), "a mapping or a function")
        tenant = None if tenant is None else name_of(tenant, "tenant")
        return cls(tenant, priority, dict(labels) if labels else None, cost, cost_max, _seconds_of(max_wait))

    def over(self, outer: Said) -> Said:
        """With what `outer` says and this does not. An upper bound belongs to the cost that it was given with."""
        return Said(
            outer.tenant if self.tenant is None else self.tenant,
            outer.priority if self.priority is None else self.priority,
            {**outer.labels, **self.labels} if outer.labels and self.labels else self.labels or outer.labels,
            outer.cost if self.cost is None else self.cost,
            outer.cost_max if self.cost is None and self.cost_max is None else self.cost_max,
            outer.max_wait if self.max_wait is None else self.max_wait,
        )


said: ContextVar[Said | None] = ContextVar("weir_said", default=None)


@contextmanager
def saying(inner: Said) -> Iterator[None]:
    outer = said.get()
    token = said.set(inner if outer is None else inner.over(outer))
    try:
        yield
    finally:
        # A generator that was abandoned inside the block is closed in another context, which has nothing to undo.
        with suppress(ValueError):
            said.reset(token)


class Block:
    """For one `with`, or as a decorator. That of `contextlib` would end before a coroutine or a generator begins."""

    def __init__(self, inner: Said) -> None:
        self._inner, self._saying = inner, saying(inner)

    def __enter__(self) -> None:
        self._saying.__enter__()

    def __exit__(self, *_: object) -> None:
        self._saying.__exit__(None, None, None)

    def __call__(self, function: F) -> F:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            message = "http.context cannot decorate a generator: use `with http.context(...)` around its request"
            raise WrongType(message, field="function")

        def run(*args: Any, **kwargs: Any) -> Any:
            with saying(self._inner):
                result = function(*args, **kwargs)
            # A plain decorator may hide an `async def`.
            return self._around(result) if inspect.iscoroutine(result) else result

        async def run_async(*args: Any, **kwargs: Any) -> Any:
            return await self._around(function(*args, **kwargs))

        return cast(F, functools.wraps(function)(run_async if inspect.iscoroutinefunction(function) else run))

    async def _around(self, work: Awaitable[Any]) -> Any:
        with saying(self._inner):
            return await work


def _seconds_of(max_wait: Any) -> float | None:
    seconds = max_wait.total_seconds() if isinstance(max_wait, timedelta) else max_wait
    _expect("max_wait", seconds, isinstance(seconds, int | float) and not is_bool(seconds), "seconds or a timedelta")
    if seconds is None:
        return None
    if not 0 < seconds <= timedelta.max.total_seconds():
        raise Invalid(f"max_wait must be a finite number of seconds above 0, not {seconds!r:.80}", field="max_wait")
    return float(seconds)


def _expect(field: str, value: object, is_right: bool, what: str) -> None:
    if value is not None and not is_right:
        raise WrongType(f"{field} must be {what}, not {value!r:.80}", field=field)
