package server

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/test/oracle"
)

// fakeTeams has teams on the nodes 1 to copies. All teams share the same tasks, or another server
// leads them.
type fakeTeams struct {
	teams     map[string]api.Team
	scheduler Scheduler
	leader    *Server      // used if scheduler is nil
	held      atomic.Int32 // number of users of scheduler that have not released it
}

func (f *fakeTeams) Create(_ context.Context, name string, copies int) error {
	t := api.Team{Name: name}
	t.Shard = uint32(7 + len(f.teams)) // see fakeCluster.LastHealth
	for node := range copies {
		t.Nodes = append(t.Nodes, uint64(node+1))
	}
	f.teams[name] = t
	return nil
}

func (f *fakeTeams) Delete(_ context.Context, name string) (existed bool, err error) {
	_, existed = f.teams[name]
	delete(f.teams, name)
	return existed, nil
}

func (f *fakeTeams) Move(_ context.Context, t api.Team) error {
	f.teams[t.Name] = t
	return nil
}

func (f *fakeTeams) All() (all []api.Team) {
	for _, name := range slices.Sorted(maps.Keys(f.teams)) {
		all = append(all, f.teams[name])
	}
	return all
}

func (f *fakeTeams) Get(_ context.Context, name string) (api.Team, error) {
	t, ok := f.teams[name]
	if !ok {
		return t, api.Refuse(api.KindNotFound, api.CodeTeamNotFound, "there is no team %q", name)
	}
	return t, nil
}

func (f *fakeTeams) Led(context.Context, api.Team) (*backend.Team, func(), error) {
	if f.scheduler == nil {
		return nil, nil, nil
	}
	f.held.Add(1)
	return &backend.Team{Scheduler: f.scheduler}, func() { f.held.Add(-1) }, nil
}

func (f *fakeTeams) Forward(ctx context.Context, _ api.Team, request []byte) ([]byte, error) {
	return f.leader.ServeForwarded(ctx, request)
}

func (f *fakeTeams) Connect(context.Context, api.Team) (net.Conn, error) {
	here, there := net.Pipe()
	go f.leader.ServeConn(there)
	return here, nil
}

