package scheduler

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/examples"
	"github.com/vectord/vectord/scheduler/internal/ready"
)

// This file decides which agents may get a task, and which of them is the best.

const (
	// candidatesMax is how many agents a decision lists unless the request says otherwise.
	candidatesMax = 10
	// lookEveryMillis is how often a waiting task checks whether its best agent is still there.
	lookEveryMillis = 500
	// A task avoids an agent that has released it releasesTolerated times, if another agent suits it.
	releasesTolerated = 3
	// scopesMax is for how many sets of tags the dispatcher keeps rosters and classifiers.
	scopesMax = api.MaxQueueExamples
)

type (
	similar    = affinity.Similar[*agent]
	comparison = affinity.Comparison[*agent]
	roster     = affinity.Agents[*agent]
)

// registry lists the agents of each queue, in the order of their first registration. Its rosters
// are immutable.
type registry struct {
	changes uint64 // state.changes when it was built
	byQueue map[string]*roster
	byScope map[queueScope]*roster // see rosterOf
}

type queueScope struct {
	queue *queue
	scope examples.Scope
}

var noAgents roster

func (r *registry) of(queue string) *roster { return cmp.Or(r.byQueue[queue], &noAgents) }

// registered returns the registry, and rebuilds it if agents or queues have changed. The
// state's lock must be held.
func (d *dispatcher) registered() *registry {
	if r := d.registry; r != nil && r.changes == d.state.changes {
		return r
	}
	r := &registry{changes: d.state.changes, byQueue: map[string]*roster{}, byScope: map[queueScope]*roster{}}
	agents := make([]*agent, 0, len(d.state.agents))
	for _, a := range d.state.agents {
		agents = append(agents, a)
	}
	slices.SortFunc(agents, func(a, b *agent) int { return cmp.Compare(a.number, b.number) })
	for _, a := range agents {
		for q := range d.state.queuesOf(a) {
			if r.byQueue[q.name] == nil {
				r.byQueue[q.name] = &roster{}
			}
			a.addTo(r.byQueue[q.name])
		}
	}
	for name, of := range r.byQueue {
		d.state.queues[name].finish(of)
	}
	d.registry = r
	return r
}

func (a *agent) addTo(of *roster) {
	for _, description := range a.descriptions() {
		of.Add(a, description)
	}
}

func (q *queue) finish(of *roster) {
	of.Finish(q.size, q.config.Routing.SimilarityMargin, len(of.List) > smallRegistry)
}

// rosterOf returns the agents of a queue that have the tags of a scope. Its tasks are routed as if
// there were no others.
func (d *dispatcher) rosterOf(q *queue, scope examples.Scope) *roster {
	r := d.registered()
	all := r.of(q.name)
	if scope == "" {
		return all
	}
	if of := r.byScope[queueScope{q, scope}]; of != nil {
		return of
	}

	of, tags := &roster{}, scope.Tags()
	for a := range d.agentsOf(q) {
		if a.missing(tags) == "" {
			a.addTo(of)
		}
	}
	if len(of.List) == len(all.List) {
		of = all
	} else {
		q.finish(of)
	}

	if len(r.byScope) >= scopesMax {
		clear(r.byScope)
	}
	r.byScope[queueScope{q, scope}] = of
	return of
}

// agentsOf yields each agent of a queue once.
func (d *dispatcher) agentsOf(q *queue) iter.Seq[*agent] { return agentsIn(d.registered().of(q.name)) }

// agentsIn yields each agent of a roster once. The roster has it once for each description.
func agentsIn(of *roster) iter.Seq[*agent] {
	return func(yield func(*agent) bool) {
		for i, a := range of.List {
			if (i == 0 || a != of.List[i-1]) && !yield(a) {
				return
			}
		}
	}
}

// constrained reports whether the task may only go to certain agents.
func (t *task) constrained() bool {
	return t.queue.byFunction || t.need().Bound || t.versioned() || t.choosy()
}

// choosy reports whether more than its function decides which agents may get the task. Only then is
// the decision worth a row.
func (t *task) choosy() bool {
	return len(t.new.Vector) > 0 || len(t.new.Tags) > 0 || t.new.AgentID != "" || t.queue.config.TagFlag != "" || t.prefers() ||
		len(t.Declined) > 0
}

// byVector reports whether the task's vector decides which agents may get it.
func (t *task) byVector() bool { return len(t.new.Vector) > 0 && t.new.AgentID == "" }

