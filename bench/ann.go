package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/plot"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
)

const (
	// trainSample is the number of base vectors that the codec is trained with.
	trainSample = 20_000

	// annSeconds is the minimum duration of the measurement at each ef. The queries are repeated
	// for that long.
	annSeconds = 1.0
)

// ANN measures an index inside this process. It builds a graph of Base and searches it for Queries
// with each ef.
type ANN struct {
	Base, Queries *table.Vectors // for Cosine, they are normalised in place
	Truth         [][]int32      // rows of the nearest neighbors of each query; if nil, Run computes them
	Metric        api.Distance
	K             int
	M             int
	EfConstruct   int
	Codec         string // one of Codecs
	Ef            []int
	Threads       int // threads for building and searching, from 1 to ThreadsMax
}

// ThreadsMax limits the threads of a benchmark.
const ThreadsMax = 1024

// ANNReport is the result of ANN.
type ANNReport struct {
	N            int      `json:"n"`
	Dim          int      `json:"dim"`
	Metric       string   `json:"metric"`
	Codec        string   `json:"codec"`
	BuildSeconds float64  `json:"build_seconds"`   // processor time per thread, including the training of the codec
	Memory       int64    `json:"bytes_in_memory"` // memory of the graph and the codes, without the full vectors
	Rows         []ANNRow `json:"rows"`
}

// ANNRow is the result for one ef. QPS is the number of queries per second of all threads together.
// The seconds are processor time per thread, not elapsed time, so other programs on the machine
// have little influence on it. Each latency belongs to one call on one thread.
type ANNRow struct {
	Ef     int     `json:"ef"`
	Recall float64 `json:"recall"`
	QPS    float64 `json:"qps"`
	Latency
}

func (a *ANN) validate() error {
	switch {
	case !a.Metric.Valid():
		return errors.New("metric: not given")
	case a.Base.Dim != a.Queries.Dim:
		return fmt.Errorf("the queries have %d components, the base vectors %d", a.Queries.Dim, a.Base.Dim)
	case a.K < 1 || a.K > min(a.Base.Len(), api.MaxEf):
		return fmt.Errorf("k: %d invalid, must be from 1 to %d", a.K, min(a.Base.Len(), api.MaxEf))
	case len(a.Ef) == 0:
		return errors.New("ef: none given")
	case a.Threads < 1 || a.Threads > ThreadsMax:
		return fmt.Errorf("threads: %d invalid, must be from 1 to %d", a.Threads, ThreadsMax)
	}
	if err := checkCodec(a.Codec); err != nil {
		return err
	}
	for _, ef := range a.Ef {
		if ef < a.K || ef > api.MaxEf {
			return fmt.Errorf("ef: %d invalid, must be from k = %d to %d", ef, a.K, api.MaxEf)
		}
	}
	return nil
}

// Run runs the benchmark. progress is called before each step that takes long. If ctx ends, Run
// returns its error.
func (a *ANN) Run(ctx context.Context, progress func(step string)) (ANNReport, error) {
	if err := a.validate(); err != nil {
		return ANNReport{}, err
	}
	graph, report, err := a.open(ctx, progress)
	if err != nil {
		return ANNReport{}, err
	}
	defer graph.Close()
	truth := a.Truth
	if truth == nil {
		progress(fmt.Sprintf("finding the true neighbors of %d queries among %d vectors", a.Queries.Len(), a.Base.Len()))
		if truth, err = Truth(ctx, a.Metric, a.Base, a.Queries, a.K); err != nil {
			return ANNReport{}, err
		}
	}
	if err := CheckTruth(truth, a.Queries.Len(), a.K, a.Base.Len()); err != nil {
		return ANNReport{}, err
	}

	search := annSearch{ANN: a, graph: graph, distance: index.DistanceFunc(a.Metric), cases: newCases(a.Queries.Len())}
	for q := range a.Queries.Len() {
		search.cases.set(q, a.K, search.distance(a.Queries.At(q), a.Base.At(int(truth[q][a.K-1]))))
	}
	for _, ef := range a.Ef {
		progress(fmt.Sprintf("searching with ef %d", ef))
		m, err := search.measure(ctx, ef)
		if err != nil {
			return ANNReport{}, err
		}
		report.Rows = append(report.Rows, m.ANNRow)
	}
	return report, nil
}

