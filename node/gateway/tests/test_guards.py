"""The holder of a key cannot go round a charge, reach another host, read the provider's state or learn its key."""

import gzip
from collections.abc import Iterator
from dataclasses import replace

import pytest

from answers import JSON, Reply, dumps
from caller import PATIENCE_S, Request, ask, get, refused
from rig import AWS_SECRET, PROVIDER_KEY, SECRETS, Rig, unique
from servers import eventually, free_port
from upstream import Mock, serving

CHAT = "/openai/v1/chat/completions"
MESSAGES = b'"messages":[{"role":"user","content":"Hello"}]'
# What two parsers of JSON could read differently.
AMBIGUOUS = {
    "two models": b'{"model":"chat",%s,"model":"dear"}',
    "an escaped key": b'{"mod\\u0065l":"dear",%s}',
    "a second model under an escaped key": b'{"model":"chat",%s,"\\u006dodel":"dear"}',
    "two maximums": b'{"model":"chat","max_tokens":1,%s,"max_tokens":9000}',
    "two values of stream": b'{"model":"chat","stream":false,%s,"stream":true}',
    "a second object": b'{"model":"chat",%s}{"model":"dear"}',
    "a trailing comma": b'{"model":"chat",%s,}',
    "a comment": b'{"model":"chat",/*"model":"dear",*/%s}',
    "NaN": b'{"model":"chat","temperature":NaN,%s}',
    "a wrong nested value": b'{"model":"chat","metadata":{"a":tru},%s}',
    "bytes that are no UTF-8": b'{"model":"chat","user":"\xff",%s}',
    "a list": b'[{"model":"chat",%s}]',
    "a list of models": b'{"model":["dear"],%s}',
    "no model": b"{%s}",
    "no end": b'{"model":"chat",%s',
}
# The gateway may refuse these, or serve them at the price of the invoice.
DISGUISED = {
    "an escaped model": b'{"model":"d\\u0065ar",%s}',
    "a nested model": b'{"metadata":{"model":"chat"},%s,"model":"dear"}',
    "a model in another case": b'{"Model":"chat",%s,"model":"dear"}',
    "a stream of 1": b'{"model":"chat","stream":1,%s}',
    "a stream of text": b'{"model":"chat","stream":"true",%s}',
    "usage twice": b'{"model":"chat","stream":true,"stream_options":{"include_usage":true,"include_usage":false},%s}',
    "escaped use": b'{"model":"chat","stream":true,"stream_options":{"include_usage":true,"\\u0069nclude_usage":0},%s}',
    "usage as text": b'{"model":"chat","stream":true,"stream_options":{"include_usage":"true"},%s}',
    "a small maximum": b'{"model":"chat","max_tokens":0,%s}',
    "a byte order mark": b'\xef\xbb\xbf{"model":"dear",%s}',
}


@pytest.mark.parametrize("body", AMBIGUOUS.values(), ids=AMBIGUOUS)
def test_an_ambiguous_body_is_refused(rig: Rig, body: bytes) -> None:
    refused(rig.send(Request(CHAT, body % MESSAGES)), 400)
    assert rig.mock.received == []


@pytest.mark.parametrize(
    "request_",
    [
        *(pytest.param(Request(CHAT, body % MESSAGES), id=name) for name, body in DISGUISED.items()),
        pytest.param(ask(model="dear").plus({"content-type": "text/plain"}), id="another content type"),
        pytest.param(Request(CHAT, ask(model="dear").body.decode().encode("utf-16")), id="UTF-16"),
        pytest.param(ask(model="dear").at(f"{CHAT}?model=chat"), id="a model in the query"),
        pytest.param(ask(model="dear").at(f"{CHAT}?/messages/count_tokens"), id="a free path in the query"),
        pytest.param(ask("azure", "dear").with_body(ask().body), id="a model beside Azure's path"),
        pytest.param(ask("gemini", "dear").with_body(ask().body), id="a model beside Gemini's path"),
        pytest.param(ask("bedrock", "d%65ar").with_body(ask().body), id="an encoded model in the path"),
    ],
)
def test_a_disguised_call_is_refused_or_billed_exactly(rig: Rig, request_: Request) -> None:
    got = rig.send(request_)
    if got.status != 200:
        assert got.status in (400, 403, 415), got
        assert rig.mock.received == []
        return
    rig.expect_exact_bill()


@pytest.mark.parametrize(
    ("encoding", "body"),
    [
        ("br", ask().body),
        ("gzip", ask().body),
        ("gzip", gzip.compress(ask().body)[:-4]),
        ("gzip", gzip.compress(ask().body) + gzip.compress(ask(model="dear").body)),
        ("zstd", b"\x28\xb5\x2f\xfd"),
    ],
    ids=["unknown", "not compressed", "cut", "two members", "only a header"],
)
def test_a_body_that_cannot_be_decoded_is_refused(rig: Rig, encoding: str, body: bytes) -> None:
    assert rig.send(Request(CHAT, body, {"content-encoding": encoding})).status in (400, 415)
    assert rig.mock.received == []


