package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/examples"
)

// This file tells clients why a task goes to an agent, or why it waits.

// Route implements api.Router.
func (s routerAPI) Route(ctx context.Context, r api.RouteRequest) (api.Decision, error) {
	if err := r.Check(); err != nil {
		return api.Decision{}, err
	}
	began := time.Now()
	n := api.NewTask{Vector: r.Vector, Text: r.Text, Tags: r.Tags, AgentID: r.AgentID}
	truncated := false
	if r.Text != "" {
		if s.o.Embedder == nil {
			return api.Decision{}, api.Errorf(api.KindInvalid, "text: there is no model that makes a vector of it")
		}
		if err := s.read(ctx, r.Queue, []*api.NewTask{&n}); err != nil {
			return api.Decision{}, err
		}
		if n.Vector == nil {
			return api.Decision{}, api.Errorf(api.KindUnprocessable, "vector: has no direction")
		}
		truncated = s.truncates(r.Queue, r.Text)
	} else if len(n.Vector) > 0 {
		n.Vector, _ = affinity.Normalize(n.Vector) // cannot fail: Check has refused a vector of length 0
	}

	s.state.Lock()
	defer s.state.Unlock()
	q := s.state.queues[r.Queue]
	if q == nil {
		return api.Decision{}, errNoQueue(r.Queue)
	}
	d, err := s.dispatcher()
	if err != nil {
		return api.Decision{}, err
	}

	decision, err := d.dryRun(ctx, q, n, began, cmp.Or(r.Limit, candidatesMax))
	decision.Truncated = truncated
	return decision, err
}

// dryRun returns which agent would get a task now. The decision lists at most limit candidates.
// Each function comes once before any comes again, so that the list has the next best ones.
func (d *dispatcher) dryRun(ctx context.Context, q *queue, n api.NewTask, began time.Time, limit int) (api.Decision, error) {
	if len(n.Vector) > 0 {
		if err := d.awaitAgents(ctx, q); err != nil {
			return api.Decision{}, err
		}
		d.awaitTraining(ctx, q, withExamples, examples.ScopeOf(n.Tags))
	}
	if d.closed {
		return api.Decision{}, errNotLeader()
	}
	now := d.now()
	t := newTask(api.TaskID{}, q, &n)
	query := d.query(t, now)
	query.request.Trades = limit
	t.route(query.run(), now)

	var chosen similar
	for a := range d.agentsNear(t) {
		if a.free() <= 0 || a.status(now) != api.AgentActive {
			continue
		}
		if offer, ok := d.may(t, a, now); ok && (chosen.Agent == nil || t.better(offer, chosen)) {
			chosen = offer
		}
	}

	decision := d.newDecision(t, chosen)
	decision.Candidates = firstOf(functionsFirst(d.candidates(t, chosen, decision, math.MaxInt)), limit)
	decision.TookUS = time.Since(began).Microseconds()
	return *decision, nil
}

// agentsNear yields at least those agents of a task's queue that may get it, perhaps repeatedly.
func (d *dispatcher) agentsNear(t *task) iter.Seq[*agent] {
	near, all := t.candidates(nil)
	if !all {
		return d.agentsOf(t.queue)
	}

	return func(yield func(*agent) bool) {
		for _, c := range near {
			if !yield(c.Agent) {
				return
			}
		}
	}
}

// functionsFirst moves the candidates to the end whose function an earlier one has.
func functionsFirst(candidates []api.Candidate) []api.Candidate {
	var first, again []api.Candidate
	seen := map[string]bool{}
	for _, c := range candidates {
		if c.Function != "" && seen[c.Function] {
			again = append(again, c)
			continue
		}
		seen[c.Function], first = true, append(first, c)
	}
	return append(first, again...)
}

// firstOf returns a copy of the first candidates, because a task may keep its decision for long.
func firstOf(candidates []api.Candidate, limit int) []api.Candidate {
	return append([]api.Candidate{}, candidates[:min(len(candidates), limit)]...)
}

// explain returns why a task goes to the chosen agent. The state's lock must be held.
func (d *dispatcher) explain(t *task, chosen similar, began time.Time) *api.Decision {
	decision := d.newDecision(t, chosen)
	decision.Candidates = firstOf(d.candidates(t, chosen, decision, candidatesMax), candidatesMax)
	decision.TookUS = time.Since(began).Microseconds()
	return decision
}

// newDecision returns a decision without candidates. If no agent gets the task now, chosen is zero.
func (d *dispatcher) newDecision(t *task, chosen similar) *api.Decision {
	routing := &t.queue.config.Routing
	decision := &api.Decision{Policy: routing.Policy, Attempt: t.Attempt + 1}
	if chosen.Agent != nil {
		decision.AgentID = chosen.Agent.id
	}
	if t.Part != nil {
		decision.Part = t.Part.Text
	}

	threshold, far := t.threshold()
	if len(t.new.Vector) > 0 {
		decision.Threshold = threshold
	}
	fallsBack := far && t.byVector() || t.unwanted() || t.leftOver
	if fallsBack && (chosen.Agent == nil || routing.Fallback != "wait") {
		decision.Fallback = routing.Fallback
	}
	return decision
}

