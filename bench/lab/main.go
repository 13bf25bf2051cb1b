// Command lab runs experiments that need no server: go run ./bench/lab --help
// describes them. The benchmarks for users are in vectord bench.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/node"
)

type cli struct {
	JSON bool `help:"Print one line of JSON instead of a table." name:"json"`

	Collections collectionsCmd `cmd:"" help:"Measure what many empty collections cost."`
	Zoo         zooCmd         `cmd:"" help:"Measure the recall on many kinds of data."`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var c cli
	command := kong.Parse(&c, kong.Name("lab"), kong.UsageOnError())
	command.FatalIfErrorf(command.Run(&output{ctx, os.Stdout, c.JSON}))
}

// output is where an experiment prints its report.
type output struct {
	ctx    context.Context
	w      io.Writer
	asJSON bool
}

func progress(step string) { fmt.Fprintln(os.Stderr, step) }

func (o *output) print(report interface{ WriteTable(io.Writer) error }) error {
	if o.asJSON {
		return json.NewEncoder(o.w).Encode(report)
	}
	return report.WriteTable(o.w)
}

type collectionsCmd struct {
	DataDir     string        `help:"Directory of the node; it is created if missing, and kept." required:"" placeholder:"DIR"`
	Count       int           `help:"Collections that the node should have; missing ones are created." default:"100000"`
	Dim         int           `help:"Dimension of their vectors." default:"384"`
	Cycles      int           `help:"Collections to create, write to and drop one after the other." default:"1000"`
	Concurrency int           `help:"Concurrent creations." default:"64"`
	Idle        time.Duration `help:"How long to observe the idle node." default:"5s"`
	MemoryLimit int64         `help:"Memory limit of the node in MiB." default:"512" name:"memory-limit-mib"`
}

// Help is shown by lab collections --help.
func (collectionsCmd) Help() string {
	return `Run it twice with the same directory: the second run finds the collections of the first, so
its peak of memory is that of starting the node.`
}

// Run runs the experiment.
func (c *collectionsCmd) Run(o *output) error {
	config := node.Config{DataDir: c.DataDir, MemoryLimit: c.MemoryLimit << 20, Logger: slog.Default(),
		SetHeapLimit: func(bytes int64) { debug.SetMemoryLimit(bytes) }}
	collections := Collections{Count: c.Count, Dim: c.Dim, Cycles: c.Cycles, Clients: c.Concurrency, Idle: c.Idle,
		Open: func() (CollectionsEngine, io.Closer, error) {
			n, err := node.Open(config)
			if err != nil {
				return nil, nil, err
			}
			return n.Engine(), n, nil
		}}
	report, err := collections.Run(o.ctx, progress)
	if err != nil {
		return err
	}
	return o.print(&report)
}

type zooCmd struct {
	Kinds   string   `help:"Regular expression for the names of the kinds." default:"."`
	Metrics []string `help:"cosine, euclid, dot or manhattan." default:"cosine,euclid,dot,manhattan"`
	Points  []int    `help:"Numbers of points; one measurement for each value." default:"1000,20000"`
	Batch   int      `help:"Points per write." default:"1000"`
	Deletes bool     `help:"Delete points and write some of them again before measuring."`
}

// Help is shown by lab zoo --help.
func (zooCmd) Help() string {
	return `Creates a collection with default settings for each kind of data. The first two results are
from right after indexing, the next two from after the node has measured its own recall. The recall
is that of queries which are not stored. The worst row comes first. The command fails if a result is
below its target.`
}

// Run runs the experiment.
func (c *zooCmd) Run(o *output) (err error) {
	z := Zoo{Points: c.Points, Batch: c.Batch, Deletes: c.Deletes}
	if z.Kinds, err = regexp.Compile(c.Kinds); err != nil {
		return fmt.Errorf("--kinds: %w", err)
	}
	for _, name := range c.Metrics {
		d, err := importer.ParseDistance(name)
		if err != nil {
			return fmt.Errorf("--metrics: %w", err)
		}
		z.Metrics = append(z.Metrics, d)
	}
	dir, err := os.MkdirTemp("", "vectord-zoo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	z.Open = func() (ZooEngine, io.Closer, error) {
		own, err := os.MkdirTemp(dir, "node-")
		if err != nil {
			return nil, nil, err
		}
		n, err := node.Open(node.Config{DataDir: own, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return nil, nil, err
		}
		return n.Engine(), n, nil
	}
	report, err := z.Run(o.ctx, progress)
	if err != nil && len(report.Cells) == 0 {
		return err
	}
	if err := errors.Join(err, o.print(&report)); err != nil {
		return err
	}
	if report.Below > 0 {
		return fmt.Errorf("%d results are below their target", report.Below)
	}
	return nil
}
