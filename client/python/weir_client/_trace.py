"""OpenTelemetry: a span for each ask within a sampled trace. The library is used only if the program has loaded it."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from ._answers import Deferral
from ._call import Call
from ._native import Guard, __version__

if TYPE_CHECKING:
    from opentelemetry.trace import Span
    from typing_extensions import Self


def current_span() -> Span | None:
    """The caller's span, if it is sampled."""
    # The attribute is missing while another thread imports the module.
    get = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    span: Span | None = get() if get else None
    return span if span is not None and span.get_span_context().trace_flags.sampled else None


def traceparent(span: Span | None) -> str | None:
    """A span as the value of the W3C header."""
    if span is None:
        return None
    context = span.get_span_context()
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


class AskSpan:
    """The time from an ask to its answer."""

    def __init__(self, call: Call, asked_at: float | None = None) -> None:
        self.asked_at = time.monotonic() if asked_at is None else asked_at
        """The time from which the call's deadline counts, by `time.monotonic`."""
        self._span: Span | None = None
        if current_span() is not None and isinstance(call, Call):
            from opentelemetry.trace import SpanKind, get_tracer

            names = ("target", "tenant", "priority", "id")
            attributes = {f"weir.{name}": value for name in names if (value := getattr(call, name)) is not None}
            tracer = get_tracer("weir_client", __version__)
            self._span = tracer.start_span("weir.admit", kind=SpanKind.CLIENT, attributes=attributes)
        self.traceparent = traceparent(self._span)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._span is None:
            return
        if isinstance(error, Exception):
            from opentelemetry.trace import StatusCode

            self._span.set_attribute("error.type", type(error).__name__)
            self._span.set_status(StatusCode.ERROR, str(error))
        self._span.end()

    def deferred(self, deferral: Deferral) -> Deferral:
        """Records a deferral."""
        if self._span is not None:
            self._span.set_attributes({"weir.answer": "deferred", "weir.limit": deferral.limit})
        return deferral

    def admitted(self, guard: Guard) -> Callable[[], None] | None:
        """Records a grant and returns what ends the span. That is for after the call: an export would delay it."""
        span, self._span = self._span, None
        if span is None:
            return None
        span.set_attribute("weir.answer", "ungated" if guard.ungated else "admitted")
        if guard.upstream is not None:
            span.set_attribute("weir.upstream", guard.upstream)
        return partial(span.end, time.time_ns())
