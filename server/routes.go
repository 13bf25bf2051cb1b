package server

import (
	"slices"

	"github.com/fasthttp/router"
	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/access"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/server/apidoc"
)

// Shorter names for the permissions and scopes of package access, for the route table.
type (
	permission = access.Permission
	scope      = access.Scope
)

// See package access.
const (
	permissionOpen     = access.Open
	permissionRead     = access.Read
	permissionWrite    = access.Write
	permissionMaintain = access.Maintain
	permissionManage   = access.Manage

	scopeServer     = access.ScopeServer
	scopeCollection = access.ScopeCollection
	scopeTeam       = access.ScopeTeam
	scopeQueues     = access.ScopeQueues
	scopeMemories   = access.ScopeMemories
	scopeChecked    = access.ScopeChecked
	scopeListed     = access.ScopeListed
)

// handler serves one route: it reads what it needs from r and appends the result to r.out.
type handler func(s *Server, r *request) error

// route is one row of the route table.
type route struct {
	method string
	path   string
	needs  permission
	scope  scope // whether the permission must hold for the server, a collection or something smaller
	handle handler
}

// routes is the whole API. In paths, {name} is a collection or an alias, {id} a point, {snapshot} a
// file, {peer} a node, {flag} a feature flag, {schedule} a schedule, {team} a team and {index} an
// entry of a ledger. {queue}, {task}, {agent} and {key}, which is the key of a state, belong to the
// scheduler. Each row says which permission a caller needs, and whether the caller needs it for the
// server or for a collection. If the body also names collections, the handler calls
// request.authorize for each of them.
//
// Some tokens are limited to a team, a queue or some memories. They open only rows with scopeTeam,
// scopeQueues, scopeMemories or scopeChecked. In these rows, package access limits request.tasks
// and the result of request.memories to what the token permits.
var routes = append([]route{
	{"GET", "/", permissionOpen, scopeServer, (*Server).getRoot},
	{"GET", "/healthz", permissionOpen, scopeServer, (*Server).getHealth},
	{"GET", "/livez", permissionOpen, scopeServer, (*Server).getHealth},
	{"GET", "/readyz", permissionOpen, scopeServer, (*Server).getReady},
	{"GET", "/servingz", permissionOpen, scopeServer, (*Server).getServing},
	{"GET", "/metrics", permissionRead, scopeServer, (*Server).getMetrics},
	{"GET", "/openapi.json", permissionOpen, scopeServer, (*Server).getDescription},
	{"GET", "/access", permissionOpen, scopeServer, (*Server).getAccess},
	{"GET", "/overview", permissionRead, scopeChecked, (*Server).getOverview},
	{"GET", "/models", permissionRead, scopeListed, (*Server).listTextModels},
	{"GET", "/history", permissionRead, scopeServer, (*Server).getHistory},
	{"GET", "/searches/slow", permissionRead, scopeListed, (*Server).listSlowSearches},
	{"POST", "/demo", permissionManage, scopeServer, byLeader(ofDemo((*Server).loadDemo))},
	{"DELETE", "/demo", permissionManage, scopeServer, byLeader(ofDemo((*Server).removeDemo))},
	{"GET", "/telemetry", permissionRead, scopeServer, (*Server).getTelemetry},
	{"GET", "/issues", permissionRead, scopeServer, (*Server).listIssues},
	{"DELETE", "/issues", permissionManage, scopeServer, (*Server).clearIssues},

	{"GET", "/backup", permissionManage, scopeServer, (*Server).getBackup},
	{"POST", "/clock/repair", permissionManage, scopeServer, ofClock(Clock.RepairTime)},
	{"POST", "/clock/confirm", permissionManage, scopeServer, ofClock(Clock.ConfirmTime)},
	{"GET", "/purge", permissionRead, scopeServer, byLeader(ofPurger((*Server).getPurge))},
	{"POST", "/purge", permissionManage, scopeServer, byLeader(ofPurger((*Server).purge))},
	{"GET", "/cluster", permissionRead, scopeServer, (*Server).getCluster},
	{"GET", "/cluster/peers", permissionRead, scopeServer, (*Server).listPeers},
	{"GET", "/cluster/health", permissionRead, scopeServer, (*Server).getClusterHealth},
	{"DELETE", "/cluster/peer/{peer}", permissionManage, scopeServer, ofPeer((*Server).removePeer)},
	{"DELETE", "/cluster/peer/{peer}/removal", permissionManage, scopeServer, ofPeer((*Server).abortRemoval)},
	{"POST", "/cluster/leader", permissionManage, scopeServer, (*Server).transferLeadership},
	{"GET", "/ledger/members", permissionRead, scopeServer, ofLedger((*Server).listLedgerMembers)},
	{"GET", "/ledger/collections", permissionRead, scopeServer, ofLedger((*Server).listLedgerCollections)},
	{"GET", "/ledger/proofs/{index}", permissionRead, scopeServer, ofLedger((*Server).getLedgerProof)},
	{"GET", "/collections/{name}/cluster", permissionRead, scopeCollection, (*Server).getCollectionCluster},
	{"POST", "/collections/{name}/cluster", permissionManage, scopeCollection, (*Server).updateCollectionCluster},

	{"GET", "/collections", permissionRead, scopeListed, (*Server).listCollections},
	{"GET", "/collections/{name}", permissionRead, scopeCollection, (*Server).getCollection},
	{"GET", "/collections/{name}/exists", permissionRead, scopeCollection, (*Server).collectionExists},
	{"PUT", "/collections/{name}", permissionManage, scopeCollection, takes(rest.ReadCollection, (*Server).createCollection)},
	{"PATCH", "/collections/{name}", permissionManage, scopeCollection, takes(rest.ReadCollectionUpdate, (*Server).updateCollection)},
	{"DELETE", "/collections/{name}", permissionManage, scopeCollection, (*Server).deleteCollection},

	{"GET", "/aliases", permissionRead, scopeListed, (*Server).listAliases},
	{"GET", "/collections/{name}/aliases", permissionRead, scopeCollection, (*Server).listCollectionAliases},
	{"POST", "/collections/aliases", permissionManage, scopeServer, takes(rest.ReadAliases, (*Server).updateAliases)},

	{"PUT", "/collections/{name}/index", permissionMaintain, scopeCollection, takes(rest.ReadFieldIndex, (*Server).createFieldIndex)},
	{"DELETE", "/collections/{name}/index/{field}", permissionMaintain, scopeCollection, ofField((*Server).deleteFieldIndex)},

	{"PUT", "/collections/{name}/vectors/{vector}", permissionManage, scopeCollection, ofVector(alsoTakes(rest.ReadNewVectors, (*Server).createVectorName))},
	{"DELETE", "/collections/{name}/vectors/{vector}", permissionManage, scopeCollection, ofVector((*Server).deleteVectorName)},

	{"PUT", "/collections/{name}/points", permissionWrite, scopeCollection, (*Server).upsert},
	{"PUT", "/collections/{name}/points/vectors", permissionWrite, scopeCollection, write(vectord.OpUpdateVectors)},
	{"POST", "/collections/{name}/points/vectors/delete", permissionWrite, scopeCollection, write(vectord.OpDeleteVectors)},
	{"POST", "/collections/{name}/points/delete", permissionWrite, scopeCollection, write(vectord.OpDelete)},
	{"POST", "/collections/{name}/points/payload", permissionWrite, scopeCollection, write(vectord.OpSetPayload)},
	{"PUT", "/collections/{name}/points/payload", permissionWrite, scopeCollection, write(vectord.OpOverwritePayload)},
	{"POST", "/collections/{name}/points/payload/delete", permissionWrite, scopeCollection, write(vectord.OpDeletePayload)},
	{"POST", "/collections/{name}/points/payload/clear", permissionWrite, scopeCollection, write(vectord.OpClearPayload)},
	{"POST", "/collections/{name}/points/batch", permissionWrite, scopeCollection, takes(rest.ReadOperations, (*Server).writeBatch)},

	{"POST", "/collections/{name}/points", permissionRead, scopeCollection, takes(rest.ReadRetrieve, (*Server).retrieve)},
	{"GET", "/collections/{name}/points/{id}", permissionRead, scopeCollection, (*Server).getPoint},
	{"POST", "/collections/{name}/points/scroll", permissionRead, scopeCollection, takes(rest.ReadScroll, (*Server).scroll)},
	{"POST", "/collections/{name}/points/count", permissionRead, scopeCollection, takes(rest.ReadCount, (*Server).count)},
	{"POST", "/collections/{name}/points/query", permissionRead, scopeCollection, takes(rest.ReadQuery, (*Server).query)},
	{"POST", "/collections/{name}/points/query/batch", permissionRead, scopeCollection, takes(rest.ReadQueryBatch, batch(rest.AppendAnswer))},
	{"POST", "/collections/{name}/points/search", permissionRead, scopeCollection, takes(rest.ReadSearch, (*Server).bareHits)},
	{"POST", "/collections/{name}/points/search/batch", permissionRead, scopeCollection, takes(rest.ReadSearchBatch, batch(appendBare))},
	{"POST", "/collections/{name}/points/query/groups", permissionRead, scopeCollection, takes(rest.ReadQueryGroups, (*Server).groups)},
	{"POST", "/collections/{name}/points/search/groups", permissionRead, scopeCollection, takes(rest.ReadSearchGroups, (*Server).groups)},
	{"POST", "/collections/{name}/points/recommend", permissionRead, scopeCollection, takes(rest.ReadRecommend, (*Server).bareHits)},
	{"POST", "/collections/{name}/points/recommend/batch", permissionRead, scopeCollection, takes(rest.ReadRecommendBatch, batch(appendBare))},
	{"POST", "/collections/{name}/points/recommend/groups", permissionRead, scopeCollection, takes(rest.ReadRecommendGroups, (*Server).groups)},
	{"POST", "/collections/{name}/points/discover", permissionRead, scopeCollection, takes(rest.ReadDiscover, (*Server).bareHits)},
	{"POST", "/collections/{name}/points/discover/batch", permissionRead, scopeCollection, takes(rest.ReadDiscoverBatch, batch(appendBare))},
	{"POST", "/collections/{name}/points/search/matrix/pairs", permissionRead, scopeCollection, takes(rest.ReadMatrix, matrix(rest.AppendMatrixPairs))},
	{"POST", "/collections/{name}/points/search/matrix/offsets", permissionRead, scopeCollection, takes(rest.ReadMatrix, matrix(rest.AppendMatrixOffsets))},
	{"POST", "/collections/{name}/map", permissionRead, scopeCollection, takes(optional(rest.ReadMap), (*Server).pointMap)},
	{"POST", "/collections/{name}/facet", permissionRead, scopeCollection, takes(rest.ReadFacet, (*Server).facet)},

	{"PUT", "/collections/{name}/memories", permissionWrite, scopeMemories, byLeader(takes(rest.ReadMemories, (*Server).storeMemories))},
	{"POST", "/collections/{name}/memories", permissionWrite, scopeMemories, byLeader(takes(rest.ReadOwn[rest.Conversation], (*Server).learnMemories))},
	{"POST", "/collections/{name}/memories/search", permissionRead, scopeMemories, takes(rest.ReadMemoryQuery, (*Server).searchMemories)},
	{"POST", "/collections/{name}/memories/list", permissionRead, scopeMemories, takes(rest.ReadMemoryList, (*Server).listMemories)},
	{"POST", "/collections/{name}/memories/history", permissionRead, scopeMemories, takes(rest.ReadOwn[rest.MemoryID], (*Server).memoryHistory)},
	{"POST", "/collections/{name}/memories/pin", permissionWrite, scopeMemories, byLeader(takes(rest.ReadOwn[rest.PinnedMemories], (*Server).pinMemories))},
	{"POST", "/collections/{name}/memories/touch", permissionWrite, scopeMemories, byLeader(takes(rest.ReadOwn[rest.TouchedMemories], (*Server).touchMemories))},
	{"POST", "/collections/{name}/memories/delete", permissionWrite, scopeMemories, byLeader(takes(rest.ReadMemorySelector, (*Server).forgetMemories))},

	{"GET", "/collections/{name}/snapshots", permissionRead, scopeCollection, (*Server).listSnapshots},
	{"POST", "/collections/{name}/snapshots", permissionMaintain, scopeCollection, (*Server).createSnapshot},
	{"GET", "/collections/{name}/snapshots/{snapshot}", permissionRead, scopeCollection, ofSnapshot((*Server).getSnapshot)},
	{"DELETE", "/collections/{name}/snapshots/{snapshot}", permissionMaintain, scopeCollection, ofSnapshot((*Server).deleteSnapshot)},
	{"PUT", "/collections/{name}/snapshots/recover", permissionManage, scopeCollection, takes(rest.ReadSnapshotSource, (*Server).recoverSnapshot)},
	{"POST", "/collections/{name}" + uploadPath, permissionManage, scopeCollection, (*Server).uploadSnapshot},

	{"GET", "/flags", permissionRead, scopeServer, ofFlags((*Server).listFlags)},
	{"GET", "/flags/{flag}", permissionRead, scopeServer, ofFlags(ofFlag((*Server).getFlag))},
	{"PUT", "/flags/{flag}", permissionMaintain, scopeServer, byLeader(ofFlags(ofFlag(alsoTakes(rest.ReadFlag, (*Server).putFlag))))},
	{"DELETE", "/flags/{flag}", permissionMaintain, scopeServer, byLeader(ofFlags(ofFlag((*Server).deleteFlag)))},
	{"GET", "/flags/{flag}/history", permissionRead, scopeServer, ofFlags(ofFlag((*Server).getFlagHistory))},
	{"POST", "/flags/{flag}/outcomes", permissionWrite, scopeServer, byLeader(ofFlags(ofFlag(alsoTakes(rest.ReadOwn[rest.FlagOutcomes], (*Server).reportOutcomes))))},
	{"POST", evaluationPath, permissionRead, scopeListed, ofFlags((*Server).evaluateFlags)},
	{"POST", evaluationPath + "/{flag}", permissionRead, scopeListed, ofFlags((*Server).evaluateFlag)},
	{"GET", flagEventsPath, permissionOpen, scopeServer, ofFlags((*Server).flagEvents)},

	{"GET", "/schedules", permissionRead, scopeServer, ofSchedules((*Server).listSchedules)},
	{"GET", "/schedules/{schedule}", permissionRead, scopeServer, ofSchedules(ofSchedule((*Server).getSchedule))},
	{"PUT", "/schedules/{schedule}", permissionMaintain, scopeServer, byLeader(ofSchedules(ofSchedule(alsoTakes(rest.ReadOwn[vectord.Schedule], (*Server).putSchedule))))},
	{"DELETE", "/schedules/{schedule}", permissionMaintain, scopeServer, byLeader(ofSchedules(ofSchedule((*Server).deleteSchedule)))},

	{"GET", "/queues/{queue}/webhook", permissionRead, scopeServer, byLeader(ofWebhook((*Server).getWebhook))},
	{"PUT", "/queues/{queue}/webhook", permissionMaintain, scopeServer, byLeader(ofWebhook(alsoTakes(rest.ReadOwn[vectord.Webhook], (*Server).putWebhook)))},
	{"DELETE", "/queues/{queue}/webhook", permissionMaintain, scopeServer, byLeader(ofWebhook((*Server).deleteWebhook))},

	{"GET", "/pools", permissionRead, scopeServer, (*Server).listPools},
	{"PUT", "/pools/{pool}", permissionManage, scopeServer, ofPool(putPool)},
	{"DELETE", "/pools/{pool}", permissionManage, scopeServer, ofPool(removePool)},
	{"POST", "/pools/{pool}/scale", permissionManage, scopeServer, ofPool(scalePool)},

	{"GET", "/snapshots", permissionManage, scopeServer, (*Server).listSnapshots},
	{"POST", "/snapshots", permissionManage, scopeServer, (*Server).createSnapshot},
	{"GET", "/snapshots/{snapshot}", permissionManage, scopeServer, ofSnapshot((*Server).getSnapshot)},
	{"DELETE", "/snapshots/{snapshot}", permissionManage, scopeServer, ofSnapshot((*Server).deleteSnapshot)},

	{"GET", "/teams", permissionRead, scopeServer, ofTeams((*Server).listTeams)},
	{"GET", "/teams/{team}", permissionRead, scopeServer, ofTeams(ofTeamName((*Server).getTeam))},
	{"PUT", "/teams/{team}", permissionManage, scopeServer, ofTeams(ofTeamName(alsoTakes(optional(rest.ReadOwn[rest.NewTeam]), (*Server).putTeam)))},
	{"DELETE", "/teams/{team}", permissionManage, scopeServer, ofTeams(ofTeamName((*Server).deleteTeam))},
	{"POST", "/teams/{team}/move", permissionManage, scopeServer, ofTeams(ofTeamName(alsoTakes(optional(rest.ReadOwn[rest.Move]), (*Server).moveTeam)))},
	{"POST", "/teams/{team}/recover", permissionManage, scopeServer, ofTeams(ofTeamName(alsoTakes(optional(rest.ReadOwn[rest.Recovery]), (*Server).recoverTeam)))},
}, taskRoutes...)

