"""The transports for threads and for asyncio, which hand each request to their gate.

Each must be mixed with the library's class of transports. It opens and closes the transport that it wraps.
"""

from typing import Any

from .._wait import TASKS, THREADS, finish
from ._exchange import Gate
from ._granted import Granted


class Wrapper:
    def __init__(self, gate: Gate | Granted, inner: Any) -> None:
        self._gate, self._inner = gate, inner


class Transport(Wrapper):
    def handle_request(self, request: Any) -> Any:
        return finish(self._gate.handle(THREADS, request, self._inner.handle_request))

    def __enter__(self) -> Any:
        self._inner.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._inner.__exit__(*error)

    def close(self) -> None:
        self._inner.close()


class AsyncTransport(Wrapper):
    async def handle_async_request(self, request: Any) -> Any:
        return await self._gate.handle(TASKS, request, self._inner.handle_async_request)

    async def __aenter__(self) -> Any:
        await self._inner.__aenter__()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._inner.__aexit__(*error)

    async def aclose(self) -> None:
        await self._inner.aclose()
