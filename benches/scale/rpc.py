"""gRPC without a client of Weir, which would check the bounds itself and keep the node from seeing them passed."""

import queue
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, message_factory, text_format
from runner import Json
from runner.cluster import PATIENCE_S

from node import ROOT, Answer, Node, chunks

FRAME_OPERATIONS_MAX = 256

_call_numbers = count(1)


@cache
def _classes() -> dict[str, Any]:
    schema = ROOT / "proto/schema"
    with tempfile.TemporaryDirectory() as directory:
        compiled = Path(directory, "schema")
        protoc = [sys.executable, "-m", "grpc_tools.protoc", f"--proto_path={schema}", "--include_imports"]
        files = [f"weir/v1/{it}.proto" for it in ("session", "targets")]
        subprocess.run([*protoc, f"--descriptor_set_out={compiled}", *files], check=True)
        return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file)


def message(name: str, /, **fields: Any) -> Any:
    return _classes()[f"weir.v1.{name}"](**fields)


def padded(request: Any, size: int) -> bytes:
    """The message in exactly `size` bytes. The rest is a field of a later release, which a node skips."""
    known: bytes = request.SerializeToString()
    key = b"\xfa\x7f"  # Field 2047, with a length.
    length = size - len(known) - len(key) - 5
    varint = bytes(length >> shift & 0x7F | (0x80 if shift < 28 else 0) for shift in range(0, 35, 7))
    return known + key + varint + bytes(length)


def _channel(node: Node) -> grpc.Channel:
    return grpc.insecure_channel(node.address, options=[("grpc.enable_http_proxy", 0)])


def _refusal(error: grpc.RpcError) -> Answer:
    return Answer(False, f"{error.code().name}: {error.details()}")


def unary(node: Node, method: str, request: bytes) -> Answer:
    with _channel(node) as channel:
        send: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/weir.v1.{method}")
        try:
            send(request, timeout=PATIENCE_S)
        except grpc.RpcError as error:
            return _refusal(error)
    return Answer(True, "")


def frame(operations: Iterable[Json], first: int = 1) -> Any:
    numbered = [{"sequence": sequence, **it} for sequence, it in enumerate(operations, first)]
    return message("SessionRequest", frame={"operations": numbered})


class Session:
    """Carries many operations cheaply. It has one frame under way."""

    def __init__(self, node: Node) -> None:
        channel = node.kept.enter_context(_channel(node))
        self._requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        node.kept.callback(self._requests.put, None)
        self._requests.put(message("SessionRequest", hello={"protocol_version": 1, "instance": 1}).SerializeToString())
        start: grpc.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream("/weir.v1.SessionService/Session")
        self._responses = start(iter(self._requests.get, None))
        self._sent = 0

    def _exchange(self, request: bytes, operations: int) -> list[Any]:
        self._requests.put(request)
        self._sent += operations
        answers: list[Any] = []
        while len(answers) < operations:
            answers += message("SessionResponse").FromString(next(self._responses)).frame.answers
        return sorted(answers, key=lambda it: it.sequence)

    def send(self, request: bytes, operations: int) -> Answer:
        """Sends one frame as it is."""
        try:
            return all_are("admitted", self._exchange(request, operations))
        except grpc.RpcError as error:
            return _refusal(error)

    def run(self, operations: Iterable[Json]) -> Iterator[Any]:
        """The answers, in the order of the operations."""
        for chunk in chunks(operations, FRAME_OPERATIONS_MAX):
            yield from self._decided(chunk)

    def _decided(self, operations: list[Json]) -> list[Any]:
        """Repeats what a node refuses while its event loop lags, as it does when a large table grows."""
        answers: dict[int, Any] = {}
        places, until = list(range(len(operations))), time.monotonic() + PATIENCE_S
        while True:
            request = frame((operations[it] for it in places), self._sent + 1).SerializeToString()
            answers |= zip(places, self._exchange(request, len(places)), strict=True)
            places = [it for it in places if answers[it].error.reason == "OVERLOADED"]
            if not places or time.monotonic() > until:
                return list(answers.values())
            time.sleep(max(answers[it].error.retry_in_us for it in places) / 1e6)


def ask(target: str, /, **fields: Any) -> Json:
    """The first ask of a new call."""
    number = next(_call_numbers)
    names = {"target": target, "tenant": "default", "admission_id": str(number), "attempt": number, "ask": 1}
    return {"admit": {**names, "cost": {"requests": 1}, **fields}}


def all_are(decision: str, answers: Iterable[Any]) -> Answer:
    """Accepted if each ask got this decision. Otherwise it has the first answer that differs."""
    for answer in answers:
        if answer.admit.WhichOneof("decision") != decision:
            return Answer(False, text_format.MessageToString(answer, as_one_line=True))
    return Answer(True, "")
