"""Draws scripts whose outcome depends on no clock and no chance, so that all implementations have to agree on it."""

import json
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Literal, get_args

from runner import Json
from runner.provider import Response

from .script import Call, Fault, Round, Script, Way

SCRIPTS_IN_ROUND = 30
MODES: list[Literal["open", "local", "closed"]] = ["open", "local", "open", "closed"]
UPSTREAMS = ("east", "west", "north")
RESTRICTIONS = ("", "", "", ', models = ["chat", "see*"]', ', only = { priority = "interactive" }')
TENANTS = ("acme", "acme", "globex")
# Far above any wait that a fault causes, and far below that for a spent limit.
DEADLINE_MS = 30_000
# A call that gets no room in a local share waits for all of its deadline.
LOCAL_DEADLINE_MS = 6_000
PROFILES = {
    "/v1/chat/completions": "openai",
    "/v1/responses": "openai",
    "/v1/messages": "anthropic",
    "/v1beta/models/seer:generateContent": "gemini",
}
PRICES = """
prices.model.chat = { input_tokens = "2", output_tokens = "8", cache_read = "0.5" }
prices.model.writer = { input_tokens = "3", output_tokens = "15" }
prices.model."see*" = { input_tokens = "1", output_tokens = "4" }
prices.model.bot = "writer"
"""
SPENT_SOON = 'kind = "fixed", per = "month", enforced_by = "us"'
OWN_LIMITS = (
    f'name = "own", each = "tenant", dimension = "requests", cap = 1, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "requests", cap = 2, queue_max = 0, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "requests", cap = 1, queue_max = 0, refuse_with = 402, {SPENT_SOON}',
    f'name = "own", dimension = "requests", cap = 1, only = {{ model = "chat" }}, {SPENT_SOON}',
    f'name = "own", each = "tenant", dimension = "tokens", cap = 1500, {SPENT_SOON}',
    'name = "own", each = "tenant", dimension = "requests", kind = "slots", cap = 1, ttl = "5m"',
)

HERE = Path(__file__).resolve().parents[1]
SAMPLES = [json.loads(line) for line in (HERE / "usage.jsonl").read_text().splitlines()]
ERRORS = [line.split(" ", 2)[1:] for line in (HERE / "failover.txt").read_text().splitlines()]


def draw(seed: int) -> Round:
    """Any four seeds in a row have each mode, and the open mode with both kinds of outage."""
    chance, mode = Random(seed), MODES[seed % 4]
    scripts = [_script(chance, number, is_local=mode == "local") for number in range(SCRIPTS_IN_ROUND)]
    return Round(seed=seed, mode=mode, outage="killed" if seed % 8 in (0, 1, 3, 6) else "cut_off", scripts=scripts)


def _script(chance: Random, number: int, *, is_local: bool) -> Script:
    way: Way = get_args(Way)[number % 3]
    path = chance.choice(list(PROFILES))
    is_routed = way == "route" or (way == "admit" and chance.random() < 0.75)
    upstreams = UPSTREAMS[: chance.randint(2, 3)] if is_routed else ()
    dead = tuple(it for it in upstreams or [""] if way != "admit" and chance.random() < 0.12)
    has_outage = not dead and chance.random() < 0.6
    # A call's next try may overtake the release of its last, so it must not need the same limit or upstream.
    policy = _policy(chance, way, upstreams, PROFILES[path], is_tight=has_outage or way == "admit", is_local=is_local)
    script = Script(
        number=number,
        way=way,
        policy=policy,
        calls=(),
        profile=PROFILES[path],
        path=path,
        upstreams=upstreams,
        dead=dead,
    )
    # After a provider's failure, holds and circuit breakers go by the clock. So a gated call that fails is the last.
    calls = [_call(chance, script, fails=False) for _ in range(0 if dead else chance.randint(0, 2))]
    calls.append(_call(chance, script, fails=not has_outage))
    if has_outage and way == "admit":
        # A client reads the policy only once it has had a decision, so the first call has to be valid.
        first = calls[0].command["call"]
        first |= {"upstreams": list(upstreams)} if upstreams else {}
        first["labels"]["model"] = "chat"
    calls = [replace(it, ask_faults=_faults(chance), release_faults=_faults(chance)) for it in calls]
    if has_outage and way == "admit" and upstreams and chance.random() < 0.3:
        # The client meets this target only in the outage.
        calls = []
    # A choice among upstreams takes many calls to show, and they cost nothing in an outage.
    for _ in range(chance.randint(2, 8 if way == "admit" else 4) if has_outage else 0):
        call = _call(chance, script, fails=chance.random() < 0.6)
        call.command["call"]["deadline_ms"] = LOCAL_DEADLINE_MS if is_local else DEADLINE_MS
        calls.append(replace(call, in_outage=True))
    return replace(script, calls=tuple(calls))


