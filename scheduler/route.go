package scheduler

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/affinity"
	"github.com/vectord/vectord/scheduler/load"
	"github.com/vectord/vectord/scheduler/ready"
)

// candidatesMax is how many agents a decision lists unless the request says otherwise.
const candidatesMax = 10

type (
	similar    = affinity.Similar[*agent]
	comparison = affinity.Comparison[*agent]
)

// registry lists the agents of each queue, in the order of their first registration. It is
// immutable.
type registry struct {
	byQueue map[string]affinity.Agents[*agent]
}

// registered returns the registry, and rebuilds it if agents or queues have changed. The
// scheduler's mu must be held.
func (s *Scheduler) registered() *registry {
	if r := s.registry.Load(); r != nil {
		return r
	}
	r := &registry{byQueue: map[string]affinity.Agents[*agent]{}}
	agents := make([]*agent, 0, len(s.agents))
	for _, a := range s.agents {
		agents = append(agents, a)
	}
	slices.SortFunc(agents, func(a, b *agent) int { return cmp.Compare(a.number, b.number) })
	for _, a := range agents {
		for _, name := range a.config.Queues {
			of := r.byQueue[name]
			of.Add(a, a.vectors)
			r.byQueue[name] = of
		}
	}
	for name, of := range r.byQueue {
		if q := s.queues[name]; q != nil && q.size > 0 && len(of.List) > smallRegistry {
			of.Quantize(q.size)
			r.byQueue[name] = of
		}
	}
	s.registry.Store(r)
	return r
}

// route stores the result of a comparison in the task, and sets how long the task waits for the
// agents near it.
func (t *task) route(c comparison, now int64) {
	t.comparison, t.routed = c, true
	r := &t.queue.config.Routing
	wait := r.AffinityWaitMS
	for _, s := range c.Similars {
		if s.Similarity < c.Best-r.SimilarityMargin {
			break
		}
		if s.Agent.free() > 0 && s.Agent.status(now) == vectord.AgentActive {
			wait = r.CollectMS
		}
	}
	t.widenAt = max(t.Since, now) + max(wait, 1)
	if t.steps > 0 {
		t.widenAt = now + max(r.AffinityWaitMS, 1)
	}
}

// threshold returns the similarity that an agent needs now to get the task. The result far is true
// if no active agent reaches the queue's min_similarity.
func (t *task) threshold() (similarity float64, far bool) {
	r := &t.queue.config.Routing
	if t.Incomparable() {
		return 0, false
	}
	if t.Best < r.MinSimilarity {
		return r.MinSimilarity, true
	}
	switch r.Policy {
	case vectord.NearestThenLeastLoaded:
		return max(r.MinSimilarity, t.Best-r.SimilarityMargin*float64(1+t.steps)), false
	case vectord.Nearest:
		return max(r.MinSimilarity, t.Best-r.SimilarityMargin*float64(t.steps)), false
	}
	return r.MinSimilarity, false
}

// beyond reports whether an agent is too far from a task to ever get it, whatever the other agents
// are. This takes much less time than a comparison with all agents. If beyond returns false, the
// agent may still be too far.
func (t *task) beyond(a *agent) bool {
	if kind, _ := t.queue.fallback(); kind != "wait" && kind != "reject" {
		return false
	}
	near := affinity.Similarity(t.new.Vector, a.config.Vectors)
	return near > 0 && near < t.queue.config.Routing.MinSimilarity // 0: if no agent is comparable, all may get the task
}

// This method reports whether an agent may get a queued task now. It also returns the similarity of
// the two.
func (s *Scheduler) may(t *task, a *agent, now int64) (near float64, ok bool) {
	serves := slices.Contains(a.config.Queues, t.queue.name)
	if !t.constrained() {
		return 1, serves
	}
	if a.unsuited(t.tags(), t.new.AgentID, now) != "" {
		return 0, false
	}
	if s.prefersOther(t, a, now) {
		return 0, false
	}
	if len(t.new.Vector) == 0 {
		return 1, serves
	}
	if t.new.AgentID != "" {
		return affinity.Similarity(t.new.Vector, a.config.Vectors), serves // the similarity does not matter
	}
	if !t.routed {
		return 0, false
	}
	near = affinity.Similarity(t.new.Vector, a.config.Vectors)
	threshold, far := t.threshold()
	if !far {
		return near, serves && near >= threshold
	}
	switch kind, name := t.queue.fallback(); kind {
	case "any":
		return near, serves
	case "queue":
		return near, slices.Contains(a.config.Queues, name)
	case "agent":
		return near, a.id == name
	}
	return near, false
}

