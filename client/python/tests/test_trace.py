"""Asks appear in the caller's OpenTelemetry trace."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from servers import Cluster, cluster, eventually

from weir_client import Call, Client, TargetUnknown


@pytest.fixture
def exported(monkeypatch: pytest.MonkeyPatch) -> InMemorySpanExporter:
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    # The global provider can be set only once in a process.
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    return exporter


async def test_each_ask_is_a_child_of_the_callers_span(
    weir: Cluster, call: Call, exported: InMemorySpanExporter
) -> None:
    client = Client(weir.seeds)
    async with client.admit(call.target, priority="batch", cost={"requests": 1}):
        pass
    with trace.get_tracer("test").start_as_current_span("work") as work:
        async with client.admit(call):
            sent_at = time.time_ns()
            assert trace.get_current_span() is work
            assert not exported.get_finished_spans(), "no span outside a trace, and no export before the call"
        await client.try_admit(replace(call, id="next"))
        with pytest.raises(TargetUnknown):
            await client.try_admit(replace(call, target="no/such"), wait=10)
        spans = exported.get_finished_spans()
    assert [span.parent for span in spans] == [work.get_span_context()] * 3
    answers = [((span.attributes or {}).get("weir.answer"), span.status.is_ok) for span in spans]
    assert answers == [("admitted", True), ("deferred", True), (None, False)]
    assert 0 < (spans[0].end_time or 0) <= sent_at


async def test_the_nodes_spans_continue_the_trace(tmp_path: Path, exported: InMemorySpanExporter) -> None:
    parents: set[int] = set()

    def export(request: bytes, _: object) -> bytes:
        for resource in ExportTraceServiceRequest.FromString(request).resource_spans:
            for scope in resource.scope_spans:
                parents.update(int.from_bytes(span.parent_span_id, "big") for span in scope.spans)
        return b""

    service = grpc.method_handlers_generic_handler(
        "opentelemetry.proto.collector.trace.v1.TraceService", {"Export": grpc.unary_unary_rpc_method_handler(export)}
    )
    collector = grpc.server(ThreadPoolExecutor(1), [service])
    port = collector.add_insecure_port("127.0.0.1:0")
    collector.start()
    try:
        with cluster(tmp_path, flags=["--otlp-endpoint", f"http://127.0.0.1:{port}"]) as weir:
            call = Call(weir.target({"requests": 1}), priority="batch", cost={"requests": 1})
            with trace.get_tracer("test").start_as_current_span("work"):
                async with Client(weir.seeds, transport="unary").admit(call):
                    pass
            ask = exported.get_finished_spans()[0]
            eventually(lambda: ask.context.span_id in parents, "a child of the ask's span")
    finally:
        collector.stop(None)
