package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

var background = context.Background()

// tester has the methods that testing.T and rapid.T share.
type tester interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// harness is a scheduler whose log and clock are controlled by the test. No goroutines run, so
// timers fire and tasks are matched with polls only when the test says so.
type harness struct {
	t           tester
	disk        storage.FS
	store       *storage.Store
	s           *Scheduler
	*leadership // whose services do not run
	index       uint64
	now         int64 // milliseconds
	log         []logentry.Entry

	memoryLimit int64 // for the next start
	bounds      bounds
	version     uint32                                          // of the log; 0: the newest
	owed        func(string, api.EndedTask, api.Timestamp) bool // for the next start
	largest     int                                             // the most bytes that an entry has read and written
}

// epoch is the start time of the test's clock.
const epoch = 1_700_000_000_000

// newHarness returns a harness whose log has no entry yet.
func newHarness(t tester) *harness {
	h := &harness{t: t, disk: storagetest.NewCrashFS(nil), now: epoch}
	h.open()
	return h
}

func (h *harness) open() {
	h.t.Helper()
	h.openIn("data")
}

// openIn opens a directory of h.disk, or of the real disk if that is nil.
func (h *harness) openIn(dir string) {
	h.t.Helper()
	var err error
	quiet := slog.New(slog.DiscardHandler)
	h.store, err = storage.Open(storage.Options{Dir: dir, FS: h.disk, Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		h.t.Fatalf("open the store: %v", err)
	}
	o := Options{Now: func() int64 { return h.now }, Logger: quiet, MemoryLimit: h.memoryLimit, Owed: h.owed,
		Version: func() uint32 { return cmp.Or(h.version, logversion.Newest) }}
	if h.s, err = Open(h.store, o); err != nil {
		h.t.Fatalf("open the scheduler: %v", err)
	}
	h.s.log, h.s.state.bounds = h, cmp.Or(h.bounds, defaultBounds)
	h.lead()
}

// lead begins a new leadership, without a command.
func (h *harness) lead() {
	h.s.endLeadership()
	h.leadership = h.s.beginLeadership()
	close(h.driver.elected)
}

func (h *harness) close() {
	h.t.Helper()
	if err := h.s.Close(); err != nil {
		h.t.Errorf("close the scheduler: %v", err)
	}
	if err := h.store.Close(); err != nil {
		h.t.Errorf("close the store: %v", err)
	}
}

// limit sets the budget of commands.
func (h *harness) limit(bytes int) {
	h.bounds = bounds{command: bytes, together: defaultBounds.together}
	h.s.state.bounds = h.bounds
}

// reopen stops and starts the scheduler, without an election.
func (h *harness) reopen() {
	h.t.Helper()
	h.close()
	h.open()
}

// Propose implements Log. It applies the command at once, at the time of the test's clock.
func (h *harness) Propose(_ context.Context, command []byte) (logentry.Result, error) {
	h.index++
	e := logentry.Entry{Index: h.index, Time: h.now, Command: slices.Clone(command)}
	h.log = append(h.log, e)
	return h.apply(e)
}

func (h *harness) apply(e logentry.Entry) (logentry.Result, error) {
	b := h.store.NewBatch()
	value, refusal, err := h.s.Apply(b, e, e.Command, nil)
	if err != nil {
		h.t.Fatalf("entry %d, a command of kind %d, ended the server: %v", e.Index, e.Command[0], err)
	}
	h.largest = max(h.largest, b.Size().Bytes())
	if err := b.CommitUnsynced(); err != nil {
		h.t.Fatalf("commit: %v", err)
	}
	h.s.Committed()()
	h.checkShared()
	return logentry.Result{Index: e.Index, Value: value, Err: refusal}, nil
}

// beforeCommit applies a command, calls fn, and only then commits the command.
func (h *harness) beforeCommit(command []byte, fn func()) {
	h.t.Helper()
	b := h.store.NewBatch()
	h.index++
	_, refusal, err := h.s.Apply(b, logentry.Entry{Index: h.index, Time: h.now}, command, nil)
	h.must(errors.Join(refusal, err))
	fn()
	h.must(b.CommitUnsynced())
	h.s.Committed()()
}

// pass advances the clock and triggers the events that are then due.
func (h *harness) pass(millis int64) {
	h.t.Helper()
	h.now += millis
	h.command([]byte{byte(commands.CommandTick)})
	h.s.inMemory(func(x *tx) {
		if err := x.advance(&h.s.state.volatile.timers); err != nil {
			h.t.Fatalf("tasks in memory: %v", err)
		}
	})
}

// finishTraining brings all classifiers up to date, so that no goroutine runs afterwards.
func (h *harness) finishTraining() {
	for name := range h.s.state.queues {
		h.s.awaitExamples(background, name)
	}
}

func (h *harness) command(command []byte) any {
	h.t.Helper()
	value, err := h.s.propose(background, command)
	if err != nil {
		h.t.Fatalf("refused: %v", err)
	}
	return value
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatalf("%v", err)
	}
}

