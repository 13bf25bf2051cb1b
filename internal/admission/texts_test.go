package admission

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// An encoder of these tests takes a second for a pass, in ten steps.
const (
	passTokens = 100
	passSteps  = 10
)

// encoder makes jobs for a gate, in virtual time.
type encoder struct {
	gate  *Gate
	speed TextSpeed

	calls  sync.WaitGroup
	passes atomic.Int64 // that have begun
	mu     sync.Mutex   // guards ended
	ended  []string     // for each call: its name, when it ended, and how
	began  time.Time
}

func newEncoder(cores int) *encoder { return &encoder{gate: New(cores, nil), began: time.Now()} }

func (e *encoder) embed(ctx context.Context, passes int) error {
	return e.gate.Embed(ctx, TextJob{Speed: &e.speed, Tokens: slices.Repeat([]int{passTokens}, passes),
		Run: func(_ int, step func()) bool {
			e.passes.Add(1)
			for range passSteps {
				step()
				if ctx.Err() != nil {
					return false
				}
				time.Sleep(time.Second / passSteps)
			}
			return true
		}})
}

// call starts a request that embeds jobs with the given numbers of passes, one after the other.
func (e *encoder) call(ctx context.Context, name string, timeout time.Duration, jobs ...int) {
	e.calls.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		how := "done"
		for _, passes := range jobs {
			if err := e.embed(ctx, passes); errors.Is(err, context.DeadlineExceeded) {
				how = "late"
			} else if err != nil {
				how = "refused"
			}
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		e.ended = append(e.ended, name+" "+how+" "+time.Since(e.began).Truncate(time.Second).String())
	})
	time.Sleep(time.Millisecond) // the next call arrives later
}

// learn lets the gate measure the speed of writes, and restarts the clock.
func (e *encoder) learn(t *testing.T) {
	t.Helper()
	if err := e.embed(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	e.began = time.Now()
	e.passes.Store(0)
}

func (e *encoder) expect(t *testing.T, want string) {
	t.Helper()
	e.calls.Wait()
	slices.Sort(e.ended)
	if got := strings.Join(e.ended, ", "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestWritesOfTextsAreServedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(2)
		for _, name := range []string{"a", "b", "c"} {
			e.call(t.Context(), name, time.Hour, 4)
		}
		e.expect(t, "a done 2s, b done 4s, c done 6s")
	})
}

func TestQueryInterruptsAWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		e.call(t.Context(), "a", time.Hour, 3)
		e.call(AsQuery(t.Context()), "long query", time.Hour, queryTokensMax/passTokens+1)
		e.call(AsQuery(t.Context()), "query", time.Hour, 1)
		e.expect(t, "a done 4s, long query done 25s, query done 1s")
	})
}

func TestQueriesDoNotStarveWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		for range 2 {
			e.call(AsQuery(t.Context()), "queries", time.Hour, slices.Repeat([]int{1}, 20)...)
		}
		e.call(t.Context(), "write", time.Hour, 1)
		e.expect(t, "queries done 40s, queries done 41s, write done 12s")
	})
}

func TestRequestKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		e.call(KeepPlace(t.Context()), "a", time.Hour, 1, 2)
		e.call(t.Context(), "b", time.Hour, 10)
		e.calls.Wait()
		if e.ended[0] != "a done 3s" && e.ended[0] != "a done 4s" { // b may get a pass between the two jobs
			t.Errorf("got %q", e.ended)
		}
	})
}

func TestLateTextsAreRefusedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(2)
		e.learn(t)
		for _, name := range []string{"a", "b", "c", "d"} {
			e.call(t.Context(), name, 10*time.Second, 6)
		}
		e.call(t.Context(), "e", time.Minute, 6)
		refusal := func(passes int, want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			err, _ := errors.AsType[*api.Error](e.embed(ctx, passes))
			if err == nil || err.Kind != api.KindOverloaded || !strings.Contains(err.Text, want) || err.RetryAfter != 8*time.Second {
				t.Errorf("got %+v, want a refusal with %q", err, want)
			}
		}
		refusal(2, "retry later")
		refusal(20, "send fewer texts")
		e.expect(t, "a done 3s, b done 6s, c refused 0s, d refused 0s, e done 9s")
	})
}

// Before the first pass, the gate knows no speed and admits all jobs.
func TestLateTextsAreNotBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		e.call(t.Context(), "a", 5*time.Second, 3)
		e.call(t.Context(), "b", 5*time.Second, 3)
		e.call(t.Context(), "c", 7*time.Second, 3)
		e.expect(t, "a done 3s, b refused 3s, c done 6s")
	})
}

func TestTooLargeJobWorksUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		e.learn(t)
		e.call(t.Context(), "a", 4500*time.Millisecond, 100)
		e.call(t.Context(), "b", 10*time.Second, 1)
		e.expect(t, "a late 4s, b done 5s")
		if n := e.passes.Load(); n != 6 {
			t.Errorf("%d passes have begun, want 6", n)
		}
	})
}

func TestWaitingTextsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEncoder(1)
		ctx, cancel := context.WithCancel(t.Context())
		for range textJobsMax {
			e.calls.Go(func() { _ = e.embed(ctx, 2) })
		}
		synctest.Wait()
		if err := e.embed(ctx, 1); api.KindOf(err) != api.KindOverloaded {
			t.Errorf("got %v from a full queue", err)
		}
		cancel()
		e.calls.Wait()
	})
}

// TestRandomTextJobs cancels jobs at random moments, in real time.
func TestRandomTextJobs(t *testing.T) {
	const cores = 3
	seed := rand.Uint64()
	g, speed := New(cores, nil), new(TextSpeed)
	var computing atomic.Int64
	var clients sync.WaitGroup
	for client := range uint64(12) {
		clients.Go(func() {
			random := rand.New(rand.NewPCG(seed, client))
			for range 50 {
				ctx, cancel := context.WithCancel(t.Context())
				if random.IntN(2) == 0 {
					ctx = AsQuery(ctx)
				}
				runs := make([]int, 1+random.IntN(5)) // the race detector notices a pass after the return
				stop := random.IntN(3 * len(runs))
				err := g.Embed(ctx, TextJob{Speed: speed, Tokens: make([]int, len(runs)), Run: func(pass int, step func()) bool {
					step()
					if n := computing.Add(1); n > cores {
						t.Errorf("seed %d: %d passes compute at the same time", seed, n)
					}
					defer computing.Add(-1)
					runs[pass]++
					if pass == stop {
						cancel()
					}
					return true
				}})
				if (err == nil) != (stop >= len(runs)) || slices.Max(runs) > 1 || err == nil && slices.Min(runs) == 0 {
					t.Errorf("seed %d: stopped in pass %d, the passes ran %v times: %v", seed, stop, runs, err)
				}
				cancel()
			}
		})
	}
	clients.Wait()
}
