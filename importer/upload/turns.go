package upload

import (
	"context"
	"sync"
)

// turns shares a few permits among clients. Only one request of each client has a permit or waits
// for one. So a client with a single file waits for at most one file of each other client.
type turns struct {
	permits chan struct{} // has an element for each permit in use; Go serves its senders in order

	mu      sync.Mutex // guards clients
	clients map[string]*clientQueue
}

// clientQueue has the requests of one client.
type clientQueue struct {
	first    chan struct{} // has an element while a request has a permit, or waits for one
	requests int           // guarded by turns.mu
}

func newTurns(permits int) *turns {
	return &turns{permits: make(chan struct{}, permits), clients: map[string]*clientQueue{}}
}

// enter waits for a permit, which the caller returns with leave. If ctx ends first, the error is
// its cause.
func (t *turns) enter(ctx context.Context, client string) (leave func(), err error) {
	queue := t.join(client)
	if err := acquire(ctx, queue.first); err != nil {
		t.part(client)
		return nil, err
	}
	if err := acquire(ctx, t.permits); err != nil {
		<-queue.first
		t.part(client)
		return nil, err
	}

	return func() {
		<-t.permits
		<-queue.first
		t.part(client)
	}, nil
}

func acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// join counts a request of a client until part is called.
func (t *turns) join(client string) *clientQueue {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.clients[client] == nil {
		t.clients[client] = &clientQueue{first: make(chan struct{}, 1)}
	}
	t.clients[client].requests++
	return t.clients[client]
}

func (t *turns) part(client string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.clients[client].requests--
	if t.clients[client].requests == 0 {
		delete(t.clients, client)
	}
}
