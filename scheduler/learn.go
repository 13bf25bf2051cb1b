package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/examples"
)

// This file has the corrections of routing, and the examples that a queue learns from them.

// Reassign implements api.Router.
func (s routerAPI) Reassign(ctx context.Context, id api.TaskID, agent string) (api.Task, error) {
	if err := api.CheckName("agent_id", agent); err != nil {
		return api.Task{}, err
	}

	c := commands.Reassign{ID: id, Agent: agent, Part: s.partFor(id, agent)}
	t, err := s.change(ctx, id, commands.EncodeJSON(commands.CommandReassign, c))
	if err == nil {
		s.awaitExamples(ctx, t.Queue)
	}
	return t, err
}

// partFor returns the part of a long task that is meant for an agent, and "" for other tasks. Apply
// cannot choose it, because replicas may round differently.
func (s *Scheduler) partFor(id api.TaskID, agent string) string {
	s.state.Lock()
	l, t, a := s.leads.Load(), s.state.tasks[id], s.state.agents[agent]
	if l == nil || t == nil || a == nil || t.new.Parts == "" {
		s.state.Unlock()
		return ""
	}
	of, text, reading := l.dispatcher.rosterOf(t.queue, t.scope()), t.new.Text, t.reading()
	s.state.Unlock()

	return of.PartFor(text, reading, a.descriptions())
}

// Examples implements api.Router.
func (s routerAPI) Examples(ctx context.Context, queue string, trade api.TradeID) ([]api.RoutingExample, error) {
	tasks, err := s.inherited(ctx, queue, trade)
	if err != nil {
		return nil, err
	}
	inherited := setOf(tasks)

	s.state.Lock()
	defer s.state.Unlock()
	q := s.state.queues[queue]
	if q == nil {
		return nil, errNoQueue(queue)
	}

	list := []api.RoutingExample{}
	for _, e := range slices.Backward(q.examples.All()) {
		if trade == 0 || trade == e.TradeID || inherited[e.TaskID] {
			list = append(list, e.RoutingExample)
		}
	}
	return list, nil
}

// inherited returns the tasks of the examples that a trade has inherited. It takes the state's
// lock.
func (s *Scheduler) inherited(ctx context.Context, queue string, trade api.TradeID) (tasks []api.TaskID, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	l, q := s.leads.Load(), s.state.queues[queue]
	if l == nil || q == nil || trade == 0 {
		return nil, nil
	}

	l.dispatcher.awaitHeirs(ctx, q)
	if l.dispatcher.closed {
		return nil, errNotLeader()
	}

	for _, e := range q.examples.All() {
		if trade != e.TradeID && l.dispatcher.heirOf(q, e) == trade {
			tasks = append(tasks, e.TaskID)
		}
	}
	return tasks, nil
}

func setOf(tasks []api.TaskID) map[api.TaskID]bool {
	set := make(map[api.TaskID]bool, len(tasks))
	for _, task := range tasks {
		set[task] = true
	}
	return set
}

// ForgetAllExamples implements api.Router.
func (s routerAPI) ForgetAllExamples(ctx context.Context, queue string) (int, error) {
	return s.ForgetExamples(ctx, queue, api.ExampleSelector{})
}

// ForgetExamples implements api.Router.
func (s routerAPI) ForgetExamples(ctx context.Context, queue string, c api.ExampleSelector) (int, error) {
	inherited, err := s.inherited(ctx, queue, c.TradeID)
	if err != nil {
		return 0, err
	}

	command := commands.ForgetExamples{Queue: queue, Select: c, Inherited: inherited}
	value, err := s.propose(ctx, commands.EncodeJSON(commands.CommandForgetExamples, command))
	if err != nil {
		return 0, err
	}
	s.awaitExamples(ctx, queue)
	return value.(int), nil
}

