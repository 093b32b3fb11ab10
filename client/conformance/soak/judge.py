"""Compares the record of a run with what docs/concepts/guarantees.md and accounts.md promise."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import assert_never

from . import flatness, windows
from .plan import ENVOY, PERIOD_S, PRICE_PICO_USD, Cap, Target
from .record import Calls, Finding, Record, Row, Stream

# A tenant's own limit counts starts, and the provider sees arrivals, which are later by the reply window and the send
# spread. Limits that the provider enforces get no such allowance.
START_LAG_S = 1.0
# A leader reads the wall clock once a minute, and NTP may slew it by 30 ms in between. A start may also be granted a
# horizon of 30 ms ahead.
RESET_LEAD_S = 0.06
# A client that has just missed a window waits for the next, which a failover may delay.
PAUSE_MAX_S = 2 * PERIOD_S + 5
# Below these, the run has not put a cap, or prepaid grants, to the test.
USED_MIN = 0.5
PREPAID_MIN = 0.5


def peak_of(cap: Cap, calls: Calls, workers: int) -> windows.Peak:
    if not calls.arrived:
        return windows.Peak(0, 0)
    match cap.kind:
        case "sliding" if cap.each:
            return windows.sliding_starts(calls.arrived, cap.per_s, cap.calls, START_LAG_S)
        case "sliding":
            return windows.sliding([it for it in calls.arrived if it >= cap.after_s], cap.per_s)
        case "bucket":
            return windows.bucket(calls.arrived, cap.calls / cap.per_s)
        case "fixed":
            begin = calls.arrived_unix[0] - calls.arrived[0]
            slack = windows.Slack(START_LAG_S, RESET_LEAD_S, workers, begin) if cap.each else windows.Slack()
            peak = windows.fixed(calls.arrived_unix, cap.per_s, cap.calls, slack)
            return peak._replace(at=peak.at - begin)
        case "slots":
            return windows.slots(calls.arrived, calls.answered)
        case _:
            assert_never(cap.kind)


def merged(streams: Sequence[Calls]) -> Calls:
    return Calls(
        sorted(at for it in streams for at in it.arrived),
        sorted(at for it in streams for at in it.arrived_unix),
        sorted(at for it in streams for at in it.answered),
    )


def stall_before(record: Record, at: float, per_s: float) -> str:
    """Names the longest stall in the window that ends `at`. If the clients had it too, it has delayed their calls."""
    stall = max((it for it in record.stalls if at - per_s <= it.until <= at), key=lambda it: it.seconds, default=None)
    return f"; the provider stalled for {stall.seconds:.2f} s until {stall.until:.1f} s" if stall else ""


def caps(record: Record, target: Target) -> Iterator[Finding]:
    for cap in target.caps:
        for tenants in [[it] for it in target.tenants] if cap.each else [list(target.tenants)]:
            subject = f"{target.name}, {cap.name}" + (f" of {tenants[0]}" if cap.each else "")
            calls = merged([record.calls[Stream(target.name, it)] for it in tenants])
            peak, most = peak_of(cap, calls, target.workers), cap.depth or cap.calls
            detail = f"peak of {peak.calls:g} calls at {peak.at:.1f} s (at most {most})"
            if peak.calls > most:
                detail += stall_before(record, peak.at, cap.per_s)
            yield Finding.of("cap", subject, peak.calls <= most, detail)
            if cap.binds:
                counted_s = target.takes_s if cap.kind == "slots" else cap.per_s
                used = len(calls.arrived) * counted_s / (cap.calls * record.seconds)
                yield Finding.of("load", subject, used >= USED_MIN, f"{used:.0%} of the cap (at least {USED_MIN:.0%})")


def progress(record: Record, stream: Stream) -> Finding:
    arrived = record.calls[stream].arrived
    times = [0, *sorted(it for it in arrived if it < record.seconds), record.seconds]
    since, until = max(pairwise(times), key=lambda it: it[1] - it[0])
    detail = f"{len(arrived)} calls, longest pause {until - since:.1f} s from {since:.1f} s (at most {PAUSE_MAX_S} s)"
    return Finding.of("progress", ", ".join(stream), until - since <= PAUSE_MAX_S, detail)


def client(record: Record, target: Target, stream: Stream) -> Iterator[Finding]:
    """The loss of one node of three is no outage, so no call may fail."""
    counts, arrived, subject = record.counts[stream], len(record.calls[stream].arrived), ", ".join(stream)
    detail = f"{counts.sent} sent, {arrived} arrived, {counts.errors} errors"
    yield Finding.of("client", subject, counts.sent == arrived and not counts.errors, detail)
    if target.prepaid:
        part = counts.prepaid / max(counts.sent, 1)
        yield Finding.of("load", subject, part >= PREPAID_MIN, f"{part:.0%} prepaid (at least {PREPAID_MIN:.0%})")


def described(row: Row) -> str:
    settled, estimated = (f"${it // 10**12}.{it % 10**12:012}" for it in (row.settled, row.estimated))
    return f"{row.calls} calls for {settled}" + (f" and an estimated {estimated}" if row.estimated else "")


def ledger(record: Record, target: Target) -> Iterator[Finding]:
    for tenant in sorted({*target.tenants, *(it.tenant for it in record.ledger if it.target == target.name)}):
        stream = Stream(target.name, tenant)
        made = len(record.calls[stream].arrived)
        booked, due = record.ledger.get(stream, Row(0, 0)), Row(made, made * PRICE_PICO_USD)
        detail = described(booked) + ("" if booked == due else f", but the provider saw {described(due)}")
        yield Finding.of("ledger", ", ".join(stream), booked == due, detail)
    # Each would be booked when it expires.
    left = record.open_grants[target.name]
    yield Finding.of("ledger", target.name, left == 0, f"{left} grants left open")


def faults(record: Record) -> Finding:
    leaders = sum(1 for it in record.kills if it.led)
    detail = f"{len(record.kills)} nodes killed of {record.kills_due} due, {leaders} of them leaders"
    # An election on a busy machine can take a leadership away just before the kill.
    return Finding.of(
        "faults", "kills", len(record.kills) == record.kills_due and 2 * leaders >= record.kills_due, detail
    )


def judge(record: Record) -> list[Finding]:
    is_whole = record.broke_off is None
    findings = [faults(record) if is_whole else Finding("run", "broke off", "failed", str(record.broke_off))]
    for target in record.targets:
        findings += caps(record, target)
        for stream in (Stream(target.name, it) for it in target.tenants):
            findings.append(progress(record, stream))
            if is_whole and stream.tenant != ENVOY:
                findings += client(record, target, stream)
        if is_whole and target.priced:
            findings += ledger(record, target)
    for gauge, samples in record.samples.items():
        if gauge.resource == "log":
            findings.append(flatness.bounded_log(gauge, samples, gauge.owner in record.reused_log))
        else:
            findings.append(flatness.flat(gauge, samples, record.seconds))
    return sorted(findings, key=lambda it: it.check)
