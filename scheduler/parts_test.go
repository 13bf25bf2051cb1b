package scheduler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/outbox"
	"github.com/vectord/vectord/scheduler/internal/states"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// These tests construct the parts of the package without a Scheduler.

// machine feeds commands to a state. It has an agent a, which serves the queue q.
type machine struct {
	*state
	t     *testing.T
	index uint64
	time  int64
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	m, quiet := &machine{t: t, time: epoch}, slog.New(slog.DiscardHandler)
	store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet})
	m.must(err)
	t.Cleanup(func() { m.must(store.Close()) })
	o := stateOptions{store: store, metrics: newMetrics(), logger: quiet, version: func() uint32 { return logversion.Newest },
		owed: func(string, api.EndedTask, api.Timestamp) bool { return false }}
	o.shared, err = states.Open(t.Context(), store, m.now, 0)
	m.must(err)
	o.outbox, err = outbox.Open(store, outbox.Options{})
	m.must(err)
	m.state, err = openState(o, epoch, clock.Jump{})
	m.must(err)
	m.run(commands.EncodeJSON(commands.CommandPutAgent, commands.PutAgent{ID: "a", Queue: api.DefaultQueueConfig(),
		Config: api.AgentConfig{Queues: []string{"q"}, Capacity: 9, LeaseTTLSeconds: defaultLeaseTTL}}))
	return m
}

func (m *machine) now() int64 { return m.time }

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) run(command []byte) any {
	m.t.Helper()
	m.index++
	b := m.store.NewBatch()
	value, refusal, err := m.apply(b, logentry.Entry{Index: m.index, Time: m.time}, command, nil)
	m.must(errors.Join(refusal, err, b.CommitUnsynced()))
	m.synced(m.committed())
	return value
}

// propose implements proposer, as does inMemory.
func (m *machine) propose(_ context.Context, command []byte) (any, error) { return m.run(command), nil }

func (m *machine) inMemory(apply func(x *tx)) { m.applyInMemory(m.time, apply) }

func (m *machine) submit(n api.NewTask) api.TaskID {
	m.t.Helper()
	id := commands.NewTaskIDs(m.time, 1)[0]
	c := commands.Submit{Queue: "q", Tasks: []commands.Submission{{ID: id, New: n}}}
	m.run(c.Append([]byte{byte(commands.CommandSubmit)}))
	return id
}

func (m *machine) grant(id api.TaskID) api.Task {
	m.t.Helper()
	g := commands.Grant{Agent: "a", Leases: []commands.Granted{{ID: id, LeaseSeconds: 10}}}
	return m.run(g.Append(nil)).([]api.Task)[0]
}

func (m *machine) complete(held api.Task) {
	m.t.Helper()
	m.run(commands.AppendCalls(nil, []commands.Call{{TaskCall: api.TaskCall{Kind: api.CallComplete, ID: held.ID, LeaseID: held.LeaseID}}}))
}

// recorder is a listener that notes what happens to tasks.
type recorder struct {
	noListener
	heard []string
}

func (r *recorder) statusChanged(t *task, _ api.TaskStatus) {
	r.heard = append(r.heard, t.Status.String())
}

func (r *recorder) attemptEnded(_ *task, a *agent, status api.TaskStatus, millis int64) {
	r.heard = append(r.heard, fmt.Sprintf("%s %s it in %d ms", a.id, status, millis))
}

func TestStateReportsChangesToItsListener(t *testing.T) {
	m, r := newMachine(t), &recorder{}
	m.listener = r
	held := m.grant(m.submit(api.NewTask{}))
	m.time += 7
	m.complete(held)
	if want := []string{"queued", "running", "a completed it in 7 ms", "completed"}; !slices.Equal(r.heard, want) {
		t.Errorf("heard %q, want %q", r.heard, want)
	}
}

// TestDispatcherBeginsWithTheState creates two dispatchers, one after the other. Each must find the
// queued tasks, and count the running one against the limit of its fairness key.
func TestDispatcherBeginsWithTheState(t *testing.T) {
	m, config := newMachine(t), api.DefaultQueueConfig()
	config.Fairness.MaxInFlightPerKey = 1
	m.run(commands.EncodeJSON(commands.CommandPutQueue, commands.PutQueue{Name: "q", Patch: api.QueuePatch{Initial: &config, Replace: true}}))
	m.grant(m.submit(api.NewTask{FairnessKey: "busy"}))
	m.submit(api.NewTask{FairnessKey: "busy"})
	want := m.submit(api.NewTask{FairnessKey: "idle"})
	for range 2 {
		d := newDispatcher(m.state, dispatcherOptions{stop: t.Context(), background: new(sync.WaitGroup), now: m.now})
		p, err := d.poll(t.Context(), &api.LeaseRequest{AgentID: "a", MaxTasks: 9})
		if err != nil || len(p.chosen) != 1 || p.chosen[0].task.id != want {
			t.Fatalf("chosen: %+v, %v; want task %s", p, err, want)
		}
		d.close()
		if _, err := d.poll(t.Context(), &api.LeaseRequest{AgentID: "a"}); api.CodeOf(err) != api.CodeNotLeader {
			t.Errorf("a poll after close: %v", err)
		}
	}
}

func TestDriverEndsExpiredLeases(t *testing.T) {
	m := newMachine(t)
	d := &driver{state: m.state, proposer: m, now: m.now}
	held := m.grant(m.submit(api.NewTask{}))
	f := func(at api.Timestamp, wait time.Duration, status api.TaskStatus) {
		t.Helper()
		m.time = int64(at)
		if got := d.step(t.Context()); got != wait || m.tasks[held.ID].Status != status {
			t.Errorf("waits %v, and the task is %s; want %v and %s", got, m.tasks[held.ID].Status, wait, status)
		}
	}
	f(held.LeaseExpiresAt-3, 3*time.Millisecond, api.TaskRunning)
	f(held.LeaseExpiresAt, 0, api.TaskQueued)
}

func TestSweeperDeletesExpiredTasks(t *testing.T) {
	m := newMachine(t)
	s, q := &sweeper{state: m.state, propose: m.propose, now: m.now}, m.queues["q"]
	m.complete(m.grant(m.submit(api.NewTask{})))
	for _, want := range []int{1, 0} {
		m.must(s.sweepTasks(t.Context()))
		if q.endedTasks() != want {
			t.Errorf("%d tasks are kept, want %d", q.endedTasks(), want)
		}
		m.time += int64(q.config.ResultTTLSeconds) * 1000
	}
}
