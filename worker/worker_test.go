// The scenarios in test/workers cover what all libraries do with a server. These tests cover what
// is particular to Go, and what needs a database in the process or a backend that fails.

package worker_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/worker"
)

// fixture is a database with the queue "q", and a worker for it.
type fixture struct {
	*testing.T
	db *vectord.DB
	w  *worker.Worker
	// intercept replaces the calls of the worker, if it is set before the start.
	intercept func(calls []api.TaskCall, send func() ([]api.CallOutcome, error)) ([]api.CallOutcome, error)
	stop      func()
	ended     chan error // gets the result of Run
}

// intercepted is a database whose calls about tasks go through fixture.intercept.
type intercepted struct {
	api.Database
	f *fixture
}

func (i intercepted) Tasks() api.Tasks { return interceptor{i.Database.Tasks(), i.f} }

type interceptor struct {
	api.Tasks
	f *fixture
}

func (i interceptor) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	send := func() ([]api.CallOutcome, error) { return i.Tasks.Call(ctx, calls) }
	if i.f.intercept == nil {
		return send()
	}
	return i.f.intercept(calls, send)
}

func (i interceptor) CallOne(ctx context.Context, call api.TaskCall) (api.CallOutcome, error) {
	outcomes, err := i.Call(ctx, []api.TaskCall{call})
	if err != nil {
		return api.CallOutcome{}, err
	}
	return outcomes[0], outcomes[0].Err
}

// brokenHandler shows that no test depends on a working logger.
type brokenHandler struct{ slog.Handler }

func (brokenHandler) Enabled(context.Context, slog.Level) bool { panic("broken logger") }
func (h brokenHandler) WithAttrs([]slog.Attr) slog.Handler     { return h }

func newFixture(t *testing.T, o worker.Options) *fixture {
	t.Parallel()
	db, err := vectord.Open(t.TempDir(), nil)
	testutil.Must(t, err)
	t.Cleanup(func() { db.Close() })
	testutil.Must(t, db.Queues().Put(t.Context(), "q", api.QueueConfig{MaxAttempts: 1}))
	f := &fixture{T: t, db: db, ended: make(chan error, 1)}
	o.Queues, o.Name, o.Logger = []string{"q"}, "w", slog.New(brokenHandler{})
	f.w = worker.New(intercepted{db, f}, o)
	return f
}

// start runs the worker with a function called "f".
func (f *fixture) start(fn func(ctx context.Context, n int) (any, error)) {
	worker.Register(f.w, api.Function{Name: "f"}, fn)
	ctx, stop := context.WithCancel(f.Context())
	f.stop = stop
	var running sync.WaitGroup
	running.Go(func() { f.ended <- f.w.Run(ctx) })
	f.Cleanup(running.Wait)
}

func (f *fixture) submit(task api.NewTask) api.TaskID {
	submitted, err := f.db.Tasks().Submit(f.Context(), "q", []api.NewTask{task})
	testutil.Must(f.T, err)
	testutil.Must(f.T, submitted[0].Err)
	return submitted[0].TaskID
}

func number(n int) api.NewTask { return api.NewTask{Payload: fmt.Append(nil, n)} }

// expect waits for a task. want is its result, or the code of its error.
func (f *fixture) expect(id api.TaskID, want string) api.Task {
	f.Helper()
	ctx, cancel := context.WithTimeout(f.Context(), testutil.Timeout)
	defer cancel()
	task, err := f.db.Tasks().Result(ctx, id, time.Hour)
	testutil.Must(f.T, err)
	got := string(task.Result)
	if task.Status == api.TaskFailed {
		got = task.Error.Code
	}
	if got != want {
		f.Fatalf("the task is %s with %q and the error %+v, want %q", task.Status, got, task.Error, want)
	}
	return task
}

func (f *fixture) chunks(id api.TaskID) (chunks []string) {
	testutil.Must(f.T, f.db.Tasks().Stream(f.Context(), id, 0, func(e api.StreamEvent) error {
		if e.Type == api.StreamChunk {
			chunks = append(chunks, string(e.Chunk))
		}
		return nil
	}))
	return chunks
}

