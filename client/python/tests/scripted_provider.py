"""A provider on loopback whose answers a test writes."""

import json
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from servers import serving

# Both SDKs can read it.
ANSWER = {
    "id": "answer",
    "choices": [{"index": 0, "message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"}],
    "content": [{"type": "text", "text": "Hi"}],
    "usage": {"prompt_tokens": 30, "completion_tokens": 12, "total_tokens": 42},
}
TOKENS = 42
EVENTS = {"content-type": "text/event-stream"}
# A limit that starts wide open, so that no test waits for the search, and one of our own that shows what is charged.
POLICY = """provider = "any"
reply_window = "10s"
limit = [
    { dimension = "requests", per = "1s", start_cap = 100_000, min_cap = 100_000 },
    { dimension = "tokens", per = "1s", start_cap = 100_000_000, min_cap = 100_000_000 },
    { name = "own", each = "tenant", dimension = "tokens", cap = 100_000, per = "1h" },
    %s
]
"""


class Broken(Exception):
    """From a body: the connection ends here."""


@dataclass(frozen=True)
class Reply:
    status: int = 200
    body: Iterable[bytes] = (json.dumps(ANSWER).encode(),)
    headers: Mapping[str, str] = field(default_factory=dict)
    before: Callable[[], object] = lambda: None


Replier = Callable[[str, bytes], Reply]
"""Makes a reply from the path and the body of a request."""


def error(status: int, code: str, message: str = "no", **headers: str) -> Reply:
    body = json.dumps({"error": {"type": code, "code": code, "message": message}}).encode()
    return Reply(status, [body], {name.replace("_", "-"): value for name, value in headers.items()})


def throttle(milliseconds: int = 20) -> Reply:
    return error(429, "rate_limit_exceeded", "slow down", retry_after_ms=str(milliseconds))


def event(data: object) -> bytes:
    return f"data: {json.dumps(data)}\n\n".encode()


class Provider(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, otherwise: Replier) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.script: list[Reply] = []
        """The next replies. After them, those of `otherwise`."""
        self.otherwise = otherwise
        self.requests: list[tuple[str, bytes]] = []
        """Their paths and bodies."""
        self.ended = threading.Event()

    def prompts(self) -> list[Any]:
        return [json.loads(body)["messages"][0]["content"] for _, body in self.requests]

    def silence(self) -> None:
        """Returns when the test has ended."""
        self.ended.wait()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Provider

    def do_POST(self) -> None:
        request = self.path, self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.requests.append(request)
        reply = self.server.script.pop(0) if self.server.script else self.server.otherwise(*request)
        self.close_connection = True
        with suppress(Broken, OSError):
            reply.before()
            self.send_response(reply.status)
            for name, value in {"content-type": "application/json", **reply.headers}.items():
                self.send_header(name, value)
            self.send_header("transfer-encoding", "chunked")
            self.end_headers()
            for chunk in filter(None, reply.body):
                self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
            self.wfile.write(b"0\r\n\r\n")
            self.close_connection = False

    do_GET = do_POST

    def log_message(self, format: str, *args: object) -> None:
        pass


@contextmanager
def provider_server(otherwise: Replier = lambda _path, _body: Reply()) -> Iterator[Provider]:
    with serving(server := Provider(otherwise)):
        try:
            yield server
        finally:
            server.ended.set()
