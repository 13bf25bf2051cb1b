package scheduler

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/ready"
)

const (
	// scanMax is the maximum number of tasks that one walk visits. A walk finds tasks for one poll,
	// or for all waiting polls together.
	scanMax = 16_384
	// looksMax bounds the tasks that widen checks while it holds the lock. The
	// dispatcher checks the remaining tasks after lookPause.
	looksMax  = 128
	lookPause = time.Millisecond
	// routeBatch is how many tasks are compared with the agents before the lock is taken again.
	routeBatch = 64
	// With up to smallRegistry agents, it is cheap to compare a task with all of them under the
	// lock. With more agents, a poll compares at most comparedMax tasks and leaves further tasks to
	// the next poll or to the dispatcher.
	smallRegistry = 256
	comparedMax   = 8
	// A poll passes up to passedMax tasks that are too far from its agent without comparing them with
	// the other agents. But it compares the first aheadMax of them, so that later polls pass fewer.
	passedMax = 1024
	aheadMax  = 8
	// rematchEvery is how often the dispatcher checks the queues while tasks and polls wait together.
	// Some tasks can be leased just because time has passed: a rate limit allows the next one, or a
	// task has waited long enough for the agents near it.
	rematchEvery = 25 * time.Millisecond
	// idlePause is the time between two checks otherwise. They follow flags and begin training.
	idlePause = flagInterval
)

// dispatcher chooses which agent gets which task. It exists only while this node leads, and all
// that it knows follows from the state. It changes no task itself: it reserves tasks for a poll,
// and the caller then proposes a grant.
//
// The state's lock guards it. The caller of a method holds the lock, unless the method says
// otherwise. A method that releases the lock meanwhile must then check closed.
type dispatcher struct {
	dispatcherOptions
	state       *state
	wake        wakeup        // makes Run check fresh tasks and freed agents
	trainer     chan struct{} // full while a goroutine trains a classifier
	wakeRefresh wakeup        // makes refresh check outdated
	watching    atomic.Bool   // a queue was contended at the last periodic check, or since then
	short       atomic.Bool   // see checkMemory

	closed      bool                // queues, agents and tasks may belong to the next dispatcher
	registry    *registry           // see registered
	fresh       map[*queue]struct{} // queues with tasks to offer to waiting polls
	freedAgents map[*agent]struct{} // agents with waiting polls that may have room for more tasks since the last dispatch
	fallbacks   map[string][]*queue // queues by their fallback: "queue:NAME" or "agent:ID"
	turns       uint64              // number of tasks chosen so far
	flagsDue    int64               // when followFlags looks at the flags again
	outdated    map[int]*outdated   // for the size of each queue
	takers      takers
}

// dispatcherOptions configure newDispatcher.
type dispatcherOptions struct {
	stop       context.Context // ends waiting polls and training
	background *sync.WaitGroup // counts training, which may outlast the dispatcher
	now        func() int64
	embed      affinity.Embed // nil: there is no model
	flags      Flags          // nil: there are no flags
	logger     *slog.Logger

	memoryShort func() bool // see Options.MemoryShort
	manual      bool        // see Options.Manual
}

// The dispatcher keeps its data about a queue, an agent or a task inside that object, because a map
// would cost a lookup for each task that a poll visits. The state never touches these fields, and
// close clears them. The exception is the Seq of a task, which is not stored twice.
type (
	queueDispatch struct {
		ready   *ready.Queue[*task]
		pollers map[*agent]struct{} // agents with polls that wait for tasks of this queue
		// fresh holds the tasks that match must offer to waiting polls. Some may not be ready any more.
		fresh        []*task
		anew         bool   // match must offer all ready tasks, not only the fresh ones
		rematches    uint64 // counts the calls of rematch and the new classifiers, so that compareAll notices them
		limits       limits
		streaks      streaks // see outliers.go
		reserved     int     // tasks that are chosen for polls and not granted yet
		trainings    trainings
		flagged      flagged
		followedSize int            // see followSize
		byFunction   bool           // whether an agent that lists its functions serves the queue, or did
		byRuns       bool           // whether the runs of a key were limited when its tasks became ready
		offers       []versionOffer // see followVersions

		// See offspring.go.
		offspring   map[uint8]int // unfinished children and follow-up tasks, by their parents' depth
		memoryShort bool          // at the start of the last walk
		byDepth     bool          // whether each generation has its own lanes
	}

	agentDispatch struct {
		reserved int     // tasks chosen for it that are not granted yet
		polls    []*poll // polls that wait, the longest-waiting first
		idleAt   int64   // when it was last given a task
		turn     uint64  // dispatcher.turns when it was last given a task
		askedAt  int64   // when it last began or ended a poll, or was registered
		suspect  *task   // the last one that it was given; see crashes.go
		// firstQueue is the index of the queue that the previous poll started with. Each poll starts
		// with the next queue. firstQueue cannot be derived from turn, which counts tasks: an agent
		// with two queues that takes two tasks at a time would always start with the same queue.
		firstQueue     int
		passesFewUntil int64 // see shunnedMax

		unconfirmed []*unconfirmed // their tasks count in reserved; see confirm.go
	}

	taskDispatch struct {
		ready.Item[*task]           // its position in queue.ready
		required          *[]string // all tags that an agent needs, while it is ready; nil: only its own
		fresh             bool      // whether it is in queue.fresh
		countsAsRun       bool      // see countRun
		leftOver          bool      // see checkLeftOver
		waiting           waitReason
		lineage
	}

	// While details are shared, all of these but lastRequired are zero.
	detailsDispatch struct {
		comparison
		routed       bool   // whether comparison is set
		avoiding     bool   // whether comparison leaves out the agents that release the task again and again
		hasTurn      string // see giveTurn
		chosenBy     *poll  // last poll that chose it; only this poll may make it ready again
		steps        int    // how often its similarity margin was widened
		widenAt      int64
		lastRequired *[]string // see require

		vectorState vectorState
		refreshed   *affinity.Reading // replaces the stored vectors; nil: none
	}
)

