package quota

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
)

// Hold is the memory of one request. Its methods may be called concurrently. A method that fails
// takes nothing.
type Hold struct {
	memory    *Memory
	principal Principal
	writes    bool // the request's own bytes also count in the memory for writes

	mu         sync.Mutex // guards the fields below; it is taken after the lock of the line
	own        int        // bytes of the budget for the body, its decoded form and work
	writeShare int        // the part of own that counts in the principal's share of writes
	response   int        // bytes of the budget for the response
	wanted     int        // bytes that the response would have had when it was last refused
	released   bool

	// These are zero unless the request has the turn to overdraw; see line.
	extraOwn, extraResponse int  // bytes beside the budget
	mayExtendResponse       bool // the turn is also for the response
}

// Hold returns an empty Hold for a request of p. The caller must call its Release.
func (m *Memory) Hold(p Principal, writes bool) *Hold {
	return &Hold{memory: m, principal: p, writes: writes}
}

var errReleased = errors.New("the request has ended")

// Take takes n more bytes for the request itself. It waits for them as admission.Await does, so the
// caller should hold no lock and no permit.
func (h *Hold) Take(ctx context.Context, n int) error {
	if err := h.takeFromBudget(n); api.KindOf(err) != api.KindOverloaded {
		return err
	}
	return h.memory.line.wait(ctx, &waiter{hold: h, bytes: n})
}

// TryTake is like Take, but does not wait.
func (h *Hold) TryTake(n int) error { return h.Take(ended, n) }

// ended is a context that has ended.
var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// TakeFromShare is like TryTake, but only a full share refuses the bytes. It is for reads that
// other clients must not be able to hold up.
func (h *Hold) TakeFromShare(n int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.memory.shares.Take(h.principal, n); err != nil {
		return err
	}
	h.memory.used.Add(int64(n))
	h.own += n
	return nil
}

// errNeedsTurn refuses the budget to a request that would leave too little of it for others.
var errNeedsTurn = api.Errorf(api.KindOverloaded, "the request needs much memory, and another such request is running")

func (h *Hold) takeFromBudget(n int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.takeOwn(n)
}

// takeOwn takes n bytes of the budget. The caller holds h.mu.
func (h *Hold) takeOwn(n int) error {
	m := h.memory
	switch {
	case h.released:
		return errReleased
	case h.own > 0 && h.own+h.response+n > m.bytes/8*5:
		return errNeedsTurn
	case h.writes && h.own+n > m.writtenMax():
		return errTooLarge(h.own+n, m.writtenMax())
	}

	if err := m.Grow(h.principal, h.own+h.response, n); err != nil {
		return err
	}
	if h.writes {
		if err := h.takeWritten(n); err != nil {
			m.Return(h.principal, n)
			return err
		}
	}
	h.own += n
	return nil
}

// takeWritten counts n bytes in the memory for writes, or nothing. The largest state exceeds a
// share of this memory. Such a body fills the share instead of being refused.
func (h *Hold) takeWritten(n int) error {
	m := h.memory
	shared := min(n, m.writeShares.Each()-h.writeShare)
	if err := m.writeShares.Take(h.principal, shared); err != nil {
		return err
	}
	if m.written.Add(int64(n)) > int64(m.writtenMax()) {
		m.written.Add(int64(-n))
		m.writeShares.Return(h.principal, shared)
		return api.Errorf(api.KindOverloaded, "the bodies of writes in memory exceed %d bytes", m.writtenMax())
	}
	h.writeShare += shared
	return nil
}

// Own returns how many bytes the request has taken for itself.
func (h *Hold) Own() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.own + h.extraOwn
}

// Return returns n bytes that Take has taken.
func (h *Hold) Return(n int) { h.shrink(func() { h.returnOwn(n) }) }

