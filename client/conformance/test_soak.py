"""The soak's judge: a sound record passes, and each planted violation is caught by the check that is meant for it."""

import asyncio
import os
import random
import signal
import socket
import subprocess
import sys
import time
import tomllib
from asyncio.subprocess import Process
from collections.abc import Callable, Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from runner import Failure
from runner.cluster import Cluster
from runner.provider import fullest_window
from soak import faults, flatness, mix, plan, report, resources, store, windows
from soak.disks import Disks
from soak.flatness import MIB
from soak.judge import early_failures, judge
from soak.load import is_expected
from soak.provider import RecordingProvider
from soak.record import (
    Calls,
    Counts,
    Gauge,
    Kill,
    Reading,
    Record,
    Resource,
    Row,
    Sample,
    Setback,
    Span,
    Spell,
    Stall,
    Stream,
    TopUp,
)
from soak.rig import saving

SECONDS = 120
OPEN = plan.OPEN_GATEWAY
HOSTILE = Stream("t", plan.HOSTILE)
UNIX = 1_800_000_000
RUN_S = 45 * 60
PRICE = 13 * 1_234_567 + 7 * 10_000_001


def evenly(calls: int, per_s: float, begin: float = 0, end: float = SECONDS) -> list[float]:
    return [begin + index * per_s / calls for index in range(round((end - begin) / per_s * calls))]


def set_calls(record: Record, target: str, times: Iterable[float], tenant: str = "a") -> None:
    """Makes the provider, the client and the ledger agree on these calls."""
    stream, arrived = Stream(target, tenant), sorted(times)
    record.calls[stream] = Calls(arrived, [UNIX + it for it in arrived], [it + 1 for it in arrived])
    record.calls[stream].billed, record.calls[stream].upstream = [PRICE] * len(arrived), [""] * len(arrived)
    record.counts[stream] = Counts(len(arrived), prepaid=len(arrived))
    if target != "demo/chat":
        record.readings[-1].ledger[stream] = Row(len(arrived), len(arrived) * PRICE)


def add_calls(record: Record, target: str, calls: int, at: float) -> None:
    set_calls(record, target, record.calls[Stream(target, "a")].arrived + [at] * calls)


@pytest.fixture
def record() -> Record:
    """A run in which every cap is full, or all but full."""
    targets = [*plan.targets(["a"], ["envoy"]), plan.prepaid("a")]
    record = Record(targets, SECONDS, kills_due=2, kills=[Kill(30, 1, [0]), Kill(90, 3, [1])])
    record.readings = [Reading(SECONDS + 1, {}, {it.name: 0 for it in targets}, {})]
    set_calls(record, "demo/chat", evenly(200, 10.001))
    set_calls(record, "demo/chat", evenly(200, 10.001), "envoy")
    set_calls(record, "bucket", [0] * 39 + evenly(200, 10.001))
    set_calls(record, "fixed", [at + 0.5 for at in range(0, SECONDS, 10) for _ in range(200)])
    set_calls(record, "quota", [at for at in evenly(1, 10.001) for _ in range(50)])
    set_calls(record, "slots", [at for at in evenly(1, 1.01) for _ in range(6)])
    set_calls(record, "budget", [at + 0.1 for at in range(0, SECONDS, 10) for _ in range(30)])
    set_calls(record, "followed", evenly(150, 10.001))
    set_calls(record, "prepaid/a", evenly(7_200, 60.001))
    return record


def failures(record: Record) -> list[tuple[str, str]]:
    return [(it.check, it.subject) for it in judge(record) if it.verdict == "failed"]


def test_a_sound_record_passes(record: Record) -> None:
    assert {it.verdict for it in judge(record)} == {"ok"}


def test_a_saved_record_is_judged_alike(record: Record, tmp_path: Path) -> None:
    add_calls(record, "followed", 1, 55)
    record.samples[Gauge("node 1", "log")] = [Sample(0, MIB)]
    record.reused_log, record.envoy_statuses, record.stalls = {"node 1"}, {200: 7}, [Stall(50, 0.3)]
    record.spans, record.top_ups = [Span("outage", 1, 2)], [TopUp(3, "fixed", "a")]
    record.readings[-1].balances[Stream("fixed", "a")] = 5
    record.spells, record.setbacks = [Spell(20, 50, 1.5, 3)], [Setback("fixed", "a", 4, 5, 429)]
    record.acts = {"huge prompt": 1}
    store.save(record, tmp_path / "record.json")
    loaded = store.load(tmp_path / "record.json")
    assert loaded == record
    assert judge(loaded) == judge(record)