// prefers reports whether some agents should get the task rather than others.
func (t *task) prefers() bool { return t.Preferred != "" || len(t.failedBy) > 0 }

// query has all that is needed to compare a task with the agents, so that this needs no lock.
type query struct {
	of       *roster
	request  affinity.Request[*agent]
	declined []commands.Decline
	avoided  []string
}

// ranking is the result of a query.
type ranking struct {
	comparison
	avoiding bool
}

func (d *dispatcher) query(t *task, now int64) query {
	q, floor := t.queue, 0.0
	if m := d.state.models[q.size]; m != nil && t.new.Text != "" {
		floor = m.Floor
	}

	scope := t.scope()
	return query{of: d.rosterOf(q, scope), declined: t.Declined, avoided: t.avoided(),
		request: affinity.Request[*agent]{Reading: t.reading(), Text: t.new.Text, Tags: t.tags(), Pin: t.new.AgentID,
			Need: t.need(), MinSimilarity: q.config.Routing.MinSimilarity, Floor: floor,
			Model: q.trainings.modelOf(scope, now), Now: now}}
}

// slow reports whether the query takes so long that the lock is worth releasing.
func (q *query) slow() bool {
	return q.request.Model != nil || q.request.Parts != "" || len(q.of.List) > smallRegistry
}

func (q query) run() ranking {
	declined, avoided := q.declined, q.avoided
	if len(avoided) > 0 {
		q.request.Skip = func(a *agent, d *affinity.Description) bool {
			return declines(declined, a, d, true) || slices.Contains(avoided, a.id)
		}
		if c := q.nearest(); c.Reached {
			return ranking{c, true}
		}
	}
	q.request.Skip = nil
	if len(declined) > 0 {
		q.request.Skip = func(a *agent, d *affinity.Description) bool { return declines(declined, a, d, true) }
	}
	return ranking{comparison: q.nearest()}
}

// nearest compares the task with the agents. A task that names a function fits it whatever its text
// says. The text then only chooses among the agents with that function.
func (q *query) nearest() comparison {
	c := q.of.Nearest(&q.request)
	if d := c.First.Description; d != nil && d.Function != "" && d.Function == q.request.Function {
		c.Reached, c.Unfit = true, false
	}
	return c
}

// avoided returns the agents that have released the task releasesTolerated times.
func (t *task) avoided() (agents []string) {
	if t.brief {
		return t.avoids
	}
	if t.Releases < releasesTolerated {
		return nil
	}
	releases := map[string]int{}
	for _, a := range t.Earlier {
		if a.Outcome == api.AttemptReleased {
			if releases[a.AgentID]++; releases[a.AgentID] == releasesTolerated {
				agents = append(agents, a.AgentID)
			}
		}
	}
	return agents
}

// declines reports whether an agent must not get the task because it was handed back.
func (t *task) declines(a *agent) bool {
	return len(t.Declined) > 0 && t.offer(a).Description == nil
}

// declines reports whether the list has the agent with this description. If trades is true, another
// agent of the same trade counts, too, and the agent's other functions do not.
func declines(list []commands.Decline, a *agent, of *affinity.Description, trades bool) bool {
	return slices.ContainsFunc(list, func(d commands.Decline) bool {
		if trades && d.Trade != 0 {
			return d.Trade == of.Trade || d.Agent == a.id && len(a.descriptions()) == 1
		}
		return d.Agent == a.id
	})
}

// route stores the result of a comparison in the task. A task that had one goes on waiting as it
// did.
func (t *task) route(a ranking, now int64) {
	t.comparison, t.avoiding = a.comparison, a.avoiding
	if !t.routed {
		t.routed = true
		t.rest(now)
	}
}

// rest sets when a routed task looks at its agents again. In a queue that spills over, agents that
// fit less may get it from then on.
func (t *task) rest(now int64) {
	r := &t.queue.config.Routing
	switch {
	case !r.SpillOver:
		t.widenAt = now + lookEveryMillis
	case t.steps > 0:
		t.widenAt = now + max(r.AffinityWaitMS, 1)
	case slices.ContainsFunc(t.Similars, func(c similar) bool {
		return c.Agent.free() > 0 && c.Agent.status(now) == api.AgentActive && t.admits(c)
	}):
		t.widenAt = max(t.Since, now) + max(r.CollectMS, 1)
	default:
		t.widenAt = max(t.Since, now) + max(r.AffinityWaitMS, 1)
	}
}

