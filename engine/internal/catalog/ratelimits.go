package catalog

import (
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
)

// RateLimits enforce the rate limits of collections.
type RateLimits struct {
	mu  sync.Mutex // guards the field all
	all map[limiterKey]*rate.Limiter
}

type limiterKey struct {
	collection uint32
	write      bool
}

// Read returns an error if a request that reads exceeds the rate limit. The request counts as the
// given number of operations.
func (l *RateLimits) Read(collection uint32, of Limits, operations int) error {
	if of.mode == nil || of.mode.ReadRateLimit == nil {
		return nil
	}
	return l.take(limiterKey{collection, false}, *of.mode.ReadRateLimit, operations, time.Now())
}

// Write returns an error if a request that writes the given number of points exceeds the rate
// limit.
func (l *RateLimits) Write(collection uint32, of Limits, points int) error {
	if of.mode == nil || of.mode.WriteRateLimit == nil {
		return nil
	}
	return l.take(limiterKey{collection, true}, *of.mode.WriteRateLimit, points, time.Now())
}

// take admits a number of operations, or returns an error that says when to retry. The operations
// of a whole minute may come at once.
func (l *RateLimits) take(key limiterKey, perMinute, operations int, now time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	limiter := l.all[key]
	if limiter == nil || limiter.Burst() != perMinute {
		limiter = rate.NewLimiter(rate.Limit(float64(perMinute)/time.Minute.Seconds()), perMinute)
		if l.all == nil {
			l.all = map[limiterKey]*rate.Limiter{}
		}
		l.all[key] = limiter
	}
	what := "read"
	if key.write {
		what = "write"
	}
	r := limiter.ReserveN(now, operations)
	if !r.OK() {
		return api.Errorf(api.KindLimited,
			"%d operations or points in one request, the collection's %s_rate_limit is %d a minute: split the request",
			operations, what, perMinute)
	}
	if wait := r.DelayFrom(now); wait > 0 {
		r.CancelAt(now)
		return &api.Error{Kind: api.KindOverloaded, RetryAfter: wait,
			Text: fmt.Sprintf("Rate limiting exceeded: the collection's %s_rate_limit is %d operations a minute, retry later",
				what, perMinute)}
	}
	return nil
}

// Drop removes the limits of a dropped collection.
func (l *RateLimits) Drop(collection uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.all, limiterKey{collection, false})
	delete(l.all, limiterKey{collection, true})
}
