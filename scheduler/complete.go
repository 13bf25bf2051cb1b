package scheduler

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file has the calls that agents make about their tasks: complete, fail, release and
// heartbeat.

var preparedCalls commands.Pool[commands.Call]

// CallOne implements api.Tasks.
func (s tasksAPI) CallOne(ctx context.Context, call api.TaskCall) (api.CallOutcome, error) {
	return backend.OnlyOutcome(s.Call(ctx, []api.TaskCall{call}))
}

// Call implements api.Tasks.
func (s tasksAPI) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return effect.Whole(ctx, func(ctx context.Context) ([]api.CallOutcome, error) {
		if s.o.Manual {
			return s.callManually(ctx, calls)
		}
		return s.callAll(ctx, calls)
	})
}

func (s *Scheduler) callAll(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	out, err := s.callOnce(ctx, calls)
	for i := range out {
		// The points were prepared for a collection that is just being spread. The next preparation
		// waits for its new shards.
		for out[i].Err != nil && api.CodeOf(out[i].Err) == api.CodeShardReplaced {
			again, err := s.callOnce(ctx, calls[i:i+1])
			if err != nil {
				return nil, err
			}
			out[i] = again[0]
		}
	}
	return out, err
}

func (s *Scheduler) callOnce(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	if len(calls) < 1 || len(calls) > api.MaxTaskBatch {
		return nil, api.Errorf(api.KindUnprocessable,
			"calls: %d of them, must be from 1 to %d", len(calls), api.MaxTaskBatch)
	}
	if _, err := s.lead(); err != nil {
		return nil, err
	}
	out := make([]api.CallOutcome, len(calls))
	var durable, volatile []commands.Call
	var indexes, volatileIndexes []int
	numbered := numbersMax
	for i := range calls {
		if out[i].Err = calls[i].Check(); out[i].Err != nil {
			continue
		}
		c, err := s.prepareCall(ctx, &calls[i])
		followUps := len(c.Writes.Outbox) // like follow-up tasks, outbox messages take numbers of the command
		for j := range c.Submits {
			followUps += len(c.Submits[j].Tasks)
		}
		if err == nil && followUps > numbered {
			err = api.Errorf(api.KindTooLarge,
				"tasks: the completions of one request submit more than %d of them", numbersMax)
			if c.Writes.Release != nil {
				c.Writes.Release()
			}
		}
		if err != nil {
			out[i].Err = err
			continue
		}
		numbered -= followUps
		// Apply the call right away: preparing the next call may wait for the scopes that this call
		// has locked.
		if c.Writes.Release != nil {
			if out[i], err = s.callAlone(ctx, c); err != nil {
				return nil, err
			}
			continue
		}
		if calls[i].LeaseID >= volatileNumbers {
			if volatile == nil {
				volatile, volatileIndexes = preparedCalls.Get(len(calls)-i), make([]int, 0, len(calls)-i)
			}
			volatile, volatileIndexes = append(volatile, c), append(volatileIndexes, i)
		} else {
			if durable == nil {
				durable, indexes = preparedCalls.Get(len(calls)-i), make([]int, 0, len(calls)-i)
			}
			durable, indexes = append(durable, c), append(indexes, i)
		}
	}
	if len(volatile) > 0 {
		var results []api.CallOutcome
		var err error
		s.inMemory(func(x *tx) { results, err = x.calls(volatile) })
		if err != nil {
			return nil, err
		}
		noteResult(ctx, results)
		for i, at := range volatileIndexes {
			out[at] = finishCall(&volatile[i], results[i])
		}
	}
	if len(durable) > 0 {
		results, err := proposeEach(ctx, s, durable, func(calls []commands.Call) []byte { return commands.AppendCalls(nil, calls) },
			func(err error) api.CallOutcome { return api.CallOutcome{Err: err} })
		if err != nil {
			return nil, err
		}
		for i, at := range indexes {
			out[at] = finishCall(&durable[i], results[i])
		}
	}
	preparedCalls.Put(volatile)
	preparedCalls.Put(durable)
	s.state.outbox.Await(ctx, calls, out)
	return out, nil
}

// AwaitDelivered waits until the outbox messages that wait for a log now are delivered.
func (s *Scheduler) AwaitDelivered(ctx context.Context, log uint32) error {
	return s.state.outbox.AwaitLog(ctx, log)
}