func (h *Hold) returnOwn(n int) {
	m := h.memory
	extra := min(n, h.extraOwn)
	h.extend(&h.extraOwn, -extra)

	n = min(n-extra, h.own)
	h.own -= n
	if h.writes {
		shared := max(0, h.writeShare-h.own)
		h.writeShare -= shared
		m.writeShares.Return(h.principal, shared)
		m.written.Add(int64(-n))
	}
	m.Return(h.principal, n)
}

// TakeWork is like Take for memory that the request computes with. It refuses an amount that is too
// large even for an idle server. A negative amount is returned.
func (h *Hold) TakeWork(ctx context.Context, n int) error {
	if n <= 0 {
		h.Return(-n)
		return nil
	}
	if most := h.memory.workMax(); n > most {
		return errTooLarge(n, most)
	}
	return h.Take(ctx, n)
}

// TakeResponse takes n bytes for the response without waiting; see Repeat. A negative amount is
// returned.
func (h *Hold) TakeResponse(n int) error {
	if n <= 0 {
		h.shrink(func() { h.returnResponse(-n) })
		return nil
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.released {
		return errReleased
	}
	m, wanted := h.memory, h.response+h.extraResponse+n
	if most := m.most(h.principal); h.own+wanted > most {
		return errTooLarge(h.own+wanted, most)
	}

	err := m.Grow(h.principal, h.own+h.response, n)
	switch {
	case err == nil:
		h.response += n
	case h.mayExtendResponse:
		h.extend(&h.extraResponse, n)
	default:
		h.wanted = wanted
		return err
	}
	return nil
}

// OverdrawResponse counts n bytes of a response that already exists.
func (h *Hold) OverdrawResponse(n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.memory.Overdraw(h.principal, n)
	h.response += n
}

// Response returns how many bytes the request has taken for its response.
func (h *Hold) Response() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.response + h.extraResponse
}

// DiscardResponse returns the memory of the response.
func (h *Hold) DiscardResponse() { h.shrink(func() { h.returnResponse(h.response + h.extraResponse) }) }

func (h *Hold) returnResponse(n int) {
	extra := min(n, h.extraResponse)
	h.extend(&h.extraResponse, -extra)

	n = min(n-extra, h.response)
	h.response -= n
	h.memory.Return(h.principal, n)
}

// Repeat calls read, which must change nothing. If its response has lacked memory, Repeat discards
// the response, waits for that much memory as Take does, and calls read again. The result is the
// last error of read.
//
// A read cannot wait where it lacks the memory, because it holds a permit to compute, and may hold
// locks.
func (h *Hold) Repeat(ctx context.Context, read func() error) error {
	deadline, limited := ctx.Deadline()
	half := time.Until(deadline) / 2
	for {
		err := read()
		h.mu.Lock()
		wanted := h.wanted
		h.wanted = 0
		h.mu.Unlock()
		if wanted == 0 || api.KindOf(err) != api.KindOverloaded {
			return err
		}

		h.DiscardResponse()
		late := ctx.Err() != nil || limited && time.Until(deadline) < half
		if late || h.memory.line.wait(ctx, &waiter{hold: h, bytes: wanted, forResponse: true}) != nil {
			return err
		}
	}
}

// Release returns everything. Afterwards the Hold takes nothing more. It may be called again.
func (h *Hold) Release() {
	h.shrink(func() {
		h.returnOwn(h.own + h.extraOwn)
		h.returnResponse(h.response + h.extraResponse)
		h.released, h.mayExtendResponse = true, false
	})
}

// shrink calls change with the lock, and passes the turn on if the request needs it no longer.
func (h *Hold) shrink(change func()) {
	h.mu.Lock()
	had := h.hasTurn()
	change()
	done := had && !h.hasTurn()
	h.mu.Unlock()

	if done {
		h.memory.line.passTurn()
	}
}

func (h *Hold) hasTurn() bool { return h.extraOwn > 0 || h.mayExtendResponse }

// extend adds n to one of the amounts beside the budget.
func (h *Hold) extend(extra *int, n int) {
	if n != 0 {
		*extra += n
		h.memory.extra.Add(int64(n))
	}
}