// taskRoutes are the routes for tasks. They exist twice: for the cluster's tasks, and below
// teamPath for a team's tasks.
var taskRoutes = []route{
	{"GET", "/queues", permissionRead, scopeQueues, scheduled((*Server).listQueues)},
	{"GET", "/queues/{queue}", permissionRead, scopeQueues, scheduled(ofQueue((*Server).getQueue))},
	{"PUT", "/queues/{queue}", permissionMaintain, scopeTeam, scheduled(ofQueue((*Server).putQueue))},
	{"PATCH", "/queues/{queue}", permissionMaintain, scopeTeam, scheduled(ofQueue((*Server).patchQueue))},
	{"DELETE", "/queues/{queue}", permissionManage, scopeTeam, scheduled(ofQueue((*Server).deleteQueue))},
	{"POST", "/queues/{queue}/tasks", permissionWrite, scopeQueues, scheduled(ofQueue(alsoTakes(rest.ReadSubmission, (*Server).submit)))},
	{"POST", "/queues/{queue}/tasks/lease", permissionWrite, scopeQueues, scheduled((*Server).lease)},
	{"GET", "/queues/{queue}/dead_letters", permissionRead, scopeQueues, scheduled(ofQueue((*Server).listDeadLetters))},
	{"POST", "/queues/{queue}/dead_letters/redrive", permissionMaintain, scopeQueues, scheduled(ofQueue(alsoTakes(optional(rest.ReadRedrive), (*Server).redrive)))},

	{"POST", "/tasks/lease", permissionWrite, scopeQueues, scheduled((*Server).lease)},
	{"POST", "/tasks/heartbeat", permissionWrite, scopeQueues, scheduled(takes(rest.ReadHeartbeats, (*Server).callTasks))},
	{"POST", "/tasks/complete", permissionWrite, scopeQueues, scheduled(takes(rest.ReadCalls[rest.Complete], (*Server).completeTasks))},
	{"POST", "/tasks/release", permissionWrite, scopeQueues, scheduled(takes(rest.ReadCalls[rest.Release], (*Server).callTasks))},
	{"POST", "/tasks/scroll", permissionRead, scopeQueues, scheduled(takes(optional(rest.ReadTaskScroll), (*Server).scrollTasks))},
	{"POST", "/tasks/count", permissionRead, scopeQueues, scheduled(takes(optional(rest.ReadTaskScroll), (*Server).countTasks))},
	{"POST", "/tasks/change", permissionMaintain, scopeQueues, scheduled(takes(rest.ReadTaskChange, (*Server).changeTasks))},
	{"POST", "/tasks/results", permissionRead, scopeQueues, scheduled(takes(rest.ReadOwn[rest.AwaitTasks], (*Server).getTaskResults))},
	{"GET", "/tasks/{task}", permissionRead, scopeQueues, scheduled(ofTask((*Server).getTask))},
	{"POST", "/tasks/{task}/heartbeat", permissionWrite, scopeQueues, scheduled(ofTask(taskCall(rest.ReadCall[rest.Heartbeat])))},
	{"POST", "/tasks/{task}/complete", permissionWrite, scopeQueues, scheduled(ofTask(taskCall(rest.ReadCall[rest.Complete])))},
	{"POST", "/tasks/{task}/fail", permissionWrite, scopeQueues, scheduled(ofTask(taskCall(rest.ReadCall[rest.Fail])))},
	{"POST", "/tasks/{task}/release", permissionWrite, scopeQueues, scheduled(ofTask(taskCall(rest.ReadCall[rest.Release])))},
	{"POST", "/tasks/{task}/input", permissionWrite, scopeQueues, scheduled(ofTask(alsoTakes(rest.ReadOwn[rest.Input], (*Server).giveInput)))},
	{"POST", "/tasks/{task}/cancel", permissionWrite, scopeQueues, scheduled(ofTask((*Server).cancelTask))},
	{"GET", "/tasks/{task}/result", permissionRead, scopeQueues, scheduled(ofTask((*Server).getTaskResult))},
	{"GET", "/tasks/{task}/events", permissionRead, scopeQueues, streamed(ofTask((*Server).taskEvents))},
	{"GET", "/tasks/{task}/route", permissionRead, scopeTeam, scheduled(ofTask((*Server).getDecisions))},
	{"GET", "/events", permissionRead, scopeQueues, streamed((*Server).events)},

	{"GET", "/agents", permissionRead, scopeQueues, scheduled((*Server).listAgents)},
	{"GET", "/agents/{agent}", permissionRead, scopeQueues, scheduled(ofAgent((*Server).getAgent))},
	{"PUT", "/agents/{agent}", permissionMaintain, scopeQueues, scheduled(ofAgent(alsoTakes(rest.ReadAgent, (*Server).putAgent)))},
	{"DELETE", "/agents/{agent}", permissionMaintain, scopeQueues, scheduled(ofAgent(removeAgent))},
	{"POST", "/agents/{agent}/heartbeat", permissionWrite, scopeQueues, scheduled(ofAgent(alsoTakes(optional(rest.ReadOwn[vectord.AgentHeartbeat]), (*Server).heartbeatAgent)))},
	{"POST", "/agents/{agent}/drain", permissionMaintain, scopeQueues, scheduled(ofAgent(drainAgent))},
	{"POST", "/agents/{agent}/resume", permissionMaintain, scopeQueues, scheduled(ofAgent(resumeAgent))},
	{"POST", "/route", permissionRead, scopeTeam, scheduled(takes(rest.ReadRoute, (*Server).routeTask))},

	{"GET", "/states", permissionRead, scopeTeam, scheduled((*Server).listStates)},
	{"POST", "/states/read", permissionRead, scopeTeam, scheduled(takes(rest.ReadOwn[rest.StateKeys], (*Server).readStates))},
	{"POST", "/states/write", permissionWrite, scopeTeam, scheduled(takes(rest.ReadOwn[rest.StateWrites], (*Server).writeStates))},
	{"GET", "/states/{key}", permissionRead, scopeTeam, scheduled(ofState((*Server).getState))},
	{"PUT", "/states/{key}", permissionWrite, scopeTeam, scheduled(ofState((*Server).putState))},
	{"DELETE", "/states/{key}", permissionWrite, scopeTeam, scheduled(ofState((*Server).deleteState))},

	{"POST", mcpPath, permissionRead, scopeChecked, routeMCP},
}

