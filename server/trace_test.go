package server

import (
	"testing"

	"github.com/valyala/fasthttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// BenchmarkTraced measures what tracing adds to each request if one in a hundred is traced.
func BenchmarkTraced(b *testing.B) {
	provider := sdk.NewTracerProvider(sdk.WithBatcher(tracetest.NewNoopExporter()),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(0.01))))
	defer provider.Shutdown(b.Context())
	tracer := provider.Tracer("test")
	rt := &route{method: "POST", path: "/collections/{name}/points/query", needs: permissionRead}
	var header fasthttp.RequestHeader
	b.ReportAllocs()
	for b.Loop() {
		_, end := traced(tracer, rt, &header)
		end(fasthttp.StatusOK)
	}
}
