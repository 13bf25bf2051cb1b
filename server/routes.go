package server

import (
	"cmp"
	"crypto/rand"
	"strings"
	"sync"
	"time"

	"github.com/fasthttp/router"
	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/server/internal/apidoc"
	"github.com/vectord/vectord/server/internal/console"
)

// Shorter names for the permissions and scopes of package auth, for the route table.
type (
	permission = auth.Permission
	scope      = auth.Scope
)

// See package auth.
const (
	permissionOpen     = auth.Open
	permissionRead     = auth.Read
	permissionWrite    = auth.Write
	permissionMaintain = auth.Maintain
	permissionManage   = auth.Manage

	scopeServer     = auth.ScopeServer
	scopeCollection = auth.ScopeCollection
	scopeTenant     = auth.ScopeTenant
	scopeTeam       = auth.ScopeTeam
	scopeQueues     = auth.ScopeQueues
	scopeRun        = auth.ScopeRun
	scopeMemories   = auth.ScopeMemories
	scopeChecked    = auth.ScopeChecked
	scopeListed     = auth.ScopeListed
)

// handler serves one route: it reads what it needs from r and appends the result to r.out.
type handler func(r *request) error

// route is one row of the route table. It says which permission a caller needs, and for what. If
// the body names further collections, the handler must authorize each of them.
//
// In paths, {name} is a collection or an alias, {id} a point, {snapshot} a file, {peer} a node,
// {flag} a feature flag, {schedule} a schedule, {team} a team, {tenant} a tenant and {index} an
// entry of a ledger. {queue}, {task}, {agent} and {key}, which is the key of a state, belong to the
// scheduler.
//
// Some tokens are limited to a team, a queue or some memories. They open only rows with scopeTeam,
// scopeQueues, scopeMemories or scopeChecked. In these rows, package auth limits request.scheduler
// and the result of memoriesAPI.of to what the token permits. The token of a tenant opens no row
// with scopeCollection, and request.collection then names the tenant's part. scopeRun is like
// scopeQueues, and marks the only rows that a ticket opens.
type route struct {
	method string
	path   string
	needs  permission
	scope  scope // whether the permission must hold for the server, a collection or something smaller
	handle handler
}

// group is a type with the handlers of one subject, such as pointsAPI. Its fields are all that
// these handlers can reach besides their request.
type group interface {
	routes() []route
}

// newRoutes returns the whole API. It gives each group the parts of e and of the options that the
// group needs.
func (s *Server) newRoutes(e Engine) (all []route) {
	o, l, authorizer := &s.options, s.limiter, s.guard.authorizer
	self := process{id: rand.Text(), version: o.Version, commit: o.Commit, jwtRBAC: o.JWTRBAC, started: time.Now()}
	tasks := &schedulers{own: o.Scheduler, teams: o.Teams, cluster: o.Cluster, streams: l.streams}
	description := sync.OnceValue(func() *constantResponse { return newConstantResponse(append(describeAPI(all), '\n')) })
	memories := cmp.Or(o.Memories, memory.New(e, memory.Options{}))
	for _, g := range []group{
		&serviceAPI{engine: e, cluster: o.Cluster, ledger: o.Ledger, pools: o.Pools, process: self,
			authorizer: authorizer, description: description,
			wrongKeys: s.metrics.rejected.WithLabelValues(reasonUnauthenticated)},
		&monitoringAPI{engine: e, scheduler: o.Scheduler, cluster: o.Cluster, usage: o.Usage, process: self,
			metrics: s.metrics, history: s.history, readers: &s.readers},
		profilesAPI{},
		&demoAPI{demo: console.Demo{Engine: e, Scheduler: o.Scheduler}, cluster: o.Cluster},
		&clockAPI{clock: o.Clock},
		&manualClockAPI{clock: o.ManualClock},
		&purgeAPI{purger: o.Purger, cluster: o.Cluster},
		&clusterAPI{cluster: o.Cluster, engine: e, inLedger: o.Ledger != nil},
		&ledgerAPI{ledger: o.Ledger},
		&teamsAPI{teams: o.Teams, cluster: o.Cluster},
		&tenantsAPI{tenants: o.Tenants, cluster: o.Cluster},

		&collectionsAPI{engine: e},
		&pointsAPI{engine: e, flags: o.Flags, authorizer: authorizer, log: s.log},
		&memoriesAPI{all: memories, cluster: o.Cluster, authorizer: authorizer, log: s.log},
		&documentsAPI{documents: memories, converter: o.Converter, cluster: o.Cluster, log: s.log},
		&embeddingsAPI{models: o.Models, gate: o.Gate},
		&snapshotsAPI{engine: e, backup: o.Backup, downloads: l.downloads, log: s.log},

		&flagsAPI{flags: o.Flags, cluster: o.Cluster},
		&evaluationAPI{flags: o.Flags, cluster: o.Cluster, keys: o.givenKeys(), authorizer: authorizer, pages: l.pages},

		&queuesAPI{schedulers: tasks},
		&tasksAPI{schedulers: tasks, authorizer: authorizer, memories: e, log: s.log},
		&eventsAPI{schedulers: tasks, streams: l.streams, log: s.log},
		&agentsAPI{schedulers: tasks},
		&routingAPI{schedulers: tasks},
		&statesAPI{schedulers: tasks},
		&schedulesAPI{schedules: o.Schedules, schedulers: tasks},
		&webhooksAPI{webhooks: o.Webhooks, schedulers: tasks, authorizer: authorizer},
		&poolsAPI{pools: o.Pools},
		&mcpAPI{handler: o.MCP, schedulers: tasks, cluster: o.Cluster},
	} {
		all = append(all, g.routes()...)
	}
	return all
}

