package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"runtime/pprof"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// throughFlags are the flags that bench tasks and bench messages share.
type throughFlags struct {
	DataDir   string        `help:"Directory for the node's temporary data; default: the system's temporary directory." placeholder:"DIR"`
	Batch     int           `help:"Tasks per request." default:"100"`
	Producers int           `help:"Connections that submit." default:"4"`
	Agents    int           `help:"Agents that lease and complete tasks, each over its own connection." default:"4"`
	UnderWay  int           `help:"Maximum number of submitted tasks that are not completed." default:"4000"`
	Payload   int           `help:"Bytes of a task's payload." default:"256"`
	Duration  time.Duration `help:"Length of each measurement." default:"5s"`
	Rounds    int           `help:"Number of measurements; the medians count." default:"3"`
	Protocols []string      `help:"How to reach the node: process (direct calls), tcp or http." default:"process,tcp"`
	Profile   string        `help:"Also write a CPU profile for go tool pprof." placeholder:"FILE"`
	JSON      bool          `help:"Print one line of JSON instead of a table." name:"json"`
}

func (f *throughFlags) run(s *session, durability api.Durability, half bool) error {
	return withBenchNode(s, f.DataDir, func(n *benchNode) error {
		b := bench.Tasks{Node: n.Tasks(), Durability: durability, Batch: f.Batch, Producers: f.Producers, Agents: f.Agents,
			UnderWay: f.UnderWay, Payload: f.Payload, Duration: f.Duration, Rounds: f.Rounds, Half: half}
		for _, name := range f.Protocols {
			protocol, err := n.protocol(name)
			if err != nil {
				return err
			}
			b.Protocols = append(b.Protocols, protocol)
		}
		return profiled(f.Profile, func() error { return printRun(s, f.JSON, b.Run) })
	})
}

// profiled calls run and writes a CPU profile of it to a file, unless the file's name is empty.
func profiled(name string, run func() error) error {
	if name == "" {
		return run()
	}
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		return errors.Join(err, file.Close())
	}
	err = run()
	pprof.StopCPUProfile()
	return errors.Join(err, file.Close())
}

type benchMessagesCmd struct {
	throughFlags `embed:""`
}

// Help is shown by bench messages --help.
func (benchMessagesCmd) Help() string {
	return `Example:

    vectord bench messages --protocols process,tcp --under-way 4000

Submits, leases and completes tasks of an in-memory queue. Each task takes three messages. The node, its servers and the
clients run in one process. After measuring the peak rate, the benchmark submits tasks at half of this rate. Latencies then
begin when a task should have been submitted.`
}

// Run runs the benchmark.
func (c *benchMessagesCmd) Run(s *session) error { return c.run(s, api.InMemory, true) }

type benchTasksCmd struct {
	throughFlags `embed:""`
}

// Help is shown by bench tasks --help.
func (benchTasksCmd) Help() string {
	return `Example:

    vectord bench tasks --protocols process,tcp,http --under-way 16000

Submits, leases and completes tasks. Each of these steps is synced to disk before it is acknowledged. The node, its servers and
the clients run in one process. After measuring the peak rate, the benchmark submits tasks at half of this rate. Latencies
then begin when a task should have been submitted.

Good figures: at half of the peak, a task is acknowledged within 10 ms (p50), 30 ms (p95) and 50 ms (p99).`
}

// Run runs the benchmark.
func (c *benchTasksCmd) Run(s *session) error { return c.run(s, api.Replicated, true) }

// benchNode is a node in this process with its own data directory, and the servers that a benchmark
// needs.
type benchNode struct {
	*node.Node
	logger    *slog.Logger
	closers   []func() error
	listeners map[string]string // name → address
}

// withBenchNode opens a node, calls fn with it, and removes its data afterwards.
func withBenchNode(s *session, below string, fn func(*benchNode) error) error {
	return withConfiguredNode(s, below, node.Config{}, fn)
}

