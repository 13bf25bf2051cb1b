package suite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/models/embedding"
)

// Settings apply to all parts.
type Settings struct {
	Duration time.Duration // of a measurement
	DataDir  string        // for temporary data; empty: the system's temporary directory
	Environ  []string      // of the servers in other processes, as in exec.Cmd
	Stderr   io.Writer     // gets the warnings of servers
}

// Parts returns the parts of vectord bench all. Some start the running program as a server, so it
// must be vectord.
func Parts(s Settings) []Part {
	return []Part{
		{Name: "messages", Run: s.messages}, {Name: "tasks", Run: s.tasks}, {Name: "kills", Run: s.kills},
		{Name: "consensus", Run: s.consensus}, {Name: "replication", Run: s.replication}, {Name: "gossip", Run: s.gossip},
		{Name: "routing", Run: s.routing}, {Name: "texts", Run: s.texts}, {Name: "index", Run: s.index},
		{Name: "search", Run: s.search}, {Name: "memory", Once: true, Run: s.memory},
	}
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
func (s *Settings) through(d api.Durability, batch int) bench.Tasks {
	return bench.Tasks{Durability: d, Batch: batch, Producers: 4, Agents: 4, UnderWay: 4000, Payload: 256,
		Duration: s.Duration, Rounds: 1}
}

func (s *Settings) local() nodes.Local { return nodes.Local{Below: s.DataDir, Stderr: s.Stderr} }

// sendTasks sends tasks to a new server with a protocol, see nodes.Local.Tasks.
func (s *Settings) sendTasks(ctx context.Context, show shower, b bench.Tasks, protocol string) (bench.TasksReport, error) {
	return s.local().Tasks(ctx, b, []string{protocol}, show)
}

func (s *Settings) messages(ctx context.Context, show shower) (Result, error) {
	report, err := s.sendTasks(ctx, show, s.through(api.InMemory, 100), "process")
	if err != nil {
		return Result{}, err
	}
	return Result{Measures: []Measure{
		AtLeast(500_000, "in memory, in process", "messages/s", report.Rows[0].Messages),
	}}, nil
}

func (s *Settings) tasks(ctx context.Context, show shower) (Result, error) {
	var result Result
	b := s.through(api.Replicated, 100)
	b.Half = true
	fast, err := s.sendTasks(ctx, show, b, "tcp")
	if err != nil {
		return result, err
	}
	one, err := s.sendTasks(ctx, show, s.through(api.Replicated, 1), "tcp")
	if err != nil {
		return result, err
	}
	web, err := s.sendTasks(ctx, show, s.through(api.Replicated, 100), "http")
	if err != nil {
		return result, err
	}
	peak, half := fast.Rows[0], fast.Rows[1]
	result.Measures = []Measure{
		More("on disk, over TCP", "tasks/s", peak.Rate),
		AtMost(10, "acknowledged at half of that rate, p50", "ms", half.Acknowledged.P50*milli),
		AtMost(30, "p95", "ms", half.Acknowledged.P95*milli),
		AtMost(50, "p99", "ms", half.Acknowledged.P99*milli),
		Gain("batches of 100 instead of single tasks", "tasks/s", one.Rows[0].Rate, peak.Rate),
		Gain("TCP instead of HTTP", "tasks/s", web.Rows[0].Rate, peak.Rate),
	}
	return result, nil
}

func (s *Settings) kills(ctx context.Context, show shower) (result Result, err error) {
	server, err := nodes.NewProcess(s.Stderr, s.Environ, "", s.DataDir)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	k := nodes.Kills{Server: server, URL: server.URL, Tasks: int(5000 * s.Duration.Seconds()), Kills: 3}
	show(fmt.Sprintf("%d tasks while the server is killed %d times", k.Tasks, k.Kills))
	report, err := k.Run(ctx)
	if err != nil {
		return result, err
	}
	result.Limit = "the server's process is killed, so it has no profile"
	result.Measures = []Measure{
		AtMost(0, "lost tasks", fmt.Sprintf("of %d acknowledged", k.Tasks), float64(report.Lost)),
		AtMost(1, "ready after a kill", "s", slices.Max(report.Ready).Seconds()),
	}
	return result, nil
}

func (s *Settings) consensus(ctx context.Context, show shower) (Result, error) {
	var result Result
	for _, n := range []int{3, 5} {
		c := nodes.Consensus{Dir: s.DataDir, Nodes: n, Clients: 100, Duration: s.Duration}
		show(fmt.Sprintf("%d nodes, %d clients", c.Nodes, c.Clients))
		report, err := c.Run(ctx)
		if err != nil {
			return result, err
		}
		result.Measures = append(result.Measures,
			AtMost(100, fmt.Sprintf("%d nodes, a write is final, p99", n), "ms", report.Latency.P99*milli),
			More(fmt.Sprintf("%d nodes, writes of 100 clients", n), "writes/s", report.Rate))
	}
	return result, nil
}

// replication measures how many writes three nodes accept in batches. The target is for the
// simplest write, a put. A task costs more, because each node also keeps it in a queue.
func (s *Settings) replication(ctx context.Context, show shower) (result Result, err error) {
	run := func(o nodes.Operation, name string) (nodes.ConsensusReport, error) {
		c := nodes.Consensus{Dir: s.DataDir, Nodes: 3, Clients: 16, Operation: o, Batch: 100, Duration: s.Duration}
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
	result.Measures = []Measure{
		AtLeast(100_000, "3 nodes, new points of 200 bytes without vectors, in batches of 100", "writes/s", points.Rate),
		AtMost(100, "a batch is final, p99", "ms", points.Latency.P99*milli),
		Less("processor time of all nodes for a point", "µs", points.CPU),
		More("tasks of 200 bytes instead of points", "writes/s", tasks.Rate),
		Less("processor time of all nodes for a task", "µs", tasks.CPU),
	}
	return result, nil
}

func (s *Settings) gossip(ctx context.Context, show shower) (Result, error) {
	g := nodes.Gossip{Nodes: 10, News: 100}
	show(fmt.Sprintf("%d pieces of news for %d nodes", g.News, g.Nodes))
	took, err := g.Run(ctx)
	if err != nil {
		return Result{}, err
	}
	return Result{Measures: []Measure{AtMost(100, "all of 10 nodes know, p99", "ms", bench.LatencyOf(took).P99*milli)}}, nil
}

func (s *Settings) routing(ctx context.Context, show shower) (result Result, err error) {
	b := bench.Route{Cases: []bench.RouteCase{{Agents: 60, Queued: 10_000}, {Agents: 10_000}}, Dim: 256, Samples: 1000, Seed: 1,
		Policies: []api.RoutingPolicy{api.NearestThenLeastLoaded}, Agents: 60, Load: 0.7, RunTime: 100 * time.Millisecond,
		Duration: 2 * s.Duration}
	var report bench.RouteReport
	err = s.local().Run(func(d *daemon.Daemon) error {
		b.Scheduler = d.Node().Scheduler()
		report, err = b.Run(ctx, show)
		return err
	})
	if err != nil {
		return result, err
	}
	for _, row := range report.Rows {
		result.Measures = append(result.Measures, AtMost(1,
			fmt.Sprintf("%s, %d agents, %d waiting tasks, p99", row.Case, row.Agents, row.Queued), "ms", row.P99*milli))
	}
	result.Measures = append(result.Measures,
		AtLeast(0.95, "balance of 60 agents (Jain's index)", "", report.Balances[0].Jain))
	return result, nil
}

// texts measures how often the cache already has the vector of a text. Like real words and queries,
// the texts follow Zipf's law.
func (s *Settings) texts(ctx context.Context, show shower) (Result, error) {
	const different, asked = 20_000, 200_000
	show(fmt.Sprintf("%d texts", asked))
	var result Result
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
	result.Measures = []Measure{AtLeast(90, "found in the cache, by Zipf's law", "%",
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
func (s *Settings) points() int { return int(math.Ceil(10_000 * s.Duration.Seconds())) }

func (s *Settings) index(ctx context.Context, show shower) (Result, error) {
	var result Result
	base, queries, err := clustered(s.points(), 128, 500)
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
	result.Measures = []Measure{
		AtLeast(0.95, "recall at ef 80", "", quantized.Rows[3].Recall),
		Gain("int8 instead of float32, at ef 80", "queries/s", plain.Rows[3].QPS, quantized.Rows[3].QPS),
		More("inserted", "vectors/s", float64(quantized.N)/quantized.BuildSeconds),
	}
	return result, nil
}

func (s *Settings) search(ctx context.Context, show shower) (result Result, err error) {
	const name = "search"
	base, queries, err := clustered(s.points(), 128, 500)
	if err != nil {
		return result, err
	}
	var wrote bench.IngestReport
	var found bench.ServeReport
	err = s.local().Run(func(d *daemon.Daemon) error {
		url := d.URL()
		server, err := client.New(url, client.Options{Attempts: bench.Attempts})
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
		b := bench.Serve{URL: url, Collection: name, Queries: queries, K: 10, Concurrency: []int{1, 8}, Duration: s.Duration}
		found, err = b.Run(ctx, show)
		return err
	})
	if err != nil {
		return result, err
	}
	result.Measures = []Measure{
		More("written over HTTP", "points/s", wrote.PointRate),
		AtLeast(0.95, "recall, with the settings that the server chose", "", found.Recall),
		AtMost(1, "one client over HTTP, p50", "ms", found.Rows[0].P50*milli),
		More("8 clients over HTTP", "queries/s", found.Rows[1].QPS),
	}
	return result, nil
}

func (s *Settings) memory(ctx context.Context, show shower) (result Result, err error) {
	b := bench.Footprint{Points: 100_000, Dim: 384, Agents: 60, Queued: 11_000, Rate: 500, Searches: 100,
		Duration: 5 * s.Duration}
	server, err := nodes.NewProcess(s.Stderr, s.Environ, "", s.DataDir, "--memory-limit", footprintLimit)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	report, err := server.Footprint(ctx, &b, show)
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
	result.Measures = []Measure{
		AtMost(512, "server with 100,000 vectors of 384 components, 60 agents and 11,000 waiting tasks", "MB",
			float64(report.Highest)*mega),
		AtMost(100, "the index in it", "MB", float64(report.IndexBytes)*mega),
	}
	return result, nil
}
