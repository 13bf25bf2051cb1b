package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// retainedMillis has the time for which each queue of the model keeps a settled task.
var retainedMillis = map[string]int64{"q": 10_000, "pay": 3_000}

// owedInModel says that a message about a task in pay takes 8 s to arrive.
func owedInModel(queue string, task api.EndedTask, now api.Timestamp) bool {
	return queue == "pay" && now < task.At+8_000
}

// retained is the model's view of a task. TestModel checks statuses, so this model copies them.
type retained struct {
	api.Task
	parent  *retained // that has called it
	step    string    // of the parent
	awaited bool      // its parent has waited for it, and it was not redriven since
	handled bool      // its parent has stored a step that handles its error
	givenUp bool      // since it has failed, its parent has gone on without it
	deleted bool      // it has no rows any more
}

func (r *retained) deadLetter() bool { return !r.deleted && r.Status == api.TaskFailed && !r.givenUp }

// retentionModel finds what must be kept by a walk from everything that is unsettled.
type retentionModel struct {
	*harness
	tasks []*retained
	byKey map[string]*retained
}

// kept returns the tasks and the states that readers must find.
func (m *retentionModel) kept() (tasks map[api.TaskID]bool, states map[string]bool) {
	tasks, states = map[api.TaskID]bool{}, map[string]bool{}
	for _, r := range m.tasks {
		young := m.now < int64(r.UpdatedAt)+retainedMillis[r.Queue]
		owed := owedInModel(r.Queue, api.EndedTask{At: r.UpdatedAt}, api.Timestamp(m.now))
		tasks[r.ID] = tasks[r.ID] || young || owed
		if r.Status.Terminal() && !r.deadLetter() {
			continue
		}

		for _, id := range append([]api.TaskID{r.ID, r.RunID}, r.DependsOn...) {
			tasks[id] = true
		}
		if r.deadLetter() {
			tasks[r.ParentID] = true
		}
		for _, key := range r.StateRefs {
			states[key] = true
		}
	}

	for _, r := range m.tasks {
		tasks[r.ID] = tasks[r.ID] && !r.deleted
	}
	return tasks, states
}

// pick returns a task that readers find and that fits, or skips the action.
func (m *retentionModel) pick(t *rapid.T, fits func(*retained) bool) *retained {
	kept, _ := m.kept()
	some := slices.DeleteFunc(slices.Clone(m.tasks), func(r *retained) bool { return !kept[r.ID] || !fits(r) })
	if len(some) == 0 {
		t.Skip("no task fits")
	}
	return some[rapid.IntRange(0, len(some)-1).Draw(t, "task")]
}

func (m *retentionModel) submitOne(t *rapid.T) {
	queue := rapid.SampledFrom([]string{"q", "pay"}).Draw(t, "queue")
	n := api.NewTask{Type: "t", FairnessKey: rapid.SampledFrom([]string{"", "acme"}).Draw(t, "tenant")}
	kept, _ := m.kept()
	for _, r := range m.tasks[max(0, len(m.tasks)-4):] {
		if kept[r.ID] && rapid.IntRange(0, 2).Draw(t, "depends") == 2 {
			n.DependsOn = append(n.DependsOn, r.ID)
		}
	}

	if rapid.Bool().Draw(t, "state") {
		n.StateRefs = []string{fmt.Sprint("state ", len(m.tasks))}
		_, err := m.s.States().Put(background, n.StateRefs[0], nil, api.StateWrite{TTLSeconds: 1})
		m.must(err)
	}
	m.tasks = append(m.tasks, &retained{Task: m.task(m.accepted(queue, n))})
}

func (m *retentionModel) submitKeyed(t *rapid.T) {
	key := rapid.SampledFrom([]string{"k", "l"}).Draw(t, "key")
	kept, _ := m.kept()
	out := m.submit("pay", api.NewTask{Type: "t", IdempotencyKey: key})
	m.must(out.Err)

	first := m.byKey[key]
	if want := first != nil && (kept[first.ID] || m.now == int64(first.CreatedAt)); out.Deduplicated != want {
		t.Fatalf("the key names its first task: %t, want %t", out.Deduplicated, want)
	}
	if !out.Deduplicated {
		m.byKey[key] = &retained{Task: m.task(out.TaskID)}
		m.tasks = append(m.tasks, m.byKey[key])
	}
}

