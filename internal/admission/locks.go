package admission

import (
	"context"
	"slices"
	"sync"
)

// Locks has a lock for each key. Only keys that are in use take memory. The zero value is ready to
// use, and its methods are safe for concurrent use.
//
// A call joins the queues of all its keys in one step, so all queues agree on the order of any two
// calls. Calls for several keys therefore neither deadlock nor starve, in whatever order they name
// their keys.
type Locks[K comparable] struct {
	moreHolders int // how many calls may hold a key beside the first one; see Turns

	mu     sync.Mutex           // guards queues, and their requests
	queues map[K][]*lockRequest // the holders first, then the waiters; none is empty
}

type lockRequest struct {
	missing int           // the number of queues in which it waits
	granted chan struct{} // closed when missing becomes 0; nil if the request never had to wait
}

// Lock waits for the earlier calls that have one of the keys, and locks all keys together. Keys may
// repeat. If ctx ends while Lock waits, it returns ctx.Err(). Further calls of unlock do nothing.
func (l *Locks[K]) Lock(ctx context.Context, keys ...K) (unlock func(), err error) {
	r := new(lockRequest)
	joined := l.join(r, keys)
	unlock = sync.OnceFunc(func() { l.leave(r, joined) })
	if r.granted == nil {
		return unlock, nil
	}

	select {
	case <-r.granted:
		return unlock, nil
	case <-ctx.Done():
		unlock()
		return nil, ctx.Err()
	}
}

// Len returns the number of keys that are held or waited for.
func (l *Locks[K]) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queues)
}

// join appends a request to the queues of some keys, and returns these keys without repetitions.
func (l *Locks[K]) join(r *lockRequest, keys []K) []K {
	joined := make([]K, 0, len(keys))

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queues == nil {
		l.queues = map[K][]*lockRequest{}
	}

	for _, key := range keys {
		queue := l.queues[key]
		if len(queue) > 0 && queue[len(queue)-1] == r {
			continue
		}
		if len(queue) > l.moreHolders {
			r.missing++
		}
		l.queues[key] = append(queue, r)
		joined = append(joined, key)
	}

	if r.missing > 0 {
		r.granted = make(chan struct{})
	}
	return joined
}

// leave removes a request from its queues. Where it was a holder, the first waiter takes its place.
func (l *Locks[K]) leave(r *lockRequest, joined []K) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, key := range joined {
		queue := l.queues[key]
		if len(queue) == 1 {
			delete(l.queues, key)
			continue
		}

		at := slices.Index(queue, r)
		queue = slices.Delete(queue, at, at+1)
		l.queues[key] = queue
		if at > l.moreHolders || len(queue) <= l.moreHolders {
			continue
		}

		next := queue[l.moreHolders]
		next.missing--
		if next.missing == 0 {
			close(next.granted)
		}
	}
}
