package scheduler

import (
	"cmp"
	"math"

	"github.com/vectord/vectord/api"
)

// This file keeps jobs with children within the memory limit.
//
// A queue leases tasks in the order of submission, so all parents of a batch job run before the
// first child, and the children may need far more memory than there is. Refusing a child does not
// help: its parent would fail, or would come first again. So the server accepts all children and
// follow-up tasks, and the dispatcher holds back the tasks that would add more.
//
// It cannot know which tasks will add any, so it goes by their peers. A generation is the tasks of
// one queue with the same depth in their runs. Its offspring are their children and follow-up
// tasks, in any queue. While memory is short, a generation with offspringMax unfinished offspring
// gets no leases. Offspring are deeper than their parents, so the deepest generation always goes
// on. If it has no agents, the job waits and does not grow.
//
// Only the leader knows generations, and they influence no row.

const (
	// offspringMax is enough to keep many agents busy, and takes little more than a MiB.
	offspringMax = 1_000

	// depthMax is the depth of all tasks that are at least so deep. They are never held back, because
	// they would wait for their own generation.
	depthMax = math.MaxUint8
)

// trace sets the depth and the parentQueue of a task and its ancestors, unless they have them.
//
// A new leader does not know parents that have ended. It assumes that they began runs in the same
// queue.
func (d *dispatcher) trace(t *task) {
	if t.depth > 0 || t.run() == t.id {
		return
	}
	t.depth, t.parentQueue = 1, t.queue.id // first, because restored tasks may form a cycle

	s, id := d.state, t.Work.Parent
	parent := cmp.Or(s.tasks[id], s.ending[id], s.volatile.done[id])
	if parent == nil {
		return
	}

	d.trace(parent)
	t.depth = min(parent.depth, depthMax-1) + 1
	t.parentQueue = parent.queue.id
}

// countOffspring updates the offspring of a task's parent after the task has changed its status.
func (d *dispatcher) countOffspring(t *task, before api.TaskStatus) {
	d.trace(t)
	if t.depth == 0 {
		return
	}
	q := d.state.queueByID[t.parentQueue]
	if q == nil {
		return
	}

	generation := t.depth - 1
	if t.countsAsOffspring(before) {
		q.offspring[generation]--
	}
	if t.countsAsOffspring(t.Status) {
		q.offspring[generation]++
	}
	if q.offspring[generation] == 0 {
		delete(q.offspring, generation)
	}
}

// countsAsOffspring reports whether a task with this status holds back its parent's generation. A
// task that waits for its dependencies does not, because they may belong to that generation.
func (t *task) countsAsOffspring(status api.TaskStatus) bool {
	awaitsDependencies := status == api.TaskBlocked && t.Attempt == 0
	return status != 0 && !status.Terminal() && !awaitsDependencies
}

// checkMemory notes whether memory is short. The caller must not hold the state's lock.
func (d *dispatcher) checkMemory() {
	if d.memoryShort != nil {
		d.short.Store(d.memoryShort())
	}
}

// followMemory prepares a walk over the ready tasks of a queue.
//
// A limit holds back whole lanes, so each generation needs its own while memory is short. That
// changes the order of leases, so the queue returns to common lanes when it is empty.
func (d *dispatcher) followMemory(q *queue) {
	q.memoryShort = len(q.offspring) > 0 && d.short.Load()

	if q.ready.Len() == 0 {
		q.byDepth = false
	}
	if q.memoryShort && !q.byDepth {
		q.byDepth = true
		d.readyAgain(q, func(t *task) bool { return t.generationLane() != "" })
	}
}

// generationLane returns the end of the key of a task's lane, while its queue has lanes by depth.
func (t *task) generationLane() string {
	switch {
	case t.undoing():
		return "\x02"
	case t.depth > 0:
		return string([]byte{'\x03', t.depth})
	}
	return ""
}

// awaitsOffspring reports whether a lack of memory holds back a task.
//
// The last run of a stopped task cannot wait, because it has a time limit. Nor can a run that has
// begun under a limit on runs, because the offspring may need its place.
func (t *task) awaitsOffspring() bool {
	q := t.queue
	if !q.memoryShort || q.offspring[t.depth] < offspringMax {
		return false
	}
	return !t.undoing() && !t.inLimitedRun()
}
