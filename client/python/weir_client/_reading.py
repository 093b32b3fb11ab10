"""Carries a provider's usage object from `usage_of` and `priced_usage_of` to the cluster, which prices it.

Those results are plain dictionaries of plain numbers, which programs store or pass on with `**`. That keeps nothing but
the objects that are the keys and values. So each result gets key objects of its own, and a table knows them by their
identity. Equal numbers would not do: two answers can have the same ones and differ in their cache reads or their tier.
A subclass of `str` could carry the reading, but serializers such as orjson and `yaml.safe_dump` would refuse it.
"""

import numbers
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any

from . import _native
from ._common import USAGE_DEPTH_MAX
from ._limits import SWEEP_KEYS_MIN, USAGE_ITEMS_MAX
from ._use import warn

# What holds the counts in an answer: as most providers name it, in Gemini's JSON, and in its SDK and LangChain,
# and as Mistral's OCR, Cohere and Bedrock's InvokeModel do.
USAGE = ("usage", "usageMetadata", "usage_metadata", "usage_info", "meta", "amazon-bedrock-invocationMetrics")


@dataclass(frozen=True, slots=True)
class Reading:
    """What an answer says of its bill."""

    body: bytes
    """Documents of JSON for the scanner of the transports. Later ones replace the numbers of earlier ones."""
    is_whole: bool
    """False for a stream that has broken off."""

    def response(self) -> _native.Response:
        response = _native.Response(200, [], 0.0)
        response.feed(self.body)
        return response


@dataclass(frozen=True, slots=True)
class _Origin:
    """Where one item of a result comes from."""

    key: str
    """Held so that no other object can get its `id`."""
    units: int
    reading: Reading | None


def _copy_of(name: str) -> str:
    return name.encode().decode()


# By the `id` of the key. Each access is one operation on the dictionary, so threads and forks need no lock.
_origins: dict[int, _Origin] = {}
_sweep_at = SWEEP_KEYS_MIN


def _sweep() -> None:
    """Forgets the keys that the program has dropped. A `str` has no weak references, so its holders are counted."""
    global _sweep_at
    unused = _Origin(_copy_of("unused"), 0, None)
    for identity, origin in _origins.copy().items():
        if sys.getrefcount(origin.key) <= sys.getrefcount(unused.key):
            _origins.pop(identity, None)
    _sweep_at = max(SWEEP_KEYS_MIN, 2 * len(_origins))


def carrying(used: dict[str, int], reading: Reading | None) -> dict[str, int]:
    """The same units, in which `split` finds the reading for as long as the program has them."""
    if reading is None:
        return used
    if len(_origins) >= _sweep_at:
        _sweep()
    carried = {_copy_of(name): units for name, units in used.items()}
    for key, units in carried.items():
        _origins[id(key)] = _Origin(key, units, reading)
    return carried


def is_read(actual: object) -> bool:
    """True if any of the units were read from an answer."""
    return bool(_origins) and isinstance(actual, dict) and not _origins.keys().isdisjoint(map(id, actual))


def split(target: str, actual: Any) -> tuple[Reading | None, Any]:
    """The one answer that the units were read from, and those that it does not account for."""
    if not is_read(actual):
        return None, actual
    read = {name: _origins[id(name)] for name in actual if id(name) in _origins}
    reading = next(iter(read.values())).reading
    # A dictionary keeps its first keys when it is updated with the numbers of another answer.
    if any(actual[name] is not it.units or it.reading != reading for name, it in read.items()):
        warn(target, "the numbers of a usage were changed, so only they count, without its tier and other details")
        return None, actual
    return reading, {name: units for name, units in actual.items() if name not in read}


def as_sent(usage: object) -> object:
    """A usage object as its provider has sent it, from the form that an SDK or LangChain has given it."""
    plain = _plain(usage, USAGE_DEPTH_MAX)
    if not isinstance(plain, dict):
        return None
    if "total_token_count" in plain or "prompt_token_count" in plain:
        return _in_camel_case(plain)
    if isinstance(details := plain.get("input_token_details"), dict) and "input_tokens_details" not in plain:
        cached = {"cached_tokens": details.get("cache_read"), "cache_write_tokens": details.get("cache_creation")}
        if any(cached.values()):
            plain["input_tokens_details"] = cached
    return plain


def _plain(value: Any, depth: int) -> object:
    if isinstance(value, Enum):
        value = value.value
    if value is None or isinstance(value, bool | str):
        return value
    if isinstance(value, numbers.Real):
        return int(value) if isinstance(value, numbers.Integral) else float(value)
    if depth == 0:
        return None
    if isinstance(value, list | tuple):
        return [_plain(it, depth - 1) for it in value[:USAGE_ITEMS_MAX]]
    return {name: _plain(it, depth - 1) for name, it in _fields_of(value).items()}


def _fields_of(value: Any) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        # Pydantic keeps the fields that an SDK does not know apart.
        value = {**getattr(value, "__dict__", {}), **(getattr(value, "__pydantic_extra__", None) or {})}
    return {name: it for name, it in value.items() if isinstance(name, str) and name[:1] != "_" and it is not None}


def beside_usage(answer: object) -> dict[str, object]:
    """What an answer shows beside its usage, without its text. The scanner knows which of that may have a fee."""
    fields = _fields_of(answer)
    items, choices = (it if isinstance(it := fields.get(name), list) else [] for name in ("output", "candidates"))
    grounds = (it for choice in choices for name, it in _fields_of(choice).items() if name.startswith("grounding"))
    return _outline(answer, 1) | {
        "type": None,
        "output": [_outline(it, 1) for it in items],
        "candidates": [{"groundingMetadata": _in_camel_case(_plain(it, USAGE_DEPTH_MAX))} for it in grounds],
        "tool_usage": _plain(fields.get("tool_usage"), USAGE_DEPTH_MAX),
    }


def _outline(value: object, depth: int) -> dict[str, object]:
    """Leaves out a program's own `error`, and the copies of the usage that LangChain keeps."""
    fields = _fields_of(value) if depth >= 0 else {}
    objects = (name for name, it in fields.items() if isinstance(it, Mapping) or hasattr(it, "__dict__"))
    inner = {it: _outline(fields[it], depth - 1) for it in objects if it not in (*USAGE, "token_usage", "error")}
    return inner | {name: it for name in ("type", "latency") if isinstance(it := fields.get(name), str)}


def _in_camel_case(value: object) -> object:
    if isinstance(value, list):
        return [_in_camel_case(it) for it in value]
    if isinstance(value, dict):
        return {re.sub("_([a-z])", lambda it: it[1].upper(), name): _in_camel_case(it) for name, it in value.items()}
    return value
