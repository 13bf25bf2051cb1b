package scheduler

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// TestShareOfRoom compares room.fits with the exact max-min fair share. It may be stricter, but
// never for a tenant with less than an equal share.
func TestShareOfRoom(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var r room
		counts := map[string]int{}
		tenant := rapid.SampledFrom([]string{"", "a", "b", "c", "d"})
		for range rapid.IntRange(0, 20).Draw(t, "changes") {
			who := tenant.Draw(t, "tenant")
			change := rapid.IntRange(-counts[who], 40).Draw(t, "change")
			r.add(who, change)
			counts[who] += change
		}

		who, limit := tenant.Draw(t, "sender"), rapid.IntRange(1, 200).Draw(t, "limit")
		most, exact := counts[who]+1, 1
		for _, n := range counts {
			exact += min(n, most)
		}
		if fits := r.fits(who, 1, limit); fits && exact > limit || !fits && 5*most <= limit {
			t.Fatalf("%v: a task of %q fits is %t", counts, who, fits)
		}
	})
}

// placeOf completes tasks one by one, and returns how many came before the one with a key.
func (h *harness) placeOf(key string) (place int) {
	h.t.Helper()
	for ; ; place++ {
		leased := h.lease("a", 1)
		if len(leased) == 0 {
			return -1
		}
		if leased[0].FairnessKey == key {
			return place
		}
		h.complete(leased[0])
	}
}

func TestQuietTenantGetsItsTurn(t *testing.T) {
	f := func(name string, quietPriority, placeMax int, backlog func(h *harness)) {
		t.Helper()
		h := newHarness(t)
		defer h.close()
		h.queue("q", func(c *api.QueueConfig) { c.MaxDepth = 100_000 })
		h.agent("a", 1, "q")

		backlog(h)
		h.pass(3_600_000)
		h.accepted("q", api.NewTask{FairnessKey: "quiet", Priority: &quietPriority})
		h.pass(int64(max(api.DefaultPriority-quietPriority, 0)) * 60_000)
		if place := h.placeOf("quiet"); place < 0 || place > placeMax {
			t.Errorf("%s: %d tasks came first, want at most %d", name, place, placeMax)
		}
	}
	ofPriorities := func(priorities ...int) func(*harness) {
		return func(h *harness) {
			for _, p := range priorities {
				h.submitMany("q", 50, api.NewTask{FairnessKey: "loud", Priority: &p})
			}
		}
	}

	f("the same priority", 4, 1, ofPriorities(4))
	f("an old backlog with a lower priority", 4, 1, ofPriorities(0))
	f("a backlog in every priority", 4, 2, ofPriorities(0, 1, 2, 3, 4))
	f("an urgent task", 9, 1, ofPriorities(4))
	f("a task that has aged to the backlog's priority", 2, 1, ofPriorities(4))
}

func TestUsersOfATenantTakeTurns(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 100, api.LearningQueue)
	for _, key := range []string{"x/1", "x/2", "x/3", "y"} {
		h.submitMany(api.LearningQueue, 4, api.NewTask{FairnessKey: key})
	}

	var order []string
	for _, task := range h.lease("a", 8) {
		order = append(order, task.FairnessKey)
	}
	if got, want := strings.Join(order, " "), "x/1 y x/2 y x/3 y x/1 y"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestTenantEvictsOnlyItsOwnTasks(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.MaxDepth, c.MaxOverflow, c.DropPolicy = 4, 0, api.EvictLowest })
	h.submitMany("q", 2, api.NewTask{FairnessKey: "loud"})
	own := h.accepted("q", api.NewTask{FairnessKey: "loud", Priority: new(1)})
	other := h.accepted("q", api.NewTask{FairnessKey: "quiet", Priority: new(0)})

	h.accepted("q", api.NewTask{FairnessKey: "loud"})
	h.wantStatus(own, api.TaskFailed)
	_, err := h.s.Tasks().Submit(t.Context(), "q", []api.NewTask{{FairnessKey: "loud"}})
	if api.CodeOf(err) != api.CodeQueueFull {
		t.Errorf("got %v, want a full queue", err)
	}
	h.wantStatus(other, api.TaskQueued)
}

