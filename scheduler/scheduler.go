// Package scheduler keeps queues of tasks and gives the tasks to agents.
//
// It consists of a state machine and a dispatcher.
//
// The state machine (apply.go) applies the commands of the log. It keeps the tasks, queues, agents,
// leases and shared states. It reads no clock and draws no random numbers, so every replica that
// applies the same log has the same rows.
//
// The dispatcher (dispatch.go, route.go) runs on the node that leads. It sorts the queued tasks,
// finds an agent for each, and proposes a command that leases the task to the agent. Its own data
// is only in memory, and is rebuilt from the rows after a restart.
//
// Tasks of a queue whose durability is "memory" are handled by the same code, but without the log
// and without rows.
//
// Scheduler.mu guards everything except shared states and intents, whose packages have their own
// locks. Code that needs both locks takes mu first. mu is held while commands are applied and while
// tasks are matched with agents, but never while waiting for the log, for a disk sync or for a
// model.
package scheduler

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/scheduler/events"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/limits"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/scheduler/median"
	"github.com/vectord/vectord/scheduler/metrics"
	"github.com/vectord/vectord/scheduler/outbox"
	"github.com/vectord/vectord/scheduler/ready"
	"github.com/vectord/vectord/scheduler/sorted"
	"github.com/vectord/vectord/scheduler/states"
	"github.com/vectord/vectord/storage"
)

// Log orders commands and applies them on every replica. Propose returns once the command is
// applied and durable.
type Log interface {
	Propose(ctx context.Context, command []byte) (vectord.Result, error)
}

// LogQueueBytes is how many bytes of commands a log should be able to queue: three commands that
// each write a shared state of the maximum size.
const LogQueueBytes = 3 * (vectord.MaxStateBytes + 1<<20)

// Points writes the points and memories that come with the completion of a task to their
// collections.
type Points interface {
	// PrepareWrites checks the points and memories of a completion and returns them in the form in
	// which they are applied.
	PrepareWrites(ctx context.Context, e *vectord.Effects) (crosslog.EffectWrites, error)
	// Deliver sends intents to another log. The parameter to is the number of that log. The log
	// accepts the intents only if d.After is the last intent that it got from this Scheduler. If
	// Deliver returns an error, the intents may have been accepted nevertheless.
	Deliver(ctx context.Context, to uint32, d crosslog.Delivery) (crosslog.Delivered, error)
}

// WritePoints applies EffectWrites.Own within the commit of the command that carries it: all of the
// writes or none. The result refusal is the client's error.
type WritePoints = func(writes []byte) (refusal, err error)

// Options configure Open.
type Options struct {
	// Truncates reports whether Embed reads only the beginning of a task's text. nil: it never
	// does.
	Truncates func(text string, size int) bool
	// Embed computes the vectors of texts. Each vector has size components. If size is 0, the model
	// chooses the number. The parameter queries is true for the texts of tasks, and false for the
	// texts that describe agents. nil: there is no model.
	Embed  func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error)
	Points Points // nil: completions cannot write points or memories
	// Test compiles a filter into a function that reports whether a JSON object matches it; nil:
	// tasks cannot be filtered.
	Test func(f *vectord.Filter) (func(object []byte) (bool, error), error)
	// Now returns the time for log entries in milliseconds since the Unix epoch. It may only jump
	// or go back together with a call of Scheduler.Jump or Rewind. nil: time.Now is read once and
	// advanced by the monotonic clock.
	Now    func() int64
	Jump   clock.Jump   // the last jump of the log's time
	Logger *slog.Logger // nil: slog.Default()
	// MemoryLimit is the process's limit in bytes; 0: none. It bounds the states kept in memory.
	MemoryLimit int64
	// Replicated says that other nodes apply the same log. This node then leads only after a call
	// of Lead.
	Replicated bool
	// Upgraded reports whether all nodes know the newest rules (see rules.go); nil: they do.
	Upgraded func() bool
	Follow   states.Follower // nil: nobody follows the reserved states
	// Flag returns a feature flag, or nil if there is none. nil: there are no flags.
	Flag func(name string) TagFlag
	// Attempted is called when an attempt at a task has ended, if the task's queue has a TagFlag.
	// The capabilities belong to the agent. The function must return at once. nil: no calls.
	Attempted func(flag string, capabilities []string, a vectord.TaskAttempt)
	// Ended is called for each durable task that has ended, in the order of the log, once the end
	// of the task is durable. It must return soon and not call the Scheduler. nil: no calls.
	Ended   func(queue string, task vectord.EndedTask)
	Metrics prometheus.Registerer // nil: none
}