def _policy(
    chance: Random, way: Way, upstreams: tuple[str, ...], profile: str, *, is_tight: bool, is_local: bool
) -> str:
    # A gateway has its own estimate of the tokens of a routed call.
    limits = (
        [chance.choice([it for it in OWN_LIMITS if way != "route" or "tokens" not in it])]
        if is_tight and chance.random() < 0.5
        else []
    )
    if is_tight and upstreams and chance.random() < 0.25:
        at = chance.choice(upstreams)
        limits.append(f'name = "at", dimension = "requests", cap = 1, only = {{ provider = "{at}@" }}, {SPENT_SOON}')
    # No grant is to be late, however busy the machine is.
    text = 'provider = "any"\nreply_window = "10s"\n' + (PRICES if chance.random() < 0.8 else "")
    # A loop that fails over has its upstreams in a strict order, which a gateway can follow too.
    # So has the local mode, where a call leaves its home for an equal upstream whose share has accrued sooner.
    is_ordered = way == "route" or chance.random() < 0.3 or is_local
    # With some caps missing, clients have to agree on what else to weigh the upstreams by.
    is_sparse = way == "admit" and chance.random() < 0.5
    tables = []
    for rank, name in enumerate(upstreams):
        keys = f'name = "{name}@", profile = "{profile}"'
        keys += f', spill_after = "{rank * 10}m"' if is_ordered and rank else ""
        keys += chance.choice(RESTRICTIONS) if rank and is_tight else ""
        caps = {"requests": chance.choice([1, 3, 9]) * 10**6, "tokens": chance.choice([1, 3, 9]) * 10**8}
        own = [
            f'{{ name = "its_{it}", dimension = "{it}", per = "1m", cap = {cap}, start_cap = {cap} }}'
            for it, cap in caps.items()
            if not is_sparse or chance.random() < 0.4
        ]
        tables.append(f"  {{ {keys}, limit = [{', '.join(own)}] }},\n")
        if is_sparse and chance.random() < 0.5:
            slots = f'dimension = "requests", kind = "slots", cap = {chance.choice([0, 0, 8] if rank else [4, 16])}'
            limits.append(
                f'name = "{name}", {slots}, ttl = "5m", enforced_by = "us", only = {{ provider = "{name}@" }}'
            )
    text += f"upstream = [\n{''.join(tables)}]\n" if tables else ""
    return text + "".join("[[target.limit]]\n" + it.replace(", ", "\n") + "\n" for it in limits)


def _faults(chance: Random) -> tuple[Fault, ...]:
    """No fault comes twice, since each silence lengthens the timeouts of all calls in the process."""
    return tuple(chance.sample(get_args(Fault), chance.choice([0, 0, 0, 0, 1, 2])))


