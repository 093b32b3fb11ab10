"""The differences that are by design. Each rule exempts some facts of some implementations, and says why."""

import re
from collections.abc import Callable
from typing import NamedTuple

from runner.provider import Response

from .script import Call, Facts, Round, Script

DELEGATE, GATEWAY = "delegate", "gateway"
GATEWAY_PATHS = ("/v1/chat/completions", "/v1/responses", "/v1/messages", "/v1beta/models/seer:generateContent")
ON_RUST = ("rust", "python", GATEWAY)


def plays(name: str, played: Round, script: Script) -> bool:
    """Whether an implementation can play a script at all."""
    if name == DELEGATE and script.calls[0].in_outage:
        # A node is never new to a target.
        return False
    if name == DELEGATE:
        # A node never sends a call, and has no local share. Its caller never leaves, and it is never restored.
        # Nor does it show another node a caller's credential.
        is_plain = not script.is_restored and not any(it.leaves or it.denial for it in script.calls)
        return script.way == "admit" and played.mode != "local" and is_plain
    if name == "typescript":
        # It denies an unchecked credential only once its probes fail too, which a planted refusal spares.
        return all(it.denial != "unchecked" for it in script.calls)
    if name == GATEWAY:
        # A gateway sends each call itself, and goes on waiting for a silent provider when its caller has left.
        replies = [reply for it in script.calls for reply in it.replies]
        is_answered = all(it and it.end != "stalled" for it in replies)
        return script.way != "admit" and script.path in GATEWAY_PATHS and is_answered
    return True


class Case(NamedTuple):
    script: Script
    calls: dict[int, Call]
    """By their numbers: the call that a fact is about, or all calls for a fact of the books."""
    facts: Facts
    """All facts of the implementation that is to be exempted."""

    def has_reply(self, test: Callable[[Response | None], bool]) -> bool:
        return any(test(reply) for call in self.calls.values() for reply in call.replies)


class Rule(NamedTuple):
    name: str
    reason: str
    implementations: tuple[str, ...] | None
    """None stands for all."""
    paths: str
    """A pattern for the start of a fact's path, without its `call N/`."""
    when: Callable[[Case], bool] = lambda _: True


def _may_fail(call: Call) -> bool:
    return bool(call.replies[1:]) or "event: error" in str(call.replies) or call.command.get("end") == "throw"


def _settles_without_its_use(call: Call) -> bool:
    return call.command.get("end") == "settle" and "tokens" not in call.command.get("actual", {})


def _has_passed_on_no_usage(case: Case) -> bool:
    responses = [it.removesuffix("status") for it in case.facts if it.endswith("/response/status")]
    return any(
        f"{response}partial" in case.facts or not any(it.startswith(f"{response}usage/") for it in case.facts)
        for response in responses
    )


def _has_webhook(case: Case) -> bool:
    return any("webhook" in it.command for it in case.calls.values())


def _is_retried_by_gateway(case: Case) -> bool:
    """A transport and a gateway both repeat a throttled call at the same provider, and nothing else in common."""
    failures = [reply for call in case.calls.values() for reply in call.replies[:-1]]
    is_alike = case.script.way == "fetch" and all(it and it.status == 429 and it.headers for it in failures)
    return bool(case.script.dead or (failures and not is_alike) or case.has_reply(lambda it: "event: error" in str(it)))


def _may_not_be_told(script: Script) -> bool:
    return "only = { provider" in script.policy and 'name = "told"' not in script.policy


def _is_invalid_in_outage(case: Case) -> bool:
    return any(it.in_outage and case.facts.get(f"call {n}/told/error") == "invalid" for n, it in case.calls.items())


