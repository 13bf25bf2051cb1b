package server

import (
	"bytes"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/service"
)

// Reasons for refusing requests, the values of the label "reason" of rejected_total.
const (
	reasonUnauthenticated = "unauthenticated"
	reasonForbidden       = "forbidden"
	reasonTooLarge        = "too_large"
	reasonOverloaded      = "overloaded"
	reasonMalformed       = "malformed"
)

// durationBuckets are the buckets of the request duration, in seconds.
var durationBuckets = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}

// metrics counts what the server does. The values of labels come from the route table and from
// constants, never from a request, so there is a limited number of them.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	rejected *prometheus.CounterVec
	inFlight prometheus.Gauge
	dropped  prometheus.Counter
	routes   []*routeMetrics // of the rows of the route table; does not change after New
}

func newMetrics(o *Options, waiting *atomic.Int64) *metrics {
	m := &metrics{
		registry: o.Metrics,
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "vectord_http_requests_total",
			Help: "Requests answered, by route, method and status code.",
		}, []string{"route", "method", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "vectord_http_request_duration_seconds",
			Help:    "Time from a request's header to its encoded response, by route and method.",
			Buckets: durationBuckets,
		}, []string{"route", "method"}),
		rejected: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "vectord_http_rejected_total",
			Help: "Requests turned away before the engine was asked, by reason.",
		}, []string{"reason"}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "vectord_http_requests_in_flight",
			Help: "Requests being served.",
		}),
	}
	m.dropped = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "vectord_http_connections_dropped_total",
		Help: "Connections closed to make room: idle ones without a valid credential, and new ones of a full server.",
	})
	waits := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "vectord_http_requests_waiting",
		Help: "Requests that wait for something to happen, such as a task to come or this node to catch up.",
	}, func() float64 { return float64(waiting.Load()) })
	reserved := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "vectord_http_memory_bytes",
		Help: "Memory reserved for the bodies of requests and for large responses.",
	}, func() float64 { return float64(o.Memory.Used()) })
	panics := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "vectord_panics_total",
		Help: "Panics that have ended a request or background work, but not the process.",
	}, func() float64 { return float64(service.Panics()) })
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "vectord_build_info",
		Help:        "Always 1; the labels say what is running.",
		ConstLabels: prometheus.Labels{"version": o.Version, "commit": o.Commit, "go_version": runtime.Version()},
	})
	info.Set(1)
	m.registry.MustRegister(m.requests, m.duration, m.rejected, m.inFlight, m.dropped, waits, reserved, panics, info)
	for _, reason := range []string{reasonUnauthenticated, reasonForbidden, reasonTooLarge, reasonOverloaded, reasonMalformed} {
		m.rejected.WithLabelValues(reason)
	}
	return m
}

// routeMetrics caches the metrics of one route, so that their labels are looked up only once. Each
// metric is created when the route first needs it.
type routeMetrics struct {
	all      *metrics
	route    *route
	succeeds atomic.Pointer[prometheus.Counter] // statusCounts with status 200
	duration atomic.Pointer[prometheus.Observer]
	byStatus sync.Map // *statusCounts by status code
}

// statusCounts counts the responses of a route with one status code.
type statusCounts struct {
	count  atomic.Uint64
	micros atomic.Uint64 // total duration
	last   atomic.Int64  // time of the last response, in milliseconds since the Unix epoch
}

// observe counts one answered request.
func (m *routeMetrics) observe(status int, took time.Duration) {
	counted, ok := m.byStatus.Load(status)
	if !ok {
		counted, _ = m.byStatus.LoadOrStore(status, new(statusCounts))
	}
	a := counted.(*statusCounts)
	a.count.Add(1)
	a.micros.Add(uint64(took.Microseconds()))
	a.last.Store(time.Now().UnixMilli())
	if status != fasthttp.StatusOK {
		m.all.requests.WithLabelValues(m.route.path, m.route.method, strconv.Itoa(status)).Inc()
	} else {
		(*load(&m.succeeds, func() prometheus.Counter {
			return m.all.requests.WithLabelValues(m.route.path, m.route.method, strconv.Itoa(status))
		})).Inc()
	}
	(*load(&m.duration, func() prometheus.Observer {
		return m.all.duration.WithLabelValues(m.route.path, m.route.method)
	})).Observe(took.Seconds())
}

// load returns the pointer in p. If p is empty, it calls the function find and stores the result in
// p. This function must return the same result each time.
func load[T any](p *atomic.Pointer[T], find func() T) *T {
	if v := p.Load(); v != nil {
		return v
	}
	v := find()
	p.Store(&v)
	return &v
}

// appendText appends all metrics in the Prometheus text format.
func (m *metrics) appendText(dst []byte) ([]byte, error) {
	families, err := m.registry.Gather()
	if err != nil {
		return dst, fmt.Errorf("gather metrics: %w", err)
	}
	out := bytes.NewBuffer(dst)
	encoder := expfmt.NewEncoder(out, metricsFormat)
	for _, family := range families {
		if err := encoder.Encode(family); err != nil {
			return dst, fmt.Errorf("encode metrics: %w", err)
		}
	}
	return out.Bytes(), nil
}

var metricsFormat = expfmt.NewFormat(expfmt.TypeTextPlain)

// requestMeasures counts the responses to HTTP requests for the history.
func (m *metrics) requestMeasures() monitor.SeriesGroup {
	return monitor.SeriesGroup{
		Series: []monitor.Series{
			{Name: "requests", Unit: monitor.PerSecond, Total: true, About: "HTTP requests that were answered."},
			{Name: "request_errors", Unit: monitor.PerSecond, Total: true,
				About: "HTTP requests that failed because of the server: it was busy, or had a problem."}},
		Read: func(values []float64) {
			values[0], values[1] = 0, 0
			for _, route := range m.routes {
				route.byStatus.Range(func(status, counted any) bool {
					n := float64(counted.(*statusCounts).count.Load())
					values[0] += n
					if code := status.(int); code >= fasthttp.StatusInternalServerError || code == fasthttp.StatusTooManyRequests {
						values[1] += n
					}
					return true
				})
			}
		}}
}
