package admission

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/internal/reqctx"
)

// requestTimeout is the deadline that a server gives to its requests.
const requestTimeout = 30 * time.Second

// work makes a request that holds its permit for the given time, and reports whether it succeeded.
func work(ctx context.Context, g *Gate, c Class, takes time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	_, leave, err := g.Enter(ctx, c)
	if err != nil {
		return false
	}
	defer leave()

	time.Sleep(takes)
	return true
}

// TestBursts sends requests that need two thirds of their deadline together. None may be refused.
func TestBursts(t *testing.T) {
	f := func(name string, c Class, earlier, arriveWithin time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			const requests = 1000
			g := New(2, nil)
			takes := 20 * time.Second * time.Duration(g.permits(c)) / requests
			work(t.Context(), g, c, earlier)

			var failed atomic.Int32
			for range 2 {
				var burst sync.WaitGroup
				for range requests {
					burst.Go(func() {
						if !work(t.Context(), g, c, takes) {
							failed.Add(1)
						}
					})
					time.Sleep(arriveWithin / requests)
				}
				burst.Wait()
			}

			if failed.Load() > 0 {
				t.Errorf("%s: %d %s requests failed, want none", name, failed.Load(), c)
			}
		})
	}
	for c := range classes {
		f("at once", c, 0, 0)
	}
	f("over a slow link", Heavy, 0, 8*time.Second)
	f("after a slow scan", Heavy, 5*time.Second, 5*time.Second)
}

// TestTypicalDuration checks that the estimate of a class stays near the truth during a burst.
func TestTypicalDuration(t *testing.T) {
	f := func(name string, c Class, request func(g *Gate, i int), most time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			g := New(1, nil)
			work(t.Context(), g, c, time.Millisecond)

			var burst sync.WaitGroup
			for i := range 1000 {
				burst.Go(func() { request(g, i) })
				synctest.Wait()
			}
			time.Sleep(1500 * time.Millisecond)

			g.mu.Lock()
			if got := g.queues[c].typical(); got > most {
				t.Errorf("%s: a request seems to take %v, want at most %v", name, got, most)
			}
			g.mu.Unlock()
			burst.Wait()
		})
	}
	f("light reads that become heavy", Light, func(g *Gate, _ int) {
		ctx, leave, _ := g.Enter(context.Background(), Light) // without a deadline, nothing fails
		defer leave()
		time.Sleep(time.Millisecond)
		for range lightSteps + 1 {
			_ = Step(ctx)
		}
	}, 2*time.Millisecond)
	f("one stall", Heavy, func(g *Gate, i int) {
		takes := time.Millisecond
		if i == 495 {
			takes = time.Second
		}
		work(context.Background(), g, Heavy, takes)
	}, 10*time.Millisecond)
}

// TestLastingOverload sends twice the requests that the gate can serve, for a minute.
func TestLastingOverload(t *testing.T) {
	f := func(name string, client func(context.Context) context.Context, wantFrom, wantTo time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			const takes = 100 * time.Millisecond
			g := New(1, nil)

			var latency atomic.Int64 // of the last request that was served
			var requests sync.WaitGroup
			for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(takes / 2) {
				requests.Go(func() {
					sent := time.Now()
					if work(client(t.Context()), g, Heavy, takes) {
						latency.Store(int64(time.Since(sent)))
					}
				})
			}
			if !work(of(t, "quiet"), g, Heavy, takes) {
				t.Errorf("%s: a quiet tenant was refused", name)
			}
			requests.Wait()

			if got := time.Duration(latency.Load()); got < wantFrom || got > wantTo {
				t.Errorf("%s: the last request took %v, want %v to %v", name, got, wantFrom, wantTo)
			}
		})
	}
	f("no timeout", func(ctx context.Context) context.Context { return ctx }, 3*time.Second, 5*time.Second)
	f("own timeout", func(ctx context.Context) context.Context { return reqctx.WithTimeout(ctx, 30) },
		25*time.Second, requestTimeout)
}