// If at most addressedMax agents may get a task, the task is on the own shelf of each of these
// agents. If more agents may get it, the task is on the shelf of its tags instead.
const addressedMax = 8

// settle tells the queue which agents may get a ready task now, and when that may change.
//
// Invariant: if an agent may get a constrained task (Scheduler.may), one of the task's shelves is
// for this agent. A task may also be on the shelf of an agent that may not get it, or not yet. A
// task that is far from all agents and has no fallback is on no shelf.
//
// Call settle when the task's route has changed. When the configuration of a queue or an agent
// changes, Scheduler.rethink calls settle. When the status of an agent changes, no task moves,
// because the shelves ignore the status.
func (t *task) settle(now int64) {
	if t.Queued() && t.constrained() {
		var room [addressedMax]ready.Shelf
		t.queue.ready.Settle(&t.Item, t.audiences(room[:0]), t.tags(), t.nextLook(now))
	}
}

// audiences appends the shelves on which a constrained task belongs now.
func (t *task) audiences(dst []ready.Shelf) []ready.Shelf {
	if pin := t.new.AgentID; pin != "" {
		return append(dst, ready.Shelf{Audience: ready.ByAgent, Name: pin})
	}
	if len(t.new.Vector) == 0 {
		return append(dst, ready.ForTags(ready.ByTags, t.tags()))
	}
	if !t.routed {
		return append(dst, ready.ForTags(ready.Uncompared, t.tags()))
	}
	if candidates, all := t.candidates(); all && len(candidates) <= addressedMax {
		for _, c := range candidates {
			dst = append(dst, ready.Shelf{Audience: ready.ByAgent, Name: c.Agent.id})
		}
		return dst
	}
	if _, far := t.threshold(); far {
		switch kind, name := t.queue.fallback(); kind {
		case "any": // on the shelf of its tags
		case "queue":
			return append(dst, ready.Shelf{Audience: ready.ByQueue, Name: name})
		case "agent":
			return append(dst, ready.Shelf{Audience: ready.ByAgent, Name: name})
		default:
			return dst
		}
	}
	return append(dst, ready.ForTags(ready.ByTags, t.tags()))
}

// prefersOther reports whether a task should still wait for an agent other than the given one. If a
// task got the input that its agent had asked for, it waits for this agent. If attempts have
// failed, it waits for an agent with which no attempt has failed.
func (s *Scheduler) prefersOther(t *task, a *agent, now int64) bool {
	if !t.prefers() || now >= t.Since+t.queue.config.Routing.AffinityWaitMS {
		return false
	}
	if t.Preferred != "" {
		other := s.agents[t.Preferred]
		return other != nil && other != a && other.status(now) == vectord.AgentActive
	}
	return slices.Contains(t.failedBy, a.id) && slices.ContainsFunc(s.registered().byQueue[t.queue.name].List, func(other *agent) bool {
		return !slices.Contains(t.failedBy, other.id) && other.unsuited(t.tags(), t.new.AgentID, now) == ""
	})
}

// fallback returns what happens to tasks that are far from all agents. If they go to another queue
// or to a certain agent, the result name is the name of that queue or agent.
func (q *queue) fallback() (kind, name string) {
	kind, name, _ = strings.Cut(q.config.Routing.Fallback, ":")
	return kind, name
}

// nextLook returns when other agents may become eligible for the task just because time passes, or
// 0 if never.
func (t *task) nextLook(now int64) (at int64) {
	if t.routed {
		at = t.widenAt
	}
	if !t.prefers() || now >= t.Since+t.queue.config.Routing.AffinityWaitMS {
		return at
	}
	if soon := now + rethinkEvery.Milliseconds(); at == 0 || soon < at { // preferred agents may go offline at any time
		return soon
	}
	return at
}

