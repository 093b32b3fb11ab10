"""Prints the fields of an SDK's requests, each as the keys that lead to it: fields.py SDK"""

import importlib
import json
import sys
from collections.abc import Iterator
from typing import Any, get_args

from typing_extensions import TypeAliasType, get_type_hints, is_typeddict

Keys = tuple[str, ...]
MODULES = {
    "openai": """responses.response_create_params responses.response_compact_params responses.input_token_count_params
        chat.completion_create_params completion_create_params embedding_create_params image_generate_params
        image_edit_params audio.speech_create_params audio.transcription_create_params moderation_create_params
        conversations.conversation_create_params file_create_params""",
    "anthropic": "beta.message_create_params beta.message_count_tokens_params",
}


def of_type(kind: Any, keys: Keys, around: frozenset[Any], seen: set[Any]) -> Iterator[Keys]:
    """A type is walked once below each pair of keys, since nothing further away decides what a field means."""
    if isinstance(kind, TypeAliasType) and kind not in around:
        yield from of_type(kind.__value__, keys, around | {kind}, seen)
    elif not is_typeddict(kind):
        for inner in get_args(kind):
            yield from of_type(inner, keys, around, seen)
    elif kind not in around and (kind, keys[-2:]) not in seen:
        seen.add((kind, keys[-2:]))
        for name, inner in get_type_hints(kind).items():
            yield (*keys, name)
            yield from of_type(inner, (*keys, name), around | {kind}, seen)


def of_shape(shape: Any, keys: Keys) -> Iterator[Keys]:
    if shape.type_name == "list":
        yield from of_shape(shape.member, keys)
    elif shape.type_name == "structure":
        for name, member in shape.members.items():
            if "location" not in member.serialization:
                yield (*keys, name)
                yield from of_shape(member, (*keys, name))


def fields(sdk: str) -> Iterator[Keys]:
    kinds: list[Any] = []
    if sdk == "boto3":
        model = importlib.import_module("botocore.session").get_session().get_service_model("bedrock-runtime")
        yield from of_shape(model.operation_model("Converse").input_shape, ())
    elif sdk == "google":
        types = importlib.import_module("google.genai.types")
        yield from of_type(types.ContentDict, ("contents",), frozenset(), set())
        interactions = importlib.import_module("google.genai._gaos.types.interactions")
        kinds = [types.GenerateContentConfigDict, interactions.CreateModelInteractionParam]
    else:
        modules = [importlib.import_module(f"{sdk}.types.{it}") for it in MODULES[sdk].split()]
        kinds = [kind for it in modules for name, kind in vars(it).items() if "Params" in name]
    for kind in kinds:
        yield from of_type(kind, (), frozenset(), set())


if __name__ == "__main__":
    print(json.dumps(sorted(set(fields(sys.argv[1])))))