func constant[T any](value T) func(context.Context) (T, error) {
	return func(context.Context) (T, error) { return value, nil }
}

func TestConcurrentStepsRunOnce(t *testing.T) {
	const tasks, steps = 8, 20
	f := newFixture(t, worker.Options{Concurrency: tasks})
	worker.Register(f.w, api.Function{Name: "double"}, func(_ context.Context, n int) (int, error) { return 2 * n, nil })
	var calls atomic.Int64
	f.start(func(ctx context.Context, _ int) (any, error) {
		var sum atomic.Int64
		group, ctx := errgroup.WithContext(ctx)
		for i := range int64(steps) {
			group.Go(func() error {
				n, err := worker.Step(ctx, fmt.Sprint("step ", i), func(ctx context.Context) (int64, error) {
					calls.Add(1)
					return i, cmp.Or(worker.Stream(ctx, i), worker.Progress(ctx, i), ctx.Err())
				})
				if err != nil {
					return err
				}
				child, err := worker.Call[int64](ctx, fmt.Sprint("child ", i), "double", n, nil)
				sum.Add(child)
				return err
			})
		}
		err := group.Wait()
		return sum.Load(), err
	})
	var ids []api.TaskID
	for range tasks {
		ids = append(ids, f.submit(api.NewTask{Type: "f"}))
	}
	for _, id := range ids {
		f.expect(id, fmt.Sprint(steps*(steps-1)))
		if chunks := f.chunks(id); len(chunks) != steps {
			t.Errorf("the stream has the chunks %v", chunks)
		}
	}
	if calls.Load() != tasks*steps {
		t.Errorf("%d calls, want %d", calls.Load(), tasks*steps)
	}
}

func TestContextOfStep(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, n int) (any, error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		ctx, stop := context.WithTimeout(ctx, []time.Duration{time.Hour, 500 * time.Millisecond}[n])
		defer stop()
		return worker.Step(ctx, "wait", func(ctx context.Context) (string, error) {
			cancel([]error{nil, errors.New("a sibling has failed")}[n])
			<-ctx.Done()
			return ctx.Err().Error(), nil
		})
	})
	f.expect(f.submit(number(0)), `"context canceled"`)
	f.expect(f.submit(number(1)), `"context deadline exceeded"`)
}

// TestDeadlineOfCallerIsStored: the deadline comes before the first try or during a backoff, and a
// fallback follows. The replay has all the time that it wants.
func TestDeadlineOfCallerIsStored(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, n int) (any, error) {
		first := worker.Task(ctx).Attempt == 1
		timeout := time.Hour
		if first {
			timeout = time.Duration(n) * time.Millisecond
		}
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		paid, err := worker.Step(limited, "card", func(context.Context) (string, error) {
			if first {
				return "", io.EOF
			}
			return "card", nil
		}, worker.StepOptions{Retries: 9, Backoff: 2 * time.Second})
		if err != nil {
			paid, err = worker.Step(ctx, "transfer", constant("transfer"))
		}
		return paid, cmp.Or(err, worker.Sleep(limited, "replay", 1))
	})
	f.expect(f.submit(number(0)), `"transfer"`)
	f.expect(f.submit(number(100)), `"transfer"`)
}

func TestValuesOfOtherTypes(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, _ int) (any, error) {
		one, err := worker.Receive[string](ctx, "one", "", 0)
		if err != nil {
			return nil, err
		}
		_, two, err := worker.First[string](ctx, "two", worker.Wait{Key: "m", Topic: api.DefaultTopic}, worker.Wait{Key: "s", Sleep: time.Hour})
		return one + two, cmp.Or(err, worker.Sleep(ctx, "replay", 1))
	})
	id := f.submit(api.NewTask{})
	for _, message := range []string{`1`, `2`, `"a"`, `3`, `"b"`} {
		_, err := f.db.Tasks().Send(t.Context(), id, api.TaskMessage{Message: []byte(message)})
		testutil.Must(t, err)
	}
	f.expect(id, `"ab"`)
	if logs, err := f.db.Tasks().Logs(t.Context(), id); err != nil || len(logs.Lines) != 3 {
		t.Errorf("the log is %+v, %v", logs, err)
	}
}

