package tcpserver_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	tcpserver "github.com/vectord/vectord/server/tcp"
	"github.com/vectord/vectord/test/oracle"
)

// fake records what the server passes on, and gives answers that the tests can recognize. Its
// leases return the tasks in the order of their submission.
type fake struct {
	backend.Tasks // nil: the server calls only SubmitEach, Lease and Call

	submit func(queue string, tasks []api.NewTask) ([]api.Submitted, error) // nil: accepts all tasks
	lease  func() ([]api.Task, error)                                       // nil: returns the waiting tasks
	counts bool                                                             // only counts tasks

	submitted atomic.Int64
	last      atomic.Uint64

	mu      sync.Mutex
	tasks   []api.Task // waiting tasks
	batches []int      // number of tasks in each call of SubmitEach
	calls   []api.TaskCall
	ended   []string // agents whose leases were ended
	more    chan struct{}
}

func newFake() *fake { return &fake{more: make(chan struct{}, 1)} }

func (f *fake) SubmitEach(_ context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if f.submit != nil {
		return f.submit(queue, tasks)
	}
	out := make([]api.Submitted, len(tasks))
	if f.counts {
		f.submitted.Add(int64(len(tasks)))
		for i := range out {
			out[i] = api.Submitted{TaskID: f.newID(), Status: api.TaskQueued, Admission: api.AdmissionOK}
		}
		return out, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.batches = append(f.batches, len(tasks))
	for i := range tasks {
		t := api.Task{ID: f.newID(), Queue: queue, Status: api.TaskQueued, NewTask: tasks[i]}
		f.tasks = append(f.tasks, t)
		out[i] = api.Submitted{TaskID: t.ID, Status: api.TaskQueued, Admission: api.AdmissionOK,
			Position: len(f.tasks), Durable: true}
	}
	select {
	case f.more <- struct{}{}:
	default:
	}
	return out, nil
}

func (f *fake) newID() (id api.TaskID) {
	n := f.last.Add(1)
	for i := range 8 {
		id[15-i] = byte(n >> (8 * i))
	}
	return id
}

func (f *fake) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	if r.AgentID == "unknown" {
		return nil, api.Refuse(api.KindNotFound, api.CodeAgentNotFound,
			"agent %q does not exist", r.AgentID)
	}
	if f.lease != nil {
		return f.lease()
	}
	over := time.After(time.Duration(r.WaitMS) * time.Millisecond)
	for {
		f.mu.Lock()
		n := min(len(f.tasks), max(1, r.MaxTasks))
		tasks := append([]api.Task(nil), f.tasks[:n]...)
		f.tasks = f.tasks[n:]
		f.mu.Unlock()
		for i := range tasks {
			tasks[i].Status, tasks[i].Attempt, tasks[i].LeaseID, tasks[i].LeaseExpiresAt = api.TaskRunning, 1, api.LeaseID(f.last.Add(1)), 1_700_000_000_123
		}
		if n > 0 {
			return tasks, nil
		}
		select {
		case <-f.more:
		case <-over:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (f *fake) Call(_ context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := make([]api.CallOutcome, len(calls))
	for i, c := range calls {
		f.calls = append(f.calls, c)
		switch c.Kind {
		case api.CallHeartbeat:
			out[i] = api.CallOutcome{Status: api.TaskRunning,
				LeaseExpiresAt: 1_700_000_000_456, CancelRequested: true}
		case api.CallComplete:
			out[i] = api.CallOutcome{Status: api.TaskCompleted}
			for _, tasks := range c.Effects.Tasks {
				for range tasks {
					out[i].Tasks = append(out[i].Tasks, f.newID())
				}
			}
		default:
			out[i] = api.CallOutcome{Status: api.TaskQueued}
		}
		if c.LeaseID == 0 {
			out[i] = api.CallOutcome{Err: api.Refuse(api.KindConflict, api.CodeLeaseLost,
				"call %d holds no lease", i)}
		}
	}
	return out, nil
}

func (f *fake) Use(_ context.Context, fn func(backend.Scheduler) error) error {
	return fn(onlyTasks{tasks: f})
}

type onlyTasks struct {
	backend.Scheduler // nil: only tokens for single queues need more, which test/system covers

	tasks backend.Tasks
}

func (s onlyTasks) Tasks() backend.Tasks { return s.tasks }

func (f *fake) EndLeases(_ context.Context, agentID, reason string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ended = append(f.ended, agentID+" "+reason)
	return nil
}

// start starts a server with scheduler s for the duration of the test, and returns its address.
func start(t testing.TB, s backend.TaskBroker, o tcpserver.Options) (string, *tcpserver.Server) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return startOn(t, ln, s, o)
}

func startOn(t testing.TB, ln net.Listener, s backend.TaskBroker, o tcpserver.Options) (string, *tcpserver.Server) {
	t.Helper()
	o.Logger = slog.New(slog.NewTextHandler(testWriter{t}, nil))
	server := tcpserver.New(s, engineOf(t), o)
	served := make(chan error, 1)
	go func() { served <- server.Serve(ln) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testutil.Timeout)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String(), server
}

// engineOf returns the engine that all servers of a test share.
func engineOf(t testing.TB) *oracle.Model {
	engines.Lock()
	defer engines.Unlock()
	if engines.of == nil {
		engines.of = map[string]*oracle.Model{}
	}
	m := engines.of[t.Name()]
	if m == nil {
		m = oracle.New()
		engines.of[t.Name()] = m
	}
	return m
}

var engines struct {
	sync.Mutex
	of map[string]*oracle.Model
}

type testWriter struct{ t testing.TB }

func (w testWriter) Write(b []byte) (int, error) {
	w.t.Log(strings.TrimSpace(string(b)))
	return len(b), nil
}

func dial(t testing.TB, address string, o client.TCPOptions) *client.TCP {
	t.Helper()
	c, err := client.DialTCP(t.Context(), address, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}
