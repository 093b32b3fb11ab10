"""Routed calls, against a real node."""

import errno
import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from uuid import UUID

import httpx
import openai
import pytest
from servers import Cluster, eventually, free_port

from weir_client import Call, Deferral, Invalid, Outcome, Throttled, WeirError, granted_upstream, outcome_of
from weir_client._engine import Deferred, Gated
from weir_client._upstream import avoiding_failed, running
from weir_client.sync import Client

BOTH = ["east", "west"]
ONE = {"requests": 1}
ROOT = Path(__file__).parents[3]
ERRORS = [it.split(" ", 2) for it in (ROOT / "client/conformance/failover.txt").read_text().splitlines()]


def patient(weir: Cluster) -> Client:
    return Client(weir.seeds, mode="closed", try_timeout=5, answer_within=10, prepaid=True)


def upstream_of(client: Client, call: Call) -> str | None:
    with client.admit(call) as grant:
        return grant.upstream


def test_a_call_goes_where_its_fields_say(weir: Cluster) -> None:
    target, client = weir.routed_target(), patient(weir)
    routed = Call(target, cost=ONE, upstreams=dict.fromkeys(["gone", *BOTH]))
    assert upstream_of(client, replace(routed, avoid={"east"})) == "west"
    assert upstream_of(client, replace(routed, avoid=["west"])) == "east"
    assert upstream_of(client, Call(target, cost=ONE, labels={"provider": "east"})) is None
    same: list[Any] = [7, "7", b"7"] * 3
    assert len({upstream_of(client, replace(routed, affinity=it)) for it in same}) == 1
    assert Call(target, cost=ONE, affinity=UUID(int=7)).affinity == str(UUID(int=7))

    with client.admit(replace(routed, upstreams=["west"])) as grant:
        name = grant.detach()
    assert name
    with client.resume(target, name) as resumed:
        assert resumed.upstream == "west"


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"upstreams": "east"}, "upstreams"),
        ({"upstreams": []}, "upstreams"),
        ({"upstreams": ["east", None]}, "upstreams"),
        ({"upstreams": ["gone"]}, "upstreams"),
        ({"upstreams": BOTH, "labels": {"provider": "east"}}, "labels"),
        ({"upstreams": BOTH, "affinity": 1.5}, "affinity"),
        ({"avoid": BOTH}, "avoid"),
        ({"affinity": "chat"}, "affinity"),
    ],
    ids=repr,
)
def test_a_mistake_names_its_field(weir: Cluster, fields: dict[str, Any], field: str) -> None:
    with pytest.raises(Invalid, match=field):
        upstream_of(patient(weir), Call(weir.routed_target(), cost=ONE, **fields))


@pytest.mark.parametrize("how", ["method", "refused", "timeout", "detached"])
def test_failures_mark_an_upstream_down(weir: Cluster, how: str) -> None:
    target, client = weir.routed_target(), patient(weir)
    request: Any = httpx.Request("POST", f"http://127.0.0.1:{free_port()}")
    errors = {"refused": httpx.ConnectError("refused"), "timeout": openai.APITimeoutError(request)}
    for _ in range(5):
        grant = client.try_admit(Call(target, cost=ONE, upstreams=["east"]), wait=10)
        assert not isinstance(grant, Deferral)
        if how == "method":
            grant.connection_failed()
        elif how == "detached":
            failed = Outcome("not_sent", connection_failed=True)
            assert client.release(target, grant.detach() or "", failed) == "applied"
        else:
            with pytest.raises(type(errors[how])), grant:
                raise errors[how]
    client.flush()
    eventually(lambda: weir.ctl("target", target)["grants"] == 0, "all grants released")
    went = [upstream_of(client, Call(target, cost=ONE, upstreams=BOTH)) for _ in range(4)]
    assert went == ["west"] * 4


def test_a_call_fails_over_after_a_refusal_and_not_after_a_timeout(weir: Cluster) -> None:
    call, client = Call(weir.routed_target(), cost=ONE, upstreams=["gone", *BOTH]), patient(weir)
    for status, goes_on in {0: False, 200: False, 400: False, 504: False, 502: True}.items():
        with client.admit(replace(call, id=str(status))) as grant:
            grant.report(status)
        assert (grant.failover(call) is not None) == goes_on
    went: list[str | None] = []
    following: Call | None = call
    while following is not None:
        with client.admit(following) as grant:
            went.append(grant.upstream)
            grant.connection_failed()
        following = grant.failover(following)
    assert (set(went[:2]), len(went)) == (set(BOTH), 3)


def follow_the_manual(client: Client, target: str, status: int, body: str) -> list[str]:
    """Runs the manual's loop, whose first try gets this error. Returns where the call was sent."""
    page = (ROOT / "docs/reference/clients.md").read_text()
    [example] = [it for it in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "failover" in it]
    went: list[str] = []

    def send(upstream: str) -> None:
        went.append(upstream)
        if len(went) == 1:
            response: Any = httpx.Response(status, text=body, request=httpx.Request("POST", "http://127.0.0.1"))
            raise openai.APIStatusError("refused", response=response, body=None)

    with suppress(openai.APIStatusError):
        exec(example.replace('"llm"', repr(target)), {"Call": Call, "client": client, "send": send})
    return went


def test_the_manuals_loop_fails_over_after_an_upstreams_own_errors(weir: Cluster) -> None:
    client = patient(weir)
    for goes_on, status, body in ERRORS:
        # A target of its own, since some errors hold their upstream.
        went = follow_the_manual(client, weir.routed_target(), int(status), body)
        assert len(set(went)) == len(went) == (2 if goes_on == "yes" else 1), body
    with pytest.raises(WeirError):
        follow_the_manual(client, "unknown", 500, "")


