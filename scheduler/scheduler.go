// Package scheduler keeps queues of tasks and gives the tasks to agents. Its API is not stable:
// programs use the packages vectord and api instead.
//
// It has three main parts:
//
//   - state (state.go) applies the commands of the log. It keeps the tasks, queues, agents and
//     leases. It reads no clock and draws no random numbers, so every replica that applies the same
//     log has the same rows.
//   - dispatcher (dispatcher.go) sorts the queued tasks and finds an agent for each. It is built
//     from the state when this node is elected, and dropped when the leadership ends.
//   - Scheduler validates requests, proposes commands and reads the state. It implements the
//     interfaces of package api, so a server and a Go program make the same calls.
//
// Each operation has a file, such as submit.go or lease.go, with both of its halves: the method
// that proposes the command, and the method of tx that applies it. Whatever depends on the state is
// decided by the second half.
//
// Tasks of a queue whose durability is "memory" are handled by the same code, but without the log
// and without rows.
//
// The state's lock guards everything except shared states and the outbox, whose packages have their
// own locks. Code that needs both takes the state's lock first. It is held while commands are
// applied and while tasks are matched with agents, but never while waiting for the log, for a disk
// sync or for a model, and never while a classifier is trained (train.go).
package scheduler

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/outbox"
	"github.com/vectord/vectord/scheduler/internal/states"
	"github.com/vectord/vectord/storage"
)

// Log orders commands and applies them on every replica. Propose returns once the command is
// applied and durable.
type Log interface {
	Propose(ctx context.Context, command []byte) (logentry.Result, error)
}

// LogQueueBytes is how many bytes of commands a log should be able to queue: three commands that
// each write a shared state of the maximum size.
const LogQueueBytes = 3 * (api.MaxStateBytes + 1<<20)

// Points writes the points and memories that come with the completion of a task to their
// collections.
type Points interface {
	// PrepareWrites checks the points and memories of a completion and returns them in the form in
	// which they are applied.
	PrepareWrites(ctx context.Context, e *api.Effects) (logentry.EffectWrites, error)
	// Deliver sends outbox messages to another log. to is the number of that log. The log
	// accepts the outbox messages only if d.After is the last outbox message that it got from this
	// Scheduler. If Deliver returns an error, the outbox messages may have been accepted
	// nevertheless.
	Deliver(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error)
	// Overlapping returns the other logs whose earlier outbox messages may write the same points as
	// a message for the given log.
	Overlapping(ctx context.Context, to uint32) ([]uint32, error)
}

// WritePoints applies EffectWrites.Own within the commit of the command that carries it: all of the
// writes or none. refusal is the client's error.
type WritePoints = func(writes []byte) (refusal, err error)

// Embedder computes the vectors by which tasks are routed.
type Embedder interface {
	// Embed returns a vector of size components for each text. If size is 0, the model chooses the
	// number. queries is true for the texts of tasks, and false for the texts that describe agents.
	Embed(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error)
	// Truncates reports whether Embed reads only the beginning of a task's text.
	Truncates(text string, size int) bool
	// Fingerprint identifies the model that has made the last vectors of a size.
	Fingerprint(ctx context.Context, size int) (api.ModelFingerprint, error)
}

// Flags has the feature flags that choose tags for tasks. Its methods must return at once.
type Flags interface {
	// TagFlag returns a flag, or nil if there is none.
	TagFlag(name string) TagFlag
	// Attempted is called on the leader when an attempt has ended in a queue that has a TagFlag.
	// The capabilities belong to the agent.
	Attempted(flag string, capabilities []string, a api.TaskAttempt)
}

// Observer learns of changes in the order of the log, on every replica. Its methods must return
// soon, and must not call the Scheduler.
type Observer interface {
	// TaskEnded is called for each durable task that has ended, once its end is durable.
	TaskEnded(queue string, task api.EndedTask)
	// ReservedChanged is called for each reserved state during Open, and then for each change of
	// one. value is nil if the state was removed. The method must not keep value.
	ReservedChanged(key string, version uint64, value []byte)
}

