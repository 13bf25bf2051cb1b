package scheduler

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file lets a task wait without an agent, and without using an attempt: for its steps, or for
// a provider that is busy.
//
// A task that waits for steps is suspended. It resumes when one of them ends, because each may
// belong to a branch that can then go on. Only its children count together, so that a large fan-out
// costs one replay. The status shows the most demanding of its waits: input_required for a
// question, blocked for children and messages, and otherwise scheduled.

// A step or a task that is delayed again and again waits at least a tenth of the time since its
// first delay, within these bounds. So a short delay cannot cause millions of tries.
const (
	delayMillisMin = 100
	delayMillisMax = 60_000
)

// suspended reports whether the task waits for its steps.
func (t *task) suspended() bool { return t.Work != nil && t.Work.Wait.Suspended }

// release ends an attempt that the agent has given up without a failure.
func (x *tx) release(t *task, c *commands.Call) (refusal, err error) {
	switch {
	case t.CancelBy != 0 || !commands.Detailed(&c.TaskCall):
		return nil, x.giveBack(t, c.NotForMe)
	case c.NotForMe: // nobody else could take it, see screenHandBack
		if err := x.giveBack(t, true); err != nil {
			return nil, err
		}
		return nil, x.end(t, api.TaskFailed, new(c.Error))
	case c.Park:
		x.park(t, c.Error)
		return nil, nil
	case c.DelayMS != 0:
		return nil, x.delay(t, c)
	}
	w := x.waitOf(t)
	if refusal, err := w.read(c.WaitFor); refusal != nil || err != nil {
		return refusal, err
	}
	if err := x.forgetAnswers(t, w.j, c.Forget); err != nil || t.Status.Terminal() {
		return nil, err
	}
	return nil, w.begin()
}

// wait has the steps for which a task waits, during one command.
type wait struct {
	x *tx
	t *task
	j journal.Writer

	named  []*journal.Step          // in the order of their numbers
	byName map[string]*journal.Step // also has the members of races

	endedNow bool // the command has ended a step or a backoff
	decided  bool // the command has ended a race
}

func (x *tx) waitOf(t *task) *wait {
	return &wait{x: x, t: t, j: x.journal(t), byName: map[string]*journal.Step{}}
}

// read reads the named steps, and the members of the open races among them.
func (w *wait) read(names []string) (refusal, err error) {
	if refusal, err := w.readAll(names); refusal != nil || err != nil {
		return refusal, err
	}
	w.named = w.all()
	for _, race := range w.named {
		if race.Status.Ended() {
			continue
		}
		if refusal, err := w.readAll(race.Race); refusal != nil || err != nil {
			return refusal, err
		}
		for _, name := range race.Race {
			member := w.byName[name]
			if member.Kind == api.StepFunction || member.Kind == api.StepRace {
				return api.Refuse(api.KindConflict, api.CodeStepConflict, "wait_for: the %s %q cannot be in a race", member.Kind, name), nil
			}
			member.InRace = race.Number
		}
	}
	receiving := 0
	for _, step := range w.byName {
		if step.Kind == api.StepMessage && !step.Status.Ended() {
			receiving++
		}
	}
	return api.CheckRange("wait_for: steps that wait for messages", receiving, 0, api.MaxOpenReceives), nil
}

func (w *wait) readAll(names []string) (refusal, err error) {
	for _, name := range names {
		if w.byName[name] != nil {
			continue
		}
		step, err := w.j.Named(name)
		if err != nil {
			return nil, err
		}
		if !exists(step) {
			return api.Refuse(api.KindConflict, api.CodeStepConflict, "wait_for: task %s has no step %q", w.t.id, name), nil
		}
		w.byName[name] = step
	}
	return nil, nil
}

// all returns the steps that were read, in the order of their numbers.
func (w *wait) all() []*journal.Step {
	return slices.SortedFunc(maps.Values(w.byName), func(a, b *journal.Step) int { return cmp.Compare(a.Number, b.Number) })
}

// begin suspends the task, or queues it if it can go on already.
func (w *wait) begin() error {
	x, t := w.x, w.t
	if err := w.endDue(); err != nil {
		return err
	}
	over, lastEnd := w.over()
	if over && lastEnd <= t.Started && !w.endedNow { // the agent knew that, so the limit on releases must end its loop
		return x.giveBack(t, false)
	}
	state, runAt := w.link()
	status, outcome := api.TaskScheduled, api.AttemptWaiting
	switch {
	case over:
	case len(t.Work.Asking) > 0:
		status, outcome, t.Preferred = api.TaskInputRequired, api.AttemptInputRequired, t.Agent
	case state.Children > 0 || len(state.Receiving) > 0 || state.Alarm == 0:
		status = api.TaskBlocked
	}
	t.Series--
	x.attemptEnded(t, outcome, nil)
	if status != api.TaskInputRequired {
		x.event(t, "waiting")
	}
	if over {
		x.queue(t)
		return nil
	}
	x.set(t, status)
	t.Work.Wait, t.RunAt = state, runAt
	x.save(t)
	if status != api.TaskBlocked {
		x.event(t, status.String())
	}
	return nil
}

