package admission

import (
	"context"
	"math"
	"sync/atomic"
	"time"
)

// A cheap search frees its permit before its processor reads the next request. If such searches
// arrive faster than the processors answer them, they therefore wait in the kernel and in Go's
// scheduler, and the queue of light reads stays empty. Only the time since their arrival shows
// that. Refusing by this time is the idea of CoDel (Nichols and Jacobson, "Controlling Queue
// Delay", 2012).
//
// A short delay is much better than a refusal. So the gate refuses light reads for their delay only
// under overload: its queues have begun to refuse requests, many long requests are waiting, and
// there are so many light reads that they often wait for each other. Without long requests, any
// number of clients gets responses.
const (
	// Overload ends if no queue has refused a request for overloadFor.
	overloadFor = 5 * time.Second

	// Under overload, overloadWaiting long requests per core are waiting, or overloadWaitingMax in
	// all.
	overloadWaiting    = 32
	overloadWaitingMax = 512

	// Under overload, light reads have also asked for overloadLoad of the cores during about the last
	// loadWindow. One read counts for at most loadReadMax, because it may have waited for the disk.
	overloadLoad = 0.125
	loadWindow   = 50 * time.Millisecond
	loadReadMax  = time.Millisecond

	// Under overload, a light read may have waited for as long as overloadAhead others take, or for
	// overloadDelayMin if that is longer.
	overloadAhead    = 2
	overloadDelayMin = 500 * time.Microsecond
)

type delayKey struct{}

// WithDelay returns a context for a request that has waited on this machine for the given time
// before the server read it. Under overload, the gate may refuse the request for that, but only
// when it first enters. The request must change nothing before that.
func WithDelay(ctx context.Context, delay time.Duration) context.Context {
	if delay <= overloadDelayMin {
		return ctx
	}
	stored := new(atomic.Int64)
	stored.Store(int64(delay))
	return context.WithValue(ctx, delayKey{}, stored)
}

// takeDelay returns the delay of a request when it is first called for the request, and 0 later.
func takeDelay(ctx context.Context) time.Duration {
	if stored, ok := ctx.Value(delayKey{}).(*atomic.Int64); ok {
		return time.Duration(stored.Swap(0))
	}
	return 0
}

// shed returns an error if a tenant overloads the node, and its light read with the given delay has
// waited for too long.
func (g *Gate) shed(tenant string, delay time.Duration) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, light := time.Now(), &g.queues[Light]
	if !g.overloaded(now) || delay <= overloadAhead*light.typical() || !g.isLoud(tenant) {
		return nil
	}
	g.lightLoad.add(now, light.typical()) // otherwise the refusals would seem to end the overload
	return light.refusal(light.typical(),
		"the server gets more requests than it can answer, and this one has already waited for %v",
		delay.Round(time.Microsecond))
}

// overloaded reports whether the node is overloaded. The caller holds g.mu.
func (g *Gate) overloaded(now time.Time) bool {
	if now.Sub(g.lastRefused) >= overloadFor {
		return false
	}

	long := g.queues[Medium].length() + g.queues[Heavy].length() + g.queues[Upload].length()
	return long >= min(overloadWaiting*g.cores, overloadWaitingMax) && g.lightLoad.at(now) >= overloadLoad*float64(g.cores)
}

// isLoud reports whether a tenant has at least half of its share of the long requests that wait.
// The caller holds g.mu.
func (g *Gate) isLoud(tenant string) bool {
	for _, c := range [...]Class{Medium, Heavy, Upload} {
		waiting := &g.queues[c].waiting
		if 2*len(waiting.of(tenant))*len(waiting.turns) >= max(waiting.length, 1) {
			return true
		}
	}
	return false
}

// load is a moving average of the number of cores that reads need.
type load struct {
	cores float64
	since time.Time // when cores was computed
}

// at returns the load at the given time.
func (q *load) at(now time.Time) float64 {
	return q.cores * math.Exp(-float64(now.Sub(q.since))/float64(loadWindow))
}

// add counts a read that takes the given time.
func (q *load) add(now time.Time, takes time.Duration) {
	q.cores, q.since = q.at(now)+float64(min(takes, loadReadMax))/float64(loadWindow), now
}
