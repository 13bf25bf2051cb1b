package engine

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// metrics are the engine's own counters. All DBs of a process share them.
type metrics struct {
	searches map[api.SearchKind]prometheus.Counter
	shards   *shard.Metrics
	applied  *prometheus.CounterVec
	expired  prometheus.Counter

	refusedForDisk   prometheus.Counter
	refusedForMemory prometheus.Counter

	memories *memories.Metrics

	recallMeasurements prometheus.Counter
	recallSeconds      prometheus.Counter
}

// newMetrics creates the metrics. registry may be nil; then they are not registered.
func newMetrics(p *Process, registry prometheus.Registerer) *metrics {
	m := &metrics{
		searches: map[api.SearchKind]prometheus.Counter{},
		shards:   shard.NewMetrics(registry),
		applied: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_applied_commands_total",
			Help: "Commands applied, by outcome: ok, refused or repeated (an idempotency key seen before)."},
			[]string{"outcome"}),
		expired: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_expired_points_total",
			Help: "Points removed because they expired."}),
		memories: memories.NewMetrics(registry),
		recallMeasurements: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_recall_measurements_total",
			Help: "Measurements of a shard's recall."}),
		recallSeconds: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_recall_work_seconds_total",
			Help: "Time spent measuring recall, without pauses; usually at most a tenth of one core."}),
	}
	searches := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_searches_total",
		Help: "Searches that were answered or ran out of time, by kind: query, batch, groups, memories or documents."},
		[]string{"kind"})
	for _, kind := range []api.SearchKind{api.SearchedPoints, api.SearchedBatch, api.SearchedGroups,
		api.SearchedMemories, api.SearchedDocuments} {
		m.searches[kind] = searches.WithLabelValues(string(kind))
	}
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_writes_refused_total",
		Help: "Writes refused because too little disk or memory was left."}, []string{"reason"})
	m.refusedForDisk, m.refusedForMemory = refused.WithLabelValues("disk"), refused.WithLabelValues("memory")
	if registry == nil {
		return m
	}
	registry.MustRegister(searches, m.applied, m.expired, refused, m.recallMeasurements, m.recallSeconds, recallCollector{p})
	gauge := func(name, help string, value func() float64) {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	sum := func(of func(*shard.Shard) int64) func() float64 {
		return func() float64 {
			var total int64
			p.eachShard(func(s *shard.Shard) { total += of(s) })
			return float64(total)
		}
	}
	gauge("vectord_command_version", "The active version of commands, which all nodes know.",
		p.ofMain(func(db *DB) int { return int(db.Version()) }))
	gauge("vectord_collections", "Collections.", p.ofMain(func(db *DB) int { return db.catalog.Count() }))
	gauge("vectord_points", "Points of all collections.", func() float64 { return float64(p.Points()) })
	pending := func(of func(*pendingWrite) int) func() float64 {
		return func() (total float64) {
			p.each(func(db *DB) {
				for _, w := range db.pending.committed() {
					total += float64(of(&w))
				}
			})
			return total
		}
	}
	gauge("vectord_pending_writes", "Writes by filter that were accepted and continue in the background.",
		pending(func(*pendingWrite) int { return 1 }))
	gauge("vectord_pending_write_points", "Points that these writes still have to change.",
		pending(func(w *pendingWrite) int { return max(w.Left, 0) }))
	owners := map[string]func() float64{
		"graph":  sum(func(s *shard.Shard) int64 { return s.Memory().Graphs }),
		"fresh":  sum(func(s *shard.Shard) int64 { return s.Memory().Buffer }),
		"sparse": sum(func(s *shard.Shard) int64 { return s.Memory().Sparse }),
		"slots":  sum(func(s *shard.Shard) int64 { return s.Memory().Slots }),
		"fields": sum(func(s *shard.Shard) int64 { return s.Memory().Fields }),
		"words":  sum(func(s *shard.Shard) int64 { return s.Memory().Texts }),
		"hot_set": func() (total float64) {
			p.eachHotSet(func(h *vectorindex.HotSet) { total += float64(h.MemoryBytes()) })
			return total
		},
		"tasks":   func() float64 { return float64(p.taskBytes()) },
		"program": func() float64 { return runtimeBytes },
		"storage": func() float64 { return float64(storageBytes(p.memoryLimit)) },
	}
	for owner, value := range owners {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_memory_bytes",
			Help: "Memory by owner; for storage, its limit.", ConstLabels: prometheus.Labels{"owner": owner}}, value))
	}
	gauge("vectord_memory_limit_bytes", "The memory limit; 0 means none.",
		func() float64 { return float64(p.memoryLimit) })
	return m
}

// recallSeriesMax is how many collections have their own series of recall.
const recallSeriesMax = 100

// recallCollector exports the recall of each collection. Collection names become labels, so only
// the recallSeriesMax collections with the most points have series.
type recallCollector struct{ process *Process }

var (
	recallRatio = prometheus.NewDesc("vectord_recall_ratio",
		"Share of the ten nearest points that searches find, as last measured; absent before the first measurement.",
		[]string{"collection", "vector"}, nil)
	recallTarget = prometheus.NewDesc("vectord_recall_target_ratio",
		"The recall that the collection aims for; absent if it sets ef_search.", []string{"collection", "vector"}, nil)
	recallRemedy = prometheus.NewDesc("vectord_recall_remedy",
		"1 for each active remedy against low recall: int8_codes, finer_codes, more_links or scan.",
		[]string{"collection", "vector", "remedy"}, nil)
	recallEf = prometheus.NewDesc("vectord_search_ef",
		"Candidates of a search that does not set hnsw_ef.", []string{"collection", "vector"}, nil)
)

// Describe implements prometheus.Collector.
func (c recallCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- recallRatio
	descs <- recallTarget
	descs <- recallEf
	descs <- recallRemedy
}

// Collect implements prometheus.Collector.
func (c recallCollector) Collect(values chan<- prometheus.Metric) {
	type sized struct {
		catalog.Collection
		points int64
	}
	byName := map[string]*sized{}
	c.process.each(func(db *DB) {
		for _, col := range db.catalog.InUse() {
			s := byName[col.Name]
			if s == nil {
				s = &sized{Collection: *col}
				byName[col.Name] = s
			} else { // each shard of a distributed collection has its own DB
				s.Shards = slices.Concat(s.Shards, col.Shards)
			}
			for _, shard := range col.Shards {
				s.points += shard.Points.Load()
			}
		}
	})
	all := slices.SortedFunc(maps.Values(byName),
		func(a, b *sized) int { return cmp.Or(cmp.Compare(b.points, a.points), cmp.Compare(a.Name, b.Name)) })
	for _, col := range all[:min(len(all), recallSeriesMax)] {
		for _, spec := range col.Specs {
			if spec.Kind == api.DenseVector && !spec.Hidden {
				collectRecall(&col.Collection, values, spec)
			}
		}
	}
}

func collectRecall(c *catalog.Collection, values chan<- prometheus.Metric, spec *vectorindex.Spec) {
	gauge := func(desc *prometheus.Desc, value float64) {
		values <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, c.Name, spec.Name)
	}
	state := c.RecallState(spec)
	gauge(recallEf, float64(state.Ef))
	for _, remedy := range state.Remedies {
		values <- prometheus.MustNewConstMetric(recallRemedy, prometheus.GaugeValue, 1, c.Name, spec.Name, remedy)
	}
	if state.Ratio != nil {
		gauge(recallRatio, *state.Ratio)
	}
	if spec.HNSW.EfSearch == 0 {
		gauge(recallTarget, spec.HNSW.RecallTarget)
	}
}
