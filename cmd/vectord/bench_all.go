package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/bench/suite"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/terminal"
	"github.com/vectord/vectord/models/embedding"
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
	report, err := suite.Run(s.Ctx, api.Version, parts, c.Rounds, bar.Show)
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
	for _, p := range c.all(nil) {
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
	return slices.DeleteFunc(c.all(s), func(p suite.Part) bool {
		return len(c.Parts) > 0 && !slices.Contains(c.Parts, p.Name)
	}), nil
}

// all returns all parts.
func (c *benchAllCmd) all(s *session) []suite.Part {
	r := allRun{benchAllCmd: c, s: s}
	return []suite.Part{
		{Name: "messages", Run: r.messages}, {Name: "tasks", Run: r.tasks}, {Name: "kills", Run: r.kills},
		{Name: "consensus", Run: r.consensus}, {Name: "replication", Run: r.replication}, {Name: "gossip", Run: r.gossip},
		{Name: "routing", Run: r.routing}, {Name: "texts", Run: r.texts}, {Name: "index", Run: r.index},
		{Name: "search", Run: r.search}, {Name: "memory", Once: true, Run: r.memory},
	}
}

// allRun has a method for each part of the suite.
type allRun struct {
	*benchAllCmd
	s *session
}

type shower = func(step string)

// footprintLimit is the memory limit of the server in the part "memory", the same as the default of
// bench footprint.
const footprintLimit = "384MiB"

const (
	milli = 1e-3 // milliseconds per microsecond
	mega  = 1e-6 // megabytes per byte
)

// through returns the settings with which the suite sends tasks.
func (r *allRun) through(d api.Durability, batch int) bench.Tasks {
	return bench.Tasks{Durability: d, Batch: batch, Producers: 4, Agents: 4, UnderWay: 4000, Payload: 256,
		Duration: r.Duration, Rounds: 1}
}

// sendTasks sends tasks to a new node with each of the given protocols (see benchNode.protocol).
// The report has a row for each protocol.
func (r *allRun) sendTasks(ctx context.Context, show shower, b bench.Tasks, protocols ...string) (report bench.TasksReport, err error) {
	err = withBenchNode(r.s, r.DataDir, func(n *benchNode) error {
		b.Node = n.Tasks()
		for _, name := range protocols {
			protocol, err := n.protocol(name)
			if err != nil {
				return err
			}
			b.Protocols = append(b.Protocols, protocol)
		}
		report, err = b.Run(ctx, show)
		return err
	})
	return report, err
}

func (r *allRun) messages(ctx context.Context, show shower) (suite.Result, error) {
	report, err := r.sendTasks(ctx, show, r.through(api.InMemory, 100), "process")
	if err != nil {
		return suite.Result{}, err
	}
	return suite.Result{Measures: []suite.Measure{
		suite.AtLeast(500_000, "in memory, in process", "messages/s", report.Rows[0].Messages),
	}}, nil
}

func (r *allRun) tasks(ctx context.Context, show shower) (suite.Result, error) {
	var result suite.Result
	b := r.through(api.Replicated, 100)
	b.Half = true
	fast, err := r.sendTasks(ctx, show, b, "tcp")
	if err != nil {
		return result, err
	}
	one, err := r.sendTasks(ctx, show, r.through(api.Replicated, 1), "tcp")
	if err != nil {
		return result, err
	}
	web, err := r.sendTasks(ctx, show, r.through(api.Replicated, 100), "http")
	if err != nil {
		return result, err
	}
	peak, half := fast.Rows[0], fast.Rows[1]
	result.Measures = []suite.Measure{
		suite.More("on disk, over TCP", "tasks/s", peak.Rate),
		suite.AtMost(10, "acknowledged at half of that rate, p50", "ms", half.Acknowledged.P50*milli),
		suite.AtMost(30, "p95", "ms", half.Acknowledged.P95*milli),
		suite.AtMost(50, "p99", "ms", half.Acknowledged.P99*milli),
		suite.Gain("batches of 100 instead of single tasks", "tasks/s", one.Rows[0].Rate, peak.Rate),
		suite.Gain("TCP instead of HTTP", "tasks/s", web.Rows[0].Rate, peak.Rate),
	}
	return result, nil
}

func (r *allRun) kills(ctx context.Context, show shower) (result suite.Result, err error) {
	server, err := newBenchServer(r.s, "", r.DataDir)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, server.close()) }()
	k := nodes.Kills{Server: server, URL: server.url, Tasks: int(5000 * r.Duration.Seconds()), Kills: 3}
	show(fmt.Sprintf("%d tasks while the server is killed %d times", k.Tasks, k.Kills))
	report, err := k.Run(ctx)
	if err != nil {
		return result, err
	}
	result.Limit = "the server's process is killed, so it has no profile"
	result.Measures = []suite.Measure{
		suite.AtMost(0, "lost tasks", fmt.Sprintf("of %d acknowledged", k.Tasks), float64(report.Lost)),
		suite.AtMost(1, "ready after a kill", "s", slices.Max(report.Ready).Seconds()),
	}
	return result, nil
}

