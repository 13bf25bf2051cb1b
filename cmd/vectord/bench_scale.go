package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/bench/scale"
)

type benchScaleCmd struct {
	Points      []int         `help:"Sizes through which the collection grows." default:"100000,300000,1000000"`
	Dim         int           `help:"Dimension of the vectors." default:"768"`
	MemoryLimit []byteSize    `help:"Memory limits of the server, one run for each; 0 means its default." default:"0,512MiB"`
	Server      []string      `help:"Programs to start as server, one run for each; default: this program." placeholder:"FILE"`
	Collection  string        `help:"More settings of the collection, as a JSON object." placeholder:"JSON"`
	Searches    int           `help:"Searches of each cheap kind at each size." default:"3000"`
	Trickle     time.Duration `help:"How long single points are updated; 0s skips this." default:"5m"`
	Out         string        `help:"Folder for scale.md, scale.json and the plots." default:"bench-report" placeholder:"DIR"`
	DataDir     string        `help:"Directory for the server's temporary data; default: the system's temporary directory." placeholder:"DIR"`
	Keep        bool          `help:"Keep the server's data."`
}

// Help is shown by bench scale --help.
func (benchScaleCmd) Help() string {
	return `Examples:

    vectord bench scale
    vectord bench scale --points 20000 --trickle 0s
    vectord bench scale --server ./vectord-old,./vectord --points 100000,200000
    vectord bench scale --points 100000,1000000,10000000 --memory-limit 3GiB

Starts a server, and loads generated points with UUIDs, 600 bytes of text and 5,000 tenants. At each size, it measures the load
and several kinds of searches with their recall. At the last size follow searches with a cold page cache, 10 updates a second,
a restart, and a start within the smallest of the memory limits.

It prints each result at once, and keeps the files in --out up to date. "CPU" is the server's processor time, and "memory" its
resident memory without mapped files. It needs Linux, and about 5 GB of disk for a million points of 768 components.`
}

// Run runs the benchmark for each memory limit and server.
func (c *benchScaleCmd) Run(s *session) error {
	settings := scale.Settings{Sizes: c.Points, Dim: c.Dim, Config: c.Collection, Searches: c.Searches, Trickle: c.Trickle}
	if err := cmp.Or(settings.Validate(), c.check()); err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(c.Out, 0o755), os.MkdirAll(cmp.Or(c.DataDir, "."), 0o755)); err != nil {
		return err
	}
	report := &scale.Report{Dim: c.Dim}
	var failed []error
	for _, limit := range c.MemoryLimit {
		for _, program := range programsOf(c.Server) {
			if s.Ctx.Err() != nil {
				break
			}
			run := &scale.Run{Server: cmp.Or(program, "vectord"), MemoryLimit: int64(limit)}
			report.Runs = append(report.Runs, run)
			if err := c.measure(s, settings, program, report, run); err != nil {
				failed = append(failed, fmt.Errorf("%s: %w", run.Name(), err))
			}
		}
	}
	if !slices.ContainsFunc(report.Runs, func(r *scale.Run) bool { return len(r.Steps) > 0 }) {
		return cmp.Or(errors.Join(failed...), s.Ctx.Err()) // an earlier report stays
	}
	fmt.Fprintf(s.Stderr, "the report and its plots are in %s\n", c.Out)
	return errors.Join(append(failed, c.write(report), report.WriteMarkdown(s.Stdout))...)
}

// check finds mistakes that would otherwise show only after the first run.
func (c *benchScaleCmd) check() error {
	if len(c.MemoryLimit) == 0 || slices.ContainsFunc(c.MemoryLimit, func(b byteSize) bool { return b != 0 && b < memoryLimitMin }) {
		return fmt.Errorf("--memory-limit: %v invalid, each must be 0 or at least %v", c.MemoryLimit, byteSize(memoryLimitMin))
	}
	return checkServers(c.Server)
}

// programsOf returns the programs of --server, in the form of nodes.NewProcess.
func programsOf(servers []string) []string {
	if len(servers) == 0 {
		return []string{""}
	}
	return servers
}

// checkServers returns an error if a program of --server is missing.
func checkServers(servers []string) error {
	for _, program := range servers {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("--server: %w", err)
		}
	}
	return nil
}

// smallerLimit returns the smallest memory limit if it is below the given one, and otherwise 0.
func (c *benchScaleCmd) smallerLimit(than int64) (smaller int64) {
	for _, limit := range c.MemoryLimit {
		if limit != 0 && int64(limit) < cmp.Or(smaller, than, math.MaxInt64) {
			smaller = int64(limit)
		}
	}
	return smaller
}

// measure runs the benchmark with a new server, and adds its steps to run, which is part of report.
func (c *benchScaleCmd) measure(s *session, settings scale.Settings, program string, report *scale.Report, run *scale.Run) (err error) {
	stderr := &sharedWriter{w: s.Stderr}
	server, err := nodes.NewProcess(stderr, environWithoutSettings(), program, c.DataDir)
	if err != nil {
		return err
	}
	end := server.Close
	if c.Keep {
		end = server.Stop
	}
	defer func() { err = errors.Join(err, end()) }()
	show := func(text string) { fmt.Fprintln(stderr, time.Now().Format(time.TimeOnly), text) }
	show(run.Name() + ", data in " + server.Dir)
	b := scale.Benchmark{Settings: settings, Server: server, URL: server.URL, Dir: server.Dir,
		MemoryLimit: run.MemoryLimit, SmallerLimit: c.smallerLimit(run.MemoryLimit), Progress: show,
		Done: func(step scale.Step) {
			show(step.String())
			run.Steps = append(run.Steps, step)
			if err := c.write(report); err != nil {
				show(err.Error()) // the disk may be full only for now
			}
		}}
	return b.Run(s.Ctx)
}

// write writes the files of the report.
func (c *benchScaleCmd) write(report *scale.Report) error {
	files := map[string]func(io.Writer) error{
		"scale.md":   report.WriteMarkdown,
		"scale.json": func(w io.Writer) error { return json.NewEncoder(w).Encode(report) },
	}
	for name, p := range report.Plots() {
		files["scale-"+name+".svg"] = p.WriteSVG
	}
	return writeFiles(c.Out, files)
}

// sharedWriter lets the benchmark and its server write to the same writer.
type sharedWriter struct {
	mu sync.Mutex // guards w
	w  io.Writer
}

// Write implements io.Writer.
func (s *sharedWriter) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.w.Write(b)
}
