"""How a call ended, and what an exception says about that."""

import errno
import json
import math
import re
import socket
import time
from ast import literal_eval
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from email.utils import mktime_tz, parsedate_tz
from fnmatch import fnmatchcase
from operator import attrgetter
from typing import Any, Literal
from urllib.error import URLError
from urllib.parse import urlsplit

from ._common import HOSTS
from ._limits import RETRY_AFTER_MAX_S
from ._refusal import kept_in, read_from
from .errors import Invalid, WeirError

# Of httpx, requests, urllib3, aiohttp, boto3 and ssl. By name, so that none of them has to be installed.
_NOT_CONNECTED = {
    *("ConnectError", "ConnectTimeout", "NewConnectionError", "ClientConnectorError"),
    *("EndpointConnectionError", "ConnectTimeoutError", "ConnectionTimeoutError", "SSLCertVerificationError"),
}
# Their errors, and that of the SDKs, for a request that may have been sent and has no whole answer.
_UNANSWERED = {
    *("APIConnectionError", "TimeoutException", "NetworkError", "RemoteProtocolError", "Timeout", "ConnectionError"),
}
# Their errors before any try to connect, which say nothing about the provider.
_NOT_TRIED = {"PoolTimeout", "ParamValidationError", "NoCredentialsError"}
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
# The packages of providers' SDKs. Not `google.api_core`, whose errors are also those of Google's storage and queues.
_SDKS = (
    *("openai", "anthropic", "google.genai", "groq", "cohere", "mistralai", "together", "cerebras", "fireworks"),
    *("ollama", "litellm", "openrouter", "perplexity", "ai21", "writerai", "llama_api_client", "sambanova"),
)
# How the names of Bedrock's operations begin. botocore's errors do not name their service.
_BEDROCK_OPERATIONS = ("Converse", "InvokeModel", "StartAsyncInvoke", "CreateModelInvocationJob")
_LIBRARIES = ("httpx", "httpx2", "requests", "aiohttp", "urllib")
# Where their exceptions keep the URL.
_URLS = (attrgetter("request.url"), attrgetter("request_info.url"), attrgetter("url"))
_HOSTS = [pattern for pattern, profile in HOSTS if profile != "github"]
_PATHS = re.compile(
    # The work that follows the root of a model's API. Any service may have a path `/responses`.
    r"/(v1(/audio|/images)?|chat|openai)/"
    r"(completions|responses|embed(dings)?|moderations|ocr|rerank|speech|generations|tokenize)/*$"
    # The paths of Azure, Gemini, Bedrock and Cloudflare that name a model.
    r"|/openai/deployments/[^/]*/|/(models|tunedModels)/.*:[^:]*(Contents?|[Pp]redict[^:]*)$"
    r"|/model/.*/(converse|invoke)[^/]*$|/ai/run/"
)
# Exceptions looked at in one chain, which may be circular. An SDK over an HTTP library makes about five.
_CAUSES_MAX = 16
# What a stream has beside the JSON of its only event: the event's name, padding and a ping. Any output takes more.
_EVENT_FRAME_BYTES_MAX = 100
# The types of Anthropic's error events that are failures of its servers.
_STATUSES_OF_EVENTS = {"api_error": 500, "overloaded_error": 503, "timeout_error": 504}


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a call ended."""

    kind: Literal["ok", "throttled", "failed", "not_sent"]
    """Served; refused with 429; failed after it may have been sent; certainly not sent, and so refunded."""
    retry_after: float = 0.0
    """If throttled: the provider's Retry-After in seconds, zero if absent."""
    dimension: str | None = None
    """If throttled: the dimension that the provider named. For statistics only."""
    connection_failed: bool = field(default=False, compare=False, repr=False)
    """If not sent: no connection could be made, which the circuit breaker of the call's upstream counts."""


class Throttled(Exception):
    """Raise this under a grant if the provider refused the call in a way that `outcome_of` does not recognise."""

    def __init__(self, retry_after: float = 0.0, dimension: str | None = None) -> None:
        super().__init__(retry_after, dimension)
        self.retry_after = retry_after
        self.dimension = dimension

    def __str__(self) -> str:
        return f"the provider refused the call; retry after {self.retry_after} s"


