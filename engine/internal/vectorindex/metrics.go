package vectorindex

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics count the work on all indexes.
type Metrics struct {
	indexed           prometheus.Counter
	rebuilds          prometheus.Counter
	checkpointSeconds prometheus.Histogram
	retrainings       *prometheus.CounterVec
}

// NewMetrics returns the metrics and registers them, unless registry is nil. It also registers sums
// over all hot sets and all indexes. The last two parameters are functions that call their argument
// for every hot set and for every index.
func NewMetrics(registry prometheus.Registerer, eachHotSet func(func(*HotSet)), each func(func(*Index))) *Metrics {
	m := &Metrics{
		indexed: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_indexed_vectors_total",
			Help: "Vectors put into graphs."}),
		rebuilds: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_index_rebuilds_total",
			Help: "Graphs built again because their checkpoint was missing parts or damaged."}),
		checkpointSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "vectord_index_checkpoint_duration_seconds", Help: "Time to write the checkpoint of one graph.",
			Buckets: prometheus.ExponentialBuckets(0.01, 3, 8)}),
		retrainings: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_index_retrainings_total",
			Help: "Graphs rebuilt with newly trained codes, by reason: config or drift."}, []string{"reason"}),
	}
	if registry == nil {
		return m
	}
	registry.MustRegister(m.indexed, m.rebuilds, m.checkpointSeconds, m.retrainings)
	gauge := func(name, help string, value func() float64) {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	sum := func(name, help string, of func(*Index) int) {
		gauge(name, help, func() float64 {
			total := 0
			each(func(x *Index) { total += of(x) })
			return float64(total)
		})
	}
	sum("vectord_index_graph_vectors", "Vectors in graphs.", (*Index).Indexed)
	sum("vectord_index_waiting_vectors", "Vectors that are not in a graph; every search scans them.", (*Index).Waiting)
	sum("vectord_index_apart_vectors", "Vectors that do not fit the codes of their graph; every search scans them.",
		(*Index).outlierCount)
	sum("vectord_index_paged_bytes", "Codes of graphs that are on disk or in the system's page cache.",
		func(x *Index) int { return int(x.PagedBytes()) })
	sum("vectord_index_unsaved_changes", "Changed slots since the last checkpoints.",
		func(x *Index) int { return int(x.unsaved.Load()) })
	sum("vectord_index_retraining_shards", "Shards whose graph is being replaced by one with new codes.",
		func(x *Index) int {
			if x.next.Load() != nil {
				return 1
			}
			return 0
		})
	gauge("vectord_index_unsaved_age_seconds", "Age of the oldest checkpoint that lacks changes; 0 if there is none.",
		func() float64 {
			var oldest time.Duration
			each(func(x *Index) {
				if x.unsaved.Load() > 0 {
					oldest = max(oldest, time.Since(time.UnixMilli(x.builder.savedAt.Load())))
				}
			})
			return oldest.Seconds()
		})

	hotSum := func(of func(*HotSet) int64) func() float64 {
		return func() float64 {
			var total int64
			eachHotSet(func(h *HotSet) { total += of(h) })
			return float64(total)
		}
	}
	counter := func(name, help string, value func(*HotSet) *atomic.Uint64) {
		registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help},
			hotSum(func(h *HotSet) int64 { return int64(value(h).Load()) })))
	}
	counter("vectord_hot_set_hits_total", "Vectors found in the hot set; each saved a read of storage.",
		func(h *HotSet) *atomic.Uint64 { return &h.hits })
	counter("vectord_hot_set_misses_total", "Vectors that were not in the hot set and were read from storage.",
		func(h *HotSet) *atomic.Uint64 { return &h.misses })
	counter("vectord_hot_set_promotions_total", "Vectors that moved to the hot set's main queue after repeated use.",
		func(h *HotSet) *atomic.Uint64 { return &h.promoted })
	counter("vectord_hot_set_evictions_total", "Vectors evicted from the hot set.",
		func(h *HotSet) *atomic.Uint64 { return &h.evicted })
	gauge("vectord_hot_set_vectors", "Vectors in the hot set.", hotSum((*HotSet).vectors))
	gauge("vectord_hot_set_capacity_bytes", "The hot set's memory limit; vectord_memory_bytes shows its use.",
		hotSum(func(h *HotSet) int64 { return h.capacityBytes.Load() }))
	return m
}
