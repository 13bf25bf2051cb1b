package scheduler

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file has the tries of function steps. An agent reports how each try has ended, and the
// server decides whether there is another one, and when. The agent shows an error to its function
// only after the step has failed for good. So every run of the function sees the same outcome.

// storeTry stores the report about a try. It ignores one about a try that has ended before.
func (x *tx) storeTry(t *task, j journal.Writer, n *api.NewStep, step *journal.Step) error {
	if step.Status.Ended() || n.Failures < step.Failures {
		return nil
	}
	w := t.Work
	step.Attempt, step.Type = t.Attempt, n.Type
	w.Undone = w.Undone || t.undoing()
	if n.Running {
		x.beginTry(t, step, n.DelayMS)
		j.Put(step)
		return nil
	}
	step.Until, step.Admitted = 0, false
	delayed := n.Error != nil && n.DelayMS > 0 // by a provider, which says nothing about the agent
	if a := x.s.agents[t.Agent]; a != nil && !delayed && (n.Error != nil || step.Failures > 0) {
		x.s.listener.tryEnded(t, a, n.Error != nil)
	}

	backoff, again := int64(0), false
	if n.Error != nil {
		step.Failures++
		backoff, again = x.backoff(t, step, &n.StepTry)
	}
	if again {
		step.Status, step.Error, step.Until = api.StepWaiting, n.Error, api.Timestamp(x.now+max(backoff, 1))
		j.Put(step)
		t.Failure = &api.TaskError{Code: n.Error.Code, Message: n.Error.Message, Step: step.Name}
	} else {
		x.progressed(t)
		w.StepBytes, w.Forgotten = w.StepBytes+len(n.Result), 0
		step.Order = t.nextOrder(step.Kind)
		j.End(step, x.now, n.Result, n.Error)
		if t.Failure != nil && t.Failure.Step == step.Name {
			t.Failure = nil
		}
	}
	if n.WholeQueue {
		if err := x.delayQueue(t.queue, n.DelayMS); err != nil {
			return err
		}
	}
	return x.toStream(t, func() error { return j.Discard(w, step.Name, n.Error == nil, t.Attempt, x.now) })
}

// beginTry lets a try begin, unless it must wait for its turn under a rate limit. See admitSteps.
func (x *tx) beginTry(t *task, step *journal.Step, waitMillis int64) {
	switch {
	case waitMillis > turnMillisMax:
		step.Status, step.Until, t.Work.NeedsTurn = api.StepWaiting, api.Timestamp(x.now+waitMillis), step.Name
	case waitMillis > 0:
		step.Status, step.Until, step.Admitted = api.StepWaiting, api.Timestamp(x.now+waitMillis), true
	case !step.Admitted || int64(step.Until) <= x.now:
		step.Status, step.Until, step.Admitted = api.StepRunning, 0, false
	}
}

// backoff returns how long a step waits after a failed try, or false if it has failed for good.
func (x *tx) backoff(t *task, step *journal.Step, try *api.StepTry) (millis int64, again bool) {
	if delayed := x.now - int64(step.StartedAt); try.DelayMS > 0 && t.mayDelay(delayed) {
		step.Delays++
		return delayMillis(try.DelayMS, delayed), true
	}
	failures := step.Failures - step.Delays
	if failures > *cmp.Or(try.MaxRetries, new(t.limit()-1)) {
		return 0, false
	}
	b := t.queue.config.Backoff
	b.InitialMS = cmp.Or(try.BackoffMS, b.InitialMS)
	b.MaxMS = cmp.Or(try.MaxBackoffMS, max(b.MaxMS, b.InitialMS))
	return max(commands.Backoff(b, t.id, step.Number*api.MaxAttempts+failures, failures), try.DelayMS), true
}

// limitedSteps returns the patterns of the steps that the queue's rate limits count.
func (q *queue) limitedSteps() (patterns []string) {
	for _, limit := range [...]*api.RateLimit{&q.config.RateLimit, &q.config.Fairness.RateLimitPerKey} {
		if limit.Steps != "" && limit.PerSecond > 0 {
			patterns = append(patterns, limit.Steps)
		}
	}
	return patterns
}

// admitSteps returns the steps of a heartbeat as they are proposed. It reserves a turn for each try
// that begins under a rate limit, and notes in DelayMS how long the try must wait for that turn.
// Only the leader has the limits, so the command carries their decision.
func (s *Scheduler) admitSteps(c *api.TaskCall) ([]api.NewStep, error) {
	if !slices.ContainsFunc(c.Steps, func(n api.NewStep) bool { return n.Running }) {
		return c.Steps, nil
	}
	s.state.Lock()
	defer s.state.Unlock()
	if _, err := s.dispatcher(); err != nil {
		return nil, err
	}
	t := s.state.tasks[c.ID]
	if t == nil || t.Status != api.TaskRunning || t.Lease != c.LeaseID || t.queue.limitedSteps() == nil {
		return c.Steps, nil
	}
	steps, j := slices.Clone(c.Steps), s.state.recorded(t)
	for i := range steps {
		n := &steps[i]
		if !n.Running {
			continue
		}
		step, err := j.Named(n.Name)
		if err != nil {
			return nil, err
		}
		repeated := exists(step) && step.Status == api.StepRunning && step.Attempt == t.Attempt
		if !exists(step) || !step.Admitted && !step.Status.Ended() && !repeated {
			n.DelayMS = t.queue.limits.requestTurn(t, n.Name, s.now())
		}
	}
	return steps, nil
}
