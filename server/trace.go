package server

import (
	"context"

	"github.com/valyala/fasthttp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// headers lets OpenTelemetry read the headers traceparent and tracestate of a request.
type headers struct{ *fasthttp.RequestHeader }

// Get implements propagation.TextMapCarrier.
func (h headers) Get(key string) string { return string(h.Peek(key)) }

// Keys implements propagation.TextMapCarrier.
func (h headers) Keys() []string { return nil } // OpenTelemetry needs the keys only for baggage

// traced returns the context of a request. Unless tracer is nil, the context has a span,
// which is part of the client's trace if the client sent one. The second result is a function that
// ends the span.
func traced(tracer trace.Tracer, rt *route, request *fasthttp.RequestHeader) (ctx context.Context, end func(status int)) {
	ctx = context.Background()
	if tracer == nil || rt.needs == permissionOpen { // probes are not worth a trace
		return ctx, func(int) {}
	}
	ctx = propagation.TraceContext{}.Extract(ctx, headers{request})
	ctx, span := tracer.Start(ctx, rt.method+" "+rt.path, trace.WithSpanKind(trace.SpanKindServer))
	return ctx, func(status int) {
		if span.IsRecording() {
			span.SetAttributes(attribute.String("http.request.method", rt.method), attribute.String("http.route", rt.path),
				attribute.Int("http.response.status_code", status))
			if status >= fasthttp.StatusInternalServerError {
				span.SetStatus(codes.Error, "")
			}
		}
		span.End()
	}
}