// withConfiguredNode is like withBenchNode. It sets the directory and the logger of the
// configuration.
func withConfiguredNode(s *session, below string, config node.Config, fn func(*benchNode) error) (err error) {
	dir, err := os.MkdirTemp(below, "vectord-bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	logger := slog.New(slog.NewTextHandler(s.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	config.DataDir, config.Logger = dir, logger
	opened, err := node.Open(config)
	if err != nil {
		return err
	}
	n := &benchNode{Node: opened, logger: logger, listeners: map[string]string{}}
	defer func() {
		n.Tasks().Interrupt() // ends polls
		for _, stop := range n.closers {
			err = errors.Join(err, stop())
		}
		err = errors.Join(err, opened.Close())
	}()
	return fn(n)
}

// protocol returns a way to reach the node: direct calls (name "process"), or a connection ("tcp"
// or "http"). It starts the server for a connection if necessary.
func (n *benchNode) protocol(name string) (bench.Protocol, error) {
	protocol := bench.Protocol{Name: name}
	switch name {
	case "process":
		protocol.Dial = func(context.Context) (bench.TaskClient, io.Closer, error) { return n.Tasks(), nil, nil }
		return protocol, nil
	case "tcp":
		address, err := n.serve(name, tcpserver.New(n.Tasks(), n.Engine(), tcpserver.Options{Logger: n.logger}))
		protocol.Dial = func(ctx context.Context) (bench.TaskClient, io.Closer, error) {
			c, err := client.DialTCP(ctx, address, client.TCPOptions{Attempts: benchAttempts})
			if err != nil {
				return nil, nil, err
			}
			return bench.OverTCP(c), c, nil
		}
		return protocol, err
	case "http":
		address, err := n.serve(name, server.New(n.Engine(), server.Options{Scheduler: n.Tasks(), Logger: n.logger}))
		protocol.Dial = func(context.Context) (bench.TaskClient, io.Closer, error) {
			c, err := client.New("http://"+address, client.Options{Attempts: benchAttempts})
			if err != nil {
				return nil, nil, err
			}
			return bench.OverHTTP(c), nil, nil
		}
		return protocol, err
	}
	return protocol, fmt.Errorf("--protocols: %q is unknown, expected process, tcp or http", name)
}

// serve starts a service on a free loopback port and returns its address.
func (n *benchNode) serve(name string, service interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}) (string, error) {
	if address := n.listeners[name]; address != "" {
		return address, nil
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	served := make(chan error, 1)
	go func() { served <- service.Serve(ln) }()
	n.closers = append(n.closers, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), daemon.StopWithin)
		defer cancel()
		return errors.Join(service.Shutdown(ctx), <-served)
	})
	n.listeners[name] = ln.Addr().String()
	return n.listeners[name], nil
}

