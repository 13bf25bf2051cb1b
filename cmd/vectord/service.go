package main

import (
	"io"
	"regexp"
	"runtime/debug"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server"
	grpcserver "github.com/vectord/vectord/server/grpc"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// liveHeap selects go_gc_heap_live_bytes: the memory that was in use at the last garbage
// collection. Unlike go_memstats_heap_alloc_bytes, it does not contain garbage, so it shows leaks.
var liveHeap = collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile("^/gc/heap/live:bytes$")}

// openService opens a node and creates the servers for it. It implements opener.
func openService(o serviceOptions) (services, io.Closer, error) {
	if err := keepPrivate(o.dataDir); err != nil {
		return services{}, nil, err
	}
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(liveHeap)),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if o.certificate != nil {
		o.certificate.register(metrics)
	}
	n, err := node.Open(node.Config{DataDir: o.dataDir, MemoryLimit: o.memoryLimit, Logger: o.logger, Metrics: metrics,
		Tracer: o.tracer, SnapshotDir: o.snapshotDir, SnapshotURLs: o.snapshotURLs, WebhookURLs: o.webhookURLs, Embedder: o.embedder,
		OldEmbedder: o.oldEmbedder, Pools: o.pools,
		AllowExec: o.allowExec, Cluster: o.cluster, Ledger: o.ledger, SetHeapLimit: func(bytes int64) { debug.SetMemoryLimit(bytes) }})
	if err != nil {
		return services{}, nil, err
	}
	memory := quota.NewMemory(bodiesBytes(o.memoryLimit))
	keys := auth.Keys{APIKey: o.apiKey, AltAPIKey: o.altAPIKey, ReadOnlyAPIKey: o.readOnlyAPIKey, JWTRBAC: o.jwtRBAC, Now: n.Now}
	overHTTP := server.Options{APIKey: o.apiKey, AltAPIKey: o.altAPIKey, ReadOnlyAPIKey: o.readOnlyAPIKey, Gate: n.Gate(),
		Clock: n, Now: n.Now, Pools: n, Backup: n.Backup, Facts: o.facts, Usage: n.Usage, Measures: n.Measures,
		Dashboard: o.dashboard,
		JWTRBAC:   o.jwtRBAC, CORSOrigins: o.corsOrigins, Hosts: o.hosts, Tracer: o.tracer,
		MCP: newMCP(n, o.logger).HandleHTTP, Commit: commit(), Memory: memory, Logger: o.logger,
		Flags: n.Flags(), Metrics: metrics}
	overGRPC := grpcserver.Options{Keys: keys, Commit: commit(), Memory: memory, Logger: o.logger, Metrics: metrics}
	overTCP := tcpserver.Options{Keys: keys, Flags: n.Flags(), HTTPPort: o.httpPort, Memory: memory,
		Logger: o.logger, Metrics: metrics}
	if l := n.Ledger(); l != nil {
		overHTTP.Ledger = l
	} else {
		overHTTP.Scheduler, overHTTP.Schedules, overHTTP.Webhooks = n.Tasks(), n.Schedules(), n.Webhooks()
		overHTTP.Purger = n.Purger()
	}
	membership := n.Membership()
	if membership != nil {
		teams, _ := n.Teams()
		overHTTP.Cluster, overHTTP.Teams, overGRPC.Nodes = membership, teams, membership
		overGRPC.CaughtUp = membership.CaughtUp
		overGRPC.Current, overTCP.Current = membership.Current, membership.Current
		overTCP.CaughtUp, overTCP.Team = membership.CaughtUp, teams.OverTCP
	}
	httpServer := server.New(n.Engine(), overHTTP)
	if membership != nil {
		membership.SetServer(httpServer)
	}
	return services{httpServer, grpcserver.New(n.Engine(), overGRPC), tcpserver.New(n.Tasks(), n.Engine(), overTCP),
		n.Reopen()}, n, nil
}

// bodiesBytes returns how much memory the requests and responses of all protocols may use together.
// It is an eighth of the memory limit, within bounds. Writes may use only three quarters of the
// result. So the lower bound is large enough for the largest state, or for two other bodies of the
// maximum size, to fit into these three quarters.
func bodiesBytes(memoryLimit int64) int {
	const least = (api.MaxStateBytes + 2<<20) / 3 * 4
	return int(min(max(memoryLimit/8, least), quota.DefaultMemoryBytes))
}
