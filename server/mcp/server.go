// Package mcpserver offers vectord to agents through the Model Context Protocol (MCP). Collections,
// memories, tasks and agents are available as tools and resources. Package server mounts its
// handler for HTTP. A Bridge passes the requests of stdin to such a server.
//
// The server supports both generations of the protocol: with sessions, and without (2026-07-28). It
// keeps no state between requests except in the engine and the scheduler, so a client may send each
// request to any node. If a client declares the extension io.modelcontextprotocol/tasks, it gets a
// handle instead of waiting for a task. The handle is the task's own id.
//
// Every tool declares in its toolSpec which permission a caller needs, and whether the caller needs
// it for the server or for a collection. The context carries the caller (see visit). A call without
// a caller is refused.
//
// This package is not a stable API: it may change in any release.
package mcpserver

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/memory"
)

type (
	// Engine executes the tools for collections, points, memories and documents.
	Engine interface {
		backend.Collections
		backend.Points
		backend.Memories
		backend.Documents
	}
	// Scheduler executes the tools for tasks, agents and states.
	Scheduler = backend.Scheduler
)

// Options configure a Server.
type Options struct {
	Scheduler Scheduler         // nil: no tools for tasks and agents
	Memories  *memory.Manager   // of the engine; nil: one that finds no facts
	Tools     func(*sdk.Server) // adds more tools; nil: none
	Version   string            // of this build; empty means api.Version
	Logger    *slog.Logger      // nil means slog.Default()
}

// Server answers MCP requests. Its methods may be called concurrently.
type Server struct {
	engine     Engine
	memories   *memory.Manager
	scheduler  Scheduler        // the default; see schedulerOf
	authorizer *auth.Authorizer // checks permissions, but not keys
	sdk        *sdk.Server
	http       *sdk.StreamableHTTPHandler
	log        *slog.Logger

	sets   map[string]string // the set of each tool
	adding string            // the set to which addTool adds, while the server is made
}

// New returns a server of e.
func New(e Engine, o Options) *Server { return newServer(e, o, o.Scheduler != nil) }

// newServer can also make a server without an engine and a scheduler, which only describes its
// tools.
func newServer(e Engine, o Options, withTasks bool) *Server {
	s := &Server{engine: e, scheduler: o.Scheduler, authorizer: auth.New(auth.Keys{}, e), log: o.Logger, sets: map[string]string{}}
	s.memories = cmp.Or(o.Memories, memory.New(e, memory.Options{}))
	if s.log == nil {
		s.log = slog.Default()
	}
	if o.Version == "" {
		o.Version = api.Version
	}
	// Tools and resources do not change while the server runs, so it does not declare listChanged.
	capabilities := &sdk.ServerCapabilities{Tools: &sdk.ToolCapabilities{}, Resources: &sdk.ResourceCapabilities{}}
	if withTasks {
		capabilities.Extensions = map[string]any{tasksExtension: struct{}{}}
	}
	s.sdk = sdk.NewServer(&sdk.Implementation{Name: "vectord", Title: "vectord", Version: o.Version},
		&sdk.ServerOptions{Capabilities: capabilities, SetCacheable: setCacheable})
	s.sdk.AddReceivingMiddleware(s.survive, s.receive)
	s.addResources(withTasks)
	s.adding = ToolsMemory
	s.addAssistantTools()
	s.addDocumentTools()
	s.adding = ToolsCollections
	s.addCollectionTools()
	s.addMemoryTools()
	if withTasks {
		s.adding = ToolsTasks
		s.addTaskTools()
		s.addAgentTools()
		s.addStateTools()
		s.addTasksExtension()
	}
	if o.Tools != nil {
		o.Tools(s.sdk)
	}
	// Package server has already checked the headers Host and Origin. The SDK's own check of Host
	// has no exceptions and would refuse requests from a proxy on this machine.
	s.http = sdk.NewStreamableHTTPHandler(func(*http.Request) *sdk.Server { return s.sdk }, &sdk.StreamableHTTPOptions{
		Stateless: true, JSONResponse: true, DisableLocalhostProtection: true, MaxRequestBodyBytes: -1})
	return s
}

// HandleHTTP answers a request to the endpoint of the streamable HTTP transport. If team is not
// nil, the request uses the tasks and agents of that team, otherwise those of Options.Scheduler.
// The caller must limit the size of the body.
func (s *Server) HandleHTTP(w http.ResponseWriter, r *http.Request, caller auth.Caller, team Scheduler) {
	s.serve(w, r, &visit{caller: caller, team: team})
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, v *visit) {
	var err error
	if v.setup, err = parseSetup(r.URL.Query()); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	v.request, v.address = r.Context(), r.RemoteAddr
	s.http.ServeHTTP(w, r.WithContext(v.in(r.Context())))
}

