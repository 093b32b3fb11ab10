"""What the engines' examples share: the target of `weir dev`, and a stand-in for its provider."""

import os
from typing import Any

from weir_client import Call

SEEDS = os.environ.get("WEIR_SERVER", "127.0.0.1:7400").split(",")


def describe(prompt: str) -> Call:
    return Call("demo/chat", priority="batch", cost={"requests": 1, "tokens": len(prompt) + 100})


def complete(prompt: str) -> dict[str, Any]:
    return {"text": prompt.upper(), "tokens": 2 * len(prompt)}


def used(response: dict[str, Any]) -> dict[str, int]:
    return {"tokens": response["tokens"]}
