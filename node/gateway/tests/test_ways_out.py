"""Each strict rule has a way out: changed fields, keys from a command, self-signed certificates, and HTTP/2."""

import json
import socket
import ssl
import subprocess
from pathlib import Path

import h2.connection
import httpx
import pytest

from answers import EVENTS, TEXT, Reply, answer, dumps
from caller import PATIENCE_S, Request, ask, get, refused
from rig import Certificates, Rig, Table, gateway, routes, unique, write_secret
from servers import eventually, free_port
from upstream import Mock, serving

OWN = "/own/v1/chat/completions"


def test_an_upstream_drops_and_sets_fields_and_flags(rig: Rig) -> None:
    drop = ["top_p", "tools.strict", "anthropic-beta: b", "anthropic_beta: b"]
    settings = {"seed": 7, "options": {"a": [1.5]}, "anthropic-beta": ["d", "a"]}
    rig.use_own_gateway(({"prefix": "/own/v1"}, {"drop": drop, "set": settings}))
    fields: Table = {"top_p": 1, "tools": [{"z": 1, "strict": True}], "options": {"z": 2}, "anthropic_beta": ["a", "b"]}
    rig.served(ask("openai stream", **fields).at(OWN).plus({"anthropic-beta": "a, b,c"}))
    rig.served(ask("embeddings", top_p=1).at("/own/v1/embeddings"))
    chat, embedding = (json.loads(it.body) for it in rig.mock.received)
    assert list(chat.items())[-4:] == [
        ("tools", [{"z": 1}]),
        ("options", {"z": 2, "a": [1.5]}),
        ("anthropic_beta", ["a"]),
        ("seed", 7),
    ]
    assert ("top_p" in chat, list(embedding)) == (False, ["model", "input"])
    assert rig.mock.received[0].headers["anthropic-beta"] == "c,d,a"
    rig.expect_exact_bill()


def test_a_body_with_too_many_values_to_change_is_refused(rig: Rig) -> None:
    rig.use_own_gateway(({"prefix": "/own/v1"}, {"set": {"thinking": {"type": "adaptive"}}}))
    refused(rig.send(Request(OWN, dumps({"model": "chat", "thinking": [{}] * 100_000}))), 400, "malformed")


def test_a_stream_is_sent_again_without_the_field_that_the_gateway_has_added(rig: Rig) -> None:
    request, objection = ask("openai stream"), Reply([dumps({"error": {"message": "No stream_options"}})], 400)
    rig.mock.script(objection)
    assert rig.served(request).body == rig.mock.received[1].sent
    assert rig.mock.received[1].body == request.body
    assert rig.weir.estimated(rig.tenant) > 0
    rig.mock.script(objection)
    assert rig.send(ask("openai stream", stream_options={"include_usage": True})).status == 400


def test_a_stream_that_ends_after_its_usage_is_whole(rig: Rig) -> None:
    usual = answer(OWN, ask("openai stream", stream_options={"include_usage": True}).body)
    rig.mock.script(Reply([*usual.chunks[:-3], usual.chunks[-2]], headers=EVENTS, pico_usd=usual.pico_usd))
    assert rig.served(ask("openai stream")).headers["x-accel-buffering"] == "no"
    rig.expect_exact_bill()


def test_a_silent_stream_gets_comments(rig: Rig) -> None:
    caller, sent = rig.hold(ask("anthropic stream"), after_steps=1)
    assert caller.read(2) == b":\n"
    sent.finish()
    assert caller.answer().body.lstrip(b":\n") == sent.sent


def test_a_key_comes_from_a_command_and_outlasts_its_failure(rig: Rig, tmp_path: Path) -> None:
    def print_key(key: str, then: str = "true") -> None:
        write_secret(
            tmp_path / "command", f"""echo '{{"access_token":"{key}","expires_in":2}}' | tee /dev/stderr;{then}"""
        )

    def sent_key() -> str:
        rig.served(ask())
        return rig.mock.received[-1].headers["authorization"].removeprefix("Bearer ")

    print_key("hush-first")
    config = routes(rig.mock.port)
    config["log"] = {"filter": "trace"}
    del config["upstream"][0]["key_file"]
    config["upstream"][0]["key_command"] = ["sh", str(tmp_path / "command")]
    own = rig.gateway = rig.stack.enter_context(gateway(tmp_path / "own", rig.weir, config).running())
    assert sent_key() == "hush-first"
    print_key("hush-second")
    eventually(lambda: sent_key() == "hush-second", "the new key", PATIENCE_S, every=0.2)
    print_key("hush-third", then="exit 3")
    eventually(lambda: "the last key stays in force" in own.log(), "a warning", PATIENCE_S, every=0.2)
    assert (sent_key(), "hush" in own.log()) == ("hush-second", False)


