// Package worker does the tasks of vectord's queues with Go functions.
//
//	w := worker.New(c, worker.Options{Queues: []string{"mail"}, Concurrency: 8})
//	worker.Register(w, api.Function{Name: "reply"}, func(ctx context.Context, m Mail) (string, error) {
//		return worker.Step(ctx, "draft", func(ctx context.Context) (string, error) { return draft(ctx, m) })
//	})
//	err := w.Run(ctx)
//
// The worker gets its tasks from a server through a *client.Client, or from a *vectord.DB in the
// same process.
//
// # Functions run more than once
//
// What a function returns is the result of its task. After an error, a panic or a crash, the
// function runs again from its beginning, perhaps on another machine. [Step] stores the outcome of
// work that must not be repeated, and retries that work alone.
// [Retry], [Fail] and [ErrNotForMe] choose what an error means.
//
// # Replays
//
// Goroutines get the outcomes of their steps and waits one at a time, and in the same order in each
// run. Go itself decides in which order goroutines start, so do not let that order name a step.
//
// New code may add, remove and reorder steps. If a run might repeat a finished step under another
// name, or would take its outcome for another input, the task is parked before any effect. Its
// error says which field of [StepOptions] or [ChildOptions] lets it go on.
//
// # Waiting
//
// If [Sleep], [Gather], [Call], [Ask], [Receive] or [First] must wait, they return [ErrSuspended]
// as soon as the other goroutines of the function run no step. The function returns that like any
// other error. The task then holds no worker and uses no attempt. When the wait is over, the
// function runs again, and the same call returns its result.
//
// # Contexts
//
// The context of a function carries its task, so pass it to the functions of this package. Any
// number of goroutines may do so at the same time. The context ends when the task times out, is
// cancelled or belongs to another worker, or when the worker's grace period is over. Go cannot stop
// a function that ignores this. The worker abandons such a function after a few seconds: it takes
// the next task, and the function can no longer store anything.
package worker

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

const (
	defaultGrace   = 30 * time.Second
	interruptGrace = 3 * time.Second  // for an interrupted function to end, before it is abandoned
	abandonedMax   = 100              // abandoned functions that still run; one more ends the worker
	farewellTime   = 5 * time.Second  // how long a worker that shuts down tries to reach the server
	pollTime       = 10 * time.Second // how long one request waits for tasks
	versionDigits  = 12               // of a version that is a hash
	newsInterval   = time.Second      // between two requests for cancelled tasks
)

// Options configure a Worker. Only Queues is required.
type Options struct {
	Queues []string // whose tasks the worker does
	// Name is the worker's id on the server. Each running worker needs its own. Keep it across
	// restarts: after a crash, the next process then reports the tasks of its predecessor at once.
	// Empty: a random name, and such tasks wait until the server notices the crash.
	Name string
	// Version names the worker's code. A task with steps stays with workers of its version as long as
	// there is one. Empty: the variable VECTORD_VERSION, or else a hash of the program and the tags.
	Version     string
	Concurrency int           // how many functions run at the same time; 0: 1
	Tags        []string      // capabilities that tasks may ask for
	Texts       []string      // describe the worker, in addition to the texts of its functions
	Grace       time.Duration // how long functions may continue when the worker stops; 0: 30 seconds
	Logger      *slog.Logger  // gets messages for operators; nil: slog.Default
}

// Worker does the tasks of some queues with the functions that [Register] has added.
type Worker struct {
	db        Database
	options   Options
	described []api.Function
	functions map[string]function
	started   atomic.Bool
	known     chan struct{} // see Started
	cache     *stepCache

	orderPatience  time.Duration
	parkPatience   time.Duration
	interruptGrace time.Duration
	abandonedMax   int64
	abandoned      atomic.Int64 // functions that were abandoned and still run

	// Run sets these before it takes a task.
	stop                         context.CancelCauseFunc // ends Run with an error
	writes, renewals, completion *batcher

	mu    sync.Mutex // guards tasks
	tasks map[leaseKey]*task
}

