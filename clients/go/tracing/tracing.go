// Package tracing propagates OpenTelemetry trace context through the outbox. Import it once, for
// its side effect:
//
//	import _ "commitsend/tracing"
//
// Enqueued messages then carry the current span in the headers traceparent and tracestate, and a
// consumer's handler receives that span as the parent in its context.
package tracing

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel/propagation"

	"commitsend/internal/tracehook"
)

func init() {
	tracehook.Inject = inject
	tracehook.Extract = extract
}

func inject(ctx context.Context, headers map[string]string) {
	for name := range headers {
		if strings.EqualFold(name, "traceparent") || strings.EqualFold(name, "tracestate") {
			return
		}
	}
	propagation.TraceContext{}.Inject(ctx, propagation.MapCarrier(headers))
}

func extract(ctx context.Context, headers map[string]string) context.Context {
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(headers))
}
