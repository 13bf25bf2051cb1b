package client

import (
	"context"
	"sync/atomic"
)

// gather collects the responses to several messages. Only one goroutine writes each response. The
// method wait reads the responses when all have arrived.
type gather[R any] struct {
	results []R
	errs    []error
	left    atomic.Int64
	all     chan struct{} // closed when all responses are there
}

func newGather[R any](n int) *gather[R] {
	g := &gather[R]{results: make([]R, n), errs: make([]error, n), all: make(chan struct{})}
	g.left.Store(int64(n))
	if n == 0 {
		close(g.all)
	}
	return g
}

func (g *gather[R]) deliver(index int, result R, err error) {
	g.results[index], g.errs[index] = result, err
	if g.left.Add(-1) == 0 {
		close(g.all)
	}
}

// wait waits for all responses. errs contains the server's refusals of single messages. The last
// result is not nil if ctx ends, or if a message failed for any other reason than a refusal.
func (g *gather[R]) wait(ctx context.Context) (results []R, errs []error, err error) {
	select {
	case <-g.all:
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	for _, err := range g.errs {
		if err != nil && StatusOf(err) == 0 {
			return nil, nil, err
		}
	}
	return g.results, g.errs, nil
}