def test_words_that_an_error_repeats_of_the_request_blame_no_upstream(weir: Cluster) -> None:
    call, client = Call(weir.routed_target(), cost=ONE, upstreams=BOTH), patient(weir)
    request: Any = httpx.Request("POST", "http://127.0.0.1")
    for message, goes_on in {"Invalid value: 'Invalid model'": False, "Invalid model": True}.items():
        with pytest.raises(openai.APIError), client.admit(call) as grant:
            raise openai.APIError(f"Error: { ({'error': {'message': message}}) }", request, body=None)
        assert (grant.failover(call) is not None) == goes_on
    for message, goes_on in {
        "No messages": False,
        "Invalid value: 'Invalid model'": False,
        "Invalid model": True,
    }.items():
        with client.admit(call) as grant:
            grant.report(400, body={"error": {"message": message}})
        assert (grant.verdict().kind, grant.failover(call) is not None) == ("failed", goes_on)


def test_only_an_error_is_searched_for_its_cause(weir: Cluster) -> None:
    call, client = Call(weir.routed_target(), cost=ONE, upstreams=BOTH), patient(weir)
    for status, goes_on in {200: False, 400: True}.items():
        with client.admit(call) as grant:
            grant.report(status, body=b'{"message": "Invalid model"}')
        assert (grant.failover(call) is not None) == goes_on
    request: Any = httpx.Request("POST", "http://127.0.0.1")
    with pytest.raises(openai.APIError), client.admit(call) as grant:
        raise openai.APIError("Overloaded", request, body=None)
    assert grant.failover(call) is not None


def test_a_call_fails_over_after_a_providers_error_in_a_plain_library(weir: Cluster) -> None:
    call, client = Call(weir.routed_target(), cost=ONE, upstreams=BOTH), patient(weir)
    for path, goes_on in {"/hook": False, "/v1/chat/completions": True}.items():
        response = httpx.Response(400, text="Invalid model", request=httpx.Request("POST", f"http://127.0.0.1{path}"))
        with pytest.raises(httpx.HTTPStatusError), client.admit(call) as grant:
            response.raise_for_status()
        assert (grant.failover(call) is not None) == goes_on


def test_all_tries_of_a_call_share_its_deadline(weir: Cluster) -> None:
    call = Call(weir.routed_target(), cost=ONE, upstreams=BOTH, deadline=600)
    with patient(weir).admit(call) as grant:
        grant.connection_failed()
    following = grant.failover(call)
    assert following is not None
    assert isinstance(following.deadline, float)
    assert 500 < following.deadline < 600
    assert grant.failover(replace(call, deadline=1e-6)) is None


def test_a_lack_of_file_descriptors_counts_against_no_upstream() -> None:
    error = httpx.ConnectError("")
    error.__cause__ = OSError(errno.EMFILE, "Too many open files")
    assert (outcome_of(error).kind, outcome_of(error).connection_failed) == ("not_sent", False)


def test_only_a_try_to_connect_counts_against_an_upstream() -> None:
    outcomes = [outcome_of(it) for it in (httpx.ConnectTimeout(""), httpx.PoolTimeout(""))]
    assert outcomes == [Outcome("not_sent")] * 2
    assert [it.connection_failed for it in outcomes] == [True, False]


def test_an_engines_call_keeps_its_place_and_learns_where_it_has_moved(weir: Cluster) -> None:
    target, client = weir.routed_target(east=1, west=1), patient(weir)
    gate = Gated(lambda _: granted_upstream(), client, lambda it: Call(target, cost=ONE, upstreams=it), None, 0)
    with client.admit(target, cost=ONE, upstreams=["east"]):
        with client.admit(target, cost=ONE, upstreams=["west"]):
            for listed in (["east"], BOTH):
                assert isinstance(gate.try_run("task", None, listed), Deferred)
                assert weir.ctl("target", target)["accounts"]["blocked"] == 1
        client.flush()
        assert gate.try_run("task", None, BOTH) == "west"
    assert (granted_upstream(), weir.ctl("target", target)["accounts"]["blocked"]) == (None, 0)


def test_an_engines_retry_avoids_the_upstream_that_has_failed(weir: Cluster) -> None:
    went: list[str | None] = []

    def send() -> None:
        went.append(granted_upstream())
        if len(went) == 1:
            raise Throttled

    # The affinity alone would send both runs to the same upstream.
    call = Call(weir.routed_target(), cost=ONE, upstreams=BOTH, affinity="chat")
    gate = Gated(send, patient(weir), call, None, 10, task_of=lambda key: key[0])
    with pytest.raises(Throttled):
        gate.try_run(("retried", 0), None)
    gate.try_run(("retried", 1), None)
    assert set(went) == set(BOTH)


def test_a_later_run_avoids_where_an_earlier_one_still_hangs_and_is_no_probe(weir: Cluster) -> None:
    call, client = Call(weir.routed_target(), cost=ONE, upstreams=BOTH), patient(weir)
    with client.admit(call) as grant, running(grant, call.id):
        assert avoiding_failed(call, call.id).avoid == (grant.upstream,)
    assert avoiding_failed(call, call.id).avoid is None
    elsewhere = avoiding_failed(replace(call, id="next"), call.id, is_first_run=False)
    assert elsewhere.avoid
    assert set(elsewhere.avoid).isdisjoint(BOTH)
    assert upstream_of(client, elsewhere) in BOTH
