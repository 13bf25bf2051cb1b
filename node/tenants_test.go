package node

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/storage/storagetest"
)

// tenant is a user with a token for two queues and for the memories of one scope. Everything that
// belongs to a tenant contains its name, which has other letters than ids do.
type tenant struct {
	name     string
	tasks    api.Scheduler
	memories api.Memories
}

func (u *tenant) agent() string { return u.name + "-agent" }

// TestTenantsAreSeparate lets two tenants do random things with everything that exists, including
// what belongs to the other one. The other's data must stay as it was, and no answer may show it.
func TestTenantsAreSeparate(t *testing.T) {
	n := open(t, storagetest.NewCrashFS(nil))
	defer n.Close()
	config := api.DefaultCollectionConfig(2, api.Cosine)
	if err := n.Engine().CreateCollection(background, "notes", config); err != nil {
		t.Fatal(err)
	}
	seed := seedOf(t)
	w := &tenantWorld{t: t, n: n, random: rand.New(rand.NewPCG(seed, 0)), leases: map[api.TaskID]api.LeaseID{},
		done: map[string]int{}}
	keys := auth.New(auth.Keys{APIKey: signingKey, JWTRBAC: true}, n.Engine())
	for i, name := range []string{"zoe", "bob"} {
		caller, err := keys.Authenticate(signed(t, token.Claims{
			Queues:   []token.Queue{{Name: name + "-1", Access: token.QueueAll}, {Name: name + "-2", Access: token.QueueAll}},
			Memories: []token.Memories{{Collection: "notes", Scope: api.MemoryScope{UserID: name}, Access: token.Write}}}))
		if err != nil {
			t.Fatal(err)
		}
		caller.In("")
		u := &w.tenants[i]
		*u = tenant{name, caller.Tasks(n.Tasks()), caller.Memories(n.Engine(), "notes")}
		if err := u.tasks.RegisterAgent(background, u.agent(), agentOf(name+"-1", name+"-2")); err != nil {
			t.Fatal(err)
		}
	}
	missing := func() (never []string) {
		for _, what := range []string{"submit", "lease", "call", "cancel", "task", "scroll", "count", "change", "register", "store",
			"search", "list", "history", "pin", "forget"} {
			if w.done[what] == 0 {
				never = append(never, what)
			}
		}
		return never
	}
	// Some calls seldom succeed, because they need several things that belong together.
	for round := 0; round < 1000 || round < 20_000 && len(missing()) > 0; round++ {
		u, other := &w.tenants[0], &w.tenants[1]
		if w.random.IntN(2) == 0 {
			u, other = other, u
		}
		before := w.dump(other)
		what, result, err := w.act(u)
		if after := w.dump(other); after != before {
			t.Fatalf("%s: %s has changed what belongs to %s:\n%s\nbefore:\n%s", u.name, what, other.name, after, before)
		}
		if err != nil {
			continue
		}
		w.done[what]++
		if strings.Contains(result, other.name) {
			t.Fatalf("%s: %s shows what belongs to %s: %s", u.name, what, other.name, result)
		}
	}
	t.Log(w.done)
	for _, what := range missing() {
		t.Errorf("%s has never worked", what)
	}
}

func agentOf(queues ...string) api.AgentConfig {
	return api.AgentConfig{Queues: queues, Capacity: 1000, LeaseTTLSeconds: api.MaxLeaseSeconds}
}

type tenantWorld struct {
	t       *testing.T
	n       *Node
	random  *rand.Rand
	tenants [2]tenant
	tasks   []api.TaskID
	leases  map[api.TaskID]api.LeaseID
	points  []api.PointID
	done    map[string]int // successful calls
}

// dump returns everything that belongs to a tenant, as the operator sees it.
func (w *tenantWorld) dump(u *tenant) string {
	w.t.Helper()
	var b strings.Builder
	add := func(v any, err error) {
		w.t.Helper()
		text, wrong := json.Marshal(v)
		if err != nil || wrong != nil {
			w.t.Fatal(err, wrong)
		}
		fmt.Fprintf(&b, "%s\n", text)
	}
	for _, queue := range []string{u.name + "-1", u.name + "-2"} {
		tasks, _, err := w.n.Tasks().ScrollTasks(background, api.TaskScroll{Queue: queue, Limit: api.MaxTaskBatch})
		for i := range tasks {
			tasks[i].WaitingReason = "" // depends on the time
		}
		add(tasks, err)
	}
	agent, err := w.n.Tasks().Agent(u.agent())
	agent.LastSeen = 0
	add(agent, err)
	page, err := w.n.Engine().ListMemories(background, "notes", api.MemoryList{Scope: api.MemoryScope{UserID: u.name},
		IncludeSuperseded: new(true), Limit: api.MaxMemories, Select: api.Selection{Payload: true}})
	add(recordsText(page.Memories), err)
	return b.String()
}

