package quota

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// TestRandomHolders runs requests that each fit into an idle server. All must succeed, within the
// bound, and return everything.
func TestRandomHolders(t *testing.T) {
	const budget, requests, grownMax = 1 << 16, 20, 2 << 16
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			m := NewMemory(budget)
			run := func(random *rand.Rand) error {
				work := func() {
					if used := m.Used(); used > budget+budget/16+grownMax+budget {
						t.Errorf("seed %d: %d bytes are in use", seed, used)
					}
					time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
				}
				writes := random.IntN(2) == 0
				h := m.Hold(Principal(random.IntN(3)), writes)
				defer h.Release()

				work()
				if err := h.Take(t.Context(), 1+random.IntN(budget/4)); err != nil {
					return err
				}
				if !writes && random.IntN(2) == 0 {
					records := random.IntN(8)
					return h.Repeat(t.Context(), func() (err error) {
						for i := 0; i < records && err == nil; i++ {
							err = h.TakeResponse(budget / 16)
						}
						work()
						return err
					})
				}

				for range 2 {
					work()
					n := random.IntN(1 + grownMax/2>>random.IntN(6))
					if err := h.TakeWork(t.Context(), n); err != nil {
						return err
					}
					work()
					h.Return(n * random.IntN(2))
				}
				return nil
			}

			var all sync.WaitGroup
			for i := range uint64(requests) {
				all.Go(func() {
					if err := run(rand.New(rand.NewPCG(seed, i))); err != nil {
						t.Errorf("seed %d, request %d: %v", seed, i, err)
					}
				})
			}
			all.Wait()
			if m.Used() != 0 || m.written.Load() != 0 || m.shares.all != 0 || m.writeShares.all != 0 || len(m.line.waiters) != 0 {
				t.Errorf("seed %d: %d bytes are left, %d of writes", seed, m.Used(), m.written.Load())
			}
		})
	}
}

// TestTurnGoesInOrder lets requests wait for more than the budget, one of them for too long.
func TestTurnGoesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, began := NewMemory(1000), time.Now()
		var all sync.WaitGroup
		f := func(timeout, wantAfter time.Duration, refused bool) {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				h := m.Hold(Owner, false)
				defer h.Release()
				_ = h.TryTake(10) // otherwise the next call fails

				err := h.Take(ctx, 1500)
				if after := time.Since(began); after != wantAfter || (api.KindOf(err) == api.KindOverloaded) != refused {
					t.Errorf("got %v after %v, want an end after %v", err, after, wantAfter)
				}
				time.Sleep(10 * time.Second)
			})
			synctest.Wait()
		}
		f(time.Minute, 0, false)
		f(time.Minute, 10*time.Second, false)
		f(30*time.Second, 15*time.Second, true)
		f(time.Minute, 20*time.Second, false)

		ordinary := m.Hold(Owner, true)
		if err := ordinary.TryTake(700); err != nil {
			t.Errorf("an ordinary request: %v", err)
		}
		all.Wait()
	})
}

func TestTooLargeForAnIdleServer(t *testing.T) {
	f := func(name string, p Principal, writes bool, take func(h *Hold, n int) error, most int) {
		t.Helper()
		if err := take(NewMemory(1000).Hold(p, writes), most); err != nil {
			t.Errorf("%s of %d bytes: %v", name, most, err)
		}
		if err := take(NewMemory(1000).Hold(p, writes), most+1); api.KindOf(err) != api.KindTooLarge {
			t.Errorf("%s of %d bytes: got %v, want KindTooLarge", name, most+1, err)
		}
	}
	work := func(h *Hold, n int) error {
		_ = h.TryTake(1) // the body
		return h.TakeWork(t.Context(), n)
	}
	f("a body", Owner, false, (*Hold).TryTake, 1000)
	f("a write", Owner, true, (*Hold).TryTake, 750)
	f("a tenant's body", 1, false, (*Hold).TryTake, 750)
	f("a response", Owner, false, (*Hold).TakeResponse, 1000)
	f("a tenant's response", 1, false, (*Hold).TakeResponse, 750)
	f("work", 1, true, work, 2000)
}

// TestInnerReads runs reads that fit only one at a time, on an idle and on a full server.
func TestInnerReads(t *testing.T) {
	const budget = 8 << 20
	for _, others := range []int{0, budget} {
		m := NewMemory(budget)
		h := m.Hold(Owner, true)
		_ = h.TryTake(1) // the body
		m.Overdraw(Owner, others)
		ctx := reqctx.WithResponseBudget(reqctx.WithWorkBudget(t.Context(), h), h.TakeResponse)
		for range 3 {
			used, err := reqctx.InnerRead(ctx, func(ctx context.Context) (_ int, err error) {
				for i := 0; i < 10 && err == nil; i++ {
					err = reqctx.ReserveResponse(ctx, 1<<20)
				}
				return m.Used() - others, err
			})
			if err != nil || used < 5<<20 || m.Used() != others+1 {
				t.Fatalf("got %v, %d bytes during the read and %d after it, want 5 MiB and 1", err, used, m.Used()-others)
			}
		}
	}
}
