package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
)

// Filtered measures filtered searches and unfiltered ones on the same graph, inside this process.
// For each percentage in Keep there are two kinds of filters. One lets random base vectors pass,
// the same ones for all queries. The other lets the vectors pass that are farthest from the center
// of the query's cluster, so that almost nothing near the query matches.
type Filtered struct {
	ANN          // Ef contains one number; empty: the lowest ef that reaches RecallTarget without a filter
	Keep         []float64
	RecallTarget float64
}

// FilteredReport is the result of Filtered.
type FilteredReport struct {
	ANNReport               // without its rows
	Ef        int           `json:"ef"`
	Filtered  []FilteredRow `json:"rows"` // the first row has no filter
}

// FilteredRow is the result for filters of one kind. The latencies are those of single queries,
// each on one thread.
type FilteredRow struct {
	Kind  string  `json:"kind"` // none, random or far
	Keep  float64 `json:"keep"` // percentage of the base vectors
	Plans Plans   `json:"plans"`
	ANNRow
	RowsScored float64 `json:"rows_scored"` // codes compared per query, on average
	Short      int     `json:"short"`       // queries that found fewer than k points although k points match
}

// Plans counts how many searches used each plan.
type Plans [hnsw.PlanScan + 1]int

// String lists the plans that were used, with their shares.
func (p Plans) String() string {
	total := 0
	for _, n := range p {
		total += n
	}
	var parts []string
	for plan, n := range p {
		switch n {
		case 0:
		case total:
			return hnsw.Plan(plan).String()
		default:
			parts = append(parts, fmt.Sprintf("%s %.3g %%", hnsw.Plan(plan), 100*float64(n)/float64(total)))
		}
	}
	return strings.Join(parts, ", ")
}

// MarshalText returns the same text as String.
func (p Plans) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

func (f *Filtered) validate() error {
	probe := f.ANN
	if len(f.Ef) == 0 {
		probe.Ef = []int{f.K}
	}
	if err := probe.validate(); err != nil {
		return err
	}
	switch {
	case len(f.Ef) > 1:
		return fmt.Errorf("ef: %d given, must be one", len(f.Ef))
	case len(f.Ef) == 0 && !(f.RecallTarget > 0 && f.RecallTarget < 1):
		return fmt.Errorf("recall target: %v invalid, must be between 0 and 1", f.RecallTarget)
	case len(f.Keep) == 0:
		return errors.New("keep: none given")
	}
	for _, keep := range f.Keep {
		if !(keep > 0 && keep <= 100) {
			return fmt.Errorf("keep: %v invalid, must be above 0 and at most 100", keep)
		}
	}
	return nil
}

// Run runs the benchmark. progress is called before each step that takes long. If ctx ends, Run
// returns its error.
func (f *Filtered) Run(ctx context.Context, progress func(step string)) (FilteredReport, error) {
	if err := f.validate(); err != nil {
		return FilteredReport{}, err
	}
	graph, built, err := f.open(ctx, progress)
	if err != nil {
		return FilteredReport{}, err
	}
	defer graph.Close()
	report := FilteredReport{ANNReport: built}

	progress(fmt.Sprintf("finding the true neighbors of %d queries among %d vectors", f.Queries.Len(), f.Base.Len()))
	sets := newFilterSets(f)
	if err := sets.make(ctx); err != nil {
		return FilteredReport{}, err
	}
	search := annSearch{ANN: &f.ANN, graph: graph, distance: sets.distance, cases: sets.all}
	if len(f.Ef) == 1 {
		report.Ef = f.Ef[0]
	} else if report.Ef, err = search.efFor(ctx, f.RecallTarget); err != nil {
		return FilteredReport{}, err
	}
	report.Filtered, err = f.rows(ctx, progress, &search, sets, report.Ef)
	return report, err
}

// Each row is measured filterRounds times, for at least filterSeconds each time. The rows take
// turns, so that other load on the machine affects all of them equally. A row contains the medians.
const (
	filterRounds  = 5
	filterSeconds = 0.2
)

// rows measures all rows.
func (f *Filtered) rows(ctx context.Context, progress func(string), search *annSearch,
	sets *filterSets, ef int) ([]FilteredRow, error) {
	rows, all := []FilteredRow{{Kind: "none", Keep: 100}}, []cases{sets.all}
	for i, keep := range f.Keep {
		rows, all = append(rows, FilteredRow{Kind: "random", Keep: keep}), append(all, sets.random[i])
	}
	for i, keep := range f.Keep {
		rows, all = append(rows, FilteredRow{Kind: "far", Keep: keep}), append(all, sets.far[i])
	}
	for i := range rows {
		progress(fmt.Sprintf("measuring the recall: %s, %g %%", rows[i].Kind, rows[i].Keep))
		search.cases = all[i]
		m, err := search.count(ctx, ef)
		if err != nil {
			return nil, err
		}
		rows[i].Plans, rows[i].ANNRow, rows[i].RowsScored, rows[i].Short = m.plans, m.ANNRow, m.rows, m.short
	}
	measured := make([][filterRounds]ANNRow, len(rows))
	for round := range filterRounds {
		progress(fmt.Sprintf("searching: round %d of %d", round+1, filterRounds))
		for i := range rows {
			search.cases = all[i]
			var err error
			m := &measured[i][round]
			if m.QPS, m.Latency, err = search.clock(ctx, ef, filterSeconds); err != nil {
				return nil, err
			}
		}
	}
	for i := range rows {
		rows[i].QPS = median(measured[i][:], func(r *ANNRow) float64 { return r.QPS })
		rows[i].Latency = medianLatency(measured[i][:], func(r *ANNRow) *Latency { return &r.Latency })
	}
	return rows, nil
}

