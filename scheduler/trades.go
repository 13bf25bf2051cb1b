package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/examples"
)

// This file tells clients for whom the tasks of a queue wait.

const (
	// Trades counts at most tradeTasksMax waiting tasks. It compares at most tradeComparedMax of them
	// with the agents, and leaves the others to the next call.
	tradeTasksMax    = 10_000
	tradeComparedMax = 1_000
	// stalledLooks is how many of the oldest tasks of each priority are checked for QueueInfo.Stalled.
	stalledLooks = 32
)

// Trades implements api.Router.
func (s routerAPI) Trades(ctx context.Context, queue string) ([]api.Trade, error) {
	s.state.Lock()
	defer s.state.Unlock()
	q := s.state.queues[queue]
	if q == nil {
		return nil, errNoQueue(queue)
	}
	d, err := s.dispatcher()
	if err != nil {
		return nil, err
	}
	return d.trades(ctx, q)
}

// trades lists the trades of a queue, with the tasks that wait for each.
func (d *dispatcher) trades(ctx context.Context, q *queue) ([]api.Trade, error) {
	d.awaitHeirs(ctx, q)

	// While all agents are busy, none asks, so no task has been compared with them.
	var uncompared []*task
	for t := range q.oldest(tradeTasksMax) {
		if !t.routed && t.byVector() && len(uncompared) < tradeComparedMax {
			uncompared = append(uncompared, t)
		}
	}
	if len(uncompared) > 0 {
		d.awaitWanted(ctx, q, withAgents, nil)
	}
	for tasks := range slices.Chunk(uncompared, routeBatch) {
		if !d.closed {
			d.compareAll(q, tasks)
		}
	}
	if d.closed {
		return nil, errNotLeader()
	}
	return d.countTrades(q), nil
}

func (d *dispatcher) countTrades(q *queue) []api.Trade {
	now := d.now()
	list, indexes := []api.Trade{}, map[api.TradeID]int{}
	for _, present := range []bool{true, false} {
		for a := range d.agentsOf(q) {
			if a.present(now) == present {
				list = addToTrades(list, indexes, a, present)
			}
		}
	}
	for t := range q.oldest(tradeTasksMax) {
		var description *affinity.Description
		if a := d.state.agents[t.new.AgentID]; a != nil {
			description = t.offer(a).Description
		}
		if _, far := t.threshold(); t.routed && !far && !t.Incomparable() && t.byVector() {
			description = t.First.Description
		}
		if description == nil {
			continue
		}
		if i, ok := indexes[description.Trade]; ok {
			list[i].Waiting, list[i].OldestMS = list[i].Waiting+1, max(list[i].OldestMS, now-t.Since)
		}
	}
	for _, e := range q.examples.All() {
		if i, ok := indexes[d.heirOf(q, e)]; ok && list[i].ID != 0 {
			list[i].Examples++
		}
	}
	slices.SortStableFunc(list, func(a, b api.Trade) int {
		return cmp.Or(cmp.Compare(b.OldestMS, a.OldestMS), cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(a.Description, b.Description))
	})
	return list
}

// awaitHeirs waits for the classifiers that decide which trades inherit examples by their names.
// It may release the state's lock.
func (d *dispatcher) awaitHeirs(ctx context.Context, q *queue) {
	undecided := map[examples.Scope]bool{}
	for _, e := range q.examples.All() {
		scope := examples.ScopeOf(e.Tags)
		if of := d.rosterOf(q, scope); of.Heir(&e.RoutingExample) == 0 && of.MayHaveHeir(&e.RoutingExample) {
			undecided[scope] = true
		}
	}
	d.awaitTraining(ctx, q, withAgents, slices.Collect(maps.Keys(undecided))...)
}

// heirOf returns the trade for which an example counts, or 0 if there is none or it is undecided.
func (d *dispatcher) heirOf(q *queue, e *affinity.Learned) api.TradeID {
	scope := examples.ScopeOf(e.Tags)
	of := d.rosterOf(q, scope)
	if tr := q.trainings.byScope[scope]; tr != nil && tr.model != nil && tr.source.agents == of.Signature() {
		if trade, ok := tr.model.Heir(&e.RoutingExample); ok {
			return trade
		}
	}
	return of.Heir(&e.RoutingExample)
}

// addToTrades counts an agent once in each of its trades. indexes has their places in the list.
func addToTrades(list []api.Trade, indexes map[api.TradeID]int, a *agent, present bool) []api.Trade {
	counted := map[api.TradeID]bool{}
	for _, description := range a.descriptions() {
		if counted[description.Trade] {
			continue
		}
		counted[description.Trade] = true
		if _, ok := indexes[description.Trade]; !ok {
			indexes[description.Trade] = len(list)
			list = append(list, api.Trade{ID: description.Trade, Function: description.OwnFunction(), Description: description.Summary})
		}
		trade := &list[indexes[description.Trade]]
		trade.InFlight += len(a.held)
		if len(trade.AgentIDs) < api.MaxTradeAgentsShown {
			trade.AgentIDs = append(trade.AgentIDs, a.id)
		}
		if present {
			trade.Agents, trade.Capacity = trade.Agents+1, trade.Capacity+a.config.Capacity
		}
	}
	return list
}