def test_a_command_runs_again_when_its_key_is_refused(rig: Rig, tmp_path: Path) -> None:
    write_secret(tmp_path / "token", '{"access_token":"revoked","expires_in":3600}')
    config = routes(rig.mock.port)
    del config["upstream"][0]["key_file"]
    config["upstream"][0]["key_command"] = ["cat", str(tmp_path / "token")]
    rig.gateway = rig.stack.enter_context(gateway(tmp_path / "own", rig.weir, config).running())
    write_secret(tmp_path / "token", "renewed")
    rig.mock.script(Reply([dumps({"error": {"code": "invalid_api_key"}})], 401))
    refused(rig.send(ask()), 502, "upstream_refused_key")

    def sends_new_key() -> bool:
        rig.served(ask())
        return rig.mock.received[-1].headers["authorization"] == "Bearer renewed"

    eventually(sends_new_key, "the new key", PATIENCE_S, every=0.5)


@pytest.mark.parametrize(
    ("names", "status"),
    [(["-addext", "subjectAltName=IP:127.0.0.1"], 200), ([], 200), (["-addext", "subjectAltName=DNS:a.test"], 502)],
)
def test_a_certificate_that_signs_itself_is_trusted_for_its_names(rig: Rig, names: list[str], status: int) -> None:
    cert, key, port = rig.directory / "own.crt", rig.directory / "own.key", free_port()
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=127.0.0.1"]
    subprocess.run([*command, "-out", str(cert), "-keyout", str(key), *names], capture_output=True, check=True)
    with serving(Mock(free_port()), (port, Certificates(cert, cert, key).for_server())):
        rig.use_own_gateway(({"prefix": "/own/v1"}, {"url": f"https://127.0.0.1:{port}/v1", "ca": str(cert)}))
        assert rig.send(ask().at(OWN)).status == status


def test_the_project_of_a_call_to_vertex_is_the_upstreams(rig: Rig) -> None:
    base, model = "/v1/projects/own/locations/eu", "/publishers/anthropic/models/count-tokens:rawPredict"
    rig.use_own_gateway(({"prefix": "/vertex", "api": "gemini"}, {"url": f"http://127.0.0.1:{rig.mock.port}{base}"}))
    elsewhere = f"/v1beta1/projects/other/locations/us{model}"
    rig.served(ask("anthropic").at(f"/vertex{elsewhere}"))
    assert [it.target for it in rig.mock.received] == [base + model]
    assert "project" in refused(rig.send(ask("anthropic").at(f"/gemini{elsewhere}".replace("a1", "a"))), 403, "gemini")


def test_the_list_of_models_has_those_that_a_keys_patterns_match(rig: Rig) -> None:
    rig.service_key = rig.weir.key(unique("key"), "--tenants", "t-*", "--models", "gpt-5*,o3")
    rig.mock.script(Reply([dumps({"data": [{"id": it} for it in ("gpt-4", "gpt-5", "gpt-5-mini")]})]))
    assert [it["id"] for it in rig.served(get("/openai/v1/models")).json()["data"]] == ["gpt-5", "gpt-5-mini", "o3"]


def test_calls_over_http2_are_served_and_one_that_breaks_off_leaves_the_others(rig: Rig) -> None:
    own = rig.use_own_gateway(drain_after="100ms")
    with httpx.Client(base_url=f"http://127.0.0.1:{own.port}", http1=False, http2=True, trust_env=False) as client:

        def send(request: Request) -> httpx.Response:
            headers = rig.signed(request).headers
            return client.send(
                client.build_request("POST", request.target, content=request.body, headers=headers), stream=True
            )

        whole = send(ask())
        assert (whole.http_version, TEXT.encode() in whole.read()) == ("HTTP/2", True)
        rig.expect_exact_bill()
        rig.mock.hold(after_steps=3)
        broken, other = send(ask("openai stream")), send(ask("bedrock stream"))
        rig.mock.exchange(1).break_off()
        with pytest.raises(httpx.RemoteProtocolError, match="StreamReset"):
            broken.read()
        assert other.read() == rig.mock.exchange(2).sent
        # This client reads nothing while it is idle, so it does not answer the ping that goes before a close.
        own.process.terminate()
        assert own.process.wait(PATIENCE_S) == 0


def test_a_caller_over_http2_that_reads_nothing_loses_its_call(rig: Rig, certificates: Certificates) -> None:
    own = rig.stop_streams_with_their_callers(tls=certificates.for_gateway(), limits={"reader_silence": "300ms"})
    tls, request = (
        ssl.create_default_context(cafile=certificates.ca),
        rig.signed(ask("openai stream", "solo", "say 9000 words")),
    )
    tls.set_alpn_protocols(["h2"])
    rig.mock.hold(after_steps=8000)
    with tls.wrap_socket(
        socket.create_connection(("127.0.0.1", own.port), PATIENCE_S), server_hostname="127.0.0.1"
    ) as it:
        http2 = h2.connection.H2Connection()
        http2.initiate_connection()
        line = {":method": "POST", ":scheme": "https", ":authority": "127.0.0.1", ":path": request.target}
        http2.send_headers(1, [*line.items(), *request.headers.items()])
        http2.send_data(1, request.body, end_stream=True)
        it.sendall(http2.data_to_send())
        eventually(lambda: rig.mock.exchange().is_abandoned, "the upstream is left", PATIENCE_S)
        assert rig.weir.estimated(rig.tenant) > 0