func TestRenamedFieldParks(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, _ int) (any, error) {
		if worker.Task(ctx).Attempt > 1 {
			return worker.Step(ctx, "price", constant(struct{ Amount int }{950}))
		}
		_, err := worker.Step(ctx, "price", constant(struct{ Cents int }{950}))
		return nil, cmp.Or(err, worker.Sleep(ctx, "deployment", 1))
	})
	id := f.submit(api.NewTask{})
	testutil.Eventually(t, "the task is parked", func() bool {
		task, err := f.db.Tasks().Get(t.Context(), id)
		return err == nil && task.Parked
	})
}

func TestErrorOfChildStaysInItsQueue(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, n int) (any, error) {
		child := api.NewTask{Deadline: 1, OtherQueue: []string{"", "other"}[n]} // it fails without an agent
		_, err := worker.Call[int](ctx, "child", "nobody", 0, &child)
		return strings.Contains(fmt.Sprint(err), api.ErrorDeadline), nil
	})
	f.expect(f.submit(number(0)), "true")
	f.expect(f.submit(number(1)), "false")
}

func TestNothingStartsAfterSuspension(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, _ int) (any, error) {
		if err := worker.Sleep(ctx, "nap", time.Millisecond); err == nil {
			return worker.Task(ctx).Steps, nil
		}
		worker.Spawn(ctx, "fallback", "other", nil, nil)
		return worker.Step(ctx, "too early", constant("paid"))
	})
	f.expect(f.submit(api.NewTask{}), "1")
}

func TestStepReturnsWhatIsStored(t *testing.T) {
	type plan struct {
		Public  string
		Skipped string `json:"-"`
	}
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, _ int) (any, error) {
		broken := func(context.Context) (plan, error) { return plan{}, fmt.Errorf("read: %w", io.EOF) }
		if _, err := worker.Step(ctx, "broken", broken, worker.StepOptions{Retries: worker.NoRetries}); !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("the step has returned %q", err)
		}
		if err := worker.Sleep(ctx, "replay", 1); err != nil {
			return nil, err
		}
		p, err := worker.Step(ctx, "plan", constant(plan{"<a>", "b"}))
		return p.Public + p.Skipped, err
	})
	f.expect(f.submit(api.NewTask{}), `"<a>"`)
}

func TestMistakesOfFunctions(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, n int) (any, error) {
		switch n {
		case 1:
			runtime.Goexit()
		case 2:
			return json.RawMessage(`{"a": 1, "a": 2}`), nil
		case 3:
			return worker.Step(ctx, "", constant(1))
		case 4:
			return worker.Step(ctx, "a", func(ctx context.Context) (any, error) { return nil, worker.Submit(ctx, "f", 0, nil) })
		case 5:
			return f.db.Tasks().Result(ctx, worker.Task(ctx).ID, time.Hour)
		case 6:
			return f.db.Tasks().Run(ctx, worker.Task(ctx).ID, time.Hour)
		case 7: // the server refuses the heartbeat, and that holds although the function ignores it
			worker.Spawn(ctx, "child", "f", 0, &api.NewTask{IdempotencyKey: "key"})
		case 8:
			return worker.Step(context.Background(), "a", constant(1))
		case 9:
			return nil, worker.Stream(ctx, strings.Repeat("x", api.MaxChunkBytes))
		}
		return "fine", nil
	})
	for n, want := range []string{`"fine"`, "error", "invalid_result", "invalid_step", "nested_step", "blocking_wait",
		"blocking_wait", "refused", "error", "error"} {
		f.expect(f.submit(number(n)), want)
	}
	f.expect(f.submit(api.NewTask{Payload: []byte(`"no number"`)}), "invalid_payload")
}

