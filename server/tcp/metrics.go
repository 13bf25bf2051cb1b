package tcpserver

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/internal/wire"
)

// metrics counts what the server does. The counters of each frame type are looked up only once.
type metrics struct {
	connections prometheus.Gauge
	dropped     prometheus.Counter
	frames      [wire.FrameGoaway + 1]prometheus.Counter // by type; index 0 counts unknown types
	errors      *prometheus.CounterVec
	messages    prometheus.Counter
	duration    [wire.FrameGoaway + 1]prometheus.Observer
}

func newMetrics(r *prometheus.Registry) *metrics {
	m := &metrics{
		connections: prometheus.NewGauge(prometheus.GaugeOpts{Name: "vectord_tcp_connections",
			Help: "Connections of the TCP protocol."}),
		dropped: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_tcp_connections_dropped_total",
			Help: "Connections closed to make room: those that said no hello yet, and new ones of a full server."}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_tcp_errors_total",
			Help: "Frames of the TCP protocol that were answered by an error, by its code."}, []string{"code"}),
		messages: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_tcp_messages_total",
			Help: "Tasks and calls that came in batches of the TCP protocol."}),
	}
	frames := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_tcp_frames_total",
		Help: "Frames that came over the TCP protocol, by type."}, []string{"type"})
	duration := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "vectord_tcp_frame_duration_seconds",
		Help: "From the arrival of a frame to its response, by type.", Buckets: prometheus.ExponentialBuckets(0.0001, 4, 10)},
		[]string{"type"})
	for t := range m.frames {
		m.frames[t] = frames.WithLabelValues(wire.FrameType(t).String())
		m.duration[t] = duration.WithLabelValues(wire.FrameType(t).String())
	}
	r.MustRegister(m.connections, m.dropped, frames, m.errors, m.messages, duration)
	return m
}

// known returns the index of a frame type in metrics.
func known(t wire.FrameType) wire.FrameType {
	if t > wire.FrameGoaway {
		return 0
	}
	return t
}

func (m *metrics) answered(f *frame) {
	m.duration[known(f.Type)].Observe(time.Since(f.arrived).Seconds())
}
