package scheduler

import (
	"context"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file has the corrections of routing, and the examples that a queue learns from them.

// Reassign implements api.Router.
func (s routerAPI) Reassign(ctx context.Context, id api.TaskID, agent string) (api.Task, error) {
	if err := api.CheckName("agent_id", agent); err != nil {
		return api.Task{}, err
	}
	t, err := s.change(ctx, id, commands.EncodeJSON(commands.CommandReassign, commands.Reassign{ID: id, Agent: agent}))
	if err == nil {
		s.awaitTrainingOf(ctx, t.Queue, withExamples)
	}
	return t, err
}

// Examples implements api.Router.
func (s routerAPI) Examples(_ context.Context, queue string, trade api.TradeID) ([]api.RoutingExample, error) {
	s.state.Lock()
	defer s.state.Unlock()
	q := s.state.queues[queue]
	if q == nil {
		return nil, errNoQueue(queue)
	}

	selector := api.ExampleSelector{TradeID: trade}
	list := []api.RoutingExample{}
	for _, e := range slices.Backward(q.examples.All()) {
		if selector.Selects(&e.RoutingExample) {
			list = append(list, e.RoutingExample)
		}
	}
	return list, nil
}

// ForgetAllExamples implements api.Router.
func (s routerAPI) ForgetAllExamples(ctx context.Context, queue string) (int, error) {
	return s.ForgetExamples(ctx, queue, api.ExampleSelector{})
}

// ForgetExamples implements api.Router.
func (s routerAPI) ForgetExamples(ctx context.Context, queue string, c api.ExampleSelector) (int, error) {
	value, err := s.propose(ctx, commands.EncodeJSON(commands.CommandForgetExamples, commands.ForgetExamples{Queue: queue, Select: c}))
	if err != nil {
		return 0, err
	}
	s.awaitTrainingOf(ctx, queue, withExamples)
	return value.(int), nil
}

// handBack notes that a running task is not for its agent. The caller queues the task.
func (x *tx) handBack(t *task) error {
	if t.new.AgentID != "" { // the task would otherwise wait for this agent forever
		if _, err := x.changeBody(t, func(n *api.NewTask) { n.AgentID = "" }); err != nil {
			return err
		}
		t.new.AgentID = ""
	}
	d := commands.Decline{Agent: t.Agent}
	if a := x.s.agents[t.Agent]; a != nil {
		d.Trade = a.descriptionFor(t).Trade
	}
	t.Declined = append(slices.Clip(t.Declined), d)
	t.unbind()
	if d.Trade == 0 {
		return nil
	}
	return x.learn(t, nil, api.ExampleHandedBack)
}

// reassign makes a task wait for one agent. A running attempt ends, and does not count.
func (x *tx) reassign(c commands.Reassign) (value any, refusal, err error) {
	t, a := x.s.tasks[c.ID], x.s.agents[c.Agent]
	switch {
	case t == nil:
		return nil, x.absent(c.ID), nil
	case a == nil:
		return nil, errNoAgent(c.Agent), nil
	case !slices.Contains(a.config.Queues, t.queue.name):
		return nil, api.Errorf(api.KindUnprocessable, "agent_id: agent %q does not serve queue %q", a.id, t.queue.name), nil
	case a.missing(t.new.Tags) != "":
		return nil, api.Errorf(api.KindUnprocessable, "agent_id: agent %q lacks the task's tag %q", a.id, a.missing(t.new.Tags)), nil
	case t.new.Type != "" && a.missing([]string{functionTag + t.new.Type}) != "":
		return nil, api.Errorf(api.KindUnprocessable, "agent_id: agent %q has no function %q", a.id, t.new.Type), nil
	case t.stopCode() != "":
		return nil, api.Errorf(api.KindConflict, "task %s is being cancelled", t.id), nil
	}

	x.load(t)
	if _, err := x.changeBody(t, func(n *api.NewTask) { n.AgentID = a.id }); err != nil {
		return nil, nil, err
	}
	if err := x.learn(t, a, api.ExampleReassigned); err != nil {
		return nil, nil, err
	}
	status := t.Status
	taken := status == api.TaskRunning && t.Agent != a.id // a repeated request does not end the new attempt
	if taken {
		t.Series--
		x.attemptEnded(t, api.AttemptReassigned, nil)
	}
	if status == api.TaskQueued {
		x.set(t, api.TaskBlocked) // the listener must see it leave the queue before it changes
	}
	t.unshare()
	t.Releases -= len(t.Declined)
	t.new.AgentID, t.Preferred, t.Declined, t.failedBy = a.id, "", nil, nil
	if !slices.ContainsFunc(a.descriptions(), func(d *affinity.Description) bool { return d.Takes(t.need()) }) {
		t.unbind()
	}
	if taken || status == api.TaskQueued {
		x.queue(t)
	} else {
		x.save(t)
	}
	x.event(t, "reassigned")
	return nil, nil, nil
}

// learnFromCompletion takes a completion as evidence that the task was for its agent, but only if
// the agent's trade hands back other tasks. An agent that completes whatever it gets would only
// teach the queue its own mistakes. The exception is the second choice for a task that the first
// has handed back: a trade that is chosen too rarely never gets a wrong task to prove itself.
func (x *tx) learnFromCompletion(t *task) error {
	if len(t.Declined) == 0 && t.queue.examples.Len() == 0 || t.new.AgentID != "" {
		return nil
	}
	a := x.s.agents[t.Agent]
	if a == nil || !slices.Contains(a.config.Queues, t.queue.name) {
		return nil
	}
	switch chooses := t.queue.examples.HandsBack(a.descriptionFor(t).Trade); {
	case len(t.Declined) == 1 || len(t.Declined) > 1 && chooses:
		return x.learn(t, a, api.ExampleHandedBack)
	case chooses:
		return x.learn(t, a, api.ExampleCompleted)
	}
	return nil
}

// learn adds a task to the examples of its queue. right is the agent for which the
// task is, or nil if that is not known yet.
func (x *tx) learn(t *task, right *agent, source api.ExampleSource) error {
	if len(t.new.Vector) == 0 || right != nil && right.descriptionFor(t).Trade == 0 {
		return nil
	}
	text := t.new.Text[:min(len(t.new.Text), api.MaxExampleTextBytes)]
	e := &affinity.Learned{Vector: t.new.Vector, RoutingExample: api.RoutingExample{TaskID: t.id, Source: source,
		Text: strings.Clone(strings.ToValidUTF8(text, "")), FairnessKey: strings.Clone(t.new.FairnessKey), LearnedAt: api.Timestamp(x.now)}}
	if right != nil {
		e.TradeID, e.Description, e.AgentID = right.descriptionFor(t).Trade, right.descriptionFor(t).Summary, right.id
	}
	for _, d := range t.Declined {
		if d.Trade != 0 && d.Trade != e.TradeID && !slices.Contains(e.NotFor, d.Trade) {
			e.NotFor = append(e.NotFor, d.Trade)
		}
	}
	q := t.queue
	added, removed := q.examples.Learn(e)
	if added && right != nil && x.s.sharesSummary(q, right.descriptionFor(t)) {
		e.Description += " …" // so that the other trade does not inherit the example, see Heir
	}
	if !added || !q.durable() {
		return nil
	}
	for _, id := range removed {
		x.batch.DeleteRow(commands.TableExample, commands.ExampleKey(q.id, id))
	}
	row, err := commands.AppendExample(nil, &e.RoutingExample, e.Vector)
	x.batch.PutRow(commands.TableExample, commands.ExampleKey(q.id, t.id), row)
	return err
}

// sharesSummary reports whether another trade of a queue has the same first text as a description.
func (s *state) sharesSummary(q *queue, own *affinity.Description) bool {
	shares := func(d *affinity.Description) bool { return d.Trade != own.Trade && d.Summary == own.Summary }
	for _, other := range s.agents {
		if slices.ContainsFunc(other.descriptions(), shares) && slices.Contains(other.config.Queues, q.name) {
			return true
		}
	}
	return false
}

func (x *tx) forgetExamples(c commands.ForgetExamples) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		return nil, errNoQueue(c.Queue), nil
	}
	return x.forget(q, c.Select), nil, nil
}

// forget removes the selected examples of a queue, and returns their number.
func (x *tx) forget(q *queue, c api.ExampleSelector) (n int) {
	for _, e := range q.examples.All() {
		if !c.Selects(&e.RoutingExample) {
			continue
		}
		n++
		q.examples.Remove(e.TaskID)
		if q.durable() {
			x.batch.DeleteRow(commands.TableExample, commands.ExampleKey(q.id, e.TaskID))
		}
	}
	return n
}
