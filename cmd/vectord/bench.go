package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/plot"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// benchBaseMax and benchQueriesMax limit how many vectors a benchmark reads into memory.
	benchBaseMax    = 1 << 27
	benchQueriesMax = 1 << 20
)

type benchCmd struct {
	All    benchAllCmd    `cmd:"" help:"Run all benchmarks, and compare the results with targets and with an earlier run."`
	ANN    benchANNCmd    `cmd:"" name:"ann" help:"Build an index in this process and measure recall and latency."`
	Filter benchFilterCmd `cmd:"" help:"Build an index in this process and measure searches under filters."`
	Serve  benchServeCmd  `cmd:"" help:"Measure the searches of a running server."`
	Ingest benchIngestCmd `cmd:"" help:"Measure the writes of a running server."`
	Scale  benchScaleCmd  `cmd:"" help:"Measure what a large collection costs a server: time, memory and disk."`
	Growth benchGrowthCmd `cmd:"" help:"Measure how the costs of memories, documents and tasks grow with their number."`
	Truth  benchTruthCmd  `cmd:"" help:"Find the true neighbors of queries and write them to a file."`

	Compare   benchCompareCmd   `cmd:"" help:"Compare the reports of several engines."`
	Overload  benchOverloadCmd  `cmd:"" help:"Measure a running server with more requests than it can handle."`
	Tasks     benchTasksCmd     `cmd:"" help:"Measure durable tasks in this process, over several protocols."`
	Messages  benchMessagesCmd  `cmd:"" help:"Measure in-memory tasks in this process, over several protocols."`
	Route     benchRouteCmd     `cmd:"" help:"Measure in this process how fast and how evenly tasks are assigned to agents."`
	Relevance benchRelevanceCmd `cmd:"" help:"Measure in this process how often the right agent, memory or passage is found, on public data or your own."`
	Facts     benchFactsCmd     `cmd:"" help:"Test a language model on fixed conversations, and say whether to let it find facts."`
	Footprint benchFootprintCmd `cmd:"" help:"Measure the memory of a server with an index, agents and a full queue."`
}

// indexFlags are the flags of benchmarks that index the vectors of a file in this process.
type indexFlags struct {
	Base        string `help:"Vectors to index: .fvecs, .npy or .jsonl." required:"" placeholder:"FILE"`
	Query       string `help:"Vectors to search for." required:"" placeholder:"FILE"`
	Metric      string `help:"cosine, euclid, dot or manhattan." default:"cosine"`
	K           int    `help:"Neighbors to find." default:"10" name:"k"`
	M           int    `help:"Links per node of the graph." default:"16" name:"m"`
	EfConstruct int    `help:"Candidates while building." default:"200" name:"ef-construction"`
	codecFlags  `embed:""`
	Threads     int  `help:"Threads that build and search." default:"1"`
	JSON        bool `help:"Print one line of JSON instead of a table." name:"json"`
}

// load reads the vectors. The benchmark that it returns lacks Ef.
func (f *indexFlags) load() (a bench.ANN, err error) {
	a = bench.ANN{K: f.K, M: f.M, EfConstruct: f.EfConstruct, Threads: f.Threads, Codec: f.name()}
	if a.Metric, err = importer.ParseDistance(f.Metric); err != nil {
		return a, fmt.Errorf("--metric: %w", err)
	}
	if a.Base, err = table.LoadVectors(f.Base, benchBaseMax); err != nil {
		return a, err
	}
	a.Queries, err = table.LoadVectors(f.Query, benchQueriesMax)
	return a, err
}

type benchANNCmd struct {
	indexFlags `embed:""`
	Truth      string `help:"True neighbors of the queries as rows of the base (.ivecs); by default they are computed." placeholder:"FILE"`
	Ef         []int  `help:"Candidates while searching; one measurement for each value." default:"10,20,40,80,160,320"`
	Plot       string `help:"Also draw recall against queries per second (.svg or .png)." placeholder:"FILE"`
}

// codecFlags select the codec of a benchmark.
type codecFlags struct {
	Codec       string `help:"Codec of the graph's vectors: ${enum}." default:"int8" enum:"int8,binary,float32,product"`
	Compression string `help:"Compression with the codec product: ${enum}." default:"x16" enum:"x4,x8,x16,x32,x64"`
}

// name returns the codec's name in bench.Codecs.
func (c *codecFlags) name() string {
	if c.Codec == api.CodecProduct {
		return c.Codec + "-" + c.Compression
	}
	return c.Codec
}

// Help is shown by bench ann --help.
func (benchANNCmd) Help() string {
	return `Example:

    vectord bench ann --base base.fvecs --query query.fvecs --metric cosine --k 10 --ef 20,40,80,160 --plot recall.svg

A search walks the graph with quantized vectors and rescores the best candidates with full precision, as many as the server
does: max(2k, 30) with int8. For recall, a point is correct if it is no further away than the k-th true neighbor.`
}

