package shard

import "github.com/prometheus/client_golang/prometheus"

// Metrics are the counters of searches. All shards of a process share them.
type Metrics struct {
	plans      [searchPlans]prometheus.Counter // searches by plan
	retries    prometheus.Counter
	widened    prometheus.Counter
	Candidates prometheus.Counter
	exact      prometheus.Counter
}

// NewMetrics creates the metrics. registry may be nil; then they are not registered.
func NewMetrics(registry prometheus.Registerer) *Metrics {
	m := &Metrics{
		widened: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_search_widened_total",
			Help: "Searches repeated with more candidates, because the query was far from all points or among very dense ones."}),
		retries: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_search_retries_total",
			Help: "Searches that were repeated because a candidate changed while they ran."}),
		Candidates: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_search_candidates_total",
			Help: "Vectors that searches compared at full precision to choose their hits."}),
		exact: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_searches_exact_total",
			Help: "Searches whose answer was exact, because their plan compared all matching vectors."}),
	}
	searches := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_search_plans_total",
		Help: "Searches of vectors in a shard, by plan: exact, list, sparse, examples, fresh, walk, filtered, scan or none."},
		[]string{"plan"})
	for p := range m.plans {
		m.plans[p] = searches.WithLabelValues(searchPlan(p).String())
	}
	if registry != nil {
		registry.MustRegister(searches, m.retries, m.widened, m.Candidates, m.exact)
	}
	return m
}
