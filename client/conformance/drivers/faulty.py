"""A small client of the HTTP API with one planted flaw, which its argument names. It checks the suite itself.

Each flaw has a step that `catches` it. With the argument `none`, the client passes the scenarios that have such a step,
which shows that they fail for the flaw alone. It is no model for a real client: it has no local mode.
"""

import http.client
import json
import math
import os
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]

FLAWS = {
    "drops_actual": "releases without the units used",
    "leaks_on_error": "does not release when the scope ends by an error",
    "keeps_unsent": "releases a call that was not sent as served",
    "forgets_place": "asks under a new id when it has a ticket",
    "skips_cancel": "only says that it has cancelled",
    "drops_deadline": "does not pass the deadline on",
    "no_heartbeats": "never extends a grant",
    "new_attempts": "repeats a request as a new attempt",
    "sends_late": "uses a grant however old it is",
    "releases_once": "does not repeat a release that got no answer",
    "one_node": "asks only the first node",
    "opens_at_once": "takes the first missing answer for an outage",
    "always_open": "lets calls through in the closed mode",
    "never_reports": "forgets its ungated calls",
    "reports_anew": "reports a call as another attempt than it asked for",
    "forgets_spent": "lets a spent tenant through in an outage",
    "denied_opens": "takes a refused token for an outage",
    "overload_opens": "takes refusals for overload for an outage",
    "pauses_one_call": "keeps the pause of a refusal only for the call that got it",
    "slow_opens": "takes missing decisions for an outage without a liveness probe",
    "dates_back": "counts a silence from a call's first ask, whatever was answered since",
    "opens_late": "takes twice as long as it should to notice an outage",
    "resumes_at_once": "lets all calls ask after the first answer",
    "no_budget": "lets every waiting call repeat its ask by itself",
    "none": "has no flaw",
}
FLAW = sys.argv[1] if len(sys.argv) == 2 else ""
TIMEOUT_S = 1.0
POLL_MS = 5_000
WIDTH_MAX = 1024

options: Json = {}
spent: set[str] = set()
output = threading.Lock()


class Refused(Exception):
    """Its argument is the protocol's name of an error."""


class Window:
    """Bounds the asks under way, and knows when the cluster has last answered."""

    def __init__(self) -> None:
        self.heard_at = -math.inf
        self._width, self._asking, self._not_before = WIDTH_MAX, 0, 0.0
        self._changed = threading.Condition()

    @contextmanager
    def turn(self) -> Iterator[None]:
        with self._changed:
            while self._asking >= self._width or time.monotonic() < self._not_before:
                self._changed.wait(0.05)
            self._asking += 1
        try:
            yield
        finally:
            with self._changed:
                self._asking -= 1
                self._changed.notify_all()

    def note(self, answer: Json | None) -> None:
        if answer is None:
            self._width = WIDTH_MAX if FLAW == "no_budget" else 1
            return
        self.heard_at = time.monotonic()
        if answer.get("reason") != "OVERLOADED":
            self._width = WIDTH_MAX if FLAW == "resumes_at_once" else min(2 * self._width, WIDTH_MAX)
        elif FLAW != "pauses_one_call":
            self._width, self._not_before = 1, self.heard_at + answer["retry_in_ms"] / 1000


window = Window()


def exchange(address: str, path: str, body: Json | None, timeout: float) -> tuple[int, Json]:
    connection = http.client.HTTPConnection(address, timeout=timeout)
    headers = {"authorization": f"Bearer {options['token']}"} if "token" in options else {}
    try:
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()


def post(path: str, body: Json) -> Json | None:
    """A node's answer. Without one, the next request goes to the next node."""
    servers = options["servers"]
    with suppress(OSError, http.client.HTTPException):
        status, answer = exchange(servers[0], f"/v1/{path}", body, TIMEOUT_S + body.get("wait_ms", 0) / 1000)
        is_overloaded = path == "admit" and answer.get("reason") == "OVERLOADED" and FLAW != "overload_opens"
        if is_overloaded or (status < 500 and not (status == 401 and FLAW == "denied_opens")):
            return answer
    if FLAW != "one_node":
        options["servers"] = servers[1:] + servers[:1]
    time.sleep(0.1)
    return None


def deliver(path: str, body: Json) -> None:
    while post(path, body) is None and FLAW != "releases_once":
        pass


def quorum_age_s(target: str) -> float:
    """What a liveness probe shows. It gets a second try, since a busy machine can miss one."""
    for _ in range(2):
        with suppress(OSError, http.client.HTTPException):
            answer = exchange(options["servers"][0], f"/v1/liveness?target={target}", None, TIMEOUT_S)[1]
            return float(answer.get("quorum_age_ms", math.inf)) / 1000
    return math.inf