// queue creates or changes a queue. It has the default settings, except for those that edit
// changes.
func (h *harness) queue(name string, edit func(*api.QueueConfig)) {
	h.t.Helper()
	c := api.DefaultQueueConfig()
	if edit != nil {
		edit(&c)
	}
	h.must(h.s.Queues().Put(background, name, c))
}

func (h *harness) agent(id string, capacity int, queues ...string) {
	h.t.Helper()
	h.must(h.s.Agents().Register(background, id, api.AgentConfig{Capacity: capacity, Queues: queues}))
}

func (h *harness) submit(queue string, n api.NewTask) api.Submitted {
	h.t.Helper()
	out, err := h.s.Tasks().SubmitEach(background, queue, []api.NewTask{n})
	h.must(err)
	return out[0]
}

// accepted submits a task and fails the test if the task is refused.
func (h *harness) accepted(queue string, n api.NewTask) api.TaskID {
	h.t.Helper()
	out := h.submit(queue, n)
	h.must(out.Err)
	return out.TaskID
}

func (h *harness) lease(agent string, n int) []api.Task {
	h.t.Helper()
	tasks, err := h.s.Tasks().Lease(background, api.LeaseRequest{AgentID: agent, MaxTasks: n})
	h.must(err)
	return tasks
}

func (h *harness) call(c api.TaskCall) api.CallOutcome {
	h.t.Helper()
	out, err := h.s.Tasks().Call(background, []api.TaskCall{c})
	h.must(err)
	return out[0]
}

func (h *harness) complete(task api.Task) {
	h.t.Helper()
	h.must(h.call(api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID, Result: json.RawMessage(`1`)}).Err)
}

func (h *harness) task(id api.TaskID) api.Task {
	h.t.Helper()
	task, err := h.s.Tasks().Get(background, id)
	h.must(err)
	return task
}

func (h *harness) wantStatus(id api.TaskID, want api.TaskStatus) {
	h.t.Helper()
	if task := h.task(id); task.Status != want {
		h.t.Errorf("task %s is %s, want %s", id, task.Status, want)
	}
}

// allTables has every letter that may name a table, so that no comparison misses a new one.
var allTables = []byte("abcdefghijklmnopqrstuvwxyz")

// rows returns all rows of the store, by table and key.
func (h *harness) rows() map[string]string {
	h.t.Helper()
	rows := map[string]string{}
	for _, table := range allTables {
		h.must(h.store.ScanRows(table, nil, func(key, row []byte) (bool, error) {
			rows[string(table)+string(key)] = string(row)
			return true, nil
		}))
	}
	return rows
}

// sameRows fails the test if the rows of two stores differ.
func sameRows(t tester, got, want map[string]string) {
	t.Helper()
	for _, key := range slices.Sorted(maps.Keys(want)) {
		if row, ok := got[key]; !ok || row != want[key] {
			t.Errorf("row %q is %q (there: %t), want %q", key, row, ok, want[key])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(got)) {
		if _, ok := want[key]; !ok {
			t.Errorf("row %q is %q, and should not be there", key, got[key])
		}
	}
}

// replay applies the log to a second, empty store and returns the harness with that store. It
// restarts that scheduler after some of the entries that leave a backlog. All tasks of that
// scheduler spill, which must not change a row.
func (h *harness) replay() *harness {
	h.t.Helper()
	other := newHarness(h.t)
	other.bounds, other.s.state.bounds = h.bounds, h.s.state.bounds
	other.memoryLimit, other.s.state.wholeBytes = noMemory, 0
	other.version, other.owed, other.s.state.owed = h.version, h.owed, h.s.state.owed
	restarts := 0
	for _, e := range h.log {
		other.now = e.Time
		if _, err := other.apply(e); err != nil {
			h.t.Fatalf("replay: %v", err)
		}
		if other.s.state.behind.Load() && e.Index%3 == 0 && restarts < 5 {
			other.reopen()
			restarts++
		}
	}
	other.checkFootprint()
	return other
}
