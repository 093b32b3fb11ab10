"""Draws scripts whose outcome depends on no clock and no chance, so that all implementations have to agree on it."""

import json
from dataclasses import replace
from random import Random
from typing import Literal, get_args

from runner import Json
from runner.provider import Response

from . import policies, shapes
from .script import DRAWS, Call, Denial, Event, Fault, Round, Script, Way

MODES: list[Literal["open", "local", "closed"]] = ["open", "local", "open", "closed"]
SPELLS: list[Literal["withheld", "overloaded"] | None] = [None, "overloaded", "withheld"]
UPSTREAMS = ("east", "west", "north")
TENANTS = ("acme", "acme", "globex")
# Far above any wait that a fault causes, and far below that for a spent limit.
DEADLINE_MS = 30_000
# A call without room in a local share waits for all of its deadline. Only a target's first waits for the outage.
LOCAL_DEADLINE_MS, LATER_DEADLINE_MS = 6_000, 1_500
# Enough for a crowd to be denied at once, and too little for its calls to pause one after the other.
DENIED_DEADLINE_MS = 8_000
# Enough for their pauses to show whether they are random.
CONTESTANTS = 10
LINK_FAULTS: tuple[Fault, ...] = ("OVERLOADED", "NO_QUORUM", "silence", "lost_answer", "late_answer")


def draw(seed: int) -> Round:
    """Any four seeds in a row have each mode and spell, a long outage, and both kinds of outage in the open mode."""
    chance, mode = Random(seed), MODES[seed % 4]
    plots = [_sequence] * 27 + [_contest] * 4 + [_crowd] * 2 + [_restored]
    plots += {"open": [_draws] * 6, "local": [_share] * 6, "closed": [_sequence] * 6}[mode]
    plots += [_denied] * 3 + [_exchanges] * 8 + [_odd] * 2 + [_spent_upstream, _echoes]
    scripts = [plot(chance, number, is_local=mode == "local") for number, plot in enumerate(plots)]
    is_long = seed % 4 == 0
    return Round(
        seed=seed,
        mode=mode,
        outage="killed" if seed % 8 in (0, 1, 3, 6) else "cut_off",
        is_long=is_long,
        spell=SPELLS[seed % 3],
        scripts=[replace(it, calls=tuple(_reworded(chance, call, is_long) for call in it.calls)) for it in scripts],
    )


def _reworded(chance: Random, call: Call, is_long: bool) -> Call:
    # The clock decides whether a release that has met a short outage still has the headers about limits.
    with_headers = call.runs_until != "outage"
    replies = (it and shapes.reworded(chance, it, with_headers=with_headers) for it in call.replies)
    if is_long and not with_headers:
        replies = (it and it._replace(headers=it.headers + shapes.HEADERS[0]) for it in replies)
    return replace(call, replies=tuple(replies))


def _blank(number: int, way: Way, policy: str, path: str = "/v1/chat/completions") -> Script:
    return Script(number=number, way=way, policy=policy, calls=(), profile=shapes.profile_of(path), path=path)


def _sequence(chance: Random, number: int, *, is_local: bool) -> Script:
    """One call after the other, with faults of the link and failures of the provider."""
    way: Way = get_args(Way)[number % 3]
    script = _blank(number, way, "", shapes.path(chance))
    is_routed = way == "route" or (way == "admit" and chance.random() < 0.75)
    upstreams = UPSTREAMS[: chance.randint(2, 3)] if is_routed else ()
    dead = tuple(it for it in upstreams or [""] if way != "admit" and chance.random() < 0.12)
    has_outage = not dead and chance.random() < 0.6
    # A call's next try may overtake the release of its last, so it must not need the same limit or upstream.
    is_tight = has_outage or way == "admit"
    policy = policies.drawn(chance, way, upstreams, script.profile, is_tight=is_tight, is_local=is_local)
    script = replace(script, policy=policy, upstreams=upstreams, dead=dead)
    # After a provider's failure, holds and circuit breakers go by the clock. So a gated call that fails is the last.
    calls = [_call(chance, script, fails=False) for _ in range(0 if dead else chance.randint(0, 2))]
    calls.append(_call(chance, script, fails=not has_outage))
    if has_outage and way == "admit":
        # A client reads the policy only once it has had a decision, so the first call has to be valid.
        first = calls[0].command["call"]
        first |= {"upstreams": list(upstreams)} if upstreams else {}
        first["labels"]["model"] = "chat"
    calls = [replace(it, ask_faults=_faults(chance), release_faults=_faults(chance)) for it in calls]
    if way != "route" and not dead and chance.random() < 0.3:
        calls.insert(-1, replace(_call(chance, script, fails=False), leaves="unanswered"))
    if has_outage:
        calls = _through_outage(chance, script, calls, is_local=is_local)
    return replace(script, calls=tuple(calls))