// leaseKey identifies a lease across all queues.
type leaseKey struct {
	task  api.TaskID
	lease api.LeaseID
}

// function is a registered function that takes and returns JSON.
type function func(ctx context.Context, payload json.RawMessage) (json.RawMessage, error)

// New returns a worker without functions. [Worker.Run] checks the options.
func New(db Database, o Options) *Worker {
	if o.Name == "" {
		host, _ := os.Hostname() // the random part suffices
		o.Name = fmt.Sprintf("%.64s-%.10s", cmp.Or(host, "worker"), rand.Text())
	}
	if o.Version = cmp.Or(o.Version, os.Getenv("VECTORD_VERSION")); o.Version == "" {
		o.Version = digest(fmt.Sprint(programHash(), o.Tags))[:versionDigits]
	}
	o.Concurrency, o.Grace = cmp.Or(o.Concurrency, 1), cmp.Or(o.Grace, defaultGrace)
	o.Logger = cmp.Or(o.Logger, slog.Default()).With("worker", o.Name)
	return &Worker{db: db, options: o, functions: map[string]function{}, tasks: map[leaseKey]*task{},
		known: make(chan struct{}), cache: newStepCache(), orderPatience: orderPatience, parkPatience: parkPatience,
		interruptGrace: interruptGrace, abandonedMax: abandonedMax}
}

// programHash returns a hash of the running program's file. If that cannot be read, all such
// programs have the same version.
var programHash = sync.OnceValue(func() uint64 {
	hash := xxh3.New()
	if path, err := os.Executable(); err == nil {
		if file, err := os.Open(path); err == nil {
			defer file.Close()
			_, _ = io.Copy(hash, file)
		}
	}
	return hash.Sum64()
})

// Register lets fn do the tasks whose type is f.Name. It also gets tasks without a type whose text
// fits f.Description or f.Examples best. The payload is decoded into In with encoding/json; if it
// does not fit, the task fails for good, or is parked if it has steps.
//
// Register panics if the name is taken, or if the worker has started.
func Register[In, Out any](w *Worker, f api.Function, fn func(context.Context, In) (Out, error)) {
	if w.started.Load() {
		panic(fmt.Sprintf("worker: function %q is registered after Run", f.Name))
	}
	if w.functions[f.Name] != nil {
		panic(fmt.Sprintf("worker: function %q is registered twice", f.Name))
	}
	w.described = append(w.described, f)
	w.functions[f.Name] = func(ctx context.Context, payload json.RawMessage) (json.RawMessage, error) {
		in, err := decode[In](payload)
		if s, _ := scopeOf(ctx); err != nil && s.info.Steps > 0 { // it has fitted the code that stored these
			s.mu.Lock()
			defer s.mu.Unlock()
			return nil, s.park("", "the payload does not fit: %v", err)
		} else if err != nil {
			return nil, failf(codeInvalidPayload, "the payload does not fit: %w", err)
		}
		out, err := fn(ctx, in)
		if err != nil {
			return nil, err
		}
		return encodeResult(out)
	}
}