// threshold returns the similarity below which no agent gets the task now. far is true
// if the queue's fallback applies, because no agent that is present fits or wants the task.
func (t *task) threshold() (similarity float64, far bool) {
	r := &t.queue.config.Routing
	switch {
	case t.unwanted():
		return r.MinSimilarity, true
	case t.Incomparable():
		return 0, false
	case !t.Reached || t.Unfit && t.refusable():
		return r.MinSimilarity, true
	case !t.queue.ranksByFit():
		return r.MinSimilarity, false
	}
	return min(t.forAlike(), t.forOthers()), false
}

// refusable reports whether the fallback applies to a task that is unfit. Some proper tasks seem
// unfit, too, so the fallback must be better than the best agent. For a delegated task, an
// error is.
func (t *task) refusable() bool {
	kind, _ := t.queue.fallback()
	submitted := t.Seq != 0
	hasAlternative := kind == "queue" || kind == "agent" || kind == "reject" && !submitted || t.delegated()
	return t.queue.config.Routing.MinSimilarity > 0 && hasAlternative
}

// forAlike returns the similarity that an agent needs if it is alike to the best one. The best one
// may be below min_similarity, if the task is near to an example that it has learned.
func (t *task) forAlike() float64 {
	r, best := &t.queue.config.Routing, t.First.Similarity
	if r.Policy == api.Nearest {
		return best
	}
	return max(min(r.MinSimilarity, best), best-t.Tolerance.Margin)
}

// forOthers returns the similarity that any other agent needs. It is infinite until the task spills
// over.
func (t *task) forOthers() float64 {
	r, steps := &t.queue.config.Routing, t.steps
	if !r.SpillOver || steps == 0 {
		return math.Inf(1)
	}
	if r.Policy != api.Nearest {
		steps++
	}
	return max(r.MinSimilarity, t.First.Similarity-t.Tolerance.Scaled*float64(steps))
}

// admits reports whether an agent fits a routed task well enough to get it now.
func (t *task) admits(c similar) bool {
	switch threshold, far := t.threshold(); {
	case far || c.Similarity < threshold:
		return false
	case t.Incomparable() || !t.queue.ranksByFit():
		return true
	}
	return c.Similarity >= t.forOthers() || t.fits(c)
}

// fits reports whether an agent is the best one for a routed task, or as good.
func (t *task) fits(c similar) bool {
	if t.First.Agent == nil || c.Similarity < t.forAlike() {
		return false
	}
	best, other := t.First.Description, c.Description
	if best.Function != other.Function && best.Function != "" && other.Function != "" {
		return best.Trade == other.Trade // create_user is not as good as delete_user, however alike they sound
	}
	return t.Tolerance.Alike(best, other, t.vector())
}

// beyond reports whether an agent is too far from a task to ever get it, whatever the other agents
// are. This takes much less time than a comparison with all agents. If beyond returns false, the
// agent may still be too far.
func (t *task) beyond(a *agent) bool {
	if !t.queue.waitsIfFar() || t.queue.examples.Len() > 0 || len(a.config.Functions) > 0 || t.new.Parts != "" {
		return false
	}
	near := a.descriptions()[0].Similarity(t.vector())
	return near > 0 && near < t.queue.config.Routing.MinSimilarity // 0: if no agent is comparable, all may get the task
}

// may reports whether an agent may get a queued task now. It also returns how well they fit.
func (d *dispatcher) may(t *task, a *agent, now int64) (offer similar, ok bool) {
	offer, ok = d.eligible(t, a, now)
	return offer, ok && !d.shuns(t, offer, now)
}

// eligible is like may, but does not ask whether the agent keeps failing.
func (d *dispatcher) eligible(t *task, a *agent, now int64) (offer similar, ok bool) {
	serves := a.serves(t.queue.name)
	if a.endangers(t) {
		return offer, false
	}
	if !t.constrained() {
		return similar{Agent: a, Similarity: 1}, serves
	}
	if a.unsuited(t.tags(), t.new.AgentID, now) != "" || d.prefersOther(t, a, now) || d.awaitsModel(t) {
		return offer, false
	}
	if t.byVector() && (!t.routed || t.avoiding && slices.Contains(t.avoided(), a.id)) {
		return offer, false
	}

	if offer = t.offer(a); offer.Description == nil {
		return offer, false
	}
	if !t.byVector() && !t.unwanted() {
		return offer, serves || t.leftOver && t.fallsBackTo(a, serves)
	}
	if _, far := t.threshold(); far {
		return offer, t.fallsBackTo(a, serves)
	}
	return offer, serves && t.admits(offer)
}

