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

// task is a task in memory. Either it has not ended, or it was read from its rows. A durable
// task has two rows: the body holds the task as it was submitted, and the header holds the fields
// that change later.
//
// Millions of tasks may wait, so this struct has only the fields in which the tasks of a batch job
// differ. Add other fields to details or history.
type task struct {
	id    api.TaskID
	asked askedTimes

	Created, Updated, RunAt int64 // these and Status are fields of commands.Header
	timer                   int64 // its key in the timers; 0: it is not there
	size                    int32 // bytes of the body
	Status                  api.TaskStatus

	woken   bool // it is blocked, but can fail or go on now; see wake
	stale   bool // the terms are those of earlier index_fields
	spilled bool // some fields of the submission are only in the body's row; see footprint.go

	*details     // may be shared, so call unshare before changing them
	*history     // may be shared or brief, so call tx.load before changing it
	taskDispatch // its Seq, the position in the order of submission, belongs to the state
}

// askedTimes are the times with which a task was submitted.
type askedTimes struct{ RunAt, Deadline api.Timestamp }

// details are the fields of a task that many waiting tasks have in common; see footprint.go.
type details struct {
	queue *queue
	new   api.NewTask     // without the askedTimes
	rows  *journal.Memory // its journal, if the task is only in memory and has one

	// Derived from the fields above.
	terms            []taskindex.Term // of the fields that its queue indexes
	openDependencies int
	failCause        *cause // why it must fail, if it is woken
	keptAt           int32  // its index in volatile.order, if it is in volatile.done

	sharing *sharing // nil: they belong to one task
	charged int      // the bytes that footprint counts for them

	detailsDispatch
}

// newTask returns a task that has no status yet.
func newTask(id api.TaskID, q *queue, n *api.NewTask) *task {
	t := &task{id: id, details: &details{queue: q}, history: new(history)}
	t.setSubmission(n)
	return t
}

// blankTasks allocates tasks that will only be in memory. These share nothing, so one allocation
// serves for all parts of a task. Call it without the lock, because an allocation waits for memory
// and may have to help the garbage collector.
func blankTasks(n int) []*task {
	tasks := make([]*task, n)
	for i := range tasks {
		parts := new(struct {
			task    task
			details details
			history history
		})
		parts.task.details, parts.task.history = &parts.details, &parts.history
		tasks[i] = &parts.task
	}
	return tasks
}

func (x *tx) newTask() (t *task) {
	if len(x.blank) == 0 {
		return &task{details: new(details), history: new(history)}
	}
	t, x.blank = x.blank[0], x.blank[1:]
	return t
}

// submission returns the task as it was submitted, except for the fields that it has spilled.
func (t *task) submission() api.NewTask {
	n := t.new
	n.RunAt, n.Deadline = t.asked.RunAt, t.asked.Deadline
	return n
}

// setSubmission is the reverse of submission.
func (t *task) setSubmission(n *api.NewTask) {
	t.unshare()
	t.new = *n
	t.asked = askedTimes{n.RunAt, n.Deadline}
	t.new.RunAt, t.new.Deadline = 0, 0
}

// header returns a copy of the task's header.
func (t *task) header() *commands.Header {
	return &commands.Header{Status: t.Status, Created: t.Created, Updated: t.Updated, RunAt: t.RunAt, History: t.History}
}

// setHeader gives a new task the header from its row.
func (t *task) setHeader(h *commands.Header) {
	t.Status, t.Created, t.Updated, t.RunAt, t.History = h.Status, h.Created, h.Updated, h.RunAt, h.History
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

func (t *task) priority() int { return priorityOf(&t.new) }

func priorityOf(n *api.NewTask) int {
	if n.Priority != nil {
		return *n.Priority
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
			sooner(int64(t.asked.Deadline))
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
	p.Parts = ""
	p.RunAt, p.Deadline = t.asked.RunAt, t.asked.Deadline
	t.header().Public(p)
}

// withAttempts returns the public task with its attempts.
func (t *task) withAttempts() (p api.Task) {
	t.public(&p)
	p.Attempts = t.header().Attempts()
	return p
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