// oldest yields at most limit ready tasks: the highest priority first, and within it the oldest.
func (q *queue) oldest(limit int) iter.Seq[*task] {
	return func(yield func(*task) bool) {
		for p := len(q.queued) - 1; p >= 0; p-- {
			for t := range q.queued[p].Values() {
				if limit--; limit < 0 || t.Queued() && !yield(t) {
					return
				}
			}
		}
	}
}

// stalledIn returns QueueInfo.Stalled.
func (d *dispatcher) stalledIn(q *queue, now int64) string {
	for p := len(q.queued) - 1; p >= 0; p-- {
		looks := 0
		for t := range q.queued[p].Values() {
			if reason := d.stalled(t, now); reason != "" {
				return fmt.Sprintf("task %s: %s", t.id, reason)
			}
			if looks++; looks == stalledLooks {
				break
			}
		}
	}
	return ""
}

// stalled returns why a task will wait until somebody acts. It returns "" if the task only waits
// for its turn, or has not waited for the queue's collect_ms yet.
func (d *dispatcher) stalled(t *task, now int64) string {
	q := t.queue
	if reason := d.state.explainParked(t); reason != "" {
		return reason
	}
	if !t.Queued() || !t.constrained() || now-t.Since < q.config.Routing.CollectMS || q.config.Halted() || now < q.delayedUntil {
		return ""
	}
	if t.new.AgentID != "" {
		return d.stalledAt(t, t.new.AgentID, now)
	}
	if d.awaitsModel(t) {
		if reason, stuck := d.explainModel(t); stuck {
			return reason
		}
		return ""
	}
	_, far := t.threshold()
	kind, name := q.fallback()
	far = far && t.routed || t.unwanted() || t.leftOver
	if reason := d.lacksFunction(t, now); reason != "" && (!far || q.waitsIfFar()) {
		return reason
	}
	switch {
	case t.unwantedByFallback():
		return t.explainHandBacks()
	case far && kind == "agent":
		return d.stalledAt(t, name, now)
	case far && kind == "queue":
		return d.stalledAmong(t, name, now)
	case far && q.waitsIfFar() && len(t.Declined) > 0:
		return t.explainHandBacks()
	case far && q.waitsIfFar():
		return "no suitable agent"
	case far || !t.routed || t.Incomparable() || !q.ranksByFit():
		return d.stalledAmong(t, q.name, now)
	}
	if slices.ContainsFunc(t.Similars, func(c similar) bool { return c.Agent.present(now) && !c.Agent.overdue(q, now) && t.admits(c) }) ||
		!t.First.Agent.overdue(q, now) {
		return ""
	}
	if t.First.Agent.status(now) == api.AgentOffline {
		return "it fits agent " + t.First.Agent.id + ", which is offline"
	}
	return "it fits agent " + t.First.Agent.id + ", which does not ask for tasks"
}

// stalledAt is stalled for a task that only one agent may get.
func (d *dispatcher) stalledAt(t *task, id string, now int64) string {
	var which string
	switch a := d.state.agents[id]; {
	case a == nil:
		which = "is not registered"
	case t.declines(a):
		which = "has handed it back"
	case a.missing(t.tags()) != "" && t.queue.byFunction:
		which = "cannot take it: " + describeMissing(a.missing(t.tags()))
	case !a.present(now):
		which = "is " + string(a.status(now))
	case a.overdue(t.queue, now):
		which = "does not ask for tasks"
	default:
		return ""
	}
	return "it is for agent " + id + ", which " + which
}

// stalledAmong is stalled for a task that any agent of a queue may get, if it has the tags.
func (d *dispatcher) stalledAmong(t *task, queue string, now int64) string {
	reason := "no suitable agent"
	if len(t.Declined) > 0 {
		reason = t.explainHandBacks()
	}
	for _, a := range d.registered().of(queue).List {
		if !a.present(now) || a.missing(t.tags()) != "" || t.declines(a) {
			continue
		}
		if !a.overdue(t.queue, now) {
			return ""
		}
		reason = "no suitable agent has asked"
	}
	return reason
}

// overdue reports whether the agent is idle, but has not asked for tasks for the queue's
// collect_ms. An agent that holds tasks is overdue if it is offline, and silent about them too.
func (a *agent) overdue(q *queue, now int64) bool {
	if a.status(now) == api.AgentOffline && now-a.calledAt.Load() > max(a.traits.Load().leaseTTL, q.config.Routing.CollectMS) {
		return true
	}
	return len(a.held)+a.reserved+len(a.polls) == 0 && now-max(a.askedAt, a.calledAt.Load()) >= q.config.Routing.CollectMS
}
