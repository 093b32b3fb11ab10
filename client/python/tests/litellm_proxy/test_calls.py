"""Routes, retries, refusals and hang-ups, all on one proxy."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest
from scripted_provider import EVENTS, TOKENS, Reply, error, event, throttle
from servers import eventually

from .proxy import send
from .rig import OTHER_ROUTES, OTHERS, Rig

STREAMS = [(route, model) for route in ("chat/completions", "messages", "responses") for model in ("openai", "claude")]


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(("route", "model"), STREAMS)
def test_each_route_is_charged_once_for_its_usage(rig: Rig, team: str, route: str, model: str, stream: bool) -> None:
    before = rig.llm.admitted()
    response = rig.proxy.call(model, team, route, stream=stream)
    assert response.status_code == 200, response.text
    assert rig.llm.admitted() == before + 1
    # The mock answers with 10 to 30 tokens, and the estimate is in the hundreds.
    assert 10 < rig.llm.charged(team) < 60


def test_embeddings_and_azure_are_charged_for_their_usage(rig: Rig, team: str) -> None:
    used = rig.proxy.call("embed", team, "embeddings").json()["usage"]["total_tokens"]
    assert rig.llm.charged(team) == used
    assert rig.proxy.call("azure", team).status_code == 200
    assert rig.llm.charged(team) == used + TOKENS


def test_the_target_learns_the_real_model_and_the_providers_limit(rig: Rig, team: str) -> None:
    rig.set_mock(requests_per_minute=77_777)
    assert rig.proxy.call("claude", team).status_code == 200
    eventually(lambda: "77777" in json.dumps(rig.llm.view()), "the limit is learnt", within=10)
    assert '"claude-sonnet-4-5"' in json.dumps(rig.llm.view())
    assert '"anthropic"' in json.dumps(rig.llm.view())


def test_each_retry_and_fallback_has_its_own_grant(rig: Rig, team: str) -> None:
    before = rig.llm.admitted()
    rig.provider.script += [throttle(), error(500, "server_error"), error(500, "server_error")]
    assert rig.proxy.call("first", team).status_code == 200
    assert rig.models() == ["first", "first", "first", "scripted"]
    assert rig.llm.admitted() == before + 4


def test_a_providers_error_stays_its_own(rig: Rig, team: str) -> None:
    rig.provider.script.append(error(400, "invalid_request_error", "that is no prompt"))
    response = rig.proxy.call("script", team)
    assert (response.status_code, "that is no prompt" in response.text) == (400, True)


def test_a_call_that_cannot_connect_is_refunded(rig: Rig, team: str) -> None:
    assert rig.proxy.call("down", team, num_retries=0).status_code == 500
    assert rig.llm.charged(team) == 0


def test_a_provider_that_times_out_frees_the_slot(rig: Rig, team: str) -> None:
    rig.provider.script.append(Reply(before=rig.provider.silence))
    assert rig.proxy.call("hasty", team, num_retries=0).status_code == 408
    assert rig.proxy.call("script", team).status_code == 200


def test_a_cache_hit_neither_waits_nor_is_charged(rig: Rig, team: str) -> None:
    body: Any = {"cache": {"use-cache": True}, "messages": [{"role": "user", "content": team}]}
    assert rig.proxy.call("once", team, **body).status_code == 200
    eventually(lambda: "x-litellm-cache-key" in rig.proxy.call("once", team, **body).headers, "a hit", within=20)
    assert len(rig.provider.requests) == 1


@pytest.mark.parametrize("model", ["once", "once-claude"])
@pytest.mark.parametrize("route", ["chat/completions", "messages", "responses"])
@pytest.mark.parametrize("stream", [False, True])
def test_a_spent_limit_is_a_429_for_that_team_alone(rig: Rig, team: str, model: str, route: str, stream: bool) -> None:
    rig.rationed.spend_turn(team)
    for _ in range(3):
        response = rig.proxy.call(model, team, route, stream=stream)
        assert response.status_code == 429, response.text
        assert response.json()["error"]["message"].startswith("Weir did not admit the call")
        assert "'turns'" in response.text
        if route != "messages":
            assert 3000 < int(response.headers["retry-after"]) <= 3601
            assert response.headers["x-weir-reason"] == "deadline"
    assert not rig.provider.requests
    assert rig.proxy.call(model, f"not {team}").status_code == 200


@pytest.mark.parametrize("name", OTHERS)
@pytest.mark.parametrize("route", ["chat/completions", "messages", "responses"])
@pytest.mark.parametrize("stream", [False, True])
def test_other_providers_are_gated(rig: Rig, team: str, name: str, route: str, stream: bool) -> None:
    rig.rationed.spend_turn(team)
    response = rig.proxy.call(f"once {name}", team, route, stream=stream)
    assert not rig.provider.requests
    assert "'turns'" in response.text
    assert response.status_code == 429


@pytest.mark.parametrize("route", OTHER_ROUTES)
def test_other_routes_are_gated(rig: Rig, team: str, route: str) -> None:
    rig.rationed.spend_turn(team)
    response = rig.proxy.call(f"once {route}", team, route)
    assert not rig.provider.requests
    assert (response.status_code, "'turns'" in response.text) == (429, True), response.text


def test_a_pass_through_route_is_gated(rig: Rig, team: str) -> None:
    request = rig.proxy.request("claude-sonnet-4-5", {"team_id": team}, "messages")
    request["url"] = f"{rig.proxy.url}/anthropic/v1/messages"
    assert send(request).status_code == 200
    assert 10 < rig.llm.charged(team) < 60
    request["json"]["messages"] = [{"role": "user", "content": "long " * 200_000}]
    response = send(request)
    assert (response.status_code, response.headers["x-weir-reason"]) == (429, "never_fits"), response.text


def test_a_form_that_names_a_model_is_gated_on_a_pass_through_route(rig: Rig, team: str) -> None:
    before = rig.llm.admitted()
    request = rig.proxy.request("whisper-1", {"team_id": team}, "audio/transcriptions")
    request["url"] = f"{rig.proxy.url}/openai_passthrough/v1/audio/transcriptions"
    assert send(request).status_code == 200
    assert rig.llm.admitted() == before + 1


def test_the_request_of_a_logger_is_not_gated(rig: Rig, team: str) -> None:
    before = rig.llm.admitted()
    key = {"team_id": team, "metadata": {"log_to": rig.provider.url}}
    assert send(rig.proxy.request("openai", key)).status_code == 200
    assert (rig.models(), rig.llm.admitted()) == (["openai"], before + 1)


@pytest.mark.parametrize(("model", "served_by"), [("once-then", "scripted"), ("mixed", "free")])
def test_a_refused_call_goes_to_another_deployment(rig: Rig, team: str, model: str, served_by: str) -> None:
    rig.rationed.spend_turn(team)
    assert rig.proxy.call(model, team).status_code == 200
    assert rig.models() == [served_by]
    assert rig.llm.charged(team) == TOKENS


@pytest.mark.parametrize("names", ["once,script", "script,once", "once hosted_vllm,script", "script,once hosted_vllm"])
def test_models_that_are_called_side_by_side_keep_their_targets(rig: Rig, team: str, names: str) -> None:
    rig.rationed.spend_turn(team)
    rig.proxy.call(names, team)
    assert rig.models() == ["scripted"]


def test_the_wait_is_bounded(rig: Rig, team: str) -> None:
    with rig.llm.client.admit(rig.llm.name, tenant=team, cost={"requests": 1}):
        began = time.monotonic()
        response = rig.proxy.call("brief", team)
        assert 1.5 < time.monotonic() - began < 15
    assert (response.status_code, "retry-after" in response.headers) == (429, True), response.text
    assert not rig.provider.requests


def test_the_wait_does_not_count_against_the_deployments_timeout(rig: Rig, team: str) -> None:
    with ThreadPoolExecutor() as pool:
        with rig.llm.client.admit(rig.llm.name, tenant=team, cost={"requests": 1}):
            call = pool.submit(rig.proxy.call, "hasty", team, num_retries=0)
            eventually(rig.llm.waiting, "in the queue")
            time.sleep(2.5)
        assert call.result().status_code == 200


@pytest.mark.parametrize("route", ["chat/completions", "messages", "responses"])
@pytest.mark.parametrize("stream", [False, True])
def test_a_caller_that_hangs_up_leaves_the_queue(rig: Rig, team: str, route: str, stream: bool) -> None:
    with rig.llm.client.admit(rig.llm.name, tenant=team, cost={"requests": 1}):
        with rig.proxy.opened(rig.proxy.request("script", {"team_id": team}, route, stream=stream)):
            eventually(rig.llm.waiting, "in the queue")
        eventually(lambda: not rig.llm.waiting(), "out of line", within=10)
    assert not rig.provider.requests


@pytest.mark.parametrize(("route", "model"), STREAMS)
def test_a_caller_that_hangs_up_in_a_stream_frees_its_slot(rig: Rig, team: str, route: str, model: str) -> None:
    rig.set_mock(token_ms=200, answer_tokens=1000)
    with httpx.stream(**rig.proxy.request(model, {"team_id": team}, route, stream=True), trust_env=False) as response:
        lines = response.iter_lines()
        assert next(lines)
        assert rig.llm.view()["grants"] == 1
    eventually(lambda: rig.llm.view()["grants"] == 0, "the grant is released", within=10)


def test_a_stream_that_breaks_off_frees_its_slot(rig: Rig, team: str) -> None:
    def chunks() -> Iterator[bytes]:
        yield event({"id": "a", "choices": [{"index": 0, "delta": {"role": "assistant", "content": "Hi"}}]})
        raise OSError

    rig.provider.script.append(Reply(body=chunks(), headers=EVENTS))
    rig.proxy.call("script", team, stream=True, num_retries=0)
    assert rig.llm.charged(team) > 0


def test_priorities_come_from_teams_and_keys_and_nothing_from_the_request(rig: Rig, team: str) -> None:
    def priority_of(key: Any, **body: Any) -> list[str]:
        before = rig.llm.weir.ctl("target", rig.ranked)["priorities"]
        response = send(rig.proxy.request("ranked", {"team_id": team, **key}, **body))
        assert response.status_code == 200, response.text
        after = rig.llm.weir.ctl("target", rig.ranked)["priorities"]
        return [new["name"] for old, new in zip(before, after, strict=True) if new["admitted"] > old["admitted"]]

    high, low = {"weir_priority": "interactive"}, {"weir_priority": "batch"}
    assert priority_of({}) == ["batch"]
    assert priority_of({"metadata": high}) == priority_of({"team_metadata": high}) == ["interactive"]
    assert priority_of({"metadata": high, "team_metadata": low}) == ["batch"]
    info = {"model_info": {"weir_target": rig.llm.name}}
    claims = {**high, **info, "user_api_key_team_id": "other", "user_api_key_team_metadata": high}
    assert priority_of({}, metadata=claims, litellm_metadata=claims, **info, **{"no-log": True}) == ["batch"]
    quota = rig.llm.client.quota
    eventually(lambda: quota(rig.ranked, team).limits["own"].used == 5 * TOKENS, "the team has paid", within=10)


@pytest.mark.parametrize(("model", "named"), [("lost", "no/such"), ("misspelt", "weir_traget")])
def test_a_mistake_in_the_configuration_is_named(rig: Rig, team: str, model: str, named: str) -> None:
    response = rig.proxy.call(model, team)
    assert (response.status_code, named in response.text) == (500, True), response.text
    assert named in rig.proxy.log.read_text()
    assert not rig.provider.requests