// RestoreExamples implements api.Router.
func (s routerAPI) RestoreExamples(ctx context.Context, queue string, all []api.RoutingExample) (int, error) {
	if err := api.CheckRestoredExamples(all); err != nil {
		return 0, err
	}

	all, copies, err := s.migrateExported(queue, all)
	if err != nil {
		return 0, err
	}
	restore := func(some []api.RoutingExample) (any, error) {
		return s.propose(ctx, commands.EncodeJSON(commands.CommandRestoreExamples, commands.RestoreExamples{Queue: queue, Examples: some}))
	}

	restored, err := restore(all)
	if err != nil {
		return 0, err
	}
	for some := range slices.Chunk(copies, api.MaxTaskBatch) {
		if _, err := restore(some); err != nil {
			return 0, err
		}
	}
	s.awaitExamples(ctx, queue)
	return restored.(int), nil
}

func (x *tx) restoreExamples(c commands.RestoreExamples) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		return nil, errNoQueue(c.Queue), nil
	}
	if !q.durable() {
		return nil, api.Errorf(api.KindConflict, "queue %q is only in memory, but restored examples must be durable", q.name), nil
	}

	restored := 0
	for _, given := range c.Examples {
		if q.examples.Has(given.TaskID) {
			continue
		}

		e := &affinity.Learned{RoutingExample: given}
		e.Tags = examples.ScopeOf(given.Tags).Tags()
		added, removed := q.examples.Learn(e)
		if !added {
			continue
		}
		restored++
		if err := x.saveExample(q, e, removed); err != nil {
			return nil, nil, err
		}
	}
	return restored, nil, nil
}

// handBack notes that a running task is not for its agent. The caller queues the task.
func (x *tx) handBack(t *task) error {
	if t.new.AgentID != "" { // the task would otherwise wait for this agent forever
		if _, err := x.changeBody(t, func(n *api.NewTask) { n.AgentID = "" }); err != nil {
			return err
		}
		t.new.AgentID = ""
	}
	if t.delegated() { // readers of the run must not take these words for a part of the answer
		if err := x.toStream(t, func() error { return x.journal(t).DiscardAll(t.Work, t.Attempt, x.now) }); err != nil {
			return err
		}
	}

	d := x.s.declineOf(t)
	t.Declined = append(slices.Clip(t.Declined), d)
	t.unbind()
	if d.Trade == 0 {
		return nil
	}
	return x.learnFromAttempt(t, nil, api.ExampleHandedBack)
}