// Options configure Open.
type Options struct {
	Embedder Embedder // nil: tasks and agents cannot have texts
	Points   Points   // nil: completions cannot write points or memories
	Flags    Flags    // nil: there are no flags
	Observer Observer // nil: none
	// Owed reports whether the message about a task's end has yet to reach the queue's webhook. Its
	// answer must follow from the reserved states that the Observer has got. nil: never.
	Owed func(queue string, task api.EndedTask, now api.Timestamp) bool
	// Now returns the time for log entries in milliseconds since the Unix epoch. It may only jump
	// or go back together with a call of Scheduler.Jump or Rewind. nil: time.Now is read once and
	// advanced by the monotonic clock.
	Now    func() int64
	Jump   clock.Jump   // the last jump of the log's time
	Logger *slog.Logger // nil: slog.Default()
	// Manual says that Now stands still, except together with a call of Scheduler.Skip.
	Manual bool
	// MemoryLimit is the process's limit in bytes; 0: none. It bounds the states and the payloads
	// that are kept in memory.
	MemoryLimit int64
	// Admit is called before clients add tasks, and returns an error if there is no memory for them.
	// Children and follow-up tasks are always accepted. nil: memory is never short.
	Admit func() error
	// MemoryShort reports whether Admit would return an error. Each poll calls it, so it must
	// be cheap. nil: memory is never short.
	MemoryShort func() bool
	// Quotas limit the waiting tasks of tenants. nil: there are none.
	Quotas *quota.Tenants
	// Replicated says that other nodes apply the same log. This node then leads only after a call
	// of Lead.
	Replicated bool
	// Version returns the active version of the log, see package logversion. Only an entry of the log
	// may change it, because commands depend on it. Open does not call it. nil: the newest.
	Version func() uint32
	Metrics prometheus.Registerer // nil: none
}

// Scheduler validates requests, proposes them to its log as commands, and reads the state. Any
// goroutine may call its methods, except Apply and Committed, which only the log may call.
type Scheduler struct {
	states.ReservedClient

	o      Options
	now    func() int64
	state  *state
	shared *states.Client
	log    Log // set by Start
	stop   context.Context
	cancel context.CancelFunc
	// firstEpoch is random, and is added to the StepsEpoch of leased tasks. The store may come from
	// a backup, so agents must not trust steps that they have fetched from another Scheduler.
	firstEpoch int

	background sync.WaitGroup // calls that continue even if the client is gone (callAlone), and training
	ticking    chan struct{}  // full while a goroutine proposes ticks for the backlog

	changingLead sync.Mutex     // held during Lead; it is taken before the state's lock
	leader       service.Leader // runs the services of WhileLeading
	// leads is nil if this node does not lead. A leadership that is loaded under the state's lock
	// has an open dispatcher until the lock is released.
	leads atomic.Pointer[leadership]

	storingModel chan struct{}               // full while storeModel runs
	interceptor  atomic.Pointer[Interceptor] // see Intercept
	manualIDs    atomic.Uint32               // see inOrder

	// The state's lock guards these fields.
	waiters    map[api.TaskID][]*waiter // callers that wait for the end of a task
	submitting map[string]int64         // by tenant, the tasks that count against its quota while they are proposed
}

// Open loads the queues, agents, tasks and states of a store.
func Open(store *storage.Store, o Options) (*Scheduler, error) {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Now == nil {
		start := time.Now()
		o.Now = func() int64 { return start.Add(time.Since(start)).UnixMilli() }
	}
	if o.Owed == nil {
		o.Owed = func(string, api.EndedTask, api.Timestamp) bool { return false }
	}
	if o.Version == nil {
		o.Version = func() uint32 { return logversion.Newest }
	}
	s := &Scheduler{o: o, now: o.Now, ticking: make(chan struct{}, 1), firstEpoch: rand.IntN(1 << 52),
		storingModel: make(chan struct{}, 1), waiters: map[api.TaskID][]*waiter{}, submitting: map[string]int64{}}
	s.stop, s.cancel = context.WithCancel(context.Background())
	if err := s.load(store); err != nil {
		s.cancel()
		return nil, fmt.Errorf("load tasks: %w", err)
	}
	s.state.metrics.register(o.Metrics, s.gauges)
	return s, nil
}

