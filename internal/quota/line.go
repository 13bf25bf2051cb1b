package quota

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
)

// line has the requests that wait for memory, the oldest first.
//
// A request learns only from its body how much it needs. So requests that hold memory may fill the
// budget, and all wait for more. Therefore one of them at a time gets the turn to take memory
// beside the budget. It never waits for its own memory, so it ends, and the next one follows. The
// turn also serves a request that is larger than the budget. Its extra bytes hold up no ordinary
// request.
//
// A waiter that does not fit holds up nobody behind it, because it may lack only its own share.
type line struct {
	mu      sync.Mutex // guards the fields below, and those of the waiters
	waiters []*waiter
	turn    *Hold // the last one that got the turn; see Hold.hasTurn
	served  time.Time
}

type waiter struct {
	hold        *Hold
	bytes       int
	forResponse bool // it takes nothing, and only waits until the bytes are free

	err  error // of the last attempt; nil: it has got its bytes
	wake func()
}

// serveInterval is the least time between two passes that the polls of waiters cause.
const serveInterval = 2 * time.Millisecond

// wait returns when w is served, or gives up as admission.Await does.
func (l *line) wait(ctx context.Context, w *waiter) error {
	ctx, w.wake = context.WithCancel(ctx)
	defer w.wake()

	l.mu.Lock()
	l.waiters = append(l.waiters, w)
	l.serve()
	l.mu.Unlock()

	_ = admission.Await(ctx, func() error { // w.err has the outcome
		l.mu.Lock()
		defer l.mu.Unlock()
		if time.Since(l.served) >= serveInterval {
			l.serve()
		}
		return w.err
	})

	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiters = slices.DeleteFunc(l.waiters, func(other *waiter) bool { return other == w })
	return w.err
}

// passTurn serves the line after a request has given up the turn.
func (l *line) passTurn() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serve()
}

// serve tries all waiters in their order. It wakes each waiter that is served or refused for good.
func (l *line) serve() {
	parked := 0 // bytes of the budget that the waiters hold
	for _, w := range l.waiters {
		parked += w.hold.inBudget()
	}

	l.waiters = slices.DeleteFunc(l.waiters, func(w *waiter) bool {
		held := w.hold.inBudget()
		if w.forResponse {
			w.err = l.admitResponse(w.hold, w.bytes, parked-held)
		} else {
			w.err = l.admit(w.hold, w.bytes)
		}
		if api.KindOf(w.err) == api.KindOverloaded {
			return false
		}

		parked -= held
		w.wake()
		return true
	})
	l.served = time.Now()
}

// admit gives a request n bytes of the budget, or else beside it.
func (l *line) admit(h *Hold, n int) error {
	err := h.takeFromBudget(n)
	if api.KindOf(err) != api.KindOverloaded || !l.turnIsFor(h) {
		return err
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.own == 0 { // it holds nothing that others wait for
		return err
	}
	l.turn = h
	h.extend(&h.extraOwn, n)
	return nil
}

// admitResponse returns nil if a response may take n bytes. A slow client keeps its response after
// the turn has ended. So a response gets the turn only if it lacks nothing but the bytes that other
// waiters have parked.
func (l *line) admitResponse(h *Hold, n, parked int) error {
	m, held := h.memory, h.inBudget()
	err := m.Grow(h.principal, held, n)
	if err == nil {
		m.Return(h.principal, n)
		return nil
	}
	if int(m.used.Load())-parked+n > m.most(h.principal) || !l.turnIsFor(h) {
		return err
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.released {
		return errReleased
	}
	l.turn, h.mayExtendResponse = h, true
	return nil
}

// turnIsFor reports whether h has the turn or may take it. A request may last long, so it loses the
// turn as soon as its extra bytes fit into the budget.
func (l *line) turnIsFor(h *Hold) bool {
	if l.turn == nil || l.turn == h {
		return true
	}

	other := l.turn
	other.mu.Lock()
	defer other.mu.Unlock()
	if other.extraOwn > 0 && other.takeOwn(other.extraOwn) == nil {
		other.extend(&other.extraOwn, -other.extraOwn)
	}
	return !other.hasTurn()
}

// inBudget returns how many bytes of the budget a request holds.
func (h *Hold) inBudget() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.own + h.response
}
