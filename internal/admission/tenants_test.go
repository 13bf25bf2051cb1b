package admission

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/internal/reqctx"
)

func of(t *testing.T, tenant string) context.Context { return reqctx.WithTenant(t.Context(), tenant) }

// TestQuietTenantIsNotRefused fills each queue with the requests of a loud tenant.
func TestQuietTenantIsNotRefused(t *testing.T) {
	for c := range classes {
		synctest.Test(t, func(t *testing.T) {
			g := New(1, nil)
			var mu sync.Mutex
			var order []string
			var requests sync.WaitGroup
			send := func(ctx context.Context) {
				requests.Go(func() {
					_, leave, err := g.Enter(ctx, c)
					if err != nil {
						t.Errorf("%s: %v", c, err)
						return
					}
					defer leave()

					mu.Lock()
					order = append(order, reqctx.Tenant(ctx))
					mu.Unlock()
					time.Sleep(time.Second)
				})
				synctest.Wait()
			}

			for range 100 * permits[c] {
				send(of(t, "loud"))
			}
			time.Sleep(2*time.Second + time.Millisecond) // the gate learns how long a request takes
			hurried, cancel := context.WithTimeout(of(t, "loud"), 5*time.Second)
			defer cancel()
			refused(t, g, hurried, c, "would miss its deadline")

			mu.Lock()
			begun := len(order)
			mu.Unlock()
			soon, cancel := context.WithTimeout(of(t, "quiet"), 5*time.Second)
			defer cancel()
			send(soon)
			requests.Wait()

			// Requests that get their permits together may note that in any order.
			if place := slices.Index(order, "quiet") - begun; place < 0 || place > permits[c] {
				t.Errorf("%s: %d requests came first", c, place)
			}
		})
	}
}

func TestQuietTenantIsNotShed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(1, nil)
		overload(t, g, overloadWaiting)
		for range 1000 {
			read(t, g, t.Context(), search)
		}

		if !read(t, g, WithDelay(of(t, "quiet"), time.Second), search) || read(t, g, WithDelay(t.Context(), time.Second), search) {
			t.Error("only the tenant with the long requests must be refused")
		}
	})
}

func TestTenantsTakeTurnsAtTheEncoder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		e.learn(t)
		e.call(of(t, "loud"), "a", time.Hour, 100)
		e.call(of(t, "loud"), "b", time.Hour, 100)
		e.call(of(t, "loud"), "c", 10*time.Second, 2)
		e.call(of(t, "quiet"), "d", 10*time.Second, 2)
		e.expect(t, "a done 1m42s, b done 3m22s, c refused 0s, d done 5s")
	})
}

func TestSideLineHoldsUpNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		e.learn(t)
		e.call(InSideLine(t.Context()), "a", time.Hour, 100)
		e.call(InSideLine(t.Context()), "b", time.Hour, 100)
		e.call(t.Context(), "c", 10*time.Second, 2)
		e.expect(t, "a done 1m42s, b done 3m22s, c done 5s")
	})
}