func (r *allRun) consensus(ctx context.Context, show shower) (suite.Result, error) {
	var result suite.Result
	for _, n := range []int{3, 5} {
		c := nodes.Consensus{Dir: r.DataDir, Nodes: n, Clients: 100, Duration: r.Duration}
		show(fmt.Sprintf("%d nodes, %d clients", c.Nodes, c.Clients))
		report, err := c.Run(ctx)
		if err != nil {
			return result, err
		}
		result.Measures = append(result.Measures,
			suite.AtMost(100, fmt.Sprintf("%d nodes, a write is final, p99", n), "ms", report.Latency.P99*milli),
			suite.More(fmt.Sprintf("%d nodes, writes of 100 clients", n), "writes/s", report.Rate))
	}
	return result, nil
}

// replication measures how many writes three nodes accept in batches. The target is for the
// simplest write, a put. A task costs more, because each node also keeps it in a queue.
func (r *allRun) replication(ctx context.Context, show shower) (result suite.Result, err error) {
	run := func(o nodes.Operation, name string) (nodes.ConsensusReport, error) {
		c := nodes.Consensus{Dir: r.DataDir, Nodes: 3, Clients: 16, Operation: o, Batch: 100, Duration: r.Duration}
		show(fmt.Sprintf("%d nodes, %d clients, batches of %d %s", c.Nodes, c.Clients, c.Batch, name))
		return c.Run(ctx)
	}
	points, err := run(nodes.PutPoint, "points")
	if err != nil {
		return result, err
	}
	tasks, err := run(nodes.SubmitTask, "tasks")
	if err != nil {
		return result, err
	}
	result.Measures = []suite.Measure{
		suite.AtLeast(100_000, "3 nodes, new points of 200 bytes without vectors, in batches of 100", "writes/s", points.Rate),
		suite.AtMost(100, "a batch is final, p99", "ms", points.Latency.P99*milli),
		suite.Less("processor time of all nodes for a point", "µs", points.CPU),
		suite.More("tasks of 200 bytes instead of points", "writes/s", tasks.Rate),
		suite.Less("processor time of all nodes for a task", "µs", tasks.CPU),
	}
	return result, nil
}

func (r *allRun) gossip(ctx context.Context, show shower) (suite.Result, error) {
	g := nodes.Gossip{Nodes: 10, News: 100}
	show(fmt.Sprintf("%d pieces of news for %d nodes", g.News, g.Nodes))
	took, err := g.Run(ctx)
	if err != nil {
		return suite.Result{}, err
	}
	return suite.Result{Measures: []suite.Measure{suite.AtMost(100, "all of 10 nodes know, p99", "ms", bench.LatencyOf(took).P99*milli)}}, nil
}

func (r *allRun) routing(ctx context.Context, show shower) (result suite.Result, err error) {
	b := bench.Route{Cases: []bench.RouteCase{{Agents: 60, Queued: 10_000}, {Agents: 10_000}}, Dim: 256, Samples: 1000, Seed: 1,
		Policies: []api.RoutingPolicy{api.NearestThenLeastLoaded}, Agents: 60, Load: 0.7, RunTime: 100 * time.Millisecond,
		Duration: 2 * r.Duration}
	var report bench.RouteReport
	err = withBenchNode(r.s, r.DataDir, func(n *benchNode) error {
		b.Node = n.Tasks()
		report, err = b.Run(ctx, show)
		return err
	})
	if err != nil {
		return result, err
	}
	for _, row := range report.Rows {
		result.Measures = append(result.Measures, suite.AtMost(1,
			fmt.Sprintf("%s, %d agents, %d waiting tasks, p99", row.Case, row.Agents, row.Queued), "ms", row.P99*milli))
	}
	result.Measures = append(result.Measures,
		suite.AtLeast(0.95, "balance of 60 agents (Jain's index)", "", report.Balances[0].Jain))
	return result, nil
}