// Run runs the benchmark.
func (c *benchANNCmd) Run(s *session) error {
	if err := checkPlot(c.Plot); err != nil {
		return err
	}
	a, err := c.load()
	if err != nil {
		return err
	}
	a.Ef = c.Ef
	if a.Truth, err = loadTruth(c.Truth); err != nil {
		return err
	}
	bar := terminal.NewProgress(s.Stderr)
	report, err := a.Run(s.Ctx, bar.Show)
	bar.Clear()
	if err != nil {
		return err
	}
	if c.Plot != "" {
		recall := plot.Recall(fmt.Sprintf("%s: %d × %d %s, recall@%d", filepath.Base(c.Base), report.N, report.Dim, report.Metric, c.K),
			plot.Series{Points: report.PlotPoints()})
		if err := writePlot(c.Plot, recall); err != nil {
			return err
		}
	}
	return printReport(s.Stdout, c.JSON, report, report.WriteTable)
}

type benchTruthCmd struct {
	Base   string `help:"Vectors to compare with: .fvecs, .npy or .jsonl." required:"" placeholder:"FILE"`
	Query  string `help:"Vectors whose neighbors to find." required:"" placeholder:"FILE"`
	Metric string `help:"cosine, euclid, dot or manhattan." default:"cosine"`
	K      int    `help:"Neighbors of each query." default:"100" name:"k"`
	Out    string `help:"Output file (.ivecs): for each query the rows of its neighbors in the base, nearest first." required:"" placeholder:"FILE"`
}

// Help is shown by bench truth --help.
func (benchTruthCmd) Help() string {
	return `Example:

    vectord bench truth --base base.fvecs --query query.fvecs --metric cosine --out truth.ivecs

Other benchmarks take the file as --truth, and the drivers in bench/peers use it too.`
}

// Run computes the true neighbors and writes them.
func (c *benchTruthCmd) Run(s *session) error {
	metric, err := importer.ParseDistance(c.Metric)
	if err != nil {
		return fmt.Errorf("--metric: %w", err)
	}
	base, err := table.LoadVectors(c.Base, benchBaseMax)
	if err != nil {
		return err
	}
	queries, err := table.LoadVectors(c.Query, benchQueriesMax)
	if err != nil {
		return err
	}
	if most := min(base.Len(), api.MaxEf); c.K < 1 || c.K > most {
		return fmt.Errorf("--k: %d invalid, must be from 1 to %d", c.K, most)
	}
	if metric == api.Cosine {
		base.Normalize()
		queries.Normalize()
	}
	truth, err := bench.Truth(s.Ctx, metric, base, queries, c.K)
	if err != nil {
		return err
	}
	var rows []byte
	for _, row := range truth {
		rows = table.AppendIVec(rows, row)
	}
	return os.WriteFile(c.Out, rows, 0o644)
}

type benchCompareCmd struct {
	Results []string `arg:"" help:"Files of reports as JSON lines, one file for each data set." placeholder:"FILE"`
	Plot    string   `help:"Also draw a plot for each file in this folder, NAME.png for NAME.jsonl." placeholder:"FOLDER"`
}

// Help is shown by bench compare --help.
func (benchCompareCmd) Help() string {
	return `Example:

    vectord bench compare --plot pictures words.jsonl fashion-mnist.jsonl

Each line is a report by bench ann --json or by a driver in bench/peers. If an engine has several lines, the medians count.
The speed at a given recall is interpolated between the two nearest measurements. The last table shows the speeds on all data
sets, and compares vectord with the best other engine.`
}

// Run compares the reports.
func (c *benchCompareCmd) Run(s *session) error {
	var all []*bench.Comparison
	for _, path := range c.Results {
		comparison, err := readComparison(path)
		if err != nil {
			return err
		}
		all = append(all, comparison)
		if err := comparison.WriteTable(s.Stdout); err != nil {
			return err
		}
		fmt.Fprintln(s.Stdout)
		if c.Plot != "" {
			report := comparison.Engines[0]
			title := fmt.Sprintf("%s: %d × %d %s", comparison.Name, report.N, report.Dim, report.Metric)
			if err := writePlot(filepath.Join(c.Plot, comparison.Name+".png"), comparison.Plot(title)); err != nil {
				return err
			}
		}
	}
	return bench.WriteSpeeds(s.Stdout, all)
}

func readComparison(path string) (*bench.Comparison, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	comparison, err := bench.Compare(strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)), f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return comparison, nil
}