def test_a_request_within_a_body_is_not_sent_as_one(rig: Rig) -> None:
    outer, inner = ask(), bytes(ask(model="dear"))
    body = b"%x\r\n%s\r\n0\r\n\r\n" % (len(outer.body), outer.body)
    lengths = {"transfer-encoding": "chunked", "content-length": str(len(body + inner))}
    got = rig.send(outer.with_body(body + inner).plus(lengths))
    rig.served(outer)
    assert [it.body for it in rig.mock.received] == [outer.body] * {200: 2, 400: 1}[got.status]
    rig.expect_exact_bill()


@pytest.mark.parametrize(
    "request_",
    [
        Request("/openai/v1/files", b"{}"),
        get("/openai/v1/files/file-1/content"),
        Request("/openai/v1/batches", b"{}"),
        get("/openai/v1/responses/resp_1"),
        get("/openai/v1/chat/completions"),
        Request("/openai/v1/responses/resp_1", method="DELETE"),
        Request("/anthropic/v1/messages/batches", b"{}"),
        Request("/gemini/v1beta/cachedContents", b"{}"),
        Request("/gemini/v1beta/models/chat:batchGenerateContent", b"{}"),
        Request("/bedrock/async-invoke", b"{}"),
        ask("responses", background=True),
        ask("responses", previous_response_id="resp_1"),
        ask("responses", conversation="conv_1"),
        Request("/stateful/v1/files/file-1", method="DELETE"),
        ask("responses", background=True).at("/stateful/v1/responses"),
    ],
    ids=lambda it: f"{it.method} {it.target}",
)
def test_the_providers_state_is_out_of_reach(rig: Rig, request_: Request) -> None:
    refused(rig.send(request_), 403, request_.target.split("/")[1])
    assert rig.mock.received == []


def test_a_route_can_allow_state(rig: Rig) -> None:
    rig.served(ask("responses", previous_response_id="resp_1").at("/stateful/v1/responses"))
    assert rig.served(get("/stateful/v1/files/file-1")).json() == {"path": "/stateful/v1/files/file-1"}
    rig.expect_exact_bill()


@pytest.mark.parametrize(
    "target",
    [
        "/openai/v1/../../search/find",
        "/openai/v1/chat/completions/../../files",
        "/openai/v1/./chat/completions",
        "/openai/v1/%2e%2E/v1/chat/completions",
        "/openai/v1/chat\\completions",
        "/openai/v1x/chat/completions",
        "/azure/openai/deployments/../chat/completions",
        "/azure/openai/deployments/own-a%2F..%2F..%2Ffiles/chat/completions",
        "/azure/openai/deployments/own-a%5C..%5Cfiles/chat/completions",
        "/bedrock/model/.%2e/converse",
        "/stateful/v1/files/../batches",
        "/stateful/v1/files/%2e%2e%2fbatches",
    ],
)
def test_a_path_cannot_lead_out_of_its_route(rig: Rig, target: str) -> None:
    request = get(target) if target.startswith("/stateful") else ask().at(target)
    assert rig.send(request).status in (400, 403, 404)
    assert rig.mock.received == []


@pytest.fixture(scope="module")
def bystander() -> Iterator[Mock]:
    """A second mock, which no configuration names."""
    with serving(Mock(free_port())) as it:
        yield it


def test_a_caller_cannot_choose_the_host(rig: Rig, bystander: Mock) -> None:
    host = f"127.0.0.1:{bystander.port}"
    url = f"http://{host}"
    rig.served(ask().plus({"host": host, "x-forwarded-host": host, "forwarded": f"host={host}"}))
    assert "api_base" in refused(rig.send(ask(api_base=url)), 403)
    assert "api_base" in refused(rig.send(ask().at(f"{CHAT}?api_base={url}")), 400)
    for target in (f"{url}{CHAT}", f"//{host}{CHAT}", f"/openai/v1@{host}/chat/completions", f"/openai/v1/{url}"):
        assert rig.send(ask().at(target)).status in (200, 400, 403, 404)
    assert rig.send(Request(host, method="CONNECT")).status in (400, 403, 405)
    assert {it.headers["host"] for it in rig.mock.received} == {f"127.0.0.1:{rig.mock.port}"}
    assert bystander.received == []


@pytest.mark.parametrize("status", [302, 307])
def test_a_redirect_is_not_followed(rig: Rig, bystander: Mock, status: int) -> None:
    rig.mock.script(Reply([b"{}"], status, {"location": f"http://127.0.0.1:{bystander.port}{CHAT}"}))
    assert rig.send(ask(model=unique("own"))).status in (status, 502)
    assert bystander.received == []


def test_an_upgrade_to_websocket_gets_426(rig: Rig) -> None:
    headers = {"connection": "Upgrade", "upgrade": "websocket", "sec-websocket-version": "13"}
    refused(rig.send(get("/openai/v1/responses").plus(headers)), 426)
    assert rig.mock.received == []


