package scheduler

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file records in which order a function gets the outcomes of its steps, so that a replay can
// keep that order. A function gets the outcome of a function step when the agent has reported it.
// It gets a wait's outcome only in its next attempt, however early the wait has ended. So each
// attempt has a range of orders: its function steps count from the start, and waits share the end.

// ordersPerAttempt is the length of that range. An attempt ends at most api.MaxSteps steps.
const ordersPerAttempt = 10 * api.MaxSteps

func firstOrder(attempt int) int64 { return int64(attempt) * ordersPerAttempt }

func orderOfWaits(attempt int) int64 { return firstOrder(attempt+1) - 1 }

// beginOrdering makes the steps of a running task get orders.
func (t *task) beginOrdering() {
	w := t.NeedWork()
	w.LastOrder = max(w.LastOrder, firstOrder(t.Attempt))
}

// nextOrder returns the order of a step that ends now, or 0 if the task has none yet. The history
// of the task must be loaded. For a function step, the caller saves the task.
func (t *task) nextOrder(kind api.StepKind) int64 {
	switch w := t.Work; {
	case w == nil || w.LastOrder == 0:
		return 0
	case kind != api.StepFunction:
		return orderOfWaits(t.Attempt)
	default:
		w.LastOrder++
		return w.LastOrder
	}
}

// place stores with a step where its function was, and the version of its code.
func (x *tx) place(t *task, step *journal.Step, p api.StepPlace) {
	step.StepPlace = p
	if a := x.s.agents[t.Agent]; a != nil {
		step.Version = a.config.Version
	}
}

// reorder notes that an outcome was taken back. It will come again after all others, although some
// of them depend on it. So no replay may wait for the parallel groups of the steps so far.
func (t *task) reorder() {
	if t.Work.LastOrder != 0 {
		t.Work.Reordered = t.Attempt
	}
}

// withoutPlaces returns an exported task in a form that the first release can store.
func withoutPlaces(e api.ExportedTask) api.ExportedTask {
	e.Steps = slices.Clone(e.Steps)
	for i := range e.Steps {
		s := &e.Steps[i]
		s.StepPlace, s.Version, s.Order = api.StepPlace{}, "", 0
	}
	return e
}

// hideEnd makes a wait look open if it has ended during an attempt.
func hideEnd(step *journal.Step, attempt int) {
	if attempt == 0 || step.Order != orderOfWaits(attempt) {
		return
	}

	step.Status, step.Order, step.EndedAt = api.StepWaiting, 0, 0
	step.Error, step.ResultBytes = nil, 0
}

// orderOfChild returns the order of a child that ends now. Its parent may have ended.
func (x *tx) orderOfChild(parentID api.TaskID) (int64, error) {
	parent := x.s.tasks[parentID]
	if parent != nil {
		x.load(parent)
		return parent.nextOrder(api.StepTask), nil
	}

	header, err := x.terminal(parentID)
	if header == nil || header.Work == nil || header.Work.LastOrder == 0 {
		return 0, err
	}
	return orderOfWaits(header.Attempt), nil
}
