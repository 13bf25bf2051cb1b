package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/vectord/vectord/bench/growth"
	"github.com/vectord/vectord/bench/nodes"
)

type benchGrowthCmd struct {
	Texts string `arg:"" help:"Folder with English documents." type:"existingdir"`

	Memories  []int         `help:"Sizes through which one user's memories grow; 0 skips them." default:"1000,10000,50000,200000"`
	Documents []int         `help:"Sizes through which a collection of documents grows; 0 skips it." default:"60,600,6000"`
	Files     []int         `help:"Sizes through which an imported folder grows; 0 skips it." default:"60,600"`
	Tasks     []int         `help:"Sizes through which a backlog of tasks grows; 0 skips it." default:"2000,50000,500000"`
	Idle      time.Duration `help:"How long an idle server is watched; 0s skips this." default:"20s"`
	Requests  int           `help:"Requests of each kind at each size." default:"100"`

	Server  []string `help:"Programs to start as server, one run for each; default: this program." placeholder:"FILE"`
	Out     string   `help:"Folder for growth.md, growth.json and the plots." default:"bench-report" placeholder:"DIR"`
	Export  bool     `help:"Also write the passages and questions to --out, for measuring other engines."`
	DataDir string   `help:"Directory for the server's temporary data; default: the system's temporary directory." placeholder:"DIR"`
}

// Help is shown by bench growth --help.
func (benchGrowthCmd) Help() string {
	return `Examples:

    make data-texts && vectord bench growth .cache/texts
    vectord bench growth ./docs --documents 10,100 --files 100 --tasks 0
    vectord bench growth .cache/texts --server ./vectord-old,./vectord

Starts servers, and fills them with memories, documents and waiting tasks. At each size, it measures the processor time of
requests, and of starts until their first answer. The memories and questions are sentences from the documents.

It needs Linux. The default sizes take about 6 minutes and 2 GB of disk.`
}

// Run runs the benchmark for each server.
func (c *benchGrowthCmd) Run(s *session) error {
	if err := checkServers(c.Server); err != nil {
		return err
	}
	texts, err := growth.ReadTexts(s.Ctx, c.Texts)
	if err != nil {
		return err
	}
	settings := c.settings()
	if err := settings.Validate(texts); err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(c.Out, 0o755), os.MkdirAll(cmp.Or(c.DataDir, "."), 0o755)); err != nil {
		return err
	}

	stderr := &sharedWriter{w: s.Stderr}
	report := new(growth.Report)
	var failed []error
	for _, program := range programsOf(c.Server) {
		run := &growth.Run{Server: cmp.Or(program, "vectord")}
		report.Runs = append(report.Runs, run)

		b := growth.Benchmark{Settings: settings, Texts: texts}
		b.NewServer = func() (*nodes.Process, error) {
			return nodes.NewProcess(stderr, environWithoutSettings(), program, c.DataDir)
		}
		b.Done = func(f growth.Figure) {
			fmt.Fprintf(stderr, "%s %s, %s\n", time.Now().Format(time.TimeOnly), run.Server, f)
			run.Figures = append(run.Figures, f)
		}

		err := b.Run(s.Ctx)
		if s.Ctx.Err() != nil {
			failed = append(failed, s.Ctx.Err())
			break
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", run.Server, err))
		}
	}

	if !slices.ContainsFunc(report.Runs, func(r *growth.Run) bool { return len(r.Figures) > 0 }) {
		return errors.Join(failed...) // an earlier report stays
	}
	fmt.Fprintf(s.Stderr, "the report and its plots are in %s\n", c.Out)
	return errors.Join(append(failed, c.write(report), report.WriteMarkdown(s.Stdout))...)
}

func (c *benchGrowthCmd) settings() growth.Settings {
	sizes := func(given []int) []int {
		if slices.Equal(given, []int{0}) {
			return nil
		}
		return given
	}

	s := growth.Settings{Memories: sizes(c.Memories), Documents: sizes(c.Documents), Files: sizes(c.Files),
		Tasks: sizes(c.Tasks), Requests: c.Requests, Idle: c.Idle}
	if c.Export {
		s.Export = c.Out
	}
	return s
}

// write writes the files of the report.
func (c *benchGrowthCmd) write(report *growth.Report) error {
	files := map[string]func(io.Writer) error{
		"growth.md":   report.WriteMarkdown,
		"growth.json": func(w io.Writer) error { return json.NewEncoder(w).Encode(report) },
	}
	for name, p := range report.Plots() {
		files["growth-"+name+".svg"] = p.WriteSVG
	}
	return writeFiles(c.Out, files)
}
