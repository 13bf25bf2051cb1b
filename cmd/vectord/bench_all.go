package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/suite"
	"github.com/vectord/vectord/internal/terminal"
)

type benchAllCmd struct {
	Out      string        `help:"Folder for report.md, report.html, report.json and the plots." default:"bench-report" placeholder:"DIR"`
	Baseline string        `help:"Also compare with the report.json of an earlier run, and fail if something got slower." placeholder:"FILE"`
	Parts    []string      `help:"Parts to run; default: all." placeholder:"PART"`
	Rounds   int           `help:"How often each part runs; the medians count." default:"5"`
	Duration time.Duration `help:"Length of a measurement." default:"3s"`
	DataDir  string        `help:"Directory for temporary data; default: the system's temporary directory." placeholder:"DIR"`
}

// Help is shown by bench all --help.
func (c benchAllCmd) Help() string {
	return `Examples:

    vectord bench all
    vectord bench all --parts search,tasks --baseline bench-report/report.json --out new-report

Runs the benchmarks one after another, which takes about 15 minutes on 2 cores. For each result, it shows the target and what
limits it. For reliable numbers, the machine should do nothing else.

Parts: ` + strings.Join(c.names(), ", ") + `.

Something got slower if the medians differ by more than 5 %, and every round is slower than all rounds of the earlier run.`
}

// Run runs the suite and writes the reports.
func (c *benchAllCmd) Run(s *session) error {
	parts, err := c.chosen(s)
	if err != nil {
		return err
	}
	var before *suite.Report
	if c.Baseline != "" {
		text, err := os.ReadFile(c.Baseline)
		if err != nil {
			return fmt.Errorf("--baseline: %w", err)
		}
		before = new(suite.Report)
		if err := json.Unmarshal(text, before); err != nil {
			return fmt.Errorf("--baseline: %s: %w", c.Baseline, err)
		}
	}
	if err := os.MkdirAll(c.Out, 0o755); err != nil {
		return err
	}
	bar := terminal.NewProgress(s.Stderr)
	report, err := suite.Run(s.Ctx, fmt.Sprintf("%s (commit %.8s)", api.Version, cmp.Or(commit(), "unknown")), parts, c.Rounds, bar.Show)
	bar.Clear()
	if err != nil {
		return err
	}
	files := map[string]func(io.Writer) error{
		"report.md":   func(w io.Writer) error { return report.WriteMarkdown(w, before) },
		"report.html": func(w io.Writer) error { return report.WriteHTML(w, before) },
		"report.json": func(w io.Writer) error { return json.NewEncoder(w).Encode(report) },
	}
	for i := range report.Parts {
		if p := &report.Parts[i]; len(p.Curve) > 0 {
			files[p.PlotFile()] = p.WritePlot
		}
	}
	if err := writeFiles(c.Out, files); err != nil {
		return err
	}
	if err := report.WriteMarkdown(s.Stdout, before); err != nil {
		return err
	}
	if before == nil {
		return nil
	}
	var slower []string
	for _, change := range report.Since(before) {
		if change.Worse {
			slower = append(slower, change.Part+": "+change.Measure)
		}
	}
	if len(slower) > 0 {
		return fmt.Errorf("worse than before: %s", strings.Join(slower, ", "))
	}
	return nil
}

// writeFiles writes each of the named files into a folder.
func writeFiles(dir string, files map[string]func(io.Writer) error) error {
	for name, write := range files {
		if err := writeTo(filepath.Join(dir, name), write); err != nil {
			return err
		}
	}
	return nil
}

func writeTo(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func (c *benchAllCmd) names() (names []string) {
	for _, p := range suite.Parts(suite.Settings{}) {
		names = append(names, p.Name)
	}
	return names
}

// chosen returns the parts to run.
func (c *benchAllCmd) chosen(s *session) ([]suite.Part, error) {
	if c.Duration <= 0 {
		return nil, fmt.Errorf("--duration: %v invalid, must be positive", c.Duration)
	}
	for _, name := range c.Parts {
		if !slices.Contains(c.names(), name) {
			return nil, fmt.Errorf("--parts: %q is unknown, expected some of %s", name, strings.Join(c.names(), ", "))
		}
	}
	all := suite.Parts(suite.Settings{Duration: c.Duration, DataDir: c.DataDir, Environ: environWithoutSettings(), Stderr: s.Stderr})
	return slices.DeleteFunc(all, func(p suite.Part) bool {
		return len(c.Parts) > 0 && !slices.Contains(c.Parts, p.Name)
	}), nil
}
