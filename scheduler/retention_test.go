package scheduler

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

const dayMillis = 86_400_000

// sweep does what the sweeper does about tasks, keys and states.
func (h *harness) sweep() {
	h.t.Helper()
	h.must(h.sweeper.completeAdoption(background))
	h.must(h.sweeper.boundLetters(background))
	h.must(h.sweeper.sweepStates(background, h.now))
	h.must(h.sweeper.sweepTasks(background))
	h.must(h.sweeper.sweepKeys(background, h.now))
}

// newWorkedHarness returns a harness with the agent a, which serves the queue q.
func newWorkedHarness(t *testing.T) *harness {
	h := newHarness(t)
	t.Cleanup(func() { h.close() })
	h.agent("a", 10, "q")
	return h
}

// deadLetter submits a task to q, and lets it fail.
func (h *harness) deadLetter(n api.NewTask) api.TaskID {
	h.t.Helper()
	task := h.start(n)
	h.failWith(task, "down", true)
	return task.ID
}

// fanIn returns a dead letter, and its completed dependencies with the results 1, 2 and 4.
func (h *harness) fanIn() (id api.TaskID, parents []api.TaskID) {
	h.t.Helper()
	for _, result := range []string{"1", "2", "4"} {
		task := h.start(api.NewTask{})
		h.returns(task, result)
		parents = append(parents, task.ID)
	}

	task := h.start(api.NewTask{DependsOn: parents})
	h.record(task, returned("charge", `"ch_1"`))
	h.failWith(task, "down", true)
	return task.ID, parents
}

func (h *harness) wantRedriven(id api.TaskID, want int) {
	h.t.Helper()
	if n, err := h.s.Tasks().Redrive(background, "q", []api.TaskID{id}); n != want || err != nil {
		h.t.Fatalf("%d tasks are redriven (%v), want %d", n, err, want)
	}
}

func (h *harness) wantWholeFanIn(id api.TaskID) {
	h.t.Helper()
	h.wantRedriven(id, 1)
	task, results := h.next(), ""
	for _, p := range task.Parents {
		results += string(p.Result)
	}
	if results != "124" || task.Steps != 1 {
		h.t.Errorf("the task has %d steps and the results %q, want 1 and 124", task.Steps, results)
	}
}

func (h *harness) has(id api.TaskID) bool {
	_, err := h.s.Tasks().Get(background, id)
	return err == nil
}

func (h *harness) info() api.QueueInfo {
	h.t.Helper()
	info, err := h.s.Queues().Get(background, "q")
	h.must(err)
	return info
}

func TestLateRedriveOfFanIn(t *testing.T) {
	h := newWorkedHarness(t)
	id, _ := h.fanIn()
	before := h.info().DeadLetterBytes

	h.pass(30 * dayMillis)
	h.sweep()
	if after := h.info().DeadLetterBytes; before == 0 || after <= before {
		t.Errorf("dead letters take %d bytes, and %d once only they keep their dependencies", before, after)
	}

	h.queue("q", func(c *api.QueueConfig) { c.IndexFields = []string{"payload.user"} })
	h.reopen()
	h.wantWholeFanIn(id)
	if left := h.info().DeadLetterBytes; left != 0 {
		t.Errorf("after the redrive, dead letters take %d bytes", left)
	}
}

func TestNoTaskRunsAgainWithoutItsInputs(t *testing.T) {
	h := newWorkedHarness(t)
	id, parents := h.fanIn()
	h.deleteTask(parents[1])

	h.wantRedriven(id, 0)
	if _, err := h.s.Tasks().Rerun(background, id, api.Rerun{Step: "charge"}); api.KindOf(err) != api.KindConflict {
		t.Errorf("rerun: %v, want a conflict", err)
	}
}

// TestFailedChildren lets a parent complete without a step after the failures of its children. Only
// the child for which it has never waited is a dead letter.
func TestFailedChildren(t *testing.T) {
	h := newWorkedHarness(t)
	parent := h.start(api.NewTask{})
	children := h.record(parent, child("early"), child("unawaited"), child("late"))
	h.failWith(h.next(), "down", true)
	h.failWith(h.next(), "down", true)
	h.waitFor(parent, "early", "late")
	h.failWith(h.next(), "down", true)
	h.complete(h.next())

	h.pass(dayMillis)
	h.sweep()
	for i, want := range []bool{false, true, false} {
		if got := h.has(children[i]); got != want {
			t.Errorf("child %d is kept: %t, want %t", i+1, got, want)
		}
	}
}

