"""Finds the usage in a provider's answer.

A grant passes the usage object itself on (see `_reading`). The numbers here are for the program and for older clusters.
"""

import json
import numbers
from collections.abc import Mapping
from contextlib import suppress
from functools import reduce

from ._reading import USAGE, Reading, as_sent, beside_usage, carrying

# What holds the answer in an event of a stream: a server-sent event, OpenAI's Responses, Anthropic, Bedrock.
_ENVELOPES = ("data", "response", "message", "metadata")
# Each count, and what providers call it.
_COUNTS = {
    # These two differ only where Anthropic's or Bedrock's cache counts are given: `prompt` includes them.
    "input": ("billed_units.input_tokens", "input_tokens", "inputTokens", "inputTokenCount", "total_input_tokens"),
    "prompt": ("prompt_tokens", "promptTokenCount", "prompt_token_count"),
    "cache_write": ("cache_creation_input_tokens", "cacheWriteInputTokens", "cacheWriteInputTokenCount"),
    "cache_read": ("cache_read_input_tokens", "cacheReadInputTokens", "cacheReadInputTokenCount"),
    "output": (
        "billed_units.output_tokens",
        "output_tokens",
        "completion_tokens",
        "outputTokens",
        "outputTokenCount",
        "total_output_tokens",
        "candidatesTokenCount",
        "candidates_token_count",
    ),
    # Gemini alone leaves these two out of its counts of input and output.
    "tool_input": ("toolUsePromptTokenCount", "tool_use_prompt_token_count"),
    "thoughts": ("thoughtsTokenCount", "thoughts_token_count", "total_thought_tokens"),
    "seconds": ("seconds",),
    "pages": ("pages_processed",),
    "total": ("total_tokens", "totalTokens", "totalTokenCount", "total_token_count", "tokens"),
    # The other providers give their cache counts as parts of the input. A dot leads into a nested object.
    "read_part": (
        "prompt_tokens_details.cached_tokens",
        "input_tokens_details.cached_tokens",
        "input_token_details.cache_read",
        "cachedContentTokenCount",
        "cached_content_token_count",
        "total_cached_tokens",
    ),
    "written_part": (
        "prompt_tokens_details.cache_write_tokens",
        "input_tokens_details.cache_write_tokens",
        "input_token_details.cache_creation",
    ),
}


def usage_of(result: object) -> dict[str, int]:
    """Reads `tokens`, `input_tokens` and `output_tokens` from a provider's answer, as its rate limits count them.

    Tokens written to a prompt cache count as input, and reasoning as output. Tokens read from a cache are left out for
    Anthropic and Bedrock, which exempt them, and stay in for OpenAI and Gemini, which do not.

    A grant that is settled with the result passes the answer's whole usage, model and service tier to the cluster,
    which prices them as it prices a transport's response.

    Args:
        result: An answer of these providers or of an API modelled on one of them, as a mapping or as an object of
            their SDKs; or the list of the events of one stream.

    Returns:
        Only what was found, so that other dimensions keep their estimate. It never raises.
    """
    counts, reading = _read(result)
    used = _limited(counts) or _other_units(counts)
    # The cluster's `tokens` would include the cache reads.
    is_own = counts.get("cache_read") and not _is_as_at_openai(counts) and "tokens" in used
    own = {"tokens": used.pop("tokens")} if is_own else {}
    return own | carrying(used, reading)


def priced_usage_of(result: object) -> dict[str, int]:
    """Reads `input`, `output`, `cache_read` and `cache_write` from a provider's answer, as its bill counts them.

    Each token is in exactly one of them, and reasoning counts as output. As with `usage_of`, a grant passes the whole
    usage on, so the result serves for every target, whatever its dimensions and prices are.

    Args:
        result: As for `usage_of`.

    Returns:
        Only what was found, so that other dimensions keep their estimate. It never raises.
    """
    counts, reading = _read(result)
    total = {"tokens": counts["total"]} if "total" in counts else {}
    return carrying(_priced(counts) or total or _other_units(counts), reading)


def _other_units(counts: Mapping[str, int]) -> dict[str, int]:
    return {name: counts[name] for name in ("seconds", "pages") if name in counts}


def _is_as_at_openai(counts: Mapping[str, int]) -> bool:
    """True if the cache reads are given as a part of the prompt, whether or not Anthropic's counts stand beside it."""
    return "prompt" in counts and counts.get("read_part", 0) > 0


def _priced(counts: Mapping[str, int]) -> dict[str, int]:
    limited = _limited(counts)
    used = {"output": limited["output_tokens"]} if "output_tokens" in limited else {}
    if (input := limited.get("input_tokens")) is None:
        return used
    written, read = counts.get("cache_write", 0), counts.get("cache_read", 0)
    if _is_as_at_openai(counts) or not (written or read):
        if "output" in used:
            # Some APIs count reasoning only in the total.
            used["output"] = max(used["output"], limited["tokens"] - input)
        read = min(counts.get("read_part", 0), input)
        input -= read
        written = min(counts.get("written_part", written), input)
    return used | {"input": input - written, "cache_read": read, "cache_write": written}


