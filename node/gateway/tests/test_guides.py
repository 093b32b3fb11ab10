"""Under the policies of the guides, the gateway does what their text says."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from caller import PATIENCE_S, Request, ask, refused
from rig import HERE, Cluster, Gateway, Rig, Table, gateway, routes, target, unique
from servers import eventually
from upstream import Mock

# Each has the name of its guide.
TARGETS = ("credit", "gateway", "self-hosted")
# The shortest that a policy may have.
TTL_S = 10
# What the guides promise, and the time that a busy machine may add.
WAIT_MAX_S, FOLLOWS_WITHIN_S, SLACK_S = 30, 5, 3


def policy_of(guide: str) -> str:
    text = (HERE.parents[2] / f"docs/guides/{guide}.md").read_text()
    policy: str = re.findall(r"```toml\n(\[\[target\]\].*?)```", text, re.DOTALL)[0]
    # A guide shows an optional limit as one further line of its list.
    for limit in re.findall(r"```toml\n(\{ name = .*\n)```", text):
        policy = policy.replace("limit = [\n", f"limit = [\n{limit}")
    return policy.replace('"llm"', f'"{guide}"').replace('ttl = "30s"', f'ttl = "{TTL_S}s"')


@pytest.fixture(scope="module")
def guided(home: Path, weir: Cluster, mock: Mock) -> Iterator[tuple[Gateway, str]]:
    """The gateway, and a key that has all priorities."""
    weir.apply("".join(map(policy_of, TARGETS)))
    more: list[tuple[Table, Table]] = [
        ({"prefix": f"/{it}/v1", "target": it, "caller_labels": ["user"]}, {}) for it in TARGETS
    ]
    with gateway(home / "guided", weir, routes(mock.port, *more)).running() as it:
        yield it, weir.key("reader", "--tenants", "t-*")


@pytest.fixture(autouse=True)
def through_guided(rig: Rig, guided: tuple[Gateway, str]) -> None:
    rig.gateway, rig.service_key = guided


def call(guide: str, kind: str = "openai") -> Request:
    request = ask(kind, "gpt-5")
    return request.at(request.target.replace("/openai/", f"/{guide}/"))


def test_each_spent_limit_is_402_with_its_name_until_it_is_raised(rig: Rig) -> None:
    def adjust(*flags: str) -> None:
        rig.weir.text_of("adjust", "credit", rig.tenant, "--id", unique("adjustment"), *flags)

    def outcome(user: str) -> tuple[int, str | None]:
        got = rig.send(call("credit").plus({"x-weir-label-user": user}))
        return got.status, got.headers.get("x-weir-limit")

    assert outcome("ann") == (402, "credit")
    adjust("--add", "credit=$500")
    assert outcome("ann") == (200, None)
    adjust("--charge", "$20", "--label", "user=ann")
    assert [outcome("ann"), outcome("bob")] == [(402, "member"), (200, None)]
    adjust("--charge", "$180", "--label", "user=ann")
    assert outcome("bob") == (402, "plan")
    adjust("--add", "plan=$50")
    assert outcome("bob") == (200, None)


def test_a_call_without_a_maximum_may_overdraw_a_budget_only_alone(rig: Rig) -> None:
    # It reserves 16,384 tokens of output, which cost over $0.16.
    request = call("gateway", "responses")
    rig.weir.text_of("tenant", "gateway", rig.tenant, "--cap", "budget=$0.16")
    first, sent = rig.hold(request)
    second = rig.open(request)
    rig.gateway.expect_metric("waiting_calls", 1)
    assert (second.is_silent(), len(rig.mock.received)) == (True, 1)
    sent.finish()
    assert (first.answer().status, second.answer().status) == (200, 200)


def test_a_hundred_calls_without_a_maximum_run_at_once_under_the_first_budget(rig: Rig) -> None:
    held = [rig.hold(call("gateway", "responses")) for _ in range(100)]
    for caller, sent in held:
        sent.finish()
        assert caller.answer().status == 200


def test_a_team_alone_gets_all_slots_and_a_key_without_priorities_the_first(rig: Rig) -> None:
    held = [rig.hold(call("self-hosted")) for _ in range(2)]
    refused(rig.send(call("self-hosted").plus({"x-weir-wait-ms": "100"})), 429)
    for caller, sent in held:
        sent.finish()
        assert caller.answer().status == 200
    rig.served(call("self-hosted").plus({"x-weir-priority": "batch"}))
    eventually(lambda: rig.weir.grants("self-hosted") == 0, "the calls are released", PATIENCE_S, every=0.005)
    priorities = rig.weir.ctl("target", "self-hosted")["priorities"]
    assert {it["name"]: it["admitted"] - it["late"] for it in priorities} == {"interactive": 2, "batch": 1}


@pytest.mark.slow
def test_calls_keep_their_slots_beyond_the_ttl_and_another_waits_30_seconds_at_most(rig: Rig) -> None:
    held = [rig.hold(call("self-hosted", it)) for it in ("openai", "openai stream")]
    third = rig.open(call("self-hosted"))
    third.socket.settimeout(WAIT_MAX_S + PATIENCE_S)
    got = third.answer()
    refused(got, 429)
    assert 2 * TTL_S < float(got.headers["x-weir-waited-ms"]) / 1000 < WAIT_MAX_S + SLACK_S
    assert len(rig.mock.received) == 2
    for caller, sent in held:
        sent.finish()
        assert caller.answer().status == 200


@pytest.mark.slow
def test_an_upstream_gets_calls_once_the_file_and_the_policy_have_it_in_either_order(rig: Rig) -> None:
    def put_policy(names: str) -> None:
        priority = 'priority = [{ name = "interactive", weight = 1 }]'
        upstreams = "".join(f'[[target.upstream]]\nname = "{it}"\n' for it in names)
        rig.weir.apply(target("growing", more=priority) + upstreams)

    def tables(names: str) -> Table:
        url = f"http://127.0.0.1:{rig.mock.port}/growing/v1"
        return {
            "route": [{"prefix": "/growing/v1", "api": "openai", "target": "growing", "upstreams": list(names)}],
            "upstream": [{"name": it, "url": url, "key_file": "provider.key"} for it in names],
        }

    def upstream() -> str:
        request = ask(prompt=unique("conversation")).at("/growing/v1/chat/completions")
        return rig.served(request).headers["x-weir-upstream"]

    put_policy("a")
    rig.gateway = rig.stack.enter_context(gateway(rig.directory / "growing", rig.weir, tables("ab")).running())
    assert {upstream() for _ in range(10)} == {"a"}
    put_policy("abc")
    eventually(lambda: upstream() == "b", "the policy is followed", FOLLOWS_WITHIN_S + SLACK_S, every=0.01)
    rig.gateway.config |= tables("abc")
    rig.gateway.write()
    rig.gateway.reload()
    eventually(lambda: upstream() == "c", "the file is followed", FOLLOWS_WITHIN_S + SLACK_S, every=0.01)