// newDispatcher makes the queued tasks of a state ready, and becomes its listener.
func newDispatcher(s *state, o dispatcherOptions) *dispatcher {
	d := &dispatcher{dispatcherOptions: o, state: s, wake: newWakeup(), trainer: make(chan struct{}, 1),
		fresh: map[*queue]struct{}{}, freedAgents: map[*agent]struct{}{},
		wakeRefresh: newWakeup(), outdated: map[int]*outdated{}}
	now := d.now()
	for _, a := range s.agents {
		a.asks(now) // it may have talked to the previous leader
	}
	for _, q := range s.queues {
		q.beginDispatch()
	}
	for _, a := range s.agents {
		for q := range s.queuesOf(a) {
			q.byFunction = q.byFunction || len(a.config.Functions) > 0
		}
	}
	d.relateFallbacks()
	d.followFlags(now)
	for _, q := range s.queues {
		q.followedSize = q.size
		if q.size > 0 && d.outdated[q.size] == nil {
			d.listOutdatedAgents(q.size)
		}
	}
	for _, t := range s.tasks {
		d.countOffspring(t, 0)
	}
	for _, q := range s.queues {
		for p := range q.queued {
			for t := range q.queued[p].Values() {
				q.trainings.want(t)
				d.enqueue(t)
			}
		}
	}
	for _, t := range s.tasks {
		t.queue.limits.countRun(t)
		if t.Status == api.TaskRunning {
			t.queue.limits.hold(t.new.FairnessKey)
			if a := s.agents[t.Agent]; a != nil && t.suspect() {
				a.suspect = t
			}
		}
	}
	s.listener = d
	return d
}

func (q *queue) beginDispatch() {
	q.queueDispatch = &queueDispatch{ready: ready.New[*task](), pollers: map[*agent]struct{}{}, limits: newLimits(),
		flagged: flagged{configured: q.config.TagFlag != ""}, byRuns: q.config.Fairness.MaxRunsPerKey > 0,
		offspring: map[uint8]int{}, streaks: newStreaks(), trainings: newTrainings()}
	q.setLimits()
}

// close stops listening, and drops all data about dispatching, including the reservations. Run must
// have returned.
func (d *dispatcher) close() {
	d.closed, d.state.listener = true, noListener{}
	for _, q := range d.state.queues {
		q.queueDispatch = nil
	}
	for _, a := range d.state.agents {
		a.agentDispatch = agentDispatch{}
		a.waiting.Store(0)
	}
	for _, t := range d.state.tasks {
		t.taskDispatch = taskDispatch{Item: ready.Item[*task]{Seq: t.Seq}}
		t.detailsDispatch = detailsDispatch{}
	}
}

func (d *dispatcher) statusChanged(t *task, before api.TaskStatus) {
	t.queue.limits.countRun(t)
	t.queue.trainings.want(t) // it needs a classifier, or has taught the queue something
	d.countOffspring(t, before)
	switch before {
	case api.TaskQueued:
		d.dequeue(t)
	case api.TaskRunning:
		t.queue.limits.letGo(t.new.FairnessKey)
	}
	switch t.Status {
	case api.TaskQueued:
		d.enqueue(t)
	case api.TaskRunning:
		t.queue.limits.hold(t.new.FairnessKey)
	}
}

func (d *dispatcher) attemptEnded(t *task, a *agent, status api.TaskStatus, millis int64) {
	if status == api.TaskCompleted || status == api.TaskFailed {
		d.noteOutcome(t, a, status == api.TaskFailed)
		d.reportToFlag(t, a, status, millis)
	}
}

func (d *dispatcher) tryEnded(t *task, a *agent, failed bool) { d.noteOutcome(t, a, failed) }

