package commitsend;

import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import java.util.Map;

/** W3C trace context in message headers. Does nothing without the OpenTelemetry API. */
final class Tracing {
  private static final boolean ENABLED = Classpath.has("io.opentelemetry.api.trace.Span");

  private Tracing() {}

  /** Adds the current span's context, unless the caller has set a trace header. */
  static void inject(Map<String, String> headers) {
    if (ENABLED && headers.keySet().stream().noneMatch("traceparent"::equalsIgnoreCase)) {
      Otel.inject(headers);
    }
  }

  /** Makes the context in {@code headers} current, and returns what restores the previous one. */
  static Runnable enter(Map<String, String> headers) {
    return ENABLED ? Otel.enter(headers) : () -> {};
  }

  private static final class Otel implements TextMapGetter<Map<String, String>> {
    static void inject(Map<String, String> headers) {
      W3CTraceContextPropagator.getInstance().inject(Context.current(), headers, Map::putIfAbsent);
    }

    static Runnable enter(Map<String, String> headers) {
      var propagator = W3CTraceContextPropagator.getInstance();
      return propagator.extract(Context.root(), headers, new Otel()).makeCurrent()::close;
    }

    // Deprecated, but abstract in earlier versions of the API.
    @SuppressWarnings("deprecation")
    @Override
    public Iterable<String> keys(Map<String, String> headers) {
      return headers.keySet();
    }

    @Override
    public String get(Map<String, String> headers, String name) {
      return headers.get(name);
    }
  }
}