def test_a_run_that_breaks_off_is_saved_and_judged_as_far_as_it_got(record: Record, tmp_path: Path) -> None:
    add_calls(record, "bucket", 1, 55)
    record.counts, record.readings = {}, []
    with saving(record, tmp_path / "record.json", begin=time.monotonic() - 100):
        raise ExceptionGroup("", [Failure("node 2 ended by itself")])
    loaded = store.load(tmp_path / "record.json")
    assert loaded.broke_off == "node 2 ended by itself"
    assert 100 <= loaded.seconds < SECONDS
    assert failures(loaded) == [("cap", "bucket, bucket"), ("run", "broke off")]


def test_an_interrupted_run_is_saved_and_fails(record: Record, tmp_path: Path) -> None:
    with pytest.raises(asyncio.CancelledError), saving(record, tmp_path / "record.json", time.monotonic() - SECONDS):
        raise asyncio.CancelledError
    assert failures(store.load(tmp_path / "record.json")) == [("run", "broke off")]


def test_a_stall_of_the_provider_and_a_burst_are_named_but_excuse_nothing(record: Record) -> None:
    add_calls(record, "demo/chat", 1, 55)
    record.stalls, record.spans = [Stall(20, 0.9), Stall(49, 0.1), Stall(50, 0.4)], [Span("burst", 42, 47)]
    (failed,) = (it for it in judge(record) if it.verdict == "failed")
    assert failed.detail.endswith("400); the provider stalled for 0.40 s until 50.0 s; that window had a burst")


def test_a_call_is_dated_by_its_arrival_although_the_provider_stalls() -> None:
    record = Record(plan.targets(["a"], []), SECONDS, kills_due=0)

    async def call() -> None:
        provider = RecordingProvider(record)
        await provider.start()
        begin = provider.begin()
        with socket.create_connection(("127.0.0.1", provider.port)) as client:
            before = time.monotonic() - begin
            client.sendall(b"GET /bucket.a HTTP/1.1\r\n\r\n")
            after = time.monotonic() - begin
            # It blocks the provider's loop.
            time.sleep(1)
            await asyncio.to_thread(client.recv, 1)
        provider.close()
        (arrived,) = record.calls[Stream("bucket", "a")].arrived
        assert before <= arrived < after + 0.5

    asyncio.run(call())


def test_the_policies_have_every_kind_of_limit() -> None:
    policies = tomllib.loads("".join(it.policy() for it in plan.targets(["a"], [])))["target"]
    kinds = {limit.get("kind") for policy in policies for limit in policy["limit"]}
    assert kinds >= {"sliding", "bucket", "fixed", "slots"}


@pytest.mark.parametrize(
    ("target", "at", "subject"),
    [
        ("demo/chat", 55, "demo/chat, sliding"),
        ("bucket", 55, "bucket, bucket"),
        ("fixed", 59.99, "fixed, fixed"),
        ("quota", 55, "quota, quota of a"),
        ("slots", 52.1, "slots, slots"),
        ("budget", 55, "budget, budget of a"),
        ("followed", 55, "followed, reported"),
        ("prepaid/a", 55, "prepaid/a, sliding"),
    ],
)
def test_one_call_above_a_cap_is_caught(record: Record, target: str, at: float, subject: str) -> None:
    add_calls(record, target, 1, at)
    assert failures(record) == [("cap", subject)]


def test_only_the_typed_cap_holds_before_the_provider_has_reported(record: Record) -> None:
    add_calls(record, "followed", 150, 1)
    assert failures(record) == []
    add_calls(record, "followed", 1, 1)
    assert failures(record) == [("cap", "followed, typed")]


def test_sliding_agrees_with_the_runner() -> None:
    chance = random.Random(1)
    for _ in range(200):
        times = sorted(chance.randrange(60) / 2 for _ in range(chance.randrange(40)))
        assert windows.sliding(times, 5).calls == fullest_window(times, 5)


