package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// This file tells clients why a task goes to an agent, or why it waits.

// Route implements api.Router.
func (s routerAPI) Route(ctx context.Context, r api.RouteRequest) (api.Decision, error) {
	if err := r.Check(); err != nil {
		return api.Decision{}, err
	}
	began := time.Now()
	n := api.NewTask{Vector: r.Vector, Text: r.Text, Tags: r.Tags, AgentID: r.AgentID}
	if r.Text != "" {
		if s.o.Embedder == nil {
			return api.Decision{}, api.Errorf(api.KindInvalid, "text: there is no model that makes a vector of it")
		}
		vectors, err := s.embed(ctx, []string{r.Text}, s.sizeIn(r.Queue), true)
		if err != nil {
			return api.Decision{}, err
		}
		n.Vector = vectors[0]
	}
	if len(n.Vector) > 0 {
		var ok bool
		if n.Vector, ok = affinity.Normalize(n.Vector); !ok {
			return api.Decision{}, api.Errorf(api.KindUnprocessable, "vector: has no direction")
		}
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
	return d.dryRun(ctx, q, n, began, cmp.Or(r.Limit, candidatesMax))
}

// dryRun returns which agent would get a task now. The decision lists at most limit agents.
func (d *dispatcher) dryRun(ctx context.Context, q *queue, n api.NewTask, began time.Time, limit int) (api.Decision, error) {
	if len(n.Vector) > 0 {
		if err := d.awaitAgents(ctx, q); err != nil {
			return api.Decision{}, err
		}
		d.awaitTraining(ctx, q, withExamples)
	}
	if d.closed {
		return api.Decision{}, errNotLeader()
	}
	now := d.now()
	t := newTask(api.TaskID{}, q, &n)
	t.route(d.query(t, now).run(), now)
	var chosen similar
	for a := range d.agentsOf(q) {
		if a.free() <= 0 || a.status(now) != api.AgentActive {
			continue
		}
		if offer, ok := d.may(t, a, now); ok && (chosen.Agent == nil || t.better(offer, chosen)) {
			chosen = offer
		}
	}
	return *d.explain(t, chosen.Agent, began, limit), nil
}

// explain returns why a task goes to the chosen agent, or why no agent gets it now if chosen is
// nil. The state's lock must be held.
func (d *dispatcher) explain(t *task, chosen *agent, began time.Time, limit int) *api.Decision {
	now := d.now()
	q := t.queue
	decision := &api.Decision{Policy: q.config.Routing.Policy, Attempt: t.Attempt + 1}
	threshold, far := t.threshold()
	if len(t.new.Vector) > 0 {
		decision.Threshold = threshold
	}
	fallsBack := far && t.byVector() || t.unwanted() || t.leftOver
	if fallsBack && (chosen == nil || q.config.Routing.Fallback != "wait") {
		decision.Fallback = q.config.Routing.Fallback
	}
	considered := t.Similars
	if len(t.new.Vector) == 0 {
		for a := range d.agentsOf(q) {
			if considered = append(considered, similar{Agent: a, Similarity: 1}); len(considered) == affinity.SimilarsKept {
				break
			}
		}
	}
	if chosen != nil {
		decision.AgentID = chosen.id
		offer := t.offer(chosen)
		considered = slices.DeleteFunc(slices.Clone(considered), func(c similar) bool { // its other functions
			return c.Agent == chosen && c.Description != nil && c.Description != offer.Description
		})
		if !slices.ContainsFunc(considered, func(c similar) bool { return c.Agent == chosen }) {
			considered = append(considered, offer)
		}
	}
	reference := q.reference()
	decision.Candidates = make([]api.Candidate, 0, min(len(considered), limit))
	for i, c := range considered {
		tooFar := t.byVector() && c.Similarity < threshold && decision.Fallback == ""
		if tooFar && c.Agent != chosen && i >= limit && c.Below(considered[limit-1]) {
			continue // the limit would cut it off
		}
		candidate := api.Candidate{AgentID: c.Agent.id, Similarity: c.Similarity, Fit: float64(c.Fit), Load: c.Agent.load(reference)}
		if c.Description != nil {
			candidate.Function = c.Description.Function
		}
		candidate.Reason = c.Agent.unsuited(t.tags(), t.new.AgentID, now)
		if candidate.Reason == "" && tooFar {
			candidate.Reason = "similarity " + formatSimilarity(c.Similarity) + " < " + formatSimilarity(threshold)
		}
		if candidate.Reason == "" && t.declines(c.Agent) {
			candidate.Reason = "it has handed the task back"
		}
		if candidate.Reason == "" && t.byVector() && decision.Fallback != "any" && !t.admits(c) {
			candidate.Reason = "another trade fits better"
			if far {
				candidate.Reason = "the task fits no agent"
			}
		}
		if candidate.Reason == "" && d.prefersOther(t, c.Agent, now) {
			candidate.Reason = "the task prefers another agent"
		}
		if candidate.Reason == "" && c.Agent.endangers(t) {
			candidate.Reason = "it holds a task that may crash it"
		}
		if candidate.Reason == "" && c.Agent != chosen && d.shuns(t, c, now) {
			candidate.Reason = "it keeps failing tasks"
		}
		if candidate.Reason == "" && c.Agent.free() <= 0 && c.Agent != chosen {
			candidate.Reason = c.Agent.busy()
		}
		candidate.Eligible = candidate.Reason == "" || c.Agent == chosen
		if c.Agent == chosen {
			candidate.Reason = ""
			decision.Candidates = slices.Insert(decision.Candidates, 0, candidate) // first, so that the limit cannot cut it off
			continue
		}
		decision.Candidates = append(decision.Candidates, candidate)
	}
	slices.SortStableFunc(decision.Candidates, func(a, b api.Candidate) int {
		first := func(c api.Candidate) int {
			switch {
			case chosen != nil && c.AgentID == chosen.id:
				return 0
			case c.Eligible:
				return 1
			}
			return 2
		}
		return cmp.Or(cmp.Compare(first(a), first(b)), cmp.Compare(b.Fit, a.Fit), cmp.Compare(b.Similarity, a.Similarity),
			cmp.Compare(a.Load.Score, b.Load.Score))
	})
	if len(decision.Candidates) > limit {
		decision.Candidates = slices.Clone(decision.Candidates[:limit]) // a task may keep the decision for long
	}
	decision.TookUS = time.Since(began).Microseconds()
	return decision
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
