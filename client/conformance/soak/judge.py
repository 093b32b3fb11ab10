"""Compares the record of a run with what docs/concepts/guarantees.md and accounts.md promise."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import assert_never

from . import flatness, money, windows
from .excuses import gated, is_disturbed, may_be_ungated, seconds_at_work, seconds_in_debt
from .plan import CROWD, ENVOY, HOSTILE, NODES, OPEN_GATEWAY, PERIOD_S, STALL_S, TRUST_ABOVE_S, Cap, Target
from .record import Calls, Counts, Finding, Record, Spell, Stream

# A tenant's own limit counts starts, and the provider sees arrivals, which are later by the reply window and the send
# spread. Limits that the provider enforces get no such allowance.
START_LAG_S = 1.0
# An overloaded node raises the reply window to 2 s, to which the send spread adds. That outlasts a burst for a while.
OVERLOADED_START_LAG_S = 2.25
# A grant's answer waits for the sync that is under way, and then for its own.
SYNCS_OF_A_GRANT = 2
# A leader reads the wall clock once a minute, and NTP may slew it by 30 ms in between. A start may also be granted a
# horizon of 30 ms ahead.
RESET_LEAD_S = 0.06
# A call that was granted before its cap was lowered has arrived by then, even with the longest reply window.
LOWERED_AFTER_S = 5
# A client that has just missed a window waits for the next, which a failover may delay.
PAUSE_MAX_S = 2 * PERIOD_S + 5
# Below these, the run has not put a cap, or prepaid grants, to the test.
USED_MIN = 0.5
PREPAID_MIN = 0.5


def start_lag(record: Record) -> windows.Lag:
    """Goes by the injected faults, and not by the reply windows that Weir names."""
    lags = [(it.begin, it.end, OVERLOADED_START_LAG_S) for it in record.during("burst")]
    lags += [(it.begin, it.end, START_LAG_S + SYNCS_OF_A_GRANT * it.sync_s) for it in record.spells]
    return lambda at: max((lag for begin, end, lag in lags if begin <= at <= end + PERIOD_S), default=START_LAG_S)


def peak_of(cap: Cap, calls: Calls, workers: int, lag: windows.Lag) -> windows.Peak:
    if not calls.arrived:
        return windows.Peak(0, 0)
    match cap.kind:
        case "sliding" if cap.each:
            return windows.sliding_starts(calls.arrived, cap.per_s, cap.calls, lag)
        case "sliding":
            return windows.sliding([it for it in calls.arrived if it >= cap.after_s], cap.per_s)
        case "bucket":
            return windows.bucket(calls.arrived, cap.calls / cap.per_s)
        case "fixed":
            begin = calls.arrived_unix[0] - calls.arrived[0]
            slack = windows.Slack(lambda at: lag(at - begin), RESET_LEAD_S, workers, begin)
            peak = windows.fixed(calls.arrived_unix, cap.per_s, cap.calls, slack if cap.each else windows.Slack())
            return peak._replace(at=peak.at - begin)
        case "slots":
            return windows.slots(calls.arrived, calls.answered)
        case _:
            assert_never(cap.kind)


def merged(streams: Sequence[Calls]) -> Calls:
    """Only the times, each in ascending order."""
    return Calls(
        sorted(at for it in streams for at in it.arrived),
        sorted(at for it in streams for at in it.arrived_unix),
        sorted(at for it in streams for at in it.answered),
    )


def stall_before(record: Record, at: float, per_s: float) -> str:
    """Names the longest stall in the window that ends `at`. If the clients had it too, it has delayed their calls."""
    stall = max((it for it in record.stalls if at - per_s <= it.until <= at), key=lambda it: it.seconds, default=None)
    return f"; the provider stalled for {stall.seconds:.2f} s until {stall.until:.1f} s" if stall else ""


def histories(record: Record, cap: Cap, streams: Sequence[Calls]) -> Iterator[Calls]:
    """The sets of calls that must each keep a cap. A limit that the restore has trusted has forgotten the lost ones."""
    lost = record.during("lost")
    if cap.per_s <= TRUST_ABOVE_S or not lost:
        yield merged(streams)
    else:
        yield merged([it.only(lambda at, _: at <= lost[0].end) for it in streams])
        yield merged([it.only(lambda at, _: not lost[0].begin < at <= lost[0].end) for it in streams])


def kept(record: Record, subject: str, peak: windows.Peak, most: int, per_s: float) -> Finding:
    detail = f"peak of {peak.calls:g} calls at {peak.at:.1f} s (at most {most})"
    if peak.calls > most:
        detail += stall_before(record, peak.at, per_s)
        if any(it.begin <= peak.at <= it.end + per_s for it in record.during("burst")):
            detail += "; that window had a burst"
    return Finding.of("cap", subject, peak.calls <= most, detail)


def peak_while_lowered(record: Record, cap: Cap, arrived: Sequence[float]) -> windows.Peak:
    """Of the windows that end under the lower cap. They may begin before it, since past use still counts."""
    peaks = []
    for span in record.during("lowered"):
        first, end = (bisect_right(arrived, it) for it in (span.begin + LOWERED_AFTER_S, span.end))
        for last in range(first, end):
            peaks.append(windows.Peak(last + 1 - bisect_right(arrived, arrived[last] - cap.per_s), arrived[last]))
    return windows.highest(peaks)


def cap_of(record: Record, target: Target, cap: Cap, tenants: Sequence[str]) -> Iterator[Finding]:
    subject = f"{target.name}, {cap.name}" + (f" of {tenants[0]}" if cap.each else "")
    streams = [gated(record, Stream(target.name, it)) for it in tenants]
    if cap.upstream:
        streams = [it.only(lambda _, upstream: upstream == cap.upstream) for it in streams]
    known = list(histories(record, cap, streams))
    peak = windows.highest([peak_of(cap, it, target.workers, start_lag(record)) for it in known])
    yield kept(record, subject, peak, cap.depth or cap.calls, cap.per_s)
    if cap.lowered:
        peak = peak_while_lowered(record, cap, known[-1].arrived)
        yield kept(record, f"{subject}, lowered", peak, cap.lowered, cap.per_s)
    calls = sum(len(it.arrived) for it in streams)
    if cap.binds:
        counted_s = target.takes_s if cap.kind == "slots" else cap.per_s
        used = calls * counted_s / (cap.calls * max(seconds_at_work(record, 0, record.seconds), 1))
        yield Finding.of("load", subject, used >= USED_MIN, f"{used:.0%} of the cap (at least {USED_MIN:.0%})")
    elif cap.upstream:
        yield Finding.of("load", subject, calls > 0, f"{calls} calls (at least 1)")


def caps(record: Record, target: Target) -> Iterator[Finding]:
    for cap in target.caps:
        for tenants in [[it] for it in target.tenants] if cap.each else [list(target.tenants)]:
            yield from cap_of(record, target, cap, tenants)


def progress(record: Record, target: Target, stream: Stream, begin: float = 0) -> Finding:
    arrived = record.calls[stream].arrived
    most_s = PAUSE_MAX_S + (seconds_in_debt(record, stream) if stream.tenant in target.payers else 0)
    times = [begin, *sorted(it for it in arrived if it < record.seconds), record.seconds]
    # Shorter pauses cannot fail, and are most of them.
    pauses = [(b - a if b - a < 1 else seconds_at_work(record, a, b), a) for a, b in pairwise(times)]
    longest, since = max(pauses)
    detail = f"{len(arrived)} calls, longest pause {longest:.1f} s from {since:.1f} s (at most {most_s} s)"
    return Finding.of("progress", ", ".join(stream), longest <= most_s, detail)


def served_on_slow_disks(record: Record, spell: Spell) -> Finding:
    """Each target and each caller is served between the kill and the end of the spell. Earlier grants do not count."""
    since = max((it.at for it in record.kills if spell.begin <= it.at <= spell.end), default=spell.begin) + START_LAG_S
    streams = [Stream(it.name, tenant) for it in record.targets if it.name != CROWD for tenant in it.tenants]
    served = {name for it in streams if any(since < at <= spell.end for at in record.calls[it].arrived) for name in it}
    unserved = sorted({name for it in streams for name in it} - served - {HOSTILE})
    detail = f"with syncs of {spell.sync_s} s, from {since:.1f} to {spell.end:.1f} s: "
    detail += f"no call of {', '.join(unserved)}" if unserved else "all were served"
    return Finding.of("progress", "slow disks", not unserved, detail)


def beside_hostile(record: Record, target: Target) -> Finding:
    own = [it for it in record.setbacks if it.target == target.name and not is_disturbed(record, it.begin, it.end)]
    detail = f"{len(own)} calls of other tenants have failed or taken more than {STALL_S} s"
    detail += "".join(f"; {it.tenant} got {it.status} from {it.begin:.1f} to {it.end:.1f} s" for it in own[:1])
    return Finding.of("hostile", target.name, not own, detail)


def client(record: Record, target: Target, stream: Stream) -> Iterator[Finding]:
    """Drivers wait for longer than an outage lasts, so no call may fail."""
    counts, arrived, subject = (
        record.counts.get(stream, Counts(0)),
        len(record.calls[stream].arrived),
        ", ".join(stream),
    )
    detail = f"{counts.sent} sent, {arrived} arrived, {counts.errors} errors"
    yield Finding.of("client", subject, counts.sent == arrived and not counts.errors, detail)
    if target.prepaid:
        part = counts.prepaid / max(counts.sent, 1)
        yield Finding.of("load", subject, part >= PREPAID_MIN, f"{part:.0%} prepaid (at least {PREPAID_MIN:.0%})")


def ungated(record: Record) -> Finding:
    wrong = [it for it in record.ungated if not may_be_ungated(record, it)]
    detail = f"{len(record.ungated)} calls, {len(wrong)} of them while a quorum lived"
    return Finding.of("cap", "ungated calls", not wrong, detail + (f", from {min(wrong):.1f} s" if wrong else ""))


def faults(record: Record) -> Iterator[Finding]:
    """Whether each fault has taken hold."""
    leaders = sum(1 for it in record.kills if it.led)
    detail = f"{len(record.kills)} nodes killed of {record.kills_due} due, {leaders} of them leaders"
    # An election on a busy machine can take a leadership away just before the kill.
    yield Finding.of(
        "faults", "kills", len(record.kills) == record.kills_due and 2 * leaders >= record.kills_due, detail
    )
    for lost in record.during("lost"):
        calls = sum(lost.begin < at <= lost.end for it in record.calls.values() for at in it.arrived)
        yield Finding.of("faults", "restore", calls > 0, f"{calls} calls were made after the backup (at least 1)")
    if any(it.changes for it in record.targets):
        lowered, errors = len(record.during("lowered")), record.failed_changes
        detail = f"caps were lowered {lowered} times (at least 1), and {len(errors)} changes failed"
        yield Finding.of("faults", "changes", lowered > 0 and not errors, ": ".join([detail, *errors[:1]]))
    if any(OPEN_GATEWAY in it.tenants for it in record.targets):
        outages = record.during("outage")
        met = sum(any(it.begin <= at <= it.end for at in record.ungated) for it in outages)
        yield Finding.of("faults", "outages", met > 0, f"{met} of {len(outages)} had ungated calls (at least 1)")
        met = sum(it > 0 for it in record.refusals)
        detail = f"nodes refused {sum(record.refusals)} asks, in {met} of {len(record.refusals)} bursts (at least 1)"
        yield Finding.of("faults", "overload", met > 0, detail)
        spells = [it for it in record.spells if it.nodes == NODES]
        met = sum(any(it.begin < kill.at < it.end and kill.led for kill in record.kills) for it in spells)
        detail = f"{len(spells)} of {len(record.spells)} spells slowed all nodes, {met} at a leader's kill (at least 1)"
        yield Finding.of("faults", "slow disks", met > 0, detail)
        detail = f"{record.block_starts} calls started on a block (at least 1)"
        yield Finding.of("load", "edge node", record.block_starts > 0, detail)
    for act in sorted({act for it in record.targets for act in it.acts}):
        times = record.acts.get(act, 0)
        yield Finding.of("faults", f"{HOSTILE}, {act}", times > 0, f"it took hold {times} times (at least 1)")


def early_failures(record: Record, begin: float) -> list[Finding]:
    """Those that the calls from `begin` on already show, in a run that goes on."""
    findings = [ungated(record)]
    for target in record.targets:
        findings += (it for it in caps(record, target) if it.check == "cap")
        if target.name != CROWD:
            findings += (
                progress(record, target, Stream(target.name, it), begin) for it in target.tenants if it != HOSTILE
            )
        if target.acts:
            findings.append(beside_hostile(record, target))
    return [it for it in findings if it.verdict == "failed"]


def judge(record: Record) -> list[Finding]:
    is_whole = record.broke_off is None
    findings = list(faults(record)) if is_whole else [Finding("run", "broke off", "failed", str(record.broke_off))]
    findings.append(ungated(record))
    findings += (served_on_slow_disks(record, it) for it in record.spells)
    for target in record.targets:
        findings += caps(record, target)
        if target.acts:
            findings.append(beside_hostile(record, target))
        for stream in (Stream(target.name, it) for it in target.tenants if it != HOSTILE):
            if target.name != CROWD:
                findings.append(progress(record, target, stream))
            if is_whole and stream.tenant != ENVOY:
                findings += client(record, target, stream)
        if target.priced:
            findings += money.findings(record, target)
    for gauge, samples in record.samples.items():
        if gauge.resource == "log":
            findings.append(flatness.bounded_log(gauge, samples, gauge.owner in record.reused_log))
        elif gauge.resource == "history":
            findings.append(flatness.bounded_history(gauge, samples))
        else:
            findings.append(flatness.flat(gauge, samples, record.seconds))
    return sorted(findings, key=lambda it: it.check)