func TestQuotaOfWaitingTasks(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.s.o.Quotas = new(quota.Tenants)
	h.s.o.Quotas.Follow(quota.Key(""), []byte(`{"waiting_tasks": 2}`))
	h.agent("a", 1, "q")
	f := func(want string, tasks ...api.NewTask) {
		t.Helper()
		results, err := h.s.Tasks().SubmitEach(t.Context(), "q", tasks)
		var got []string
		for _, r := range results {
			got = append(got, fmt.Sprint(r.Err == nil))
		}
		if api.CodeOf(err) == api.CodeQueueFull {
			got = []string{"none"}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %q (%v), want %s", got, err, want)
		}
	}
	acme, keyed := api.NewTask{FairnessKey: "acme"}, api.NewTask{FairnessKey: "acme", IdempotencyKey: "k"}

	f("true true true false true", keyed, api.NewTask{}, api.NewTask{FairnessKey: "acme", DelayMS: 1000}, acme, api.NewTask{FairnessKey: "globex"})
	f("false true", acme, keyed) // a repetition needs no room
	f("none", api.NewTask{Ref: "r"}, api.NewTask{FairnessKey: "acme", DependsOnRefs: []string{"r"}})

	first := h.lease("a", 1)[0]
	h.call(api.TaskCall{Kind: api.CallFail, ID: first.ID, LeaseID: first.LeaseID, Final: true, Error: api.TaskError{Code: "x"}})
	f("true false", acme, acme)
	if n, err := h.s.Tasks().RedriveAll(reqctx.WithTenant(t.Context(), "acme"), "q"); n != 0 || err != nil {
		t.Errorf("the tenant has redriven %d tasks beyond its quota: %v", n, err)
	}
	if got := h.s.TenantUsage()["acme"].WaitingTasks; got != 2 || len(h.s.submitting) > 0 {
		t.Errorf("%d tasks wait and %v are reserved, want 2 and none", got, h.s.submitting)
	}
}

// ownersOfStates lists the states with their tenants. A star marks those with a task's lifetime.
func (h *harness) ownersOfStates(tenant string) string {
	h.t.Helper()
	states, err := h.s.States().List(context.Background(), api.StateList{Tenant: tenant, Limit: api.MaxTaskBatch})
	h.must(err)

	var all []string
	for _, st := range states {
		line := st.Key + ":" + st.Tenant
		if st.TaskID != (api.TaskID{}) {
			line += "*"
		}
		all = append(all, line)
	}
	return strings.Join(all, " ")
}

func TestStatesBelongToTheirTask(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	id := h.accepted("q", api.NewTask{FairnessKey: "acme"})
	inFunction := reqctx.InFunction(t.Context(), id, "acme")
	withTask := api.StateWrite{StateOwner: api.StateOwner{TaskID: id}}
	put := func(ctx context.Context, key string, w api.StateWrite) {
		t.Helper()
		testutil.Must(t, testutil.ErrOf(h.s.States().Put(ctx, key, []byte("x"), w)))
	}
	want := func(tenant, owners string) {
		t.Helper()
		if got := h.ownersOfStates(tenant); got != owners {
			t.Errorf("got  %s\nwant %s", got, owners)
		}
	}

	put(t.Context(), "earlier", api.StateWrite{})
	for _, key := range []string{"earlier", "own", "referred"} {
		put(inFunction, key, withTask)
	}
	put(inFunction, "own", withTask)
	for _, key := range []string{"earlier", "plain", "plain"} {
		put(inFunction, key, api.StateWrite{})
	}
	if _, err := h.s.States().Put(t.Context(), "plain", nil, api.StateWrite{AsTenant: "globex"}); api.CodeOf(err) != api.CodeOtherTenant {
		t.Errorf("another tenant writes the state: %v", err)
	}
	if st, err := h.s.States().Get(t.Context(), "plain"); st.StateOwner != (api.StateOwner{Tenant: "acme"}) {
		t.Errorf("the owner is %+v (%v), want only the tenant", st.StateOwner, err)
	}
	put(inFunction, "shared", api.StateWrite{Shared: true})
	put(inFunction, "timed", api.StateWrite{TTLSeconds: api.MaxStateTTL})
	h.reopen()
	want("", "earlier: own:acme* plain:acme referred:acme* shared: timed:acme")
	want("acme", "own:acme* plain:acme referred:acme* timed:acme")

	h.complete(h.lease("a", 1)[0])
	user := h.accepted("other", api.NewTask{StateRefs: []string{"referred"}})
	h.pass(2 * 86_400_000)
	testutil.Must(t, h.sweeper.sweepTasks(t.Context()))
	want("", "earlier: plain:acme referred:acme shared: timed:acme")

	testutil.Must(t, testutil.ErrOf(h.s.Tasks().Cancel(t.Context(), user)))
	want("acme", "plain:acme timed:acme")
	sameRows(t, h.replay().rows(), h.rows())
}

