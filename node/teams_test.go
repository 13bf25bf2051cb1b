package node

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/server"
)

// teamCluster is a cluster whose nodes have HTTP servers.
type teamCluster struct {
	nodes []*clusterNode
	urls  []string
}

func newTeamCluster(t testing.TB, n int) *teamCluster {
	t.Helper()
	c := &teamCluster{nodes: newTestCluster(t, n)}
	for _, node := range c.nodes {
		c.urls = append(c.urls, serveHTTP(t, node.get()))
	}
	return c
}

// create creates a team and returns its placement.
func (c *teamCluster) create(t testing.TB, name string, copies int) api.Team {
	t.Helper()
	teams, _ := c.nodes[0].get().Teams()
	if err := teams.Create(t.Context(), name, copies); err != nil {
		t.Fatal(err)
	}
	team, err := teams.Get(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return team
}

// by returns a client of a team that sends its requests to the given node.
func (c *teamCluster) by(t testing.TB, node *clusterNode, team string) *client.Client {
	t.Helper()
	made, err := client.New(c.urls[slices.Index(c.nodes, node)]+"/teams/"+team, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return made
}

// running returns the nodes that are up.
func running(nodes []*clusterNode) (open []*Node) {
	for _, c := range nodes {
		if n := c.get(); n != nil {
			open = append(open, n)
		}
	}
	return open
}

// leader returns a team's leader as soon as the given node can name it.
func (c *teamCluster) leader(t testing.TB, ask *clusterNode, team api.Team) (leader *clusterNode) {
	t.Helper()
	testutil.Eventually(t, "the team has a leader", func() bool {
		if g := healthAt(t, ask).Group(team.Shard); g != nil && g.Leader != 0 {
			leader = numbered(t, c.nodes, g.Leader)
		}
		return leader != nil
	})
	return leader
}

// submitted submits n tasks and returns their ids.
func submitted(t testing.TB, c *client.Client, n int) (ids []api.TaskID) {
	t.Helper()
	tasks := make([]api.NewTask, n)
	for i := range tasks {
		tasks[i].Payload = fmt.Appendf(nil, "%d", i)
	}
	answers, err := c.Tasks().Submit(t.Context(), "q", tasks)
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range answers {
		if a.Err != nil {
			t.Fatal(a.Err)
		}
		ids = append(ids, a.TaskID)
	}
	return ids
}

// TestTeam uses a team through a node that keeps no copy of it. Neither another team nor the
// cluster may see its tasks.
func TestTeam(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 3)
	team := c.create(t, "a", 1)
	c.create(t, "b", 3)
	away := without(c.nodes, team.ShardPlacement)[0]
	a := c.by(t, away, "a")
	if err := a.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q"}, Capacity: 10}); err != nil {
		t.Fatal(err)
	}
	events := eventsOf(t, c.urls[slices.Index(c.nodes, away)]+"/teams/a/events")
	waiting := make(chan []api.Task, 1)
	go func() { // a long poll that begins before there are tasks
		leased, err := a.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: "worker", MaxTasks: 1, WaitMS: 20_000})
		if err != nil {
			t.Error(err)
		}
		waiting <- leased
	}()
	ids := submitted(t, a, 3)
	leased := <-waiting
	if len(leased) != 1 {
		t.Fatalf("leased %v", leased)
	}
	outcome, err := a.Tasks().CallOne(t.Context(), api.TaskCall{Kind: api.CallComplete, ID: leased[0].ID,
		LeaseID: leased[0].LeaseID, Result: []byte(`"done"`)})
	if err != nil || outcome.Err != nil {
		t.Fatal(err, outcome.Err)
	}
	if result, err := a.Tasks().Result(t.Context(), leased[0].ID, time.Second); err != nil ||
		string(result.Result) != `"done"` {
		t.Errorf("%+v, %v", result, err)
	}
	for _, want := range []string{"submitted", "leased", "completed"} {
		for got := ""; got != want; {
			if got = <-events; got == "" {
				t.Fatalf("the events ended before one was %s", want)
			}
		}
	}
	if got, want := measured(t, numbered(t, c.nodes, team.Nodes[0]), tasksMetric), []string{"", "a", "b"}; !slices.Equal(got, want) {
		t.Errorf("there are metrics of the teams %q, want %q", got, want)
	}
	ids = append(ids, submittedByMCP(t, c.urls[slices.Index(c.nodes, away)]+"/teams/a"))
	if task, err := a.Tasks().Get(t.Context(), ids[3]); err != nil || task.Queue != "q" {
		t.Errorf("the task that was submitted by MCP: %+v, %v", task, err)
	}
	for _, of := range []*client.Client{c.by(t, away, "b"), rootClient(t, c.urls[0])} {
		for _, id := range ids {
			if _, err := of.Tasks().Get(t.Context(), id); api.CodeOf(err) != api.CodeTaskNotFound {
				t.Errorf("a task of another team: %v", err)
			}
		}
		if queues, err := of.Queues().List(t.Context()); err != nil || len(queues) != 0 {
			t.Errorf("queues of another team: %v, %v", queues, err)
		}
	}
	if _, err := c.by(t, away, "c").Queues().List(t.Context()); api.CodeOf(err) != api.CodeTeamNotFound {
		t.Errorf("queues of no team: %v", err)
	}
}

