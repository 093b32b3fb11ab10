"""Replaces examples/chat.py in the engines' tests. A prompt is a target and what is to happen to the call."""

import importlib
import os
import uuid
from pathlib import Path
from typing import Any

from weir_client import Call, Client, Outcome, Throttled, granted_upstream, sync

SEEDS = os.environ["WEIR_SERVER"].split(",")
HERE = Path(__file__).parent
# Seconds for which the target closes just before the first ask.
HOLDS = {"brief": 0.9, "revoked": 300, "stamped": 300, "expired": 300}


def is_first(case: str) -> bool:
    first = not (HERE / case).exists()
    (HERE / case).touch()
    return first


def note_tickets(client: Any) -> None:
    """Notes in a file that a ticket has come back through the engine."""
    try_admit = client.try_admit

    def noting(self: object, call: Call, ticket: object = None, **options: object) -> object:
        if ticket is not None and call.labels == {"case": "held"}:
            (HERE / "ticket").touch()
        return try_admit(self, call, ticket, **options)

    client.try_admit = noting


note_tickets(Client)
note_tickets(sync.Client)


def describe(prompt: str) -> Call:
    target, case = prompt.split()
    if case == "plain":
        return Call(target, tenant=uuid.UUID(int=7), cost={"tokens": importlib.import_module("numpy").int64(100)})
    if case == "routed":
        return Call(target, cost={"requests": 1}, upstreams=["east", "west"], avoid=["east"])
    if case == "large":
        return Call(target, cost={"requests": 1}, upstreams=["east", "west"])
    if case == "held":
        if is_first(case):
            with sync.Client(SEEDS) as client, client.admit(target, cost={"turns": 1}, labels={"case": case}):
                pass
        return Call(target, cost={"turns": 1, "tokens": 100}, labels={"case": case})
    if case in HOLDS and is_first(case):
        # From here, so that it does not matter how long the engine takes to start the task.
        with sync.Client(SEEDS) as client, client.admit(target, priority="batch", cost={"requests": 1}) as grant:
            grant.release(Outcome("throttled", HOLDS[case]))
    return Call(target, priority="batch", cost={"tokens": 5000 if case == "huge" else 100})


def complete(prompt: str) -> dict[str, Any]:
    _, case = prompt.split()
    if case == "large":
        with (HERE / "upstreams").open("a") as upstreams:
            print(granted_upstream(), file=upstreams)
        refused_by_sdk(case)
    with (HERE / "calls").open("a") as calls:
        print(case, file=calls)
    if case == "routed":
        return {"text": granted_upstream(), "tokens": 7}
    if case == "429" and is_first(case):
        raise Throttled(0.1)
    if case == "broke" or (case in ("openai", "anthropic") and is_first(case)):
        refused_by_sdk(case)
    return {"text": case} if case == "unmeasured" else {"text": case, "tokens": 7}


def refused_by_sdk(case: str) -> None:
    """Raises the SDK's own error for the 429 of the test's provider."""
    sdk = importlib.import_module("anthropic" if case == "anthropic" else "openai")
    options = {"base_url": os.environ["PROVIDER"], "api_key": "unused", "max_retries": 0}
    api = sdk.Anthropic(**options).messages if case == "anthropic" else sdk.OpenAI(**options).chat.completions
    api.create(model="any", max_tokens=1, messages=[{"role": "user", "content": case}])


def used(response: dict[str, Any]) -> dict[str, int]:
    return {"tokens": response["tokens"]}