def _through_outage(chance: Random, script: Script, calls: list[Call], *, is_local: bool) -> list[Call]:
    events: list[Event | None] = ["outage", "outage", "return", None, None]
    # A running call would keep the only slot from the calls that follow it.
    runs_until = chance.choice(events) if "slots" not in script.policy else None
    calls[-1] = replace(calls[-1], runs_until=runs_until)
    if runs_until == "outage" and chance.random() < 0.4:
        calls[-1] = replace(calls[-1], release_faults=("MALFORMED",))
    if script.way == "admit" and script.upstreams and chance.random() < 0.3:
        # The client meets this target only in the outage.
        calls = []
    # A choice among upstreams takes many calls to show, and they cost nothing in an outage.
    for _ in range(chance.randint(2, 8 if script.way == "admit" else 4)):
        calls.append(_in_outage(_call(chance, script, fails=chance.random() < 0.6), is_local=is_local))
    if runs_until != "return" and chance.random() < 0.4:
        calls.append(replace(_in_outage(_call(chance, script, fails=False), is_local=is_local), runs_until="return"))
    if chance.random() < 0.5:
        refusals = tuple(chance.sample(LINK_FAULTS[:2], chance.randint(0, 1)))
        calls.append(replace(_call(chance, script, fails=False), phase="after", release_faults=refusals))
    return calls


def _in_outage(call: Call, *, is_local: bool) -> Call:
    call.command["call"]["deadline_ms"] = LOCAL_DEADLINE_MS if is_local else DEADLINE_MS
    return replace(call, phase="outage")


def _plain(model: str = "chat", used: int = 100, /, **fields: object) -> Call:
    """A call with `used` tokens of input and twice as much output, which is little of what it reserves. It runs
    in a caller's own scope or through a transport."""
    call: Json = {"tenant": "acme", "deadline_ms": DEADLINE_MS, "labels": {"model": model}, "with_remaining": True}
    call |= {"cost": {"requests": 1, "tokens": 1000, "input_tokens": 1000}}
    call |= {"cost_max": {"tokens": 3000, "output_tokens": 2000}} | fields
    body = f'{{"model": "{model}", "max_tokens": 2000, "messages": [{{"role": "user", "content": "{"word " * 400}"}}]}}'
    counts = {"prompt_tokens": used, "completion_tokens": 2 * used, "total_tokens": 3 * used}
    usage = json.dumps({"model": "chat", "usage": counts})
    actual = {"tokens": 3 * used, "input_tokens": used, "output_tokens": 2 * used}
    return Call(command={"call": call, "body": body, "actual": actual}, replies=(Response(body=usage),))


def _exchanges(chance: Random, number: int, *, is_local: bool) -> Script:
    """Many requests and responses of one API without any fault, since their shapes vary more than all else."""
    script = _blank(number, "fetch", policies.HEAD + policies.PRICES, shapes.path(chance))
    calls = [_call(chance, script, fails=False) for _ in range(12)]
    # A local share would keep most of so many calls waiting.
    return replace(script, calls=(*calls[:9], *[it if is_local else replace(it, phase="outage") for it in calls[9:]]))


