package scheduler

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// volatileDoneMax is how many terminal tasks are kept in memory so that clients can read their
// results.
const volatileDoneMax = 10_000

// The contents of these tasks may take 1/volatileDoneShare of the memory limit together, and at
// most volatileDoneBytesMax. The share is less than tasks may always take, so ended tasks leave
// room for new ones.
const (
	volatileDoneShare    = 32
	volatileDoneBytesMax = 256 << 20
)

// volatileKeysMax is how many idempotency keys are kept for tasks that are only in memory. If there
// are more, old ones are dropped.
const volatileKeysMax = 100_000

// volatileNumbers is the least number for leases that are only in memory. The log gives lower
// numbers.
const volatileNumbers = 1 << 63

// volatile holds the data about tasks that are kept in memory alone.
type volatile struct {
	timers    timers
	done      map[api.TaskID]*task // terminal tasks
	order     []endedTask          // the tasks in done in the order of their end, as a ring buffer with gaps
	added     int                  // tasks that were ever added to order
	trimmed   int                  // so many of them are certainly dropped or spared
	bytes     int                  // of the contents of the tasks in done
	spared    int                  // the part of bytes that belongs to spared tasks
	decisions map[api.TaskID][]*api.Decision
	setbacks  map[api.TaskID]setbacks // by run, while its first task is kept
	keys      map[volatileKey]commands.SubmittedEarlier
	last      uint64  // last number given out
	time      int64   // time of the last change
	ended     []*task // tasks that have ended since the last call of takeEnded
}

// endedTask lets drop remove a terminal task without reading the task, which has long left the
// processor's caches. The zero value is a gap.
type endedTask struct {
	id     api.TaskID
	queue  *queue
	status api.TaskStatus
	spared bool // only an unfinished task that needs it has kept it
	bytes  int32
}

// setbacks counts the tasks of a run that have failed or were cancelled, except for its first task
// and called ones. They decide the run's status even after they were dropped.
type setbacks struct{ failed, cancelled int }

// countSetback adds n to the setbacks of a task's run, if the task's status is one.
func (v *volatile) countSetback(s *state, t *task, n int) {
	run := t.run()
	decidesRun := run != t.id && t.Work.ParentStep == 0 && t.Status != api.TaskCompleted
	if !decidesRun || s.tasks[run] == nil && v.done[run] == nil {
		return
	}

	counts := v.setbacks[run]
	if t.Status == api.TaskFailed {
		counts.failed += n
	} else {
		counts.cancelled += n
	}
	v.setbacks[run] = counts
}

type volatileKey struct {
	queue *queue
	key   [16]byte
}

// init makes sure that new numbers are greater than those that earlier processes have given.
func (v *volatile) init(now int64) {
	v.done, v.decisions, v.keys = map[api.TaskID]*task{}, map[api.TaskID][]*api.Decision{}, map[volatileKey]commands.SubmittedEarlier{}
	v.setbacks = map[api.TaskID]setbacks{}
	v.last = volatileNumbers | uint64(now)<<20
}

func (v *volatile) number() uint64 {
	v.last++
	return v.last
}

// doneBytes returns the memory that the contents of terminal tasks may take. A limit of 0 means
// none.
func doneBytes(memoryLimit int64) int {
	if memoryLimit <= 0 {
		return volatileDoneBytesMax
	}
	return int(min(memoryLimit/volatileDoneShare, volatileDoneBytesMax))
}

// keep adds a terminal task, and drops the oldest ones if there are too many or they take too much
// memory. It keeps the new task however large that is, so that its result can be read.
func (v *volatile) keep(s *state, t *task) {
	size := submissionBytes(&t.new) + len(t.Result) + t.history.bytes() + t.rows.Bytes()
	v.countSetback(s, t, 1)
	v.push(s, t, min(size, s.doneBytes))

	if len(v.keys) > volatileKeysMax {
		for k, e := range v.keys {
			if s.tasks[e.ID] == nil && v.done[e.ID] == nil {
				delete(v.keys, k)
			}
		}
	}
}

// push makes a terminal task the newest one.
func (v *volatile) push(s *state, t *task, size int) {
	at := v.nextPlace(s)
	v.drop(at)
	v.makeRoom(s, size)

	v.done[t.id] = t
	v.order[at] = endedTask{id: t.id, queue: t.queue, status: t.Status, bytes: int32(size)}
	t.keptAt = int32(at)
	v.bytes += size
	v.added++
}

// nextPlace returns the index in order for the next task. It passes over needed tasks, unless there
// is no gap left.
func (v *volatile) nextPlace(s *state) int {
	for ; ; v.added++ {
		at := v.added % volatileDoneMax
		if at == len(v.order) {
			v.order = append(v.order, endedTask{})
		}

		e := &v.order[at]
		if e.queue == nil || len(v.done) == volatileDoneMax || s.needed[e.id].all == 0 {
			return at
		}
	}
}

// makeRoom drops the oldest tasks until size more bytes fit. It spares the tasks that an unfinished
// task needs. These no longer count here, or one fan-in would leave no room for any other result.
func (v *volatile) makeRoom(s *state, size int) {
	v.trimmed = max(v.trimmed, v.added-volatileDoneMax)
	for ; v.bytes-v.spared+size > s.doneBytes && v.trimmed < v.added; v.trimmed++ {
		oldest := v.trimmed % volatileDoneMax
		switch e := &v.order[oldest]; {
		case s.needed[e.id].all == 0:
			v.drop(oldest)
		case !e.spared:
			e.spared = true
			v.spared += int(e.bytes)
		}
	}
}

// unspare is called for a task that no unfinished task needs any more. If it was spared, it stays
// like a task that has just ended, so that its run can still be read.
func (v *volatile) unspare(s *state, id api.TaskID) {
	t := v.done[id]
	if t == nil || !v.order[t.keptAt].spared {
		return
	}

	size := int(v.order[t.keptAt].bytes)
	v.order[t.keptAt] = endedTask{}
	v.bytes -= size
	v.spared -= size
	v.push(s, t, size)
}

// forget drops a terminal task. t may be a copy of it.
func (v *volatile) forget(t *task) {
	if kept := v.done[t.id]; kept != nil {
		v.drop(int(kept.keptAt))
	}
}

func (v *volatile) drop(at int) {
	if e := v.order[at]; e.queue != nil {
		e.queue.counts[e.status]--
		v.bytes -= int(e.bytes)
		if e.spared {
			v.spared -= int(e.bytes)
		}
		delete(v.done, e.id)
		delete(v.decisions, e.id)
		delete(v.setbacks, e.id)
		v.order[at] = endedTask{}
	}
}

func (v *volatile) decide(t *task, decision *api.Decision) {
	if decision != nil {
		v.decisions[t.id] = append(v.decisions[t.id], decision)
	}
}

// takeEnded returns the tasks that have ended since the last call. It only returns tasks that are
// kept in memory alone.
func (v *volatile) takeEnded() []*task {
	ended := v.ended
	v.ended = nil
	return ended
}