func TestEffectsComeWithTheCompletion(t *testing.T) {
	f := newFixture(t, worker.Options{})
	testutil.Must(t, f.db.Collections().Create(t.Context(), "notes", api.DefaultCollectionConfig(256, api.Cosine)))
	f.start(func(ctx context.Context, n int) (any, error) {
		check(worker.Submit(ctx, "next", n, &api.NewTask{OtherQueue: "later"}))
		check(worker.Remember(ctx, "notes", nil, api.Memory{Text: fmt.Sprint("fact ", n)}))
		return n, []error{nil, errors.New("failed")}[n]
	})
	f.expect(f.submit(number(1)), "error")
	f.expect(f.submit(number(0)), "0")
	tasks, err := f.db.Tasks().Count(t.Context(), api.TaskScroll{Queue: "later", Type: "next"})
	testutil.Must(t, err)
	memories, err := f.db.Points().Count(t.Context(), "notes", api.CountRequest{})
	testutil.Must(t, err)
	if tasks != 1 || memories != 1 {
		t.Errorf("%d follow-up tasks and %d memories, want one of each", tasks, memories)
	}
}

func TestLostResponsesRepeatNothing(t *testing.T) {
	f := newFixture(t, worker.Options{})
	var requests atomic.Int64
	f.intercept = func(_ []api.TaskCall, send func() ([]api.CallOutcome, error)) ([]api.CallOutcome, error) {
		outcomes, err := send()
		if requests.Add(1)%2 == 1 {
			return nil, errors.New("the connection broke")
		}
		return outcomes, err
	}
	var want []string
	f.start(func(ctx context.Context, _ int) (any, error) {
		return worker.Step(ctx, "count", func(ctx context.Context) (string, error) {
			for i := range 8 * api.MaxTaskBatch { // more than the backlog holds
				check(worker.Stream(ctx, i))
				want = append(want, fmt.Sprint(i))
			}
			return "done", nil
		})
	})
	id := f.submit(api.NewTask{})
	f.expect(id, `"done"`)
	if got := f.chunks(id); !slices.Equal(got, want) {
		t.Errorf("the stream has %d chunks, want %d in order", len(got), len(want))
	}
}

func TestInvalidCallSparesItsBatch(t *testing.T) {
	const tasks = 16
	f := newFixture(t, worker.Options{Concurrency: tasks})
	var shared atomic.Bool
	f.intercept = func(calls []api.TaskCall, send func() ([]api.CallOutcome, error)) ([]api.CallOutcome, error) {
		if len(calls) > 1 {
			shared.Store(true)
			return nil, api.Errorf(api.KindInvalid, "one call is invalid")
		}
		return send()
	}
	f.start(func(ctx context.Context, _ int) (_ any, err error) {
		for i := 0; err == nil && !shared.Load(); i++ {
			_, err = worker.Step(ctx, fmt.Sprint(i), constant(i))
		}
		return "done", err
	})
	var ids []api.TaskID
	for range tasks {
		ids = append(ids, f.submit(api.NewTask{}))
	}
	for _, id := range ids {
		f.expect(id, `"done"`)
	}
}

func TestLogger(t *testing.T) {
	f := newFixture(t, worker.Options{})
	flooded := make(chan struct{})
	f.intercept = func(_ []api.TaskCall, send func() ([]api.CallOutcome, error)) ([]api.CallOutcome, error) {
		<-flooded
		return send()
	}
	f.start(func(ctx context.Context, lines int) (any, error) {
		worker.Logger(ctx).With("user", "ada").WithGroup("page").Warn("is slow", "url", "a b")
		for range lines {
			worker.Logger(ctx).Debug("x")
		}
		if lines > 0 {
			close(flooded)
		}
		return true, nil
	})
	last := func(lines int) api.LogLine {
		logs, err := f.db.Tasks().Logs(t.Context(), f.expect(f.submit(number(lines)), "true").ID)
		testutil.Must(t, err)
		return logs.Lines[len(logs.Lines)-1]
	}
	if line := last(10 * api.MaxTaskBatch); !strings.Contains(line.Log, "lines were dropped") {
		t.Errorf("after a flood, the last line is %+v", line)
	}
	if line := last(0); line.Log != `is slow user=ada page.url="a b"` || line.Level != "warning" {
		t.Errorf("got %+v", line)
	}
}

