package growth

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/bench/meter"
	"github.com/vectord/vectord/bench/plot"
)

// Report has the results of several programs with the same settings.
type Report struct {
	Runs []*Run `json:"runs"`
}

// Run has the results of one Benchmark.
type Run struct {
	Server  string   `json:"server"`
	Figures []Figure `json:"figures"`
}

// Figure is one cost at one size.
type Figure struct {
	Part  string  `json:"part"`
	Size  int     `json:"size"`
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  Unit    `json:"unit"`
}

// Unit is the unit of a Figure.
type Unit string

// The units of figures.
const (
	Seconds Unit = "cpu_seconds"
	Bytes   Unit = "bytes"
	Count   Unit = "count"
)

// String returns the figure as one line.
func (f Figure) String() string { return fmt.Sprintf("%s, %s: %s", f.where(), f.Name, f.text()) }

func (f Figure) where() string {
	if f.Size == 0 {
		return f.Part
	}
	return strconv.Itoa(f.Size) + " " + f.Part
}

func (f Figure) text() string {
	switch f.Unit {
	case Seconds:
		return meter.FormatSeconds(f.Value)
	case Bytes:
		return meter.FormatBytes(int64(f.Value))
	}
	return meter.FormatNumber(f.Value)
}

// WriteMarkdown writes a table for each part, with a column for each size. A cell has the figures
// of all runs, in their order.
func (r *Report) WriteMarkdown(w io.Writer) error {
	var servers []string
	var all []Figure
	for _, run := range r.Runs {
		servers = append(servers, run.Server)
		all = append(all, run.Figures...)
	}

	var b bytes.Buffer
	fmt.Fprintf(&b, "%s. Times are the server's processor time; an import includes that of the command.\n",
		strings.Join(servers, " → "))
	for _, part := range distinct(all, func(f Figure) string { return f.Part }) {
		r.writeTable(&b, slices.DeleteFunc(slices.Clone(all), func(f Figure) bool { return f.Part != part }))
	}

	_, err := w.Write(b.Bytes())
	return err
}

// writeTable writes the figures of one part.
func (r *Report) writeTable(b *bytes.Buffer, figures []Figure) {
	columns := distinct(figures, Figure.where)
	fmt.Fprintf(b, "\n| | %s |\n", strings.Join(columns, " | "))
	fmt.Fprintf(b, "|---|%s\n", strings.Repeat("---|", len(columns)))

	for _, name := range distinct(figures, func(f Figure) string { return f.Name }) {
		fmt.Fprintf(b, "| %s |", name)
		for _, column := range columns {
			fmt.Fprintf(b, " %s |", r.cell(name, column))
		}
		b.WriteString("\n")
	}
}

// cell returns a figure of all runs.
func (r *Report) cell(name, column string) string {
	var texts []string
	for _, run := range r.Runs {
		at := slices.IndexFunc(run.Figures, func(f Figure) bool { return f.Name == name && f.where() == column })
		if at < 0 {
			texts = append(texts, "missing")
			continue
		}
		texts = append(texts, run.Figures[at].text())
	}
	return strings.Join(texts, " → ")
}

// distinct returns the different keys of some figures, in their order.
func distinct(figures []Figure, key func(Figure) string) (keys []string) {
	for _, f := range figures {
		if !slices.Contains(keys, key(f)) {
			keys = append(keys, key(f))
		}
	}
	return keys
}

// Plots returns plots of the main costs against the size, by a short name. A plot is missing if it
// has nothing to show.
func (r *Report) Plots() map[string]*plot.Plot {
	plots := map[string]*plot.Plot{}
	add := func(short, part, name string) {
		p := &plot.Plot{Title: "Processor time: " + name,
			X: plot.Axis{Label: part, Log: true}, Y: plot.Axis{Label: "ms", Log: true}}
		for _, run := range r.Runs {
			if series := run.series(part, name); len(series.Points) > 0 {
				p.Series = append(p.Series, series)
				plots[short] = p
			}
		}
	}

	add("recall", memoriesPart, recallFigure)
	add("start", documentsPart, startFigure)
	add("filter", documentsPart, filteredFigure)
	add("tasks", tasksPart, pageFigure)
	return plots
}

// series returns a processor time in milliseconds against the size.
func (r *Run) series(part, name string) plot.Series {
	s := plot.Series{Name: r.Server}
	for _, f := range r.Figures {
		if f.Part == part && f.Name == name && f.Value > 0 {
			s.Points = append(s.Points, plot.Point{X: float64(f.Size), Y: f.Value * 1000})
		}
	}
	return s
}