func recordsText(records []api.Record) []string {
	texts := make([]string, len(records))
	for i := range records {
		texts[i] = fmt.Sprint(records[i].ID, records[i].Version, records[i].Expires, string(records[i].Payload))
	}
	return texts
}

func pick[T any](w *tenantWorld, from []T) (one T) {
	if len(from) > 0 {
		one = from[w.random.IntN(len(from))]
	}
	return one
}

func (w *tenantWorld) anyQueue() string { return pick(w, []string{"zoe-1", "zoe-2", "bob-1", "bob-2"}) }

// newTask returns a task of a tenant, which may depend on any other task.
func (w *tenantWorld) newTask(u *tenant) api.NewTask {
	task := api.NewTask{Payload: fmt.Appendf(nil, "%q", u.name), Type: u.name}
	if len(w.tasks) > 0 && w.random.IntN(4) == 0 {
		task.DependsOn = []api.TaskID{pick(w, w.tasks)}
	}
	if w.random.IntN(4) == 0 {
		task.IdempotencyKey = fmt.Sprint(w.random.IntN(10))
	}
	return task
}

// act makes a random call for a tenant. The string result contains everything that the tenant has
// got.
func (w *tenantWorld) act(u *tenant) (what, result string, err error) {
	if w.random.IntN(2) == 0 {
		return w.actOnMemories(u)
	}
	var got any
	id, agent := pick(w, w.tasks), pick(w, []string{"zoe-agent", "bob-agent"})
	scroll := api.TaskScroll{Queue: pick(w, []string{"", "", w.anyQueue()}), Agent: pick(w, []string{"", "", agent})}
	switch w.random.IntN(15) {
	case 0, 1, 2:
		what = "submit"
		var answers []api.Submitted
		answers, err = u.tasks.Submit(background, w.anyQueue(), []api.NewTask{w.newTask(u), w.newTask(u)})
		for _, a := range answers {
			if a.Err == nil && !a.Deduplicated {
				w.tasks = append(w.tasks, a.TaskID)
			}
		}
		got = answers
	case 3, 4:
		what = "lease"
		var leased []api.Task
		leased, err = u.tasks.Lease(background, api.LeaseRequest{AgentID: agent, Queue: scroll.Queue, MaxTasks: 2,
			LeaseSeconds: api.MaxLeaseSeconds})
		for _, task := range leased {
			w.leases[task.ID] = task.LeaseID
		}
		got = leased
	case 5, 6:
		what = "call"
		call := api.TaskCall{Kind: api.TaskCallKind(1 + w.random.IntN(5)), ID: id, LeaseID: w.leases[id],
			Error: api.TaskError{Code: u.name}, Final: true, Request: []byte("1")}
		if call.Kind == api.CallComplete && w.random.IntN(2) == 0 {
			call.Effects.Tasks = map[string][]api.NewTask{w.anyQueue(): {w.newTask(u)}}
		}
		var outcomes []api.CallOutcome
		if outcomes, err = u.tasks.Call(background, []api.TaskCall{call}); err == nil {
			err = outcomes[0].Err
			w.tasks = append(w.tasks, outcomes[0].Tasks...)
		}
		got = outcomes
	case 7:
		what = "cancel"
		got, err = u.tasks.Cancel(background, id)
	case 8:
		what = "task"
		got, err = u.tasks.Task(id)
		now, cancel := context.WithCancel(background)
		cancel() // do not wait for the task to end
		if several, wrong := u.tasks.TaskResults(now, []api.TaskID{id}, true); err == nil && wrong == nil {
			got = []any{got, several}
		}
	case 9:
		what = "scroll"
		got, _, err = u.tasks.ScrollTasks(background, scroll)
	case 10:
		what = "count"
		got, err = u.tasks.CountTasks(api.TaskScroll{})
		all := 0
		for _, queue := range []string{u.name + "-1", u.name + "-2"} {
			some, wrong := w.n.Tasks().CountTasks(api.TaskScroll{Queue: queue})
			if wrong != nil {
				w.t.Fatal(wrong)
			}
			all += some
		}
		if got != all {
			w.t.Fatalf("%s: counts %v tasks instead of %d (%v)", u.name, got, all, err)
		}
	case 11:
		what = "change"
		got, _, err = u.tasks.ChangeTasks(background, api.TaskChange{Select: scroll,
			Action: pick(w, []api.TaskAction{api.CancelTasks, api.RedriveTasks, api.DeleteTasks})})
	case 12:
		what = "register"
		err = u.tasks.RegisterAgent(background, agent, agentOf(w.anyQueue(), w.anyQueue()))
	case 13:
		what = "drain"
		err = u.tasks.DrainAgent(background, agent, w.random.IntN(4) == 0)
		if _, wrong := u.tasks.HeartbeatAgent(agent, api.AgentHeartbeat{LatencyMS: 1}); (wrong == nil) != (agent == u.agent()) {
			w.t.Fatalf("%s: heartbeat of %s: %v", u.name, agent, wrong)
		}
	default:
		what = "overview"
		got = []any{u.tasks.Agents(), u.tasks.Queues()}
	}
	text, wrong := json.Marshal(got)
	if wrong != nil {
		w.t.Fatal(wrong)
	}
	return what, string(text), err
}

