package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

// tenant is a user with a token for two queues and for the memories of one scope. Everything that
// belongs to a tenant contains its name, which has other letters than ids do.
type tenant struct {
	name      string
	scheduler backend.Scheduler
	memories  backend.Memories
}

func (u *tenant) agent() string { return u.name + "-agent" }

// TestTenantsAreSeparate lets two tenants do random things with everything that exists, including
// what belongs to the other one. The other's data must stay as it was, and no answer may show it.
// The operator adds runs that span the queues of both. Time is virtual, because a timer such as
// the grace period of a cancellation would also change a task.
func TestTenantsAreSeparate(t *testing.T) { virtual(t, testTenantsAreSeparate) }

func testTenantsAreSeparate(t *testing.T) {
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
		*u = tenant{name, caller.Scheduler(n.Scheduler()), caller.Memories(n.Engine(), "notes")}
		if err := u.scheduler.Agents().Register(background, u.agent(), agentOf(name+"-1", name+"-2")); err != nil {
			t.Fatal(err)
		}
	}
	testutil.Must(t, n.Scheduler().Agents().Register(background, "operator", agentOf("zoe-1", "bob-1")))
	missing := func() (never []string) {
		for _, what := range []string{"submit", "lease", "call", "cancel", "task", "scroll", "count", "change", "register", "store",
			"steps", "run", "cancel run", "redrive", "delete run", "search", "list", "history", "pin", "forget"} {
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
		if round%30 == 0 {
			w.addRun(u, other)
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
	run     []api.TaskID // the tasks of the latest addRun
	leases  map[api.TaskID]api.LeaseID
	points  []api.PointID
	done    map[string]int // successful calls
}

// addRun adds a run whose tasks alternate between two tenants, as workers with the operator's key
// would. Each task but the last has a child or a follow-up task. Parents do not wait for their
// children, because a child's end would then change its parent.
func (w *tenantWorld) addRun(u, other *tenant) {
	all := w.n.Scheduler()
	call := func(c api.TaskCall) []api.TaskID {
		c.LeaseID = w.leases[c.ID]
		out, err := all.Tasks().Call(background, []api.TaskCall{c})
		testutil.Must(w.t, err)
		testutil.Must(w.t, out[0].Err)
		return out[0].Tasks
	}
	newTask := func(u *tenant) api.NewTask {
		return api.NewTask{Payload: fmt.Appendf(nil, "%q", u.name), Type: "spanning", AgentID: "operator", Priority: new(api.MaxPriority)}
	}
	// Tenants may have redriven tasks of earlier runs, which would be leased first.
	_, _, err := all.Tasks().ChangePage(background, api.TaskChange{Action: api.UpdateTasks, Priority: new(0),
		Select: api.TaskScroll{Type: "spanning"}})
	testutil.Must(w.t, err)
	_, err = all.Tasks().Submit(background, u.name+"-1", []api.NewTask{newTask(u)})
	testutil.Must(w.t, err)
	w.run = nil
	for left := 2; left >= 0; left, u, other = left-1, other, u {
		request := api.LeaseRequest{AgentID: "operator", Queue: u.name + "-1", LeaseSeconds: api.MaxLeaseSeconds}
		leased, err := all.Tasks().Lease(background, request)
		// The update has skipped tasks that wait for their last run, and the tenants' own children.
		for len(leased) == 1 && (leased[0].Undoing || leased[0].Type != "spanning") {
			leased, err = all.Tasks().Lease(background, request)
		}
		if err != nil || len(leased) != 1 {
			w.t.Fatalf("leased %v: %v", leased, err)
		}
		id, own := leased[0].ID, fmt.Appendf(nil, "%q", u.name)
		w.tasks, w.run, w.leases[id] = append(w.tasks, id), append(w.run, id), leased[0].LeaseID
		beat := api.TaskCall{Kind: api.CallHeartbeat, ID: id, Steps: []api.NewStep{{Name: "own", StepTry: api.StepTry{Result: own}}},
			Output: []api.Output{{Log: u.name}}}
		end := pick(w, []api.TaskCall{{}, {Kind: api.CallComplete, Result: own},
			{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: api.ErrorChildFailed, Message: u.name}}})
		next := newTask(other)
		if left > 0 && end.Kind == api.CallComplete && w.random.IntN(2) == 0 {
			end.Effects.Tasks = map[string][]api.NewTask{other.name + "-1": {next}}
		} else if left > 0 {
			next.OtherQueue = other.name + "-1"
			beat.Steps = append(beat.Steps, api.NewStep{Name: "child", Task: &next})
		}
		call(beat)
		if end.Kind != 0 {
			end.ID = id
			call(end)
		}
	}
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
		tasks, _, err := w.n.Scheduler().Tasks().Scroll(background, api.TaskScroll{Queue: queue, Limit: api.MaxTaskBatch})
		for i := range tasks {
			tasks[i].WaitingReason = "" // depends on the time
			tasks[i].StepsEpoch = 0     // a child's redrive lets its parent's step wait again
		}
		add(tasks, err)
	}
	agent, err := w.n.Scheduler().Agents().Get(background, u.agent())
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
	if w.random.IntN(2) == 0 {
		id = pick(w, w.run)
	}
	scroll := api.TaskScroll{Queue: pick(w, []string{"", "", w.anyQueue()}), Agent: pick(w, []string{"", "", agent})}
	switch w.random.IntN(21) {
	case 0, 1, 2:
		what = "submit"
		var answers []api.Submitted
		answers, err = u.scheduler.Tasks().Submit(background, w.anyQueue(), []api.NewTask{w.newTask(u), w.newTask(u)})
		for _, a := range answers {
			if a.Err == nil && !a.Deduplicated {
				w.tasks = append(w.tasks, a.TaskID)
			}
		}
		got = answers
	case 3, 4:
		what = "lease"
		var leased []api.Task
		leased, err = u.scheduler.Tasks().Lease(background, api.LeaseRequest{AgentID: agent, Queue: scroll.Queue, MaxTasks: 2,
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
		if call.Kind == api.CallHeartbeat {
			call.Steps = []api.NewStep{{Name: pick(w, []string{"child", "second"}), Task: &api.NewTask{OtherQueue: w.anyQueue()}}}
		}
		var outcomes []api.CallOutcome
		if outcomes, err = u.scheduler.Tasks().Call(background, []api.TaskCall{call}); err == nil {
			err = outcomes[0].Err
			w.tasks = append(w.tasks, outcomes[0].Tasks...)
		}
		got = outcomes
	case 7, 19:
		what = "cancel"
		got, err = u.scheduler.Tasks().Cancel(background, id)
	case 8:
		what = "task"
		got, err = u.scheduler.Tasks().Get(background, id)
		if several, wrong := u.scheduler.Tasks().Results(background, []api.TaskID{id}, true, 0); err == nil && wrong == nil {
			got = []any{got, several}
		}
	case 9:
		what = "scroll"
		got, _, err = u.scheduler.Tasks().Scroll(background, scroll)
	case 10:
		what = "count"
		got, err = u.scheduler.Tasks().Count(background, api.TaskScroll{})
		all := 0
		for _, queue := range []string{u.name + "-1", u.name + "-2"} {
			some, wrong := w.n.Scheduler().Tasks().Count(background, api.TaskScroll{Queue: queue})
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
		got, _, err = u.scheduler.Tasks().ChangePage(background, api.TaskChange{Select: scroll,
			Action: pick(w, []api.TaskAction{api.CancelTasks, api.RedriveTasks, api.DeleteTasks})})
	case 12:
		what = "register"
		err = u.scheduler.Agents().Register(background, agent, agentOf(w.anyQueue(), w.anyQueue()))
	case 13:
		what = "drain"
		err = u.scheduler.Agents().Drain(background, agent, w.random.IntN(4) == 0)
		if _, wrong := u.scheduler.Agents().Heartbeat(background, agent, api.AgentHeartbeat{LatencyMS: 1}); (wrong == nil) != (agent == u.agent()) {
			w.t.Fatalf("%s: heartbeat of %s: %v", u.name, agent, wrong)
		}
	case 14:
		what = "steps"
		steps, _, refused := u.scheduler.Tasks().Steps(background, id, api.StepList{})
		logs, _ := u.scheduler.Tasks().Logs(background, id)
		got, err = []any{steps, logs}, refused
	case 15:
		what = "run"
		var run api.Run
		run, err = u.scheduler.Tasks().Run(background, id, 0)
		got = run
		if open := slices.DeleteFunc(slices.Clone(run.Tasks), func(t api.Task) bool { return t.Status.Terminal() }); len(open) != run.Unfinished {
			w.t.Fatalf("%s: the run counts tasks that it does not show: %+v", u.name, run)
		}
	case 16:
		what = "cancel run"
		got, err = u.scheduler.Tasks().CancelRun(background, id)
	case 17:
		what = "redrive"
		got, err = u.scheduler.Tasks().Redrive(background, pick(w, []string{u.name + "-1", w.anyQueue()}), []api.TaskID{id})
	case 18:
		what = "delete run"
		hasID := api.FieldCondition{Key: "task_id", Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarString, String: id.String()}}}
		got, _, err = u.scheduler.Tasks().ChangePage(background, api.TaskChange{Action: api.DeleteTasks, WithRun: true,
			Select: api.TaskScroll{Queue: u.name + "-1", Filter: &api.Filter{Must: []api.Condition{{Field: &hasID}}}}})
	default:
		what = "overview"
		agents, agentsErr := u.scheduler.Agents().List(background)
		queues, queuesErr := u.scheduler.Queues().List(background)
		got, err = []any{agents, queues}, errors.Join(agentsErr, queuesErr)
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
		var hits []backend.MemoryHit
		hits, err = u.memories.SearchMemories(background, "notes", api.MemoryQuery{Vector: &vector, Scope: scope, AllUsers: allUsers, Limit: 100,
			IncludeSuperseded: new(true), Touch: w.random.IntN(2) == 0, Select: payload})
		for i := range hits {
			result += string(hits[i].Payload)
		}
	case 4:
		what = "list"
		var page backend.MemoryPage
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
