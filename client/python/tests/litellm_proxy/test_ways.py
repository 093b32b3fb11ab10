"""The calls that LiteLLM does not simply send through httpx: from Rust, from other clients, and over WebSockets."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest
from scripted_provider import EVENTS, TOKENS, Reply, error, event, throttle
from servers import eventually
from websockets.exceptions import ConnectionClosedError
from websockets.sync.client import ClientConnection, connect

from .rig import IN_RUST, Rig

USAGE = {"input_tokens": 30, "output_tokens": 12}
MESSAGE = {"id": "a", "type": "message", "role": "assistant", "model": "m", "content": [], "usage": USAGE}
ANSWERS = {
    "messages": {**MESSAGE, "stop_reason": "end_turn"},
    "ocr": {"pages": [], "model": "m", "usage_info": {"pages_processed": 1}},
    "audio/transcriptions": {
        "output": {"message": {"role": "assistant", "content": [{"text": "Hi"}]}},
        "stopReason": "end_turn",
        "usage": {"inputTokens": 30, "outputTokens": 12, "totalTokens": TOKENS},
    },
}
# One deployment for each route.
ROUTES = ["anthropic", "ocr", "voxtral"]


def answer(name: str) -> Reply:
    return Reply(body=[json.dumps(ANSWERS[IN_RUST[name][0]]).encode()])


def call(rig: Rig, team: str, name: str, model: str | None = None, **body: Any) -> httpx.Response:
    return rig.proxy.call(model or name, team, IN_RUST[name][0], **body)


@pytest.mark.parametrize("name", IN_RUST)
def test_a_call_in_rust_waits_and_is_charged_once_for_its_usage(rig: Rig, team: str, name: str) -> None:
    rig.provider.script.append(answer(name))
    with ThreadPoolExecutor() as pool:
        with rig.llm.client.admit(rig.llm.name, tenant=team, cost={"requests": 1}):
            before, waiting = rig.llm.admitted(), pool.submit(call, rig, team, name)
            eventually(rig.llm.waiting, "in the queue", within=20)
            assert not rig.provider.requests
        assert waiting.result().status_code == 200, waiting.result().text
    # OCR counts no tokens, and the oldest LiteLLM drops those of a transcription in Rust.
    is_oldest = waiting.result().headers["x-litellm-version"].startswith("1.108.")
    assert rig.llm.charged(team) == (0 if name == "ocr" or (name == "voxtral" and is_oldest) else TOKENS)
    assert (rig.llm.admitted(), len(rig.provider.requests)) == (before + 1, 1)


@pytest.mark.parametrize("name", ["anthropic", "foundry"])
def test_a_stream_in_rust_is_charged_once_for_its_usage(rig: Rig, team: str, name: str) -> None:
    events: list[dict[str, Any]] = [
        {"type": "message_start", "message": {**MESSAGE, "usage": {**USAGE, "output_tokens": 1}}},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 12}},
        {"type": "message_stop"},
    ]
    rig.provider.script.append(Reply(200, [f"event: {it['type']}\n".encode() + event(it) for it in events], EVENTS))
    before = rig.llm.admitted()
    assert "message_stop" in call(rig, team, name, stream=True).text
    assert (rig.llm.charged(team), rig.llm.admitted()) == (TOKENS, before + 1)


@pytest.mark.parametrize("name", IN_RUST)
def test_a_spent_limit_holds_a_call_in_rust(rig: Rig, team: str, name: str) -> None:
    rig.rationed.spend_turn(team)
    for body in [{}, {"stream": True}] if IN_RUST[name][0] == "messages" else [{}]:
        response = call(rig, team, name, f"once {name}", **body)
        assert (response.status_code, "'turns'" in response.text) == (429, True), response.text
    assert not rig.provider.requests


@pytest.mark.parametrize("name", ROUTES)
def test_each_retry_in_rust_has_its_own_grant_and_a_429_is_reported(rig: Rig, team: str, name: str) -> None:
    before, throttled = rig.llm.admitted(), rig.llm.weir.count(rig.llm.name, "throttled")
    rig.provider.script += [throttle(), error(500, "server_error"), answer(name)]
    response = call(rig, team, name)
    assert response.status_code == 200, response.text
    assert (rig.llm.admitted(), len(rig.provider.requests)) == (before + 3, 3)
    assert rig.llm.weir.count(rig.llm.name, "throttled") == throttled + 1


@pytest.mark.parametrize(("name", "model"), [("anthropic", "once-then-claude"), ("ocr", "once-then-ocr")])
def test_a_refused_call_in_rust_goes_to_its_fallback(rig: Rig, team: str, name: str, model: str) -> None:
    rig.rationed.spend_turn(team)
    rig.provider.script.append(answer(name))
    before = rig.llm.admitted()
    assert call(rig, team, name, model).status_code == 200
    assert (rig.models(), rig.llm.admitted()) == ([IN_RUST[name][1].partition("/")[2]], before + 1)


@pytest.mark.parametrize("name", ["anthropic", "ocr"])
def test_a_caller_that_hangs_up_on_a_call_in_rust_frees_its_place_and_its_slot(rig: Rig, team: str, name: str) -> None:
    request = rig.proxy.request(name, {"team_id": team}, IN_RUST[name][0])
    with rig.llm.client.admit(rig.llm.name, tenant=team, cost={"requests": 1}):
        with rig.proxy.opened(request):
            eventually(rig.llm.waiting, "in the queue", within=20)
        eventually(lambda: not rig.llm.waiting(), "out of line", within=10)
    assert not rig.provider.requests
    rig.provider.script.append(Reply(before=rig.provider.silence))
    with rig.proxy.opened(request):
        eventually(lambda: rig.provider.requests, "the call is under way", within=20)
        assert rig.llm.view()["grants"] == 1
    eventually(lambda: rig.llm.view()["grants"] == 0, "the grant is released", within=10)


def test_a_document_that_litellm_refuses_is_not_charged(rig: Rig, team: str) -> None:
    assert call(rig, team, "ocr", "once ocr", document={"type": "other"}).status_code == 400
    rig.provider.script.append(answer("ocr"))
    assert call(rig, team, "ocr", "once ocr").status_code == 200


@pytest.mark.parametrize("route", ["messages", "responses"])
def test_a_stream_that_litellm_opens_late_is_refused_in_time(rig: Rig, team: str, route: str) -> None:
    rig.rationed.spend_turn(team)
    assert rig.proxy.call("once gemini", team, route, stream=True).status_code == 429
    assert rig.proxy.call("once-then-gemini", team, route, stream=True).status_code == 200
    assert (rig.llm.charged(team) > 0, rig.provider.requests) == (True, [])


@pytest.mark.parametrize("model", ["aside", "blocking"])
def test_providers_with_other_http_clients_are_gated(rig: Rig, team: str, model: str) -> None:
    response = rig.proxy.call(model, team)
    assert response.status_code == 200, response.text
    assert (rig.llm.charged(team), rig.provider.prompts()) == (TOKENS, ["Hello"])
    rig.rationed.spend_turn(team)
    assert (rig.proxy.call(f"once {model}", team).status_code, len(rig.provider.requests)) == (429, 1)


def websocket(rig: Rig, team: str, path: str) -> ClientConnection:
    headers = rig.proxy.request("", {"team_id": team})["headers"]
    return connect(rig.proxy.url.replace("http", "ws") + path, additional_headers=headers, proxy=None)


def test_each_response_on_a_websocket_is_gated(rig: Rig, team: str) -> None:
    before = rig.llm.admitted()
    with websocket(rig, team, "/v1/responses?model=openai") as socket:
        for _ in range(2):
            socket.send(json.dumps({"type": "response.create", "model": "openai", "input": "Hello"}))
            while (frame := json.loads(socket.recv(20)))["type"] != "response.completed":
                assert frame["type"] != "error", frame
    assert 20 < rig.llm.charged(team) < 120
    assert rig.llm.admitted() == before + 2


def test_a_realtime_session_is_refused_with_the_remedy(rig: Rig, team: str) -> None:
    with websocket(rig, team, "/v1/realtime?model=realtime") as socket:
        assert "WEIR_UNSUPPORTED=pass" in str(socket.recv(20))


def test_a_websocket_of_a_pass_through_route_is_refused(rig: Rig, team: str) -> None:
    with websocket(rig, team, "/openai/v1/other?model=realtime") as socket, pytest.raises(ConnectionClosedError):
        socket.recv(20)
    # LiteLLM tells the caller no reason.
    assert f"cannot gate a WebSocket to 127.0.0.1:{rig.provider.server_port}" in rig.proxy.log.read_text()


def test_a_call_through_a_providers_sdk_is_refused_with_the_remedy(rig: Rig, team: str) -> None:
    response = rig.proxy.call("riva", team, "audio/transcriptions")
    assert (response.status_code, "WEIR_UNSUPPORTED=pass" in response.text) == (500, True), response.text


def test_no_gated_call_has_drawn_a_warning(rig: Rig) -> None:
    assert "is not gated" not in rig.proxy.log.read_text()