// better reports whether a task should go to agent a rather than to agent b. Both agents must be
// eligible.
func (q *queue) better(a, b similar) bool {
	of := func(s similar) load.Candidate {
		return load.Candidate{Similarity: s.Similarity, Score: s.Agent.load(q.reference()).Score, Turn: s.Agent.turn}
	}
	idle := cmp.Or(cmp.Compare(a.Agent.idleAt, b.Agent.idleAt), cmp.Compare(a.Agent.turn, b.Agent.turn),
		cmp.Compare(a.Agent.number, b.Agent.number))
	return cmp.Or(load.Compare(&q.config.Routing, of(a), of(b)), idle) < 0
}

// explain returns why a task goes to the chosen agent, or why no agent gets it now if chosen is
// nil. The scheduler's mu must be held.
func (s *Scheduler) explain(t *task, chosen *agent, began time.Time, limit int) *vectord.Decision {
	now := s.now()
	q := t.queue
	d := &vectord.Decision{Policy: q.config.Routing.Policy, Attempt: t.Attempt + 1}
	threshold, far := t.threshold()
	if len(t.new.Vector) > 0 {
		d.Threshold = threshold
	}
	if far && len(t.new.Vector) > 0 && t.new.AgentID == "" && (chosen == nil || q.config.Routing.Fallback != "wait") {
		d.Fallback = q.config.Routing.Fallback
	}
	considered := t.Similars
	if len(t.new.Vector) == 0 {
		for _, a := range s.registered().byQueue[q.name].List {
			if considered = append(considered, similar{Agent: a, Similarity: 1}); len(considered) == affinity.SimilarsKept {
				break
			}
		}
	}
	if chosen != nil {
		d.AgentID = chosen.id
		if !slices.ContainsFunc(considered, func(c similar) bool { return c.Agent == chosen }) {
			considered = append(slices.Clip(considered), similar{Agent: chosen, Similarity: affinity.Similarity(t.new.Vector, chosen.config.Vectors)})
		}
	}
	reference := q.reference()
	d.Candidates = make([]vectord.Candidate, 0, min(len(considered), limit))
	for i, c := range considered {
		tooFar := len(t.new.Vector) > 0 && t.new.AgentID == "" && c.Similarity < threshold && d.Fallback == ""
		if tooFar && c.Agent != chosen && i >= limit && c.Similarity < considered[limit-1].Similarity {
			continue // the limit would cut it off
		}
		candidate := vectord.Candidate{AgentID: c.Agent.id, Similarity: c.Similarity, Load: c.Agent.load(reference)}
		candidate.Reason = c.Agent.unsuited(t.tags(), t.new.AgentID, now)
		if candidate.Reason == "" && tooFar {
			candidate.Reason = "similarity " + formatSimilarity(c.Similarity) + " < " + formatSimilarity(threshold)
		}
		if candidate.Reason == "" && s.prefersOther(t, c.Agent, now) {
			candidate.Reason = "the task prefers another agent"
		}
		if candidate.Reason == "" && c.Agent.free() <= 0 && c.Agent != chosen {
			candidate.Reason = c.Agent.busy()
		}
		candidate.Eligible = candidate.Reason == "" || c.Agent == chosen
		if c.Agent == chosen {
			candidate.Reason = ""
			d.Candidates = slices.Insert(d.Candidates, 0, candidate) // first, so that the limit cannot cut it off
			continue
		}
		d.Candidates = append(d.Candidates, candidate)
	}
	slices.SortStableFunc(d.Candidates, func(a, b vectord.Candidate) int {
		first := func(c vectord.Candidate) int {
			switch {
			case chosen != nil && c.AgentID == chosen.id:
				return 0
			case c.Eligible:
				return 1
			}
			return 2
		}
		return cmp.Or(cmp.Compare(first(a), first(b)), cmp.Compare(b.Similarity, a.Similarity),
			cmp.Compare(a.Load.Score, b.Load.Score))
	})
	if len(d.Candidates) > limit {
		d.Candidates = slices.Clone(d.Candidates[:limit]) // a task may keep the decision for long
	}
	d.TookUS = time.Since(began).Microseconds()
	return d
}

func formatSimilarity(s float64) string { return strconv.FormatFloat(s, 'f', 2, 64) }
