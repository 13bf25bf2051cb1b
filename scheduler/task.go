package scheduler

import (
	"cmp"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
	"github.com/vectord/vectord/scheduler/internal/sorted"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// task is a task in memory: one that has not ended, or one that was read from its rows. A durable
// task has two rows: the body holds the task as it was submitted, and the header holds the fields
// that change later.
type task struct {
	id    api.TaskID
	Seq   uint64 // its position in the order of submission; taskDispatch has a copy
	queue *queue
	new   api.NewTask
	size  int // bytes of the body
	commands.Header
	rows *journal.Memory // its journal, if the task is only in memory and has one

	// Derived from the fields above.
	terms            []taskindex.Term // of the fields that its queue indexes
	shown            uint64           // the last item of its stream that is durable
	openDependencies int
	woken            bool     // it is blocked, but can fail or go on now; see wake
	failCause        *cause   // why it must fail, if it is woken
	timer            int64    // its key in the timers; 0: it is not there
	keptAt           int32    // its index in volatile.order, if it is in volatile.done
	stale            bool     // the terms are those of earlier index_fields
	spilled          bool     // the payload and the metadata are only in the body's row
	failedBy         []string // agents whose attempts have failed since the last start or redrive

	taskDispatch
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

// key sorts tasks in the order of submission.
func (t *task) key() sorted.Key { return sorted.Key{Seq: t.Seq} }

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
	return api.DefaultPriority
}

// selectedBy reports whether c selects the task. It ignores the filter of c.
func (t *task) selectedBy(c *api.TaskScroll) bool {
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
	if t.undoing() {
		sooner(t.Work.UndoBy)
	}
	switch t.Status {
	case api.TaskQueued:
		if !t.undoing() {
			sooner(int64(t.new.Deadline))
		}
	case api.TaskScheduled, api.TaskBlocked, api.TaskInputRequired:
		sooner(t.RunAt)
	case api.TaskRunning:
		sooner(t.LeaseExpires)
		sooner(t.CancelBy)
		if t.new.TimeoutSeconds > 0 {
			sooner(max(t.Started, t.RunAt) + int64(t.new.TimeoutSeconds)*1000)
		}
	}
	return due
}

// public fills the empty p with the task as clients see it, except for its waiting reason. p shares
// memory with t, but no later change of t affects it.
func (t *task) public(p *api.Task) {
	p.ID, p.Queue, p.Durable = t.id, t.queue.name, t.queue.durable()
	p.NewTask = t.new
	t.Public(p)
}

// withAttempts returns the public task with its attempts.
func (t *task) withAttempts() (p api.Task) {
	t.public(&p)
	p.Attempts = t.Attempts()
	return p
}

// spills reports whether a task should not keep its payload and metadata in memory, because they
// are large or because the task waits beyond the queue's max_depth.
func (t *task) spills() bool {
	return t.queue.durable() && (t.queue.waiting > t.queue.config.MaxDepth || len(t.new.Payload)+len(t.new.Metadata) > commands.LargeBodyBytes)
}

func (t *task) spill() { t.new.Payload, t.new.Metadata, t.spilled = nil, nil, true }

// spillSoon spills a task, if it should, as soon as readers can see its rows.
func (s *state) spillSoon(t *task) {
	if t.spills() {
		s.spilling = append(s.spilling, t)
	}
}

func sortTasks(tasks []*task) {
	slices.SortFunc(tasks, func(a, b *task) int { return cmp.Compare(a.Seq, b.Seq) })
}

func idsOf(tasks []*task) []api.TaskID {
	ids := make([]api.TaskID, len(tasks))
	for i, t := range tasks {
		ids[i] = t.id
	}
	return ids
}

// millis converts milliseconds to a Duration.
func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
