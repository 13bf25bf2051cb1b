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

	// dependenciesWalkedMax is how many direct and indirect dependencies of a task are looked up.
	dependenciesWalkedMax = 2 * api.MaxTaskDependencies
)

// lineage describes the ancestors of a task. It is zero for the first task of a run.
type lineage struct {
	depth         uint8  // how many ancestors it has in its run
	belowLimit    bool   // a limit on runs applies to one of them
	awaitsParents bool   // it depends on a task that may be in its parent's generation
	parentQueue   uint32 // the id of its parent's queue; 0: unknown
}

// trace sets the lineage of a task and its ancestors, unless they have one.
//
// A new leader does not know parents that have ended, so their follow-up tasks hold back no queue.
func (d *dispatcher) trace(t *task) {
	if t.depth > 0 || t.run() == t.id {
		return
	}
	t.depth = 1 // first, because restored tasks may form a cycle

	s, id := d.state, t.Work.Parent
	parent := cmp.Or(s.tasks[id], s.ending[id], s.volatile.done[id])
	if parent == nil {
		return
	}

	d.trace(parent)
	t.depth = min(parent.depth, depthMax-1) + 1
	t.parentQueue = parent.queue.id

	parentIsLimited := parent.queue.config.Fairness.MaxRunsPerKey > 0 && parent.new.FairnessKey != ""
	t.belowLimit = parent.belowLimit || parentIsLimited

	t.awaitsParents = s.dependsOnPeers(t, parent)
}

// dependsOnPeers reports whether a task depends on one that may be in its parent's generation,
// directly or through other tasks. If there are too many to tell, it returns true, because a wrong
// false would stop the job for good.
func (s *state) dependsOnPeers(t, parent *task) bool {
	if len(t.new.DependsOn) == 0 {
		return false
	}

	seen, walked := map[*task]bool{}, 0
	for pending := []*task{t}; len(pending) > 0; pending = pending[1:] {
		walked += len(pending[0].new.DependsOn)
		if walked > dependenciesWalkedMax {
			return true
		}

		for _, id := range pending[0].new.DependsOn {
			dependency := s.tasks[id]
			if dependency == nil || seen[dependency] {
				continue
			}
			seen[dependency] = true

			isPeer := dependency.queue == parent.queue && dependency.Worked().Parent != parent.id
			if isPeer {
				return true
			}
			pending = append(pending, dependency)
		}
	}
	return false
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

// countsAsOffspring reports whether a task with this status holds back its parent's generation. It
// does not while it waits for that generation.
func (t *task) countsAsOffspring(status api.TaskStatus) bool {
	awaitsGeneration := t.awaitsParents && status == api.TaskBlocked && t.Attempt == 0
	return status != 0 && !status.Terminal() && !awaitsGeneration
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
	case t.undoing(), t.belowLimit:
		return "\x02"
	case t.depth > 0:
		return string([]byte{'\x03', t.depth})
	}
	return ""
}

// awaitsOffspring reports whether a lack of memory holds back a task.
//
// The last run of a stopped task cannot wait, because it has a time limit. Nor can a run that has
// begun under a limit on runs, in any queue, because the offspring may need its place.
func (t *task) awaitsOffspring() bool {
	q := t.queue
	if !q.memoryShort || q.offspring[t.depth] < offspringMax {
		return false
	}
	return !t.undoing() && !t.inLimitedRun() && !t.belowLimit
}
