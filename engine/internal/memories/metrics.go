package memories

import "github.com/prometheus/client_golang/prometheus"

// Metrics are the counters of memories. All DBs of a process share them.
type Metrics struct {
	stored    *prometheus.CounterVec
	searches  *prometheus.CounterVec
	forgotten prometheus.Counter
}

// NewMetrics creates the metrics. If registry is nil, the metrics are not registered.
func NewMetrics(registry prometheus.Registerer) *Metrics {
	m := &Metrics{
		stored: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_memories_stored_total",
			Help: "Memories stored without a task, by outcome: created, skipped, refreshed, linked or superseded."},
			[]string{"outcome"}),
		searches: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_memory_searches_total",
			Help: "Searches of memories, by what was scored: text, similar (similarity alone), all, or candidates (too many matched)."},
			[]string{"scored"}),
		forgotten: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_memories_forgotten_total",
			Help: "Memories deleted by requests to forget them."}),
	}
	if registry != nil {
		registry.MustRegister(m.stored, m.searches, m.forgotten)
	}
	return m
}
