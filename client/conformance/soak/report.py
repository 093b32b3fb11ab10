"""The result of a run, for people and for programs."""

import json
from collections import Counter
from collections.abc import Sequence

from runner import Json

from .judge import judge
from .plan import SEND_SPREAD_MS
from .record import Finding, Record


def summary(record: Record, findings: Sequence[Finding]) -> Json:
    verdicts = {it.verdict for it in findings}
    return {
        "seed": record.seed,
        "passed": "failed" not in verdicts,
        "complete": "not judged" not in verdicts,
        "seconds": record.seconds,
        "calls": sum(len(it.arrived) for it in record.calls.values()),
        "kills": [it._asdict() for it in record.kills],
        "envoy_statuses": record.envoy_statuses,
        "longest_stall_ms": round(max((it.seconds for it in record.stalls), default=0) * 1000),
        "findings": [it._asdict() for it in findings],
    }


def text(result: Json) -> str:
    findings = [Finding(**it) for it in result["findings"]]
    lines = [f"{it.verdict.replace('failed', 'FAILED'):12}{it.check:10}{it.subject:42} {it.detail}" for it in findings]
    verdicts = Counter(it.verdict for it in findings)
    lines += [
        "",
        f"{result['calls']} calls in {result['seconds']:g} s, with {len(result['kills'])} kills.",
        *([f"Envoy answered with the statuses {result['envoy_statuses']}."] if result["envoy_statuses"] else []),
        f"The provider's longest stall was {result['longest_stall_ms']} ms; the send spread is {SEND_SPREAD_MS} ms.",
        f"{verdicts['ok']} checks passed, and {verdicts['failed']} failed.",
    ]
    if not result["complete"]:
        lines.append(f"The run was too short to judge whether {verdicts['not judged']} resources stay flat.")
    return "\n".join(lines)


def show(record: Record, as_json: bool) -> bool:
    """Judges a record and prints the result. Returns whether it has passed."""
    result = summary(record, judge(record))
    print(json.dumps(result, indent=2) if as_json else text(result))
    return bool(result["passed"])