// open normalises the vectors if necessary, builds the graph, and returns it with the first part of
// the report.
func (a *ANN) open(ctx context.Context, progress func(step string)) (*hnsw.Graph, ANNReport, error) {
	if a.Metric == api.Cosine {
		a.Base.Normalize()
		a.Queries.Normalize()
	}
	progress(fmt.Sprintf("building the graph of %d vectors on %d threads", a.Base.Len(), a.Threads))
	begin := CPUTime()
	graph, err := a.build(ctx)
	if err != nil {
		return nil, ANNReport{}, err
	}
	return graph, ANNReport{N: a.Base.Len(), Dim: a.Base.Dim, Metric: a.Metric.String(), Codec: codecName(graph.Codec()),
		BuildSeconds: a.seconds(begin), Memory: graph.MemoryBytes()}, nil
}

// seconds returns the processor time per thread since begin.
func (a *ANN) seconds(begin time.Duration) float64 {
	return (CPUTime() - begin).Seconds() / float64(a.Threads)
}

// build trains a codec with a sample of the base vectors. Then it inserts all base vectors into a
// graph.
func (a *ANN) build(ctx context.Context) (*hnsw.Graph, error) {
	n := a.Base.Len()
	sample := make([][]float32, min(n, trainSample))
	// Always use the same sample, so that runs can be compared.
	random := rand.New(rand.NewPCG(1, 2))
	for i, row := range random.Perm(n)[:len(sample)] {
		sample[i] = a.Base.At(row)
	}
	codec, err := trainCodec(a.Codec, a.Metric, a.Base.Dim, sample)
	if err != nil {
		return nil, err
	}
	graph, err := hnsw.New(codec, hnsw.Config{M: a.M, EfConstruction: a.EfConstruct, MaxSlots: uint32(n)})
	if err != nil {
		return nil, err
	}
	batch := hnsw.Batch{Slots: make([]uint32, n), Burst: n}
	for row := range batch.Slots {
		batch.Slots[row] = uint32(row)
	}
	batch.Read = func(slots []uint32, use func(uint32, []float32) error) (err error) {
		for i := 0; i < len(slots) && err == nil; i++ {
			err = use(slots[i], a.Base.At(int(slots[i])))
		}
		return err
	}
	batch.Run = hnsw.Goroutines(a.Threads)
	if err := graph.InsertBatch(ctx, batch); err != nil {
		graph.Close()
		return nil, err
	}
	return graph, nil
}

// cases contains the filter of each query, and the distances that its correct results may have.
type cases struct {
	filters []*index.Filter // a nil filter lets every point pass
	wanted  []int           // number of neighbors that exist, at most k
	bounds  []float32       // distance of the farthest of these neighbors
}

func newCases(queries int) cases {
	return cases{make([]*index.Filter, queries), make([]int, queries), make([]float32, queries)}
}

func (c *cases) set(q, wanted int, bound float32) { c.wanted[q], c.bounds[q] = wanted, bound }

// annSearch searches a graph.
type annSearch struct {
	*ANN
	graph    *hnsw.Graph
	distance func(a, b []float32) float32
	cases    cases
}

// measurement is the result of the searches with one ef.
type measurement struct {
	ANNRow
	plans Plans
	rows  float64 // codes compared per search, on average
	short int     // searches that found fewer neighbors than exist
}

// count searches for every query once and counts the correct results.
func (s *annSearch) count(ctx context.Context, ef int) (measurement, error) {
	m := measurement{ANNRow: ANNRow{Ef: ef}}
	right, wanted, rows := 0, 0, 0
	searcher := newANNSearcher(s, ef)
	for q := range s.Queries.Len() {
		if ctx.Err() != nil {
			return m, ctx.Err()
		}
		found := searcher.search(q)
		for _, n := range found {
			if n.Distance <= s.cases.bounds[q] {
				right++
			}
		}
		wanted += s.cases.wanted[q]
		if len(found) < s.cases.wanted[q] {
			m.short++
		}
		m.plans[searcher.work.Plan]++
		rows += searcher.work.Rows
	}
	m.Recall, m.rows = float64(right)/float64(wanted), float64(rows)/float64(s.Queries.Len())
	return m, nil
}

// measure searches for every query once, to warm up and to compute the recall. Then it measures the
// speed for about annSeconds.
func (s *annSearch) measure(ctx context.Context, ef int) (measurement, error) {
	m, err := s.count(ctx, ef)
	if err != nil {
		return m, err
	}
	m.QPS, m.Latency, err = s.clock(ctx, ef, annSeconds)
	return m, err
}

