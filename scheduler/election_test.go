package scheduler

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// slowLog is a log that never commits anything.
type slowLog struct{ asked chan commands.Kind }

func (l *slowLog) Propose(ctx context.Context, command []byte) (logentry.Result, error) {
	l.asked <- commands.Kind(command[0])
	<-ctx.Done()
	return logentry.Result{}, ctx.Err()
}

// bareScheduler returns a Scheduler without a store, which can apply no command.
func bareScheduler(ctx context.Context) *Scheduler {
	s := &Scheduler{state: &state{}, now: func() int64 { return epoch }}
	s.stop, s.cancel = context.WithCancel(ctx)
	return s
}

// TestElectionComesFirst checks that the first command of a new leader extends the older leases.
func TestElectionComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, log := bareScheduler(t.Context()), &slowLog{asked: make(chan commands.Kind, 10)}
		s.log = log
		l := s.beginLeadership()
		submitted := make(chan error)
		go func() {
			_, err := s.Tasks().Submit(s.stop, "q", []api.NewTask{{}})
			submitted <- err
		}()
		synctest.Wait()
		go l.driver.Run(l.stop)
		synctest.Wait()
		if kind := <-log.asked; kind != commands.CommandElected {
			t.Errorf("the first command is of kind %d", kind)
		}
		if len(log.asked) > 0 {
			t.Errorf("a command of kind %d before the first one was taken", <-log.asked)
		}
		s.cancel()
		if err := <-submitted; err == nil {
			t.Error("a task was taken by a server that stops")
		}
		synctest.Wait()
	})
}

// TestTimeoutWhileDown stops the server for longer than an attempt may take. The agent cannot
// report its result meanwhile, so the timeout begins again.
func TestTimeoutWhileDown(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 9, "q")
	attempt := func() api.Task {
		h.accepted("q", api.NewTask{TimeoutSeconds: 60, MaxAttempts: 1})
		return h.lease("a", 1)[0]
	}
	quick, slow := attempt(), attempt()
	h.now += 120_000
	h.reopen()
	h.command([]byte{byte(commands.CommandElected)})
	h.reopen() // the new end of the timeouts is stored
	h.pass(1_000)
	h.complete(quick)
	for range 6 {
		h.call(api.TaskCall{Kind: api.CallHeartbeat, ID: slow.ID, LeaseID: slow.LeaseID})
		h.wantStatus(slow.ID, api.TaskRunning)
		h.pass(10_000)
	}
	if got := h.task(slow.ID); got.Status != api.TaskFailed || got.Error.Code != api.ErrorTimeout {
		t.Errorf("the slow attempt: %s, %+v", got.Status, got.Error)
	}
}

func TestServiceRunsOnlyWhileLeading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bareScheduler(t.Context())
		var starts, stops atomic.Int32
		ctx, cancel := context.WithCancel(t.Context())
		go s.WhileLeading(ctx, func(ctx context.Context) {
			starts.Add(1)
			<-ctx.Done()
			stops.Add(1)
		})
		f := func(change func(), wantStarts, wantStops int32) {
			t.Helper()
			change()
			synctest.Wait()
			if starts.Load() != wantStarts || stops.Load() != wantStops {
				t.Errorf("%d starts and %d stops, want %d and %d", starts.Load(), stops.Load(), wantStarts, wantStops)
			}
		}
		begin := func() { s.beginLeadership() }
		f(func() {}, 0, 0)
		f(begin, 1, 0)
		f(s.endLeadership, 1, 1)
		f(begin, 2, 1)
		f(func() { s.endLeadership(); begin() }, 3, 2)
		f(cancel, 3, 3)
	})
}

// TestFollowerHasNoDispatcher reads and applies commands on a node that has stopped leading.
func TestFollowerHasNoDispatcher(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	id := h.accepted("q", api.NewTask{Tags: []string{"t"}})
	h.s.endLeadership()
	h.now += 5_000
	_, err := h.Propose(background, commands.EncodeJSON(commands.CommandPutQueue,
		commands.PutQueue{Name: "q", Patch: api.QueuePatch{Initial: new(api.DefaultQueueConfig())}}))
	h.must(err)
	h.wantStatus(id, api.TaskQueued)
	if info, err := h.s.Queues().Get(background, "q"); err != nil || info.Agents != 1 || info.OldestMS != 5_000 {
		t.Errorf("the queue: %+v, %v", info, err)
	}
	if _, err := h.s.Router().Route(background, api.RouteRequest{Queue: "q"}); api.CodeOf(err) != api.CodeNotLeader {
		t.Errorf("routed: %v", err)
	}
}

// TestGrantOutlivesItsDispatcher chooses a task, and proposes the grant after the next election.
func TestGrantOutlivesItsDispatcher(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	h.agent("b", 1, "q")
	h.accepted("q", api.NewTask{})
	old := h.dispatcher
	p, err := old.poll(background, &api.LeaseRequest{AgentID: "a"})
	h.must(err)
	h.lead()
	if got := h.lease("b", 1); len(got) != 1 {
		t.Errorf("the new dispatcher has leased %+v", got)
	}
	if got, err := h.s.grantAll(background, old, p, 0); len(got) > 0 || err != nil {
		t.Errorf("the old dispatcher has leased %+v, %v", got, err)
	}
	if q := h.s.state.queues["q"]; q.reserved != 0 || p.agent.reserved != 0 || q.limits.leases[""] != 1 {
		t.Errorf("reserved: %d and %d; leases: %v", q.reserved, p.agent.reserved, q.limits.leases)
	}
}

// TestElectionDuringTraining ends a leadership while a request waits for a classifier.
func TestElectionDuringTraining(t *testing.T) {
	h := newDesk(t, nil)
	defer h.close()
	began, proceed, routed := make(chan struct{}), make(chan struct{}), make(chan error)
	h.embedWith(func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
		if len(texts) > 1 {
			close(began)
			<-proceed
		}
		return embedWords(ctx, texts, size, queries)
	})
	go func() {
		_, err := h.s.Router().Route(background, api.RouteRequest{Queue: "desk", Text: "a bug"})
		routed <- err
	}()
	<-began
	h.s.endLeadership()
	close(proceed)
	if err := <-routed; api.CodeOf(err) != api.CodeNotLeader {
		t.Errorf("the request that waited for the classifier: %v", err)
	}
}
