"""Replaces examples/chat.py in the engines' tests. A prompt is a target and what is to happen to the call."""

import os
from pathlib import Path
from typing import Any

from weir_client import Call, Outcome, Throttled, sync

SEEDS = os.environ["WEIR_SERVER"].split(",")
HERE = Path(__file__).parent


def is_first(case: str) -> bool:
    first = not (HERE / case).exists()
    (HERE / case).touch()
    return first


def describe(prompt: str) -> Call:
    target, case = prompt.split()
    if case == "held" and is_first(case):
        # From here, so that it does not matter how long the engine takes to start the task.
        with sync.Client(SEEDS) as client, client.admit(target, priority="batch", cost={"requests": 1}) as grant:
            grant.release(Outcome("throttled", float(os.environ.get("HELD_FOR", 6))))
    return Call(target, priority="batch", cost={"tokens": 5000 if case == "huge" else 100})


def complete(prompt: str) -> dict[str, Any]:
    _, case = prompt.split()
    with (HERE / "calls").open("a") as calls:
        print(case, file=calls)
    if case == "429" and is_first(case):
        raise Throttled(0.1)
    return {"text": case} if case == "unmeasured" else {"text": case, "tokens": 7}


def used(response: dict[str, Any]) -> dict[str, int]:
    return {"tokens": response["tokens"]}
