"""What works at the provider works through a gateway with default settings, and reaches only its tenant's own state."""

import json
import os
import random
import re
import secrets
import subprocess
import sys
import tomllib
from codecs import BOM_UTF8
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from answers import dumps
from caller import Request, ask, fetch, get, refused
from rig import CLIENTS, HERE, Gateway, Rig, Table, gateway, routes, target, unique, write_secret
from servers import eventually, free_port
from store import ID, Store
from test_clients import OFFLINE
from upstream import Mock, serving

OWN_PYTHON = CLIENTS / ".venv/bin/python"
PYTHONS = {"openai": sys.executable, "anthropic": sys.executable, "google": OWN_PYTHON, "boto3": OWN_PYTHON}
STARTS_BATCH = {"openai": ["POST batches"], "anthropic": ["POST v1/messages/batches"]}


def output_of(*command: object) -> str:
    env = {"PATH": os.environ["PATH"], **OFFLINE}
    done = subprocess.run([str(it) for it in command], env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout


@pytest.fixture
def provider() -> Iterator[Mock]:
    with serving(Mock(free_port())) as it:
        it.answer = Store(it.port)
        yield it


def sealing(rig: Rig, provider: Mock, *secret: str, **route: object) -> Gateway:
    """A running gateway whose target has no settings but its provider."""
    rig.weir.apply('[[target]]\nname = "default"\nprovider = "any"\n')
    # The usual key would name a priority.
    rig.service_key = rig.weir.key(unique("plain"), "--tenants", "t-*")
    config = routes(provider.port)
    for table, upstream in zip(config["route"], config["upstream"], strict=True):
        table |= {"target": "default", "allow": STARTS_BATCH.get(table["api"], []), **route}
        if table["api"] == "gemini":
            table["prefix"], upstream["url"] = "/gemini", upstream["url"].removesuffix("/v1beta")
    new = gateway(rig.directory / unique("gateway"), rig.weir, config)
    write_secret(new.directory / "seal.key", "\n".join(secret or [secrets.token_hex(32)]))
    return rig.stack.enter_context(new.running())


def received(provider: Mock) -> list[object]:
    """The requests of one run, without the random boundaries of their forms."""
    requests: list[object] = [(it.method, it.target, re.sub(rb"--\w{32}", b"", it.body)) for it in provider.received]
    provider.reset()
    provider.answer = Store(provider.port)
    return requests


@pytest.mark.parametrize("sdk", ["openai", "anthropic", "google", pytest.param("vercel", marks=pytest.mark.slow)])
def test_an_sdk_gets_what_it_gets_from_the_provider(rig: Rig, provider: Mock, sdk: str) -> None:
    program = ["node", CLIENTS / "tasks.js"] if sdk == "vercel" else [PYTHONS[sdk], CLIENTS / "tasks.py", sdk]
    port, key = sealing(rig, provider).port, rig.weir.key(unique("key"))
    straight, sent = output_of(*program, f"http://127.0.0.1:{provider.port}", key), received(provider)
    through = output_of(*program, f"http://127.0.0.1:{port}", key)
    assert through != straight
    # A link to the provider has become a path at the gateway.
    straight = straight.replace(f"http://127.0.0.1:{provider.port}/anthropic", "")
    assert ID.sub(r"\1", through).splitlines() == straight.splitlines()
    assert received(provider) == sent


def test_long_prompts_to_an_idle_provider_are_all_served_at_once(rig: Rig, provider: Mock) -> None:
    rig.gateway, model = sealing(rig, provider), unique("own")
    # A call that would have to wait longer is refused.
    request = ask("gemini", model, "word " * 100_000).plus({"x-weir-wait-ms": "10000"})
    with ThreadPoolExecutor(60) as pool:
        assert {it.status for it in pool.map(rig.send, [request] * 60)} == {200}


def post(path: str, **body: object) -> Request:
    return Request(path, dumps({"model": "chat", **body}))


def uses_of(it: str) -> list[Request]:
    """Requests that use an id, or have the provider repeat it."""
    responses, messages, note = "/openai/v1/responses", "/anthropic/v1/messages", {"id": it, "file_id": it}
    file = {"role": "user", "content": [{"type": "input_file", "file_id": it}]}
    said = {"type": "message", "id": it, "role": "assistant", "content": [{"annotations": [{"container_id": it}]}]}
    code = {"type": "code_interpreter", "container": it}
    items = [{"id": it}, {"type": "item_reference", "id": it}, {"type": "reasoning", "id": it, "summary": []}]
    items += [{"type": "image_generation_call", "id": it}, {"id": it, "role": "assistant"}]
    items += [file, said, {"type": "code_interpreter_call", "container_id": it}, {"tools": {"add": [code]}}]
    fields: list[Table] = [{"previous_response_id": it}, {"conversation": it}, {"conversation": {"id": it}}]
    fields += [{"tools": [code]}, {"tools": [code | {"container": {"file_ids": [it]}}]}, {"metadata": note}]
    fields += [{"tools": [{"type": "function", "parameters": note}]}, *({"input": [item]} for item in items)]
    fields += [{"request_id": it}]
    of_claude: list[Table] = [{"container": it}, {"container": {"id": it}}, {"messages": [file]}]
    of_claude += [{"thread": {"previous_message_id": it}}, {"thread": {}, "metadata": note}]
    kinds = ("responses", "files", "conversations", "containers", "batches")
    paths = [
        f"/openai/v1/{kind}{end}" for kind in kinds for end in ("", f"/{it}", f"/{it}/input_items", f"/{it}/items")
    ]
    paths += [f"/anthropic/v1/files/{it}/content", f"/gemini/v1/interactions/{it}"]
    paths += [f"/anthropic/v1/messages/batches/{it}{end}" for end in ("", "/results")]
    return [
        post("/openai/v1/batches", input_file_id=it),
        *(post(responses, **body, stream=stream) for body in fields for stream in (False, True)),
        *(post(messages, **body, tools=[]) for body in of_claude),
        post("/gemini/v1/interactions", previous_interaction_id=it),
        *(Request("/openai/v1/conversations", dumps({"items": [item], "metadata": note})) for item in (said, file)),
        *(replace(get(path), method=method) for path in paths for method in ("GET", "DELETE")),
    ]


def batch_file(*bodies: bytes, start: bytes = b"", end: bytes = b"\n", purpose: bytes = b"batch") -> Request:
    lines = start + b"".join(b'{"custom_id": "a", "url": "/v1/responses", "body": ' + it + b"}" + end for it in bodies)
    parts = [b'name="file"; filename="a.jsonl"\r\n\r\n' + lines, b'name="purpose"\r\n\r\n' + purpose]
    form = b"".join(b"--b\r\nContent-Disposition: form-data; " + it + b"\r\n" for it in parts) + b"--b--\r\n"
    return Request("/openai/v1/files", form, {"content-type": "multipart/form-data; boundary=b"})


MAKERS = [
    post("/openai/v1/responses", tools=[{"type": "code_interpreter"}]),
    post("/anthropic/v1/messages", thread={}, tools=[]),
    post("/gemini/v1/interactions"),
    Request("/openai/v1/files", b"text", {"content-type": "text/plain"}),
    Request("/openai/v1/conversations", b"{}"),
    Request("/anthropic/v1/messages/batches", dumps({"requests": [{"params": {"model": "chat"}}]})),
]


def test_no_tenant_reaches_anothers_state_with_any_id_that_it_has_seen(rig: Rig, provider: Mock) -> None:
    store, old, new = Store(provider.port), secrets.token_hex(32), secrets.token_hex(32)
    provider.answer = store
    rig.weir.apply(target("roomy"))
    # Two steps of a rotation, each on a gateway that has seen none of the other's calls.
    ports = [sealing(rig, provider, *it, target="roomy").port for it in ([old, new], [new, old])]
    draw, shown = random.Random(1), {"t-alice": set[str](), "t-bob": set[str]()}
    # The provider repeats notes, which shows a tenant nothing new.
    sent = {it: set[str]() for it in shown}

    def send(tenant: str, request: Request) -> int:
        store.caller, rig.tenant = tenant, tenant
        got = fetch(draw.choice(ports), rig.signed(request))
        sent[tenant] |= {it[0] for it in ID.finditer(request.body.decode())}
        shown[tenant] |= {it[0] for it in ID.finditer(got.body.decode()) if it[2]} - sent[tenant]
        return got.status

    def send_in_batch(tenant: str, request: Request) -> int:
        start, end = draw.choice([b"", BOM_UTF8]), draw.choice([b"\n", b"\r\n", b"\r", b"\n\n"])
        before = set(shown[tenant])
        status = send(tenant, batch_file(MAKERS[0].body, request.body, start=start, end=end))
        for file in shown[tenant] - before:
            status = send(tenant, post("/openai/v1/batches", input_file_id=file))
        return status

    assert send("t-alice", MAKERS[0]) == 200
    at_openai = sorted(shown["t-alice"])
    assert {send(tenant, it) for tenant in shown for it in MAKERS} == {200}
    assert send("t-alice", post("/openai/v1/batches", input_file_id=at_openai[0])) == 200
    # Bob tries each use of Alice's ids, reads all that he has stored, and tries again with what that has shown him.
    for _ in range(2):
        seals = sorted({it[-24:] for it in shown["t-bob"]})
        stolen = [it for it in sorted(shown["t-alice"] | shown["t-bob"]) if store.makers[it[:-24]] == "t-alice"]
        for it in stolen:
            for request in uses_of(draw.choice([it[:-24], it[:-24], it, it[:-24] + draw.choice(seals)])):
                send("t-bob", request)
                if request.target == "/openai/v1/responses" and draw.random() < 0.1:
                    send_in_batch("t-bob", request)
        for it in sorted(it for it in shown["t-bob"] if it.startswith(("resp", "conv"))):
            send("t-bob", get(f"/openai/v1/responses/{it}/input_items"))
            send("t-bob", get(f"/openai/v1/conversations/{it}/items"))
    assert store.trespasses() == []
    assert {store.makers[it[:-24]] for it in shown["t-bob"]} == {"t-bob"}

    for it in at_openai:
        before = len(store.uses)
        assert send("t-alice", post("/openai/v1/responses", previous_response_id=it)) == 200
        assert store.uses[before:] == [("t-alice", it[:-24])]
        assert send_in_batch("t-alice", post("/openai/v1/responses", previous_response_id=it)) == 200
        assert store.uses[-1] == ("t-alice", it[:-24])
    ports[:] = [sealing(rig, provider, secrets.token_hex(32), target="roomy").port]
    assert send("t-alice", get(f"/openai/v1/responses/{it}")) == 403


@pytest.mark.parametrize(
    ("body", "status", "words"),
    [
        (b'{"previous_response_id": "resp_1"}', 403, "previous_response_id"),
        (b'{"model": "chat"}, "\\u0062ody": {"previous_response_id": "resp_1"}', 400, "duplicate field"),
        (b'{"model": "chat"}, "Body": {"previous_response_id": "resp_1"}', 400, "duplicate field"),
        (b'{"model": "chat"', 400, "one JSON object"),
    ],
)
def test_a_refused_batch_names_its_line(rig: Rig, provider: Mock, body: bytes, status: int, words: str) -> None:
    rig.gateway = sealing(rig, provider)
    got = rig.send(batch_file(MAKERS[0].body, body))
    message = got.json()["error"]["message"]
    assert (got.status, "line 2 of the batch's file" in message, words in message) == (status, True, True), message
    assert not provider.received


def test_only_a_file_for_a_batch_is_read(rig: Rig, provider: Mock) -> None:
    rig.gateway, call = sealing(rig, provider), b'{"previous_response_id": "resp_1"}'
    for purpose in (b"batch-api", b"BATCH", "batch".encode("utf-16")):
        assert rig.send(batch_file(call, purpose=purpose)).status == 403
    for purpose in (b"fine-tune", b"user_data", b"t2a_async_input", b"fine-tune.v2 "):
        rig.served(batch_file(call, purpose=purpose))
    refused(rig.send(batch_file(call, purpose=b"evals").at("/openai/v1/files?purpose=batch")), 400)
    for kind in ("multipart/form-data; boundary=b; x=\u00e9", "multipart/mixed; boundary=b"):
        refused(rig.send(batch_file(call).plus({"content-type": kind})), 400)


def test_the_items_of_a_conversation_keep_their_ids_if_those_are_the_tenants(rig: Rig, provider: Mock) -> None:
    rig.gateway = sealing(rig, provider)
    own, said = rig.served(MAKERS[0]).json()["output"], {"role": "user", "content": "Hello"}
    items = [own[0], {"id": "msg_1"} | said, said | {"id": "msg_2"}]
    made = rig.served(Request("/openai/v1/conversations", json.dumps({"items": items}, indent=1).encode())).json()
    assert rig.served(get(f"/openai/v1/conversations/{made['id']}/items")).json()["data"] == [own[0], said, said]


def test_an_item_without_a_seal_loses_its_id_if_nothing_is_stored(rig: Rig, provider: Mock) -> None:
    rig.gateway, item = sealing(rig, provider), {"type": "reasoning", "id": "rs_1", "summary": []}
    refused(rig.send(post("/openai/v1/responses", input=[item | {"more": 1}])), 403, "forbidden")
    rig.send(post("/openai/v1/responses", input=[item], store=False))
    assert json.loads(provider.exchange().body)["input"] == [{"type": "reasoning", "summary": []}]


@pytest.mark.parametrize("kind", ["application/json", "application/vnd.api+json", "text/plain"])
def test_a_file_needs_its_seal_to_get_into_a_container(rig: Rig, provider: Mock, kind: str) -> None:
    rig.gateway = sealing(rig, provider)
    (container,) = {it[0] for it in ID.finditer(rig.served(MAKERS[0]).body.decode()) if it[0].startswith("cntr")}
    request = Request(f"/openai/v1/containers/{container}/files", dumps({"file_id": "file-1"}), {"content-type": kind})
    refused(rig.send(request), 403, "forbidden")


@pytest.mark.parametrize("allow", [["previous_response_id"], ["GET responses/*"]])
def test_what_a_route_shares_has_no_seal_and_opens_nothing_else(rig: Rig, provider: Mock, allow: list[str]) -> None:
    rig.gateway = sealing(rig, provider, allow=allow)
    first = rig.served(MAKERS[0]).json()
    assert [it[2] for it in ID.finditer(first["id"])] == [None]
    rig.tenant, is_field = unique("t"), " " not in allow[0]
    fetched = rig.send(get(f"/openai/v1/responses/{first['id']}"))
    continued = rig.send(post("/openai/v1/responses", previous_response_id=first["id"]))
    assert (fetched.status, continued.status) == ((403, 200) if is_field else (200, 403))
    assert not any(it[2] for it in ID.finditer(fetched.body.decode()))


# The names that may stand for a model, a payer, stored state or something of the operator's.
SUSPECT = re.compile(
    r"(^|_)(ids?|models?|model_name|uris?|arns?|identifier|names|container|conversation|cached_content|datastores?"
    r"|corpus|corpora|bill_to|fallbacks|project|workspace|organization|bucket)$"
)
ROUTES = {
    "openai": ("openai", "/openai/v1/responses"),
    "anthropic": ("anthropic", "/anthropic/v1/messages"),
    "google": ("gemini", "/gemini/v1/interactions"),
    "boto3": ("bedrock", "/bedrock/model/chat/converse"),
}


def snake(name: str) -> str:
    return re.sub("(?<=[a-z0-9])([A-Z])", r"_\1", name).lower()


@pytest.mark.parametrize("sdk", ROUTES)
def test_each_suspect_field_of_an_sdk_is_guarded_or_classified(rig: Rig, provider: Mock, sdk: str) -> None:
    (api, path), rig.gateway = ROUTES[sdk], sealing(rig, provider)
    files = [tomllib.loads((HERE.parent / f"apis/{it}.toml").read_text())["fields"] for it in ("models", api)]
    plain, within = (
        {snake(it) for file in files for kind in kinds for it in file.get(kind, [])}
        for kinds in (["plain"], ["own", "own_objects", "repeated"])
    )
    rig.service_key = rig.weir.key(unique("narrow"), "--tenants", "t-*", "--models", "chat")
    suspects, unguarded = 0, set()
    rig.served(post(path, a={"b": "of-another"}))
    for keys in json.loads(output_of(PYTHONS[sdk], CLIENTS / "fields.py", sdk)):
        names = [{snake(it), snake(f"{parent}.{it}")} for parent, it in zip(["", *keys], keys, strict=False)]
        if not SUSPECT.search(snake(keys[-1])) or names[-1] & plain or any(it & within for it in names[:-1]):
            continue
        body: Any = "of-another"
        for key in reversed(keys):
            body = {key: body}
        suspects += 1
        if rig.send(post(path, **body)).status not in (400, 403):
            unguarded.add(".".join(keys))
    assert sorted(unguarded) == []
    assert suspects >= 3


def test_an_operator_extends_an_api_and_denies_fields_and_paths(rig: Rig, provider: Mock, tmp_path: Path) -> None:
    (apis := tmp_path / "apis").mkdir()
    seal = '[[seal]]\npaths = ["POST responses"]\nids.memory = ["metadata.own"]'
    (apis / "openai.toml").write_text(f'paths.billed = ["POST score"]\nstate.memory.ids = ["memory_id"]\n{seal}')
    own = rig.gateway = sealing(rig, provider, deny=["tools.server_url", "POST images/*"])
    assert rig.send(post("/openai/v1/score")).status == 403
    own.config["apis_dir"] = str(apis)
    own.write()
    own.reload()
    eventually(lambda: rig.send(post("/openai/v1/score")).status == 200, "the file is read")
    memory = rig.served(post("/openai/v1/responses", metadata={"own": "m-1"})).json()["metadata"]["own"]
    bodies: list[Table] = [
        {"a": [{"memoryId": memory}]},
        {"a": [{"memoryId": "m-1"}]},
        {"tools": [{"server_url": "u"}]},
    ]
    assert [rig.send(post("/openai/v1/responses", **it)).status for it in bodies] == [200, 403, 403]
    assert b'"m-1"' in provider.received[-1].body
    assert rig.send(post("/azure/openai/deployments/chat/images/generations")).status == 403
