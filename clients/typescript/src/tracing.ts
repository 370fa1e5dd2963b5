/** W3C trace context, if the application has installed `@opentelemetry/api`. */
import { api } from "./opentelemetry";

const TRACEPARENT = /^(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(?:-|$)/;

/** Returns `traceparent` and `tracestate` of the current span, or no headers without a span. */
export function traceHeaders(): Record<string, string> {
  const span = api?.trace.getSpanContext(api.context.active());
  if (span === undefined || !api?.isSpanContextValid(span)) return {};
  const flags = span.traceFlags.toString(16).padStart(2, "0");
  const traceparent = `00-${span.traceId}-${span.spanId}-${flags}`;
  const tracestate = span.traceState?.serialize();
  return tracestate ? { traceparent, tracestate } : { traceparent };
}

/** Runs `work` in the trace context that a message's headers describe. */
export function inTraceContext<T>(headers: Readonly<Record<string, string>>, work: () => T): T {
  const [, traceId, spanId, flags] = TRACEPARENT.exec(headers.traceparent ?? "") ?? [];
  if (!api || !traceId || !spanId || !flags) return work();
  const context = api.trace.setSpanContext(api.ROOT_CONTEXT, {
    traceId,
    spanId,
    traceFlags: parseInt(flags, 16),
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- its successor is in the SDK
    traceState: api.createTraceState(headers.tracestate),
    isRemote: true,
  });
  return api.context.with(context, work);
}
