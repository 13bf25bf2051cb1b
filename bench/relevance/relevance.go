// Package relevance measures on labelled data how often vectord chooses the right thing.
package relevance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/internal/backend"
)

// Bench measures public data sets, or a user's own requests.
type Bench struct {
	Engine    backend.Engine
	Scheduler backend.Scheduler

	Data string   // the folder with the public data sets
	Sets []string // nil: the usual sets

	CSV      string // a file with labelled requests, instead of Data
	Examples int    // how many requests of each agent describe it, unless the file says which
	Folder   string // if given, CSV has questions about the documents in it

	RunTime time.Duration // mean run time of a task in the sets with load
}

// family is a group of data sets that are measured in the same way.
type family struct {
	usual   []string // the sets that are measured by default
	names   string   // describes the names of all sets, for errors
	has     func(set string) bool
	measure func(b *Bench, ctx context.Context, set string) (Row, error)
}

var families = []family{memorySets, contextSets, documentSets, routingSets, toolSets}

// Report is the result of a Bench.
type Report struct {
	Rows []Row `json:"sets"`
}

// Row is the result for one data set.
type Row struct {
	Set     string  `json:"set"`
	Cases   int     `json:"cases"`   // requests or questions
	Measure string  `json:"measure"` // what Percent counts
	Percent float64 `json:"percent"`
	Note    string  `json:"note,omitempty"`
	// Confusions are the most frequent mistakes in routing, the most frequent first.
	Confusions []Confusion `json:"confusions,omitempty"`
	Misses     []Miss      `json:"misses,omitempty"` // the first ones, for a user's own documents
}

// Miss is a question whose answer no hit has.
type Miss struct {
	Question string `json:"question"`
	Document string `json:"document"`  // that has the answer
	First    string `json:"first_hit"` // its location
}

// Run runs the benchmark. progress is called with each step.
func (b *Bench) Run(ctx context.Context, progress func(step string)) (report Report, err error) {
	switch {
	case (b.Data == "") == (b.CSV == ""):
		return report, errors.New("expected either a folder with data sets or a CSV file")
	case b.CSV != "" && b.Sets != nil:
		return report, errors.New("sets are in a folder, not in a CSV file")
	case b.CSV == "" && b.Folder != "":
		return report, errors.New("a folder of documents needs a CSV file with questions")
	case b.Folder != "":
		s, err := readOwnShelf(ctx, b.Folder, b.CSV)
		if err != nil {
			return report, err
		}
		progress(fmt.Sprintf("embedding %d documents", len(s.documents)))
		row, err := b.measureShelf(ctx, s)
		row.Set = filepath.Base(b.CSV)
		return Report{[]Row{row}}, err
	case b.CSV != "":
		row, err := b.measureCSV(ctx)
		return Report{[]Row{row}}, err
	}
	sets, names := b.Sets, []string{}
	for _, f := range families {
		names = append(names, f.names)
		if b.Sets == nil {
			sets = append(sets, f.usual...)
		}
	}
	of := make([]int, len(sets))
	for i, set := range sets {
		if of[i] = slices.IndexFunc(families, func(f family) bool { return f.has(set) }); of[i] < 0 {
			return report, fmt.Errorf("set %q is unknown, expected %s", set, strings.Join(names, "; or "))
		}
	}
	for i, set := range sets {
		progress(set)
		row, err := families[of[i]].measure(b, ctx, set)
		if err != nil {
			return report, fmt.Errorf("set %s: %w", set, err)
		}
		row.Set = set
		report.Rows = append(report.Rows, row)
	}
	return report, nil
}

// WriteTable prints the report as a table. For a single set, it also prints the confusions.
func (r *Report) WriteTable(w io.Writer) error {
	var rows [][]string
	for _, row := range r.Rows {
		rows = append(rows, []string{row.Set, strconv.Itoa(row.Cases), row.Measure, fmt.Sprintf("%.1f", row.Percent), row.Note})
	}
	if err := bench.Table(w, []string{"set", "cases", "measure", "per cent", ""}, rows); err != nil {
		return err
	}
	if len(r.Rows) != 1 || len(r.Rows[0].Confusions)+len(r.Rows[0].Misses) == 0 {
		return nil
	}
	rows = nil
	for _, m := range r.Rows[0].Misses {
		rows = append(rows, []string{fmt.Sprintf("%.60q", m.Question), m.Document, m.First})
	}
	if rows != nil {
		fmt.Fprint(w, "\nmissed, also if a hit is in the right document but lacks the answer\n\n")
		return bench.Table(w, []string{"question", "right document", "first hit"}, rows)
	}
	fmt.Fprint(w, "\nconfused most\n\n")
	for _, c := range r.Rows[0].Confusions {
		rows = append(rows, []string{c.Right, c.Chosen, strconv.Itoa(c.Requests), fmt.Sprintf("%.60q", c.Example)})
	}
	return bench.Table(w, []string{"right agent", "chosen agent", "requests", "for example"}, rows)
}

func percent(part, whole int) float64 { return 100 * float64(part) / float64(max(whole, 1)) }

// createForTexts creates a collection for the model of tasks, and returns the function that deletes
// it.
func (b *Bench) createForTexts(ctx context.Context, name string) (drop func() error, err error) {
	size := 0
	for _, m := range b.Engine.TextModels() {
		size = cmp.Or(m.Size, size)
	}
	return func() error {
		_, err := b.Engine.DeleteCollection(context.WithoutCancel(ctx), name)
		return err
	}, b.Engine.CreateCollection(ctx, name, api.DefaultCollectionConfig(size, api.Cosine))
}
