"""Propagates W3C trace context if the application has imported OpenTelemetry."""

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager


def _in_use() -> bool:
    return "opentelemetry.trace" in sys.modules


def with_trace_context(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Returns `headers` plus the current span's context, unless they have a `traceparent`."""
    names = {name.lower() for name in headers}
    if not _in_use() or "traceparent" in names:
        return headers
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    context: dict[str, str] = {}
    TraceContextTextMapPropagator().inject(context)
    return {**headers, **{name: value for name, value in context.items() if name not in names}}


@contextmanager
def trace_context(headers: Mapping[str, str]) -> Iterator[None]:
    """Makes the context in `headers` the current one."""
    if not _in_use():
        yield
        return
    from opentelemetry import context
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    carrier = {name.lower(): value for name, value in headers.items()}
    token = context.attach(TraceContextTextMapPropagator().extract(carrier))
    try:
        yield
    finally:
        context.detach(token)