// Each of these functions returns the handler of a route whose path names something. The handler
// passes the name to the given function.
var (
	ofQueue    = with((*request).queueName)
	ofTask     = with((*request).taskID)
	ofAgent    = with((*request).agentID)
	ofState    = with((*request).stateKey)
	ofFlag     = with((*request).flagName)
	ofSchedule = with((*request).scheduleName)
	ofTeamName = with((*request).teamName)
	ofPeer     = with((*request).peerID)
	ofSnapshot = with(func(r *request) (string, error) {
		return r.pathName("snapshot", "snapshot_name", vectord.CheckSnapshotName)
	})
	ofField  = with(func(r *request) (string, error) { return r.pathName("field", "field_name", vectord.CheckFieldName) })
	ofVector = with(func(r *request) (string, error) { return r.pathName("vector", "vector_name", vectord.CheckVectorName) })
)

// The function with returns a function like ofQueue. The parameter "read" is the function that gets
// the name from the path.
func with[T any](read func(*request) (T, error)) func(h func(*Server, *request, T) error) handler {
	return func(h func(*Server, *request, T) error) handler {
		return func(s *Server, r *request) error {
			named, err := read(r)
			if err != nil {
				return err
			}
			return h(s, r, named)
		}
	}
}

// These routes handle requests that match no row of the table. They require some read permission,
// so that strangers do not learn which routes exist.
var (
	noSuchRoute  = route{"other", "other", permissionRead, scopeListed, (*Server).notFound}
	noSuchMethod = route{"other", "other", permissionRead, scopeListed, (*Server).methodNotAllowed}
)

