package llm

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	// CallsMax is the most calls that a Finder makes at once.
	CallsMax = 4
	// The limit rises by one after raiseAfterMin successes in a row. Each time it has to fall, the
	// next rise needs twice as many, up to raiseAfterMax.
	raiseAfterMin, raiseAfterMax = 10, 1_000
)

// limiter adapts the number of concurrent calls to what an endpoint bears, by additive increase and
// multiplicative decrease. The slots of a local server share one context, so calls that each fit it
// may all fail together.
type limiter struct {
	logger *slog.Logger

	mu         sync.Mutex // guards the fields below
	limit      int
	running    int
	started    int // calls so far
	fellAt     int // the value of started when the limit last fell
	successes  int // since the limit has changed
	raiseAfter int
	ended      chan struct{} // is closed and replaced when a call ends
}

func newLimiter(logger *slog.Logger) *limiter {
	return &limiter{logger: logger, limit: CallsMax, raiseAfter: raiseAfterMin, ended: make(chan struct{})}
}

// permit is the state of a limiter at the beginning of a call.
type permit struct{ running, started int }

// do runs a call. If the endpoint is overloaded while other calls run, do repeats it beside fewer.
// That ends at the latest when it runs alone.
func (l *limiter) do(ctx context.Context, call func() error) error {
	for {
		p, err := l.acquire(ctx)
		if err != nil {
			return err
		}

		err = call()
		refusal, _ := errors.AsType[*api.Error](err)
		overloaded := refusal != nil && refusal.Kind == api.KindOverloaded
		wasAlone := l.release(p, overloaded)
		if !overloaded || wasAlone || refusal.RetryAfter > time.Second {
			return err
		}
	}
}

func (l *limiter) acquire(ctx context.Context) (permit, error) {
	l.mu.Lock()
	for l.running >= l.limit {
		ended := l.ended
		l.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
			return permit{}, ctx.Err()
		}
		l.mu.Lock()
	}
	defer l.mu.Unlock()

	l.running++
	l.started++
	return permit{l.running, l.started}, nil
}

// release ends a call, and reports whether no other one has run beside it.
func (l *limiter) release(p permit, overloaded bool) (wasAlone bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wasAlone = p.running == 1 && p.started == l.started

	l.running--
	close(l.ended)
	l.ended = make(chan struct{})

	switch {
	case !overloaded:
		l.successes++
		if l.successes >= l.raiseAfter && l.limit < CallsMax {
			l.limit, l.successes = l.limit+1, 0
		}
	case !wasAlone && p.started > l.fellAt && l.limit > 1: // calls that fail together count once
		l.limit, l.successes, l.fellAt = (l.limit+1)/2, 0, l.started
		l.raiseAfter = min(2*l.raiseAfter, raiseAfterMax)
		l.logger.Warn("the chat endpoint fails concurrent calls, so it gets fewer at once", "calls", l.limit)
	}
	return wasAlone
}
