package admission

import (
	"context"
	"math"
	"sync/atomic"
	"time"
)

// A cheap search frees its place before its processor reads the next request. If such searches
// arrive faster than the processors answer them, they therefore wait in the kernel and in Go's
// scheduler, and the line of light reads stays empty. Only the time since their arrival shows that.
// Refusing by this time is the idea of CoDel (Nichols and Jacobson, "Controlling Queue Delay",
// 2012).
//
// A short delay is much better than a refusal. So the gate refuses light reads for their delay only
// in a flood: many long requests are waiting, and there are so many light reads that they often
// wait for each other. Without long requests, any number of clients gets answers.
const (
	// In a flood, floodWaiting long requests per core are waiting, or floodWaitingMax in all, which
	// is half of the requests that a server accepts by default.
	floodWaiting    = 32
	floodWaitingMax = 512

	// In a flood, light reads have also asked for floodLoad of the cores during about the last
	// loadWindow. One read counts for at most loadReadMax, because it may have waited for the disk.
	floodLoad   = 0.125
	loadWindow  = 50 * time.Millisecond
	loadReadMax = time.Millisecond

	// In a flood, a light read may have waited for as long as floodAhead others take, or for
	// floodDelayMin if that is longer.
	floodAhead    = 2
	floodDelayMin = 500 * time.Microsecond
)

type delayKey struct{}

// WithDelay returns a context for a request that has waited on this machine for the given time
// before the server read it. In a flood, the gate may refuse the request for that, but only when it
// first enters. The request must change nothing before that.
func WithDelay(ctx context.Context, delay time.Duration) context.Context {
	if delay <= floodDelayMin {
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

// shed returns an error if there is a flood, and a light read with the given delay has waited for
// too long.
func (g *Gate) shed(delay time.Duration) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, light := time.Now(), &g.lines[Light]
	if !g.flooded(now) || delay <= floodAhead*light.typical() {
		return nil
	}
	g.lightLoad.add(now, light.typical()) // otherwise the refusals would seem to end the flood
	return light.refusal("the server gets more requests than it can answer, and this one has already waited for %v",
		delay.Round(time.Microsecond))
}

// flooded reports whether there is a flood. The caller holds g.mu.
func (g *Gate) flooded(now time.Time) bool {
	long := g.lines[Medium].length() + g.lines[Heavy].length() + g.lines[Upload].length()
	return long >= min(floodWaiting*g.cores, floodWaitingMax) && g.lightLoad.at(now) >= floodLoad*float64(g.cores)
}

// load is a moving average of the number of cores that reads need.
type load struct {
	cores float64
	since time.Time // when cores was computed
}

// at returns the load at the given time.
func (l *load) at(now time.Time) float64 {
	return l.cores * math.Exp(-float64(now.Sub(l.since))/float64(loadWindow))
}

// add counts a read that takes the given time.
func (l *load) add(now time.Time, takes time.Duration) {
	l.cores, l.since = l.at(now)+float64(min(takes, loadReadMax))/float64(loadWindow), now
}
