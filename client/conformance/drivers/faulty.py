"""A small client of the HTTP API with one planted flaw, which its argument names. It checks the suite itself.

Each flaw has a step that `catches` it. With the argument `none`, the client passes the scenarios that have such a step,
which shows that they fail for the flaw alone. It is no model for a real client: it has no fleets and no local mode.
"""

import http.client
import json
import os
import sys
import threading
import time
import uuid
from contextlib import suppress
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
    "none": "has no flaw",
}
FLAW = sys.argv[1] if len(sys.argv) == 2 else ""
TIMEOUT_S = 1.0
POLL_MS = 5_000

options: Json = {}
spent: set[str] = set()
output = threading.Lock()


class Refused(Exception):
    """Its argument is the protocol's name of an error."""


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
        if status < 500 and not (status == 401 and FLAW == "denied_opens"):
            return answer
    if FLAW != "one_node":
        options["servers"] = servers[1:] + servers[:1]
    time.sleep(0.1)
    return None


def deliver(path: str, body: Json) -> None:
    while post(path, body) is None and FLAW != "releases_once":
        pass


def in_outage(request: Json, silent_since: float) -> bool:
    """Whether the call goes out ungated now."""
    if time.monotonic() - silent_since < options.get("ungated_after_ms", 3000) / 1000 and FLAW != "opens_at_once":
        return False
    if options.get("mode") == "closed" and FLAW != "always_open":
        raise Refused("unavailable")
    return request["tenant"] not in spent or FLAW == "forgets_spent"


def ask(request: Json, wait: bool) -> Json:
    """A grant that is still current, a deferral unless it should `wait`, or nothing for an ungated call."""
    answered = time.monotonic()
    while True:
        asked = time.monotonic()
        answer = post("admit", request)
        if answer is None:
            if in_outage(request, answered):
                return {}
            if FLAW == "new_attempts":
                request["attempt"] = uuid.uuid4().hex
            request.pop("wait_ms", None)
            continue
        answered = time.monotonic()
        if "grant" in answer:
            late_ms = (answered - asked) * 1000 - answer["waited_ms"]
            if late_ms <= answer["send_within_ms"] or FLAW == "sends_late":
                return answer
            request["send_within_ms"] = min(2 * late_ms, 10_000)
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


def carry_out(command: Json) -> None:
    answer: Json = {"result": "ok"}
    try:
        match command["op"]:
            case "open":
                options.update(command)
            case "admit" | "try":
                answer = call(command)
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