func (w *tenantWorld) actOnMemories(u *tenant) (what, result string, err error) {
	scope := pick(w, []api.MemoryScope{{}, {}, {UserID: "zoe"}, {UserID: "bob"}, {AgentID: "x"}})
	allUsers := scope.UserID == "" && w.random.IntN(2) == 0
	id := pick(w, w.points)
	payload := api.Selection{Payload: true}
	vector := api.Dense([]float32{1, float32(w.random.IntN(5))})
	switch w.random.IntN(9) {
	case 0, 1, 2:
		what = "store"
		m := api.Memory{Text: fmt.Sprint(u.name, w.random.IntN(50)), Vector: &vector, Scope: scope}
		if len(w.points) > 0 {
			switch w.random.IntN(4) {
			case 0:
				m.Supersedes = &id
			case 1:
				m.ID = &id
			}
		}
		dedup := pick(w, []*api.MemoryDedup{nil, {}, {Action: api.DedupRefresh}, {Action: api.DedupSupersede}})
		var stored []api.MemoryResult
		stored, err = u.memories.StoreMemories(background, "notes", []api.Memory{m}, dedup,
			api.WriteOptions{IdempotencyKey: pick(w, []string{"", "", "a", "b"})})
		for _, one := range stored {
			w.points = append(w.points, one.ID)
		}
	case 3:
		what = "search"
		var hits []api.MemoryHit
		hits, err = u.memories.SearchMemories(background, "notes", api.MemoryQuery{Vector: &vector, Scope: scope, AllUsers: allUsers, Limit: 100,
			IncludeSuperseded: new(true), Touch: w.random.IntN(2) == 0, Select: payload})
		for i := range hits {
			result += string(hits[i].Payload)
		}
	case 4:
		what = "list"
		var page api.MemoryPage
		page, err = u.memories.ListMemories(background, "notes", api.MemoryList{Scope: scope, AllUsers: allUsers, Limit: 100, Select: payload})
		result = fmt.Sprint(recordsText(page.Memories))
	case 5:
		what = "history"
		var records []api.Record
		records, err = u.memories.MemoryHistory(background, "notes", id)
		result = fmt.Sprint(recordsText(records))
	case 6:
		what = "pin"
		_, err = u.memories.PinMemories(background, "notes", []api.PointID{id, pick(w, w.points)}, w.random.IntN(2) == 0)
	case 7:
		what = "touch"
		_, err = u.memories.TouchMemories(background, "notes", []api.PointID{id, pick(w, w.points)})
	default:
		what = "forget"
		s := api.MemorySelector{Scope: scope, AllUsers: allUsers, IncludePinned: true}
		if w.random.IntN(4) > 0 {
			s.IDs, s.History = []api.PointID{id}, w.random.IntN(2) == 0
		}
		_, err = u.memories.ForgetMemories(background, "notes", s)
	}
	return what, result, err
}
