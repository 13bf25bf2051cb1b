package documents

import (
	"context"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
)

// Locks lets one request at a time write a document. A request holds its locks while the model
// works, so different documents never share a lock. The zero value is ready to use.
type Locks struct {
	mu   sync.Mutex                // guards held
	held map[lockKey]chan struct{} // the channel is closed when the lock is free again
}

type lockKey struct {
	collection   uint32
	tenant, name string
}

// Lock waits until all names are free, and locks them together. The caller calls release once.
func (l *Locks) Lock(ctx context.Context, col *catalog.Collection, names []string) (release func(), err error) {
	keys := make([]lockKey, len(names))
	for i, name := range names {
		keys[i] = lockKey{col.ID, col.Tenant, name}
	}
	own := make(chan struct{})
	for other := l.take(keys, own); other != nil; other = l.take(keys, own) {
		select {
		case <-other:
		case <-ctx.Done():
			return nil, api.Errorf(api.KindTimeout, "another request is still writing one of the documents: %v", ctx.Err())
		}
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, key := range keys {
			delete(l.held, key)
		}
		close(own)
	}, nil
}

// take locks all keys and returns nil, or locks none and returns the channel of a held key.
func (l *Locks) take(keys []lockKey, own chan struct{}) (other chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		if other = l.held[key]; other != nil {
			return other
		}
	}
	if l.held == nil {
		l.held = map[lockKey]chan struct{}{}
	}
	for _, key := range keys {
		l.held[key] = own
	}
	return nil
}