def test_a_quota_allows_for_late_arrivals_once_and_not_in_each_period() -> None:
    assert windows.sliding_starts([0.9, 10.1, 20.1, 30.1], 10, 1, lag=lambda _: 1).calls == 1
    assert windows.sliding_starts([0, 9.6, 19.2, 28.8], 10, 1, lag=lambda _: 1).calls == 2


def test_a_burst_lets_a_quotas_calls_be_later_but_no_more(record: Record) -> None:
    times = record.calls[Stream("quota", "a")].arrived
    set_calls(record, "quota", [it + 2 if 50 < it < 51 else it for it in times])
    assert failures(record) == [("cap", "quota, quota of a")]
    record.spans, record.refusals = [Span("burst", 48, 53)], [1]
    assert failures(record) == []
    add_calls(record, "quota", 1, 55)
    assert failures(record) == [("cap", "quota, quota of a")]


def test_a_late_arrival_counts_in_the_earlier_fixed_window_only_if_that_has_room() -> None:
    slack = windows.Slack(lag=lambda _: 1, in_flight=1)
    assert windows.fixed([5, 10.5, 12, 13], 10, 2, slack).calls == 2
    assert windows.fixed([4, 5, 10.5, 12, 13], 10, 2, slack).calls == 3
    assert windows.fixed([10.4, 10.5, 12, 13], 10, 2, slack).calls == 3
    assert windows.fixed([5, 10.5, 12, 13], 10, 2, windows.Slack()).calls == 3


@pytest.mark.parametrize(
    "plant",
    [
        lambda row: row._replace(settled=row.settled + 1),
        lambda row: row._replace(settled=row.settled - 1),
        lambda row: row._replace(calls=row.calls + 1),
        lambda row: row._replace(estimated=1),
        lambda row: Row(row.calls - 1, row.settled - PRICE),
    ],
)
def test_a_wrong_row_of_the_ledger_is_caught(record: Record, plant: Callable[[Row], Row]) -> None:
    stream = Stream("budget", "a")
    ledger = record.readings[-1].ledger
    ledger[stream] = plant(ledger[stream])
    assert failures(record) == [("ledger", "budget, a")]


def test_a_row_for_the_wrong_tenant_is_caught(record: Record) -> None:
    ledger = record.readings[-1].ledger
    ledger[Stream("quota", "b")] = ledger.pop(Stream("quota", "a"))
    assert failures(record) == [("ledger", "quota, a"), ("ledger", "quota, b")]


def test_a_grant_that_is_left_open_is_caught(record: Record) -> None:
    record.readings[-1].open_grants["slots"] = 1
    assert failures(record) == [("ledger", "slots")]


@pytest.mark.parametrize("begin", [0, 40, SECONDS - 26])
def test_a_client_that_stalls_is_caught(record: Record, begin: int) -> None:
    times = record.calls[Stream("demo/chat", "envoy")].arrived
    set_calls(record, "demo/chat", [it for it in times if not begin <= it < begin + 26], "envoy")
    assert failures(record) == [("progress", "demo/chat, envoy")]


@pytest.mark.parametrize("change", [{"errors": 1}, {"sent": 1}])
def test_a_client_that_fails_or_miscounts_is_caught(record: Record, change: dict[str, int]) -> None:
    stream = Stream("fixed", "a")
    record.counts[stream] = record.counts[stream]._replace(**change)
    assert failures(record) == [("client", "fixed, a")]


def test_a_run_that_shows_less_than_it_claims_fails(record: Record) -> None:
    set_calls(record, "bucket", evenly(10, 10))
    record.counts[Stream("prepaid/a", "a")] = record.counts[Stream("prepaid/a", "a")]._replace(prepaid=0)
    assert failures(record) == [("load", "bucket, bucket"), ("load", "prepaid/a, a")]


@pytest.mark.parametrize("kills", [[Kill(30, 1, [0])], [Kill(30, 1, []), Kill(90, 3, [])]])
def test_a_run_that_spares_the_leaders_fails(record: Record, kills: list[Kill]) -> None:
    record.kills = kills
    assert failures(record) == [("faults", "kills")]


