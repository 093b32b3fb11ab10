"""Reads the tokens that a call used from a provider's answer."""

import numbers
from collections.abc import Mapping
from contextlib import suppress
from functools import reduce

# What holds the counts in an answer: as most providers name it, in Gemini's JSON, and in its SDK and LangChain.
_USAGE = ("usage", "usageMetadata", "usage_metadata")
# What holds the answer in an event of a stream: a server-sent event, OpenAI's Responses, Anthropic, Bedrock.
_ENVELOPES = ("data", "response", "message", "metadata")
# Each count, and what providers call it.
_COUNTS = {
    # These two differ only where Anthropic's or Bedrock's cache counts are given: `prompt` includes them.
    "input": ("input_tokens", "inputTokens"),
    "prompt": ("prompt_tokens", "promptTokenCount", "prompt_token_count"),
    "cache_write": ("cache_creation_input_tokens", "cacheWriteInputTokens", "cacheWriteInputTokenCount"),
    "cache_read": ("cache_read_input_tokens", "cacheReadInputTokens", "cacheReadInputTokenCount"),
    "output": ("output_tokens", "completion_tokens", "outputTokens", "candidatesTokenCount", "candidates_token_count"),
    # Gemini alone leaves these two out of its counts of input and output.
    "tool_input": ("toolUsePromptTokenCount", "tool_use_prompt_token_count"),
    "thoughts": ("thoughtsTokenCount", "thoughts_token_count"),
    "total": ("total_tokens", "totalTokens", "totalTokenCount", "total_token_count", "tokens"),
    # The other providers give their cache counts as parts of the input. A dot leads into a nested object.
    "read_part": (
        "prompt_tokens_details.cached_tokens",
        "input_tokens_details.cached_tokens",
        "input_token_details.cache_read",
        "cachedContentTokenCount",
        "cached_content_token_count",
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

    Args:
        result: An answer of these providers or of an API modelled on one of them, as a mapping or as an object of
            their SDKs; or the list of the events of one stream.

    Returns:
        Only what was found, so that other dimensions keep their estimate. It never raises.
    """
    return _limited(_counts_of_stream(result))


def priced_usage_of(result: object) -> dict[str, int]:
    """Reads `input`, `output`, `cache_read` and `cache_write` from a provider's answer, as its bill counts them.

    These are the dimensions of `weir ctl prices import`. Each token is in exactly one of them, so the policy needs a
    price for each kind that occurs. Reasoning counts as output.

    Args:
        result: As for `usage_of`.

    Returns:
        Only what was found, so that other dimensions keep their estimate. It never raises.
    """
    counts = _counts_of_stream(result)
    limited = _limited(counts)
    used = {"output": limited["output_tokens"]} if "output_tokens" in limited else {}
    if (input := limited.get("input_tokens")) is None:
        return used
    written, read = counts.get("cache_write", 0), counts.get("cache_read", 0)
    if not (written or read):
        if "output" in used:
            # Some APIs count reasoning only in the total.
            used["output"] = max(used["output"], limited["tokens"] - input)
        read = min(counts.get("read_part", 0), input)
        input -= read
        written = min(counts.get("written_part", 0), input)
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
        if written or read:
            # Gateways such as LiteLLM put Anthropic's counts beside a `prompt_tokens` that includes them.
            included = "prompt" in counts and input >= read
            input, total = max(input - read, written) if included else input + written, None
        if total is None and output is not None:
            total = input + output
    used = {"tokens": total, "input_tokens": input, "output_tokens": output}
    return {dimension: units for dimension, units in used.items() if units is not None}


def _counts_of_stream(result: object) -> dict[str, int]:
    """Counts are running totals, so later ones replace earlier ones."""
    counts: dict[str, int] = {}
    ids = set()
    for event in result if isinstance(result, list | tuple) else [result]:
        answer = event
        for envelope in _ENVELOPES:
            if not _counts(answer) and (inner := _member(answer, envelope)) is not None:
                event, answer = answer, inner
        found = _counts(answer)
        if isinstance(kind := _member(event, "type"), str) and kind == "message_start":
            # A placeholder. If the stream breaks off, the output is unknown.
            found.pop("output", None)
        if found and isinstance(id := _member(answer, "id"), str) and id:
            ids.add(id)
        counts |= found
    # Of several answers, as in a conversation, it is unknown which this call paid for.
    return counts if len(ids) <= 1 else {}


def _counts(answer: object) -> dict[str, int]:
    usages = [usage for name in _USAGE if (usage := _member(answer, name)) is not None]
    counts: dict[str, int] = {}
    for usage in usages:
        for count, names in _COUNTS.items():
            for name in names:
                if (units := _units(reduce(_member, name.split("."), usage))) is not None:
                    counts.setdefault(count, units)
    return counts


def _units(value: object) -> int | None:
    """Floats are accepted because some formats, such as protobuf's `Struct`, have no other numbers."""
    if isinstance(value, numbers.Real) and not isinstance(value, bool):
        with suppress(ValueError, OverflowError):
            return units if (units := int(value)) >= 0 and units == value else None  # type: ignore[call-overload]
    return None


def _member(value: object, name: str) -> object:
    # A property may raise anything, as that of a stream that was not read does.
    with suppress(Exception):
        return value.get(name) if isinstance(value, Mapping) else getattr(value, name, None)
    return None