def _odd(chance: Random, number: int, *, is_local: bool) -> Script:
    """Calls at and past the bounds. In an outage, a client has to judge them as a node would."""
    calls = [_plain(**it) for it in chance.sample(shapes.ODD_FIELDS, 12)]
    later = [_in_outage(it, is_local=is_local) for it in calls[4:]]
    return replace(_blank(number, "admit", policies.HEAD + policies.PRICES), calls=(_plain(), *calls[:4], *later))


def _contest(chance: Random, number: int, *, is_local: bool) -> Script:
    """A call or a crowd needs what a running call has reserved. It is refused, asks again, waits or leaves."""
    script = _blank(number, "admit" if number % 2 else "fetch", policies.contested(chance))
    calls = []
    # In a queue for slots, the clock would decide whether the last of a crowd can meet their deadline.
    if script.way == "fetch" and "slots" not in script.policy:
        crowd = replace(_plain("chat", 10, tenant="globex"), copies=CONTESTANTS)
        calls += [replace(_plain(tenant="globex"), runs_until="next_call"), crowd]
    for _ in range(2):
        leaves = "slots" in script.policy and chance.random() < 0.5
        calls += [replace(_plain(), runs_until="next_call"), replace(_plain(), leaves="queued" if leaves else None)]
    return replace(script, calls=(*calls, _in_outage(_plain(), is_local=is_local)))


def _crowd(chance: Random, number: int, *, is_local: bool) -> Script:
    """More calls at once than our own limit admits. The outage shows what the client has kept of their answers."""
    is_paced = not is_local and bool(number % 2)
    script = _blank(number, "admit", policies.for_crowd(chance, is_paced=is_paced))
    later = [_in_outage(_plain(tenant=it), is_local=is_local) for it in ("acme", "globex")]
    crowd = replace(_plain(labels={"provider": "openai", "model": "chat"}), copies=chance.randint(3, 6))
    # After a slow answer, clients allow their grants more time. So the crowd's are seldom late on a busy machine.
    first = replace(_plain(tenant="initech"), ask_faults=("slow_answer",))
    return replace(script, calls=(first, replace(crowd, is_gathered=not is_paced), *later))


def _denied(chance: Random, number: int, *, is_local: bool) -> Script:
    """For a while the node refuses the credential, to single calls and to crowds. Each has to fail at once."""
    denial = get_args(Denial)[number % 3]
    sizes = [1, *[chance.choice([1, DRAWS]) for _ in range(2)]]
    denied = [replace(_plain(deadline_ms=DENIED_DEADLINE_MS), denial=denial, copies=it) for it in sizes]
    calls = (_plain(), *denied, _plain(), _in_outage(_plain(), is_local=is_local))
    return replace(_blank(number, "admit", policies.HEAD), calls=calls)


def _restored(chance: Random, number: int, *, is_local: bool) -> Script:
    """Our own limit is used up because the cluster comes from a backup."""
    script = _blank(number, "admit", policies.for_restore(chance))
    return replace(script, is_restored=True, calls=(_plain(), _in_outage(_plain(), is_local=is_local)))


def _spent_upstream(chance: Random, number: int, *, is_local: bool) -> Script:
    """A call with a choice is rejected by the limit of one upstream. The outage shows where the client holds others."""
    script = replace(_blank(number, "admit", policies.for_spent_upstream(chance, UPSTREAMS)), upstreams=UPSTREAMS)
    east, west, north = UPSTREAMS
    # Clients read the policy after the first answer, and need it for the second.
    rejected = replace(_plain("writer", upstreams=[east, west]), ask_faults=("slow_answer",))
    later = [_in_outage(_plain(upstreams=it), is_local=is_local) for it in ([east], [east, west], [east, north])]
    return replace(script, calls=(_plain(upstreams=[east]), rejected, *later))