// work makes one attempt at the next task.
func (m *retentionModel) work(t *rapid.T) {
	leased := m.lease("a", 1)
	if len(leased) == 0 {
		t.Skip("no task is queued")
	}
	task := leased[0]
	own := m.tasks[slices.IndexFunc(m.tasks, func(r *retained) bool { return r.ID == task.ID })]

	for _, child := range m.tasks {
		mayHandle := child.parent == own && child.deadLetter() && !child.handled
		if mayHandle && rapid.Bool().Draw(t, "handles") {
			m.record(task, handling(returned("after "+child.step, "1"), child.step))
			child.handled = true
		}
	}

	switch rapid.SampledFrom([]string{"fail", "complete", "call"}).Draw(t, "outcome") {
	case "fail":
		m.must(m.under(task, api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "x"}, Final: true}).Err)
	case "complete":
		m.complete(task)
	case "call":
		name := fmt.Sprint("child ", len(m.tasks))
		ids := m.record(task, api.NewStep{Name: name, Task: &api.NewTask{Type: "t", OtherQueue: "pay"}})
		m.waitFor(task, name)
		m.tasks = append(m.tasks, &retained{Task: m.task(ids[0]), parent: own, step: name, awaited: true})
	}
}

func (m *retentionModel) cancel(t *rapid.T) {
	_, err := m.s.Tasks().Cancel(background, m.pick(t, func(r *retained) bool { return !r.Status.Terminal() }).ID)
	m.must(err)
}

func (m *retentionModel) redrive(t *rapid.T) {
	r := m.pick(t, (*retained).deadLetter)
	n, err := m.s.Tasks().Redrive(background, r.Queue, []api.TaskID{r.ID})
	m.must(err)

	want := 1
	for _, other := range m.tasks {
		lost := other.deleted && other.Status == api.TaskCompleted
		unmet := !other.deleted && other.Status > api.TaskCompleted
		if slices.Contains(r.DependsOn, other.ID) && (lost || unmet) {
			want = 0
		}
	}
	if n != want {
		t.Fatalf("%d tasks are redriven, want %d", n, want)
	}
}

func (m *retentionModel) delete(t *rapid.T) {
	r := m.pick(t, func(r *retained) bool {
		// The model does not know what a deletion means to unfinished tasks, or to a parent's steps.
		waits := func(other *retained) bool { return !other.Status.Terminal() && slices.Contains(other.DependsOn, r.ID) }
		return r.Status.Terminal() && r.parent == nil && !slices.ContainsFunc(m.tasks, waits)
	})
	m.deleteTask(r.ID)
	r.deleted = true
}

func (h *harness) deleteTask(id api.TaskID) {
	h.t.Helper()
	ended := []api.TaskStatus{api.TaskCompleted, api.TaskFailed, api.TaskCancelled}
	_, err := h.s.changeSome(background, commands.ChangeTasks{Action: api.DeleteTasks, Status: ended, IDs: []api.TaskID{id}})
	h.must(err)
}

func (m *retentionModel) sweepAll(t *rapid.T) {
	m.sweep()
	kept, _ := m.kept()
	rows := m.rows()
	for _, r := range m.tasks {
		_, stored := rows[string(commands.TableHeader)+string(r.ID[:])]
		if stored != kept[r.ID] {
			t.Fatalf("after the sweep, task %s has rows: %t, want %t", r.ID, stored, kept[r.ID])
		}
		r.deleted = !stored
	}
}