type benchServeCmd struct {
	serverFlags `embed:""`
	Collection  string        `help:"Collection to search." required:""`
	Query       string        `help:"Vectors to search for: .fvecs, .npy or .jsonl." required:"" placeholder:"FILE"`
	Truth       string        `help:"Ids of the queries' true neighbors (.ivecs); by default exact searches on the server find some of them." placeholder:"FILE"`
	K           int           `help:"Neighbors to find." default:"10" name:"k"`
	Ef          int           `help:"Candidates while searching; 0 means the collection's setting." default:"0"`
	Concurrency []int         `help:"Numbers of connections; one measurement for each value." default:"1,2,8,16"`
	Duration    time.Duration `help:"Length of each measurement." default:"10s"`
	Rate        float64       `help:"Requests to start per second, regardless of the responses; 0 waits for the response before the next request." default:"0"`
	JSON        bool          `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by bench serve --help.
func (benchServeCmd) Help() string {
	return `Examples:

    vectord bench serve --collection words --query query.fvecs --ef 120
    vectord bench serve --collection words --query query.fvecs --concurrency 16 --rate 2000 --duration 30s --json

With --rate, latencies begin when a request should have been sent. So they include the delay of requests that had to wait
because the server stalled.`
}

// Run runs the benchmark.
func (c *benchServeCmd) Run(s *session) error {
	key, err := readSecret("api-key", c.APIKey, c.APIKeyFile)
	if err != nil {
		return err
	}
	b := bench.Serve{URL: c.URL, APIKey: key, Collection: c.Collection, K: c.K, Ef: c.Ef, Concurrency: c.Concurrency,
		Duration: c.Duration, Rate: c.Rate}
	if b.Queries, err = table.LoadVectors(c.Query, benchQueriesMax); err != nil {
		return err
	}
	if b.Truth, err = loadTruth(c.Truth); err != nil {
		return err
	}
	return printRun(s, c.JSON, b.Run)
}

type benchIngestCmd struct {
	serverFlags `embed:""`
	Collection  string `help:"Collection to write to, created if missing; it is not deleted afterwards." default:"bench"`
	Base        string `help:"Vectors to write: .fvecs, .npy or .jsonl." required:"" placeholder:"FILE"`
	Metric      string `help:"Distance of a new collection: cosine, euclid, dot or manhattan." default:"cosine"`
	Batch       int    `help:"Points per request." default:"256"`
	Concurrency int    `help:"Concurrent requests." default:"4"`
	JSON        bool   `help:"Print one line of JSON instead of a table." name:"json"`
}

// Run runs the benchmark.
func (c *benchIngestCmd) Run(s *session) error {
	metric, err := importer.ParseDistance(c.Metric)
	if err != nil {
		return fmt.Errorf("--metric: %w", err)
	}
	server, err := c.Client(bench.Attempts)
	if err != nil {
		return err
	}
	base, err := table.Open([]string{c.Base}, table.Options{NumberRows: true})
	if err != nil {
		return err
	}
	defer base.Close()
	g := bench.Ingest{Client: server, URL: c.URL, Collection: c.Collection, Base: base, Metric: metric, Batch: c.Batch,
		Concurrency: c.Concurrency}
	report, err := g.Run(s.Ctx)
	if err != nil {
		return err
	}
	return printReport(s.Stdout, c.JSON, report, report.WriteTable)
}

// loadTruth reads an ivecs file. It returns nil if path is empty.
func loadTruth(path string) ([][]int32, error) {
	if path == "" {
		return nil, nil
	}
	return table.LoadIVecs(path, benchQueriesMax)
}

// plotFormats maps file extensions to the functions that write a plot.
var plotFormats = map[string]func(*plot.Plot, io.Writer) error{
	".svg": (*plot.Plot).WriteSVG,
	".png": (*plot.Plot).WritePNG,
}

func checkPlot(path string) error {
	if path != "" && plotFormats[filepath.Ext(path)] == nil {
		return fmt.Errorf("--plot: %s ends in neither .svg nor .png", path)
	}
	return nil
}

// writePlot writes a plot to a path that checkPlot has accepted.
func writePlot(path string, p *plot.Plot) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(plotFormats[filepath.Ext(path)](p, f), f.Close())
}

// printRun runs a benchmark, shows its progress and prints its report.
func printRun[R any, P interface {
	*R
	WriteTable(w io.Writer) error
}](s *session, asJSON bool,
	run func(ctx context.Context, progress func(string)) (R, error),
) error {
	bar := terminal.NewProgress(s.Stderr)
	report, err := run(s.Ctx, bar.Show)
	bar.Clear()
	if err != nil {
		return err
	}
	return printReport(s.Stdout, asJSON, report, P(&report).WriteTable)
}

// printReport prints a report as one line of JSON or as a table.
func printReport(w io.Writer, asJSON bool, report any, table func(io.Writer) error) error {
	if !asJSON {
		return table(w)
	}
	return json.NewEncoder(w).Encode(report)
}