// efFor returns the lowest ef whose recall reaches the target. It increases ef in steps of a tenth.
func (s *annSearch) efFor(ctx context.Context, target float64) (int, error) {
	for ef := s.K; ; ef += max(ef/10, 1) {
		if ef > api.MaxEf {
			return 0, fmt.Errorf("recall target: %v is not reached at ef %d", target, api.MaxEf)
		}
		if m, err := s.count(ctx, ef); err != nil || m.Recall >= target {
			return ef, err
		}
	}
}

// filterClusters is the number of clusters of the queries. Their centers are random base vectors.
const filterClusters = 64

// filterSets contains the filters of the benchmark, and the true neighbors of each query under
// them.
type filterSets struct {
	*Filtered
	distance    func(a, b []float32) float32
	all         cases
	random, far []cases // in the order of Keep
}

func newFilterSets(f *Filtered) *filterSets {
	s := &filterSets{Filtered: f, distance: index.DistanceFunc(f.Metric), all: newCases(f.Queries.Len())}
	for range f.Keep {
		s.random, s.far = append(s.random, newCases(f.Queries.Len())), append(s.far, newCases(f.Queries.Len()))
	}
	return s
}

// make creates the filters and finds the true neighbors under them.
func (s *filterSets) make(ctx context.Context) error {
	n := s.Base.Len()
	// Always use the same filters, so that runs can be compared.
	rng := rand.New(rand.NewPCG(3, 4))
	for i, keep := range s.Keep {
		filter := s.filter(rng.Perm(n), keep)
		for q := range s.random[i].filters {
			s.random[i].filters[q] = filter
		}
	}
	centers := make([][]float32, min(filterClusters, n))
	for i := range centers {
		centers[i] = s.Base.At(rng.IntN(n))
	}
	byCenter := make([][]*index.Filter, len(centers)) // for each center, in the order of Keep
	err := Each(ctx, runtime.GOMAXPROCS(0), len(centers), func(c int) error {
		rows := make([]int, n)
		distances := s.distances(nil, centers[c])
		for row := range rows {
			rows[row] = row
		}
		slices.SortFunc(rows, func(a, b int) int { return cmp.Compare(distances[b], distances[a]) })
		for _, keep := range s.Keep {
			byCenter[c] = append(byCenter[c], s.filter(rows, keep))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return Each(ctx, runtime.GOMAXPROCS(0), s.Queries.Len(), func(q int) error {
		query := s.Queries.At(q)
		nearest := 0
		for c := range centers {
			if s.distance(query, centers[c]) < s.distance(query, centers[nearest]) {
				nearest = c
			}
		}
		distances := s.distances(nil, query)
		s.all.settle(q, s.K, distances)
		for i := range s.Keep {
			s.far[i].filters[q] = byCenter[nearest][i]
			s.random[i].settle(q, s.K, distances)
			s.far[i].settle(q, s.K, distances)
		}
		return nil
	})
}

// filter returns a filter that lets the first rows pass: the given percentage of all rows, but at
// least one row.
func (s *filterSets) filter(rows []int, percent float64) *index.Filter {
	f := &index.Filter{Slots: index.Bitset{}.Grow(len(rows)),
		Count: max(int(math.Round(float64(len(rows))*percent/100)), 1)}
	for _, row := range rows[:f.Count] {
		f.Slots.Set(uint32(row))
	}
	return f
}

// distances appends the distances between v and all base vectors.
func (s *filterSets) distances(dst []float32, v []float32) []float32 {
	for row := range s.Base.Len() {
		dst = append(dst, s.distance(v, s.Base.At(row)))
	}
	return dst
}

// settle finds the true neighbors of a query. distances has the query's distances
// from all base vectors.
func (c *cases) settle(q, k int, distances []float32) {
	var top index.Top
	top.Reset(k)
	filter := c.filters[q]
	for row, d := range distances {
		if filter == nil || filter.Slots.Contains(uint32(row)) {
			top.Offer(index.Neighbor{Slot: uint32(row), Distance: d})
		}
	}
	nearest := top.AppendSorted(nil)
	c.set(q, len(nearest), nearest[len(nearest)-1].Distance)
}

// WriteTable prints the report as a table. The column "p99 ratio" compares each row with the first
// one, which has no filter.
func (r *FilteredReport) WriteTable(w io.Writer) error {
	r.writeHead(w)
	fmt.Fprintf(w, "ef %d\n\n", r.Ef)
	rows := make([][]string, len(r.Filtered))
	for i, row := range r.Filtered {
		rows[i] = append([]string{row.Kind, fmt.Sprintf("%g", row.Keep), row.Plans.String(), fmt.Sprintf("%.4f", row.Recall),
			fmt.Sprintf("%.0f", row.QPS)}, row.cells()...)
		rows[i] = append(rows[i], fmt.Sprintf("%.2f", row.P99/r.Filtered[0].P99), fmt.Sprintf("%.0f", row.RowsScored),
			strconv.Itoa(row.Short))
	}
	header := append([]string{"filter", "keep %", "plan", "recall", "queries/s"}, latencyHeader...)
	return Table(w, append(header, "p99 ratio", "rows scored", "short"), rows)
}