// TestTeams checks what a server reports about teams, and that the same requests reach a team's
// tasks whether the server leads the team or not.
func TestTeams(t *testing.T) {
	tasks := newScheduler(t)
	tasks.events = func(_ context.Context, _ api.EventSource, fn func(api.TaskEvent) error) error {
		return fn(api.TaskEvent{ID: 7, Type: "submitted"})
	}
	lead := &fakeTeams{teams: map[string]api.Team{}, scheduler: tasks}
	leader := start(t, oracle.New(), Options{APIKey: "secret", ReadOnlyAPIKey: "reader", Teams: lead,
		Cluster: newFakeCluster(), Scheduler: newScheduler(t)})
	leader.key = "secret"
	leader.ok("PUT", "/teams/a", `{"replication_factor": 2}`, `true`)
	leader.ok("PUT", "/teams/b", `{"replication_factor": 1}`, `true`)
	leader.refused(422, "PUT", "/teams/c", `{"replication_factor": 0}`,
		"Validation error in JSON body: [replication_factor: value 0 invalid, must be 1 or larger]")
	const a = `{"name":"a","replication_factor":2,"peers":[{"peer_id":2,"voter":false,"leader":false},{"peer_id":1,"voter":true,"leader":true}]}`
	leader.ok("GET", "/teams/a", "", a)
	leader.ok("GET", "/teams", "", `{"teams":[`+a+
		`,{"name":"b","replication_factor":1,"peers":[{"peer_id":2,"voter":false,"leader":false},{"peer_id":3,"voter":false,"leader":false}]}]}`)

	away := start(t, oracle.New(), Options{APIKey: "secret", ReadOnlyAPIKey: "reader",
		Teams: &fakeTeams{teams: lead.teams, leader: leader.srv}, Cluster: newFakeCluster()})
	away.key = "secret"
	for _, h := range []*harness{leader, away} {
		h.ok("PUT", "/teams/a/queues/q", `{}`, `true`)
		if _, response, _ := h.send("GET", "/teams/a/queues?consistency=leader", nil); !strings.Contains(response, `"name":"q"`) {
			t.Errorf("queues of a team: %s", response)
		}
		if _, response, _ := h.send("GET", "/teams/a/events", nil); !strings.Contains(response, "id: 7\nevent: submitted\n") {
			t.Errorf("events of a team: %s", response)
		}
		h.refused(404, "GET", "/teams/c/queues", "", `Not found: there is no team "c"`)
		h.refused(404, "GET", "/teams/a/queues/other", "", `Not found: there is no queue "other"`)
		if status, _, _ := h.send("GET", "/teams/a/collections", nil); status != 404 {
			t.Errorf("collections of a team: %d", status)
		}
		h.key = "reader"
		if status, _, _ := h.send("PUT", "/teams/a/queues/q", strings.NewReader(`{}`)); status != 403 {
			t.Errorf("a key that may read configures a queue: %d", status)
		}
		h.key = "secret"
	}
	for body, want := range map[string][]uint64{`{"from_peer_id": 1, "to_peer_id": 3}`: {3, 2}, `{"to_peer_id": 3}`: {1, 2, 3}, `{"from_peer_id": 2}`: {1}} {
		leader.ok("PUT", "/teams/m", `{"replication_factor": 2}`, `true`)
		leader.ok("POST", "/teams/m/move", body, `true`)
		if got := lead.teams["m"].Nodes; !slices.Equal(got, want) {
			t.Errorf("%s: on %v, want %v", body, got, want)
		}
	}
	leader.refused(400, "POST", "/teams/a/move", `{}`, "Wrong input: expected from_peer_id, to_peer_id or both")
	leader.refused(404, "POST", "/teams/a/move", `{"from_peer_id": 9}`, `Not found: peer 9 has no copy of team "a"`)
	leader.refused(404, "POST", "/teams/c/move", `{"from_peer_id": 9}`, `Not found: there is no team "c"`)
	leader.ok("GET", "/queues", "", `{"queues":[]}`)
	if held := lead.held.Load(); held != 0 {
		t.Errorf("the tasks of a team were not given back %d times", held)
	}
	leader.ok("DELETE", "/teams/a", "", `true`)
	leader.ok("DELETE", "/teams/a", "", `false`)

	alone := start(t, oracle.New(), Options{Scheduler: tasks})
	for _, path := range []string{"/teams", "/teams/a", "/teams/a/queues"} {
		alone.refused(400, "GET", path, "", "Bad request: "+noTeams)
	}
}