def _call(chance: Random, script: Script, *, fails: bool) -> Call:
    call: Json = {"tenant": chance.choice(TENANTS), "priority": chance.choice(["batch", "interactive"])}
    call["deadline_ms"] = DEADLINE_MS
    if script.way == "admit":
        return Call(command=_own_scope(chance, script, call, fails=fails))
    samples = [it for it in SAMPLES if it["path"] == script.path and it["status"] == 200]
    sample = chance.choice([it for it in samples if fails or "event: error" not in it["body"]])
    served = Response(body=sample["body"], content_type=sample["content_type"])
    if script.way == "route":
        call |= _cost(chance) | {"labels": {"model": sample["model"]}, "upstreams": list(script.upstreams)}
    failures = [_failure(chance, script.way, served) for _ in range(chance.randint(1, 3) if fails else 0)]
    body = json.dumps(_request(chance, script.path, sample["model"], "stream" in served.content_type))
    return Call(command={"call": call, "body": body}, replies=(*failures, served))


def _cost(chance: Random) -> Json:
    prompt, most = chance.choice([10, 400, 1000]), chance.choice([0, 200, 2000])
    cost: Json = {"cost": {"requests": 1, "tokens": prompt, "input_tokens": prompt}}
    return cost | ({"cost_max": {"tokens": prompt + most, "output_tokens": most}} if most else {})


def _own_scope(chance: Random, script: Script, call: Json, *, fails: bool) -> Json:
    call |= _cost(chance) | {"labels": {"model": chance.choice(["chat", "chat", "writer", "seer", "bot", "unpriced"])}}
    call["with_remaining"] = True
    if script.upstreams:
        call["upstreams"] = chance.sample(script.upstreams, chance.randint(1, len(script.upstreams)))
        call["avoid"] = [it for it in script.upstreams if chance.random() < 0.2]
        # Without an affinity, the choice among equal upstreams is random.
        call["affinity"] = f"conversation {chance.randrange(1000)}" + chance.choice(["", "é"])
    else:
        call["labels"]["provider"] = script.profile
    command = {"call": call, "end": chance.choice(["throw", "not_sent", "connection_failed"]) if fails else "settle"}
    used = {"tokens": 700, "input_tokens": 500, "output_tokens": 200}
    return command | chance.choice([{}, {"actual": used}, {"actual": {"output_tokens": 50}}])


def _request(chance: Random, path: str, model: str, is_stream: bool) -> Json:
    prompt = chance.choice(["word ", "wörd ", "語"]) * chance.choice([1, 40, 400])
    most = chance.choice([None, 16, 1000])
    messages = [{"role": "user", "content": prompt}]
    request: Json = {"model": model, "stream": is_stream}
    if path.endswith("completions"):
        request |= {"messages": messages, chance.choice(["max_tokens", "max_completion_tokens"]): most}
        request |= {
            "n": chance.choice([None, None, 2]),
            "stream_options": {"include_usage": True} if is_stream else None,
        }
    elif path.endswith("responses"):
        request |= {"input": prompt, "max_output_tokens": most, "store": False}
    elif path.endswith("messages"):
        request |= {"messages": messages, "max_tokens": most or 4000}
    else:
        request = {"contents": [{"parts": [{"text": prompt}]}], "generationConfig": most and {"maxOutputTokens": most}}
    return {name: it for name, it in request.items() if it is not None}


def _failure(chance: Random, way: Way, served: Response) -> Response | None:
    pause = chance.choice(["retry-after-ms: 30\r\n", "retry-after-ms: 30\r\nx-ratelimit-remaining-requests: 99\r\n"])
    throttled = Response(pause, '{"error":{"type":"rate_limit_error","message":"Slow down"}}', status=429)
    status, body = chance.choice(ERRORS)
    part = served.body[: round(len(served.body) * chance.choice([0, 0.3, 0.6, 0.9]))]
    failures: list[Response | None] = [
        *[Response(body=body, status=int(status))] * 4,
        *[throttled] * 2,
        throttled._replace(headers="retry-after: 600\r\n"),
        Response(body='{"error":{"code":"insufficient_quota","message":"You exceeded your quota"}}', status=429),
        Response(body="<html>Bad gateway</html>", content_type="text/html", status=chance.choice([502, 503])),
        Response(body=body[:20], status=int(status), end="broken"),
        served._replace(body=part, end="broken"),
        served._replace(body=part),
        Response(end="hang_up"),
    ]
    return chance.choice([*failures, None] if way == "fetch" else failures)