// submittedByMCP submits a task with a tool of the Model Context Protocol, at the given base URL.
func submittedByMCP(t testing.TB, url string) api.TaskID {
	t.Helper()
	const call = `{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "submit_task", "arguments": {"queue": "q"}}}`
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/mcp", strings.NewReader(call))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json, text/event-stream")
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	var submitted struct {
		Result struct {
			Content struct {
				ID api.TaskID `json:"task_id"`
			} `json:"structuredContent"`
		} `json:"result"`
	}
	if err := json.NewDecoder(answer.Body).Decode(&submitted); err != nil || answer.StatusCode != http.StatusOK {
		t.Fatalf("submit by MCP: %d, %v", answer.StatusCode, err)
	}
	return submitted.Result.Content.ID
}

const tasksMetric = "vectord_tasks_submitted_total"

// measured returns the label values of a node's metric, in ascending order. The metric must have a
// single label.
func measured(t testing.TB, c *clusterNode, metric string) (values []string) {
	t.Helper()
	families, err := c.now.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != metric {
			continue
		}
		for _, m := range f.GetMetric() {
			values = append(values, m.GetLabel()[0].GetValue())
		}
	}
	return values
}

func rootClient(t testing.TB, url string) *client.Client {
	t.Helper()
	c, err := client.New(url, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// eventsOf returns the types of a stream's events from now on. The channel is closed when the
// stream ends.
func eventsOf(t testing.TB, url string) <-chan string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), "GET", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	if kind := answer.Header.Get("Content-Type"); answer.StatusCode != 200 || kind != "text/event-stream" {
		t.Fatalf("events: %d as %s", answer.StatusCode, kind)
	}
	lines := bufio.NewScanner(answer.Body)
	lines.Scan() // the first line shows that the stream has started
	types := make(chan string, 100)
	go func() {
		defer close(types)
		defer answer.Body.Close()
		for lines.Scan() {
			if kind, ok := strings.CutPrefix(lines.Text(), "event: "); ok {
				types <- kind
			}
		}
	}()
	return types
}

// TestTeamOverTCP submits tasks of a team over the TCP protocol, at a node that does not lead the
// team.
func TestTeamOverTCP(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 2)
	team := c.create(t, "a", 2)
	leader := c.leader(t, c.nodes[0], team)
	addresses := map[bool]string{} // true: the leader's; false: the other node's
	for _, n := range c.nodes {
		addresses[n == leader] = serveTCP(t, n.get(), 0)
	}
	byTCP, err := client.DialTCP(t.Context(), addresses[false], client.TCPOptions{Team: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer byTCP.Close()
	out, err := byTCP.Submit(t.Context(), "q", api.NewTask{})
	if err != nil || out[0].Err != nil {
		t.Fatalf("%+v, %v", out, err)
	}
	a := c.by(t, c.nodes[0], "a")
	if err := a.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q"}}); err != nil {
		t.Fatal(err)
	}
	held, err := byTCP.Lease(t.Context(), api.LeaseRequest{AgentID: "worker"})
	if err != nil || len(held) != 1 || held[0].ID != out[0].TaskID {
		t.Fatalf("leased %v, %v", held, err)
	}
	outcome, err := byTCP.Call(t.Context(), api.TaskCall{Kind: api.CallComplete, ID: held[0].ID,
		LeaseID: held[0].LeaseID})
	if err != nil || outcome[0].Err != nil {
		t.Fatalf("%+v, %v", outcome, err)
	}
	if task, err := a.Tasks().Get(t.Context(), held[0].ID); err != nil || task.Status != api.TaskCompleted {
		t.Errorf("the task is %s, %v", task.Status, err)
	}
}