// texts measures how often the cache already has the vector of a text. The frequencies of the texts
// follow Zipf's law, like those of real words and queries.
func (r *allRun) texts(ctx context.Context, show shower) (suite.Result, error) {
	const different, asked = 20_000, 200_000
	show(fmt.Sprintf("%d texts", asked))
	var result suite.Result
	cache, err := embedding.NewCache(embedding.StaticMiniLM(), embedding.CacheOptions{})
	if err != nil {
		return result, err
	}
	sums := make([]float64, different) // cumulative frequencies of the texts
	sum := 0.0
	for i := range sums {
		sum += 1 / float64(i+1)
		sums[i] = sum
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for range asked {
		if _, err := cache.Embed(ctx, []string{fmt.Sprint("text ", sort.SearchFloat64s(sums, rng.Float64()*sum))}); err != nil {
			return result, err
		}
	}
	stats := cache.Stats()
	result.Measures = []suite.Measure{suite.AtLeast(90, "found in the cache, by Zipf's law", "%",
		100*float64(stats.Hits)/float64(stats.Hits+stats.Misses))}
	return result, nil
}

// clustered generates vectors for a benchmark, and queries with the same distribution.
func clustered(n, dim, queries int) (base, asked *table.Vectors, err error) {
	all, err := table.ReadVectors(dataset.NewClustered(1, n+queries, dim), n+queries)
	if err != nil {
		return nil, nil, err
	}
	return &table.Vectors{Dim: dim, Data: all.Data[:n*dim]}, &table.Vectors{Dim: dim, Data: all.Data[n*dim:]}, nil
}

// points returns how many vectors a measurement indexes.
func (r *allRun) points() int { return int(math.Ceil(10_000 * r.Duration.Seconds())) }

func (r *allRun) index(ctx context.Context, show shower) (suite.Result, error) {
	var result suite.Result
	base, queries, err := clustered(r.points(), 128, 500)
	if err != nil {
		return result, err
	}
	run := func(codec string) (bench.ANNReport, error) {
		a := bench.ANN{Base: base, Queries: queries, Metric: api.Cosine, K: 10, M: 16, EfConstruct: 200, Codec: codec,
			Ef: []int{10, 20, 40, 80, 160}, Threads: 1}
		return a.Run(ctx, show)
	}
	plain, err := run(api.CodecFloat32)
	if err != nil {
		return result, err
	}
	quantized, err := run(api.CodecInt8)
	if err != nil {
		return result, err
	}
	result.Curve = quantized.PlotPoints()
	result.Measures = []suite.Measure{
		suite.AtLeast(0.95, "recall at ef 80", "", quantized.Rows[3].Recall),
		suite.Gain("int8 instead of float32, at ef 80", "queries/s", plain.Rows[3].QPS, quantized.Rows[3].QPS),
		suite.More("inserted", "vectors/s", float64(quantized.N)/quantized.BuildSeconds),
	}
	return result, nil
}

func (r *allRun) search(ctx context.Context, show shower) (result suite.Result, err error) {
	const name = "search"
	base, queries, err := clustered(r.points(), 128, 500)
	if err != nil {
		return result, err
	}
	var wrote bench.IngestReport
	var found bench.ServeReport
	err = withBenchNode(r.s, r.DataDir, func(n *benchNode) error {
		if _, err := n.protocol("http"); err != nil {
			return err
		}
		url := "http://" + n.listeners["http"]
		server, err := client.New(url, client.Options{Attempts: benchAttempts})
		if err != nil {
			return err
		}
		show(fmt.Sprintf("writing %d points", base.Len()))
		g := bench.Ingest{Client: server, URL: url, Collection: name, Metric: api.Cosine, Batch: 256, Concurrency: 4,
			Base: base.Points(0, base.Len())}
		if wrote, err = g.Run(ctx); err != nil {
			return err
		}
		if err := bench.AwaitRecall(ctx, server, name); err != nil {
			return err
		}
		b := bench.Serve{URL: url, Collection: name, Queries: queries, K: 10, Concurrency: []int{1, 8}, Duration: r.Duration}
		found, err = b.Run(ctx, show)
		return err
	})
	if err != nil {
		return result, err
	}
	result.Measures = []suite.Measure{
		suite.More("written over HTTP", "points/s", wrote.PointRate),
		suite.AtLeast(0.95, "recall, with the settings that the server chose", "", found.Recall),
		suite.AtMost(1, "one client over HTTP, p50", "ms", found.Rows[0].P50*milli),
		suite.More("8 clients over HTTP", "queries/s", found.Rows[1].QPS),
	}
	return result, nil
}

func (r *allRun) memory(ctx context.Context, show shower) (result suite.Result, err error) {
	b := bench.Footprint{Points: 100_000, Dim: 384, Agents: 60, Queued: 11_000, Rate: 500, Searches: 100,
		Duration: 5 * r.Duration}
	report, err := footprintOfNew(ctx, r.s, "", r.DataDir, footprintLimit, &b, show)
	if err != nil {
		return result, err
	}
	most := ""
	for owner, bytes := range report.Owners {
		if most == "" || bytes > report.Owners[most] {
			most = owner
		}
	}
	result.Limit = fmt.Sprintf("most memory belongs to: %s, %.0f MB", most, float64(report.Owners[most])*mega)
	result.Measures = []suite.Measure{
		suite.AtMost(512, "server with 100,000 vectors of 384 components, 60 agents and 11,000 waiting tasks", "MB",
			float64(report.Highest)*mega),
		suite.AtMost(100, "the index in it", "MB", float64(report.IndexBytes)*mega),
	}
	return result, nil
}