// visit holds the caller and the context of a request.
type visit struct {
	caller        auth.Caller
	setup         Setup
	address       string          // of the client
	team          Scheduler       // nil: the request is not for a team
	request       context.Context // ends when the client no longer waits for the response
	declaresTasks bool            // the client supports the tasks extension
	unreachable   error           // a Bridge could not pass the request on; it is the result of any tool
}

type visitKey struct{}

func (v *visit) in(ctx context.Context) context.Context { return context.WithValue(ctx, visitKey{}, v) }

// visitOf returns the visit in ctx. If there is none, it returns a visit whose caller has no
// permissions.
func visitOf(ctx context.Context) *visit {
	if v, ok := ctx.Value(visitKey{}).(*visit); ok {
		return v
	}
	return &visit{request: ctx}
}

// schedulerOf returns the scheduler of the request's team, or the server's own scheduler if the
// request is not for a team. The result permits only what the caller may do.
func (s *Server) schedulerOf(ctx context.Context) Scheduler {
	return visitOf(ctx).caller.Scheduler(s.wholeSchedulerOf(ctx))
}

// wholeSchedulerOf is like schedulerOf, but the result also permits what the caller may not do.
func (s *Server) wholeSchedulerOf(ctx context.Context) Scheduler {
	if team := visitOf(ctx).team; team != nil {
		return team
	}
	return s.scheduler
}

// memoriesOf gives access to the memories of a collection, within the caller's permissions.
func (s *Server) memoriesOf(ctx context.Context, collection string) backend.Memories {
	return visitOf(ctx).caller.Memories(s.memories, collection)
}

// responseWithin is the time reserved for sending the response after a tool stops waiting.
const responseWithin = 500 * time.Millisecond

// notOffered contains the methods of MCP features that the server does not declare.
var notOffered = map[string]bool{"prompts/list": true, "prompts/get": true, "completion/complete": true,
	"logging/setLevel": true, "resources/subscribe": true, "resources/unsubscribe": true}

// survive is the outermost middleware. The SDK runs handlers in its own goroutines, where a panic
// would end the process.
func (s *Server) survive(next sdk.MethodHandler) sdk.MethodHandler {
	return func(ctx context.Context, method string, req sdk.Request) (res sdk.Result, err error) {
		panicked := service.Try(s.log, func() error {
			res, err = next(ctx, method, req)
			return nil
		})
		if panicked != nil {
			return nil, s.protocolError(method, panicked)
		}
		return res, err
	}
}

// receive is the middleware for all requests. The SDK gives handlers a context with the values of
// the request's context, but without its cancellation and deadline. This middleware adds both
// again.
func (s *Server) receive(next sdk.MethodHandler) sdk.MethodHandler {
	return func(ctx context.Context, method string, req sdk.Request) (res sdk.Result, err error) {
		v := *visitOf(ctx)
		v.declaresTasks = declaresTasks(req.GetParams())
		ctx, cancel := context.WithCancel(v.in(ctx))
		defer cancel()
		defer context.AfterFunc(v.request, cancel)()
		if deadline, ok := v.request.Deadline(); ok {
			ctx, cancel = context.WithDeadline(ctx, deadline.Add(-responseWithin))
			defer cancel()
		}
		if method == "subscriptions/listen" {
			// The lists of tools and resources never change, so the subscription ends as soon as it
			// is acknowledged.
			cancel()
		}
		if notOffered[method] { // the SDK would return an empty response
			return nil, &jsonrpc.Error{Code: jsonrpc.CodeMethodNotFound, Message: method + " is not offered"}
		}
		if err := s.checkTaskRequest(ctx, method, req); err != nil {
			return nil, err
		}
		res, err = next(ctx, method, req)
		if err != nil {
			return nil, err
		}
		s.narrow(res, &v.setup)
		return s.resolveHandle(ctx, res)
	}
}

// setCacheable tells clients how long they may cache a response. They must not cache resources,
// because these depend on the caller's permissions and change often. They may cache the lists of
// tools and resources, which are the same for all callers of a URL while the server runs.
func setCacheable(_ context.Context, req sdk.Request, c *sdk.Cacheable) {
	const listsForMillis = 60_000
	if _, read := req.(*sdk.ReadResourceRequest); read {
		c.TTLMs, c.CacheScope = 0, "private"
		return
	}
	c.TTLMs, c.CacheScope = listsForMillis, "public"
}
