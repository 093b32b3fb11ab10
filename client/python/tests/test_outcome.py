"""What the exceptions of real HTTP libraries say about a call."""

import asyncio
import errno
import json
import ssl
import time
import urllib.request
from collections.abc import Callable, Iterator
from email.message import Message
from email.utils import formatdate
from typing import Any
from urllib.error import HTTPError, URLError

import aiohttp
import httpx
import openai
import pytest
import requests
from scripted_provider import Broken, Reply, provider_server
from servers import free_port

from weir_client import Outcome, outcome_of
from weir_client._outcome import error_answer_of, error_body_of, is_unanswered


def error_status_of(error: BaseException) -> int | None:
    answer = error_answer_of(error)
    return None if answer is None else answer[0]


def hang_up() -> None:
    raise Broken


def reply_by_path(path: str, _body: bytes) -> Reply:
    status = path.split("/")[1]
    return Reply(before=hang_up) if status == "hang-up" else Reply(int(status), [], {"Retry-After": "7"})


@pytest.fixture(scope="module")
def provider() -> Iterator[str]:
    with provider_server(reply_by_path) as server:
        yield server.url


async def with_aiohttp(url: str) -> None:
    async with aiohttp.request("GET", url, raise_for_status=True):
        pass


LIBRARIES: dict[str, Callable[[str], object]] = {
    "urllib": urllib.request.urlopen,
    "requests": lambda url: requests.get(url).raise_for_status(),
    "httpx": lambda url: httpx.get(url).raise_for_status(),
    "aiohttp": lambda url: asyncio.run(with_aiohttp(url)),
    "openai": lambda url: openai.OpenAI(base_url=url, api_key="none", max_retries=0).models.list(),
}


@pytest.mark.parametrize("library", LIBRARIES)
def test_of_libraries(provider: str, library: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    expected = {
        f"{provider}/429": Outcome("throttled", 7),
        f"{provider}/529": Outcome("throttled", 7),
        f"{provider}/500": Outcome("failed"),
        f"{provider}/hang-up": Outcome("failed"),
        f"http://127.0.0.1:{free_port()}": Outcome("not_sent"),
    }
    found = {}
    for url in expected:
        try:
            LIBRARIES[library](url)
        except Exception as error:
            found[url] = outcome_of(error)
    assert found == expected


@pytest.mark.parametrize("library", ["urllib", "requests", "httpx", "aiohttp"])
def test_a_library_speaks_for_a_provider_only_with_its_url(
    provider: str, library: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("no_proxy", "127.0.0.1")

    def error_at(path: str) -> Exception:
        with pytest.raises((OSError, httpx.HTTPError, aiohttp.ClientError)) as raised:
            LIBRARIES[library](provider + path)
        return raised.value

    refused = error_at("/503/v1/chat/completions?key=secret")
    assert (error_status_of(refused), error_body_of(refused), is_unanswered(refused)) == (503, "", False)
    assert error_status_of(error_at("/503/survey/responses")) is None
    # The other two do not say which request has lost its connection.
    assert is_unanswered(error_at("/hang-up/v1/chat/completions")) == (library in ("requests", "httpx"))
    assert not is_unanswered(error_at("/hang-up/hook"))


def test_only_a_failure_before_the_request_is_a_failed_connection() -> None:
    untrusted, unreachable = ssl.SSLCertVerificationError(), OSError(errno.EHOSTUNREACH, "")
    before = [requests.exceptions.SSLError(untrusted), URLError(untrusted), URLError(unreachable)]
    after = [ssl.SSLEOFError(), unreachable, URLError(TimeoutError()), aiohttp.SocketTimeoutError()]
    assert [outcome_of(it).connection_failed for it in (*before, aiohttp.ConnectionTimeoutError())] == [True] * 4
    assert [outcome_of(it) for it in after] == [Outcome("failed")] * 4


def test_only_a_provider_says_that_a_call_was_turned_down() -> None:
    class HTTPException(Exception):
        status_code = 422

    request = httpx.Request("POST", "http://provider.invalid")
    response: Any = httpx.Response(422, request=request)
    received = [
        httpx.HTTPStatusError("", request=request, response=response),
        HTTPError("", 422, "", Message(), None),
        openai.UnprocessableEntityError("", response=response, body=None),
    ]
    assert [error_status_of(it) for it in received] == [None, None, 422]
    assert error_status_of(HTTPException()) is None


def retry_after(value: str, milliseconds: str = "") -> float:
    headers = Message()
    headers["Retry-After"], headers["Retry-After-Ms"] = value, milliseconds
    return outcome_of(HTTPError("", 429, "", headers, None)).retry_after


def test_of_retry_after() -> None:
    assert retry_after("1", milliseconds="300") == 0.3
    assert 90 < retry_after(formatdate(time.time() + 100, usegmt=True)) <= 100
    assert retry_after("1e99") == 31 * 86_400
    assert {retry_after(it) for it in ("", "soon", "-5", "nan", "inf", formatdate(0), "1 Jan 99999 00:00 GMT")} == {0}


def test_an_earlier_failure_to_connect_refunds_nothing() -> None:
    error = TimeoutError()
    error.__context__ = ConnectionRefusedError()
    assert outcome_of(error) == Outcome("failed")


def test_a_circular_chain_ends() -> None:
    error = TimeoutError()
    error.__cause__ = error
    assert outcome_of(error) == Outcome("failed")


@pytest.mark.parametrize(
    ("kind", "deltas", "status"),
    [("api_error", 0, 500), ("overloaded_error", 0, 503), ("invalid_request_error", 0, 400), ("api_error", 3, None)],
)
def test_only_a_first_event_stands_for_a_status(kind: str, deltas: int, status: int | None) -> None:
    body = {"type": "error", "error": {"type": kind, "message": "No."}}
    delta = 'event: content_block_delta\ndata: {"delta":{"type":"text_delta","text":"a"}}\n\n'
    stream = f"{delta * deltas}event: error\ndata: {json.dumps(body)}\n\n"
    response = httpx.Response(200, content=iter([stream.encode()]), request=httpx.Request("POST", "http://127.0.0.1"))
    response.read()
    of_sdk = type("APIStatusError", (Exception,), {"__module__": "anthropic", "response": response, "body": body})
    assert error_status_of(of_sdk()) == status