// Scheduler implements the server's interface of the same name, and applies the commands of its
// log. Any goroutine may call its methods, except Apply and Committed, which only the log may call.
type Scheduler struct {
	store   *storage.Store
	log     Log // set by Start
	o       Options
	metrics *metrics.Metrics
	now     func() int64
	bounds  bounds

	*states.Client
	states *states.States
	outbox *outbox.Outbox

	mu         sync.Mutex // guards the fields down to turns
	queues     map[string]*queue
	queueByID  map[uint32]*queue
	deleted    map[uint32]*queue // nameless stand-ins for deleted queues whose ended tasks are still kept
	nextQueue  uint32
	tasks      map[vectord.TaskID]*task    // without the terminal ones
	dependents map[vectord.TaskID][]*task  // blocked tasks by the task that they wait for, in the order of submission
	needed     map[vectord.TaskID]children // tasks on which unfinished tasks depend; they do not expire
	unlisted   map[vectord.TaskID]bool     // tasks that have left the lists of ended tasks since the last Committed
	commits    uint64                      // calls of Committed
	agents     map[string]*agent
	nextAgent  uint64
	timers     timers // of durable tasks
	volatile   volatile
	events     *events.Log
	waiters    map[vectord.TaskID][]*waiter // callers that wait for the end of a task
	ended      []*task                      // durable tasks that have ended since the last Committed
	ending     map[vectord.TaskID]*task     // terminal tasks whose committed rows may still show an earlier status
	fresh      map[*queue]struct{}          // queues with tasks for the dispatcher
	lastTime   int64                        // time of the last log entry
	rules      uint64                       // version of the rules that Apply follows, see rules.go
	driven     int64                        // when the driver will check the timers next; 0: not soon
	spilling   []*task                      // see spillSoon

	// The backlog, see bounds.go. Its tasks are in timers.
	renewFrom uint64 // Seq of the first task whose lease an election has not renewed yet; 0: none
	deleting  *queue // nil: none
	hasCauses bool   // whether format.TableCause has rows

	// The dispatcher's fields.
	freedAgents map[*agent]struct{} // agents with waiting polls that may have room for more tasks since the last dispatch
	fallbacks   map[string][]*queue // queues by their fallback: "queue:NAME" or "agent:ID"
	turns       uint64              // number of tasks chosen so far
	flagsDue    int64               // when followFlags looks at the flags again

	leads        atomic.Pointer[leadership] // nil: this node does not lead
	registry     atomic.Pointer[registry]   // nil: agents or queues have changed, so registered must rebuild it
	behind       atomic.Bool                // whether the last entry has left a backlog
	ticking      chan struct{}              // full while a goroutine proposes ticks for the backlog
	wake         chan struct{}              // makes the driver check the timers
	dispatchWake chan struct{}              // makes the dispatcher check fresh tasks and freed agents
	stop         context.Context
	cancel       context.CancelFunc
	calls        sync.WaitGroup // calls that continue even if the client is gone (callAlone)
}

// queue is a queue of tasks. The scheduler's mu guards it.
type queue struct {
	id        uint32
	name      string
	config    vectord.QueueConfig
	size      int     // components of its tasks' vectors; 0: not known yet
	unindexed []byte  // see format.QueueRow
	deleting  bool    // see format.QueueRow
	indexedAt uint64  // readers see all rows that indexSome has written once Scheduler.commits reaches it
	stale     []*task // includes all tasks in memory whose terms are stale

	waiting int    // tasks that are neither running nor terminal
	counts  counts // includes expired tasks until they are purged
	byTerm  listing.Counts
	queued  [vectord.MaxPriority + 1]sorted.List[*task] // queued tasks by priority and seq

	// The dispatcher's fields.
	ready   *ready.Queue[*task]
	flagged flagged
	pollers map[*agent]struct{} // agents with polls that wait for tasks of this queue
	// fresh holds the tasks that match must offer to waiting polls. Some may not be ready any more.
	fresh     []*task
	anew      bool   // match must offer all ready tasks, not only the fresh ones
	rethought uint64 // counts the calls of rethink, so that routeFresh notices them
	limits    limits.Queue
	runTimes  median.Latest // milliseconds that the tasks took
	reserved  int           // tasks that are chosen for polls and not granted yet
}