// TestMCPOfTeam checks which node serves a tool: the team's leader, or the cluster's. In the second
// case, a token for the team must not open the cluster's tasks.
func TestMCPOfTeam(t *testing.T) {
	tool := func(node string) MCPHandler {
		return func(w http.ResponseWriter, _ *http.Request, caller auth.Caller, team Scheduler) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"jsonrpc": "2.0", "id": 1, "result": {"by": "%s, team %t, may submit %t"}}`, node, team != nil, caller.CheckSubmit("q") == nil)
		}
	}
	teams := map[string]api.Team{"a": {Name: "a"}}
	leader := start(t, oracle.New(), Options{APIKey: "secret", JWTRBAC: true, MCP: tool("cluster's leader"),
		Teams: &fakeTeams{teams: teams}, Cluster: newFakeCluster(), Scheduler: newScheduler(t)})
	c := newFakeCluster()
	c.leads = false
	h := start(t, oracle.New(), Options{APIKey: "secret", JWTRBAC: true, MCP: tool("team's leader"),
		Teams: &fakeTeams{teams: teams, scheduler: newScheduler(t)}, Cluster: followingCluster{c, leader.srv},
		Scheduler: newScheduler(t)})
	h.key = signed(t, "secret", token.Claims{Teams: []token.Team{{Name: "a", Access: token.Write}}})
	f := func(team, message, want string) {
		t.Helper()
		if _, got, _ := h.send("POST", "/teams/"+team+"/mcp", strings.NewReader(message)); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", message, got, want)
		}
	}
	const byTeam, byCluster = "team's leader, team true, may submit true", "cluster's leader, team false, may submit false"
	call := func(params string) string { return `{"method": "tools/call", "params": {` + params + `}}` }
	task, memory := call(`"arguments": {"queue": "q", "memories": {"collection": "c"}}`), call(`"arguments": {"collection": "c"}`)
	f("a", task, byTeam)
	f("a", memory+"\n", byCluster)
	f("a", call(`"name": "recall"`), byCluster)
	f("b", memory, "there is no team")
	f("a", " ["+memory+"]", "no batches")
	f("a", call(`"arguments": {}, "Arguments": {"collection": "c"}`), byTeam)
	f("a", call(`"arguments": {"collection": "c"}, "arguments": {}`), "a key twice")
	f("a", memory+" x", "not one JSON value")
	f("a", call(`"arguments": {"text": "\ud83d", "collection": "c"}`), byCluster)
	f("a", strings.Replace(memory, "tools/call", "resources/read", 1), byTeam)
}

// taskRoutes are the routes of the groups that use the scheduler of a request.
var taskRoutes = func() (all []route) {
	s := new(schedulers)
	for _, g := range []group{&queuesAPI{schedulers: s}, &tasksAPI{schedulers: s}, &eventsAPI{schedulers: s},
		&agentsAPI{schedulers: s}, &routingAPI{schedulers: s}, &statesAPI{schedulers: s}, &mcpAPI{schedulers: s},
		&schedulesAPI{schedulers: s}, &webhooksAPI{schedulers: s}} {
		all = append(all, g.routes()...)
	}
	return all
}()

// TestTokensOfTeams sends tokens for a team, and for a queue of a team, to all routes that exist
// for each team: below that team, below another one, and without a team.
func TestTokensOfTeams(t *testing.T) {
	tasks := newScheduler(t)
	tasks.events = func(context.Context, api.EventSource, func(api.TaskEvent) error) error { return nil }
	teams := &fakeTeams{teams: map[string]api.Team{"a": {Name: "a"}, "b": {Name: "b"}}, scheduler: tasks}
	h := start(t, oracle.New(), Options{APIKey: "secret", JWTRBAC: true, Teams: teams, Scheduler: tasks})
	f := func(of string, c token.Claims, opens func(rt *route) bool) {
		t.Helper()
		h.key = signed(t, "secret", c)
		for i := range taskRoutes {
			rt := &taskRoutes[i]
			for _, team := range []string{"/teams/a", "/teams/b", ""} {
				path := team + strings.NewReplacer("{queue}", "q", "{task}", api.TaskID{1}.String()).Replace(rt.path)
				status, response, _ := h.send(rt.method, path, strings.NewReader("{}"))
				want := rt.scope == scopeChecked || team == "/teams/a" && opens(rt)
				if (status != 403) != want {
					t.Errorf("%s %s with a token of %s: %d %s", rt.method, path, of, status, response)
				}
			}
		}
		for _, path := range []string{"/teams", "/teams/a", "/collections", "/metrics", "/flags"} {
			if status, response, _ := h.send("GET", path, nil); status != 403 {
				t.Errorf("%s with a token of %s: %d %s", path, of, status, response)
			}
		}
	}
	f("a team", token.Claims{Teams: []token.Team{{Name: "a", Access: token.Write}}},
		func(rt *route) bool { return rt.needs <= permissionMaintain })
	f("a team, r", token.Claims{Teams: []token.Team{{Name: "a", Access: token.Read}}},
		func(rt *route) bool { return rt.needs == permissionRead })
	f("a queue", token.Claims{Queues: []token.Queue{{Team: "a", Name: "q", Access: token.QueueAll}}},
		func(rt *route) bool { return rt.scope == scopeQueues || rt.scope == scopeRun })
}
