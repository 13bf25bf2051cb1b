package scheduler

import "github.com/vectord/vectord/scheduler/sorted"

// timers sorts the tasks with a timer by the time of the timer. Tasks with the same time are in the
// order of submission.
type timers struct{ tasks sorted.List[*task] }

// set adds, moves or removes a task, depending on its due time.
func (h *timers) set(t *task) { h.move(t, t.due()) }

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
