// Package quota keeps one client from using all of a limit that it shares with others.
//
// One Principal may use three quarters of a limit, and all of them together seven eighths. The rest
// is for the Owner. A Limit only counts these shares. Its user still enforces the limit as a whole.
package quota

import (
	"sync"

	"github.com/vectord/vectord/api"
)

// Principal identifies a client, usually by its key or token.
type Principal uint64

// Owner stands for all clients that may manage the server, which is everybody if the server has no
// key. They may use the whole of each limit.
const Owner Principal = 0

// Limit counts how much of a limit each Principal uses. Its methods may be called concurrently.
type Limit struct {
	each, together int
	unit           string

	mu  sync.Mutex // guards the fields below
	all int
	of  map[Principal]int // no value is 0
}

// New returns the shares of a limit. The unit names the counted things in errors, in the plural.
func New(limit int, unit string) *Limit {
	return &Limit{each: max(1, limit/4*3), together: max(1, limit/8*7, limit/4*3), unit: unit, of: map[Principal]int{}}
}

// Each returns how much one Principal may use.
func (l *Limit) Each() int { return l.each }

// Take counts n units for p until Return is called. If they exceed a share, it counts nothing and
// returns an error of KindOverloaded.
func (l *Limit) Take(p Principal, n int) error { return l.take(p, n, 0) }

// take is like Take, but the shares are larger by headroom.
func (l *Limit) take(p Principal, n, headroom int) error {
	if p == Owner || n == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of[p]+n > l.each+headroom {
		return api.Errorf(api.KindOverloaded, "more than %d %s with this key", l.each, l.unit)
	}
	if l.all+n > l.together+headroom {
		return api.Errorf(api.KindOverloaded, "more than %d %s with keys that may not manage the server",
			l.together, l.unit)
	}
	l.of[p] += n
	l.all += n
	return nil
}

// Return stops counting n units that p has taken.
func (l *Limit) Return(p Principal, n int) { l.add(p, -n) }

func (l *Limit) add(p Principal, n int) {
	if p == Owner || n == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all += n
	if l.of[p] += n; l.of[p] == 0 {
		delete(l.of, p)
	}
}