def in_outage(request: Json, silent_since: float) -> bool:
    """Whether the call goes out ungated now."""
    after_s = options.get("ungated_after_ms", 3000) / 1000 * {"opens_at_once": 0, "opens_late": 2}.get(FLAW, 1)
    if time.monotonic() - (silent_since if FLAW == "dates_back" else max(silent_since, window.heard_at)) < after_s:
        return False
    if FLAW not in ("slow_opens", "overload_opens") and quorum_age_s(request["target"]) < after_s:
        return False
    if options.get("mode") == "closed" and FLAW != "always_open":
        raise Refused("unavailable")
    return request["tenant"] not in spent or FLAW == "forgets_spent"


def ask(request: Json, wait: bool) -> Json:
    """A grant that is still current, a deferral unless it should `wait`, or nothing for an ungated call."""
    answered = time.monotonic()
    while True:
        with nullcontext() if "wait_ms" in request else window.turn():
            asked = time.monotonic()
            window.note(answer := post("admit", request))
        if answer is None:
            if in_outage(request, answered):
                return {}
            if FLAW == "new_attempts":
                request["attempt"] = uuid.uuid4().hex
            request.pop("wait_ms", None)
            # Lets another call have the turn.
            time.sleep(0.01)
            continue
        answered = time.monotonic()
        if "grant" in answer:
            late_ms = (answered - asked) * 1000 - answer["waited_ms"]
            if late_ms <= answer["send_within_ms"] or FLAW == "sends_late":
                return answer
            request["send_within_ms"] = min(2 * late_ms, 10_000)
        elif answer["reason"] == "OVERLOADED":
            time.sleep(answer["retry_in_ms"] / 1000)
        elif answer["reason"] != "DEFERRED":
            raise Refused("denied" if answer["status"] in (401, 403) else answer["reason"].lower())
        else:
            if "own_limit" in answer:
                spent.add(request["tenant"])
            if not wait:
                return answer
            request["wait_ms"] = POLL_MS


def beat(grant: Json, ended: threading.Event) -> None:
    while not ended.wait(grant["extend_every_ms"] / 1000):
        deliver("extend", {"grant": grant["grant"]})


def settle(command: Json, request: Json, grant: Json) -> None:
    actual = {} if FLAW == "drops_actual" or "end" in command else command.get("actual", {})
    if grant and not (command.get("end") == "throw" and FLAW == "leaks_on_error"):
        unsent = command.get("end") == "not_sent" and FLAW != "keeps_unsent"
        deliver("release", {"grant": grant["grant"], "actual": actual, "outcome": "not_sent" if unsent else "ok"})
    elif not grant and command.get("end") != "not_sent" and FLAW != "never_reports":
        call = {name: request[name] for name in ("target", "tenant", "priority", "id", "attempt")}
        if FLAW == "reports_anew":
            call |= {"id": uuid.uuid4().hex, "attempt": uuid.uuid4().hex}
        deliver("report", {"calls": [call | {"actual": request["cost"] | actual, "age_ms": 0}]})


def call(command: Json) -> Json:
    request = {"id": uuid.uuid4().hex, "attempt": uuid.uuid4().hex, "failover": True} | command["call"]
    if FLAW == "forgets_place" and "ticket" in command:
        request["id"] = uuid.uuid4().hex
    if FLAW == "drops_deadline":
        request.pop("deadline_ms", None)
    grant = ask(request, wait=command["op"] == "admit")
    if "ticket" in grant:
        return {"result": "deferred", "ticket": grant["ticket"], "retry_in_ms": round(grant["retry_in_ms"])}
    ended = threading.Event()
    if "extend_every_ms" in grant and FLAW != "no_heartbeats":
        threading.Thread(target=beat, args=(grant, ended)).start()
    if sends := command.get("end") != "not_sent":
        url = urlsplit(command["url"])
        exchange(url.netloc, url.path, None, 120)
    ended.set()
    threading.Thread(target=settle, args=(command, request, grant)).start()
    return {"result": "sent" if sends else "not_sent", "ungated": not grant}


def fleet(command: Json) -> None:
    """It neither counts nor interrupts its calls."""
    until = time.monotonic() + command["for_ms"] / 1000

    def work() -> None:
        while time.monotonic() < until:
            try:
                call(command | {"op": "admit"})
            except Refused:
                time.sleep(0.1)

    for _ in range(command["workers"]):
        threading.Thread(target=work).start()
    time.sleep(command["for_ms"] / 1000)


def carry_out(command: Json) -> None:
    answer: Json = {"result": "ok"}
    try:
        match command["op"]:
            case "open":
                options.update(command)
            case "admit" | "try":
                answer = call(command)
            case "fleet":
                fleet(command)
            case "cancel":
                if FLAW != "skips_cancel":
                    deliver("cancel", {"ticket": command["ticket"]})
            case _:
                raise Refused("other")
    except Refused as refused:
        answer = {"result": "error", "error": refused.args[0]}
    with output:
        print(json.dumps({"seq": command["seq"]} | answer), flush=True)


if __name__ == "__main__":
    if FLAW not in FLAWS:
        sys.exit("Name a flaw:\n" + "\n".join(f"  {name:16}{what}" for name, what in FLAWS.items()))
    for line in sys.stdin:
        threading.Thread(target=carry_out, args=(json.loads(line),)).start()
    os._exit(0)
