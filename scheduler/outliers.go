package scheduler

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// This file keeps a broken agent from failing a queue's tasks. Such an agent is always free, so it
// would get most of them. The idea is that of outlier detection in the proxy Envoy.
//
// An agent that has failed several different tasks in a row is failing. After each failure it
// pauses, and then gets one task as a trial. The pause holds only for tasks that a working agent
// can do instead. So nothing changes if all agents fail, or if no other one has the function.
//
// A failing agent is an outlier once another agent has completed the same kind of task. Its pauses
// then grow, and the API names it. One success ends all of this.
//
// Only the leader counts failures, so a new leader begins anew.

const (
	// An agent is failing once it has failed failingTasks different tasks in a row.
	failingTasks = 5
	// streakTasksMax is how many failed tasks a streak remembers.
	streakTasksMax = 16

	// The pauses of an outlier double with each trial, within these bounds.
	pauseMillisMin = 1_000
	pauseMillisMax = 64_000

	// judgedMax is how many failing agents one success can blame or clear.
	judgedMax = 64

	// The poll of a failing agent passes the tasks that others will take, to find tasks that only it
	// can do. It may always pass shunnedFew. It may pass up to shunnedMany if it has then waited a
	// millisecond for each shunnedPerMilli, because it holds the lock meanwhile. Failing agents share
	// this rate.
	shunnedFew, shunnedMany, shunnedPerMilli = 256, 65_536, 64
)

// streakKey names the failures of an agent in one queue.
type streakKey struct {
	agent    *agent
	function string // empty: all of its functions together
}

// streak has the failures since the last success.
type streak struct {
	streakKey
	failed      []failedTask // all different, the newest last
	failures    int
	since       int64
	outlier     bool
	pauseMillis int64
	pausedUntil int64
}

type failedTask struct {
	id   api.TaskID
	kind string // see task.kind
}

// streaks has the streaks of one queue.
type streaks struct {
	all     map[streakKey]*streak
	failing map[streakKey]*streak // those with at least failingTasks tasks
	worker  *agent                // the working agent that shuns has found last; may be nil
}

func newStreaks() streaks {
	return streaks{all: map[streakKey]*streak{}, failing: map[streakKey]*streak{}}
}

// streakKeys returns the keys for a function of an agent. Both are equal if it has no functions.
func streakKeys(a *agent, function string) [2]streakKey {
	return [2]streakKey{{a, ""}, {a, function}}
}

// kind returns the type of a task that has had an attempt, or else its function.
func (t *task) kind() string { return cmp.Or(t.new.Type, t.Worked().Function) }

func (s *streak) has(id api.TaskID) bool {
	return slices.ContainsFunc(s.failed, func(f failedTask) bool { return f.id == id })
}

// noteOutcome counts a failure or a success of an agent.
func (d *dispatcher) noteOutcome(t *task, a *agent, failed bool) {
	if !failed && len(t.queue.streaks.all) == 0 {
		return
	}

	keys := streakKeys(a, a.descriptionFor(t).Function)
	if failed {
		for _, key := range slices.Compact(slices.Clone(keys[:])) {
			t.queue.streaks.extend(key, t, d.now())
		}
		d.excuseOthers(t, t.queue.streaks.all[keys[1]])
		return
	}

	d.judgeOthers(t, keys)
	for _, key := range keys {
		d.endStreak(t.queue, key)
	}
}

// extend adds a failure to a streak.
func (ss *streaks) extend(key streakKey, t *task, now int64) {
	s := ss.all[key]
	if s == nil {
		s = &streak{streakKey: key, since: now, pauseMillis: pauseMillisMin}
		ss.all[key] = s
	}

	s.failures++
	s.pausedUntil = now + s.pauseMillis
	if !s.has(t.id) {
		kept := s.failed[max(0, len(s.failed)+1-streakTasksMax):]
		s.failed = append(kept, failedTask{t.id, t.kind()})
	}
	if s.isFailing() {
		ss.failing[key] = s
	}
}

// isFailing reports whether a streak is long enough. One broken function does not count against the
// other functions of its agent.
func (s *streak) isFailing() bool {
	if len(s.failed) < failingTasks {
		return false
	}

	ofSeveralFunctions := s.function == "" && len(s.agent.config.Functions) > 1
	hasOtherKind := func(f failedTask) bool { return f.kind != s.failed[0].kind }
	return !ofSeveralFunctions || slices.ContainsFunc(s.failed, hasOtherKind)
}

// excuseOthers stops counting a task against outliers, because an agent that has worked since their
// first failure fails it too. witness is the streak of that agent.
func (d *dispatcher) excuseOthers(t *task, witness *streak) {
	if witness.outlier {
		return
	}

	ss := &t.queue.streaks
	judged := 0
	for key, s := range ss.failing {
		if judged++; judged > judgedMax {
			return
		}
		if key.agent == witness.agent || !s.outlier || s.since > witness.since {
			continue
		}

		s.failed = slices.DeleteFunc(s.failed, func(f failedTask) bool { return f.id == t.id })
		if !s.isFailing() {
			s.outlier, s.pauseMillis = false, pauseMillisMin
			delete(ss.failing, key)
			d.agentFreed(key.agent)
		}
	}
}

func (d *dispatcher) endStreak(q *queue, key streakKey) {
	if q.streaks.failing[key] != nil {
		d.agentFreed(key.agent)
	}
	delete(q.streaks.all, key)
	delete(q.streaks.failing, key)
}

