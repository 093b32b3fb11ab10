"""Reads asks, releases and reports from both protocols into the words of the HTTP API, and plants a script's faults.

Times, ids and the means of waiting are left out, since no two runs have the same.
"""

import asyncio
import base64
import json
import re
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from runner import Json
from runner.decisions import Decisions
from runner.operations import Operation, Refusal, fields_of

from .script import Denial, Fault

PAUSE_MS = 50
# A client may hold some asks of a crowd back until the first are answered. This is below every client's timeout.
GATHER_S = 0.4
# Above the time that clients first allow for a grant's way, and below their timeouts.
SLOW_S = 0.3
OUTCOMES = (None, "ok", "throttled", "failed", "not_sent")
# Fields of admission.proto by their numbers, each with a name and a type. A dict is a map, and a list is repeated.
Schema = dict[int, tuple[str, Any]]
RESPONSE: Schema = {
    **{1: ("status", int), 3: ("headers", {str: str}), 4: ("error", str), 5: ("usage", str), 6: ("partial", bool)},
    **{7: ("model", str), 8: ("service_tier", str), 9: ("output_bytes", int), 10: ("background", bool)},
}
CALL: Schema = {1: ("target", str), 2: ("tenant", str), 3: ("priority", str), 4: ("id", str), 5: ("attempt", int)}
ASK: Schema = CALL | {
    **{7: ("cost", {str: int}), 8: ("cost_max", {str: int}), 9: ("labels", {str: str})},
    **{10: ("deadline_us", int), 16: ("upstreams", [str]), 17: ("avoid", [str])},
}
RELEASE: Schema = {
    **{1: ("target", str), 2: ("grant", bytes), 3: ("actual", {str: int}), 4: ("outcome", OUTCOMES)},
    **{6: ("throttled_dimension", str), 8: ("response", RESPONSE), 10: ("connection_failed", bool)},
}
REPORT: Schema = CALL | {
    **{6: ("actual", {str: int}), 8: ("labels", {str: str}), 9: ("outcome", OUTCOMES), 10: ("response", RESPONSE)},
    **{11: ("cost", {str: int}), 12: ("cost_max", {str: int}), 13: ("running", bool)},
}
# The operations of a session, and the calls of a ReportRequest.
IN_GRPC = {1: ("report", REPORT), 3: ("ask", ASK), 4: ("release", RELEASE), 7: ("report", REPORT)}
IN_HTTP = {b"/v1/admit": ("ask", ASK), b"/v1/release": ("release", RELEASE), b"/v1/report": ("report", REPORT)}
TARGET = re.compile(rb"script-\d\d\.\d\d")


def _decoded(value: Any, kind: Any) -> Any:
    if kind is OUTCOMES:
        return OUTCOMES[value]
    if kind is str:
        return value.decode(errors="replace")
    if not isinstance(kind, dict):
        return kind(value)
    message: Json = {}
    for number, content in fields_of(value):
        name, inner = kind.get(number, ("", None))
        if isinstance(inner, list):
            message.setdefault(name, []).append(_decoded(content, inner[0]))
        elif isinstance(inner, dict) and str in inner:
            entry = _decoded(content, {1: ("key", str), 2: ("value", inner[str])})
            message.setdefault(name, {})[entry["key"]] = entry.get("value", inner[str]())
        elif inner:
            message[name] = _decoded(content, inner)
    return message


def _known(message: Json, schema: Schema) -> Json:
    """Only the fields of the schema. As for a node, a default is no field, and JSON and names have no order."""
    known = {
        name: message[name]
        for name, _ in schema.values()
        if message.get(name) and (name, message[name]) != ("outcome", "ok")
    }
    if "response" in message and schema is not RESPONSE:
        response = known["response"] = {"status": "none"} | _known(message["response"], RESPONSE)
        for name in ("usage", "error"):
            with suppress(KeyError, TypeError, ValueError):
                response[name] = json.loads(response[name])
    return known | {name: sorted(known[name]) for name in ("upstreams", "avoid") if name in known}


def _messages(content: bytes) -> Iterator[tuple[str, Json]]:
    head, _, body = content.partition(b"\r\n\r\n")
    if not head.startswith(b"POST "):
        for number, value in fields_of(content):
            if number in IN_GRPC and isinstance(value, bytes):
                kind, schema = IN_GRPC[number]
                yield kind, _known(_decoded(value, schema), schema)
    elif (path := head.split()[1]) in IN_HTTP:
        (kind, schema), request = IN_HTTP[path], json.loads(body)
        for message in request.get("calls", [request]):
            # A grant stands for its target, whose name it contains.
            if found := TARGET.search(base64.urlsafe_b64decode(message.get("grant", "g")[1:] + "==")):
                message["target"] = found[0].decode()
            yield kind, _known(message | {"deadline_us": message.get("deadline_ms", 0) * 1000}, schema)