def alone(target: plan.Target, times: Iterable[float], *spans: Span) -> Record:
    """A run with one target, whose first tenant has made these calls."""
    record = Record([target], SECONDS, kills_due=0, spans=list(spans))
    record.readings = [Reading(SECONDS + 1, {}, {target.name: 0}, {})]
    set_calls(record, target.name, times, target.tenants[0])
    return record


def failed(record: Record, check: str) -> list[str]:
    return [subject for it, subject in failures(record) if it == check]


@pytest.mark.parametrize("seed", range(20))
def test_each_seed_draws_every_feature(seed: int) -> None:
    targets = mix.targets(["a", "b", "c"], ["a"], seed)
    assert targets == mix.targets(["a", "b", "c"], ["a"], seed)
    assert len(tomllib.loads("".join(it.policy(lowered=True, repriced=True) for it in targets))["target"]) == 5
    assert {cap.name for it in targets for cap in it.caps} == {"sliding", "quota", "slots", "east", "west"}
    assert all(any(getattr(it, feature) for it in targets) for feature in ("changes", "payers", "prepaid"))
    assert any(set(plan.GATEWAYS) < set(it.tenants) for it in targets)


@pytest.mark.parametrize(
    ("tenant", "at", "caught"),
    [(plan.OPEN_GATEWAY, 55, False), (plan.OPEN_GATEWAY, 49, True), (plan.OPEN_GATEWAY, 66, True), ("a", 55, True)],
)
def test_only_the_open_mode_may_pass_a_cap_and_only_in_an_outage(tenant: str, at: float, caught: bool) -> None:
    record = alone(plan.Target("t", [tenant], [plan.Cap("c", "sliding", 2)]), [at] * 3, Span("outage", 50, 60))
    assert failed(record, "cap") == (["t, c"] if caught else [])


def test_an_ungated_call_is_caught_while_a_quorum_lives(record: Record) -> None:
    record.spans, record.ungated = [Span("outage", 50, 60)], [55]
    assert failures(record) == []
    record.ungated.append(49)
    assert failures(record) == [("cap", "ungated calls")]


def test_a_lowered_cap_and_that_of_an_upstream_are_judged() -> None:
    caps = [plan.Cap("all", "sliding", 9, lowered=2), plan.Cap("east", "sliding", 1, upstream="east")]
    record = alone(plan.Target("t", ["a"], caps), [10, 11, 12], Span("lowered", 7.5, 30))
    record.calls[Stream("t", "a")].upstream = ["east", "west", "west"]
    assert failed(record, "cap") == []
    record.calls[Stream("t", "a")].upstream[2], record.spans = "east", [Span("lowered", 6.5, 30)]
    assert failed(record, "cap") == ["t, all, lowered", "t, east"]


def test_a_lowered_cap_is_judged_although_its_period_is_longer_than_the_change_lasts() -> None:
    target = plan.Target("t", ["a"], [plan.Cap("c", "sliding", 60, per_s=60, lowered=54)])
    assert failed(alone(target, evenly(60, 60.001), Span("lowered", 70, 93)), "cap") == ["t, c, lowered"]


def test_a_run_fails_unless_it_changes_caps_and_each_change_succeeds() -> None:
    record = alone(plan.Target("t", ["a"], [plan.Cap("c", "sliding", 9, lowered=2)]), [1])
    assert failed(record, "faults") == ["changes"]
    record.spans = [Span("lowered", 20, 43)]
    assert failed(record, "faults") == []
    record.failed_changes = ["version conflict"]
    assert failed(record, "faults") == ["changes"]


def test_a_policy_that_is_refused_is_a_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(tmp_path, 1)
    answer = {"targets": [{"target": "a", "version": 2}, {"target": "b", "error": "version conflict"}]}
    monkeypatch.setattr(cluster, "ctl", lambda *_: asyncio.sleep(0, answer))
    with pytest.raises(Failure, match="b was not applied: version conflict"):
        asyncio.run(cluster.apply(""))


def test_throttled_nodes_can_still_be_asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, seen = Cluster(tmp_path, 1), []

    def note(_: float) -> None:
        changed = os.waitid(os.P_PID, cluster.running[1].pid, os.WSTOPPED | os.WCONTINUED)
        seen.append((changed and changed.si_status, set(cluster.frozen)))

    with subprocess.Popen(["sleep", "60"], start_new_session=True) as node:
        try:
            cluster.running[1] = cast(Process, node)
            monkeypatch.setattr(faults, "time", SimpleNamespace(sleep=note))
            faults.throttle(cluster)
        finally:
            node.kill()
    assert seen == [(signal.SIGSTOP, set()), (signal.SIGCONT, set())] * 33


