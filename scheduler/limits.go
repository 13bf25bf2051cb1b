package scheduler

import (
	"math"

	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
)

// limits decide when a queue may lease more tasks: in all, and for each fairness key.
type limits struct {
	// leases has the number of leases by fairness key. They are counted even without a limit,
	// because a limit may be set before they end.
	leases map[string]int
	runs   map[string]int // likewise, the runs; see countRun

	inFlight int           // maximum number of leases at a time
	rate     *rate.Limiter // nil: no limit
	steps    string        // that rate counts; empty: it counts leases
	perKey   api.Fairness
	rates    map[string]*rate.Limiter   // by fairness key, if there is a limit for each key
	heldAt   map[*rate.Limiter]heldTask // the last task that has waited in the queue for a turn
}

type heldTask struct {
	task api.TaskID
	at   int64
}

// ratesMax is how many fairness keys have a limiter before those without leases or runs lose
// theirs.
const ratesMax = 10_000

// newLimits returns limits that lease nothing until set is called.
func newLimits() limits {
	return limits{leases: map[string]int{}, runs: map[string]int{}, rates: map[string]*rate.Limiter{},
		heldAt: map[*rate.Limiter]heldTask{}}
}

// set replaces the limits. inFlight is the maximum number of leases at a time; 0
// pauses the queue.
func (l *limits) set(inFlight int, r api.RateLimit, perKey api.Fairness) {
	l.inFlight, l.rate, l.steps, l.perKey = inFlight, newLimiter(r), r.Steps, perKey
	clear(l.rates)
	clear(l.heldAt)
}

func newLimiter(r api.RateLimit) *rate.Limiter {
	if r.PerSecond <= 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(r.PerSecond), max(r.Burst, 1))
}

// paused reports whether the queue leases no tasks at all.
func (l *limits) paused() bool { return l.inFlight == 0 }

// hold counts a reserved or leased task with the given fairness key.
func (l *limits) hold(key string) { l.leases[key]++ }

// letGo is the reverse of hold.
func (l *limits) letGo(key string) {
	if l.leases[key]--; l.leases[key] == 0 {
		delete(l.leases, key)
	}
}

// spend notes that a task with the given fairness key gets leased now. Times are in milliseconds
// since the Unix epoch.
func (l *limits) spend(key string, now int64) {
	all, own := l.leaseRates(key)
	for _, r := range [...]*rate.Limiter{all, own} {
		if r != nil {
			r.AllowN(api.Timestamp(now).Time(), 1)
		}
	}
}

// leaseRates returns the limiters that count the leases of the queue and of a key. Each may be nil.
func (l *limits) leaseRates(key string) (all, own *rate.Limiter) {
	if l.steps == "" {
		all = l.rate
	}
	if l.perKey.RateLimitPerKey.Steps == "" {
		own = l.rateOf(key)
	}
	return all, own
}

// A try that finds its rate limit spent waits in its agent, if its turn comes within turnMillisMax
// and no other task waits for one. Otherwise its task goes back to the queue, and is leased again
// when it has a turn. So turns follow priorities and fairness keys, and none is promised far ahead.
const (
	turnMillisMax   = 3000                // the libraries keep a task for no longer than this
	sentBackMillis  = turnMillisMax + 100 // how long a step waits before its task is queued
	contendedMillis = 1000                // how long a held back task counts as waiting for a turn
)

// stepRates returns the limiters that count a step of a task.
func (l *limits) stepRates(t *task, step string) (rates []*rate.Limiter) {
	if l.rate != nil && api.MatchesStep(l.steps, step) {
		rates = append(rates, l.rate)
	}
	if r := l.rateOf(t.new.FairnessKey); r != nil && api.MatchesStep(l.perKey.RateLimitPerKey.Steps, step) {
		rates = append(rates, r)
	}
	return rates
}

// requestTurn returns the milliseconds until the turn of a try, and reserves it. If it returns
// sentBackMillis, it has reserved nothing.
func (l *limits) requestTurn(t *task, step string, now int64) (waitMillis int64) {
	if t.hasTurn == step {
		t.hasTurn = ""
		return 0
	}
	at, rates := api.Timestamp(now).Time(), l.stepRates(t, step)
	for _, r := range rates {
		wait := math.Ceil(1000 * (1 - r.TokensAt(at)) / float64(r.Limit()))
		if held := l.heldAt[r]; wait > turnMillisMax || wait > 0 && held.task != t.id && now-held.at < contendedMillis {
			return sentBackMillis
		}
		waitMillis = max(waitMillis, int64(wait))
	}
	for _, r := range rates {
		r.ReserveN(at, 1)
	}
	return waitMillis
}