// offeredIf returns h if the server offers a feature, and otherwise a handler that refuses with the
// given text. The route exists in both cases, so that the client learns what is missing.
func offeredIf(offered bool, otherwise string, h handler) handler {
	if offered {
		return h
	}
	return func(*request) error { return api.Errorf(api.KindUnsupported, "%s", otherwise) }
}

// Each of these functions returns the handler of a route whose path names something. The handler
// passes the name to the given function.
var (
	ofQueue    = withName("queue", api.CheckName)
	ofAgent    = withName("agent", api.CheckName)
	ofState    = withName("key", api.CheckStateKey)
	ofFlag     = withName("flag", api.CheckFlagName)
	ofSchedule = withName("schedule", api.CheckName)
	ofTeam     = withName("team", api.CheckName)
	ofTenant   = withName("tenant", api.CheckName)
	ofPool     = withName("pool", api.CheckName)
	ofTask     = with(func(r *request) (api.TaskID, error) { return r.params.taskID() })
	ofSnapshot = withLabeledName("snapshot", "snapshot_name", checkSnapshotName)
	ofField    = withLabeledName("field", "field_name", api.CheckFieldName)
	ofVector   = withLabeledName("vector", "vector_name", api.CheckVectorName)
)

// with returns a function like ofQueue. read gets the name from the path.
func with[T any](read func(*request) (T, error)) func(h func(*request, T) error) handler {
	return func(h func(*request, T) error) handler {
		return func(r *request) error {
			named, err := read(r)
			if err != nil {
				return err
			}
			return h(r, named)
		}
	}
}

// withName is like with for the name that params.name reads.
func withName(parameter string, check func(what, name string) error) func(func(*request, string) error) handler {
	return with(func(r *request) (string, error) { return r.params.name(parameter, check) })
}

// withLabeledName is like with for the name that params.pathName reads.
func withLabeledName(parameter, label string, check func(name string) error) func(func(*request, string) error) handler {
	return with(func(r *request) (string, error) { return r.params.pathName(parameter, label, check) })
}

// These routes handle requests that match no row of the table. They require some read permission,
// so that unauthenticated clients do not learn which routes exist.
var (
	noSuchRoute  = route{"other", "other", permissionRead, scopeListed, notFound}
	noSuchMethod = route{"other", "other", permissionRead, scopeListed, methodNotAllowed}
)

// readsPoints reports whether a route only reads from a collection.
func (rt *route) readsPoints() bool {
	return rt.needs == permissionRead && rt.scope.OfCollection()
}

// ofTasks reports whether the route uses a scheduler. Such a route exists twice: for the cluster's
// tasks, and below teamPath for a team's tasks.
func (rt *route) ofTasks() bool {
	return rt.scope.OfScheduler() || rt.path == mcpPath
}

// alwaysServed reports whether the route has no limits on its rate.
func (rt *route) alwaysServed() bool {
	return rt.path == evaluationPath || rt.path == evaluationPath+"/{flag}"
}

// servedBehind reports whether a node that has not caught up still answers the route. These routes
// describe the node itself, or evaluate feature flags.
func (rt *route) servedBehind() bool {
	return rt.needs == permissionOpen || rt.alwaysServed() || rt.path == "/metrics" || rt.path == "/telemetry" || rt.path == "/overview" ||
		strings.HasPrefix(rt.path, "/cluster") || strings.HasPrefix(rt.path, profilesPath)
}

// refusable reports whether the response may still be refused after the handler has run. That is
// wrong if the request may have changed something. For example, MCP calls lease tasks.
func (rt *route) refusable() bool {
	return rt.needs == permissionRead && !strings.HasSuffix(rt.path, mcpPath) && !rt.alwaysServed()
}

// describeAPI returns the OpenAPI description of the routes.
func describeAPI(routes []route) []byte {
	described := make([]apidoc.Route, len(routes))
	for i, rt := range routes {
		described[i] = apidoc.Route{Method: rt.method, Path: rt.path, Needs: rt.needs, OfTeams: rt.ofTasks()}
	}
	return apidoc.Describe(described)
}

func (s *Server) newRouter() *router.Router {
	r := router.New()
	r.RedirectTrailingSlash = false
	r.RedirectFixedPath = false
	r.HandleOPTIONS = false
	for i := range s.routes {
		rt := &s.routes[i]
		m := &routeMetrics{all: s.metrics, route: rt}
		s.metrics.routes = append(s.metrics.routes, m)
		r.Handle(rt.method, rt.path, s.handlerOf(m))
		if rt.ofTasks() {
			r.Handle(rt.method, teamPath+rt.path, s.handlerOf(m))
		}
	}
	r.NotFound = s.handlerOf(&routeMetrics{all: s.metrics, route: &noSuchRoute})
	r.MethodNotAllowed = s.handlerOf(&routeMetrics{all: s.metrics, route: &noSuchMethod})
	return r
}

func (s *Server) handlerOf(m *routeMetrics) fasthttp.RequestHandler {
	return func(ctx *fasthttp.RequestCtx) { s.serveRoute(m, ctx) }
}
