package grpcserver

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
)

// durationBuckets are the buckets of the call duration, in seconds.
var durationBuckets = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}

// metrics counts what the server does. The values of labels come from the method table and from
// gRPC's codes, never from a call, so there is a limited number of them.
type metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	inFlight prometheus.Gauge
	dropped  prometheus.Counter
}

func newMetrics(r prometheus.Registerer) *metrics {
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "vectord_grpc_requests_total",
			Help: "Calls answered, by method and code.",
		}, []string{"method", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "vectord_grpc_request_duration_seconds",
			Help:    "Time from a call's header to its encoded response, by method.",
			Buckets: durationBuckets,
		}, []string{"method"}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "vectord_grpc_requests_in_flight",
			Help: "Calls being served.",
		}),
		dropped: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "vectord_grpc_connections_dropped_total",
			Help: "Connections closed to make room: idle ones without a valid credential, and new ones of a full server.",
		}),
	}
	r.MustRegister(m.requests, m.duration, m.inFlight, m.dropped)
	return m
}

// answered counts one answered call.
func (m *metrics) answered(method string, code codes.Code, took time.Duration) {
	m.requests.WithLabelValues(method, code.String()).Inc()
	m.duration.WithLabelValues(method).Observe(took.Seconds())
}
