package service

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestLeader changes terms while a service is slow to return. The terms must not overlap.
func TestLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Leader
		var events []string
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			if !slices.Equal(events, want) {
				t.Fatalf("got %q, want %q", events, want)
			}
			events = nil
		}
		release := make(chan struct{})
		g := NewGroup(t.Context(), nil)
		g.Go(func(ctx context.Context) {
			l.Run(ctx, nil, func(term context.Context) {
				events = append(events, "begin")
				<-term.Done()
				<-release
				events = append(events, "end")
			})
		})
		expect()
		l.Begin(t.Context())
		expect("begin")
		l.Begin(t.Context())
		expect()

		l.End() // does not wait
		l.Begin(t.Context())
		expect()
		release <- struct{}{}
		expect("end", "begin")

		close(release)
		l.End()
		expect("end")
		l.Begin(t.Context())
		expect("begin")
		g.Stop()
		expect("end")
	})
}

func TestTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		if ticks := slices.Collect(Ticks(ctx, time.Second)); len(ticks) != 3 {
			t.Errorf("%d ticks", len(ticks))
		}
		if err := Sleep(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a sleep after the end: %v", err)
		}
	})
}

func TestAligned(t *testing.T) {
	f := func(sinceSecond, d, want time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(sinceSecond)
			if got := Aligned(d); got != want {
				t.Errorf("%v after a full second, a wait of %v: got %v, want %v", sinceSecond, d, got, want)
			}
		})
	}
	const ms = time.Millisecond
	f(0, time.Second, time.Second)
	f(3*ms, time.Second, 997*ms)
	f(3*ms, 10*time.Second, 9997*ms)
	f(700*ms, time.Second, 1300*ms)
	f(700*ms, 25*ms, 25*ms)
}

func TestBackoff(t *testing.T) {
	f := func(jitter float64, failures int, least, most time.Duration) {
		t.Helper()
		var waits []time.Duration
		for range 2000 {
			waits = append(waits, Backoff{First: 10, Max: 50, Jitter: jitter}.After(failures))
		}
		if from, to := slices.Min(waits), slices.Max(waits); from != least || to != most {
			t.Errorf("after %d failures: got waits from %d to %d, want from %d to %d", failures, from, to, least, most)
		}
	}
	f(0, 1, 5, 10)
	f(0, 3, 20, 40)
	f(0, 4, 25, 50)
	f(0, 1000, 25, 50)
	f(0.2, 1, 8, 10)
	f(0.2, 1000, 40, 50)
}

func TestLastError(t *testing.T) {
	var last LastError
	a, b := errors.New("a"), errors.New("b")
	var got []bool
	for _, err := range []error{a, a, b, nil, b} {
		got = append(got, last.Changed(err))
	}
	if want := []bool{true, false, true, false, true}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