RULES = (
    Rule(
        "billed_by_time",
        "A call that fails or has no whole usage is billed for the output of its time, which no two runs share.",
        None,
        r"books/(used/tokens|ledger/.*/estimated_pico_usd)",
        lambda it: any(map(_may_fail, it.calls.values())) or _has_passed_on_no_usage(it),
    ),
    Rule(
        "billed_by_the_mean",
        "An ungated call without usage is billed by the calls that were booked before it, and reports have no order.",
        None,
        r"books/(used/tokens|ledger/.*/estimated_pico_usd)",
        lambda it: any(call.in_outage and _settles_without_its_use(call) for call in it.calls.values()),
    ),
    Rule(
        "unsent_calls_in_an_outage",
        "Such a report only refunds a grant whose answer was lost. Rust's core knows whether it has asked at all.",
        ON_RUST,
        "unsent report",
    ),
    Rule(
        "outcome_beside_a_missing_response",
        "Rust's core also calls it `failed`, which is what a node concludes from a response without a status.",
        ON_RUST,
        r"(release|report) \d/outcome",
        lambda it: it.has_reply(lambda reply: not reply or reply.end == "hang_up"),
    ),
    Rule(
        "refusals_are_errors_in_rust",
        "Rust's middleware makes a response only for a 402, since no SDK stands between it and its caller.",
        ("rust",),
        "told/refusal_status",
    ),
    Rule(
        "refusals_are_responses",
        "A response tells by its status and its reason what a client's error tells in fields.",
        None,
        "told/(limit|spent|refuse_with|credit|restored)",
        lambda it: it.script.way == "fetch",
    ),
    Rule(
        "gateway_refuses_by_a_response",
        "It does so for a routed call too, where a client's loop gets an error.",
        (GATEWAY,),
        "told/(refusal_status|limit|spent|refuse_with|credit|restored)",
        lambda it: it.script.way == "route",
    ),
    Rule(
        "drivers_tell_of_leaving_a_body",
        "A driver that is interrupted in a body says so, or answers without the body, as its language suggests.",
        None,
        "told",
        lambda it: it.has_reply(lambda reply: bool(reply and reply.end == "stalled")),
    ),
    Rule(
        "scopes_without_errors",
        "A dropped guard and a plain release learn nothing of the caller's error, so their drivers call no webhook.",
        ("rust", DELEGATE),
        "told",
        _has_webhook,
    ),
    Rule(
        "delegate_is_no_client",
        "A node hands its callers' operations to the leader in the stored format, so only their effects are compared.",
        (DELEGATE,),
        "ask|release|report|unsent report|early",
    ),
    Rule(
        "delegate_has_become_the_leader",
        "Its callers' releases then pass no proxy, so none is refused as malformed, and their use is booked.",
        (DELEGATE,),
        "books",
        lambda it: any(f"call {number}/release escapes its refusal" in it.facts for number in it.calls),
    ),
    Rule(
        "delegate_has_the_policy",
        "A node's replica tells it even in an outage that a call has no price or no upstream. A client cannot be sure.",
        (DELEGATE,),
        "told|request|books",
        _is_invalid_in_outage,
    ),
    Rule(
        "delegate_sees_spent_upstreams",
        "A node's replica shows that our own limit for an upstream has no room. A client knows only what it was told.",
        (DELEGATE,),
        "told|request|books",
        lambda it: _may_not_be_told(it.script) and any(call.in_outage for call in it.calls.values()),
    ),
    Rule(
        "delegate_ends_a_long_poll",
        "In the closed mode, 503 may end a long poll before the outage has begun, and before a spent limit counts.",
        (DELEGATE,),
        "told/(error|limit|spent|refuse_with|credit)",
        lambda it: any(it.facts.get(f"call {number}/told/error") == "unavailable" for number in it.calls),
    ),
    Rule(
        "gateway_has_the_policy",
        "A gateway lists only the upstreams that serve a call's model. A client leaves that to the cluster.",
        (GATEWAY,),
        r"ask \d/upstreams",
        lambda it: "models" in it.script.policy,
    ),
    Rule(
        "gateway_retries_more",
        "A gateway holds answers back, and repeats what a client hands to its caller. Only its first try counts.",
        (GATEWAY,),
        "told|books|release|report|(ask|request) [2-9]",
        _is_retried_by_gateway,
    ),
    Rule(
        "gateway_estimates_routed_calls",
        "A gateway estimates every call from its body, while the caller of a client's loop names the cost.",
        (GATEWAY,),
        r"(ask|report|early) \d/cost|books/(used/tokens|ledger/.*/estimated_pico_usd)",
        lambda it: it.script.way == "route",
    ),
    Rule(
        "gateway_knows_who_caches",
        "A gateway lowers no estimate for cache markers that mean nothing to the model, since any caller can set them.",
        (GATEWAY,),
        r"(ask|report|early) \d/cost/|books/(used/tokens|ledger/.*/estimated_pico_usd)",
        lambda it: (
            it.script.profile == "openai" and any("cache_control" in call.command["body"] for call in it.calls.values())
        ),
    ),
    Rule(
        "bare_release_is_not_repeated",
        "If a refused release has nothing to leave out, Rust's core expects the same refusal, and gives it up.",
        ("rust", "python"),
        "release|books",
        lambda it: any(
            "MALFORMED" in call.release_faults and "end" in call.command and "actual" not in call.command
            for call in it.script.calls
        ),
    ),
    Rule(
        "python_reads_any_failed_connection",
        "A socket, urllib and aiohttp name no URL, so as released it refunds any scope that such an error leaves.",
        ("python",),
        "release|report|books/(used|ledger)",
        _has_webhook,
    ),
    Rule(
        "python_has_refunded_earlier",
        "Such a refund leaves more of a limit for the calls that follow.",
        ("python",),
        "told/remaining",
        lambda it: any("webhook" in call.command for call in it.script.calls[: max(it.calls) - 1]),
    ),
    Rule(
        "any_network_error_is_a_missing_answer",
        "Plain fetch names no URL, and a provider's may be unknown. So as released they tell the upstream's breaker.",
        ("typescript", "go"),
        r"(release|report) \d/(outcome|response/(status|partial))",
        lambda it: bool(it.script.upstreams) and _has_webhook(it),
    ),
    Rule(
        "late_grants_in_a_crowd",
        "Whether a grant comes too late, so that its call asks again, depends on the machine. What follows must not.",
        None,
        "asking/a_crowd_asks_again",
    ),
)

COURSE_RULES = (
    Rule(
        "rust_stays_usable",
        "Rust's `shutdown` ends one clone of a client, and Python only flushes. Both leave the client working.",
        ON_RUST,
        "closed/(told|leaves_requests_open|goes_on_sending)",
    ),
)


def is_exempt_in_course(name: str, path: str) -> bool:
    fact = path.partition("/")[2]
    return any(name in (it.implementations or [name]) and re.match(it.paths, fact) for it in COURSE_RULES)


def is_exempt(script: Script, facts: dict[str, Facts], name: str, path: str) -> bool:
    calls = dict(enumerate(script.calls, 1))
    if found := re.match(r"call (\d+)/(.*)", path):
        calls, path = {int(found[1]): calls[int(found[1])]}, found[2]
    rules = (it for it in RULES if name in (it.implementations or [name]) and re.match(it.paths, path))
    return any(it.when(Case(script, calls, facts[name])) for it in rules)
