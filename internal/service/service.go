// Package service runs background work: services that start and stop together, the work of a
// leader, the waits of their loops, and the limits of a panic.
package service

import (
	"context"
	"log/slog"
	"sync"
)

// Func is a service. It works until ctx ends, or until it has nothing left to do.
type Func = func(ctx context.Context)

// Group is a set of services that stop together.
type Group struct {
	ctx     context.Context
	cancel  context.CancelFunc
	logger  *slog.Logger
	running sync.WaitGroup
}

// NewGroup returns a group without services. They will end with parent at the latest.
func NewGroup(parent context.Context, logger *slog.Logger) *Group {
	g := &Group{logger: logger}
	g.ctx, g.cancel = context.WithCancel(parent)
	return g
}

// Context returns the context of the services.
func (g *Group) Context() context.Context { return g.ctx }

// Go starts services, each in its own goroutine, as Keep does. It must not be called during Stop.
func (g *Group) Go(services ...Func) {
	for _, run := range services {
		g.running.Go(func() { Keep(g.ctx, g.logger, run) })
	}
}

// Stop cancels the services and waits until they have returned.
func (g *Group) Stop() {
	g.cancel()
	g.running.Wait()
}

// Leader runs services during the terms in which this node leads. Its zero value does not lead. Any
// goroutine may call its methods.
type Leader struct {
	mu    sync.Mutex      // guards the fields below
	term  context.Context // nil between terms
	end   context.CancelFunc
	begun chan struct{} // closed when the next term begins; nil: nobody waits for that
}

// Begin begins a term that ends with parent at the latest. During a term it does nothing.
func (l *Leader) Begin(parent context.Context) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != nil {
		return
	}
	l.term, l.end = context.WithCancel(parent)
	if l.begun != nil {
		close(l.begun)
		l.begun = nil
	}
}

// End cancels the services of the term, if there is one. It does not wait for them.
func (l *Leader) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != nil {
		l.end()
		l.term = nil
	}
}

// Run starts the services once in each term, but not before they have returned from the previous
// term. It returns when ctx has ended and the services have returned.
func (l *Leader) Run(ctx context.Context, logger *slog.Logger, services ...Func) {
	for ctx.Err() == nil {
		term, next := l.terms()
		if term != nil && term.Err() == nil {
			g := NewGroup(term, logger)
			g.Go(services...)
			select {
			case <-term.Done():
			case <-ctx.Done():
			}
			g.Stop()
		}
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
}

// terms returns the present term or nil, and a channel that the next one closes.
func (l *Leader) terms() (present context.Context, next <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.begun == nil {
		l.begun = make(chan struct{})
	}
	return l.term, l.begun
}
