package bench

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/vectord/vectord/bench/plot"
)

const (
	// ownEngine is the engine of reports that name none. The fastest of the other engines is
	// compared with it.
	ownEngine = "vectord"

	// plainCodec is left out of the names of engines.
	plainCodec = "float32"

	// comparePlotRecall is the lowest recall in the plot of a comparison. Nobody runs a server with
	// a lower recall, and the curves lie close together below it.
	comparePlotRecall = 0.8

	compareLineMax = 1 << 20 // bytes per report
)

// compareRecalls are the recalls at which the speeds of the engines are compared.
var compareRecalls = [...]float64{0.95, 0.99}

// EngineReport is the result of one run of an engine: a line from `vectord bench ann` or from one
// of the programs in bench/peers.
type EngineReport struct {
	Engine string `json:"engine"` // empty: vectord
	Batch  int    `json:"batch"`  // queries per call; 0: one
	ANNReport
}

// variant returns the name of the engine with its codec.
func (r *EngineReport) variant() string {
	name := r.Engine
	if name == "" {
		name = ownEngine
	}
	if r.Codec != plainCodec {
		name += " " + r.Codec
	}
	return name
}

// Name returns the name of the engine with its codec, and with "batch" if each call had many
// queries.
func (r *EngineReport) Name() string {
	if r.Batch > 0 {
		return r.variant() + " batch"
	}
	return r.variant()
}

// isOwn reports whether the engine is vectord.
func (r *EngineReport) isOwn() bool { return r.Engine == "" || r.Engine == ownEngine }

// Comparison compares engines on one data set.
type Comparison struct {
	Name    string         // name of the data set
	Engines []EngineReport // the medians of each engine's runs, in the order of the input
	Runs    []int          // number of runs of each engine
}

// Compare reads reports from r, one JSON object per line, and computes the medians of each engine's
// runs. Each number has its own median. name is the name of the data set, which must be the same
// for all reports.
func Compare(name string, r io.Reader) (*Comparison, error) {
	var engines []string
	runs := make(map[string][]EngineReport)
	var first EngineReport
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, compareLineMax)
	for number := 1; lines.Scan(); number++ {
		var report EngineReport
		if err := json.Unmarshal(lines.Bytes(), &report); err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if len(engines) == 0 {
			first = report
		}
		engine := report.Name()
		switch {
		case report.N != first.N || report.Dim != first.Dim || report.Metric != first.Metric:
			return nil, fmt.Errorf("line %d: %s was measured on %d × %d %s, the first line's on %d × %d %s",
				number, engine, report.N, report.Dim, report.Metric, first.N, first.Dim, first.Metric)
		case !(report.BuildSeconds > 0) || len(report.Rows) == 0:
			return nil, fmt.Errorf("line %d: %s has no build time or no rows", number, engine)
		case runs[engine] != nil &&
			!slices.EqualFunc(report.Rows, runs[engine][0].Rows, func(a, b ANNRow) bool { return a.Ef == b.Ef }):
			return nil, fmt.Errorf("line %d: %s was measured at other ef than before", number, engine)
		}
		for _, row := range report.Rows {
			if !(row.Recall >= 0 && row.Recall <= 1) || !(row.QPS > 0) || math.IsInf(row.QPS, 0) {
				return nil, fmt.Errorf("line %d: %s has recall %v at %v queries/s", number, engine, row.Recall, row.QPS)
			}
		}
		if runs[engine] == nil {
			engines = append(engines, engine)
		}
		runs[engine] = append(runs[engine], report)
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	if len(engines) == 0 {
		return nil, errors.New("there are no reports")
	}
	c := &Comparison{Name: name}
	for _, engine := range engines {
		c.Engines = append(c.Engines, medianReport(runs[engine]))
		c.Runs = append(c.Runs, len(runs[engine]))
	}
	return c, nil
}

// medianReport returns the medians of the numbers in an engine's runs. Their rows must have the
// same ef.
func medianReport(runs []EngineReport) EngineReport {
	m := runs[0]
	m.BuildSeconds = median(runs, func(r *EngineReport) float64 { return r.BuildSeconds })
	m.Memory = int64(median(runs, func(r *EngineReport) float64 { return float64(r.Memory) }))
	m.Rows = slices.Clone(m.Rows)
	for i := range m.Rows {
		row := &m.Rows[i]
		row.Recall = median(runs, func(r *EngineReport) float64 { return r.Rows[i].Recall })
		row.QPS = median(runs, func(r *EngineReport) float64 { return r.Rows[i].QPS })
		row.Latency = medianLatency(runs, func(r *EngineReport) *Latency { return &r.Rows[i].Latency })
	}
	return m
}

// at is the speed of an engine at a given recall.
type at struct {
	qps     float64 // 0: the engine does not reach this recall
	ef      float64
	atLeast bool // true: even the lowest ef that was measured has a higher recall
}

