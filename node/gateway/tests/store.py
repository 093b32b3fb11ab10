"""A provider that stores responses, files, containers, threads, batches and interactions, for all callers alike.

It notes who has made each thing and who has used it, and repeats whatever a caller has sent wherever real ones do.
"""

import json
import re
from codecs import BOM_UTF8
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import unquote

from answers import EVENTS, Reply, answer, dumps, event

# An id of this provider, and the seal that a gateway may have added.
ID = re.compile(r"([a-z0-9]+_\d{6})([0-9a-f]{24})?")
# The fields whose texts it looks up, unless they are within the caller's own data.
REFERENCES = {"previous_response_id", "conversation", "file_id", "file_ids", "container", "container_id"}
REFERENCES |= {"previous_message_id", "previous_interaction_id", "input_file_id"}
OWN = {"metadata", "parameters", "arguments", "annotations", "diagnostics"}
PREFIXES = {"conversations": "conv", "files": "file"}
USAGE = {"input_tokens": 9, "output_tokens": 5, "total_tokens": 14}


def references(value: Any, key: str = "") -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from references(item, key)
    elif isinstance(value, dict):
        is_item = key in ("input", "items") and value.get("type") != "code_interpreter_call"
        if "id" in value and (key in REFERENCES or (is_item and not value.get("content"))):
            yield value["id"]
        for name in value.keys() - OWN - ({"input"} if value.get("type") == "tool_use" else set()):
            yield from references(value[name], name)
    elif isinstance(value, str) and key in REFERENCES:
        yield value


