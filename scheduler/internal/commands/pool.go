package commands

import "sync"

// Pool reuses the lists of commands that are being prepared. A batch of tasks fills tens of
// kilobytes with them, and new memory is never in the processor's caches. Any goroutine may call
// its methods. The zero value is ready to use.
type Pool[T any] struct{ lists sync.Pool }

// Get returns an empty list with room for n elements.
func (p *Pool[T]) Get(n int) []T {
	if list, ok := p.lists.Get().(*[]T); ok && cap(*list) >= n {
		return *list
	}
	return make([]T, 0, n)
}

// Put takes a list back that nobody uses any more. The list may be nil. Its spare capacity must be
// zeroed.
func (p *Pool[T]) Put(list []T) {
	if cap(list) > 0 {
		clear(list)
		p.lists.Put(new(list[:0]))
	}
}
