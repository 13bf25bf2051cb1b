package service

import (
	"cmp"
	"context"
	"iter"
	"math/rand/v2"
	"time"
)

// Sleep waits for d. If ctx ends first, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Ticks yields the time after each interval, until ctx ends. A slow loop misses ticks. The first
// tick may come up to a second later, see Aligned.
func Ticks(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		timer := time.NewTimer(Aligned(interval))
		defer timer.Stop()

		for {
			select {
			case <-timer.C:
			case <-ctx.Done():
				return
			}

			timer.Reset(Aligned(interval))
			if !yield(time.Now()) {
				return
			}
		}
	}
}

// alignSlack is how much Aligned may shorten a wait. A loop that has woken at a full second and has
// worked for less than this keeps its pace.
const alignSlack = 200 * time.Millisecond

// Aligned changes a wait of whole seconds so that it ends at a full second of the clock. The loops
// of an idle process then wake together, and the processor sleeps in between. The result is up to
// alignSlack shorter than d, or less than a second longer. Other waits stay as they are.
func Aligned(d time.Duration) time.Duration {
	if d <= 0 || d%time.Second != 0 {
		return d
	}

	wait := d - time.Second + UntilSecond()
	if wait < d-alignSlack {
		wait += time.Second
	}
	return wait
}

// UntilSecond returns the time until the next full second of the clock.
func UntilSecond() time.Duration { return time.Second - time.Duration(time.Now().Nanosecond()) }

// Backoff is the time between the attempts of a request. It doubles from First up to Max.
type Backoff struct {
	First, Max time.Duration
	// Jitter is the largest share of a wait that is left out at random, so that requests which failed
	// together are not retried together. 0: a half.
	Jitter float64
}

// After returns how long to wait after some failures, at least one.
func (b Backoff) After(failures int) time.Duration {
	full := b.First
	for i := 1; i < failures && full < b.Max; i++ {
		full *= 2
	}
	full = min(full, b.Max)
	return full - rand.N(time.Duration(float64(full)*cmp.Or(b.Jitter, 0.5))+1)
}

// LastError lets a loop log an error that lasts only once.
type LastError struct{ text string }

// Changed notes the outcome of a round, and reports whether it is an error other than the last one.
func (l *LastError) Changed(err error) bool {
	before := l.text
	l.text = ""
	if err != nil {
		l.text = err.Error()
	}
	return err != nil && l.text != before
}