// Run does tasks until ctx ends; signal.NotifyContext makes a context that SIGTERM ends. The worker
// then takes no new tasks, lets functions finish for Options.Grace, interrupts the others and gives
// their tasks back. After that, Run returns nil.
//
// Run outlasts outages of the server. It returns an error if the server refuses the worker or the
// database is closed, and [ErrTooManyAbandoned]. A worker runs only once.
func (w *Worker) Run(ctx context.Context) error {
	if err := w.check(); err != nil {
		return fmt.Errorf("worker %q: %w", w.options.Name, err)
	}
	// Requests and functions outlive ctx while the worker shuts down.
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	var helpers, running sync.WaitGroup
	defer helpers.Wait()
	defer end()
	failure, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	w.stop = stop
	w.writes, w.renewals, w.completion = newBatcher(w.db.Tasks()), newBatcher(w.db.Tasks()), newBatcher(w.db.Tasks())
	for _, b := range []*batcher{w.writes, w.renewals, w.completion} {
		helpers.Go(func() { b.run(life) })
	}
	helpers.Go(func() { w.watchCancellations(life) })

	taking, stopTaking := context.WithCancel(ctx)
	defer stopTaking()
	context.AfterFunc(failure, stopTaking)
	if err := w.register(taking, true); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("register worker %q: %w", w.options.Name, err)
	}
	close(w.known)
	w.log(slog.LevelInfo, "the worker has started", "queues", w.options.Queues,
		"functions", slices.Sorted(maps.Keys(w.functions)), "version", w.options.Version)
	err := w.takeTasks(taking, life, &running)
	if taking.Err() == nil {
		stop(err)
	}
	w.shutDown(life, end, &running, context.Cause(failure))
	if err := context.Cause(failure); err != nil {
		return fmt.Errorf("worker %q: %w", w.options.Name, err)
	}
	return nil
}

// Started returns a channel that is closed once [Worker.Run] has registered the worker.
func (w *Worker) Started() <-chan struct{} { return w.known }

func (w *Worker) check() error {
	switch {
	case w.started.Swap(true):
		return errors.New("Run was called before")
	case len(w.functions) == 0:
		return errors.New("has no function: add one with worker.Register")
	case w.options.Grace < 0:
		return fmt.Errorf("Grace: %v is negative", w.options.Grace)
	}
	config := w.config()
	return cmp.Or(api.CheckName("Name", w.options.Name), config.Check())
}

func (w *Worker) config() api.AgentConfig {
	o := &w.options
	return api.AgentConfig{Queues: o.Queues, Functions: w.described, Texts: o.Texts, Capabilities: o.Tags,
		Capacity: o.Concurrency, Version: o.Version}
}

// register tells the server about the worker, and ends the leases that the worker does not know.
func (w *Worker) register(ctx context.Context, first bool) error {
	return w.retry(ctx, func(ctx context.Context) error {
		if err := w.db.Agents().Register(ctx, w.options.Name, w.config()); err != nil {
			return err
		}
		return w.returnStrays(ctx, first)
	})
}

// returnStrays ends the leases that the server lists under this worker's name, but that the worker
// does not know. At the start, they are from a process that has crashed. One of these tasks may
// have caused the crash, so their attempts count. Later they are from responses that were lost.
func (w *Worker) returnStrays(ctx context.Context, crashed bool) error {
	for selection := api.HeldBy(w.options.Name); ; {
		held, next, err := w.db.Tasks().Scroll(ctx, selection)
		if err != nil {
			return err
		}
		for _, t := range held {
			call := api.TaskCall{Kind: api.CallRelease, ID: t.ID, LeaseID: t.LeaseID}
			if crashed {
				call.Kind = api.CallFail
				call.Error = api.TaskError{Code: api.ErrorWorkerCrashed, Message: "the worker crashed while it had the task"}
			}
			w.mu.Lock()
			known := w.tasks[leaseKey{t.ID, t.LeaseID}] != nil
			w.mu.Unlock()
			if known {
				continue
			}
			if _, err := w.db.Tasks().CallOne(ctx, call); err != nil && !leaseLost(err) {
				return err
			}
		}
		if next == nil {
			return nil
		}
		selection.After = *next
	}
}