// unsuited returns why the agent cannot get a task now, or "" if it can. It ignores the similarity
// of task and agent.
func (a *agent) unsuited(tags []string, pin string, now int64) string {
	if pin != "" && pin != a.id {
		return "the task is for agent " + pin
	}
	if tag := a.missing(tags); tag != "" {
		return describeMissing(tag)
	}
	if status := a.status(now); status != api.AgentActive {
		return string(status)
	}
	return ""
}

// If at most addressedMax agents may get a task, the task is in the own bucket of each of these
// agents. If more agents may get it, the task is in the bucket of its tags instead.
const addressedMax = 8

// settle tells the queue which agents may get a ready task now, and when that may change.
//
// Invariant: if an agent may get a constrained task (dispatcher.may), one of the task's buckets is
// for this agent. A task may also be in the bucket of an agent that may not get it, or not yet. A
// task that is far from all agents and has no fallback is in no bucket.
//
// Call settle when the task's route has changed. When the configuration of a queue or an agent
// changes, dispatcher.rematch calls settle. When the status of an agent changes, no task moves,
// because the buckets ignore the status.
func (t *task) settle(now int64) {
	if t.Queued() && t.constrained() {
		var room [addressedMax]ready.Bucket
		t.queue.ready.Settle(&t.Item, t.buckets(room[:0]), t.tags(), t.nextLook(now))
	}
}

// buckets appends the buckets in which a constrained task belongs now.
func (t *task) buckets(dst []ready.Bucket) []ready.Bucket {
	if pin := t.new.AgentID; pin != "" {
		return append(dst, ready.Bucket{Eligibility: ready.ByAgent, Name: pin})
	}
	fallback, elsewhere := t.queue.fallbackBucket()
	if t.mayBeLeftOver() {
		dst = append(dst, fallback)
	}
	if len(t.new.Vector) == 0 {
		return append(dst, ready.ForTags(ready.ByTags, t.tags()))
	}
	if !t.routed {
		return append(dst, ready.ForTags(ready.Uncompared, t.tags()))
	}
	var room [addressedMax]similar
	if candidates, all := t.candidates(room[:0]); all && len(candidates) <= addressedMax {
		for _, c := range candidates {
			if b := (ready.Bucket{Eligibility: ready.ByAgent, Name: c.Agent.id}); !slices.Contains(dst, b) {
				dst = append(dst, b)
			}
		}
		return dst
	}
	if _, far := t.threshold(); far {
		if t.queue.waitsIfFar() || t.unwantedByFallback() {
			return dst
		}
		if elsewhere {
			return append(dst, fallback)
		}
	}
	return append(dst, ready.ForTags(ready.ByTags, t.tags()))
}

// prefersOther reports whether a task should still wait for an agent other than the given one. If a
// task got the input that its agent had asked for, it waits for this agent. If attempts have
// failed, it waits for an agent with which no attempt has failed.
func (d *dispatcher) prefersOther(t *task, a *agent, now int64) bool {
	if !t.prefers() || now >= t.Since+t.queue.config.Routing.AffinityWaitMS {
		return false
	}
	if t.Preferred != "" {
		other := d.state.agents[t.Preferred]
		return other != nil && other != a && other.status(now) == api.AgentActive
	}
	return slices.Contains(t.failedBy, a.id) && slices.ContainsFunc(d.registered().of(t.queue.name).List, func(other *agent) bool {
		return !slices.Contains(t.failedBy, other.id) && other.unsuited(t.tags(), t.new.AgentID, now) == ""
	})
}

// fallback returns what happens to tasks that are far from all agents. If they go to another queue
// or to a certain agent, name is the name of that queue or agent.
func (q *queue) fallback() (kind, name string) {
	kind, name, _ = strings.Cut(q.config.Routing.Fallback, ":")
	return kind, name
}

// waitsIfFar reports whether the queue's tasks go to nobody if they are far from all agents.
func (q *queue) waitsIfFar() bool {
	kind, _ := q.fallback()
	return kind == "wait" || kind == "reject"
}