// TestTenantSubmitsToTeamOverTCP uses a node that has no copy of the team.
func TestTenantSubmitsToTeamOverTCP(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 2)
	team := c.create(t, "a", 1)
	leader := c.leader(t, c.nodes[0], team)
	NewServers(leader.get(), testSecret, 0)
	_, s := NewServers(without(c.nodes, team.ShardPlacement)[0].get(), testSecret, 0)
	key, err := token.Sign(testSecret, &token.Claims{Tenant: "acme",
		Queues: []token.Queue{{Team: "a", Name: "q", Access: token.QueueSubmit}, {Name: "outside", Access: token.QueueSubmit}}})
	testutil.Must(t, err)
	byTCP, err := client.DialTCP(t.Context(), listen(t, s), client.TCPOptions{Team: "a", APIKey: key})
	testutil.Must(t, err)
	defer byTCP.Close()
	if out, err := byTCP.Submit(t.Context(), "outside", api.NewTask{}); err != nil || client.StatusOf(out[0].Err) != http.StatusForbidden {
		t.Errorf("a queue that is only permitted outside of the team: %+v, %v", out, err)
	}
	out, err := byTCP.Submit(t.Context(), "q", api.NewTask{FairnessKey: "globex"}, api.NewTask{IdempotencyKey: "k"})
	if err != nil || client.StatusOf(out[0].Err) != http.StatusForbidden {
		t.Fatalf("%+v, %v", out, err)
	}
	if task, err := c.by(t, leader, "a").Tasks().Get(t.Context(), out[1].TaskID); task.FairnessKey != "acme" || task.IdempotencyKey != "acme/k" {
		t.Errorf("the team has %+v, %v", task, err)
	}
}

// TestTicketOnAnyNode uses a ticket at the leader, at a follower, and at a node without the team.
func TestTicketOnAnyNode(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 2)
	c.create(t, "a", 1)
	for i, node := range c.nodes {
		s, _ := NewServers(node.get(), testSecret, 0)
		c.urls[i] = "http://" + listen(t, s)
	}

	f := func(key, method, url, body, want string) string {
		t.Helper()
		response := sendPlain(t, http.DefaultClient, key, method, url, body)
		if !strings.Contains(response, want) {
			t.Fatalf("%s %s: got %s, want %s", method, url, response, want)
		}
		return response
	}
	field := func(response, name string) string {
		_, rest, _ := strings.Cut(response, `"`+name+`":"`)
		value, _, _ := strings.Cut(rest, `"`)
		return value
	}

	for _, team := range []string{"", "/teams/a"} {
		for i := range c.urls {
			maker, user := c.urls[i]+team, c.urls[1-i]+team
			submit := func() string {
				return "/tasks/" + field(f(testSecret, "POST", maker+"/queues/q/tasks", `{"tasks": [{}]}`, "task_id"), "task_id")
			}
			own, other := submit(), submit()
			ticket := field(f(testSecret, "POST", maker+own+"/run/ticket", `{}`, "200 "), "ticket")

			f(ticket, "GET", user+other+"/run", "", "404 ")
			f(ticket, "POST", user+own+"/run/cancel", "", "cancelled")
			f(ticket, "GET", user+own+"/run/stream", "", "event: end")
		}
	}
}

// TestTasksOverTCPAtFollower keeps a lease while the cluster loses its leader.
func TestTasksOverTCPAtFollower(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 3)
	leader := leaderOf(t, c.nodes)
	at := slices.IndexFunc(c.nodes, func(n *clusterNode) bool { return n != leader })
	byTCP, err := client.DialTCP(t.Context(), serveTCP(t, c.nodes[at].get(), 0), client.TCPOptions{})
	testutil.Must(t, err)
	defer byTCP.Close()

	out, err := byTCP.Submit(t.Context(), "q", api.NewTask{})
	testutil.Must(t, err)
	testutil.Must(t, out[0].Err)
	byHTTP, err := client.New(c.urls[at], client.Options{})
	testutil.Must(t, err)
	testutil.Must(t, byHTTP.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q"}}))
	held, err := byTCP.Lease(t.Context(), api.LeaseRequest{AgentID: "worker"})
	if err != nil || len(held) != 1 {
		t.Fatalf("got %d tasks and the error %v, want 1", len(held), err)
	}

	leader.shut()
	outcome, err := byTCP.Call(t.Context(), api.TaskCall{Kind: api.CallComplete, ID: held[0].ID, LeaseID: held[0].LeaseID})
	testutil.Must(t, err)
	testutil.Must(t, outcome[0].Err)
}