// atRecall interpolates the speed at the given recall between the two closest rows. The
// interpolation is linear in the recall and in the logarithms of speed and ef.
func (r *ANNReport) atRecall(recall float64) at {
	rows := slices.Clone(r.Rows)
	slices.SortStableFunc(rows, func(a, b ANNRow) int { return a.Ef - b.Ef })
	i := slices.IndexFunc(rows, func(row ANNRow) bool { return row.Recall >= recall })
	if i < 0 {
		return at{}
	}
	over := rows[i]
	if i == 0 {
		return at{qps: over.QPS, ef: float64(over.Ef), atLeast: over.Recall > recall}
	}
	under := rows[i-1] // its recall is lower, so the next line cannot divide by 0
	share := (recall - under.Recall) / (over.Recall - under.Recall)
	between := func(a, b float64) float64 { return math.Exp(math.Log(a) + share*(math.Log(b)-math.Log(a))) }
	return at{qps: between(under.QPS, over.QPS), ef: between(float64(under.Ef), float64(over.Ef))}
}

// WriteTable prints the comparison as a table.
func (c *Comparison) WriteTable(w io.Writer) error {
	first := c.Engines[0]
	fmt.Fprintf(w, "%s: %d × %d %s · medians\n\n", c.Name, first.N, first.Dim, first.Metric)
	header := []string{"engine", "runs", "build s", "vectors/s", "MiB"}
	for _, recall := range compareRecalls {
		header = append(header, fmt.Sprintf("queries/s at %g", recall), "ef")
	}
	header = append(header, "best recall")
	var rows [][]string
	for i, r := range c.Engines {
		cells := []string{r.Name(), fmt.Sprint(c.Runs[i]), fmt.Sprintf("%.1f", r.BuildSeconds),
			fmt.Sprintf("%.0f", float64(r.N)/r.BuildSeconds), fmt.Sprintf("%.0f", float64(r.Memory)/(1<<20))}
		for _, recall := range compareRecalls {
			here := r.atRecall(recall)
			ef := missing
			if here.qps > 0 {
				ef = fmt.Sprintf("%.0f", here.ef)
			}
			cells = append(cells, here.String(), ef)
		}
		best := slices.MaxFunc(r.Rows, func(a, b ANNRow) int { return cmp.Compare(a.Recall, b.Recall) })
		rows = append(rows, append(cells, fmt.Sprintf("%.4f", best.Recall)))
	}
	return Table(w, header, rows)
}

// speeds are the speeds at compareRecalls.
type speeds [len(compareRecalls)]at

func (s speeds) String() string { return fmt.Sprintf("%s (%s)", s[0], s[1]) }

// faster returns the higher speed at each recall.
func (s speeds) faster(other speeds) speeds {
	for i := range s {
		if other[i].qps > s[i].qps {
			s[i] = other[i]
		}
	}
	return s
}

// speeds returns the speeds of an engine and codec, with single queries or with batches. A batch
// may also be sent as single queries, if that is faster. The speeds are 0 if the engine was not
// measured.
func (c *Comparison) speeds(variant string, batch bool) (s speeds) {
	for _, r := range c.Engines {
		if r.variant() == variant && (batch || r.Batch == 0) {
			var measured speeds
			for i, recall := range compareRecalls {
				measured[i] = r.atRecall(recall)
			}
			s = s.faster(measured)
		}
	}
	return s
}

// WriteSpeeds prints a table with the speeds of all engines on all data sets. Its last row says how
// many times as fast vectord is as the fastest of the other engines.
func WriteSpeeds(w io.Writer, comparisons []*Comparison) error {
	var engines []string // engines with their codecs
	own := make(map[string]bool)
	for _, c := range comparisons {
		for _, r := range c.Engines {
			if !slices.Contains(engines, r.variant()) {
				engines = append(engines, r.variant())
				own[r.variant()] = r.isOwn()
			}
		}
	}
	header := []string{"engine"}
	rows := make([][]string, len(engines)+1)
	for i, engine := range engines {
		rows[i] = []string{engine}
	}
	last := len(engines)
	rows[last] = []string{ownEngine + " to the best other"}
	for _, c := range comparisons {
		for _, batch := range []bool{false, true} {
			header = append(header, c.Name)
			if batch {
				header[len(header)-1] = "batch"
			}
			var ours, theirs speeds
			for i, engine := range engines {
				s := c.speeds(engine, batch)
				rows[i] = append(rows[i], s.String())
				if own[engine] {
					ours = ours.faster(s)
				} else {
					theirs = theirs.faster(s)
				}
			}
			rows[last] = append(rows[last], fmt.Sprintf("%s (%s)", ratio(ours[0], theirs[0]), ratio(ours[1], theirs[1])))
		}
	}
	fmt.Fprintf(w, "queries/s at recall %g (%g)\n\n", compareRecalls[0], compareRecalls[1])
	return Table(w, header, rows)
}

// missing is printed in place of a number that does not exist.
const missing = "–"

func (a at) String() string {
	switch {
	case a.qps == 0:
		return missing
	case a.atLeast:
		return fmt.Sprintf("≥ %.0f", a.qps)
	}
	return fmt.Sprintf("%.0f", a.qps)
}

func ratio(x, y at) string {
	if x.qps == 0 || y.qps == 0 {
		return missing
	}
	return fmt.Sprintf("%.2f×", x.qps/y.qps)
}

// Plot returns a plot of all engines. It leaves out points with a recall below comparePlotRecall.
func (c *Comparison) Plot(title string) *plot.Plot {
	p := plot.Recall(title)
	for _, r := range c.Engines {
		s := plot.Series{Name: r.Name()}
		for _, point := range r.PlotPoints() {
			if point.X >= comparePlotRecall {
				s.Points = append(s.Points, point)
			}
		}
		if len(s.Points) > 0 {
			p.Series = append(p.Series, s)
		}
	}
	return p
}