func (s *Scheduler) load(store *storage.Store) (err error) {
	o := stateOptions{store: store, metrics: newMetrics(), logger: s.o.Logger, version: s.o.Version, owed: s.o.Owed,
		wholeBytes: wholeBytes(s.o.MemoryLimit), doneBytes: doneBytes(s.o.MemoryLimit)}
	if o.shared, err = states.Open(s.stop, store, s.now, s.o.MemoryLimit); err != nil {
		return err
	}
	s.shared = states.NewClient(o.shared, s.propose, s.writerOf)
	s.ReservedClient = s.shared.ReservedClient()
	o.outbox, err = outbox.Open(store, outbox.Options{Stop: s.stop, Logger: s.o.Logger, Ended: o.metrics.delivered,
		Deliver: func(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error) {
			return s.o.Points.Deliver(ctx, to, d)
		},
		Overlapping: func(ctx context.Context, to uint32) ([]uint32, error) { return s.o.Points.Overlapping(ctx, to) },
		Propose: func(ctx context.Context, command []byte) error {
			_, err := s.propose(ctx, command)
			return err
		}})
	if err != nil {
		return err
	}
	if s.state, err = openState(o, s.now(), s.o.Jump); err != nil {
		return err
	}
	return o.shared.Follow(func(key string, version uint64, value []byte) {
		s.state.followModel(key, value)
		if s.o.Observer != nil {
			s.o.Observer.ReservedChanged(key, version, value)
		}
	})
}

// These types divide the calls of a Scheduler among the interfaces of package api.
type (
	queuesAPI struct{ *Scheduler }
	tasksAPI  struct{ *Scheduler }
	agentsAPI struct{ *Scheduler }
	routerAPI struct{ *Scheduler }
)

// Queues implements backend.Scheduler.
func (s *Scheduler) Queues() backend.Queues { return queuesAPI{s} }

// Tasks implements backend.Scheduler.
func (s *Scheduler) Tasks() backend.Tasks { return tasksAPI{s} }

// Agents implements backend.Scheduler.
func (s *Scheduler) Agents() api.Agents { return agentsAPI{s} }

// Router implements backend.Scheduler.
func (s *Scheduler) Router() api.Router { return routerAPI{s} }

// States implements backend.Scheduler.
func (s *Scheduler) States() backend.States { return s.shared }

// Start begins to serve. log must apply its entries to this Scheduler.
func (s *Scheduler) Start(log Log) {
	s.log = log
	s.Lead(!s.o.Replicated)
}

// Close ends waiting calls and background work. Close the log before the Scheduler, and the store
// after it.
func (s *Scheduler) Close() error {
	s.cancel()
	s.Lead(false)
	s.background.Wait()
	return nil
}

// Now returns the time of the log, which only goes back if it was wrong.
func (s *Scheduler) Now() api.Timestamp { return api.Timestamp(s.now()) }

// Interrupt ends waiting calls, so that a server can shut down.
func (s *Scheduler) Interrupt() { s.cancel() }

// Apply applies a command to the batch. refusal is the client's error. err is a fault of the
// server, after which no further command can be applied.
func (s *Scheduler) Apply(b *storage.Batch, e logentry.Entry, command []byte, write WritePoints) (value any, refusal, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	return s.state.apply(b, e, command, write)
}

// Committed must be called when readers can see the entries that were applied since the last call.
// The caller calls the returned function once these entries are durable.
func (s *Scheduler) Committed() (durable func()) {
	s.state.Lock()
	ended, streamed := s.state.committed(), s.state.streamed
	s.state.streamed = nil
	s.unlockAndWake()
	s.state.outbox.Committed()
	s.state.shared.Committed()
	return func() {
		s.state.Lock()
		defer s.state.Unlock()
		s.state.showStreams(streamed...)
		s.announce(ended)
	}
}

// Grows reports whether a command brings new data, so that a server with a full disk should refuse
// it.
func Grows(command []byte) bool { return commands.Grows(command) }

// ChangesReserved reports whether a command may change a reserved state.
func ChangesReserved(command []byte) bool { return commands.ChangesReserved(command) }

// hasVersion reports whether the log accepts the commands of a version.
func (s *Scheduler) hasVersion(version uint32) bool { return s.o.Version() >= version }

// VersionOf returns the version that a command needs, see package logversion.
func VersionOf(command []byte) byte { return commands.Kind(command[0]).Version() }

// Use implements backend.TaskBroker.
func (s *Scheduler) Use(_ context.Context, fn func(backend.Scheduler) error) error { return fn(s) }