@pytest.mark.parametrize(("tenant", "pause_s", "caught"), [(OPEN, 60, False), (OPEN, 70, True), ("a", 60, True)])
def test_only_the_open_mode_may_wait_until_its_debt_is_paid(tenant: str, pause_s: int, caught: bool) -> None:
    """Twelve calls take four top-ups."""
    target = plan.Target("t", [tenant], [], payers=[tenant])
    record = alone(target, [20, *[30] * 12, 30 + pause_s, 110], Span("outage", 25, 30))
    assert failed(record, "progress") == [f"t, {tenant}"] * caught


def test_a_failure_shows_while_the_run_goes_on(record: Record) -> None:
    def seen(since: float, now: float) -> list[tuple[str, str]]:
        return [(it.check, it.subject) for it in early_failures(record.lately(since, now), since)]

    assert seen(40, SECONDS) == []
    add_calls(record, "fixed", 1, 59.99)
    set_calls(record, "demo/chat", evenly(200, 10.001, end=90), "envoy")
    record.ungated = [45]
    stalled = ("progress", "demo/chat, envoy")
    assert seen(40, SECONDS) == [("cap", "ungated calls"), stalled, ("cap", "fixed, fixed")]
    assert seen(60, SECONDS) == [stalled]


@pytest.mark.parametrize(("per_s", "caught"), [(10, ["t, c"]), (60, [])])
def test_a_restore_forgets_the_lost_calls_in_the_ledger_and_in_trusted_limits(per_s: int, caught: list[str]) -> None:
    record = alone(plan.Target("t", ["a"], [plan.Cap("c", "sliding", 2, per_s)]), [9, 11, 13], Span("lost", 10, 12))
    assert (failed(record, "cap"), failed(record, "ledger")) == (caught, ["t, a"])
    record.readings[-1].ledger[Stream("t", "a")] = Row(2, 2 * PRICE)
    assert failed(record, "ledger") == []


@pytest.mark.parametrize(("paid_at", "balance", "caught"), [(3.5, 165, 0), (4.5, 165, 1), (3.5, 166, 1)])
def test_an_overdraft_and_a_wrong_balance_are_caught(paid_at: float, balance: int, caught: int) -> None:
    """The fourth call of 87 millionths of a dollar needs the second payment of 300."""
    record = alone(plan.Target("t", ["a"], [], credit=True, payers=["a"]), [1, 2, 3, 4, 5])
    record.top_ups, record.readings[-1].balances[Stream("t", "a")] = [TopUp(paid_at, "t", "a")], balance
    assert failed(record, "credit") == ["t, a"] * caught


@pytest.mark.parametrize(("end", "caught"), [(55, []), (54, ["t, a"])])
def test_an_outage_excuses_only_its_own_part_of_a_pause(end: int, caught: list[str]) -> None:
    spans = Span("outage", 40, 50), Span("quiet", 45, end)
    record = alone(plan.Target("t", ["a"], []), [20, 40, 80, 100], *spans)
    assert failed(record, "progress") == caught


def test_a_run_whose_faults_have_missed_fails() -> None:
    record = alone(plan.Target("t", [plan.OPEN_GATEWAY], []), [1], Span("lost", 10, 12), Span("outage", 50, 60))
    record.refusals = [0]
    assert failed(record, "faults") == ["restore", "outages", "overload", "slow disks"]
    assert failed(record, "load") == ["edge node"]


@pytest.mark.parametrize(
    ("spell", "led", "caught"),
    [
        (Spell(20, 50, 1, 3), [0], False),
        (Spell(20, 50, 1, 2), [0], True),
        (Spell(31, 50, 1, 3), [0], True),
        (Spell(20, 50, 1, 3), [], True),
    ],
)
def test_all_disks_must_be_slow_while_a_leader_dies(spell: Spell, led: list[int], caught: bool) -> None:
    record = alone(plan.Target("t", [OPEN], []), [40])
    record.spells, record.kills = [spell], [Kill(30, 1, led)]
    assert ("slow disks" in failed(record, "faults")) == caught


