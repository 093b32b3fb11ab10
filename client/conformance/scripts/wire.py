"""Reads asks, releases and reports from both protocols into the words of the HTTP API, and plants a script's faults.

Times, ids and the means of waiting are left out, since no two runs have the same.
"""

import base64
import json
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from runner import Json
from runner.decisions import Decisions
from runner.operations import Operation, Refusal, fields_of

from .script import Fault

PAUSE_MS = 50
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
    **{16: ("upstreams", [str]), 17: ("avoid", [str])},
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
            yield kind, _known(message, schema)


class Wire(Decisions):
    """Between nodes, operations have the stored format. They meet their faults, but are not `readable`."""

    def __init__(self, *, readable: bool) -> None:
        super().__init__()
        self.faults: defaultdict[tuple[str, str], list[Fault]] = defaultdict(list)
        """By target and kind of operation."""
        self._readable = readable
        self._seen: defaultdict[tuple[str, str], dict[object, Json]] = defaultdict(dict)

    def reports(self, target: str, call: int) -> list[Json]:
        """Those of the call with this number, in an order that does not depend on their arrival."""
        found = [it for it in self._seen[target, "report"].values() if it.get("labels", {}).get("call") == str(call)]
        return sorted(
            found,
            key=lambda it: (
                it["labels"].get("provider"),
                str(it.get("response", {}).get("status")),
                json.dumps(it, sort_keys=True),
            ),
        )

    def collect(self, target: str, kind: str) -> list[Json]:
        """The operations since the last look. One that was sent several times counts once, in its last form."""
        return list(self._seen.pop((target, kind), {}).values())

    def take(self, operation: Operation) -> None:
        key = "", ""
        if not self._readable and (found := TARGET.search(operation.content)):
            key = found[0].decode(), "ask" if operation.kind == "ask" else "release"
        for kind, message in _messages(operation.content) if self._readable and operation.kind != "dry_run" else ():
            key = message.pop("target", ""), kind
            self._seen[key][tuple(message.pop(it, None) for it in ("id", "attempt", "grant"))] = message
        if not self.faults[key]:
            operation.pass_on()
        elif (fault := self.faults[key].pop(0)) != "silence":
            operation.refuse(Refusal(fault, PAUSE_MS))
