package client

import (
	"context"
	"sync"

	"github.com/vectord/vectord/api"
)

// gather collects the responses to several messages.
type gather[R any] struct {
	errIn func(*R) *error
	all   chan struct{} // closed when all responses are there

	mu      sync.Mutex // guards the fields below
	results []R        // nil once the caller has taken them
	left    int
}

// sendAll passes n messages to add, and waits for their responses. It works like manyItems.send. It
// fails if ctx ends, or if a message fails for any other reason than a refusal.
func sendAll[R any](ctx context.Context, n int, errIn func(*R) *error, add func(int, sink[R]) error) ([]R, error) {
	g := &gather[R]{errIn: errIn, all: make(chan struct{}), left: n}
	g.results = failAll(make([]R, n), errIn, errNoResponse)

	for i := range n {
		if err := add(i, g); err != nil {
			results := g.take()
			failAll(results[i:], errIn, err)
			return results, err
		}
	}
	if n > 0 {
		select {
		case <-g.all:
		case <-ctx.Done():
			return g.take(), ctx.Err()
		}
	}

	results := g.take()
	for i := range results {
		if err := *errIn(&results[i]); err != nil && StatusOf(err) == 0 {
			return results, err
		}
	}
	return results, nil
}

// errNoResponse stands for the response to a message that the client still sends.
var errNoResponse = &api.Error{Kind: api.KindTimeout, Text: "no response yet", Effect: api.EffectUnknown}

func (g *gather[R]) deliver(index int, result R, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.results == nil {
		return
	}

	g.results[index] = result
	*g.errIn(&g.results[index]) = err
	if g.left--; g.left == 0 {
		close(g.all)
	}
}

// take returns the responses so far, and drops all later ones.
func (g *gather[R]) take() []R {
	g.mu.Lock()
	defer g.mu.Unlock()
	results := g.results
	g.results = nil
	return results
}