func TestDeadLettersInMemoryExpire(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.Durability = api.InMemory })
	h.agent("a", 1, "q")
	id := h.deadLetter(api.NewTask{})

	h.pass(dayMillis)
	h.wantRedriven(id, 0)
}

// TestDependencyStaysDuringCommit reads it between the failure of its dependent and the commit.
func TestDependencyStaysDuringCommit(t *testing.T) {
	h := newWorkedHarness(t)
	parent := h.start(api.NewTask{})
	h.complete(parent)
	h.accepted("q", api.NewTask{DependsOn: []api.TaskID{parent.ID}, Deadline: api.Timestamp(h.now + 2*dayMillis)})

	h.now += 2 * dayMillis
	h.beforeCommit([]byte{byte(commands.CommandTick)}, func() {
		if !h.has(parent.ID) {
			t.Error("the dependency is hidden")
		}
	})
}

// TestRunShowsItsDeadLetter lets the task between a run's first task and its dead letter expire.
func TestRunShowsItsDeadLetter(t *testing.T) {
	h := newWorkedHarness(t)
	first := h.accepted("q", api.NewTask{})
	for range 3 {
		next := api.Effects{Tasks: map[string][]api.NewTask{"q": {{}}}}
		h.must(h.under(h.next(), api.TaskCall{Kind: api.CallComplete, Effects: next}).Err)
	}
	h.failWith(h.next(), "down", true)

	h.pass(2 * dayMillis)
	h.sweep()
	if run, err := h.s.Tasks().Run(background, first, 0); run.Status != api.TaskFailed || len(run.Tasks) != 2 {
		t.Errorf("the run is %s with %d tasks (%v), want failed with 2", run.Status, len(run.Tasks), err)
	}
}

// TestLettersOfTheFirstVersion stores dead letters as the first release does, and migrates them in
// many commands, with a restart in between.
func TestLettersOfTheFirstVersion(t *testing.T) {
	h := newWorkedHarness(t)
	h.version = logversion.First
	lacking, parents := h.fanIn()
	h.deleteTask(parents[0])
	id, _ := h.fanIn()
	settled := h.start(api.NewTask{})
	h.complete(settled)

	limit := api.QueuePatch{Settings: []byte(`{"fairness": {"max_dead_letter_bytes_per_key": null}}`)}
	if err := h.s.Queues().Patch(background, "q", limit); api.CodeOf(err) != api.CodeUpgrade {
		t.Errorf("a limit before the migration: %v", err)
	}
	for key := range h.rows() {
		if key[0] == commands.TableLetter {
			t.Errorf("the first release would lack the row %q", key)
		}
	}

	h.pass(3 * dayMillis)
	h.limit(1)
	h.version = 0
	h.migrate((*Scheduler).AdoptDeadLetters)
	if !h.s.state.adopting {
		t.Fatal("the migration has needed no further command")
	}
	h.must(h.sweeper.sweepTasks(background))

	h.sweep()
	if h.has(settled.ID) {
		t.Error("a settled task is kept")
	}
	h.wantRedriven(lacking, 0)
	h.wantWholeFanIn(id)
}

func TestSalvageKeepsDeadLetters(t *testing.T) {
	h := newWorkedHarness(t)
	id, _ := h.fanIn()
	h.pass(3 * dayMillis)
	h.sweep()
	want := h.info().DeadLetterBytes

	_, err := DropIncomplete(h.store)
	h.must(err)
	h.reopen()
	h.sweep()
	if got := h.info().DeadLetterBytes; got != want {
		t.Errorf("dead letters take %d bytes, want %d", got, want)
	}
	h.wantWholeFanIn(id)
}

// letterBytes is about the size of a task from lettersOf.
const letterBytes = 10_600

func (h *harness) lettersOf(tenant string, n int) (ids []api.TaskID) {
	for range n {
		ids = append(ids, h.deadLetter(api.NewTask{FairnessKey: tenant, Payload: fmt.Appendf(nil, "%q", strings.Repeat("x", 10_000))}))
	}
	return ids
}

// wantLeft checks that only so many tasks from the end of a list are kept.
func (h *harness) wantLeft(ids []api.TaskID, want int) {
	h.t.Helper()
	for i, id := range ids {
		if kept := h.has(id); kept != (i >= len(ids)-want) {
			h.t.Errorf("task %d of %d is kept: %t, want the last %d", i+1, len(ids), kept, want)
		}
	}
}

