"""The transports: ask, send, and for an error read the verdict. `_exchange` decides, and these wait."""

import asyncio
from typing import Any

from .._base import BaseGrant
from .._slot import as_async, as_sync
from .._wait import in_task, in_thread, sleep
from ..errors import WeirError
from ._exchange import Exchange, Gate
from ._write import Late, WriteCheck


class Wrapper:
    """Opens and closes the transport that it wraps. Must be mixed with the library's class of transports."""

    _inner: Any

    def __enter__(self) -> Any:
        self._inner.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._inner.__exit__(*error)

    def close(self) -> None:
        self._inner.close()


class AsyncWrapper:
    """As `Wrapper`."""

    _inner: Any

    async def __aenter__(self) -> Any:
        await self._inner.__aenter__()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._inner.__aexit__(*error)

    async def aclose(self) -> None:
        await self._inner.aclose()


class Transport(Wrapper):
    """Asks for a grant for each try of a request."""

    def __init__(self, gate: Gate, inner: Any) -> None:
        self._gate, self._inner, self._client = gate, inner, as_sync(gate.client)

    def handle_request(self, request: Any) -> Any:
        return self.carry_out(Exchange(self._gate, request), request)

    def carry_out(self, exchange: Exchange, request: Any) -> Any:
        while True:
            try:
                grant = self._admit(exchange)
            except WeirError as error:
                if (pause := exchange.pause_for(error)) is None:
                    return exchange.refused(error)
                self._pause(exchange, pause)
                continue
            try:
                exchange.sending()
                with WriteCheck(exchange, request, grant, asynchronous=False):
                    response = self._inner.handle_request(request)
            except Late as late:
                exchange.stopped(grant, late.__cause__)
                continue
            except BaseException as error:
                exchange.failed(grant, error)
                raise
            body = exchange.answered(grant, response)
            if response.status_code < 400:
                return response
            try:
                is_whole = body is None or body.read_error(response)
                pause = exchange.pause_after(response, *in_thread(grant._guard.verdict()), is_whole=is_whole)
            except BaseException:
                response.close()
                raise
            if pause is None:
                return response
            self._pause(exchange, pause)

    def _pause(self, exchange: Exchange, seconds: float) -> None:
        if exchange.slot is None:
            sleep(seconds)
        else:
            exchange.slot.pause(exchange.ask, seconds)

    def _admit(self, exchange: Exchange) -> BaseGrant:
        if (late := exchange.late_grant()) is not None:
            guard = in_thread(exchange.renewal(late, holds_connection=False))
            if guard is not None:
                late._guard = guard
                return late
        if exchange.slot is None:
            return self._client._grant(exchange.ask.call(exchange.wait_left()))
        grant, is_timed = exchange.slot.admit(self._gate.client, exchange.ask, exchange.wait_left())
        if not grant.is_current():
            # It came from another thread.
            grant._guard = in_thread(grant._guard.renew())
        if not is_timed:
            exchange.restart_timeout()
        return grant


class AsyncTransport(AsyncWrapper):
    """As `Transport`."""

    def __init__(self, gate: Gate, inner: Any) -> None:
        self._gate, self._inner, self._client = gate, inner, as_async(gate.client)

    async def handle_async_request(self, request: Any) -> Any:
        return await self.carry_out(Exchange(self._gate, request), request)

    async def carry_out(self, exchange: Exchange, request: Any) -> Any:
        while True:
            try:
                grant = await self._admit(exchange)
            except WeirError as error:
                if (pause := exchange.pause_for(error)) is None:
                    return exchange.refused(error)
                await self._pause(exchange, pause)
                continue
            try:
                exchange.sending()
                with WriteCheck(exchange, request, grant, asynchronous=True):
                    response = await self._inner.handle_async_request(request)
            except Late as late:
                exchange.stopped(grant, late.__cause__)
                continue
            except BaseException as error:
                exchange.failed(grant, error)
                raise
            body = exchange.answered(grant, response)
            if response.status_code < 400:
                return response
            try:
                is_whole = body is None or await body.read_error_async(response)
                pause = exchange.pause_after(response, *await in_task(grant._guard.verdict()), is_whole=is_whole)
            except BaseException:
                await response.aclose()
                raise
            if pause is None:
                return response
            await self._pause(exchange, pause)

    async def _pause(self, exchange: Exchange, seconds: float) -> None:
        await (asyncio.sleep(seconds) if exchange.slot is None else exchange.slot.pause_async(exchange.ask, seconds))

    async def _admit(self, exchange: Exchange) -> BaseGrant:
        if (late := exchange.late_grant()) is not None:
            guard = await in_task(exchange.renewal(late, holds_connection=False))
            if guard is not None:
                late._guard = guard
                return late
        if exchange.slot is None:
            return await self._client._grant(exchange.ask.call(exchange.wait_left()))
        grant, is_timed = await exchange.slot.admit_async(self._gate.client, exchange.ask, exchange.wait_left())
        if not grant.is_current():
            # It came from another task.
            grant._guard = await in_task(grant._guard.renew())
        if not is_timed:
            exchange.restart_timeout()
        return grant