// TestTeamLeaderLost stops the leader of a team while tasks are submitted and leased. All
// acknowledged tasks must survive, and a worker must be able to go on with its lease.
func TestTeamLeaderLost(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 3)
	team := c.create(t, "a", 3)
	lost := c.leader(t, c.nodes[0], team)
	left := slices.DeleteFunc(slices.Clone(c.nodes), func(n *clusterNode) bool { return n == lost })
	a := c.by(t, left[0], "a")
	if err := a.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q"}, Capacity: 10}); err != nil {
		t.Fatal(err)
	}
	ids := submitted(t, a, 10)
	held, err := a.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: "worker", MaxTasks: 1})
	if err != nil || len(held) != 1 {
		t.Fatal(held, err)
	}
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		lost.shut()
	}()
	for over := false; !over; {
		select {
		case <-gone:
			over = true
		default:
		}
		ids = append(ids, submitted(t, a, 1)...)
	}
	if next := c.leader(t, left[1], team); next == lost {
		t.Fatal("the team is led by the node that is gone")
	}
	outcome, err := a.Tasks().CallOne(t.Context(), api.TaskCall{Kind: api.CallComplete, ID: held[0].ID,
		LeaseID: held[0].LeaseID})
	if err != nil || outcome.Err != nil {
		t.Errorf("a task that was held under the old leader: %v, %v", err, outcome.Err)
	}
	b := c.by(t, left[1], "a")
	for _, id := range ids {
		want := api.TaskQueued
		if id == held[0].ID {
			want = api.TaskCompleted
		}
		if task, err := b.Tasks().Get(t.Context(), id); err != nil || task.Status != want {
			t.Errorf("task %s of %d is %s, %v", id, len(ids), task.Status, err)
		}
	}
}

// TestTeamsComeAndGo checks that teams are spread over the nodes and survive a restart of all
// nodes, and that nothing is left of a deleted team.
func TestTeamsComeAndGo(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 3)
	teams, _ := c.nodes[1].get().Teams()
	placed := map[string]api.Team{}
	leaders := map[uint64]bool{}
	for _, name := range []string{"a", "b", "c"} {
		placed[name] = c.create(t, name, 3)
		leaders[placed[name].Nodes[0]] = true
		submitted(t, c.by(t, c.nodes[0], name), 5)
	}
	if len(leaders) != 3 {
		t.Errorf("three teams on three nodes are led by these: %v", leaders)
	}
	if err := teams.Create(t.Context(), "a", 3); err != nil {
		t.Errorf("a team that is there already: %v", err)
	}
	if err := teams.Create(t.Context(), "a", 1); api.KindOf(err) != api.KindConflict {
		t.Errorf("a team that is there with more copies: %v", err)
	}
	if err := teams.Create(t.Context(), "d", 4); api.KindOf(err) != api.KindInvalid {
		t.Errorf("a team with more copies than nodes: %v", err)
	}
	for _, n := range c.nodes {
		n.shut()
	}
	for _, n := range c.nodes {
		n.start()
	}
	votes(t, c.nodes[0], 3)
	for name := range placed {
		tasks, done := ledTasks(t, name, running(c.nodes)...)
		if q, err := tasks.Queues().Get(background, "q"); err != nil || q.Counts[api.TaskQueued] != 5 {
			t.Errorf("queue of team %s after a restart: %+v, %v", name, q, err)
		}
		done()
	}
	teams, _ = c.nodes[1].get().Teams()
	if _, err := teams.Delete(t.Context(), "b"); err != nil {
		t.Fatal(err)
	}
	if err := teams.Create(t.Context(), "b", 3); err != nil {
		t.Fatal(err)
	}
	tasks, done := ledTasks(t, "b", running(c.nodes)...)
	if queues, err := tasks.Queues().List(background); err != nil || len(queues) != 0 {
		t.Errorf("a team that was deleted and made again has %v", queues)
	}
	done()
	for name := range placed {
		if existed, err := teams.Delete(t.Context(), name); err != nil || !existed {
			t.Errorf("delete team %s: %t, %v", name, existed, err)
		}
	}
	if existed, err := teams.Delete(t.Context(), "a"); err != nil || existed {
		t.Errorf("delete a team that is gone: %t, %v", existed, err)
	}
	for _, n := range c.nodes {
		testutil.Eventually(t, "nothing is left of the teams", n.keepsNothing)
		if got := measured(t, n, tasksMetric); !slices.Equal(got, []string{""}) {
			t.Errorf("there still are metrics of the teams %q", got)
		}
	}
}