// lacksTurn reports whether a task that was sent back must still wait in the queue.
func (l *limits) lacksTurn(t *task, now int64) bool {
	if t.Work == nil || t.Work.NeedsTurn == "" {
		return false
	}
	for _, r := range l.stepRates(t, t.Work.NeedsTurn) {
		if spent(r, now) {
			l.heldAt[r] = heldTask{t.id, now}
			return true
		}
	}
	return false
}

// giveTurn reserves a turn for a task that gets leased now, if it was sent back for one.
func (l *limits) giveTurn(t *task, now int64) {
	t.hasTurn = ""
	if t.Work == nil || t.Work.NeedsTurn == "" {
		return
	}
	t.hasTurn = t.Work.NeedsTurn
	for _, r := range l.stepRates(t, t.hasTurn) {
		r.ReserveN(api.Timestamp(now).Time(), 1)
	}
}

// leadsRun reports whether the limit on the runs of a key applies to the task.
func (t *task) leadsRun() bool {
	return t.new.FairnessKey != "" && (t.Work == nil || t.Work.ParentStep == 0)
}

// countRun makes a task count as a run of its key from its first reservation until its end.
func (l *limits) countRun(t *task) {
	counts := t.leadsRun() && !t.Status.Terminal() && (t.Status == api.TaskRunning || t.chosenBy != nil || t.Worked().Begun)
	switch key := t.new.FairnessKey; {
	case counts == t.countsAsRun:
	case counts:
		l.runs[key]++
	case l.runs[key] == 1:
		delete(l.runs, key)
	default:
		l.runs[key]--
	}
	t.countsAsRun = counts
}

// runsFull reports whether a task must wait for the end of another run with its key.
func (l *limits) runsFull(t *task) bool {
	most := l.perKey.MaxRunsPerKey
	return most > 0 && t.leadsRun() && !t.countsAsRun && l.runs[t.new.FairnessKey] >= most
}

// lane returns the key of the lane in which a task waits.
func (t *task) lane() string {
	if t.queue.byDepth {
		return t.limitLane() + t.generationLane()
	}
	return t.limitLane()
}

// group returns the tenant of a task if its fairness key names only a part of that, such as one
// user. All these keys share the turns of one.
func (t *task) group() string {
	if tenant := tenantOf(t.queue.name, t.new.FairnessKey); tenant != t.new.FairnessKey {
		return tenant
	}
	return ""
}

// limitLane returns the start of the key of a task's lane. A limit holds back a whole lane. So with
// a limit on runs, the tasks of runs that have begun need a lane of their own, and so do tasks
// that wait for a turn.
func (t *task) limitLane() string {
	if t.Work != nil && t.Work.NeedsTurn != "" {
		return t.new.FairnessKey + "\x01"
	}
	if t.inLimitedRun() {
		return t.new.FairnessKey + "\x00"
	}
	return t.new.FairnessKey
}

// inLimitedRun reports whether a task belongs to a run that a limit on runs has let begin.
func (t *task) inLimitedRun() bool {
	return t.queue.byRuns && t.new.FairnessKey != "" && (!t.leadsRun() || t.Worked().Begun)
}

// check reports whether a limit keeps a task with the given fairness key from being leased, while
// the queue has the given number of leases. The result (true, true) means that a limit of the queue
// holds back all of its tasks. (false, true) means that the limit of the key holds back only the
// tasks of this key.
func (l *limits) check(key string, leases int, now int64) (all, this bool) {
	ofQueue, ofKey := l.leaseRates(key)
	if leases >= l.inFlight || spent(ofQueue, now) {
		return true, true
	}
	most := l.perKey.MaxInFlightPerKey
	return false, most > 0 && l.leases[key] >= most || spent(ofKey, now)
}

func spent(r *rate.Limiter, now int64) bool {
	return r != nil && r.TokensAt(api.Timestamp(now).Time()) < 1
}

// rateOf returns the limiter of a fairness key, or nil if there is no limit.
func (l *limits) rateOf(key string) *rate.Limiter {
	if l.perKey.RateLimitPerKey.PerSecond <= 0 {
		return nil
	}
	r := l.rates[key]
	if r == nil {
		if len(l.rates) >= ratesMax {
			for other := range l.rates {
				if l.leases[other]+l.runs[other] == 0 {
					delete(l.heldAt, l.rates[other])
					delete(l.rates, other)
				}
			}
		}
		r = newLimiter(l.perKey.RateLimitPerKey)
		l.rates[key] = r
	}
	return r
}