def test_the_library_slows_syncs_only_in_a_spell(tmp_path: Path) -> None:
    disks = Disks(tmp_path)
    sync = "import os, time; at = time.monotonic(); os.fdatasync(os.open('.', 0)); print(time.monotonic() - at)"
    command = [*disks.prefix, sys.executable, "-c", sync]
    with disks.slow(0.3):
        assert float(subprocess.check_output(command, cwd=tmp_path)) >= 0.3
    subprocess.check_output(command, cwd=tmp_path)
    assert len(disks.delayed()) == 1


@pytest.mark.parametrize(("target", "tenant"), [("demo/chat", "envoy"), ("followed", "a")])
def test_a_client_or_target_that_slow_disks_stop_is_caught(record: Record, target: str, tenant: str) -> None:
    record.spells = [Spell(20, 50, 0.6, 3)]
    assert failures(record) == []
    times = record.calls[Stream(target, tenant)].arrived
    set_calls(record, target, [it for it in times if not 31 < it <= 50], tenant)
    assert failures(record) == [("progress", "slow disks")]


def test_slow_disks_let_a_quotas_calls_be_later_and_excuse_nothing_else(record: Record) -> None:
    times = record.calls[Stream("quota", "a")].arrived
    set_calls(record, "quota", [it + 3 if 50 < it < 51 else it for it in times])
    record.spells = [Spell(40, 70, 0.6, 3)]
    assert failures(record) == [("cap", "quota, quota of a")]
    record.spells = [Spell(40, 70, 1.5, 3)]
    assert failures(record) == []
    add_calls(record, "demo/chat", 1, 55)
    record.ungated = [55]
    assert failures(record) == [("cap", "ungated calls"), ("cap", "demo/chat, sliding")]


@pytest.fixture
def beside() -> Record:
    """The hostile tenant's fourth call of 87 millionths of a dollar has overdrawn its credit of 300."""
    target = plan.shared()[-1]._replace(name="t", tenants=[plan.HOSTILE])
    record = alone(target, [1, 2, 3, 4])
    record.readings[-1].balances[HOSTILE], record.acts = -48, dict.fromkeys(target.acts, 1)
    assert failures(record) == []
    return record


@pytest.mark.parametrize(("at", "caught"), [(40, True), (62, False), (66, True)])
def test_a_call_that_fails_or_stalls_beside_the_hostile_tenant_is_caught(beside: Record, at: int, caught: bool) -> None:
    beside.spans, beside.setbacks = [Span("outage", 50, 60)], [Setback("t", OPEN, at, at + 1, 429)]
    assert failures(beside) == [("hostile", "t")] * caught