// judgeOthers decides what the success of one agent says about the failing ones. own has the keys
// of that agent.
func (d *dispatcher) judgeOthers(t *task, own [2]streakKey) {
	q, worker := t.queue, own[0].agent
	wasFailing := q.streaks.failing[own[0]] != nil || q.streaks.failing[own[1]] != nil
	workersStreak := q.streaks.all[own[0]]

	judged := 0
	for key, s := range q.streaks.failing {
		if judged++; judged > judgedMax {
			return
		}
		if key.agent == worker || !s.couldHaveGot(t, worker, d.registered().of(q.name).Tolerance) {
			continue
		}

		// If a working agent fails a task too, the task is to blame.
		if workersStreak != nil {
			s.failed = slices.DeleteFunc(s.failed, func(f failedTask) bool { return workersStreak.has(f.id) })
		}

		outageEnded := wasFailing && !s.outlier
		switch {
		case outageEnded || !s.isFailing():
			d.endStreak(q, key)
		case !s.outlier:
			s.outlier = true
			d.logger.Warn("an agent fails tasks that others complete, so it gets fewer",
				"agent", key.agent.id, "queue", q.name, "function", key.function, "failures", s.failures)
		}
	}
}

// couldHaveGot reports whether the streak's agent has failed tasks like the one with which another
// agent has succeeded.
func (s *streak) couldHaveGot(t *task, worker *agent, tolerance affinity.Tolerance) bool {
	sameKind := slices.ContainsFunc(s.failed, func(f failedTask) bool { return f.kind == t.kind() })
	if !sameKind || s.agent.missing(t.new.Tags) != "" {
		return false
	}
	if len(t.new.Vector) == 0 || t.kind() != "" {
		return true
	}

	return tolerance.Alike(s.agent.descriptionFor(t), worker.descriptionFor(t), t.new.Vector)
}

// failingAt returns the streak that makes an agent failing for an offer, or nil.
func (ss *streaks) failingAt(offer similar) *streak {
	if len(ss.failing) == 0 {
		return nil
	}

	function := ""
	if offer.Description != nil {
		function = offer.Description.Function
	}
	keys := streakKeys(offer.Agent, function)
	return cmp.Or(ss.failing[keys[0]], ss.failing[keys[1]])
}

// shuns reports whether a task passes over an eligible agent, because that agent is failing.
func (d *dispatcher) shuns(t *task, offer similar, now int64) bool {
	q := t.queue
	s := q.streaks.failingAt(offer)
	if s == nil {
		return false
	}

	suitsTrial := !s.has(t.id) && (t.Attempt == 0 || !t.lastAttempt())
	if now >= s.pausedUntil && suitsTrial {
		return false
	}

	works := func(other *agent) bool {
		if other == offer.Agent || !other.present(now) || other.overdue(q, now) {
			return false
		}
		instead, ok := d.eligible(t, other, now)
		return ok && q.streaks.failingAt(instead) == nil
	}

	if last := q.streaks.worker; last != nil && d.state.agents[last.id] == last && last.serves(q.name) && works(last) {
		return true
	}
	for other := range d.agentsOf(q) {
		if works(other) {
			q.streaks.worker = other
			return true
		}
	}
	return false
}

// shunnedMax returns how many shunned tasks the next poll of an agent may pass.
func (a *agent) shunnedMax(now int64) int {
	if now < a.passesFewUntil {
		return shunnedFew
	}
	return shunnedMany
}

// noteShunned records that a poll has passed tasks of a queue.
func (a *agent) noteShunned(q *queue, tasks int, now int64) {
	if tasks > shunnedFew && now >= a.passesFewUntil {
		a.passesFewUntil = now + int64(len(q.streaks.failing)*tasks/shunnedPerMilli)
	}
}

// beginTrial makes a failing agent pause again, because it has got a task.
func (ss *streaks) beginTrial(offer similar, now int64) {
	s := ss.failingAt(offer)
	if s == nil {
		return
	}

	if s.outlier {
		s.pauseMillis = min(2*s.pauseMillis, pauseMillisMax)
	}
	s.pausedUntil = now + s.pauseMillis
}

// offerTrials lets the waiting polls of failing agents look for tasks again. A pause may be over,
// or the working agents may be gone.
func (d *dispatcher) offerTrials(q *queue) {
	for key := range q.streaks.failing {
		d.agentFreed(key.agent)
	}
}

// streaksOf yields the streaks of an agent in the queues that it serves.
func (d *dispatcher) streaksOf(a *agent) iter.Seq2[*queue, *streak] {
	return func(yield func(*queue, *streak) bool) {
		for q := range d.state.queuesOf(a) {
			if len(q.streaks.failing) == 0 {
				continue
			}
			if s := q.streaks.failing[streakKey{a, ""}]; s != nil {
				if !yield(q, s) {
					return
				}
				continue
			}
			for _, f := range a.config.Functions {
				if s := q.streaks.failing[streakKey{a, f.Name}]; s != nil && !yield(q, s) {
					return
				}
			}
		}
	}
}

// endPauses gives an agent a trial at once. It has registered again, so it may have been repaired.
func (d *dispatcher) endPauses(a *agent) {
	for _, s := range d.streaksOf(a) {
		s.pausedUntil = 0
	}
}

// forgetStreaks drops the streaks of a removed agent.
func (q *queue) forgetStreaks(a *agent) {
	its := func(key streakKey, _ *streak) bool { return key.agent == a }
	maps.DeleteFunc(q.streaks.all, its)
	maps.DeleteFunc(q.streaks.failing, its)
}

// outliersOf returns api.Agent.Outliers.
func (d *dispatcher) outliersOf(a *agent) (outliers []api.Outlier) {
	for q, s := range d.streaksOf(a) {
		if s.outlier {
			outliers = append(outliers, api.Outlier{Queue: q.name, Function: s.function, Failures: s.failures,
				Since: api.Timestamp(s.since), NextTrial: api.Timestamp(max(s.pausedUntil, d.now()))})
		}
	}
	return outliers
}
