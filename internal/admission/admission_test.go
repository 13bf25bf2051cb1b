package admission

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// enter waits for a permit. The test must call the function leave to free it.
func enter(t *testing.T, g *Gate, c Class) (ctx context.Context, leave func()) {
	t.Helper()
	ctx, leave, err := g.Enter(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return ctx, leave
}

// held checks how many reads of a class are running and waiting.
func held(t *testing.T, g *Gate, c Class, running, waiting int) {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if q := &g.queues[c]; q.running != running || q.length() != waiting {
		t.Errorf("%s: %d running and %d waiting, want %d and %d", c, q.running, q.length(), running, waiting)
	}
}

func TestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		page := OneRequest(t.Context())
		if _, leave, err := g.Enter(page, Heavy); err != nil {
			t.Fatal(err)
		} else {
			leave()
		}
		_, leave := enter(t, g, Heavy)
		var mu sync.Mutex
		var order []string
		wait := func(name string, ctx context.Context) {
			go func() {
				_, leave, err := g.Enter(ctx, Heavy)
				if err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
				defer leave()
				mu.Lock()
				defer mu.Unlock()
				order = append(order, name)
			}()
			synctest.Wait()
		}
		wait("first", t.Context())
		wait("second", t.Context())
		wait("page", page) // continues a request that has already begun
		held(t, g, Heavy, 1, 3)

		_, leaveLight := enter(t, g, Light) // does not wait for heavy reads
		leaveLight()
		leave()
		synctest.Wait()
		if want := []string{"page", "first", "second"}; !slices.Equal(order, want) {
			t.Errorf("order %q, want %q", order, want)
		}
		held(t, g, Heavy, 0, 0)
		held(t, g, Light, 0, 0)
	})
}

// refused checks that a read is refused for the given reason.
func refused(t *testing.T, g *Gate, ctx context.Context, c Class, why string) {
	t.Helper()
	_, _, err := g.Enter(ctx, c)
	var e *api.Error
	if !errors.As(err, &e) || e.Kind != api.KindOverloaded || e.RetryAfter < time.Second ||
		!strings.Contains(e.Text, why) {
		t.Errorf("got %#v, want a refusal with %q", err, why)
	}
}

// TestDeadline checks that a read is refused at once if earlier reads took so long that it would
// miss its deadline.
func TestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		for range 100 {
			_, leave := enter(t, g, Heavy)
			time.Sleep(time.Second)
			leave()
		}
		_, leave := enter(t, g, Heavy)
		within := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			t.Cleanup(cancel)
			return ctx
		}
		refused(t, g, within(1500*time.Millisecond), Heavy, "would miss its deadline")

		got := make(chan error)
		go func() {
			_, _, err := g.Enter(within(3*time.Second), Heavy)
			got <- err
		}()
		time.Sleep(2500 * time.Millisecond) // longer than earlier reads held the permit
		leave()
		if err := <-got; api.KindOf(err) != api.KindOverloaded {
			t.Errorf("a read that has waited too long got %v", err)
		}
		held(t, g, Heavy, 0, 0)
	})
}

// TestDeadlineMargin checks when a read near its deadline makes way for a read with more time.
func TestDeadlineMargin(t *testing.T) {
	// Reads take a second. One of them has waited, and has two seconds left.
	f := func(waited, behind time.Duration, wantRefused bool) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			g := New(1, nil)
			read := func(timeout, takes time.Duration) error {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				_, leave, err := g.Enter(ctx, Heavy)
				if err == nil {
					time.Sleep(takes)
					leave()
				}
				return err
			}
			for range 100 {
				_ = read(time.Hour, time.Second)
			}
			var reads sync.WaitGroup
			var got error
			reads.Go(func() { _ = read(time.Hour, waited) })
			synctest.Wait()
			reads.Go(func() { got = read(waited+2*time.Second, time.Second) })
			synctest.Wait()
			reads.Go(func() { _ = read(waited+behind, time.Second) })
			reads.Wait()
			if (api.KindOf(got) == api.KindOverloaded) != wantRefused {
				t.Errorf("after %v in the queue, before a read with %v left: %v", waited, behind, got)
			}
		})
	}
	f(3*time.Second, time.Minute, true)
	f(3*time.Second, 2500*time.Millisecond, false)
	f(time.Second, time.Minute, false)
}