@pytest.mark.parametrize(
    ("row", "caught"),
    [
        (Row(4, 3 * PRICE, PRICE // 2), False),
        (Row(4, 4 * PRICE - 1), True),
        (Row(4, 4 * PRICE + 1), True),
        (Row(4, 4 * PRICE, PRICE), True),
        (Row(3, 2 * PRICE, PRICE), True),
        (Row(5, 3 * PRICE, PRICE), True),
    ],
)
def test_each_hostile_call_is_booked_exactly_or_as_an_estimate(beside: Record, row: Row, caught: bool) -> None:
    beside.readings[-1].ledger[HOSTILE] = row
    assert failed(beside, "ledger") == ["t, hostile"] * caught


@pytest.mark.parametrize(("balance", "caught"), [(-4, False), (40, True)])
def test_an_estimate_is_taken_from_the_credit(beside: Record, balance: int, caught: bool) -> None:
    beside.readings[-1].ledger[HOSTILE], beside.readings[-1].balances[HOSTILE] = Row(4, 3 * PRICE, PRICE // 2), balance
    assert failed(beside, "credit") == ["t, hostile"] * caught


@pytest.mark.parametrize(("calls", "failure"), [(5, ("credit", "t, hostile")), (3, ("load", "t, hostile, overdraft"))])
def test_credit_is_overdrawn_by_just_one_call(beside: Record, calls: int, failure: tuple[str, str]) -> None:
    set_calls(beside, "t", range(calls), plan.HOSTILE)
    beside.readings[-1].balances[HOSTILE] = 300 - calls * 87
    assert failures(beside) == [failure]


def test_a_run_without_one_of_the_hostile_acts_fails(beside: Record) -> None:
    beside.acts["late hang-up"] = 0
    assert failures(beside) == [("faults", "hostile, late hang-up")]


def test_a_transport_may_refuse_only_at_the_end_of_the_load_or_for_credit() -> None:
    late, overloaded = {"status": 429, "reason": "deadline"}, {"error": "overloaded"}
    assert is_expected(late, 10, is_payer=False)
    assert is_expected(late, 100, is_payer=True)
    assert is_expected(overloaded, 0, is_payer=False)
    assert not is_expected(late, 100, is_payer=False)
    assert not is_expected(overloaded, 10, is_payer=True)


def verdict(resource: Resource, value_at: Callable[[int], float], seconds: int = RUN_S) -> str:
    samples = [Sample(at, round(value_at(at))) for at in range(0, seconds, 2)]
    return flatness.flat(Gauge("node 2", resource), samples, seconds).verdict


@pytest.mark.parametrize(
    ("resource", "sound", "leak_a_minute"),
    [
        # It fills for ten minutes, and then rises and falls with the snapshots.
        ("memory", lambda at: (30 + min(at, 600) / 20 + at % 90 / 3) * MIB, MIB),
        ("client memory", lambda at: (40 + at % 30) * MIB, MIB),
        ("connections", lambda at: 40 + 30 * (at > 1500) + at % 50, 4),
        ("descriptors", lambda at: 20 + 3 * (at % 120 < 60) + min(at // 400, 5), 0.5),
        ("other files", lambda at: MIB + at % 100 * 10_000 + at * 250, MIB / 10),
    ],
)
def test_bounded_growth_passes_and_a_leak_on_top_of_it_is_caught(
    resource: Resource, sound: Callable[[int], float], leak_a_minute: float
) -> None:
    assert verdict(resource, sound) == "ok"
    assert verdict(resource, lambda at: sound(at) + at / 60 * leak_a_minute) == "failed"


def test_a_socket_whose_peer_has_gone_counts_as_a_descriptor() -> None:
    def counts() -> dict[Resource, int]:
        return next(resources.descriptors([os.getpid()], provider_port=1))

    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        with server.accept()[0]:
            before = counts()
        assert client.recv(1) == b""
        assert counts() == {"connections": before["connections"] - 2, "descriptors": before["descriptors"] + 1}


def test_samples_that_end_early_fail() -> None:
    assert flatness.flat(Gauge("go", "descriptors"), [Sample(800, 9)], RUN_S).verdict == "failed"


@pytest.mark.parametrize(
    ("mib", "reused", "expected"),
    [(96, True, "ok"), (129, True, "failed"), (129, False, "failed"), (60, False, "not judged")],
)
def test_the_log_has_a_ceiling(record: Record, mib: int, reused: bool, expected: str) -> None:
    record.samples[Gauge("node 1", "log")] = [Sample(0, 0), Sample(2, mib * MIB), Sample(4, MIB)]
    record.reused_log = {"node 1"} if reused else set()
    assert [it.verdict for it in judge(record) if it.check == "flat"] == [expected]


def test_top_ups_may_fill_the_snapshots_for_two_hours() -> None:
    assert verdict("other files", lambda at: MIB + at * 400, seconds=7_200) == "ok"


@pytest.mark.parametrize(("mib", "expected"), [(16, "ok"), (17, "failed")])
def test_the_history_has_a_ceiling_however_long_the_run(record: Record, mib: int, expected: str) -> None:
    record.samples[Gauge("node 1", "history")] = [Sample(at, at * mib * MIB // 7_200) for at in range(0, 7_201, 5)]
    assert [it.verdict for it in judge(record) if it.check == "flat"] == [expected]


def test_a_short_run_says_that_it_cannot_judge_flatness(record: Record) -> None:
    record.samples[Gauge("node 2", "memory")] = [Sample(0, MIB), Sample(SECONDS, 900 * MIB)]
    result = report.summary(record, judge(record))
    assert (result["passed"], result["complete"]) == (True, False)
    assert "too short to judge" in report.text(result)