type benchRouteCmd struct {
	DataDir  string        `help:"Directory for the node's temporary data; default: the system's temporary directory." placeholder:"DIR"`
	Cases    []string      `help:"Measurements of assignments, as AGENTS:QUEUED." default:"60:10000,10000:0"`
	Dim      int           `help:"Components of the vectors of agents and tasks." default:"256"`
	Samples  int           `help:"Tasks per measurement." default:"2000"`
	Policies []string      `help:"Routing policies whose balance is measured." default:"nearest_then_least_loaded,round_robin"`
	Agents   int           `help:"Agents in the measurement of balance." default:"60"`
	Load     float64       `help:"Load of these agents, as a share of their capacity." default:"0.7"`
	RunTime  time.Duration `help:"Mean run time of a task at speed 1." default:"100ms"`
	Duration time.Duration `help:"Length of each measurement of balance." default:"10s"`
	Seed     uint64        `help:"Seed for generating agents and tasks." default:"1"`
	Profile  string        `help:"Also write a CPU profile for go tool pprof." placeholder:"FILE"`
	JSON     bool          `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by bench route --help.
func (benchRouteCmd) Help() string {
	return `Example:

    vectord bench route --cases 60:10000,10000:0

Assignments use an in-memory queue. "a task comes" is the time from submitting a task until a waiting agent has it. "an agent
comes" is the duration of an agent's call that gets one of the waiting tasks.

Balance is Jain's index of the agents' utilisations. Utilisation is the average share of an agent's capacity that is busy. Every
agent may get every task.

Good figures: a p99 of assignments below 1 ms with up to 10,000 agents, and an index of 0.95 or more.`
}

// Run runs the benchmark.
func (c *benchRouteCmd) Run(s *session) error {
	return withBenchNode(s, c.DataDir, func(n *benchNode) error {
		b := bench.Route{Node: n.Tasks(), Dim: c.Dim, Samples: c.Samples, Agents: c.Agents, Load: c.Load, RunTime: c.RunTime,
			Duration: c.Duration, Seed: c.Seed}
		for _, text := range c.Cases {
			var of bench.RouteCase
			if _, err := fmt.Sscanf(text, "%d:%d", &of.Agents, &of.Queued); err != nil {
				return fmt.Errorf("--cases: %q, expected agents and tasks that wait, such as 60:10000", text)
			}
			b.Cases = append(b.Cases, of)
		}
		for _, name := range c.Policies {
			b.Policies = append(b.Policies, api.RoutingPolicy(name))
		}
		return profiled(c.Profile, func() error { return printRun(s, c.JSON, b.Run) })
	})
}

type benchFootprintCmd struct {
	Server      string        `help:"Program to start as server and measure; default: this program." placeholder:"FILE"`
	DataDir     string        `help:"Directory for the server's temporary data; default: the system's temporary directory." placeholder:"DIR"`
	URL         string        `help:"Instead, measure this running server without data." name:"url" placeholder:"URL"`
	Process     int           `help:"Process id of that server."`
	MemoryLimit byteSize      `help:"Memory limit of the started server." default:"384MiB"`
	Points      int           `help:"Generated vectors to index." default:"100000"`
	Dim         int           `help:"Dimension of the vectors." default:"384"`
	Agents      int           `help:"Agents that wait for tasks." default:"60"`
	Queued      int           `help:"Tasks that wait in a second queue." default:"11000"`
	Rate        float64       `help:"Tasks submitted per second, which the agents complete." default:"500"`
	Searches    float64       `help:"Searches per second." default:"100"`
	Duration    time.Duration `help:"Length of the load." default:"60s"`
	JSON        bool          `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by bench footprint --help.
func (benchFootprintCmd) Help() string {
	return `Example:

    vectord bench footprint --duration 2m

Starts a server in its own process with --memory-limit and fills it with vectors, agents and waiting tasks. Then agents, tasks
and searches load it over HTTP, while the benchmark reads its resident memory every second.

Good figures: below 512 MiB under the load, of which the index takes less than 100 MB.`
}

// Run runs the benchmark.
func (c *benchFootprintCmd) Run(s *session) error {
	b := bench.Footprint{URL: c.URL, Process: c.Process, Points: c.Points, Dim: c.Dim, Agents: c.Agents, Queued: c.Queued,
		Rate: c.Rate, Searches: c.Searches, Duration: c.Duration}
	return printRun(s, c.JSON, func(ctx context.Context, progress func(string)) (bench.FootprintReport, error) {
		if c.URL != "" {
			return runFootprint(ctx, &b, progress)
		}
		return footprintOfNew(ctx, s, c.Server, c.DataDir, c.MemoryLimit.String(), &b, progress)
	})
}

// footprintOfNew starts a server with a memory limit, runs the benchmark with it, and stops it. See
// newBenchServer for program and below.
func footprintOfNew(ctx context.Context, s *session, program, below, memoryLimit string, b *bench.Footprint,
	progress func(string)) (report bench.FootprintReport, err error) {
	server, err := newBenchServer(s, program, below, "--memory-limit", memoryLimit)
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, server.close()) }()
	if err := server.Start(); err != nil {
		return report, err
	}
	b.URL, b.Process = server.url, server.running.Process.Pid
	return runFootprint(ctx, b, progress)
}

// runFootprint waits until the server is ready and runs the benchmark.
func runFootprint(ctx context.Context, b *bench.Footprint, progress func(string)) (report bench.FootprintReport, err error) {
	if b.Client, err = client.New(b.URL, client.Options{Attempts: benchAttempts}); err != nil {
		return report, err
	}
	ready, cancel := context.WithTimeout(ctx, footprintStart)
	defer cancel()
	for b.Client.Ready(ready) != nil {
		if service.Sleep(ready, 10*time.Millisecond) != nil {
			return report, fmt.Errorf("%s: no answer within %v", b.URL, footprintStart)
		}
	}
	return b.Run(ctx, progress)
}

// footprintStart limits how long the measured server may take to start.
const footprintStart = 30 * time.Second