func TestDeadLettersAreBounded(t *testing.T) {
	h := newWorkedHarness(t)
	var log strings.Builder
	h.sweeper.logger = slog.New(slog.NewTextHandler(&log, nil))
	h.queue("q", func(c *api.QueueConfig) { c.MaxDeadLetterBytes = 10*letterBytes + letterBytes/2 })
	quiet, loud := h.lettersOf("quiet", 2), h.lettersOf("loud", 5)
	h.pass(5 * dayMillis)
	h.sweep()
	if warning := h.info().DeadLetterWarning; warning != "" || log.Len() > 0 {
		t.Errorf("below the limit, there is the warning %q and the log %q", warning, &log)
	}

	// A burst removes nothing until the warning has stood for a day.
	loud = append(loud, h.lettersOf("loud", 10)...)
	h.sweep()
	h.pass(dayMillis - 1)
	h.sweep()
	h.wantLeft(loud, 15)
	if warning := h.info().DeadLetterWarning; warning == "" || strings.Count(log.String(), "near their limit") != 1 {
		t.Errorf("beyond the limit, there is the warning %q and the log %q", warning, &log)
	}

	h.pass(1)
	h.sweep()
	h.wantLeft(loud, 8)
	h.wantLeft(quiet, 2)

	// The quiet tenant does not pay for letters that are too young to go.
	young := h.lettersOf("loud", 20)
	h.sweep()
	h.wantLeft(loud, 0)
	h.wantLeft(young, 20)
	h.wantLeft(quiet, 2)

	for _, id := range young {
		h.deleteTask(id)
	}
	h.sweep()
	if warning := h.info().DeadLetterWarning; warning != "" {
		t.Errorf("after the deletion, there is the warning %q", warning)
	}

	// The next burst gets a whole day again.
	h.queue("q", func(c *api.QueueConfig) { c.MaxDeadLetterBytes = 1 })
	h.sweep()
	h.sweep()
	h.wantLeft(quiet, 2)

	other := h.replay()
	defer other.close()
	sameRows(t, other.rows(), h.rows())
}

func TestDeadLettersOfTenantsAreBounded(t *testing.T) {
	h := newWorkedHarness(t)
	h.limit(1)
	h.queue("q", func(c *api.QueueConfig) { c.Fairness.MaxDeadLetterBytesPerKey = 3*letterBytes + letterBytes/2 })
	keyless, acme, globex, small := h.lettersOf("", 8), h.lettersOf("acme", 6), h.lettersOf("globex", 4), h.lettersOf("small", 2)
	h.sweep()
	if warning := h.info().DeadLetterWarning; !strings.Contains(warning, "max_dead_letter_bytes_per_key") {
		t.Errorf("the warning is %q", warning)
	}

	h.pass(dayMillis)
	h.sweep()
	h.wantLeft(keyless, 8)
	h.wantLeft(acme, 3)
	h.wantLeft(globex, 3)
	h.wantLeft(small, 2)
}

// TestOldDeadLettersCostNothing counts the rows that a sweep and the state of a queue read, and the
// tasks in memory.
func TestOldDeadLettersCostNothing(t *testing.T) {
	cost := func(fanIns int) (rows uint64, inMemory int) {
		h := newWorkedHarness(t)
		for range fanIns {
			h.fanIn()
		}
		h.pass(2 * dayMillis)
		h.sweep()

		before := h.store.Metrics().RowsRead
		h.sweep()
		if got := h.info().Counts[api.TaskFailed]; got != fanIns {
			t.Errorf("got %d dead letters, want %d", got, fanIns)
		}
		s := h.s.state
		return h.store.Metrics().RowsRead - before, len(s.tasks) + len(s.needed) + len(s.newlyHeld) + len(s.ending)
	}

	few, _ := cost(2)
	if many, inMemory := cost(40); many > few || inMemory > 0 {
		t.Errorf("%d rows are read for 2 dead letters, and %d for 40, with %d tasks in memory", few, many, inMemory)
	}
}

func TestKeyOfLongTask(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		n := api.NewTask{IdempotencyKey: "friday"}
		id := h.accepted("q", n)
		h.pass(2 * dayMillis)
		h.complete(h.next())

		h.pass(dayMillis - 1)
		h.sweep()
		if again := h.accepted("q", n); again != id {
			t.Error("the key has ended before its task")
		}
		h.pass(1)
		if again := h.accepted("q", n); again == id {
			t.Error("the key names a task that has expired")
		}
	})
}
