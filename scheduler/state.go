package scheduler

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/outbox"
	"github.com/vectord/vectord/scheduler/internal/states"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// state is the replicated state machine: the queues, the agents and the tasks that have not ended.
// Commands change it through a tx. It reads no clock, starts no goroutine and does not choose
// agents, so every replica that applies the same log has the same rows.
//
// Its lock guards all fields below the lock, the queues, agents and tasks, and the leader's
// services. The caller of a method holds it, unless the method says otherwise.
type state struct {
	stateOptions
	bounds bounds
	behind atomic.Bool // whether the last entry has left a backlog

	sync.Mutex
	listener   listener
	queues     map[string]*queue
	queueByID  map[uint32]*queue
	deleted    map[uint32]*queue // nameless stand-ins for deleted queues whose ended tasks are still kept
	nextQueue  uint32
	agents     map[string]*agent
	models     map[int]*textModel // by the size of their vectors
	nextAgent  uint64
	changes    uint64                            // counts the changes of queues and agents, for those who cache them
	tasks      map[api.TaskID]*task              // without the terminal ones
	dependents map[api.TaskID][]*task            // blocked tasks by the task that they wait for, in the order of submission
	needed     map[api.TaskID]children           // tasks on which unfinished tasks depend; they do not expire
	runs       map[api.TaskID]map[*task]struct{} // unfinished tasks by the first task of their run, which they need
	readers    map[api.TaskID]chan struct{}      // closed when the stream of a task or its run grows or ends
	timers     timers                            // of durable tasks
	volatile   volatile
	footprint  footprint
	events     *eventLog
	lastTime   int64 // time of the last log entry
	restoredAt int64 // time of the last restore since the start; see restoreHoldMillis
	adopting   bool  // some dead letters may have no records yet; see adopt.go

	// Memory is ahead of the rows until a commit.
	commits   uint64               // calls of committed
	ended     []*task              // durable tasks that have ended since the last commit
	ending    map[api.TaskID]*task // terminal tasks whose committed rows may still show an earlier status
	unlisted  map[api.TaskID]bool  // tasks that have left the lists of ended tasks since the last commit
	newlyHeld map[api.TaskID]bool  // tasks that have got a dead letter as a holder since the last commit
	streamed  []streamEnd          // of durable tasks, since the last commit

	// The backlog, see bounds.go. Its tasks are in timers.
	renewFrom uint64 // Seq of the first task whose lease an election has not renewed yet; 0: none
	deleting  *queue // nil: none
	hasCauses bool   // whether commands.TableCause has rows
}

// stateOptions are the parts on which a state builds. All are needed.
type stateOptions struct {
	store   *storage.Store
	shared  *states.States
	outbox  *outbox.Outbox
	metrics *metrics
	logger  *slog.Logger
	version func() uint32                                                  // see Options.Version
	owed    func(queue string, task api.EndedTask, now api.Timestamp) bool // see Options.Owed

	wholeBytes int64 // tasks spill while they take more memory than this
	doneBytes  int   // limits volatile.bytes
}

// listener is all that a state knows of dispatching. The state calls it under its lock, after each
// change. It must not change anything that commands read.
type listener interface {
	// statusChanged reports that a task got a status, perhaps the same again. before is 0 for a new
	// or redriven task.
	statusChanged(t *task, before api.TaskStatus)
	// attemptEnded reports how an agent's attempt has ended, and how long it took.
	attemptEnded(t *task, a *agent, status api.TaskStatus, millis int64)
	// tryEnded reports that the try of a step has failed, or has succeeded after failures.
	tryEnded(t *task, a *agent, failed bool)
	// queueChanged reports that a queue is new or has a new configuration.
	queueChanged(q *queue)
	queueRemoved(q *queue)
	// agentChanged reports that an agent has registered. served are its previous queues.
	agentChanged(a *agent, served []string)
	// agentFreed reports that an agent may have room for more tasks.
	agentFreed(a *agent)
	agentRemoved(a *agent)
	// modelChanged reports that another model makes the vectors of a size.
	modelChanged(size int)
}