func TestLeaseIsRenewed(t *testing.T) {
	f := newFixture(t, worker.Options{})
	testutil.Must(t, f.db.Queues().Put(t.Context(), "q", api.QueueConfig{LeaseSeconds: 3}))
	f.start(func(ctx context.Context, _ int) (any, error) {
		for leased := worker.Task(ctx); ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			if now, err := f.db.Tasks().Get(ctx, leased.ID); err != nil || now.LeaseExpiresAt > leased.LeaseExpiresAt {
				return now.LeaseID == leased.LeaseID, err
			}
		}
		return nil, ctx.Err()
	})
	f.expect(f.submit(api.NewTask{}), "true")
}

func TestShutdownGivesTasksBack(t *testing.T) {
	f := newFixture(t, worker.Options{Concurrency: 2, Grace: time.Millisecond})
	f.w.Impatient(2)
	started, release, late := make(chan int), make(chan int), make(chan error)
	f.start(func(ctx context.Context, stubborn int) (any, error) {
		started <- 0
		<-ctx.Done()
		if stubborn == 0 {
			return nil, ctx.Err()
		}
		<-release
		late <- worker.Stream(context.WithoutCancel(ctx), "late")
		return nil, nil
	})
	ids := []api.TaskID{f.submit(number(0)), f.submit(number(1))}
	testutil.Receive(t, "a start", started)
	testutil.Receive(t, "a start", started)
	f.stop()
	testutil.Must(t, testutil.Receive(t, "the end", f.ended))
	close(release)
	if testutil.Receive(t, "the abandoned function", late) == nil {
		t.Error("an abandoned function can still stream")
	}
	for _, id := range ids {
		if task, err := f.db.Tasks().Get(t.Context(), id); err != nil || task.Status != api.TaskQueued {
			t.Errorf("the task is %s: %+v, %v", task.Status, task.Attempts, err)
		}
	}
	if agents, err := f.db.Agents().List(t.Context()); err != nil || len(agents) > 0 {
		t.Errorf("the server still has %+v", agents)
	}
}

func TestTooManyAbandoned(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.w.Impatient(1)
	f.start(func(context.Context, int) (any, error) {
		<-t.Context().Done()
		return nil, nil
	})
	for range 2 {
		f.expect(f.submit(api.NewTask{TimeoutSeconds: 1}), api.ErrorTimeout)
	}
	if err := testutil.Receive(t, "the end", f.ended); !errors.Is(err, worker.ErrTooManyAbandoned) {
		t.Errorf("Run returns %v", err)
	}
}

func TestRemovedWorkerRegistersAgain(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, n int) (any, error) {
		if n == 0 {
			check(f.db.Agents().Remove(ctx, "w"))
		}
		return worker.Step(ctx, "a", constant(n))
	})
	f.expect(f.submit(number(0)), api.ErrorAgentDied)
	f.expect(f.submit(number(1)), "1")
}

func TestClosedDatabaseEndsTheWorker(t *testing.T) {
	for name, places := range map[string]int{"busy": 1, "polling": 2} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, worker.Options{Concurrency: places, Grace: time.Hour})
			f.start(func(ctx context.Context, _ int) (any, error) {
				f.db.Close()
				<-ctx.Done()
				return nil, nil
			})
			f.db.Tasks().Submit(t.Context(), "q", []api.NewTask{{}}) // Close may interrupt it
			if err := testutil.Receive(t, "the end", f.ended); !errors.Is(err, vectord.ErrClosed) {
				t.Errorf("Run returns %v", err)
			}
		})
	}
}

func TestInvalidOptions(t *testing.T) {
	f := func(o worker.Options, function, want string) {
		t.Helper()
		w := worker.New(nil, o)
		worker.Register(w, api.Function{Name: function}, func(context.Context, any) (any, error) { return nil, nil })
		if err := w.Run(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q in it", err, want)
		}
	}
	q := []string{"q"}
	f(worker.Options{}, "f", "queues")
	f(worker.Options{Queues: q}, "", "name: is empty")
	f(worker.Options{Queues: q, Name: "a/b"}, "f", "slash")
	f(worker.Options{Queues: q, Concurrency: -1}, "f", "-1")
	f(worker.Options{Queues: q, Grace: -1}, "f", "Grace")
}
