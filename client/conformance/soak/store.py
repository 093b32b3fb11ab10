"""A record as a JSON file, so that a run can be looked into and judged again without being repeated."""

import json
from collections import defaultdict
from pathlib import Path

from runner import Json

from .plan import Cap, Target
from .record import Calls, Counts, Gauge, Kill, Reading, Record, Row, Sample, Setback, Span, Spell, Stall, Stream, TopUp


def save(record: Record, file: Path) -> None:
    """Named tuples become arrays, and tables whose keys are tuples or numbers become arrays of pairs."""
    fields = vars(record) | {
        "targets": [it._asdict() for it in record.targets],
        "calls": [(stream, vars(it)) for stream, it in record.calls.items()],
        "counts": list(record.counts.items()),
        "readings": [
            it._asdict() | {"ledger": list(it.ledger.items()), "balances": list(it.balances.items())}
            for it in record.readings
        ],
        "samples": list(record.samples.items()),
        "reused_log": sorted(record.reused_log),
        "envoy_statuses": list(record.envoy_statuses.items()),
    }
    file.write_text(json.dumps(fields))


def target_of(fields: Json) -> Target:
    reports = Cap(*fields["reports"]) if fields["reports"] else None
    return Target(**fields)._replace(caps=[Cap(*it) for it in fields["caps"]], reports=reports)


def reading_of(fields: Json) -> Reading:
    ledger = {Stream(*key): Row(*it) for key, it in fields["ledger"]}
    return Reading(fields["at"], ledger, fields["open_grants"], {Stream(*key): it for key, it in fields["balances"]})


def load(file: Path) -> Record:
    saved: Json = json.loads(file.read_text())
    typed: Json = {
        "targets": [target_of(it) for it in saved["targets"]],
        "kills": [Kill(*it) for it in saved["kills"]],
        "calls": defaultdict(Calls, {Stream(*key): Calls(**it) for key, it in saved["calls"]}),
        "counts": {Stream(*key): Counts(*it) for key, it in saved["counts"]},
        "readings": [reading_of(it) for it in saved["readings"]],
        "top_ups": [TopUp(*it) for it in saved["top_ups"]],
        "spans": [Span(*it) for it in saved["spans"]],
        "spells": [Spell(*it) for it in saved["spells"]],
        "setbacks": [Setback(*it) for it in saved["setbacks"]],
        "samples": defaultdict(list, {Gauge(*key): [Sample(*it) for it in each] for key, each in saved["samples"]}),
        "reused_log": set(saved["reused_log"]),
        "envoy_statuses": dict(saved["envoy_statuses"]),
        "stalls": [Stall(*it) for it in saved["stalls"]],
    }
    return Record(**saved | typed)
