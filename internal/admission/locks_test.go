package admission

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

// caller is a goroutine that waits for locks or for a turn.
type caller struct {
	cancel context.CancelCauseFunc
	leave  func() // nil until it has entered
	err    error
}

func startCaller(t *testing.T, enter func(context.Context) (func(), error)) *caller {
	ctx, cancel := context.WithCancelCause(t.Context())
	c := &caller{cancel: cancel}
	go func() { c.leave, c.err = enter(ctx) }()
	synctest.Wait()
	return c
}

// end lets the caller leave, or give up if it still waits.
func (c *caller) end(cause error) {
	if c.leave != nil {
		c.leave()
		c.leave() // must do nothing
	}
	c.cancel(cause)
	synctest.Wait()
}

// TestLocksLikeModel compares random histories with the rule: a call holds its keys as soon as, for
// each of them, fewer earlier calls remain than may hold it.
func TestLocksLikeModel(t *testing.T) {
	type call struct {
		*caller
		keys []int
	}
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			l := Locks[int]{moreHolders: int(seed % 3)}
			var calls []call
			for step := 0; step < 60 || len(calls) > 0; step++ {
				if step < 60 && random.IntN(10) >= len(calls) {
					keys := []int{random.IntN(4), random.IntN(4), random.IntN(4)}[:random.IntN(4)]
					calls = append(calls, call{startCaller(t, func(ctx context.Context) (func(), error) { return l.Lock(ctx, keys...) }), keys})
				} else {
					at := random.IntN(len(calls))
					c := calls[at]
					calls = slices.Delete(calls, at, at+1)
					c.end(errors.New("a cause"))
					if c.leave == nil && !errors.Is(c.err, context.Canceled) {
						t.Fatalf("seed %d, step %d: a waiter that gives up got %v, want %v", seed, step, c.err, context.Canceled)
					}
				}

				earlier := map[int]int{}
				for i, c := range calls {
					want := true
					for _, key := range slices.Compact(slices.Sorted(slices.Values(c.keys))) {
						want = want && earlier[key] <= l.moreHolders
						earlier[key]++
					}
					if got := c.leave != nil; got != want {
						t.Fatalf("seed %d, step %d: call %d holds %v: got %v, want %v", seed, step, i, c.keys, got, want)
					}
				}
				if l.Len() != len(earlier) {
					t.Fatalf("seed %d, step %d: got %d keys in use, want %d", seed, step, l.Len(), len(earlier))
				}
			}
		})
	}
}

// TestLocksExclude names keys in all orders, and cancels calls while they get their locks.
func TestLocksExclude(t *testing.T) {
	var l Locks[int]
	var held [3]bool
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 300 {
				ctx, cancel := context.WithCancel(t.Context())
				wg.Go(cancel)
				keys := rand.Perm(len(held))[:2]
				unlock, err := l.Lock(ctx, keys...)
				if err != nil {
					continue
				}
				if held[keys[0]] || held[keys[1]] {
					t.Errorf("two calls hold one of the keys %v", keys)
				}
				held[keys[0]], held[keys[1]] = true, true
				<-ctx.Done()
				held[keys[0]], held[keys[1]] = false, false
				unlock()
			}
		})
	}
	wg.Wait()
	if l.Len() != 0 {
		t.Errorf("got %d keys in use at the end, want none", l.Len())
	}
}

func TestClientsTakeTurns(t *testing.T) {
	// A request is a letter for its client, and a digit for its resource. The oldest holder leaves
	// in each round, and want has the holders of all rounds.
	f := func(turns *Turns[byte], requests, want string) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			names := strings.Fields(requests)
			var callers []*caller
			for _, name := range names {
				callers = append(callers, startCaller(t, func(ctx context.Context) (func(), error) { return turns.Enter(ctx, name[1], name[:1]) }))
			}

			var rounds []string
			for len(callers) > 0 {
				var holders []string
				for i, c := range callers {
					if c.leave != nil {
						holders = append(holders, names[i])
					}
				}
				rounds = append(rounds, strings.Join(holders, "+"))

				at := slices.IndexFunc(callers, func(c *caller) bool { return c.leave != nil })
				callers[at].end(nil)
				callers, names = slices.Delete(callers, at, at+1), slices.Delete(names, at, at+1)
			}
			if got := strings.Join(rounds, " "); got != want || !turns.Idle() {
				t.Errorf("%s: got %q, want %q; idle at the end: %v", requests, got, want, turns.Idle())
			}
		})
	}
	f(new(Turns[byte]), "a1 a1 a1 b1 b1 c1", "a1 b1 c1 a1 b1 a1")
	f(new(Turns[byte]), "a1 a2 b1", "a1+a2 a2+b1 b1")
	f(NewTurns[byte](2), "a1 a1 b1 b1 c1", "a1+b1 b1+c1 a1+c1 b1+c1 c1")
}

func TestGivingUpATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns Turns[int]
		start := func(client string) *caller {
			return startCaller(t, func(ctx context.Context) (func(), error) { return turns.Enter(ctx, 0, client) })
		}
		holder, behindHolder, waiter, behindWaiter := start("a"), start("a"), start("b"), start("b")

		cause := errors.New("too late")
		for _, c := range []*caller{behindHolder, waiter} {
			c.end(cause)
			if !errors.Is(c.err, cause) {
				t.Errorf("got %v, want %v", c.err, cause)
			}
		}

		holder.end(nil)
		if behindWaiter.leave == nil || turns.Idle() {
			t.Fatal("the next request of a client that gave up has no permit")
		}
		behindWaiter.end(nil)
		if !turns.Idle() {
			t.Error("requests are left at the end")
		}
	})
}