def _limited(counts: Mapping[str, int]) -> dict[str, int]:
    """The tokens that rate limits count."""
    input, output, total = counts.get("prompt", counts.get("input")), counts.get("output"), counts.get("total")
    written, read = counts.get("cache_write", 0), counts.get("cache_read", 0)
    if "thoughts" in counts:
        output = (output or 0) + counts["thoughts"]
    if input is not None:
        input += counts.get("tool_input", 0)
        if output is None and total is not None and total >= input and not (written or read):
            # As for embeddings.
            output = total - input
        if (written or read) and not _is_as_at_openai(counts):
            # Gateways such as LiteLLM put Anthropic's counts beside a `prompt_tokens` that includes them.
            included = "prompt" in counts and input >= read
            input, total = max(input - read, written) if included else input + written, None
        if total is None and output is not None:
            total = input + output
    used = {"tokens": total, "input_tokens": input, "output_tokens": output}
    return {dimension: units for dimension, units in used.items() if units is not None}


def _read(result: object) -> tuple[dict[str, int], Reading | None]:
    """The counts, and what to pass on. Counts are running totals, so later ones replace earlier ones."""
    counts: dict[str, int] = {}
    answers: list[object] = []
    has_begun = False
    ids = set()
    for event in result if isinstance(result, list | tuple) else [result]:
        answer = event
        for envelope in _ENVELOPES:
            if not _counts(answer) and (inner := member(answer, envelope)) is not None:
                event, answer = answer, inner
        found = _counts(answer)
        if isinstance(kind := member(event, "type"), str) and kind == "message_start":
            # A placeholder. If the stream breaks off, the output is unknown.
            found.pop("output", None)
            has_begun = True
        if found:
            answers.append(answer)
        if found and isinstance(id := member(answer, "id"), str) and id:
            ids.add(id)
        counts |= found
    # Of several answers, as in a conversation, it is unknown which this call paid for.
    if len(ids) > 1:
        return {}, None
    # An SDK's object may raise anything.
    with suppress(Exception):
        return counts, _reading_of(answers, is_whole="output" in counts or not has_begun)
    return counts, None


def _reading_of(answers: list[object], *, is_whole: bool) -> Reading | None:
    """`None` if the counts are all zero, or if a copy of the usage lacks some: the cluster would not see those."""
    # The first event has the input, and the last ones have the rest. Any may tell of a search.
    beside, answers = [beside_usage(it) for it in answers], answers[:1] + answers[1:][-2:]
    usages = [usage for answer in answers for name in USAGE if _counts({name: (usage := member(answer, name))})]
    sent = tuple(map(as_sent, usages))
    counts = [_counts({"usage": it}) for it in sent]
    if counts != [_counts({"usage": it}) for it in usages]:
        return None
    # A bare `tokens` is a program's own count, which no provider sends.
    if not any(any(it.values()) for it in counts) or any(_units(member(it, "tokens")) is not None for it in sent):
        return None

    def last(*paths: str) -> str | None:
        found = (reduce(member, path.split("."), answer) for answer in reversed(answers) for path in paths)
        return next((it for it in found if isinstance(it, str)), None)

    model = last("model", "modelVersion", "model_version", "response_metadata.model_name")
    tier = last("service_tier", "serviceTier.type", "response_metadata.service_tier")
    documents = [*beside, *({"usage": it, "model": model, "service_tier": tier} for it in sent)]
    return Reading("".join(map(json.dumps, documents)).encode(), is_whole)


def _counts(answer: object) -> dict[str, int]:
    # Only Cohere's `meta` is usage. Any other result may have one, with numbers of its own.
    names_of_usage = (it for it in USAGE if it != "meta" or member(member(answer, it), "billed_units") is not None)
    usages = [usage for name in names_of_usage if (usage := member(answer, name)) is not None]
    counts: dict[str, int] = {}
    for usage in usages:
        for count, names in _COUNTS.items():
            for name in names:
                if (units := _units(reduce(member, name.split("."), usage))) is not None:
                    counts.setdefault(count, units)
    return counts


def _units(value: object) -> int | None:
    """Floats are accepted because some formats, such as protobuf's `Struct`, have no other numbers."""
    if isinstance(value, numbers.Real) and not isinstance(value, bool):
        with suppress(ValueError, OverflowError):
            return units if (units := int(value)) >= 0 and units == value else None  # type: ignore[call-overload]
    return None


def member(value: object, name: str) -> object:
    # A property may raise anything, as that of a stream that was not read does.
    with suppress(Exception):
        return value.get(name) if isinstance(value, Mapping) else getattr(value, name, None)
    return None
