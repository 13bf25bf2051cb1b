package scheduler

import (
	"cmp"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/scheduler/ready"
)

// task is a task in memory: one that has not ended, or one that was read from its rows. A durable
// task has two rows: the body holds the task as it was submitted, and the header holds the fields
// that change later.
type task struct {
	id    vectord.TaskID
	queue *queue
	new   vectord.NewTask
	size  int // bytes of the body
	format.Header
	ready.Item[*task] // its place in queue.ready

	// Derived from the fields above.
	terms            []listing.Term // of the fields that its queue indexes
	openDependencies int
	woken            bool   // it is blocked, but can fail or go on now; see wake
	doom             *cause // why it must fail, if it is woken
	timer            int64  // its key in the timers; 0: it is not there
	keptAt           int32  // its index in volatile.order, if it is in volatile.done
	stale            bool   // the terms are those of earlier index_fields
	spilled          bool   // the payload and the metadata are only in the body's row

	// The dispatcher's fields.
	routed bool // whether comparison is set
	fresh  bool // whether it is in queue.fresh
	comparison
	chosenBy *poll // last poll that chose it; only this poll may make it ready again
	steps    int   // how often its similarity margin was widened
	widenAt  int64
	waiting  string   // why it waits, as shown to clients
	failedBy []string // agents whose attempts have failed since the last start or redrive
}

// blankTasks allocates tasks. Call it without the lock, because an allocation waits for memory and
// may have to help the garbage collector.
func blankTasks(n int) []*task {
	tasks := make([]*task, n)
	for i := range tasks {
		tasks[i] = new(task)
	}
	return tasks
}

func (x *tx) newTask() (t *task) {
	if len(x.blank) == 0 {
		return new(task)
	}
	t, x.blank = x.blank[0], x.blank[1:]
	return t
}

// limit returns the maximum number of attempts.
func (t *task) limit() int {
	if t.new.MaxAttempts > 0 {
		return t.new.MaxAttempts
	}
	return t.queue.config.MaxAttempts
}

func (t *task) priority() int {
	if t.new.Priority != nil {
		return *t.new.Priority
	}
	return format.DefaultPriority
}

// constrained reports whether the task may only go to certain agents.
func (t *task) constrained() bool {
	return len(t.new.Vector) > 0 || len(t.new.Tags) > 0 || t.new.AgentID != "" || t.queue.config.TagFlag != "" || t.prefers()
}

// prefers reports whether some agents should get the task rather than others.
func (t *task) prefers() bool { return t.Preferred != "" || len(t.failedBy) > 0 }

// selectedBy reports whether c selects the task. It ignores the filter of c.
func (t *task) selectedBy(c *vectord.TaskScroll) bool {
	return (c.Queue == "" || t.queue.name == c.Queue) &&
		(c.Agent == "" || t.Agent == c.Agent) &&
		(c.Type == "" || t.new.Type == c.Type) &&
		c.SelectsStatus(t.Status) &&
		!slices.ContainsFunc(c.Tags, func(tag string) bool { return !slices.Contains(t.new.Tags, tag) })
}

// due returns when a timer of the task fires next, 0 for never.
func (t *task) due(j clock.Jump) int64 {
	if t.woken || t.queue.deleting {
		return atOnce
	}
	due := t.deadline(j)
	sooner := func(at int64) {
		if at != 0 && (due == 0 || at < due) {
			due = at
		}
	}
	switch t.Status {
	case vectord.TaskQueued:
		sooner(int64(t.new.Deadline))
	case vectord.TaskScheduled:
		sooner(t.RunAt)
	case vectord.TaskRunning:
		sooner(t.LeaseExpires)
		sooner(t.CancelBy)
		if t.new.TimeoutSeconds > 0 {
			sooner(max(t.Started, t.RunAt) + int64(t.new.TimeoutSeconds)*1000)
		}
	}
	return due
}

// public fills the empty p with the task as clients see it. p shares memory with t, but no later
// change of t affects it.
func (t *task) public(p *vectord.Task) {
	p.ID, p.Queue, p.Durable, p.WaitingReason = t.id, t.queue.name, t.queue.durable(), t.waiting
	p.NewTask = t.new
	t.Public(p)
	if t.Queued() && t.queue.ready.Held(&t.Item) {
		p.WaitingReason = "limit of the fairness key"
	}
	if t.Status != vectord.TaskQueued {
		p.WaitingReason = ""
	}
}

// withAttempts returns the public task with its attempts.
func (t *task) withAttempts() (p vectord.Task) {
	t.public(&p)
	p.Attempts = t.Attempts()
	return p
}

// attemptEnded adds the current attempt to the earlier ones. It is only called if the task does not
// end with the attempt. The caller saves the task.
func (x *tx) attemptEnded(t *task, outcome vectord.AttemptOutcome, failure *vectord.TaskError) {
	x.keepAttempt(t, vectord.Attempt{Number: t.Attempt, AgentID: t.Agent, StartedAt: vectord.Timestamp(t.Started),
		EndedAt: vectord.Timestamp(x.now), Outcome: outcome, Error: failure})
}

func (x *tx) keepAttempt(t *task, a vectord.Attempt) {
	if x.s.rules >= attemptRules {
		t.KeepAttempt(a)
	}
}

func sortTasks(tasks []*task) {
	slices.SortFunc(tasks, func(a, b *task) int { return cmp.Compare(a.Seq, b.Seq) })
}

func idsOf(tasks []*task) []vectord.TaskID {
	ids := make([]vectord.TaskID, len(tasks))
	for i, t := range tasks {
		ids[i] = t.id
	}
	return ids
}

// millis converts milliseconds to a Duration.
func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