// readsPoints reports whether a route only reads from a collection.
func (rt *route) readsPoints() bool {
	return rt.needs == permissionRead && (rt.scope == scopeCollection || rt.scope == scopeMemories)
}

// ofTasks reports whether rt is one of taskRoutes.
func (rt *route) ofTasks() bool {
	return slices.ContainsFunc(taskRoutes, func(t route) bool { return t.method == rt.method && t.path == rt.path })
}

// describeAPI returns the OpenAPI description of the routes.
func describeAPI() []byte {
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
	s.routeMetrics = make([]*routeMetrics, len(routes))
	for i := range routes {
		m := &routeMetrics{all: s.metrics, route: &routes[i]}
		s.routeMetrics[i] = m
		r.Handle(routes[i].method, routes[i].path, s.handlerOf(m))
		if routes[i].ofTasks() {
			r.Handle(routes[i].method, teamPath+routes[i].path, s.handlerOf(m))
		}
	}
	r.NotFound = s.handlerOf(&routeMetrics{all: s.metrics, route: &noSuchRoute})
	r.MethodNotAllowed = s.handlerOf(&routeMetrics{all: s.metrics, route: &noSuchMethod})
	return r
}

func (s *Server) handlerOf(m *routeMetrics) fasthttp.RequestHandler {
	return func(ctx *fasthttp.RequestCtx) { s.serveRoute(m.route, m, ctx) }
}