// considered returns the agents that a decision may list, the best first. They include the chosen
// one, whose index is at; -1: there is none.
func (d *dispatcher) considered(t *task, chosen similar) (all []similar, at int) {
	all = slices.Clip(t.Similars)
	if len(t.new.Vector) == 0 {
		for a := range d.agentsOf(t.queue) {
			if all = append(all, similar{Agent: a, Similarity: 1}); len(all) == affinity.SimilarsKept {
				break
			}
		}
	}
	if chosen.Agent == nil {
		return all, -1
	}

	at = slices.IndexFunc(all, func(c similar) bool {
		return c.Agent == chosen.Agent && (c.Description == nil || c.Description == chosen.Description)
	})
	if at < 0 {
		return append(all, chosen), len(all)
	}
	return all, at
}

// candidates returns the chosen agent, then the other eligible ones, and then the rest. It may
// stop after limit candidates.
func (d *dispatcher) candidates(t *task, chosen similar, decision *api.Decision, limit int) []api.Candidate {
	now, reference := d.now(), t.queue.reference()
	considered, chosenAt := d.considered(t, chosen)

	candidateOf := func(c similar) api.Candidate {
		candidate := api.Candidate{AgentID: c.Agent.id, Similarity: c.Similarity, Fit: float64(c.Fit),
			Load: c.Agent.load(reference), Eligible: true}
		if c.Description != nil {
			candidate.Function = c.Description.Function
		}
		return candidate
	}

	var others []api.Candidate
	for i, c := range considered {
		cutOff := i >= limit && t.tooFar(c, decision) && c.Below(considered[limit-1])
		if i == chosenAt || cutOff {
			continue
		}
		candidate := candidateOf(c)
		candidate.Reason = d.objection(t, c, decision, now)
		candidate.Eligible = candidate.Reason == ""
		others = append(others, candidate)
	}

	slices.SortStableFunc(others, func(a, b api.Candidate) int {
		if a.Eligible != b.Eligible {
			if a.Eligible {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(b.Fit, a.Fit), cmp.Compare(b.Similarity, a.Similarity), cmp.Compare(a.Load.Score, b.Load.Score))
	})
	if chosenAt < 0 {
		return others
	}
	return slices.Insert(others, 0, candidateOf(considered[chosenAt]))
}

func (t *task) tooFar(c similar, decision *api.Decision) bool {
	return t.byVector() && c.Similarity < decision.Threshold && decision.Fallback == ""
}

// objection returns why an agent cannot get a task now, or "" if it can.
func (d *dispatcher) objection(t *task, c similar, decision *api.Decision, now int64) string {
	if reason := c.Agent.unsuited(t.tags(), t.new.AgentID, now); reason != "" {
		return reason
	}

	_, far := t.threshold()
	outranked := t.byVector() && decision.Fallback != "any" && !t.admits(c)
	switch {
	case t.tooFar(c, decision):
		return "similarity " + formatSimilarity(c.Similarity) + " < " + formatSimilarity(decision.Threshold)
	case t.declines(c.Agent):
		return "it has handed the task back"
	case outranked && far:
		return "the task fits no agent"
	case outranked:
		return "another trade fits better"
	case c.Description != nil && c.Agent.id == decision.AgentID:
		return "another of its functions gets the task"
	case d.prefersOther(t, c.Agent, now):
		return "the task prefers another agent"
	case c.Agent.endangers(t):
		return "it holds a task that may crash it"
	case d.shuns(t, c, now):
		return "it keeps failing tasks"
	case c.Agent.free() <= 0:
		return c.Agent.busy()
	}
	return ""
}

func (a *agent) busy() string {
	return fmt.Sprintf("at capacity %d/%d", a.config.Capacity-a.free(), a.config.Capacity)
}

func formatSimilarity(s float64) string { return strconv.FormatFloat(s, 'f', 2, 64) }

// explainWait returns why a task waits, for a client that reads the task.
func (d *dispatcher) explainWait(t *task) string {
	if t.Status == api.TaskQueued && d.awaitsModel(t) {
		reason, _ := d.explainModel(t)
		return reason
	}
	if reason := d.stalled(t, d.now()); reason != "" {
		return reason
	}
	reason := t.waitingReason()
	if _, far := t.threshold(); strings.HasPrefix(reason, "no suitable agent") && t.routed && !far && !t.Incomparable() &&
		t.First.Agent.free() <= 0 {
		return "it fits agent " + t.First.Agent.id + ", which is busy"
	}
	return reason
}

// waitingReason returns what the dispatcher has last noted about why a task waits.
func (t *task) waitingReason() string {
	switch {
	case t.Status != api.TaskQueued:
		return ""
	case t.Queued() && t.queue.ready.Held(&t.Item):
		if step := t.Worked().NeedsTurn; step != "" {
			return "rate limit of the step " + step
		}
		return "limit of the fairness key"
	}
	return waitReasons[t.waiting]
}

// waitReason says why a queued task waits.
type waitReason uint8

const (
	notWaiting waitReason = iota
	waitsForPoll
	waitsForAgent
	waitsForRoom
	waitsForLimit
	waitsForResume
	waitsForDelay
	waitsForMemory
)

// waitReasons are the texts that clients see.
var waitReasons = [...]string{
	waitsForPoll:   "no suitable agent has asked",
	waitsForAgent:  "no suitable agent",
	waitsForRoom:   "no suitable agent is free",
	waitsForLimit:  "limit of the queue",
	waitsForResume: "the queue is paused",
	waitsForDelay:  "an agent has delayed the queue",
	waitsForMemory: "memory is short, so the children of other tasks must end first",
}