class Store:
    def __init__(self, port: int) -> None:
        self.url, self.caller = f"http://127.0.0.1:{port}", ""
        self.things: dict[str, Any] = {}
        self.makers: dict[str, str] = {}
        self.contents: dict[str, bytes] = {}
        # Each caller with an id that it has read, continued or removed.
        self.uses: list[tuple[str, str]] = []

    def make(self, prefix: str, **fields: Any) -> Any:
        thing = {"id": f"{prefix}_{len(self.things):06}", **fields}
        self.things[thing["id"]], self.makers[thing["id"]] = thing, self.caller
        return thing

    def trespasses(self) -> list[tuple[str, str]]:
        return [(caller, it) for caller, it in self.uses if self.makers[it] != caller]

    def __call__(self, method: str, target: str, body: bytes) -> Reply:
        request = json.loads(body) if body.startswith(b"{") else {}
        path = re.sub(r"^/\w+(/v1\w*)?/", "", unquote(target.partition("?")[0])).split("/")
        in_path = path[2:3] if path[0] == "messages" else path[1:2]
        named = [*references(request), *(it for it in in_path if ID.search(it))]
        self.uses += [(self.caller, it) for it in named if it in self.things]
        if any(it not in self.things for it in named):
            return Reply([dumps({"error": {"message": "Not found."}})], 404)
        match method, path:
            case "POST", ["responses"]:
                return self.respond(request)
            case "POST", ["messages"] if "thread" in request or "tools" in request:
                return self.run_code(request)
            case "POST", ["interactions"]:
                return self.interact(request)
            case "POST", [("conversations" | "files") as kind]:
                made = self.make(PREFIXES[kind], input=request.get("items", []))
                self.contents[made["id"]] = body
                return Reply([dumps(made)])
            case "POST", ["batches"]:
                lines = self.contents.get(request["input_file_id"], b"").replace(BOM_UTF8, b"").splitlines()
                calls = [json.loads(it)["body"] for it in lines if it.startswith(b"{")]
                self.uses += [(self.caller, it) for it in references(calls) if it in self.things]
                results = {"output_file_id": self.make("file")["id"], "input_file_id": request["input_file_id"]}
                return Reply([dumps(self.make("batch", status="completed", **results))])
            case "POST", ["messages", "batches"]:
                batch = self.make("msgbatch", processing_status="ended")
                batch["results_url"] = f"{self.url}/anthropic/v1/messages/batches/{batch['id']}/results"
                return Reply([dumps(batch)])
            case "GET", ["messages", "batches", name, "results"]:
                return Reply([dumps({"custom_id": "a", "result": {"type": "expired"}}) + b"\n"])
            case _, ["messages", "batches", name, *_]:
                return Reply([dumps(self.things[name])])
            case "GET", ["models"]:
                return Reply([dumps({"data": [{"id": "chat"}], "models": [{"name": "models/chat"}]})])
            case "GET", [("files" | "responses" | "conversations") as kind]:
                self.uses += [(self.caller, it) for it in self.things if it.startswith(kind[:4])]
            case _, [kind, name, "input_items" | "items"] if name.startswith(kind[:4]):
                return Reply([dumps({"data": self.things[name].get("input", []), "has_more": False})])
            case _, [_, name, *_] if name in self.things:
                return Reply([dumps(self.things[name])])
        return answer(target, body if request else b"")

    def respond(self, request: Any) -> Reply:
        text = {"type": "output_text", "text": "Hello", "annotations": []}
        output = [self.make("rs", type="reasoning", summary=[])]
        if any(it["type"] == "code_interpreter" for it in request.get("tools", [])):
            output.append(self.make("ci", type="code_interpreter_call", container_id=self.make("cntr")["id"]))
        output.append(self.make("msg", type="message", role="assistant", status="completed", content=[text]))
        repeated = {it: request[it] for it in ("metadata", "tools", "previous_response_id", "input") if it in request}
        fields = {"object": "response", "created_at": 1, "model": request["model"], "status": "completed"}
        whole = self.make("resp", **fields, **repeated, output=output, usage=USAGE)
        # As at vLLM, a caller can choose the id of its response.
        whole = whole | {"id": request.get("request_id", whole["id"])}
        if not request.get("stream"):
            return Reply([dumps(whole)])
        place = {"item_id": output[-1]["id"], "output_index": len(output) - 1, "content_index": 0}
        events = [
            {"type": "response.created", "response": {**whole, "output": [], "usage": None}},
            *({"type": "response.output_item.added", "output_index": at, "item": it} for at, it in enumerate(output)),
            {"type": "response.output_text.delta", **place, "delta": "Hello"},
            *({"type": "response.output_item.done", "output_index": at, "item": it} for at, it in enumerate(output)),
            {"type": "response.completed", "response": whole},
        ]
        return Reply([event(it) for it in events], headers=EVENTS)

    def run_code(self, request: Any) -> Reply:
        made = [{"type": "bash_code_execution_output", "file_id": self.make("file")["id"]}]
        result = {"type": "bash_code_execution_result", "content": made, "stdout": "", "stderr": "", "return_code": 0}
        content = [
            {"type": "bash_code_execution_tool_result", "tool_use_id": "srvtoolu_1", "content": result},
            # A model can be made to write any arguments.
            {"type": "tool_use", "id": "toolu_1", "name": "f", "input": request.get("metadata", {})},
        ]
        fields = {"type": "message", "role": "assistant", "model": request["model"], "stop_reason": "end_turn"}
        return Reply([dumps(self.make("msg", **fields, content=content, container=self.make("cntr"), usage=USAGE))])

    def interact(self, request: Any) -> Reply:
        text = {"type": "text", "text": "Hello"}
        usage = {"total_input_tokens": 9, "total_output_tokens": 5, "total_tokens": 14}
        fields = {"object": "interaction", "model": request["model"], "status": "completed", "usage": usage}
        whole = self.make("v1", **fields, steps=[{"type": "model_output", "content": [text]}])
        if not request.get("stream"):
            return Reply([dumps(whole)])
        events: list[Mapping[str, object]] = [
            {"event_type": "interaction.created", "interaction": {"id": whole["id"], "status": "in_progress"}},
            {"event_type": "step.delta", "index": 0, "delta": text},
            {"event_type": "interaction.completed", "interaction": whole},
        ]
        return Reply([*map(event, events), b"data: [DONE]\n\n"], headers=EVENTS)