func TestManyStatesEndInSeveralCommands(t *testing.T) {
	for _, expires := range []bool{false, true} {
		h := newHarness(t)
		h.agent("a", 1, "q")
		id := h.accepted("q", api.NewTask{})
		h.complete(h.lease("a", 1)[0])
		for i := range 500 {
			testutil.Must(t, testutil.ErrOf(h.s.States().Put(t.Context(), fmt.Sprint(i), nil, api.StateWrite{StateOwner: api.StateOwner{TaskID: id}})))
		}

		h.limit(1000)
		before := len(h.log)
		if expires {
			h.pass(2 * 86_400_000)
			testutil.Must(t, h.sweeper.sweepTasks(t.Context()))
		} else if n, err := h.s.Tasks().Change(t.Context(), api.TaskChange{Action: api.DeleteTasks, Select: api.TaskScroll{Queue: "q"}}); n != 1 {
			t.Errorf("deleted %d tasks, want 1: %v", n, err)
		}

		commands := len(h.log) - before
		if left := h.ownersOfStates(""); left != "" || commands < 4 || h.s.state.queues["q"].endedTasks() != 0 {
			t.Errorf("after %d commands, these states are left: %s", commands, left)
		}
		h.close()
	}
}

// TestTasksEndNoStatesOfOthers lets a task write states that it has not created.
func TestTasksEndNoStatesOfOthers(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) { c.Durability = durability })
		put := func(key string, owner api.StateOwner) error {
			return testutil.ErrOf(h.s.States().Put(t.Context(), key, nil, api.StateWrite{StateOwner: owner}))
		}
		task := func(tenant string) api.StateOwner {
			return api.StateOwner{TaskID: h.accepted("q", api.NewTask{FairnessKey: tenant})}
		}
		first, second, unnamed, foreign := task("acme"), task("acme"), task(""), task("globex")

		testutil.Must(t, errors.Join(put("shared", api.StateOwner{}), put("adopted", api.StateOwner{})))
		testutil.Must(t, errors.Join(put("lasting", api.StateOwner{Tenant: "acme"}), put("adopted", api.StateOwner{Tenant: "acme"})))
		testutil.Must(t, errors.Join(put("own", first), put("both", second), put("shared", first), put("lasting", first)))
		testutil.Must(t, errors.Join(put("own", first), put("both", first), put("lasting", unnamed)))
		testutil.Must(t, errors.Join(put("kept", first), put("kept", api.StateOwner{})))
		if err := put("lasting", foreign); api.CodeOf(err) != api.CodeOtherTenant {
			t.Errorf("a write of another tenant: %v", err)
		}

		testutil.Must(t, testutil.ErrOf(h.s.Tasks().Cancel(t.Context(), first.TaskID)))
		h.pass(2 * 86_400_000)
		testutil.Must(t, h.sweeper.sweepTasks(t.Context()))
		if got, want := h.ownersOfStates(""), "adopted:acme both:acme kept:acme lasting:acme shared:"; got != want {
			t.Errorf("%v: got %s, want %s", durability, got, want)
		}
		h.close()
	}
}

// TestQuietTenantGetsMemory fills the memory with the tasks of one tenant.
func TestQuietTenantGetsMemory(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", deepQueue)
	h.s.state.wholeBytes = 100_000
	submit := func(tenant string, i int) error {
		task := api.NewTask{FairnessKey: tenant, Tags: []string{fmt.Sprint(i)}}
		return testutil.ErrOf(h.s.Tasks().Submit(t.Context(), "q", []api.NewTask{task}))
	}
	h.s.o.MemoryShort = func() bool { return h.s.MemoryBytes() > 400_000 }
	h.s.o.Admit = func() error {
		if h.s.o.MemoryShort() {
			return api.Errorf(api.KindNoMemory, "full")
		}
		return nil
	}
	fill := func(tenant string) (accepted int) {
		for ; submit(tenant, accepted) == nil; accepted++ {
		}
		return accepted
	}

	loud, quiet, third := fill("loud"), fill("quiet"), fill("")
	if quiet < 10 || third < 10 || quiet > loud/4 || h.s.MemoryBytes() > 500_000 {
		t.Errorf("%d, %d and %d tasks were accepted, and take %d bytes", loud, quiet, third, h.s.MemoryBytes())
	}

	if _, err := h.s.Tasks().Redrive(reqctx.WithTenant(t.Context(), "fourth"), "q", []api.TaskID{{1}}); api.KindOf(err) == api.KindNoMemory {
		t.Errorf("a redrive of a quiet tenant: %v", err)
	}

	h.must(h.s.Queues().Delete(t.Context(), "q", true))
	if left := h.s.state.footprint.byTenant; left.total != 0 || len(left.named) > 0 {
		t.Errorf("without tasks, the tenants have %+v", left)
	}
}
