"""Compares ledgers and credit with the provider's invoice."""

from collections.abc import Iterator

from .excuses import gated
from .plan import HOSTILE, PICO_IN_MICRO, TOP_UP_MICRO_USD, Target, dollars
from .record import Finding, Reading, Record, Row, Stream

# Below this part of what it has paid, a tenant has not put its credit to the test.
SPENT_MIN = 0.5


def described(row: Row) -> str:
    settled, estimated = (f"${it // 10**12}.{it % 10**12:012}" for it in (row.settled, row.estimated))
    return f"{row.calls} calls for {settled}" + (f" and an estimated {estimated}" if row.estimated else "")


def invoice(record: Record, stream: Stream, until: float) -> list[int]:
    """The amounts of the calls that the cluster must know at this time."""
    lost = [it for it in record.during("lost") if it.end < until]
    known = record.calls[stream].only(lambda at, _: at <= until and not any(it.begin < at <= it.end for it in lost))
    return known.billed


def top_ups(record: Record, stream: Stream) -> list[float]:
    return sorted(it.at for it in record.top_ups if (it.target, it.tenant) == stream)


def covers(booked: Row, amounts: list[int]) -> bool:
    """For the hostile tenant, whose calls are settled exactly or marked as estimates. Free errors need no booking."""
    has_each_call = sum(it > 0 for it in amounts) <= booked.calls <= len(amounts)
    return has_each_call and (booked.settled < sum(amounts) if booked.estimated else booked.settled == sum(amounts))


def ledger(record: Record, target: Target, reading: Reading) -> Iterator[Finding]:
    when = f"at {reading.at:.0f} s: "
    for tenant in sorted({*target.tenants, *(it.tenant for it in reading.ledger if it.target == target.name)}):
        stream = Stream(target.name, tenant)
        amounts = invoice(record, stream, reading.at)
        booked, due = reading.ledger.get(stream, Row(0, 0)), Row(len(amounts), sum(amounts))
        detail = described(booked) + ("" if booked == due else f", but the provider billed {described(due)}")
        holds = covers(booked, amounts) if tenant == HOSTILE else booked == due
        yield Finding.of("ledger", ", ".join(stream), holds, when + detail)
    # Each would be booked when it expires.
    left = reading.open_grants[target.name]
    yield Finding.of("ledger", target.name, left == 0, f"{when}{left} grants left open")


def balance(record: Record, target: Target, stream: Stream, reading: Reading) -> Finding:
    """Credit counts each booking rounded up. Prepaid calls are booked in sums, so they lose less to that."""
    amounts = invoice(record, stream, reading.at)
    payments = sum(it <= reading.at for it in top_ups(record, stream))
    paid = target.first_credit(stream.tenant) + payments * TOP_UP_MICRO_USD
    least = paid - sum(-(-it // PICO_IN_MICRO) for it in amounts)
    most = paid + -sum(amounts) // PICO_IN_MICRO if target.prepaid else least
    if stream.tenant == HOSTILE and (row := reading.ledger.get(stream, Row(0, 0))).estimated:
        most = paid + -(row.settled + row.estimated) // PICO_IN_MICRO
        least = most - row.calls
    found, due = reading.balances[stream], f"{least}" + (f" to {most}" if most != least else "")
    detail = f"at {reading.at:.0f} s: a balance of {found} millionths of a dollar ({due} are due)"
    return Finding.of("credit", ", ".join(stream), least <= found <= most, detail)


def never_overdrawn(record: Record, target: Target, stream: Stream) -> Iterator[Finding]:
    """An `overdraft` allows for one call. What was spent after the backup can be spent again after the restore."""
    calls, subject = gated(record, stream), ", ".join(stream)
    changes = [(at, TOP_UP_MICRO_USD * PICO_IN_MICRO) for at in top_ups(record, stream)]
    paid = target.first_credit(stream.tenant) * PICO_IN_MICRO + sum(it for _, it in changes)
    changes += [(at, -amount) for at, amount in zip(calls.arrived, calls.billed, strict=True)]
    for lost in record.during("lost"):
        changes.append((lost.end, -sum(it for at, it in changes if it < 0 and lost.begin < at <= lost.end)))
    left = target.first_credit(stream.tenant) * PICO_IN_MICRO
    lowest = (left, 0.0)
    for at, change in sorted(changes):
        left += change
        lowest = min(lowest, (left, at))
    amount = ("-" if lowest[0] < 0 else "") + dollars(abs(lowest[0] // PICO_IN_MICRO))
    floor = -max(calls.billed, default=0) if target.overdraft else 0
    yield Finding.of("credit", subject, lowest[0] >= floor, f"its lowest balance was {amount}, at {lowest[1]:.1f} s")
    if target.overdraft:
        yield Finding.of("load", f"{subject}, overdraft", lowest[0] < 0, f"its lowest balance was {amount} (below $0)")
    spent = sum(record.calls[stream].billed) / paid
    yield Finding.of("load", subject, spent >= SPENT_MIN, f"{spent:.0%} of its credit (at least {SPENT_MIN:.0%})")


def findings(record: Record, target: Target) -> Iterator[Finding]:
    for reading in record.readings:
        yield from ledger(record, target, reading)
        if target.credit:
            yield from (balance(record, target, Stream(target.name, it), reading) for it in target.tenants)
    for payer in target.payers:
        yield from never_overdrawn(record, target, Stream(target.name, payer))