// callAlone applies a call with memories.
func (s *Scheduler) callAlone(ctx context.Context, c commands.Call) (api.CallOutcome, error) {
	value, err := s.proposeHolding(ctx, commands.AppendCalls(nil, []commands.Call{c}), c.Writes.Release)
	if err != nil {
		return api.CallOutcome{}, err
	}
	return finishCall(&c, value.([]api.CallOutcome)[0]), nil
}

// finishCall counts the writes of an applied call, and returns its outcome for the client.
func finishCall(c *commands.Call, result api.CallOutcome) api.CallOutcome {
	commands.AsRequested(c.Submits, result.Tasks)
	if result.Err == nil && !result.Repeated {
		result.Memories = c.Writes.Memories
		c.Writes.Committed()
	}
	return result
}

// prepareCall converts the effects of a completion to the form in which they are applied. If the
// task is completed already, because the client repeats the call, the effects are left out: they
// would be decided anew, and perhaps refused, although the first call has stored them.
func (s *Scheduler) prepareCall(ctx context.Context, c *api.TaskCall) (_ commands.Call, err error) {
	plain := commands.Call{TaskCall: *c}
	if c.Kind == api.CallHeartbeat {
		return s.prepareHeartbeat(ctx, c)
	}
	if c.Kind == api.CallRelease && c.NotForMe {
		plain.Error, err = s.screenHandBack(ctx, c)
		return plain, err
	}
	if c.Kind != api.CallComplete || c.Effects.Empty() || s.completed(c) {
		return plain, nil
	}
	p, err := s.prepareEffects(ctx, c)
	if err != nil && s.completed(c) { // by a call that was on its way
		return plain, nil
	}
	return p, err
}

// prepareHeartbeat adds the leader's decisions to the steps of a heartbeat.
func (s *Scheduler) prepareHeartbeat(ctx context.Context, c *api.TaskCall) (p commands.Call, err error) {
	p.TaskCall = *c
	p.Placed = len(c.Steps) > 0 && s.hasVersion(logversion.Second)
	if p.Submits, err = s.prepareChildren(ctx, c); err != nil {
		return p, err
	}
	if p.Steps, err = s.admitSteps(c); err != nil {
		return p, err
	}

	p.Steps, err = s.screenDelegations(ctx, c, p.Steps, p.Submits)
	return p, err
}

// completed reports whether a task was completed under the lease of the call.
func (s *Scheduler) completed(c *api.TaskCall) bool {
	s.state.Lock()
	defer s.state.Unlock()
	t, err := s.state.find(c.ID, s.now())
	return err == nil && t != nil && t.Status == api.TaskCompleted && t.Lease == c.LeaseID
}

func (s *Scheduler) prepareEffects(ctx context.Context, c *api.TaskCall) (p commands.Call, err error) {
	p.TaskCall = *c
	if len(c.Effects.Points) > 0 || c.Effects.Memories != nil {
		if s.o.Points == nil {
			return p, api.Errorf(api.KindUnsupported,
				"completions cannot write points or memories here, as there are no collections")
		}
		if c.LeaseID >= volatileNumbers {
			return p, api.Errorf(api.KindInvalid,
				"points cannot come with the completion of a task that is in memory only")
		}
	}

	tasks, describe := c.Effects.FollowUps()
	if p.Submits, err = s.prepareGraph(ctx, "", tasks, describe); err != nil {
		return p, err
	}
	if len(c.Effects.Points) > 0 || c.Effects.Memories != nil { // last, because it may lock memory scopes
		p.Writes, err = s.o.Points.PrepareWrites(ctx, s.sourced(ctx, &c.Effects, c.ID))
	}
	return p, err
}

// sourced fills in missing fields of the memories in e. A memory without a source gets the task as
// its source. A memory without an author gets the task's agent as its author.
func (s *Scheduler) sourced(ctx context.Context, e *api.Effects, id api.TaskID) *api.Effects {
	if e.Memories == nil {
		return e
	}
	agent := ""
	if t, err := s.Tasks().Get(ctx, id); err == nil { // otherwise the completion is refused later
		agent = t.Agent
	}
	return e.From(id, agent)
}