// clock repeats the queries for the given number of seconds. It returns the queries per second of
// processor time of each thread, and the latencies of the calls.
func (s *annSearch) clock(ctx context.Context, ef int, seconds float64) (qps float64, each Latency, err error) {
	took := make([][]time.Duration, s.Threads)
	var next atomic.Int64
	var threads sync.WaitGroup
	begin, beginCPU := time.Now(), CPUTime()
	for thread := range s.Threads {
		threads.Go(func() {
			searcher := newANNSearcher(s, ef)
			for ctx.Err() == nil {
				q := int(next.Add(1)) - 1
				if q >= s.Queries.Len() && time.Since(begin).Seconds() > seconds {
					return
				}
				start := time.Now()
				searcher.search(q % s.Queries.Len())
				took[thread] = append(took[thread], time.Since(start))
			}
		})
	}
	threads.Wait()
	busy := s.seconds(beginCPU)
	if ctx.Err() != nil {
		return 0, Latency{}, ctx.Err()
	}
	all := slices.Concat(took...)
	return float64(len(all)) / busy, LatencyOf(all), nil
}

// annSearcher searches on one thread. It keeps its buffers between calls.
type annSearcher struct {
	*annSearch
	params hnsw.Params
	work   hnsw.Work // work of the last search
	found  []index.Neighbor
	slots  []uint32  // slots of the candidates
	exact  []float32 // distances of the candidates
	top    index.Top
}

func newANNSearcher(s *annSearch, ef int) *annSearcher {
	a := &annSearcher{annSearch: s}
	a.params = hnsw.Params{K: s.K, Depth: s.graph.Codec().Depth(s.K), Plausible: true, Ef: ef, Work: &a.work}
	return a
}

// search answers query q like a server does: it searches the graph for the best candidates by their
// codes, and sorts them by the distances of the full vectors. The result is valid until the next
// call.
func (s *annSearcher) search(q int) []index.Neighbor {
	s.params.Filter = s.cases.filters[q]
	s.found = s.graph.Search(s.found[:0], s.Queries.At(q), s.params)
	s.slots = s.slots[:0]
	for _, n := range s.found {
		s.slots = append(s.slots, n.Slot)
	}
	s.exact = slices.Grow(s.exact[:0], len(s.slots))[:len(s.slots)]
	index.Distances(s.Metric, s.exact, s.Queries.At(q), s.Base.Data, s.slots)
	s.top.Reset(s.K)
	for i, slot := range s.slots {
		s.top.Offer(index.Neighbor{Slot: slot, Distance: s.exact[i]})
	}
	return s.top.AppendSorted(s.found[:0])
}

// WriteTable prints the report as a table.
func (r *ANNReport) WriteTable(w io.Writer) error {
	r.writeHead(w)
	rows := make([][]string, len(r.Rows))
	for i, row := range r.Rows {
		rows[i] = append([]string{strconv.Itoa(row.Ef), fmt.Sprintf("%.4f", row.Recall), fmt.Sprintf("%.0f", row.QPS)},
			row.cells()...)
	}
	return Table(w, append([]string{"ef", "recall", "queries/s"}, latencyHeader...), rows)
}

// writeHead prints a line about the graph and an empty line.
func (r *ANNReport) writeHead(w io.Writer) {
	fmt.Fprintf(w, "%d × %d %s · codec %s · built in %.2f s (%.0f/s) · %.1f MiB (%.0f bytes a vector)\n\n", r.N, r.Dim,
		r.Metric, r.Codec, r.BuildSeconds, float64(r.N)/r.BuildSeconds, float64(r.Memory)/(1<<20),
		float64(r.Memory)/float64(r.N))
}

var latencyHeader = []string{"mean µs", "p50 µs", "p95 µs", "p99 µs"}

func (l Latency) cells() []string {
	cells := make([]string, 0, len(latencyHeader))
	for _, x := range []float64{l.Mean, l.P50, l.P95, l.P99} {
		cells = append(cells, fmt.Sprintf("%.0f", x))
	}
	return cells
}

// PlotPoints returns the rows as points for a plot.
func (r *ANNReport) PlotPoints() []plot.Point {
	points := make([]plot.Point, len(r.Rows))
	for i, row := range r.Rows {
		points[i] = plot.Point{X: row.Recall, Y: row.QPS, Label: fmt.Sprintf("ef %d", row.Ef)}
	}
	return points
}
