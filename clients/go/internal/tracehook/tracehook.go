// Package tracehook lets package tracing supply trace propagation, so that other programs do not
// link OpenTelemetry. The variables change only during package initialization.
package tracehook

import "context"

// Inject adds the trace context of ctx to headers.
var Inject = func(_ context.Context, _ map[string]string) {}

// Extract returns ctx with the trace context in headers.
var Extract = func(ctx context.Context, _ map[string]string) context.Context { return ctx }
