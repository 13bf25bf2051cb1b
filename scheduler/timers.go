package scheduler

import (
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/scheduler/sorted"
)

// timers sorts the tasks with a timer by the time of the timer. Tasks with the same time are in the
// order of submission.
type timers struct {
	tasks sorted.List[*task]
	jump  clock.Jump // the last one of the log's time; it postpones deadlines
}

// set adds, moves or removes a task, depending on its due time.
func (h *timers) set(t *task) { h.move(t, t.due(h.jump)) }

func (h *timers) remove(t *task) { h.move(t, 0) }

func (h *timers) move(t *task, at int64) {
	h.tasks.Move(t, t.Seq, t.timer, at)
	t.timer = at
}

// next returns the first task and its due time, or nil if there is none.
func (h *timers) next() (*task, int64) {
	t, key := h.tasks.First()
	return t, key.At
}

func (s *Scheduler) timersOf(t *task) *timers {
	if t.queue.durable() {
		return &s.timers
	}
	return &s.volatile.timers
}