// calls applies the calls that agents make about their tasks. A refused call does not affect the
// others. If the budget is used up, the last calls get no outcome.
func (x *tx) calls(calls []commands.Call) ([]api.CallOutcome, error) {
	out := make([]api.CallOutcome, len(calls))
	for i := range calls {
		if x.exhausted() {
			return out[:i], nil
		}
		var err error
		if out[i], err = x.call(&calls[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (x *tx) call(c *commands.Call) (api.CallOutcome, error) {
	t := x.s.tasks[c.ID]
	if t == nil {
		return x.lateCall(c)
	}
	if t.Status != api.TaskRunning || t.Lease != c.LeaseID {
		return api.CallOutcome{Err: errLeaseLost(c.ID)}, nil
	}
	if a := x.s.agents[t.Agent]; a != nil {
		a.calledAt.Store(x.now)
		a.signs.Add(1)
	}
	switch c.Kind {
	case api.CallComplete:
		return x.complete(t, c)
	case api.CallFail:
		backoff := int64(-1)
		if c.RetryAfterMS > 0 {
			backoff = c.RetryAfterMS
		}
		err := x.fail(t, c.Error, c.Final, backoff)
		return api.CallOutcome{Status: t.Status}, err
	case api.CallRelease:
		return t.outcome(x.release(t, c))
	case api.CallHeartbeat:
		return x.heartbeat(t, c)
	case api.CallRequestInput:
		return t.outcome(x.ask(t, c.Request, c.Step))
	}
	return api.CallOutcome{Status: t.Status}, nil
}

// outcome returns the response to a call that has changed the status of the task, or was refused.
func (t *task) outcome(refusal, err error) (api.CallOutcome, error) {
	if refusal != nil {
		return api.CallOutcome{Err: refusal}, err
	}
	return api.CallOutcome{Status: t.Status}, err
}

// heartbeat extends a lease, and stores what the agent reports.
func (x *tx) heartbeat(t *task, c *commands.Call) (out api.CallOutcome, err error) {
	if commands.Detailed(&c.TaskCall) {
		if out, err = x.record(t, c); out.Err != nil || err != nil {
			return out, err
		}
	}
	t.LeaseExpires = x.now + int64(cmp.Or(c.Extend, t.LeaseSeconds))*1000
	t.Updated = x.now
	if len(c.Progress) > 0 {
		t.Progress = bytes.Clone(c.Progress)
		x.event(t, "progress")
	}
	x.save(t)
	out.Status, out.LeaseExpiresAt, out.CancelRequested = t.Status, api.Timestamp(t.LeaseExpires), t.CancelBy != 0
	return out, nil
}

// complete completes a task together with all effects of the completion. If one effect is refused,
// the completion is refused.
func (x *tx) complete(t *task, c *commands.Call) (api.CallOutcome, error) {
	// A stop has come too late if all steps have their effects. It ends only the follow-up tasks.
	stopped := t.Worked().Stop != ""
	if refusal := t.checkResult(c.Result); refusal != nil {
		return api.CallOutcome{Err: refusal}, nil
	}
	if refusal, err := x.checkFollowUps(t, c); refusal != nil || err != nil {
		return api.CallOutcome{Err: refusal}, err
	}
	if refusal, err := x.applyWrites(t.id, &c.Writes); refusal != nil || err != nil {
		return api.CallOutcome{Err: refusal}, err
	}
	if err := x.learnFromCompletion(t); err != nil {
		return api.CallOutcome{}, err
	}
	t.Result = bytes.Clone(c.Result)
	t.Fingerprint = commands.FingerprintOfResult(c.Result)
	t.Failure = nil
	// Count references to the states of the follow-up tasks until these tasks are submitted.
	// Otherwise the states may expire when the completed task ends, if it holds the last
	// references.
	for i := range c.Submits {
		for j := range c.Submits[i].Tasks {
			refs := c.Submits[i].Tasks[j].New.StateRefs
			x.s.shared.Refer(refs, t.queue.durable())
			defer x.s.shared.Release(refs, t.queue.durable())
			adoptChild(t, x.journal(t), &c.Submits[i].Tasks[j], 0)
		}
	}
	if err := x.end(t, api.TaskCompleted, nil); err != nil {
		return api.CallOutcome{}, err
	}
	x.ending = t.id
	defer func() { x.ending = api.TaskID{} }()

	out := api.CallOutcome{Status: t.Status}
	for i := range c.Submits {
		followUps, refusal, err := x.submitChecked(&c.Submits[i])
		if err != nil {
			return out, err
		}
		if refusal != nil {
			out.Err = fmt.Errorf("task %s is completed, but lacks a follow-up task: %w", t.id, refusal)
		}
		for j := range followUps {
			out.Tasks = append(out.Tasks, followUps[j].TaskID)
		}
	}
	if stopped || t.Worked().RunCancelled {
		return out, x.cancelFollowUps(t, out.Tasks)
	}
	return out, nil
}

// cancelFollowUps cancels the tasks that a task has submitted after its run was cancelled.
func (x *tx) cancelFollowUps(t *task, ids []api.TaskID) (err error) {
	for i := len(ids) - 1; i >= 0 && err == nil; i-- {
		if next := x.s.tasks[ids[i]]; next != nil && next.run() == t.run() { // an idempotency key may name another
			err = x.stop(next, api.ErrorCancelled)
		}
	}
	return err
}

// checkFollowUps returns the refusal for a completion of t whose follow-up tasks cannot all be
// submitted.
func (x *tx) checkFollowUps(t *task, c *commands.Call) (refusal, err error) {
	if len(c.Submits) == 0 {
		return nil, nil
	}
	x.ending = t.id
	refusal, err = x.checkSubmits(c)
	x.ending = api.TaskID{}
	return refusal, err
}

func (x *tx) checkSubmits(c *commands.Call) (refusal, err error) {
	earlier := newChecked()
	for i := range c.Submits {
		config, refusal, err := x.configFor(&c.Submits[i])
		switch {
		case err != nil:
			return nil, err
		case api.KindOf(refusal) == api.KindConflict:
			return api.Errorf(api.KindInvalid,
				"tasks: the durability of queue %q is %q, unlike that of the task's own queue", c.Submits[i].Queue, config.Durability), nil
		case refusal != nil:
			return refusal, nil
		}
		if _, refusal, err := x.checkTasks(&c.Submits[i], config, true, earlier); refusal != nil || err != nil {
			return refusal, err
		}
	}
	return nil, nil
}

// giveBack queues a task that its agent has released. The attempt counts only if the task was
// released too often, so that no agent can repeat a task without end. Hand-backs have their own
// limit, see handbacks.go.
func (x *tx) giveBack(t *task, notForMe bool) error {
	switch {
	case t.CancelBy != 0:
		return x.stopped(t, t.stopCode())
	case !notForMe && t.Releases-len(t.Declined) >= api.MaxReleases:
		return x.fail(t, api.TaskError{Code: api.ErrorTooManyReleases,
			Message: fmt.Sprintf("agents gave the task back more than %d times", api.MaxReleases)}, false, -1)
	}
	t.Series--
	t.Releases++
	outcome := api.AttemptReleased
	if notForMe {
		if err := x.handBack(t); err != nil {
			return err
		}
		outcome = api.AttemptHandedBack
	}
	x.attemptEnded(t, outcome, nil)
	x.event(t, string(outcome))
	x.queue(t)
	return nil
}

// lateCall answers a call for a task that is terminal or does not exist.
func (x *tx) lateCall(c *commands.Call) (api.CallOutcome, error) {
	h, err := x.terminal(c.ID)
	switch {
	case err != nil:
		return api.CallOutcome{}, err
	case h == nil:
		return api.CallOutcome{Err: errNoTask(c.ID)}, nil
	case c.Kind == api.CallComplete && h.Status == api.TaskCompleted && h.Lease == c.LeaseID:
		if h.Fingerprint == commands.FingerprintOfResult(c.Result) || commands.SameValue(h.Result, c.Result) {
			return api.CallOutcome{Status: h.Status, Repeated: true}, nil
		}
		return api.CallOutcome{Err: api.Refuse(api.KindConflict, api.CodeTaskTerminal,
			"task %s was completed under this lease with another result", c.ID)}, nil
	case h.Lease != c.LeaseID:
		return api.CallOutcome{Err: errLeaseLost(c.ID)}, nil
	}
	return api.CallOutcome{Err: api.Refuse(api.KindConflict, api.CodeTaskTerminal,
		"task %s is %s", c.ID, h.Status)}, nil
}
