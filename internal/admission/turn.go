package admission

import (
	"context"
	"sync"
	"time"

	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/yield"
)

// turn is the permit of one request. All calls whose context carries the turn share the permit,
// even if they run at the same time.
type turn struct {
	gate *Gate

	mu    sync.Mutex // guards the fields below; held while the request waits for a permit
	calls int        // number of running calls
	begun bool       // a call has completed, so later ones are not refused
	class Class
	known bool // the queue of the class has counted the request
	steps int
	since time.Time // when the request got its permit
	err   error     // why the request has no permit although calls are running
}

type turnKey struct{}

// OneRequest returns a context for all calls of one request. After the first admitted call has
// ended, later calls of the request may have to wait, but are never refused.
func OneRequest(ctx context.Context) context.Context {
	return context.WithValue(ctx, turnKey{}, new(turn))
}

// Locked returns a context for work under a lock. With this context, Step never waits for a permit,
// because requests that hold permits may be waiting for the lock.
func Locked(ctx context.Context) context.Context {
	return context.WithValue(ctx, turnKey{}, (*turn)(nil))
}

// Enter waits for a permit for a read. The read belongs to class c, or to the request's present
// class if that is heavier. If the read is refused, the error is an api.Error of KindOverloaded.
// The caller must use the returned context, call Step regularly, and call the function leave at the
// end.
func (g *Gate) Enter(ctx context.Context, c Class) (working context.Context, leave func(), err error) {
	if g == nil {
		return ctx, func() {}, nil
	}
	if delay := takeDelay(ctx); delay > 0 && c == Light {
		if err := g.shed(reqctx.Tenant(ctx), delay); err != nil {
			return nil, nil, err
		}
	}
	t, _ := ctx.Value(turnKey{}).(*turn)
	if t == nil {
		t = new(turn)
		ctx = context.WithValue(ctx, turnKey{}, t)
	}
	if err := t.enter(ctx, g, c); err != nil {
		return nil, nil, err
	}
	return ctx, t.leave, nil
}

func (t *turn) enter(ctx context.Context, g *Gate, c Class) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.calls == 0 {
		t.gate = g
		if t.begun {
			t.steps += callSteps
		}
		if t.steps > lightSteps {
			c = Heavy
		}
		t.raise(c)
		t.acquire(ctx, t.entrance())
	}
	if t.err != nil {
		return t.err
	}
	t.calls++
	return nil
}

// raise moves the request to a class, if that is heavier than its own. The caller holds t.mu.
func (t *turn) raise(c Class) {
	if c > t.class {
		t.class, t.known = c, false
	}
}

// release frees the permit. Each class counts the request once, with all the time that it has held
// permits of this class. The caller holds t.mu.
func (t *turn) release() {
	t.gate.release(t.class, time.Since(t.since), !t.known)
	t.known = true
}

// entrance returns how the request enters a queue. It is not for heavy reads that have paused.
func (t *turn) entrance() entrance {
	if t.begun {
		return goingOn
	}
	return asNew
}

// acquire waits for a permit of t.class, and sets t.err if there is none. The caller holds t.mu.
func (t *turn) acquire(ctx context.Context, by entrance) {
	t.err = t.gate.acquire(ctx, t.class, by)
	t.since = time.Now()
}

func (t *turn) leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.calls--; t.calls == 0 && t.err == nil {
		t.release()
		t.begun = true
	}
}

// Resume waits for a permit for a request that continues after one of its calls has ended, for
// example to process the response. The function leave frees the permit. If ctx ends before the
// request gets a permit, the result is an error.
func Resume(ctx context.Context) (leave func(), err error) {
	t, _ := ctx.Value(turnKey{}).(*turn)
	if t == nil || t.gate == nil {
		return func() {}, nil
	}
	_, leave, err = t.gate.Enter(ctx, Light)
	return leave, err
}

// Steps counts the rows that a read has processed, and calls Step after every stepRows rows.
type Steps int

// Next must be called for each row. It returns an error if the read must end.
func (n *Steps) Next(ctx context.Context) error {
	switch *n++; {
	case *n%stepRows == 0:
		return Step(ctx)
	case *n&(*n-1) == 0: // a single row can be slow, so also check after 1, 2, 4, ... rows
		return ctx.Err()
	}
	return nil
}

// Step must be called by a read after every stepRows rows. If it returns an error, the read must
// end: its context has ended, or the read has turned out to be heavy and was refused.
func Step(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	t, _ := ctx.Value(turnKey{}).(*turn)
	if t == nil {
		return nil
	}
	heavy, err := t.step(ctx)
	if heavy && err == nil {
		yield.ToRequests()
	}
	return err
}

func (t *turn) step(ctx context.Context) (heavy bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.calls == 0 || t.err != nil {
		return false, t.err
	}
	t.steps++
	switch {
	case t.class == Heavy:
		if time.Since(t.since) > heavySlice && t.gate.mayPause() {
			t.release()
			t.acquire(ctx, again)
		}
	case t.steps > lightSteps:
		t.release()
		t.raise(Heavy)
		t.acquire(ctx, t.entrance())
	}
	return t.class == Heavy, t.err
}