// TestTeamMoves moves the only copy of a team to another node while tasks are submitted.
func TestTeamMoves(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 2)
	team := c.create(t, "a", 1)
	to := without(c.nodes, team.ShardPlacement)[0]
	a := c.by(t, to, "a")
	ids := submitted(t, a, 10)
	move := fmt.Sprintf(`{"from_peer_id": %d, "to_peer_id": %d}`, team.Nodes[0], to.get().cluster.Self())
	if err := rootClient(t, c.urls[0]).Do(t.Context(), http.MethodPost, "/teams/a/move", []byte(move), nil); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "the team is where it should be", func() bool {
		ids = append(ids, submitted(t, a, 1)...)
		return slices.Equal(nodesOf(t, to, team.ShardPlacement), []uint64{to.get().cluster.Self()})
	})
	testutil.Eventually(t, "nothing is left where it was", numbered(t, c.nodes, team.Nodes[0]).keepsNothing)
	for _, id := range ids {
		if task, err := a.Tasks().Get(t.Context(), id); err != nil || task.Status != api.TaskQueued {
			t.Errorf("task %s of %d: %+v, %v", id, len(ids), task, err)
		}
	}
}

// TestBackupOfTeam restores a cluster with a team on one node, and then adds a second node.
func TestBackupOfTeam(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 2)
	c.create(t, "support", 2)
	ids := submitted(t, c.by(t, c.nodes[0], "support"), 10)
	backup, leftOut, err := backUp(t.Context(), t, c.nodes[1])
	if err != nil || len(leftOut) > 0 {
		t.Fatalf("left out %q: %v", leftOut, err)
	}
	first := restored(t, backup)
	after := &teamCluster{nodes: []*clusterNode{first}, urls: []string{serveHTTP(t, first.get())}}
	has := func() {
		t.Helper()
		for _, node := range after.nodes {
			for _, id := range ids {
				if task, err := after.by(t, node, "support").Tasks().Get(t.Context(), id); err != nil ||
					task.Status != api.TaskQueued {
					t.Fatalf("task %s is %+v: %v", id, task, err)
				}
			}
		}
	}
	has()
	joined := newClusterNode(t, first.address())
	votes(t, first, 2)
	// Either node may lead.
	after.nodes, after.urls = append(after.nodes, joined), append(after.urls, serveHTTP(t, joined.get()))
	testutil.Eventually(t, "the team has its copies", func() bool {
		team, err := first.get().replica.DB.Team("support")
		return err == nil && len(team.Nodes) == 2 && len(nodesOf(t, first, team.ShardPlacement)) == 2
	})
	has()
}

// TestNewTeamAcceptsItsFirstTask submits tasks while the teams elect their first leaders.
func TestNewTeamAcceptsItsFirstTask(t *testing.T) {
	seeded(t, 1, func(t *testing.T, _ *rand.Rand) {
		nodes := newTestCluster(t, 3)
		var servers []*server.Server
		for _, c := range nodes {
			s, _ := NewServers(c.get(), "", 0)
			servers = append(servers, s)
		}
		c := teamCluster{nodes: nodes}
		for i, s := range servers {
			team := c.create(t, fmt.Sprint("t", i), 3)
			response, err := s.ServeForwarded(t.Context(), fmt.Appendf(nil,
				"POST /teams/%s/queues/q/tasks HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}", team.Name))
			if !strings.HasPrefix(string(response), "HTTP/1.1 200") {
				t.Errorf("team %d over HTTP: %v: %s", i, err, response)
			}
		}
		teams, _ := numbered(t, nodes, c.create(t, "alone", 1).Nodes[0]).get().Teams()
		broker, err := teams.OverTCP(t.Context(), "alone")
		testutil.Must(t, err)
		if err := submitThrough(t.Context(), broker, api.NewTask{}); err != nil {
			t.Errorf("over TCP: %v", err)
		}
	})
}