// endDue ends the steps that need not wait. A race whose member has ended comes first, so that no
// other member takes a message in vain. A message that is there comes before a time that is over.
func (w *wait) endDue() error {
	steps := w.all()
	byEnd := slices.SortedStableFunc(slices.Values(steps), func(a, b *journal.Step) int { return cmp.Compare(a.EndedAt, b.EndedAt) })
	for _, step := range byEnd {
		if step.Status.Ended() {
			if err := w.decide(step); err != nil {
				return err
			}
		}
	}
	for _, step := range steps {
		if step.Kind == api.StepMessage && !step.Status.Ended() {
			if _, err := w.receive(step); err != nil {
				return err
			}
		}
	}
	slices.SortStableFunc(steps, func(a, b *journal.Step) int { return cmp.Compare(a.Until, b.Until) })
	for _, step := range steps {
		var err error
		switch {
		case step.Status != api.StepWaiting:
		case step.Kind == api.StepTask && w.x.s.tasks[step.TaskID] == nil:
			err = w.end(step, nil, &api.TaskError{Code: api.ErrorChildLost})
		case step.Until != 0 && int64(step.Until) <= w.x.now:
			err = w.timeOut(step)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// over reports whether the task can go on, and when the last of the named steps has ended.
func (w *wait) over() (over bool, lastEnd int64) {
	children, open := false, false
	for _, step := range w.named {
		lastEnd = max(lastEnd, int64(step.EndedAt))
		if step.Kind == api.StepTask {
			children, open = true, open || !step.Status.Ended()
		} else if step.Status.Ended() || step.Kind == api.StepFunction && step.Until == 0 {
			over = true
		}
	}
	return over || children && !open, lastEnd
}

// link marks the open steps, so that their ends resume the task. It returns what the task waits
// for, and when its alarm rings.
func (w *wait) link() (state commands.Wait, runAt int64) {
	state.Suspended = true
	var asking []int
	for _, step := range w.named {
		if step.Kind == api.StepTask && !step.Status.Ended() {
			step.AwaitedBy = w.t.Attempt
			state.Children++
		}
		w.x.noteAwaited(w.j, step, w.t.Attempt)
	}
	for _, step := range w.all() {
		if step.Status.Ended() {
			continue
		}
		if step.Kind == api.StepTask || step.InRace != 0 {
			w.j.Put(step)
		}
		if step.Kind == api.StepQuestion && len(asking) < api.MaxOpenQuestions {
			asking = append(asking, step.Number)
		}
		if step.Kind == api.StepMessage {
			state.Receiving = append(state.Receiving, step.Number)
		}
		// The clock may have gone back since the step began.
		if at := min(int64(step.Until), w.x.now+int64(step.Until-step.StartedAt)); step.Until != 0 && (runAt == 0 || at < runAt) {
			state.Alarm, runAt = step.Number, at
		}
	}
	w.t.Work.Asking = asking
	return state, runAt
}

// end ends an open step, and the race that it wins.
func (w *wait) end(step *journal.Step, result []byte, failure *api.TaskError) error {
	step.Order = w.t.nextOrder(step.Kind)
	w.j.End(step, w.x.now, result, failure)
	w.closed(step)
	return w.decide(step)
}

// closed notes that a step is no longer open.
func (w *wait) closed(step *journal.Step) {
	w.endedNow = true
	if step.Kind == api.StepQuestion {
		work := w.t.Work
		work.Asking = slices.DeleteFunc(slices.Clone(work.Asking), func(n int) bool { return n == step.Number })
	}
}

// decide makes a step the winner of its race, if that is open. The other members are cancelled,
// except for children, which another wait may need.
//
// A race stays open once its task is undoing its work. Otherwise the next replay would get a winner
// where the function has got the stop.
func (w *wait) decide(winner *journal.Step) error {
	if winner.InRace == 0 || w.t.undoing() {
		return nil
	}
	race, err := w.j.Step(winner.InRace)
	if race == nil || race.Status.Ended() || !slices.Contains(race.Race, winner.Name) {
		return err
	}
	race = cmp.Or(w.byName[race.Name], race)
	name, _ := json.Marshal(winner.Name) // cannot fail: it is a text
	race.Order = w.t.nextOrder(race.Kind)
	w.j.End(race, w.x.now, name, nil)
	w.endedNow, w.decided = true, true
	for _, name := range race.Race {
		loser := w.byName[name]
		if loser == nil {
			if loser, err = w.j.Named(name); err != nil {
				return err
			}
		}
		if exists(loser) && !loser.Status.Ended() && loser.Kind != api.StepTask {
			loser.Status, loser.EndedAt = api.StepCancelled, api.Timestamp(w.x.now)
			loser.Order = race.Order
			w.j.Put(loser)
			w.closed(loser)
		}
	}
	return nil
}

// timeOut ends the time for which a step waits: a sleep, a backoff or a timeout.
func (w *wait) timeOut(step *journal.Step) error {
	switch step.Kind {
	case api.StepFunction:
		step.Until, w.endedNow = 0, true
		w.j.Put(step)
		return nil
	case api.StepSleep:
		return w.end(step, nil, nil)
	}
	what := map[api.StepKind]string{api.StepQuestion: "answer", api.StepMessage: "message"}[step.Kind]
	return w.end(step, nil, &api.TaskError{Code: api.ErrorStepTimeout,
		Message: fmt.Sprintf("the step %q got no %s within %v", step.Name, what, millis(int64(step.Until-step.StartedAt)))})
}

// ring resumes a suspended task whose RunAt has come. Its alarm counts as over, even if a client
// has moved RunAt or the clock has gone back.
func (x *tx) ring(t *task) error {
	w := x.waitOf(t)
	step, err := w.j.Step(t.Work.Wait.Alarm)
	if step != nil && !step.Status.Ended() { // a salvaged store may lack it
		err = w.timeOut(step)
	}
	x.queue(t)
	return err
}

// resume queues a suspended task because one of its steps has ended. It saves any other task.
func (x *tx) resume(t *task) {
	if t.suspended() {
		x.queue(t)
	} else {
		x.save(t)
	}
}

// delay makes a task wait because its agent has asked for that.
func (x *tx) delay(t *task, c *commands.Call) error {
	if c.WholeQueue {
		if err := x.delayQueue(t.queue, c.DelayMS); err != nil {
			return err
		}
	}
	reason := c.Error
	reason.Code = cmp.Or(reason.Code, api.ErrorDelayed)
	w := t.NeedWork()
	w.DelayedSince = min(cmp.Or(w.DelayedSince, x.now), x.now)
	delayed := x.now - w.DelayedSince
	if !t.mayDelay(delayed) {
		return x.fail(t, reason, false, c.DelayMS)
	}
	t.Series--
	t.Failure = &reason
	x.attemptEnded(t, api.AttemptDelayed, &reason)
	x.event(t, "delayed")
	x.schedule(t, x.now+delayMillis(c.DelayMS, delayed))
	return nil
}

// mayDelay reports whether another delay is free, after delays for so many milliseconds.
func (t *task) mayDelay(delayed int64) bool {
	return t.asked.Deadline != 0 || delayed < api.MaxDelayedMillis
}

func delayMillis(wanted, delayed int64) int64 {
	return max(wanted, delayMillisMin, min(delayed/10, delayMillisMax))
}

// delayQueue keeps the tasks of a queue from being leased for a time.
func (x *tx) delayQueue(q *queue, millis int64) error {
	if x.now+millis <= q.delayedUntil {
		return nil
	}
	q.delayedUntil = x.now + millis
	return x.saveQueue(q)
}

// parentStep returns the step that has called a task, or nil if there is none any more.
func (x *tx) parentStep(child *task) (j journal.Writer, step *journal.Step, err error) {
	w := child.Work
	if w == nil || w.ParentStep == 0 {
		return j, nil, nil
	}
	j, ok := x.relativeJournal(child, w.Parent)
	if !ok {
		return j, nil, nil
	}
	if step, err = j.Step(w.ParentStep); step == nil || step.TaskID != child.id {
		return j, nil, err
	}
	return j, step, nil
}

// childEnded copies the outcome of a task into the step that has called it, so that the parent
// keeps it however long it lives. It resumes the parent if that has waited for no other child.
func (x *tx) childEnded(child *task) error {
	j, step, err := x.parentStep(child)
	if step == nil && err == nil {
		x.forgottenChildEnded(child)
	}
	if step == nil || step.Status != api.StepWaiting {
		return err
	}
	result, failure := child.Result, (*api.TaskError)(nil)
	switch child.Status {
	case api.TaskFailed:
		result, failure = nil, child.Failure.Brief()
	case api.TaskCancelled:
		result, failure = nil, new(errChildCancelled)
	}
	defer x.noteAwaited(j, step, step.AwaitedBy) // its end clears the field
	parent := x.s.tasks[child.Work.Parent]
	if parent == nil || !parent.suspended() { // its next wait decides the races
		step.Order, err = x.orderOfChild(child.Work.Parent)
		j.End(step, x.now, result, failure)
		return err
	}
	w, awaited := x.waitOf(parent), step.AwaitedBy == parent.Attempt
	if err := w.end(step, result, failure); err != nil {
		return err
	}
	if awaited {
		parent.Work.Wait.Children--
	}
	switch {
	case w.decided || awaited && parent.Work.Wait.Children == 0:
		x.queue(parent)
	case awaited:
		x.save(parent)
	}
	return nil
}