def test_no_key_is_in_an_answer_a_log_a_metric_or_a_node(rig: Rig) -> None:
    aws = {"aws": {"region": "eu-west-1", "credentials_file": "aws.ini"}}
    dead = {"url": f"http://127.0.0.1:{free_port()}/v1"}
    more = ({"prefix": "/signed", "api": "bedrock"}, aws), ({"prefix": "/dead/v1"}, dead)
    gateway = rig.use_own_gateway(*more, log={"filter": "trace"})
    prompt, quote = "a private prompt", dumps({"error": {"message": f"Incorrect API key: {PROVIDER_KEY}."}})
    answers = []
    for status in (400, 401, 403, 429, 500):
        headers = JSON | {"x-echo": f"Bearer {PROVIDER_KEY}", "retry-after-ms": "1"}
        # The cut falls within the key.
        rig.mock.script(*[Reply([quote[:50], quote[50:]], status, headers)] * 3)
        answers.append(rig.send(ask("openai", unique("own"), prompt)))
        rig.mock.reset()
    assert "Incorrect" not in refused(answers[1], 502)
    answers += [
        rig.served(ask("openai stream", prompt=prompt)),
        rig.served(ask("bedrock").at("/signed/model/chat/converse")),
        rig.send(ask().at("/dead/v1/chat/completions")),
        rig.send(replace(ask(), method="TRACE")),
        rig.send(ask("gemini", "unpriced").at(f"/gemini/v1beta/models/unpriced:generateContent?key={rig.service_key}")),
        rig.send(get("/openai/v1/models")),
    ]
    rig.expect_exact_bill()
    assert AWS_SECRET not in repr([it.fields for it in rig.mock.received])
    seen = {"answers": repr(answers), "metrics": gateway.metrics(), "target": str(rig.weir.ctl("target", "llm"))}
    eventually(lambda: rig.tenant in gateway.log(), "the calls are logged", PATIENCE_S)
    seen["log"] = gateway.log()
    seen |= {str(it): it.read_bytes().decode("latin-1") for it in rig.weir.directory.rglob("*") if it.is_file()}

    hidden = (*SECRETS, rig.service_key, prompt)
    assert [(place, it) for place, text in seen.items() for it in hidden if it in text] == []


def test_sound_is_not_transcribed_without_a_usage(rig: Rig) -> None:
    def form(path: str, response_format: str) -> Request:
        fields = {"model": "chat", "response_format": response_format}
        parts = (f'--b\r\nContent-Disposition: form-data; name="{it}"\r\n\r\n{fields[it]}\r\n' for it in fields)
        body = f"{''.join(parts)}--b--\r\n".encode()
        return Request(path, body, {"content-type": "multipart/form-data; boundary=b"})

    rig.use_own_gateway(
        ({"prefix": "/sound/v1", "allow": ["POST audio/*"]}, {}),
        ({"prefix": "/subtitles/v1", "allow": ["POST audio/*", "response_format"]}, {}),
    )
    for name in ("text", "srt", "vtt"):
        assert "verbose_json" in refused(rig.send(form("/sound/v1/audio/transcriptions", name)), 403)
    assert "POST audio/translations" in refused(rig.send(form("/sound/v1/audio/translations", "json")), 403)
    assert rig.mock.received == []
    rig.mock.script(*[Reply([b"{}"])] * 2)
    rig.served(form("/sound/v1/audio/transcriptions", "json"))
    rig.served(form("/subtitles/v1/audio/transcriptions", "srt"))


def test_a_preflight_is_told_that_other_origins_are_not_served(rig: Rig) -> None:
    headers = {"origin": "http://localhost:3000", "access-control-request-method": "POST"}
    message = refused(rig.send_plain(Request(CHAT, b"", headers, "OPTIONS")), 403)
    assert "another origin" in message
    assert "`allow`" not in message


@pytest.mark.parametrize("listed", ["HTTPS://App.example.com:443/", "*"])
def test_a_listed_page_may_call_with_a_key_and_read_every_answer(rig: Rig, listed: str) -> None:
    rig.use_own_gateway(cors_origins=["http://localhost:3000", listed])
    page = {"origin": "https://app.example.com"}
    wishes = {"access-control-request-method": "POST", "access-control-request-headers": "authorization,x-stainless-os"}
    preflight = rig.send_plain(Request(CHAT, b"", page | wishes, "OPTIONS"))
    assert (preflight.status, rig.mock.received) == (204, [])
    assert preflight.headers["access-control-allow-methods"] == "POST"
    assert preflight.headers["access-control-allow-headers"] == wishes["access-control-request-headers"]

    without_key = rig.send_plain(ask().plus(page))
    refused(without_key, 401)
    for answer in (preflight, without_key, rig.served(ask().plus(page))):
        assert answer.headers["access-control-allow-origin"] == page["origin"]
        assert "access-control-allow-credentials" not in answer.headers
    assert "origin" not in rig.mock.received[-1].headers

    other = {"origin": "https://app.example.com.example.org"}
    assert rig.send_plain(Request(CHAT, b"", other | wishes, "OPTIONS")).status == (204 if listed == "*" else 403)
    assert ("access-control-allow-origin" in rig.served(ask().plus(other)).headers) == (listed == "*")
