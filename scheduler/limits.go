package scheduler

import (
	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
)

// limits decide when a queue may lease more tasks: in all, and for each fairness key.
type limits struct {
	// leases has the number of leases by fairness key. They are counted even without a limit,
	// because a limit may be set before they end.
	leases map[string]int

	inFlight int           // maximum number of leases at a time
	rate     *rate.Limiter // nil: no limit
	perKey   api.Fairness
	rates    map[string]*rate.Limiter // by fairness key, if there is a limit for each key
}

// ratesMax is how many fairness keys have a limiter before those without leases lose theirs.
const ratesMax = 10_000

// newLimits returns limits that lease nothing until set is called.
func newLimits() limits { return limits{leases: map[string]int{}, rates: map[string]*rate.Limiter{}} }

// set replaces the limits. inFlight is the maximum number of leases at a time; 0
// pauses the queue.
func (l *limits) set(inFlight int, r api.RateLimit, perKey api.Fairness) {
	l.inFlight, l.rate, l.perKey = inFlight, newLimiter(r), perKey
	clear(l.rates)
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
	for _, r := range [...]*rate.Limiter{l.rate, l.rateOf(key)} {
		if r != nil {
			r.AllowN(api.Timestamp(now).Time(), 1)
		}
	}
}

// check reports whether a limit keeps a task with the given fairness key from being leased, while
// the queue has the given number of leases. The result (true, true) means that a limit of the queue
// holds back all of its tasks. (false, true) means that the limit of the key holds back only the
// tasks of this key.
func (l *limits) check(key string, leases int, now int64) (all, this bool) {
	if leases >= l.inFlight || spent(l.rate, now) {
		return true, true
	}
	most := l.perKey.MaxInFlightPerKey
	return false, most > 0 && l.leases[key] >= most || spent(l.rateOf(key), now)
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
				if l.leases[other] == 0 {
					delete(l.rates, other)
				}
			}
		}
		r = newLimiter(l.perKey.RateLimitPerKey)
		l.rates[key] = r
	}
	return r
}
