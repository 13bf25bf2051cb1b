package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/pprof"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/daemon"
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

func (f *throughFlags) run(s *session, durability api.Durability) error {
	b := bench.Tasks{Durability: durability, Batch: f.Batch, Producers: f.Producers, Agents: f.Agents,
		UnderWay: f.UnderWay, Payload: f.Payload, Duration: f.Duration, Rounds: f.Rounds, Half: true}
	return profiled(f.Profile, func() error {
		return printRun(s, f.JSON, func(ctx context.Context, progress func(string)) (bench.TasksReport, error) {
			return nodes.Local{Below: f.DataDir, Stderr: s.Stderr}.Tasks(ctx, b, f.Protocols, progress)
		})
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
func (c *benchMessagesCmd) Run(s *session) error { return c.run(s, api.InMemory) }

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
func (c *benchTasksCmd) Run(s *session) error { return c.run(s, api.Replicated) }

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
	return nodes.Local{Below: c.DataDir, Stderr: s.Stderr}.Run(func(d *daemon.Daemon) error {
		b := bench.Route{Scheduler: d.Node().Scheduler(), Dim: c.Dim, Samples: c.Samples, Agents: c.Agents, Load: c.Load, RunTime: c.RunTime,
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
	return printRun(s, c.JSON, func(ctx context.Context, progress func(string)) (report bench.FootprintReport, err error) {
		if c.URL != "" {
			return nodes.Footprint(ctx, &b, progress)
		}
		server, err := nodes.NewProcess(s.Stderr, environWithoutSettings(), c.Server, c.DataDir, "--memory-limit", c.MemoryLimit.String())
		if err != nil {
			return report, err
		}
		defer func() { err = errors.Join(err, server.Close()) }()
		return server.Footprint(ctx, &b, progress)
	})
}
