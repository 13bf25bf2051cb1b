// Package quota keeps one client from using all of a limit that it shares with others.
//
// All Principals together may use seven eighths of a limit. The rest is for the Owner. Each may use
// six sevenths of what the others leave, which is three quarters of the limit if it is alone. So
// even several loud ones leave room for a quiet one (Choudhury and Hahne, "Dynamic Queue Length
// Thresholds for Shared-Memory Packet Switches", 1998).
//
// A Limit only counts these shares. Its user still enforces the limit as a whole.
package quota

import (
	"sync"

	"github.com/vectord/vectord/api"
)

// Principal identifies a client, usually by its tenant, its key or its token.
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

	left := l.together - (l.all - l.of[p])
	share := min(l.each, left-left/7)
	if l.of[p]+n > l.each+headroom {
		return api.Errorf(api.KindOverloaded, "more than %d %s with this key", l.each, l.unit)
	}
	if l.of[p]+n > share+headroom {
		return api.Errorf(api.KindOverloaded, "too many %s with this key, beside those of others that may not manage the server",
			l.unit)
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
