package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/redirect"
	"github.com/vectord/vectord/internal/tracing"
)

// tracingOptions configure startTracing.
type tracingOptions struct {
	URL string // of the collector, such as http://localhost:4318/v1/traces
	// Share is the fraction of requests that are traced, from 0 to 1. It applies only to requests
	// whose client has not decided whether to trace them.
	Share  float64
	Logger *slog.Logger
}

// startTracing returns a tracer whose spans are sent to a collector in the background. If the
// collector does not answer or is too slow, spans are dropped, and requests do not wait. The
// function stop sends the remaining spans, until its context ends.
func startTracing(o tracingOptions) (tracer trace.Tracer, stop func(context.Context) error, err error) {
	u, err := url.Parse(o.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return nil, nil, api.Errorf(api.KindInvalid,
			"%q is not the URL of a collector, expected one such as http://localhost:4318/v1/traces", o.URL)
	}
	if !(o.Share >= 0 && o.Share <= 1) {
		return nil, nil, api.Errorf(api.KindInvalid, "share of traced requests: %v invalid, must be from 0 to 1", o.Share)
	}
	if u.Path == "" || u.Path == "/" {
		u.Path = "/v1/traces" // as OpenTelemetry's own programs do
	}
	exporter, err := otlptracehttp.New(context.Background(), otlptracehttp.WithEndpointURL(u.String()),
		otlptracehttp.WithProxy(proxyUnlessRedirected))
	if err != nil {
		return nil, nil, fmt.Errorf("export traces to %s: %w", o.URL, err)
	}
	losses := rate.Sometimes{Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		losses.Do(func() { o.Logger.Warn("traces were lost", "error", err) })
	}))
	provider := sdk.NewTracerProvider(
		sdk.WithBatcher(exporter),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(o.Share))),
		sdk.WithResource(resource.NewSchemaless(attribute.String("service.name", "vectord"),
			attribute.String("service.version", api.Version))))
	return provider.Tracer(tracing.Scope), provider.Shutdown, nil
}

// proxyUnlessRedirected keeps the keys in OTEL_EXPORTER_OTLP_HEADERS from other hosts. The exporter
// has no option for redirects, and with a client of our own it would ignore its settings for TLS.
func proxyUnlessRedirected(r *http.Request) (*url.URL, error) {
	if r.Response != nil {
		if err := redirect.Check(r, []*http.Request{r.Response.Request}); err != nil {
			return nil, err
		}
	}
	return http.ProxyFromEnvironment(r)
}
