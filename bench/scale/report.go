package scale

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/meter"
	"github.com/vectord/vectord/bench/plot"
)

// Report has the results of several benchmarks with the same settings.
type Report struct {
	Dim  int    `json:"dim"`
	Runs []*Run `json:"runs"`
}

// Run has the results of one Benchmark.
type Run struct {
	Server      string `json:"server"`
	MemoryLimit int64  `json:"memory_limit_bytes"` // 0: the server's default
	Steps       []Step `json:"steps"`
}

// Step is what the server has used for one step of a Benchmark. The figures of a load include the
// loads of the smaller sizes.
type Step struct {
	Name       string  `json:"name"`
	Points     int     `json:"points"` // in the collection
	Seconds    float64 `json:"seconds"`
	CPUSeconds float64 `json:"cpu_seconds"`
	Written    int64   `json:"written_bytes"`

	// Anonymous is the resident memory without mapped files, which a memory limit has to cover.
	Anonymous     int64 `json:"anonymous_bytes"`
	PeakAnonymous int64 `json:"peak_anonymous_bytes"` // during the step
	Resident      int64 `json:"resident_bytes"`
	Disk          int64 `json:"disk_bytes"`

	Searches *Searches `json:"searches,omitempty"`
	Refused  int       `json:"refused,omitempty"` // writes that had to be sent again
	State    string    `json:"state,omitempty"`   // a remark for people
	Error    string    `json:"error,omitempty"`
}

// Searches describes searches that one client sends as JSON over HTTP, one after the other.
type Searches struct {
	Count  int     `json:"count"`
	Recall float64 `json:"recall"`
	CPU    float64 `json:"cpu_us"`     // of the server, per search
	Read   int64   `json:"read_bytes"` // from the disk, per search
	bench.Latency
}

// The names of steps other than searches.
const (
	loadStep    = "load and index"
	trickleStep = "10 updates a second"
)

// add adds the costs of an earlier step.
func (s *Step) add(earlier *Step) {
	s.Seconds += earlier.Seconds
	s.CPUSeconds += earlier.CPUSeconds
	s.Written += earlier.Written
	s.Refused += earlier.Refused
	s.PeakAnonymous = max(s.PeakAnonymous, earlier.PeakAnonymous)
}

// A figure is a number of a step. Less is better, unless it is a recall.
type figure struct {
	name  string
	value float64
	text  string
}

func bytesFigure(name string, n int64) figure { return figure{name, float64(n), meter.FormatBytes(n)} }

func timeFigure(name string, seconds float64) figure {
	return figure{name, seconds, meter.FormatSeconds(seconds)}
}

const (
	recallFigure = "recall"
	micro        = 1e-6
)

// figures returns the numbers that matter for the step.
func (s *Step) figures() []figure {
	if q := s.Searches; q != nil {
		return []figure{timeFigure("CPU", q.CPU*micro), timeFigure("p50", q.P50*micro), timeFigure("p99", q.P99*micro),
			{recallFigure, q.Recall, fmt.Sprintf("%.3f", q.Recall)}, bytesFigure("read", q.Read), bytesFigure("memory", s.Anonymous)}
	}
	return []figure{timeFigure("CPU", s.CPUSeconds), timeFigure("time", s.Seconds), bytesFigure("written", s.Written),
		bytesFigure("disk", s.Disk), bytesFigure("peak memory", s.PeakAnonymous)}
}

// String returns the step as one line.
func (s *Step) String() string {
	var parts []string
	for _, f := range s.figures() {
		parts = append(parts, f.name+" "+f.text)
	}
	if s.Refused > 0 {
		parts = append(parts, fmt.Sprintf("%d writes refused", s.Refused))
	}
	line := fmt.Sprintf("%d points, %s: %s", s.Points, s.Name, strings.Join(parts, ", "))
	if s.State != "" {
		line += " (" + s.State + ")"
	}
	if s.Error != "" {
		line += "; failed: " + s.Error
	}
	return line
}

// Name returns the server and its memory limit.
func (r *Run) Name() string {
	if r.MemoryLimit == 0 {
		return r.Server
	}
	return r.Server + " within " + meter.FormatBytes(r.MemoryLimit)
}

// last returns the steps at the largest size that the run has reached.
func (r *Run) last() []Step {
	first := 0
	for i := range r.Steps {
		if r.Steps[i].Name == loadStep {
			first = i
		}
	}
	return r.Steps[first:]
}

