package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file begins, renews and ends leases. The dispatcher chooses their tasks (poll.go).

// leaseBytesMax bounds the bodies of the tasks that one lease returns. A single larger task is
// returned alone.
const leaseBytesMax = 16 << 20

// Lease implements api.Tasks.
func (s tasksAPI) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	d, err := s.dispatcher()
	if err != nil {
		return nil, err
	}
	p, err := d.poll(ctx, &r)
	if err != nil {
		return nil, err
	}
	if len(p.chosen) == 0 {
		return nil, ctx.Err()
	}

	if p.waited {
		if err := reqctx.Recheck(ctx); err != nil {
			s.putBack(d, p, 0)
			return nil, err
		}
	}
	parents := reqctx.LeaseParents{Room: leaseBytesMax, Parent: s.parent}
	for i, c := range p.chosen {
		if err := parents.Add(ctx, c.task.id, c.size, c.dependsOn); err != nil {
			s.putBack(d, p, i)
			if i == 0 {
				return nil, err
			}
			break
		}
	}
	leased, err := s.grantAll(ctx, d, p, r.LeaseSeconds)
	for i := range leased {
		leased[i].Parents = parents.Parents(leased[i].ID)
		if leased[i].Steps > 0 {
			leased[i].StepsEpoch += s.firstEpoch
		}
		if s.interceptor.Load() != nil {
			leased[i].LimitedSteps = []string{"*"}
		}
	}
	return leased, err
}

// putBack returns the chosen tasks of a poll to their queues, except for the first n.
func (s *Scheduler) putBack(d *dispatcher, p *poll, n int) {
	s.state.Lock()
	defer s.unlockAndWake()
	d.putBack(p, n)
}

// grantAll leases the chosen tasks and returns the tasks that the agent has got.
func (s *Scheduler) grantAll(ctx context.Context, d *dispatcher, p *poll, leaseSeconds int) (out []api.Task, err error) {
	durable, volatile := commands.Grant{Agent: p.agent.id}, commands.Grant{Agent: p.agent.id}
	for _, c := range p.chosen {
		l, g := commands.Granted{ID: c.task.id, Function: c.function, LeaseSeconds: cmp.Or(leaseSeconds, c.leaseSeconds)}, &durable
		if !c.durable {
			l.Explained, g = c.decision, &volatile
		} else if c.decision != nil {
			l.Decision, _ = json.Marshal(c.decision) // cannot fail: it is our own type
		}
		g.Leases = append(slices.Grow(g.Leases, len(p.chosen)-len(g.Leases)), l)
	}
	if len(volatile.Leases) > 0 {
		out = make([]api.Task, 0, len(volatile.Leases)) // before the lock is taken
		s.inMemory(func(x *tx) {
			out = x.grant(out, &volatile)
			d.granted(p, false)
		})
	}
	if len(durable.Leases) > 0 {
		// Do not pass ctx itself: even if the client has gone, the outcome must be known before the
		// tasks are unreserved.
		var value any
		value, err = s.propose(context.WithoutCancel(ctx), durable.Append(nil))
		leased, _ := value.([]api.Task)
		if len(out) == 0 {
			out = leased
		} else {
			out = append(out, leased...)
		}
		s.state.Lock()
		d.granted(p, true)
		s.unlockAndWake()
	}
	for i := range out {
		if err == nil && out[i].Payload == nil {
			err = s.state.loadSpilled(&out[i])
		}
	}
	return out, err
}

// parent returns the outcome of a task, which is empty if the task is no longer kept.
func (s *Scheduler) parent(id api.TaskID) (p api.Parent, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	t, err := s.state.findWhole(id, s.now())
	if t != nil {
		p = api.Parent{TaskID: id, Type: t.new.Type, Status: t.Status, Result: t.Result, Error: t.Failure.Brief()}
	}
	return p, err
}

// grant leases tasks to an agent and appends them to leased, whose capacity must have zeroed room
// for them. It leaves out tasks that have changed since they were chosen, and tasks for which the
// agent or the budget has no room any more.
func (x *tx) grant(leased []api.Task, g *commands.Grant) []api.Task {
	a := x.s.agents[g.Agent]
	if a == nil {
		return nil
	}
	for _, l := range g.Leases {
		t := x.s.tasks[l.ID]
		if t != nil && t.Status == api.TaskQueued && x.heldBy(a) < a.config.Capacity && !x.exhausted() &&
			(t.new.AgentID == "" || t.new.AgentID == a.id) { // it may have been reassigned
			x.lease(t, a, l)
			leased = leased[:len(leased)+1]
			p := &leased[len(leased)-1]
			t.public(p)
			p.LimitedSteps, p.Attempts = t.queue.limitedSteps(), t.resumed()
		}
	}
	return leased
}