def outcome_of(error: BaseException) -> Outcome:
    """What an exception, or one of its causes, says about the call that raised it.

    Understands `Throttled` and the errors of urllib, requests, httpx, aiohttp, boto3 and the SDKs built on them:
    status 429 or 529 is `throttled`, a connection that was never made is `not_sent`. Everything else is `failed`.
    """
    if refusal_of(error) is not None:
        # Its status says nothing about the provider.
        return Outcome("failed")
    for cause in _causes(error):
        if isinstance(cause, Throttled):
            return Outcome("throttled", cause.retry_after, cause.dimension)
        if (answer := _answer_in(cause)) is not None:
            return outcome_of_status(*answer)
        if _has_not_connected(cause):
            return Outcome("not_sent", connection_failed=not is_shortage(cause))
        if _kinds_of(cause) & _NOT_TRIED:
            return Outcome("not_sent")
    return Outcome("failed")


def outcome_of_status(status: int, headers: object) -> Outcome:
    """How a call has ended whose response is an error."""
    # 529 is how some providers say that they are overloaded.
    return Outcome("throttled", _retry_after(headers)) if status in (429, 529) else Outcome("failed")


def _has_not_connected(error: BaseException) -> bool:
    if isinstance(error, URLError) and isinstance(error.reason, OSError):
        # urllib wraps only what fails before the request is complete. Its timeout may be that of the last write.
        return error.reason.errno in (errno.EHOSTUNREACH, errno.ENETUNREACH)
    return isinstance(error, ConnectionRefusedError | socket.gaierror) or bool(_kinds_of(error) & _NOT_CONNECTED)


def error_answer_of(error: BaseException) -> tuple[int, object] | None:
    """The status and the headers with which the provider has answered the call that raised, if that is an error."""
    # Any other error may come from a webhook, a store or a web framework, after the call was served.
    answers = ((it, *answer) for it in _causes(error) if _is_of_provider(it) and (answer := _answer_in(it)))
    cause, status, headers = next(answers, (error, 0, None))
    if status == 200:
        # The headers are those of a stream, which the error's body is not.
        status, headers = _status_of_first_event(cause), None
    return (status, headers) if 400 <= status <= 599 and refusal_of(error) is None else None


def _status_of_first_event(error: BaseException) -> int:
    """The status that an error in a stream stands for. 0 if other events may have come before it, which are billed."""
    body = getattr(error, "body", None)
    received = getattr(getattr(error, "response", None), "num_bytes_downloaded", None)
    if not isinstance(body, dict) or not isinstance(told := body.get("error"), dict) or not isinstance(received, int):
        return 0
    is_first = 0 < received <= len(json.dumps(body, default=str)) + _EVENT_FRAME_BYTES_MAX
    return _STATUSES_OF_EVENTS.get(str(told.get("type")), 400) if is_first else 0


def error_body_of(error: BaseException) -> str:
    """The body of the provider's error behind an exception, as far as it has been read. Otherwise it is empty."""
    found = next((it for it in _causes(error) if _is_of_provider(it)), None)
    if found is None or refusal_of(error) is not None:
        return ""
    # A stream's response has no text to read, and the message is then all that is known.
    with suppress(Exception):
        response: Any = getattr(found, "response", None)
        # requests would wait for the rest of a stream.
        is_read = getattr(response, "_content_consumed", True)
        if response.status_code >= 400 and is_read and isinstance(response.text, str) and response.text:
            return response.text
    # The message of an HTTP library has the URL, and with it perhaps a key.
    return json.dumps({"error": _error_in(str(found))}, default=str) if _is_of_sdk(found) else ""


def _error_in(message: str) -> object:
    """Many SDKs print the provider's error into their message, where it would be removed as a quotation."""
    for parse in (json.loads, literal_eval):
        with suppress(Exception):
            return parse(message[message.index("{") : message.rindex("}") + 1])["error"]
    return {"message": message}


def is_unanswered(error: BaseException) -> bool:
    """True if an exception says that a request to a provider got no response, as after a timeout."""
    found = any(_is_of_provider(it) and _kinds_of(it) & _UNANSWERED for it in _causes(error))
    return found and refusal_of(error) is None


def is_cancellation(error: BaseException) -> bool:
    """True if the caller's own side has interrupted a call, which says nothing about the provider."""
    # What Temporal raises in a cancelled thread is an `Exception`.
    return not isinstance(error, Exception) or "CancelledError" in _kinds_of(error)