// noListener is the listener on a node that does not lead.
type noListener struct{}

func (noListener) statusChanged(*task, api.TaskStatus)               {}
func (noListener) attemptEnded(*task, *agent, api.TaskStatus, int64) {}
func (noListener) tryEnded(*task, *agent, bool)                      {}
func (noListener) queueChanged(*queue)                               {}
func (noListener) queueRemoved(*queue)                               {}
func (noListener) agentChanged(*agent, []string)                     {}
func (noListener) agentFreed(*agent)                                 {}
func (noListener) agentRemoved(*agent)                               {}
func (noListener) modelChanged(int)                                  {}

// applyInMemory lets fn change tasks that are only in memory, and returns the ended ones.
func (s *state) applyInMemory(now int64, fn func(x *tx)) (ended []*task) {
	s.volatile.time = max(s.volatile.time, s.lastTime, now)
	fn(&tx{s: s, now: s.volatile.time})
	s.publishFootprint()
	return s.volatile.takeEnded()
}

// committed notes that readers can see the rows of all applied entries. It returns the tasks that
// these entries have ended.
func (s *state) committed() (ended []*task) {
	ended, s.ended = append(s.ended, s.volatile.takeEnded()...), nil
	s.spillCommitted()
	s.publishFootprint()
	clear(s.unlisted)
	clear(s.newlyHeld)
	s.commits++
	return ended
}

// synced notes that the ends of these tasks are durable, and publishes the events so far.
func (s *state) synced(ended []*task) {
	for _, t := range ended {
		if s.ending[t.id] == t {
			delete(s.ending, t.id)
		}
		s.wakeReaders(t)
	}
	s.events.announce()
}

// ordered returns the tasks for which want returns true, in the order of submission.
// It leaves out terminal tasks.
func (s *state) ordered(want func(*task) bool) (tasks []*task) {
	for _, t := range s.tasks {
		if want(t) {
			tasks = append(tasks, t)
		}
	}
	sortTasks(tasks)
	return tasks
}

// present returns the task from memory if memory has a newer version than the committed rows, or
// else nil.
func (s *state) present(id api.TaskID) *task {
	if t := s.tasks[id]; t != nil {
		return t
	}
	return s.ending[id]
}

// find returns a task from memory or from its rows, or nil if there is none or it has expired.
func (s *state) find(id api.TaskID, now int64) (t *task, err error) {
	if t := s.present(id); t != nil {
		return t, nil
	}
	if t = s.volatile.done[id]; t == nil {
		t, err = s.storedTask(s.store.Reader, id)
	}
	if t == nil {
		return nil, err
	}
	if expired, err := s.expired(t, now); expired || err != nil {
		return nil, err
	}
	return t, nil
}

// storedTask returns a task from its rows, or nil if there is none. The state does not keep the
// returned task in memory.
func (s *state) storedTask(r storage.Reader, id api.TaskID) (*task, error) {
	rows, ok, err := taskindex.Read(r, id)
	if err != nil || !ok {
		return nil, err
	}

	t := newTask(id, s.queueByID[rows.Queue], &rows.New)
	t.setHeader(&rows.Header)
	t.Seq, t.size = rows.Seq, int32(rows.Size)
	if t.queue == nil {
		t.queue = &queue{config: api.DefaultQueueConfig()} // the queue was deleted
	}
	return t, nil
}

func (s *state) storedHeader(r storage.Reader, id api.TaskID) (*commands.Header, error) {
	row, ok, err := r.Row(commands.TableHeader, id[:])
	if err != nil || !ok {
		return nil, err
	}
	_, _, h, err := commands.DecodeHeader(row)
	return &h, err
}

// locked calls f with the lock. Unlike a plain Unlock, it also releases the lock if f panics.
func (s *state) locked(f func()) {
	s.Lock()
	defer s.Unlock()
	f()
}

// unlocked releases the caller's lock during f. It takes the lock again also if f panics, because
// the caller's deferred Unlock would otherwise end the process.
func (s *state) unlocked(f func()) {
	s.Unlock()
	defer s.Lock()
	f()
}