@dataclass
class Lane:
    """The operations of one kind for one target."""

    faults: list[Fault] = field(default_factory=list)
    denial: Denial | None = None
    seen: dict[object, Json] = field(default_factory=dict)
    """An operation that was sent several times counts once, in its last form."""
    begun_at: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """When each of those first came, in seconds of the monotonic clock, by the copy of the call that has sent it."""
    operations: int = 0
    """With their repetitions."""
    paused_until: float = 0
    is_impatient: bool = False
    """An operation has come within the pause that a refusal for overload had named."""
    held: list[Callable[[], object]] = field(default_factory=list)
    """Each delivers an answer that the node has given, or passes on an ask of a crowd."""
    crowd: int = 0
    """So many asks are gathered before any goes on."""
    claims: int = 0
    """Those of the gathered asks that claim a time to return from overload. A session claims one for all."""

    def let_go(self) -> None:
        held, self.held, self.crowd = self.held, [], 0
        for it in held:
            it()


class Wire(Decisions):
    """Between nodes, operations have the stored format. They meet their faults, but are not `readable`."""

    def __init__(self, *, readable: bool) -> None:
        super().__init__()
        self.lanes: defaultdict[tuple[str, str], Lane] = defaultdict(Lane)
        """By target and kind of operation."""
        self._readable = readable
        self._collected: set[object] = set()

    def reports(self, target: str, call: int) -> list[Json]:
        """Those of the call with this number, in an order that does not depend on their arrival."""
        seen = self.lanes[target, "report"].seen.values()
        return sorted(
            [it for it in seen if it.get("labels", {}).get("call") == str(call)],
            key=lambda it: (
                it["labels"].get("provider"),
                str(it.get("response", {}).get("status")),
                json.dumps(it, sort_keys=True),
            ),
        )

    def collect(self, target: str, kind: str) -> Lane:
        """What has happened since the last look. Faults that nothing has met are dropped."""
        lane = self.lanes.pop((target, kind), Lane())
        self._collected |= {(target, kind, key) for key in lane.seen}
        return lane

    def take(self, operation: Operation) -> None:
        if operation.kind == "read":
            operation.pass_on()
            return
        lane = Lane()
        if not self._readable and (found := TARGET.search(operation.content)):
            # Only asks and reports name a priority. A report must not take the refusal that is meant for a release.
            has_priority = operation.kind == "ask" or b"interactive" in operation.content
            lane = self.lanes[found[0].decode(), "ask" if has_priority else "release"]
        for kind, message in _messages(operation.content) if self._readable and operation.kind != "dry_run" else ():
            target = message.pop("target", "")
            key = tuple(message.pop(it, None) for it in ("id", "attempt", "grant"))
            # An operation whose answer was lost may be repeated during the next call, and is none of that call's.
            lane = Lane() if (target, kind, key) in self._collected else self.lanes[target, kind]
            copy = ""
            if "call" in (labels := message.get("labels", {})):
                labels["call"], _, copy = labels["call"].partition(".")
            lane.begun_at[copy] += [] if key in lane.seen else [time.monotonic()]
            lane.seen[key] = message
        lane.operations += 1
        lane.is_impatient |= time.monotonic() < lane.paused_until
        if self._state != "sound":
            super().take(operation)
        elif lane.denial == "unchecked":
            operation.refuse(Refusal("NO_QUORUM", PAUSE_MS, refusal=True))
        elif lane.denial:
            operation.refuse(Refusal(lane.denial, 0))
        elif lane.crowd and operation.content.startswith(b"POST "):
            # Only over HTTP/1.1, since a node ends a session whose operations change their order.
            _gather(lane, operation)
        else:
            lane.let_go()
            _strike(lane, operation)


def _gather(lane: Lane, operation: Operation) -> None:
    lane.claims += b"\r\nweir-asks:" in operation.content.lower()
    lane.held.append(operation.pass_on)
    if len(lane.held) == lane.crowd:
        lane.let_go()
    elif len(lane.held) == 1:
        asyncio.get_running_loop().call_later(GATHER_S, lane.let_go)


def _strike(lane: Lane, operation: Operation) -> None:
    match fault := lane.faults.pop(0) if lane.faults else None:
        case "silence":
            pass
        case "lost_answer" if operation.intercept:
            operation.intercept(lambda _: None)
        case "late_answer" if operation.intercept:
            operation.intercept(lambda deliver: lane.held.append(deliver))
        case "slow_answer" if operation.intercept:
            operation.intercept(lambda deliver: asyncio.get_running_loop().call_later(SLOW_S, deliver))
        case "OVERLOADED" | "NO_QUORUM" | "MALFORMED":
            lane.paused_until = time.monotonic() + PAUSE_MS / 1000 * (fault == "OVERLOADED")
            operation.refuse(Refusal(fault, PAUSE_MS))
        case _:
            operation.pass_on()