// nextLook returns when other agents may become eligible for the task just because time passes, or
// 0 if never.
func (t *task) nextLook(now int64) (at int64) {
	if t.routed {
		at = t.widenAt
	}
	if t.mayBeLeftOver() {
		at = now + lookEveryMillis
	}
	if !t.prefers() || now >= t.Since+t.queue.config.Routing.AffinityWaitMS {
		return at
	}
	if soon := now + rematchEvery.Milliseconds(); at == 0 || soon < at { // preferred agents may go offline at any time
		return soon
	}
	return at
}

// better reports whether a task should go to agent a rather than to agent b. Both agents must be
// eligible.
func (t *task) better(a, b similar) bool {
	q := t.queue
	alike := q.config.Routing.Policy == api.NearestThenLeastLoaded
	if t.steps > 0 && q.ranksByFit() {
		if t.fits(a) != t.fits(b) {
			return t.fits(a)
		}
		alike = alike && t.fits(a)
	}
	of := func(s similar) contender {
		c := contender{similarity: s.Similarity, score: s.Agent.load(q.reference()).Score, turn: s.Agent.turn}
		if alike { // otherwise the same one of them would win every tie
			c.similarity = 0
		}
		return c
	}
	return cmp.Or(compareByPolicy(&q.config.Routing, of(a), of(b)), cmp.Compare(a.Agent.idleAt, b.Agent.idleAt),
		cmp.Compare(a.Agent.turn, b.Agent.turn), cmp.Compare(b.Similarity, a.Similarity), cmp.Compare(a.Agent.number, b.Agent.number)) < 0
}

// load returns how busy the agent is. reference is the run time, in milliseconds, with which the
// agent's average run time is compared (see queue.reference).
func (a *agent) load(reference float64) api.AgentLoad {
	return a.meter.load(int(a.inFlight.Load())+a.reserved, a.config.Capacity, reference)
}

// screen waits for the classifier that new tasks need. If the queue's fallback is "reject", it then
// moves the tasks that no agent suits from c to refused.
func (d *dispatcher) screen(ctx context.Context, q *queue, c *commands.Submit, refused []error) error {
	var scopes []examples.Scope
	for i := range c.Tasks {
		if n := &c.Tasks[i].New; len(n.Vector) > 0 {
			scopes = append(scopes, examples.ScopeOf(n.Tags))
		}
	}

	if q.size > 0 && len(scopes) > 0 {
		if q.config.Routing.Fallback == "reject" {
			if err := d.awaitAgents(ctx, q); err != nil {
				return err
			}
		}
		d.awaitTraining(ctx, q, withAgents, slices.Compact(scopes)...)
	}
	if q.config.Routing.Fallback != "reject" {
		return nil
	}
	kept, at := c.Tasks[:0], 0
	for _, t := range c.Tasks {
		if d.closed {
			return errNotLeader()
		}
		for refused[at] != nil {
			at++
		}
		_, repeated := d.state.repeats(q.name, &t, d.now()) // the agents may have changed since
		if !repeated && !t.New.Delegated {                  // see screenDelegations
			refused[at] = d.reject(q, &t.New)
		}
		if refused[at] == nil {
			kept = append(kept, t)
		}
		at++
	}
	clear(c.Tasks[len(kept):])
	c.Tasks = kept
	return nil
}

// reject returns an error if no agent suits a new task. The state's lock must be held, and is
// released during the comparison.
func (d *dispatcher) reject(q *queue, n *api.NewTask) error {
	t := newTask(api.TaskID{}, q, n)
	query := d.query(t, d.now())
	d.state.unlocked(func() { t.comparison = query.run().comparison })
	switch _, far := t.threshold(); {
	case len(t.Similars) > 0 && (!far || len(n.Vector) == 0):
		return nil
	case !t.Reached:
		return api.Refuse(api.KindUnprocessable, api.CodeNoEligibleAgent,
			"no agent suits the task: the nearest of %d has similarity %s, %s is wanted",
			len(query.of.List), formatSimilarity(t.First.Similarity), formatSimilarity(q.config.Routing.MinSimilarity))
	case n.AgentID != "":
		return nil
	}
	return api.Refuse(api.KindUnprocessable, api.CodeNoEligibleAgent,
		"no agent suits the task: it is unlike the texts and examples of all agents; the best is %s, with similarity %s. "+
			"If the task is proper, add such work to an agent's texts", t.First.Agent.id, formatSimilarity(t.First.Similarity))
}
