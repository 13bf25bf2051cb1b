// Package tracing adds the steps of a request to its trace. If the request is not traced, the
// functions do nothing and allocate nothing.
package tracing

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
)

// Scope names vectord as the source of spans.
const Scope = "github.com/vectord/vectord"

// Start begins a step that concerns a shard. Steps that use the returned context become its parts.
// The caller must call the function end.
func Start(ctx context.Context, name string, shard uint32) (within context.Context, end func()) {
	parent := trace.SpanFromContext(ctx)
	if !parent.IsRecording() {
		return ctx, func() {}
	}
	within, s := parent.TracerProvider().Tracer(Scope).
		Start(ctx, name, trace.WithAttributes(attribute.Int64("vectord.shard", int64(shard))))
	return within, func() { s.End() }
}

// Record adds a step that has ended. It is for work that another goroutine has done for many
// requests at once. It ignores a step whose end is zero.
func Record(ctx context.Context, name string, begin, end time.Time) {
	parent := trace.SpanFromContext(ctx)
	if !parent.IsRecording() || end.IsZero() {
		return
	}
	_, s := parent.TracerProvider().Tracer(Scope).Start(ctx, name, trace.WithTimestamp(begin))
	s.End(trace.WithTimestamp(end))
}