// follow copies the statuses of the tasks, and notes which children their parents have given up.
func (m *retentionModel) follow() {
	for _, r := range m.tasks {
		if t, err := m.s.state.storedTask(m.store.Reader, r.ID); t != nil && err == nil {
			if r.Status == api.TaskFailed && !t.Status.Terminal() {
				r.awaited = false
			}
			r.Status, r.UpdatedAt = t.Status, api.Timestamp(t.Updated)
		}
	}

	for _, r := range m.tasks {
		if p := r.parent; p != nil && r.Status == api.TaskFailed {
			wentOn := !p.deleted && (p.Status == api.TaskCompleted && r.awaited || p.Status == api.TaskCancelled)
			r.givenUp = r.givenUp || r.handled || wentOn
		}
	}
}

func (m *retentionModel) check(t *rapid.T) {
	m.follow()
	kept, states := m.kept()
	want := map[api.TaskID]bool{}
	for _, r := range m.tasks {
		if _, err := m.s.Tasks().Get(background, r.ID); (err == nil) != kept[r.ID] {
			t.Fatalf("task %s is %s, and must be kept: %t; reading it: %v", r.ID, r.Status, kept[r.ID], err)
		}
		if kept[r.ID] {
			want[r.ID] = true
		}
		for _, key := range r.StateRefs {
			_, err := m.s.States().Get(background, key)
			if needed := states[key] || m.now < int64(r.CreatedAt)+1_000; (err == nil) != needed {
				t.Fatalf("%s must be kept: %t; reading it: %v", key, needed, err)
			}
		}
	}

	for _, c := range []api.TaskScroll{{}, {Type: "t"}} {
		n, err := m.s.Tasks().Count(background, c)
		m.must(err)
		c.Limit = api.MaxTaskBatch
		tasks, _, err := m.s.Tasks().Scroll(background, c)
		m.must(err)

		listed := map[api.TaskID]bool{}
		for i := range tasks {
			listed[tasks[i].ID] = true
		}
		if n != len(want) || len(tasks) != n || !maps.Equal(listed, want) {
			t.Fatalf("type %q: %d tasks are counted and %d listed, want %d", c.Type, n, len(tasks), len(want))
		}
	}
}

// TestRetentionModel compares the kept tasks with the rule of reachability, after each random
// operation. A replica must get the same rows, and no row may be left once all is settled.
func TestRetentionModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &retentionModel{harness: newHarness(t), byKey: map[string]*retained{}}
		defer func() { m.close() }()
		m.owed, m.s.state.owed = owedInModel, owedInModel
		m.limit(rapid.SampledFrom([]int{defaultBounds.command, 1}).Draw(t, "budget"))
		for _, name := range []string{"q", "pay"} {
			m.queue(name, func(c *api.QueueConfig) {
				c.ResultTTLSeconds, c.IdempotencyWindowSeconds, c.CancelGraceSeconds = int(retainedMillis[name]/1_000), 0, 0
			})
		}
		m.agent("a", 1, "q", "pay")

		pass := func(t *rapid.T) { m.pass(rapid.SampledFrom([]int64{11_000, 3_000, 1}).Draw(t, "ms")) }
		t.Repeat(map[string]func(*rapid.T){
			"":             m.check,
			"submit":       m.submitOne,
			"submit keyed": m.submitKeyed,
			"work":         m.work,
			"work more":    m.work,
			"work most":    m.work,
			"cancel":       m.cancel,
			"redrive":      m.redrive,
			"delete":       m.delete,
			"time passes":  pass,
			"sweep":        func(t *rapid.T) { pass(t); m.sweepAll(t) },
			"restart":      func(*rapid.T) { m.reopen() },
		})

		other := m.replay()
		defer other.close()
		sameRows(t, m.rows(), other.rows())

		for _, name := range []string{"q", "pay"} {
			m.must(m.s.Queues().Delete(background, name, true))
		}
		m.pass(deletedKeptSeconds * 1_000)
		m.sweep()
		m.sweep() // for the states
		for key := range m.rows() {
			if key[0] != commands.TableCounter && key[0] != commands.TableAgent {
				t.Fatalf("row %q is left", key)
			}
		}
	})
}