def is_shortage(error: BaseException) -> bool:
    """True if this process has lacked file descriptors or memory, which says nothing about the provider."""
    return any(isinstance(it, OSError) and it.errno in _SHORTAGES for it in _causes(error))


def _kinds_of(error: BaseException) -> set[str]:
    return {kind.__name__ for kind in type(error).__mro__}


def _is_of_provider(error: BaseException) -> bool:
    """True for an SDK's exception, and for one with a provider's host or path. TypeScript and Go judge URLs alike."""
    if _is_of_sdk(error):
        return True
    if not any(kind.__module__.partition(".")[0] in _LIBRARIES for kind in type(error).__mro__):
        return False
    for url_of in _URLS:
        # httpx raises a `RuntimeError` if the exception has no request.
        with suppress(AttributeError, RuntimeError, ValueError):
            url = urlsplit(str(url_of(error)))
            return any(fnmatchcase(url.hostname or "", it) for it in _HOSTS) or bool(_PATHS.search(url.path))
    return False


def _is_of_sdk(error: BaseException) -> bool:
    modules = [f"{kind.__module__}." for kind in type(error).__mro__]
    if any(it.startswith("botocore.") for it in modules):
        return str(getattr(error, "operation_name", "")).startswith(_BEDROCK_OPERATIONS)
    return any(it.startswith(f"{sdk}.") for it in modules for sdk in _SDKS)


def _answer_in(error: BaseException) -> tuple[int, object] | None:
    """The status and the headers of the response that an exception is about."""
    response = getattr(error, "response", None)
    if isinstance(response, dict) and isinstance(meta := response.get("ResponseMetadata"), dict):
        status, told = meta.get("HTTPStatusCode"), response.get("Error")
        # Most services of AWS throttle with a 400.
        if isinstance(told, dict) and told.get("Code") == "ThrottlingException":
            status = 429
        return (status, meta.get("HTTPHeaders")) if isinstance(status, int) else None
    for holder in (response, error):
        status = getattr(holder, "status_code", None) or getattr(holder, "status", None)
        if isinstance(status, int):
            return status, getattr(holder, "headers", None)
    return None


def refusal_of(failure: object) -> WeirError | None:
    """Why Weir did not admit a request, from its response or an SDK's exception. `None` if the provider answered.

    If a framework has replaced the response, or a proxy has refused, the error has only `reason`, `limit`, `retry_in`
    and `refuse_with`, as far as the headers and the body tell them.
    """
    holders = list(_causes(failure)) if isinstance(failure, BaseException) else [failure]
    found = (read(holder) for read in (kept_in, read_from) for holder in holders)
    return next((error for error in found if error is not None), None)


def grant_misuse_in(error: BaseException) -> Invalid | None:
    """The refusal by a granted client behind an SDK's exception, if every further run would end with it too."""
    found = refusal_of(error)
    return found if isinstance(found, Invalid) and found.field == "grant" and not found.retryable else None


def has_status(error: BaseException, status: int) -> bool:
    """True if an exception, or one of its causes, is about a response with this status."""
    return any((answer := _answer_in(it)) is not None and answer[0] == status for it in _causes(error))


def _causes(error: BaseException) -> Iterator[BaseException]:
    # Not `__context__`: a call sent while a failed connection was being handled must not be refunded.
    for _ in range(_CAUSES_MAX):
        yield error
        wrapped = [it for it in (error.__cause__, *error.args) if isinstance(it, BaseException)]
        if not wrapped:
            return
        error = wrapped[0]


def _retry_after(headers: Any) -> float:
    if not hasattr(headers, "items"):
        return 0.0
    values = {str(name).lower(): str(value) for name, value in headers.items()}
    for name, read in (("retry-after-ms", _milliseconds), ("retry-after", float), ("retry-after", _until_date)):
        with suppress(KeyError, ValueError, OverflowError):
            if math.isfinite(seconds := read(values[name])):
                return min(max(seconds, 0.0), RETRY_AFTER_MAX_S)
    return 0.0


def _milliseconds(text: str) -> float:
    return float(text) / 1000


def _until_date(text: str) -> float:
    date = parsedate_tz(text)
    if date is None:
        raise ValueError(text)
    return mktime_tz(date) - time.time()
