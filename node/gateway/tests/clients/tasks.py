"""Does what the SDKs' own READMEs do, and prints all results as JSON: tasks.py SDK BASE_URL KEY

Each function imports its own SDK, because no environment has all of them.
"""

import json
import sys
from collections.abc import Iterator
from typing import Any

MODEL = "chat"
HELLO: Any = [{"role": "user", "content": "Hello"}]
SCHEMA: Any = {"type": "object", "properties": {"model": {"type": "string"}, "file_id": {"type": "string"}}}


def openai(url: str, key: str) -> Iterator[Any]:
    from openai import OpenAI

    client: Any = OpenAI(base_url=f"{url}/openai/v1", api_key=key, max_retries=0)
    file = client.files.create(file=("a.txt", b"text"), purpose="user_data")
    first = client.responses.create(model=MODEL, input="Hello", tools=[{"type": "code_interpreter", "container": {}}])
    yield from (file, first, client.files.retrieve(file.id), client.responses.retrieve(first.id))
    attached = [{"role": "user", "content": [{"type": "input_file", "file_id": file.id}]}]
    yield client.responses.create(model=MODEL, input=attached, previous_response_id=first.id)
    yield client.responses.create(model=MODEL, input=[*(it.to_dict() for it in first.output), *HELLO])
    yield from client.responses.create(model=MODEL, input="Hello", stream=True)
    yield client.responses.create(model=MODEL, input="Hello", store=False)
    yield client.responses.compact(model=MODEL, previous_response_id=first.id)
    yield client.responses.input_tokens.count(model=MODEL, input="Hello")
    yield client.containers.files.retrieve("cfile-1", container_id=first.output[1].container_id)
    conversation = client.conversations.create(items=HELLO)
    yield client.responses.create(model=MODEL, input="Hello", conversation=conversation.id)
    yield from client.conversations.items.list(conversation.id)
    tools = [{"type": "function", "function": {"name": "f", "parameters": SCHEMA}}]
    yield client.chat.completions.create(model=MODEL, messages=HELLO, tools=tools)
    yield client.embeddings.create(model=MODEL, input="Hello", encoding_format="float")
    yield client.images.generate(model=MODEL, prompt="A weir")
    yield client.moderations.create(input="Hello")
    yield client.audio.speech.create(model=MODEL, voice="alloy", input="Hello").text
    yield client.audio.transcriptions.create(model=MODEL, file=("a.wav", b"RIFF"))
    body = {"model": MODEL, "input": attached, "previous_response_id": first.id, "tools": tools}
    line = json.dumps({"custom_id": "a", "method": "POST", "url": "/v1/responses", "body": body})
    calls = client.files.create(file=("a.jsonl", f"{line}\n{line}\n".encode()), purpose="batch")
    batch = client.batches.create(input_file_id=calls.id, endpoint="/v1/responses", completion_window="24h")
    yield from (batch, client.files.content(client.batches.retrieve(batch.id).output_file_id).text)
    yield from (*client.models.list(), client.files.delete(file.id), client.responses.delete(first.id))


def anthropic(url: str, key: str) -> Iterator[Any]:
    from anthropic import Anthropic

    client: Any = Anthropic(base_url=f"{url}/anthropic", api_key=key, max_retries=0)
    call = {"model": MODEL, "max_tokens": 100, "messages": HELLO}
    yield from (client.messages.create(**call), client.messages.count_tokens(model=MODEL, messages=HELLO))
    yield from client.messages.create(**call, stream=True)
    batch = client.messages.batches.create(requests=[{"custom_id": "a", "params": call}])
    yield from (batch, *client.messages.batches.results(batch.id))
    file = client.beta.files.upload(file=("a.txt", b"text", "text/plain"))
    code = {"tools": [{"type": "code_execution_20250825", "name": "code_execution"}]}
    skills = {"skills": [{"type": "anthropic", "skill_id": "xlsx"}]}
    first = client.beta.messages.create(**call, **code, container=skills, extra_body={"thread": {"type": "create"}})
    yield from (first, client.beta.files.download(first.content[0].content.content[0].file_id).text())
    upload = {"role": "user", "content": [{"type": "container_upload", "file_id": file.id}]}
    call["messages"] = [*HELLO, {"role": "assistant", "content": first.content[1:]}, upload]
    more = {"thread": {"type": "continue", "previous_message_id": first.id}, "fallbacks": "default"}
    yield client.beta.messages.create(**call, **code, container=first.container.id, extra_body=more)


def google(url: str, key: str) -> Iterator[Any]:
    from google.genai import Client

    client = Client(api_key=key, http_options={"base_url": f"{url}/gemini"})
    first = client.interactions.create(model=MODEL, input="Hello", tools=[{"type": "google_search"}])
    yield from (first, client.interactions.get(first.id))
    yield client.interactions.create(model=MODEL, input="More", previous_interaction_id=first.id)
    yield client.interactions.create(model=MODEL, input="Hello", store=False, response_format=SCHEMA)
    yield from client.interactions.create(model=MODEL, input="Hello", stream=True)
    yield client.models.generate_content(model=MODEL, contents="Hello", config={"response_json_schema": SCHEMA}).text
    yield from (it.text for it in client.models.generate_content_stream(model=MODEL, contents="Hello"))
    yield client.chats.create(model=MODEL).send_message("Hello").text
    yield client.models.count_tokens(model=MODEL, contents="Hello").total_tokens
    yield client.models.embed_content(model=MODEL, contents="Hello").embeddings
    yield from (it.name for it in client.models.list())


if __name__ == "__main__":
    for result in globals()[sys.argv[1]](*sys.argv[2:]):
        is_model = hasattr(result, "model_dump")
        fields = result.model_dump(mode="json", exclude={"sdk_http_response"}, warnings=False) if is_model else result
        print(json.dumps(fields))