// TestMedium checks that medium reads take no permits from light ones, and may become heavy.
func TestMedium(t *testing.T) {
	g := New(1, nil)
	var ctx context.Context
	for range permits[Medium] {
		var leave func()
		ctx, leave = enter(t, g, Medium)
		defer leave()
	}
	held(t, g, Light, 0, 0)
	for range lightSteps + 1 {
		if err := Step(ctx); err != nil {
			t.Fatal(err)
		}
	}
	held(t, g, Light, 0, 0)
	held(t, g, Medium, permits[Medium]-1, 0)
	held(t, g, Heavy, 1, 0)
}

// TestGone cancels waiting reads.
func TestGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		_, leave := enter(t, g, Heavy)
		ctx, cancel := context.WithCancel(t.Context())
		got := make(chan error)
		go func() {
			_, _, err := g.Enter(ctx, Heavy)
			got <- err
		}()
		synctest.Wait()
		held(t, g, Heavy, 1, 1)
		cancel()
		if err := <-got; !errors.Is(err, context.Canceled) {
			t.Errorf("a read whose client is gone got %v", err)
		}
		held(t, g, Heavy, 1, 0)
		leave()
		held(t, g, Heavy, 0, 0)
		if _, _, err := g.Enter(ctx, Heavy); !errors.Is(err, context.Canceled) {
			t.Errorf("entered with an ended context: %v", err)
		}
	})
}

// TestSteps: a read that was admitted as light turns out to be heavy.
func TestSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		_, leaveHeavy := enter(t, g, Heavy)
		ctx, leave := enter(t, g, Light)
		for range lightSteps {
			if err := Step(ctx); err != nil {
				t.Fatal(err)
			}
		}
		held(t, g, Light, 1, 0)
		stepped := make(chan error)
		go func() { stepped <- Step(ctx) }()
		synctest.Wait()
		held(t, g, Light, 0, 0)
		held(t, g, Heavy, 1, 1)
		leaveHeavy()
		if err := <-stepped; err != nil {
			t.Error(err)
		}
		held(t, g, Heavy, 1, 0)

		// A heavy read that has run for a long time lets others run.
		done := make(chan struct{})
		go func() {
			defer close(done)
			if _, leave, err := g.Enter(t.Context(), Heavy); err != nil {
				t.Error(err)
			} else {
				leave()
			}
		}()
		synctest.Wait()
		if err := Step(ctx); err != nil {
			t.Error(err)
		}
		held(t, g, Heavy, 1, 1)
		time.Sleep(heavySlice + 1)
		if err := Step(Locked(ctx)); err != nil { // must not wait, because others may need the lock to go on
			t.Error(err)
		}
		held(t, g, Heavy, 1, 1)
		if err := Step(ctx); err != nil {
			t.Error(err)
		}
		<-done
		held(t, g, Heavy, 1, 0)
		leave()
		held(t, g, Heavy, 0, 0)
	})
}

// TestTogether checks that nested calls of one request share a permit.
func TestTogether(t *testing.T) {
	g := New(1, nil)
	ctx, leave := enter(t, g, Heavy)
	_, leaveInner, err := g.Enter(ctx, Heavy)
	if err != nil {
		t.Fatal(err)
	}
	held(t, g, Heavy, 1, 0)
	leave()
	held(t, g, Heavy, 1, 0)
	leaveInner()
	held(t, g, Heavy, 0, 0)

	leave, err = Resume(ctx)
	if err != nil {
		t.Fatal(err)
	}
	held(t, g, Heavy, 1, 0)
	leave()
	held(t, g, Heavy, 0, 0)

	var none *Gate
	working, leave, err := none.Enter(t.Context(), Heavy)
	if err != nil || Step(working) != nil {
		t.Errorf("no gate refuses: %v", err)
	}
	leave()
}

// TestFewSlowRowsEndInTime: a read of a few rows notices the end of its context too.
func TestFewSlowRowsEndInTime(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var rows Steps
	for range 5 {
		_ = rows.Next(ctx)
	}
	cancel()
	for rows.Next(ctx) == nil {
		if rows > 10 {
			t.Fatalf("%d rows, and the context ended after 5", rows)
		}
	}
}
