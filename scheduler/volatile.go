package scheduler

import (
	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

// volatileDoneMax is how many terminal tasks are kept in memory so that clients can read their
// results.
const volatileDoneMax = 10_000

// volatileKeysMax is how many idempotency keys are kept for tasks that are only in memory. If there
// are more, old ones are dropped.
const volatileKeysMax = 100_000

// volatileNumbers is the least number for leases that are only in memory. The log gives lower
// numbers.
const volatileNumbers = 1 << 63

// volatile holds the data about tasks that are kept in memory alone.
type volatile struct {
	timers    timers
	done      map[vectord.TaskID]*task // terminal tasks
	order     []endedTask              // when the tasks in done ended, as a ring buffer
	at        int
	decisions map[vectord.TaskID][]*vectord.Decision
	keys      map[volatileKey]format.SubmittedEarlier
	last      uint64  // last number given out
	time      int64   // time of the last change
	ended     []*task // tasks that have ended since the last call of takeEnded
	driven    int64   // when the driver will check the timers next; 0: not soon
}

// endedTask says when a task ended. A redriven task may end again later.
type endedTask struct {
	id vectord.TaskID
	at int64
}

type volatileKey struct {
	queue *queue
	key   [16]byte
}

// init makes sure that new numbers are greater than those that earlier processes have given.
func (v *volatile) init(now int64) {
	v.done, v.decisions, v.keys = map[vectord.TaskID]*task{}, map[vectord.TaskID][]*vectord.Decision{}, map[volatileKey]format.SubmittedEarlier{}
	v.order = make([]endedTask, 0, 64)
	v.last = volatileNumbers | uint64(now)<<20
}

func (v *volatile) number() uint64 {
	v.last++
	return v.last
}

// keep adds a terminal task, and drops the oldest one if there are too many.
func (v *volatile) keep(s *Scheduler, t *task) {
	v.done[t.id] = t
	if len(v.order) < volatileDoneMax {
		v.order = append(v.order, endedTask{t.id, t.Updated})
	} else {
		if oldest := v.done[v.order[v.at].id]; oldest != nil && oldest.Updated == v.order[v.at].at {
			v.forget(oldest)
		}
		v.order[v.at] = endedTask{t.id, t.Updated}
		v.at = (v.at + 1) % volatileDoneMax
	}
	if len(v.keys) > volatileKeysMax {
		for k, e := range v.keys {
			if s.tasks[e.ID] == nil && v.done[e.ID] == nil {
				delete(v.keys, k)
			}
		}
	}
}

func (v *volatile) forget(t *task) {
	t.queue.counts[t.Status]--
	delete(v.done, t.id)
	delete(v.decisions, t.id)
}

func (v *volatile) decide(t *task, decision *vectord.Decision) {
	if decision != nil {
		v.decisions[t.id] = append(v.decisions[t.id], decision)
	}
}