func (d *dispatcher) queueChanged(q *queue) {
	if q.queueDispatch == nil {
		q.beginDispatch()
	}
	q.setLimits()
	d.reclassify(q, q.byFunction || d.state.offersFunctions(q))
	d.relateFallbacks()
	d.followSize(q)
	d.rematch(q)
}

func (d *dispatcher) queueRemoved(q *queue) {
	delete(d.fresh, q)
	d.relateFallbacks()
	clear(q.pollers)
	for _, other := range d.state.queues {
		if other.size > 0 && other.size != q.size {
			d.followMisfits(other)
		}
	}
}

func (d *dispatcher) agentChanged(a *agent, served []string) {
	a.askedAt = d.now()
	d.endPauses(a)
	for q := range d.state.queuesOf(a) {
		d.reclassify(q, q.byFunction || len(a.config.Functions) > 0)
		if a.config.Version != "" || len(q.offers) > 0 {
			d.followVersions(q)
		}
	}
	for _, name := range served {
		if q := d.state.queues[name]; q != nil && !slices.Contains(a.config.Queues, name) {
			d.rematch(q)
		}
	}
	if len(a.polls) > 0 {
		d.relatePolls()
		d.agentFreed(a) // its polls may also get tasks of queues whose fallback is one of its queues
	}
	d.rematchFor(a)
}

// agentFreed makes the dispatcher choose tasks for the waiting polls of an agent, because the agent
// may have room for more tasks.
func (d *dispatcher) agentFreed(a *agent) {
	if len(a.polls) > 0 {
		d.freedAgents[a] = struct{}{}
	}
}

func (d *dispatcher) agentRemoved(a *agent) {
	for _, q := range d.state.queues {
		delete(q.pollers, a)
		q.forgetStreaks(a)
	}
	for _, p := range a.polls {
		p.end()
	}
	a.polls = nil
	a.waiting.Store(0)
	d.dropUnconfirmed(a)
	d.takers.noteDeparture(a, d.now())
	for q := range d.state.queuesOf(a) {
		if a.config.Version != "" {
			d.followVersions(q)
		}
		if slices.ContainsFunc(a.descriptions(), func(of *affinity.Description) bool { return of.Misfits(q.size) }) {
			d.rematch(q) // its tasks have waited for the agent
		}
	}
}

// timeChanged corrects the dispatcher's times after the log's time has jumped or gone back.
func (d *dispatcher) timeChanged(now int64) {
	d.flagsDue = 0
	for _, a := range d.state.agents {
		a.idleAt = min(a.idleAt, now)
		d.endPauses(a)
	}
}

// enqueue adds a queued task to the tasks that wait for an agent.
func (d *dispatcher) enqueue(t *task) {
	t.Since, t.routed, t.steps, t.widenAt, t.comparison = t.Updated, false, 0, 0, comparison{}
	if t.choosy() {
		t.waiting = waitsForPoll
		d.checkVector(t)
	}
	if t.delegated() {
		d.takers.watch(t, d.now())
	}
	d.push(t, t.Updated)
}

// push makes a task ready. A new poll scans all ready tasks itself, so push marks the task only for
// polls that already wait.
func (d *dispatcher) push(t *task, now int64) {
	t.queue.makeReady(t, now)
	d.checkLeftOver(t, now)
	if len(t.queue.pollers) > 0 {
		d.markFresh(t)
	}
}

// dequeue removes a task that is no longer queued.
func (d *dispatcher) dequeue(t *task) {
	t.queue.unready(t)
	t.comparison, t.waiting = comparison{}, notWaiting
}

// makeReady adds a task to q.ready, from which agents get their tasks.
func (q *queue) makeReady(t *task, now int64) {
	t.require(t.requires())
	q.ready.Push(t, &t.Item, ready.Class{Priority: t.priority(), Key: t.lane(), Group: t.group(),
		Weight: t.new.FairnessWeight, Constrained: t.constrained()})
	t.settle(now)
}

// unready undoes makeReady, if the task is ready.
func (q *queue) unready(t *task) {
	t.required = nil
	q.ready.Remove(&t.Item)
}

func (q *queue) order(now int64, open bool) ready.Order {
	return ready.Order{Now: now, AgingMillis: int64(q.config.AgingSeconds) * 1000, Limit: scanMax, Open: open}
}

// setLimits sets the queue's limits from its configuration.
func (q *queue) setLimits() {
	inFlight := q.config.MaxInFlight
	if q.config.Paused {
		inFlight = 0
	}
	q.limits.set(inFlight, q.config.RateLimit, q.config.Fairness)
}

// limited reports whether a limit keeps a task from being leased; see limits.check.
func (q *queue) limited(t *task, now int64) (all, this bool) {
	if now < q.delayedUntil {
		return true, true
	}
	all, this = q.limits.check(t.new.FairnessKey, q.counts[api.TaskRunning]+q.reserved, now)
	return all, this || q.limits.runsFull(t) || q.limits.lacksTurn(t, now)
}