// resumed returns the previous attempt if it has crashed, or has failed or lost a task with steps.
// Agents cannot learn this from the task's error, which outlasts later waits.
func (t *task) resumed() []api.Attempt {
	if len(t.Earlier) == 0 || t.undoing() {
		return nil
	}
	a := t.Earlier[len(t.Earlier)-1]
	brokeOff := a.Outcome == api.AttemptFailed || a.Outcome == api.AttemptReleased || a.Outcome == api.AttemptReassigned
	if brokeOff && (t.Worked().Steps > 0 || a.Error != nil && crashed(a.Error)) {
		return []api.Attempt{a}
	}
	return nil
}

// heldBy returns how many leases count against an agent's capacity. Commands of the log count only
// the leases of durable tasks, because other replicas do not know the tasks that exist only in this
// node's memory.
func (x *tx) heldBy(a *agent) int {
	if x.batch != nil {
		return a.heldDurable
	}
	return len(a.held)
}

func (x *tx) lease(t *task, a *agent, l commands.Granted) {
	t.unshare()
	x.set(t, api.TaskRunning)
	t.Attempt++
	t.Series++
	t.Started, t.Agent = x.now, a.id
	t.Lease, t.LeaseSeconds = api.LeaseID(x.number()), l.LeaseSeconds
	t.LeaseExpires = x.now + int64(l.LeaseSeconds)*1000
	t.Preferred, t.Progress = "", nil
	if t.Work != nil {
		t.Work.Sent, t.Work.NeedsTurn = 0, ""
		if t.undoing() {
			t.Work.UndoBy = x.now + api.MaxUndoMillis
		}
		if t.Work.Parked { // the attempt that has parked it keeps the reason
			t.Failure = nil
		}
		t.setVersion(t.Work.Version, false)
	}
	x.bind(t, l.Function)
	a.hold(t)
	x.save(t)
	switch {
	case !t.queue.durable():
		x.s.volatile.decide(t, l.Explained)
	case len(l.Decision) > 0:
		x.batch.PutRow(commands.TableDecision, commands.DecisionKey(t.id, t.Attempt), l.Decision)
	}
	x.event(t, "leased")
}

// elected restarts every durable lease and the timeout of its attempt, so that both run for their
// full time from now on.
func (x *tx) elected() {
	x.s.renewFrom = 1
	x.renewLeases()
}

// renewLeases does the work of elected, from state.renewFrom on.
func (x *tx) renewLeases() {
	s := x.s
	for _, t := range s.ordered(func(t *task) bool {
		return t.Status == api.TaskRunning && t.queue.durable() && t.Seq >= s.renewFrom
	}) {
		if x.exhausted() {
			s.renewFrom = t.Seq
			saveCounter(x.batch, counterRenew, s.renewFrom)
			return
		}
		t.LeaseExpires = max(t.LeaseExpires, x.now+int64(t.LeaseSeconds)*1000)
		if t.new.TimeoutSeconds > 0 {
			t.RunAt = x.now
		}
		x.save(t)
	}
	s.renewFrom = 0
	x.batch.DeleteRow(commands.TableCounter, []byte(counterRenew))
}

// EndLeases ends all leases of an agent that has died. The agent's current attempts count as
// failed.
func (s *Scheduler) EndLeases(ctx context.Context, id, reason string) error {
	if err := s.endVolatile(id, reason); err != nil {
		return err
	}
	_, err := s.propose(ctx, commands.EncodeJSON(commands.CommandEndLeases, commands.AgentCommand{ID: id, Reason: reason}))
	return err
}

func (s *Scheduler) endVolatile(id, reason string) (err error) {
	if _, err := s.lead(); err != nil {
		return err
	}
	s.inMemory(func(x *tx) {
		if a := s.state.agents[id]; a != nil {
			_, err = x.endLeasesOf(a, reason)
		}
	})
	return err
}

// endLeases ends all leases of an agent that has died.
func (x *tx) endLeases(c commands.AgentCommand) (value any, refusal, err error) {
	a := x.s.agents[c.ID]
	if a == nil {
		return nil, errNoAgent(c.ID), nil
	}
	value, err = x.endLeasesOf(a, c.Reason)
	return value, nil, err
}

// endLeasesOf returns postponed if the budget was not enough for all leases, and otherwise nil.
func (x *tx) endLeasesOf(a *agent, reason string) (again any, err error) {
	held := make([]*task, 0, len(a.held))
	for _, t := range a.held {
		if t.queue.durable() == (x.batch != nil) {
			held = append(held, t)
		}
	}
	sortTasks(held)
	for _, t := range held {
		if x.exhausted() {
			return postponed{}, nil
		}
		if err := x.fail(t, api.TaskError{Code: api.ErrorAgentDied, Message: reason}, false, 0); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