// counts are numbers of tasks by status.
type counts = [vectord.TaskCancelled + 1]int

func (q *queue) endedTasks() int {
	return q.counts[vectord.TaskCompleted] + q.counts[vectord.TaskFailed] + q.counts[vectord.TaskCancelled]
}

func (q *queue) durable() bool { return q.config.Durability != vectord.InMemory }

// follow sets the queue's limits from its configuration.
func (q *queue) follow(rules uint64) {
	inFlight := q.config.MaxInFlight
	if inFlight == 0 && rules == 0 { // there was no limit
		inFlight = vectord.MaxQueueTasks
	}
	if q.config.Paused {
		inFlight = 0
	}
	q.limits.Set(inFlight, q.config.RateLimit, q.config.Fairness)
}

// limited reports whether a limit keeps a task from being leased; see limits.Queue.Check.
func (q *queue) limited(t *task, now int64) (all, this bool) {
	return q.limits.Check(t.new.FairnessKey, q.counts[vectord.TaskRunning]+q.reserved, now)
}

// reference returns the run time, in milliseconds, with which the load score compares the run times
// of agents. It is 0 if the queue configures no such run time and none of its tasks has completed
// yet.
func (q *queue) reference() float64 {
	if ms := q.config.Routing.LatencyReferenceMS; ms > 0 {
		return float64(ms)
	}
	return q.runTimes.Value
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
	s := &Scheduler{
		store:        store,
		o:            o,
		now:          o.Now,
		bounds:       defaultBounds,
		ticking:      make(chan struct{}, 1),
		queues:       map[string]*queue{},
		queueByID:    map[uint32]*queue{},
		deleted:      map[uint32]*queue{},
		needed:       map[vectord.TaskID]children{},
		unlisted:     map[vectord.TaskID]bool{},
		nextQueue:    1,
		tasks:        map[vectord.TaskID]*task{},
		dependents:   map[vectord.TaskID][]*task{},
		agents:       map[string]*agent{},
		waiters:      map[vectord.TaskID][]*waiter{},
		ending:       map[vectord.TaskID]*task{},
		fresh:        map[*queue]struct{}{},
		wake:         make(chan struct{}, 1),
		freedAgents:  map[*agent]struct{}{},
		dispatchWake: make(chan struct{}, 1)}
	s.stop, s.cancel = context.WithCancel(context.Background())
	s.volatile.init(s.now())
	s.timers.jump, s.volatile.timers.jump = o.Jump, o.Jump
	s.events = events.New(&s.mu)
	s.metrics = metrics.New(o.Metrics, s.gauges)
	if err := s.load(); err != nil {
		s.cancel()
		return nil, fmt.Errorf("load tasks: %w", err)
	}
	return s, nil
}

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
	s.calls.Wait()
	return nil
}

// Now returns the time of the log, which only goes back if it was wrong.
func (s *Scheduler) Now() vectord.Timestamp { return vectord.Timestamp(s.now()) }

// Interrupt ends waiting calls, so that a server can shut down.
func (s *Scheduler) Interrupt() { s.cancel() }

// load reads the rows of everything that is not terminal.
func (s *Scheduler) load() error {
	var err error
	if s.states, err = states.Open(s.stop, s.store, s.now, s.o.MemoryLimit); err == nil {
		s.Client = states.NewClient(s.states, s.propose, func(ctx context.Context) error { return s.follows(ctx, batchRules) },
			func(ctx context.Context) error { return s.follows(ctx, boundRules) })
		err = s.store.ScanRows(format.TableCounter, nil, s.loadCounter)
	}
	if err == nil {
		err = s.store.ScanRows(format.TableQueue, nil, func(key, row []byte) (bool, error) {
			var q format.QueueRow
			if err := json.Unmarshal(row, &q); err != nil {
				return false, fmt.Errorf("queue %x: %w", key, err)
			}
			s.addQueue(&queue{id: q.ID, name: q.Name, config: q.Config, size: q.Size, unindexed: q.Unindexed, deleting: q.Deleting})
			if q.Deleting {
				s.deleting = s.queues[q.Name]
			}
			return true, nil
		})
	}
	if err == nil {
		err = s.store.ScanRows(format.TableAgent, nil, s.loadAgent)
	}
	if err == nil {
		err = s.loadTasks()
	}
	if err == nil {
		s.outbox, err = outbox.Open(s.store, outbox.Options{Stop: s.stop, Logger: s.o.Logger, Ended: s.metrics.Delivered,
			Deliver: func(ctx context.Context, to uint32, d crosslog.Delivery) (crosslog.Delivered, error) {
				return s.o.Points.Deliver(ctx, to, d)
			},
			Propose: func(ctx context.Context, command []byte) error {
				_, err := s.propose(ctx, command)
				return err
			}})
	}
	if err == nil {
		s.states.CountMemory(s.rules == 0)
	}
	if err == nil && s.o.Follow != nil {
		err = s.states.Follow(s.o.Follow)
	}
	return err
}