def _echoes(chance: Random, number: int, *, is_local: bool) -> Script:
    """Bad requests whose errors repeat a prompt with the words of an upstream's own errors."""
    policy = policies.drawn(chance, "route", UPSTREAMS[:2], "openai", is_tight=False, is_local=is_local)
    script = replace(_blank(number, "route", policy), upstreams=UPSTREAMS[:2])
    errors = [{"message": "Invalid value", "input": shapes.PROMPT}, {"message": f"Invalid value: '{shapes.PROMPT}'"}]
    calls = [
        (_call(chance, script, fails=False), Response(body=json.dumps({"error": it}), status=400)) for it in errors
    ]
    return replace(script, calls=tuple(replace(call, replies=(error, *call.replies)) for call, error in calls))


def _draws(chance: Random, number: int, *, is_local: bool) -> Script:
    """Many choices among upstreams in an outage: of conversations by their homes, and of a crowd by the weights."""
    script = replace(_blank(number, "admit", policies.for_draws(chance, UPSTREAMS)), upstreams=UPSTREAMS)

    def routed(**fields: object) -> Call:
        units: Json = chance.choice([{}, {"cost": {"requests": 1}, "cost_max": {}}])
        call = _plain(upstreams=chance.sample(UPSTREAMS, chance.choice([2, 3, 3])), **units, **fields)
        return _in_outage(call, is_local=is_local)

    # Without the first call, the client has never read the policy.
    calls = [_plain(upstreams=list(UPSTREAMS), affinity="first")] if chance.random() < 0.8 else []
    calls += [routed(affinity=_affinity(chance)) for _ in range(12)]
    return replace(script, calls=(*calls, *[replace(routed(), copies=DRAWS) for _ in range(2)]))


def _share(chance: Random, number: int, *, is_local: bool) -> Script:
    """Whether a call goes out in the local mode shows the price and the limits that the client finds for its model."""
    upstreams = UPSTREAMS[: chance.choice([0, 1, 1])]
    script = replace(_blank(number, "admit", policies.for_share(chance, upstreams)), upstreams=upstreams)
    fields: Json = {"cost": {"requests": 1, "input_tokens": 1000}, "cost_max": {}}
    fields |= {"upstreams": list(upstreams)} if upstreams else {}
    calls = [_plain(**fields)]
    for index, model in enumerate(chance.sample(policies.MODELS, len(policies.MODELS))):
        call = _plain(model, deadline_ms=LATER_DEADLINE_MS if index else LOCAL_DEADLINE_MS, **fields)
        calls.append(replace(call, phase="outage"))
    return replace(script, calls=tuple(calls))


def _faults(chance: Random) -> tuple[Fault, ...]:
    """At most one leaves the client without an answer, which lengthens the timeouts of all calls in the process."""
    faults = [*LINK_FAULTS[:2], chance.choice(LINK_FAULTS[2:])]
    return tuple(chance.sample(faults, chance.choice([0, 0, 0, 0, 1, 2])))


def _affinity(chance: Random) -> str:
    return f"conversation {chance.randrange(1000)}" + chance.choice(["", "é", " and more" * 40])


def _call(chance: Random, script: Script, *, fails: bool) -> Call:
    call: Json = {"tenant": chance.choice(TENANTS), "priority": chance.choice(["batch", "interactive"])}
    call["deadline_ms"] = DEADLINE_MS
    if script.way == "admit":
        return Call(command=_own_scope(chance, script, call, fails=fails))
    model, body, served = shapes.exchange(chance, script.path, fails=fails)
    if script.way == "route":
        call |= _cost(chance) | {"labels": {"model": model}, "upstreams": list(script.upstreams)}
    failures = [shapes.failure(chance, script.way, served) for _ in range(chance.randint(1, 3) if fails else 0)]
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
        call["affinity"] = _affinity(chance)
    else:
        call["labels"]["provider"] = script.profile
    command: Json = {
        "call": call,
        "end": chance.choice(["throw", "not_sent", "connection_failed"]) if fails else "settle",
    }
    if command["end"] == "throw" and chance.random() < 0.7:
        command["webhook"] = chance.choice(["hooks/done", "responses", "v2/orders"])
    used = {"tokens": 700, "input_tokens": 500, "output_tokens": 200}
    return command | chance.choice([{}, {"actual": used}, {"actual": {"output_tokens": 50}}])
