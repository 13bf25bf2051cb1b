package vectorindex

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// waitingMax is how many vectors may wait for the graph before writers are held back.
	waitingMax = 1_000_000

	// Every search scans the vectors that wait for the graph. So the more searches there are, the
	// fewer vectors may wait. All searches together may scan scannedMax bytes per second, which
	// takes about a sixth of a core. But waitingMin vectors may always wait, because some of them
	// need slots that deleted nodes still occupy (see unlinkBlockedMax).
	scannedMax = 512 << 20
	waitingMin = 2 * unlinkBlockedMax

	// rateWindow is the least time over which a rate is measured.
	rateWindow = time.Second

	// A writer is held back until 1/writerTimeShare of its time is left for the write itself.
	// Without a deadline, it is held back for writerWaitMax.
	writerTimeShare = 6
	writerWaitMax   = 5 * time.Minute

	// Writers that were held back continue in turn. When they have brought releaseVectors, the next
	// one waits for releaseInterval. With much room, they may bring 1/releaseShare of it instead, so
	// that the pauses do not limit a fast machine.
	releaseVectors  = 256
	releaseShare    = 64
	releaseInterval = 5 * time.Millisecond
)

// AwaitRoom holds a writer of about n vectors back while too many vectors wait for the graph. It
// returns an error of KindOverloaded if ctx ends meanwhile, or if the writer has waited for most of
// the time between since and its deadline. Any goroutine may call it.
func (x *Index) AwaitRoom(ctx context.Context, since time.Time, n int) error {
	until := since.Add(writerWaitMax)
	if deadline, ok := ctx.Deadline(); ok {
		until = deadline.Add(-deadline.Sub(since) / writerTimeShare)
	}

	return x.writers.wait(ctx, until, n, func() int {
		room := x.room()
		if room < 0 && x.Stopped() {
			return waitingMax // the backlog never shrinks, and other shards may have taken over
		}
		if room < 0 && x.builder.failed.Load() == nil {
			x.Kick() // the work may have missed the last Kick, and no commit follows while writers wait
		}
		return room
	})
}

// writerQueue contains the writers that are held back. If all continued at once, they would exceed
// the limit by everything that they bring, and searches would wait while all of it is applied.
type writerQueue struct {
	length   atomic.Int64
	turn     chan struct{} // has a value while a writer is the first; guards the field below
	released int           // vectors of the writers that have left since the last pause
}

// wait returns nil when the earlier writers have left the queue and room is not negative.
func (q *writerQueue) wait(ctx context.Context, deadline time.Time, n int, room func() int) error {
	if q.length.Load() == 0 && room() >= 0 {
		return nil
	}
	q.length.Add(1)
	defer q.length.Add(-1)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
	case <-ctx.Done():
		return errBehind()
	}
	for free := room(); free < 0 || q.released >= releaseMax(free); free = room() {
		if service.Sleep(ctx, releaseInterval) != nil {
			return errBehind()
		}
		q.released = 0
	}
	q.released += n
	return nil
}

// releaseMax returns how many vectors may leave the queue without a pause, if there is room for
// free vectors.
func releaseMax(free int) int {
	return max(releaseVectors, free/releaseShare)
}

func errBehind() error {
	return &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
		Text: "indexing is behind: too many vectors of the collection wait for the graph, and every search scans them"}
}

// room returns how many more vectors may wait for the graph. It is negative if too many wait.
func (x *Index) room() int {
	if x.builder.buildThreshold() < 0 {
		return waitingMax
	}
	most := waitingMax
	// If the graph must not grow, holding back writers would not help the searches.
	if x.graph.Load() != nil && x.builder.mayIndex() {
		most = x.waitingFor(time.Now())
	}
	return most - x.Waiting()
}

// waitingFor returns how many vectors may wait for the graph at the present rate of searches.
func (x *Index) waitingFor(now time.Time) int {
	scanned := x.scans.perSecond(now) * float64(4*x.dim) // bytes per waiting vector and second
	return int(min(max(scannedMax/max(scanned, 1), waitingMin), waitingMax))
}

// rate measures how often something happens.
type rate struct {
	count atomic.Int64 // in the current interval
	last  atomic.Int64 // when it last happened, in nanoseconds since the Unix epoch

	mu       sync.Mutex // guards the fields below
	since    time.Time  // begin of the current interval
	previous float64    // per second, in the previous interval
}

// add counts n events. After a pause, they begin a new interval, so that the pause does not lower
// their rate.
func (r *rate) add(n int, now time.Time) {
	if r.idle(now) >= rateWindow {
		r.perSecond(now)
	}
	r.count.Add(int64(n))
	r.last.Store(now.UnixNano())
}

// idle returns the time since the last event. If the clock was set back, it is long.
func (r *rate) idle(now time.Time) time.Duration {
	return time.Duration(now.UnixNano() - r.last.Load()).Abs()
}

func (r *rate) perSecond(now time.Time) float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if elapsed := now.Sub(r.since); elapsed >= rateWindow {
		r.previous = float64(r.count.Swap(0)) / elapsed.Seconds()
		r.since = now
	}
	return max(r.previous, float64(r.count.Load())/rateWindow.Seconds()) // a sudden rise counts at once
}
