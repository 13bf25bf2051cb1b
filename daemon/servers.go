package daemon

import (
	"io/fs"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/upload"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server"
	grpcserver "github.com/vectord/vectord/server/grpc"
	mcpserver "github.com/vectord/vectord/server/mcp"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// ServerOptions configure the servers of all protocols. With the zero value, everybody may do
// everything. server.Options describes the fields.
type ServerOptions struct {
	APIKey, AltAPIKey, ReadOnlyAPIKey string
	JWTRBAC                           bool
	CORSOrigins, Hosts                []string
	Dashboard                         fs.FS
	Commit                            string

	// MaxRequestBytes limits an HTTP body and a gRPC message. It must not exceed the result of
	// RequestBytesMax. 0: server.DefaultMaxBodyBytes for HTTP, and what memory allows for gRPC.
	MaxRequestBytes int
	// ConverterCommand starts a process that calls upload.Serve. nil: only texts can be uploaded.
	ConverterCommand []string
}

// Environment is what the servers share with their node.
type Environment struct {
	MemoryLimit int64 // of the whole process, in bytes; 0: none
	HTTPPort    int   // to which the TCP server sends clients while its protocol is switched off
	Logger      *slog.Logger
	Metrics     *prometheus.Registry // nil: none
	Tracer      trace.Tracer         // nil: no traces
}

// Servers are the servers of one node. They do not listen yet.
type Servers struct {
	HTTP *server.Server
	GRPC *grpcserver.Server
	TCP  *tcpserver.Server
}

// NewServers connects the servers to a node. In a cluster, the other nodes forward their requests
// to these servers from now on.
func NewServers(n *node.Node, o ServerOptions, e Environment) Servers {
	overHTTP := HTTPOptions(n, o, e)
	keys, memory := overHTTP.Keys(), overHTTP.Memory
	overGRPC := grpcserver.Options{Keys: keys, Commit: o.Commit, Memory: memory, Logger: e.Logger,
		MaxMessageBytes: o.MaxRequestBytes}
	overTCP := tcpserver.Options{Keys: keys, Flags: n.Flags(), HTTPPort: e.HTTPPort, Memory: memory, Logger: e.Logger}
	if e.Metrics != nil {
		overGRPC.Metrics, overTCP.Metrics = e.Metrics, e.Metrics
	}
	httpServer := server.New(n.Engine(), overHTTP)
	if membership := n.Membership(); membership != nil {
		teams, _ := n.Teams()
		overGRPC.Nodes, overTCP.Team = membership, teams.OverTCP
		overGRPC.CaughtUp, overTCP.CaughtUp = membership.CaughtUp, membership.CaughtUp
		overGRPC.Consistency, overTCP.Consistency = membership, membership
		overTCP.Leaders = teams
	}

	s := Servers{httpServer, grpcserver.New(n.Engine(), overGRPC), tcpserver.New(n.Scheduler(), n.Engine(), overTCP)}
	if membership := n.Membership(); membership != nil {
		membership.SetServer(forNodes{s.HTTP, s.TCP})
	}
	return s
}

// HTTPOptions returns the options with which NewServers makes the HTTP server.
func HTTPOptions(n *node.Node, o ServerOptions, e Environment) server.Options {
	h := server.Options{APIKey: o.APIKey, AltAPIKey: o.AltAPIKey, ReadOnlyAPIKey: o.ReadOnlyAPIKey, JWTRBAC: o.JWTRBAC,
		CORSOrigins: o.CORSOrigins, Hosts: o.Hosts, Memories: n.Memories(), Dashboard: o.Dashboard, Commit: o.Commit,
		Gate: n.Gate(), Clock: n, ManualClock: n.ManualClock(), Now: n.Now, Pools: n, Backup: n.Backup, Usage: n.Usage,
		Measures: n.Measures, Flags: n.Flags(), Models: n.Models(), MCP: newMCP(n, e.Logger).HandleHTTP,
		MaxBodyBytes: o.MaxRequestBytes, Memory: quota.NewMemory(max(bodiesBytes(e.MemoryLimit), 2*o.MaxRequestBytes)),
		Logger: e.Logger, Metrics: e.Metrics, Tracer: e.Tracer}
	if o.ConverterCommand != nil {
		h.Converter = upload.NewConverter(o.ConverterCommand,
			upload.Memory{LimitBytes: e.MemoryLimit, UsedBytes: func() int64 { return n.Usage().MemoryBytes }})
	}
	if l := n.Ledger(); l != nil {
		h.Ledger = l
	} else {
		h.Scheduler, h.Schedules, h.Webhooks, h.Purger = n.Scheduler(), n.Schedules(), n.Webhooks(), n.Purger()
		h.Tenants = n.Tenants()
	}
	if membership := n.Membership(); membership != nil {
		teams, _ := n.Teams()
		h.Cluster, h.Teams = membership, teams
	}
	return h
}

func newMCP(n *node.Node, logger *slog.Logger) *mcpserver.Server {
	o := mcpserver.Options{Memories: n.Memories(), Logger: logger}
	if tasks := n.Scheduler(); tasks != nil { // a member of a ledger has none
		o.Scheduler = tasks
	}
	return mcpserver.New(n.Engine(), o)
}

// RequestBytesMax returns the largest ServerOptions.MaxRequestBytes for a memory limit. The memory
// for requests grows to twice that size, and decoded requests take several times as much.
func RequestBytesMax(memoryLimit int64) int {
	return int(min(max(memoryLimit/8, int64(bodiesBytes(memoryLimit)/2)), api.MaxRequestBytes))
}

// bodiesBytes returns how much memory the requests and responses of all protocols may use together,
// unless ServerOptions.MaxRequestBytes needs more.
//
// It is an eighth of the memory limit, within bounds. Writes may use only three quarters of the
// result. So the lower bound is large enough for the largest state, or for two other bodies of the
// maximum size, to fit into these three quarters.
func bodiesBytes(memoryLimit int64) int {
	if memoryLimit == 0 {
		return quota.DefaultMemoryBytes
	}
	const least = (api.MaxStateBytes + 2<<20) / 3 * 4
	return int(min(max(memoryLimit/8, least), quota.DefaultMemoryBytes))
}
