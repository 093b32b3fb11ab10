"""A real node under a memory cap, and the ways to ask it over HTTP and on the command line."""

import asyncio
import http.client
import json
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

from runner import Json
from runner.cluster import PATIENCE_S, WEIR, Cluster
from runner.processes import ENVIRONMENT

from usage import MemoryCap

ROOT = Path(__file__).resolve().parents[2]
# The cap of a node, unless its case names another. An idle node takes a small part of it.
MEMORY_MIB = 256
# Every node has this target, which admits every call.
OPEN = "open"
# Requests that are sent before the first answer is read, so that their changes share a sync of the disk.
REQUESTS_AT_ONCE = 128

T = TypeVar("T")


@dataclass(frozen=True)
class Answer:
    """Whether an input was taken whole, and what was said about it."""

    accepted: bool
    text: str

    def require(self) -> None:
        assert self.accepted, self.text[:2000]

    def json(self) -> Json:
        self.require()
        document: Json = json.loads(self.text)
        return document


def first_refusal(answers: Iterable[Answer]) -> Answer:
    return next((it for it in answers if not it.accepted), Answer(True, ""))


def chunks(items: Iterable[T], size: int) -> Iterator[list[T]]:
    rest = iter(items)
    while chunk := list(islice(rest, size)):
        yield chunk


def toml(value: Any) -> str:
    """A value on one line."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {toml(it)}" for key, it in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value)


def limit(**keys: Any) -> Json:
    """A limit that no test reaches, unless it names another `cap`."""
    return {"dimension": "requests", "cap": 10**12, "per": "1h", "enforced_by": "us", **keys}


def policy(name: str, /, **keys: Any) -> str:
    """A target in a policy file. Unless `keys` say otherwise, it admits every call."""
    table = {"name": name, "priority": [{"name": "normal", "weight": 1}], "limit": [limit()], **keys}
    return "[[target]]\n" + "".join(f"{key} = {toml(it)}\n" for key, it in table.items())


def call(target: str = OPEN, /, **fields: Any) -> Json:
    return {"target": target, "cost": {"requests": 1}, **fields}


def answer_of(connection: http.client.HTTPConnection) -> Answer:
    response = connection.getresponse()
    text = response.read().decode()
    return Answer(response.status == 200, text)


def run(arguments: Sequence[str], memory_mib: int) -> Answer:
    """Runs the program to its end, under a memory cap of its own."""
    command = [WEIR, *arguments]
    pipe = subprocess.PIPE
    with (
        subprocess.Popen(command, stdout=pipe, stderr=subprocess.STDOUT, env=ENVIRONMENT, text=True) as process,
        MemoryCap(process.pid, memory_mib),
    ):
        try:
            return Answer(text=process.communicate(timeout=PATIENCE_S)[0], accepted=process.returncode == 0)
        finally:
            process.kill()


@dataclass(frozen=True)
class Node:
    address: str
    pid: int
    directory: Path
    # What is entered here stays open as long as the node runs.
    kept: ExitStack

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.address, timeout=PATIENCE_S)

    def get(self, path: str) -> Answer:
        with closing(self.connect()) as connection:
            connection.request("GET", path)
            return answer_of(connection)

    def post(self, path: str, body: Json | str) -> Answer:
        return self.post_all(path, [body])[0]

    def post_all(self, path: str, bodies: Iterable[Json | str]) -> list[Answer]:
        answers: list[Answer] = []
        with ExitStack() as stack:
            connections = [stack.enter_context(closing(self.connect())) for _ in range(REQUESTS_AT_ONCE)]
            for chunk in chunks(bodies, REQUESTS_AT_ONCE):
                for connection, body in zip(connections, chunk, strict=False):
                    connection.request("POST", path, (body if isinstance(body, str) else json.dumps(body)).encode())
                answers += map(answer_of, connections[: len(chunk)])
        return answers

    def admit(self, target: str = OPEN, /, **fields: Any) -> Answer:
        return self.post("/v1/admit", call(target, **fields))

    def apply(self, file: str) -> Answer:
        return self.post("/v1/policy", file)

    def define(self, name: str, /, **keys: Any) -> None:
        self.apply(policy(name, **keys)).require()

    def target(self, name: str) -> Json:
        target: Json = self.get(f"/v1/target?target={name}&brief=true").json()["target"]
        return target


@contextmanager
def running(directory: Path, *, shards: int = 1, memory_mib: int = MEMORY_MIB) -> Iterator[Node]:
    """A new cluster of one node. It keeps a history and records calls, as by default.

    Each thread keeps memory of its own, so with their default number the caps would depend on the machine.
    """
    directory.mkdir(exist_ok=True)
    cluster = Cluster(directory, 1, shards=shards, settings="[threads]\ncount = 1\n")
    with asyncio.Runner() as loop, ExitStack() as kept:
        kept.callback(lambda: loop.run(cluster.close()))
        loop.run(cluster.start())
        node = Node(cluster.address(1), cluster.running[1].pid, directory, kept)
        kept.enter_context(MemoryCap(node.pid, memory_mib))
        node.define(OPEN)
        yield node