const legend = `The tables show the largest size, and scale.json has all sizes. "CPU" is the server's processor time,
and "read" and "written" are its bytes from and to the disk. Searches are given per search, and
other steps as a whole. A load includes those of the smaller sizes. "Memory" is resident memory
without mapped files. Rows that name a limit come after a restart with that limit, and "settling" is
the background work until the server is idle.

Searches want ten hits unless they say otherwise. Their filters match one tenant, a fifth of the
points, or nearly all by a field without an index; the last kind runs too rarely for a true p99.
"Without rescoring", they rank by the codes alone. Before a "cold" search the page cache is emptied,
but the server's own caches only by the restart; a search that has read nothing was still warm.

`

// WriteMarkdown writes a table for each run, with the results at its largest size. If an earlier
// run had the same memory limit and size, each cost is followed by its ratio to the cost in that
// run.
func (r *Report) WriteMarkdown(w io.Writer) error {
	var b bytes.Buffer
	b.WriteString(legend)
	for _, run := range r.Runs {
		steps := run.last()
		if len(steps) == 0 {
			continue
		}
		fmt.Fprintf(&b, "**%s, %d × %d**", run.Name(), steps[0].Points, r.Dim)
		var others []Step
		if first := r.Runs[slices.IndexFunc(r.Runs, func(o *Run) bool { return o.MemoryLimit == run.MemoryLimit })]; first != run {
			others = first.last()
			fmt.Fprintf(&b, " (in brackets: as a multiple of %s)", first.Server)
		}
		b.WriteString("\n")
		writeTable(&b, steps, others, func(s *Step) bool { return s.Searches == nil })
		writeTable(&b, steps, others, func(s *Step) bool { return s.Searches != nil })
		for i := range steps {
			if s := &steps[i]; s.Error != "" {
				fmt.Fprintf(&b, "\nFailed: %s: %s\n", s.Name, s.Error)
			}
		}
		b.WriteString("\n")
	}
	_, err := w.Write(b.Bytes())
	return err
}

// writeTable writes the chosen steps, unless they have failed. They must have the same figures.
func writeTable(b *bytes.Buffer, steps, others []Step, chosen func(*Step) bool) {
	headed := false
	for i := range steps {
		s := &steps[i]
		if s.Error != "" || !chosen(s) {
			continue
		}
		figures := s.figures()
		if !headed {
			b.WriteString("\n| |")
			for _, f := range figures {
				fmt.Fprintf(b, " %s |", f.name)
			}
			fmt.Fprintf(b, "\n|%s\n", strings.Repeat("---|", 1+len(figures)))
			headed = true
		}
		other := slices.IndexFunc(others, func(o Step) bool { return o.Name == s.Name && o.Points == s.Points && o.Error == "" })
		fmt.Fprintf(b, "| %s |", s.Name)
		for j, f := range figures {
			if other >= 0 && f.name != recallFigure {
				if base := others[other].figures()[j].value; base > 0 {
					f.text += " (" + meter.FormatNumber(f.value/base) + ")"
				}
			}
			fmt.Fprintf(b, " %s |", f.text)
		}
		b.WriteString("\n")
	}
}

// Plots returns plots of the main costs against the number of points, by a short name. A plot
// is missing as long as it has nothing to show.
func (r *Report) Plots() map[string]*plot.Plot {
	const mib = 1 << 20
	plots := map[string]*plot.Plot{}
	add := func(name, title, unit, step string, value func(*Step) float64) {
		p := &plot.Plot{Title: fmt.Sprintf("%s, %d components", title, r.Dim),
			X: plot.Axis{Label: "points", Log: true}, Y: plot.Axis{Label: unit, Log: true}}
		for _, run := range r.Runs {
			series := plot.Series{Name: run.Name()}
			for i := range run.Steps {
				if s := &run.Steps[i]; s.Name == step && s.Error == "" && value(s) > 0 {
					series.Points = append(series.Points, plot.Point{X: float64(s.Points), Y: value(s)})
				}
			}
			if len(series.Points) > 0 {
				p.Series, plots[name] = append(p.Series, series), p
			}
		}
	}
	add("search", "Processor time of a search with payloads", "µs", searchStep, func(s *Step) float64 { return s.Searches.CPU })
	add("memory", "Anonymous memory after searches", "MiB", searchStep, func(s *Step) float64 { return float64(s.Anonymous) / mib })
	add("load", "Processor time to load and index", "seconds", loadStep, func(s *Step) float64 { return s.CPUSeconds })
	add("written", "Written to disk by the load", "MiB", loadStep, func(s *Step) float64 { return float64(s.Written) / mib })
	return plots
}