// Counters have rows, so that the number of a deleted queue or agent is not reused after a restart.
const (
	counterQueues = "queues"
	counterAgents = "agents"
	counterRules  = "rules"
	counterRenew  = "renew"
)

func (x *tx) saveCounter(name string, last uint64) {
	x.batch.PutRow(format.TableCounter, []byte(name), binary.AppendUvarint(nil, last))
}

func (s *Scheduler) loadCounter(key, row []byte) (bool, error) {
	r := binary.Reader{Rest: row}
	switch last := r.Uvarint(); string(key) {
	case counterQueues:
		s.nextQueue = max(s.nextQueue, uint32(last)+1)
	case counterAgents:
		s.nextAgent = max(s.nextAgent, last)
	case counterRules:
		s.rules = last
	case counterRenew:
		s.renewFrom = last
	}
	return true, r.End()
}

func (s *Scheduler) addQueue(q *queue) {
	q.pollers, q.limits, q.ready = map[*agent]struct{}{}, limits.New(), ready.New[*task]()
	q.follow(s.rules)
	s.queues[q.name], s.queueByID[q.id] = q, q
	s.nextQueue = max(s.nextQueue, q.id+1)
	s.registry.Store(nil)
	s.relateFallbacks()
}

// loadTasks loads every task that is not terminal, in the order of submission. It only counts the
// terminal tasks.
func (s *Scheduler) loadTasks() error {
	var tasks []*task
	err := s.store.ScanRows(format.TableHeader, nil, func(key, row []byte) (bool, error) {
		id, err := format.ParseTaskKey(key)
		if err != nil {
			return false, err
		}
		if number, status, err := format.PeekHeader(row); err == nil && status.Terminal() {
			s.keeper(number).counts[status]++
			return true, nil
		}
		number, seq, h, err := format.DecodeHeader(append([]byte(nil), row...))
		if err != nil {
			return false, fmt.Errorf("task %s: %w", id, err)
		}
		q := s.queueByID[number]
		if q == nil {
			return false, fmt.Errorf("task %s: queue %d is not there", id, number)
		}
		tasks = append(tasks, &task{id: id, queue: q, Item: ready.Item[*task]{Seq: seq}, Header: h})
		return true, nil
	})
	if err != nil {
		return err
	}
	sortTasks(tasks)
	for _, t := range tasks {
		s.tasks[t.id] = t
	}
	for _, t := range tasks { // one body at a time, because adopt drops the large ones
		body, ok, err := s.store.Row(format.TableBody, t.id[:])
		if err != nil || !ok {
			return fmt.Errorf("task %s: body (found: %t): %w", t.id, ok, err)
		}
		if t.new, err = format.DecodeBody(body); err != nil {
			return fmt.Errorf("task %s: %w", t.id, err)
		}
		t.size = len(body)
		s.adopt(t)
	}
	return s.loadCauses(tasks)
}

// adopt puts a loaded task into the lists that its status calls for.
func (s *Scheduler) adopt(t *task) {
	q := t.queue
	q.counts[t.Status]++
	s.refer(t)
	if t.Status != vectord.TaskRunning {
		q.waiting++
	}
	if t.spills() {
		t.spill()
	}
	switch t.Status {
	case vectord.TaskQueued:
		q.queued[t.priority()].Set(t.Key(), t)
		s.enqueue(t, t.Updated)
	case vectord.TaskBlocked:
		for _, parent := range t.new.DependsOn {
			if s.tasks[parent] != nil {
				t.openDependencies++
				s.dependents[parent] = append(s.dependents[parent], t)
			}
		}
	case vectord.TaskRunning:
		if a := s.agents[t.Agent]; a != nil {
			a.hold(t)
		}
		q.limits.Hold(t.new.FairnessKey)
	}
	s.timers.set(t)
}