// declineOf returns what a hand-back of a running task adds to its list Declined.
func (s *state) declineOf(t *task) commands.Decline {
	d := commands.Decline{Agent: t.Agent}
	if a := s.agents[t.Agent]; a != nil {
		d.Trade = a.descriptionFor(t).Trade
	}
	return d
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
	if err := x.learn(t, c.Part, a, api.ExampleReassigned); err != nil {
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
	switch chooses := t.queue.examples.Of(t.scope()).HandsBack(a.descriptionFor(t).Trade); {
	case len(t.Declined) == 1 || len(t.Declined) > 1 && chooses:
		return x.learnFromAttempt(t, a, api.ExampleHandedBack)
	case chooses:
		return x.learnFromAttempt(t, a, api.ExampleCompleted)
	}
	return nil
}

// learnFromAttempt is like learn, with the part by which the running attempt was routed.
func (x *tx) learnFromAttempt(t *task, right *agent, source api.ExampleSource) error {
	if t.new.Parts == "" {
		return x.learn(t, "", right, source)
	}

	decision, err := x.lastDecision(t)
	if err != nil {
		return err
	}
	return x.learn(t, decision.Part, right, source)
}

// lastDecision returns why the running attempt has got its agent. It is empty if that is not
// stored.
func (x *tx) lastDecision(t *task) (decision api.Decision, err error) {
	if !t.queue.durable() {
		if all := x.s.volatile.decisions[t.id]; len(all) > 0 {
			decision = *all[len(all)-1]
		}
		return decision, nil
	}

	row, ok, err := x.batch.Row(commands.TableDecision, commands.DecisionKey(t.id, t.Attempt))
	if err != nil || !ok {
		return decision, err
	}
	err = json.Unmarshal(row, &decision)
	return decision, err
}

// learn adds a task to the examples of its queue, or only a part of its text if that is given.
// right is the agent for which the task is, or nil if that is not known yet.
func (x *tx) learn(t *task, part string, right *agent, source api.ExampleSource) error {
	if len(t.new.Vector) == 0 || right != nil && right.descriptionFor(t).Trade == 0 {
		return nil
	}

	q, e := t.queue, t.example(part, source, x.now)
	if right != nil {
		d := right.descriptionFor(t)
		e.TradeID, e.Function, e.Description, e.AgentID = d.Trade, d.OwnFunction(), d.Summary, right.id
	}
	for _, d := range t.Declined {
		if d.Trade != 0 && d.Trade != e.TradeID && !slices.Contains(e.NotFor, d.Trade) {
			e.NotFor = append(e.NotFor, d.Trade)
		}
	}

	if !q.examples.Wants(e) { // most completions teach nothing, and a census takes long
		return nil
	}

	if right != nil {
		rivals := x.s.descriptionsWith(q, e.Tags)
		e.Census = affinity.NewCensus(rivals)

		sharesSummary := func(d *affinity.Description) bool { return d.Trade != e.TradeID && d.Summary == e.Description }
		if slices.ContainsFunc(rivals, sharesSummary) {
			e.Description += " …" // so that the other trade does not inherit the example, see Heir
		}
	}

	_, removed := q.examples.Learn(e)
	return x.saveExample(q, e, removed)
}

// example returns an example without a trade.
func (t *task) example(part string, source api.ExampleSource, now int64) *affinity.Learned {
	text := cmp.Or(part, t.new.Text)
	text = strings.ToValidUTF8(text[:min(len(text), api.MaxExampleTextBytes)], "")

	e := &affinity.Learned{RoutingExample: api.RoutingExample{TaskID: t.id, Source: source, Text: strings.Clone(text),
		Tags: t.scope().Tags(), FairnessKey: strings.Clone(t.new.FairnessKey), LearnedAt: api.Timestamp(now)}}
	if part == "" {
		e.Vector = t.new.Vector
	}
	return e
}

// saveExample writes the row of a new example, and deletes the rows of the replaced ones.
func (x *tx) saveExample(q *queue, e *affinity.Learned, removed []api.TaskID) error {
	if !q.durable() {
		return nil
	}
	for _, id := range removed {
		x.batch.DeleteRow(commands.TableExample, commands.ExampleKey(q.id, id))
	}

	row, err := commands.AppendExample(nil, &e.RoutingExample, e.Vector)
	x.batch.PutRow(commands.TableExample, commands.ExampleKey(q.id, e.TaskID), row)
	return err
}

// descriptionsWith returns the descriptions of the agents of a queue that have some tags, in any
// order.
func (s *state) descriptionsWith(q *queue, tags []string) (all []*affinity.Description) {
	for _, a := range s.agents {
		if a.serves(q.name) && a.missing(tags) == "" {
			all = append(all, a.descriptions()...)
		}
	}
	return all
}

func (x *tx) forgetExamples(c commands.ForgetExamples) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		return nil, errNoQueue(c.Queue), nil
	}
	return x.forget(q, c.Select, c.Inherited...), nil, nil
}

// forget removes the selected examples of a queue, and returns their number. The examples of the
// inherited tasks count for the selected trade.
func (x *tx) forget(q *queue, c api.ExampleSelector, inherited ...api.TaskID) (n int) {
	isInherited := setOf(inherited)
	for _, e := range q.examples.All() {
		present := e.RoutingExample
		if isInherited[e.TaskID] {
			present.TradeID = c.TradeID
		}
		if !c.Selects(&present) {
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
