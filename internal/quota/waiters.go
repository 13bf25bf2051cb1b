package quota

import (
	"sync"

	"github.com/vectord/vectord/api"
)

// Waiters counts the waiting requests that came over a connection to a server. Each occupies its
// connection. So at most three quarters of the connections may wait. Each client may use two thirds
// of what the others leave, which is half of the connections if it is alone. Unlike a Limit, this
// applies to every client. Its methods may be called concurrently.
type Waiters struct {
	connections int // the maximum number of connections

	mu  sync.Mutex // guards the fields below
	all int
	of  map[uint64]int // by client
}

// NewWaiters returns the Waiters of a server that accepts so many connections.
func NewWaiters(connections int) *Waiters {
	return &Waiters{connections: connections, of: map[uint64]int{}}
}

// Add counts a request of a client until Remove is called, or returns an error of KindOverloaded.
func (w *Waiters) Add(client uint64) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if most := max(1, w.connections/2); w.of[client] >= most {
		return api.Errorf(api.KindOverloaded, "more than %d requests with this key wait", most)
	}
	left := max(1, w.connections*3/4) - (w.all - w.of[client])
	if w.of[client] >= left-left/3 {
		return api.Errorf(api.KindOverloaded, "too many requests with this key wait, beside those of others")
	}

	w.of[client]++
	w.all++
	return nil
}

// Remove stops counting a request of a client.
func (w *Waiters) Remove(client uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all--
	if w.of[client]--; w.of[client] == 0 {
		delete(w.of, client)
	}
}
