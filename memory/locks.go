package memory

import (
	"context"
	"sync"
)

// keyedMutex has a lock for each key. The zero value is ready to use.
type keyedMutex struct {
	mu   sync.Mutex // guards held
	held map[string]chan struct{}
}

func (k *keyedMutex) lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		k.mu.Lock()
		released, taken := k.held[key]
		if !taken {
			if k.held == nil {
				k.held = map[string]chan struct{}{}
			}
			released = make(chan struct{})
			k.held[key] = released
		}
		k.mu.Unlock()
		if !taken {
			return func() {
				k.mu.Lock()
				defer k.mu.Unlock()
				delete(k.held, key)
				close(released)
			}, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
