package cluster

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/tracing"
)

// A call of a traced request is wrapped in a call with the method tracedNumber. After its header
// come the ID of the trace, the ID of the caller's span, and the original call.
const parentBytes = len(trace.TraceID{}) + len(trace.SpanID{})

// callTraced sends a call with the function send. If the request is traced, the other node
// continues the trace.
func callTraced(ctx context.Context, c call, body []byte,
	send func(context.Context, []byte) ([]byte, error)) ([]byte, error) {
	if !trace.SpanFromContext(ctx).IsRecording() {
		return send(ctx, body)
	}
	ctx, end := tracing.Start(ctx, "call another node", c.shard)
	defer end()
	parent := trace.SpanContextFromContext(ctx)
	traceID, spanID := parent.TraceID(), parent.SpanID()
	wrapped := call{shard: c.shard, method: tracedNumber}.append(make([]byte, 0, callHeadBytes+parentBytes+len(body)))
	return send(ctx, append(append(append(wrapped, traceID[:]...), spanID[:]...), body...))
}

// serveTraced answers a call that callTraced has wrapped. rest follows the header of the wrapper.
func (m *Manager) serveTraced(ctx context.Context, rest []byte) ([]byte, error) {
	if len(rest) < parentBytes {
		return nil, api.Errorf(api.KindInvalid, "traced call of a shard of %d bytes", len(rest))
	}
	c, arguments, err := splitCall(rest[parentBytes:])
	if err != nil {
		return nil, err
	}
	if m.o.Tracer != nil {
		parent := trace.NewSpanContext(trace.SpanContextConfig{TraceFlags: trace.FlagsSampled, Remote: true,
			TraceID: trace.TraceID(rest), SpanID: trace.SpanID(rest[len(trace.TraceID{}):])})
		var answering trace.Span
		ctx, answering = m.o.Tracer.Start(trace.ContextWithSpanContext(ctx, parent), "answer another node",
			trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(attribute.String("vectord.node", id(m.o.Node))))
		defer answering.End()
	}
	return m.serveCall(ctx, c, arguments)
}
