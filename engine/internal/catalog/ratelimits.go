package catalog

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
)

// RateLimits enforce the rate limits of collections. Each tenant has the whole rate for its part.
type RateLimits struct {
	mu   sync.Mutex // guards the fields below
	all  map[limiterKey]*rate.Limiter
	kept int // limiters that the last call of forgetIdle has left
}

// idleLimitersMax is how many limiters there may be before the idle ones are dropped.
const idleLimitersMax = 1024

type limiterKey struct {
	collection uint32
	tenant     string
	write      bool
}

// Read takes the tokens that a read costs, or returns an error. A request that learns its cost in
// steps calls Read again with its whole cost, and with the tokens that it has paid so far.
func (l *RateLimits) Read(c *Collection, cost, paid int) error {
	if m := c.Strict().mode; m != nil && m.ReadRateLimit != nil {
		return l.take(limiterKey{c.ID, c.Tenant, false}, *m.ReadRateLimit, cost, paid)
	}
	return nil
}

// Write is like Read, for a write.
func (l *RateLimits) Write(c *Collection, cost, paid int) error {
	if m := c.Strict().mode; m != nil && m.WriteRateLimit != nil {
		return l.take(limiterKey{c.ID, c.Tenant, true}, *m.WriteRateLimit, cost, paid)
	}
	return nil
}

// take takes tokens, or returns an error that says when the whole request may be repeated. The
// tokens of a whole minute may be taken at once.
func (l *RateLimits) take(key limiterKey, perMinute, cost, paid int) error {
	kind, setting := "Read", "read_rate_limit"
	if key.write {
		kind, setting = "Write", "write_rate_limit"
	}
	if cost > perMinute {
		return api.Refuse(api.KindLimited, api.CodeLargerThanRate,
			"%s rate limit exceeded, request larger than rate limiter capacity: it costs %d tokens, "+
				"and the collection's %s is %d a minute: split the request", kind, cost, setting, perMinute)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	limiter, now := l.limiter(key, perMinute), time.Now()
	if limiter.AllowN(now, cost-paid) {
		return nil
	}
	left := limiter.TokensAt(now)
	return &api.Error{Kind: api.KindOverloaded, Code: api.CodeRateLimited,
		RetryAfter: time.Duration((float64(cost) - left) / float64(perMinute) * float64(time.Minute)),
		Text: fmt.Sprintf("%s rate limit exceeded: Operation requires %d tokens but only %.1f are left, "+
			"and the collection's %s is %d a minute", kind, cost, left+float64(paid), setting, perMinute)}
}

// limiter returns the limiter for a key. The caller holds l.mu.
func (l *RateLimits) limiter(key limiterKey, perMinute int) *rate.Limiter {
	limiter := l.all[key]
	if limiter == nil || limiter.Burst() != perMinute {
		limiter = rate.NewLimiter(rate.Limit(float64(perMinute)/time.Minute.Seconds()), perMinute)
		if l.all == nil {
			l.all = map[limiterKey]*rate.Limiter{}
		}
		l.forgetIdle()
		l.all[key] = limiter
	}
	return limiter
}

// forgetIdle drops the limiters that have all their tokens, whenever their number has doubled. The
// caller holds l.mu.
func (l *RateLimits) forgetIdle() {
	if len(l.all) < max(idleLimitersMax, 2*l.kept) {
		return
	}
	maps.DeleteFunc(l.all, func(_ limiterKey, r *rate.Limiter) bool { return r.Tokens() >= float64(r.Burst()) })
	l.kept = len(l.all)
}

// Drop removes the limits of a dropped collection.
func (l *RateLimits) Drop(collection uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.all, func(key limiterKey, _ *rate.Limiter) bool { return key.collection == collection })
}