// takeTasks leases tasks and starts their functions, until ctx ends or the server refuses.
func (w *Worker) takeTasks(ctx, life context.Context, running *sync.WaitGroup) error {
	freed := make(chan struct{}, 1)
	for failures := 0; ctx.Err() == nil; {
		free := w.options.Concurrency - len(w.held())
		if free <= 0 {
			select {
			case <-freed:
			case <-ctx.Done():
			}
			continue
		}
		leased, err := w.lease(ctx, free)
		if err != nil {
			if !temporary(err) && api.CodeOf(err) != api.CodeAgentNotFound {
				return fmt.Errorf("lease tasks: %w", err)
			}
			failures++
			if err := service.Sleep(ctx, backoff.After(failures)); err != nil {
				return err
			}
			if err := w.register(ctx, false); err != nil {
				return err
			}
			continue
		}
		failures = 0
		for _, info := range leased {
			t, key := newTask(life, w, info), leaseKey{info.ID, info.LeaseID}
			w.mu.Lock()
			w.tasks[key] = t
			w.mu.Unlock()
			running.Go(func() {
				t.do()
				w.mu.Lock()
				delete(w.tasks, key)
				w.mu.Unlock()
				select {
				case freed <- struct{}{}:
				default:
				}
			})
		}
	}
	return nil
}

// lease waits for up to n tasks. It keeps a client from repeating the request, because the lost
// response may have had tasks, and the worker must return them before their leases expire.
func (w *Worker) lease(ctx context.Context, n int) ([]api.Task, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTime+requestTimeout)
	defer cancel()
	ctx = reqctx.OnRetry(ctx, func(error) { cancel() })

	return w.db.Tasks().Lease(ctx, api.LeaseRequest{AgentID: w.options.Name,
		MaxTasks: min(n, api.MaxTaskBatch), WaitMS: pollTime.Milliseconds()})
}

// held returns the tasks that occupy the worker's places.
func (w *Worker) held() []*task {
	w.mu.Lock()
	defer w.mu.Unlock()
	tasks := make([]*task, 0, len(w.tasks))
	for _, t := range w.tasks {
		tasks = append(tasks, t)
	}
	return tasks
}

// watchCancellations interrupts the functions of cancelled tasks. Its requests also show the server
// that a worker without free places is alive.
func (w *Worker) watchCancellations(ctx context.Context) {
	for service.Sleep(ctx, newsInterval) == nil {
		tasks := w.held()
		if len(tasks) == 0 {
			continue
		}
		request, cancel := context.WithTimeout(ctx, requestTimeout)
		news, err := w.db.Agents().Heartbeat(request, w.options.Name, api.AgentHeartbeat{})
		cancel()
		if closed(err) { // other errors pass, or the leases run into them too
			w.stop(err)
		}
		for _, t := range tasks {
			if slices.Contains(news.CancelRequested, t.info.ID) {
				t.interrupt(ErrCancelled)
			}
		}
	}
}

// shutDown ends the running tasks and removes the worker from the server. end cancels life, and
// with it all requests. failure is the error that has stopped the worker, if any.
func (w *Worker) shutDown(life context.Context, end func(), running *sync.WaitGroup, failure error) {
	grace := w.options.Grace
	if closed(failure) {
		grace = 0 // no result can be stored
	}
	interrupt := time.AfterFunc(grace, func() {
		for _, t := range w.held() {
			t.interrupt(errShutdown)
		}
		if service.Sleep(life, w.interruptGrace+farewellTime) == nil {
			end()
		}
	})
	running.Wait()
	interrupt.Stop()

	ctx, cancel := context.WithTimeout(life, farewellTime)
	defer cancel()
	err := w.returnStrays(ctx, false) // the last poll may have got tasks just before it was cancelled
	if err == nil {
		err = w.db.Agents().Remove(ctx, w.options.Name)
	}
	if err != nil && !closed(err) {
		w.log(slog.LevelWarn, "the server keeps the worker until it notices its end", "error", err)
	}
}

// log writes a message for operators.
func (w *Worker) log(level slog.Level, message string, args ...any) {
	defer func() { _ = recover() }() // a broken handler must not stop the worker
	w.options.Logger.Log(context.Background(), level, message, args...)
}
