package service

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func brokenPart() { panic("on purpose") }

func TestPanicOfAPartReachesItsWork(t *testing.T) {
	var logged strings.Builder
	var finished atomic.Int64
	before := Panics()
	err := Try(slog.New(slog.NewTextHandler(&logged, nil)), func() error {
		var outer, inner WaitGroup
		outer.Go(func() {
			inner.Go(brokenPart)
			inner.Go(func() { finished.Add(1) })
			inner.Wait()
		})
		outer.Do(func() { finished.Add(1) })
		outer.Wait()
		return nil
	})

	if p, ok := errors.AsType[*Panic](err); !ok || p.Value != "on purpose" || finished.Load() != 2 || Panics() != before+1 {
		t.Errorf("got %v, %d finished parts and %d panics, want the panic, 2 and 1", err, finished.Load(), Panics()-before)
	}
	if !strings.Contains(logged.String(), "brokenPart") {
		t.Errorf("the log lacks the stack of the part: %s", &logged)
	}
}

func TestServiceContinuesAfterPanicsWithoutSpinning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var broken, once atomic.Int64
		g := NewGroup(t.Context(), slog.New(slog.DiscardHandler))
		g.Go(func(context.Context) { broken.Add(1); brokenPart() }, func(context.Context) { once.Add(1) })
		time.Sleep(10 * time.Minute)
		g.Stop()
		if n := broken.Load(); n < 10 || n > 30 || once.Load() != 1 {
			t.Errorf("got %d and %d starts, want 10 to 30, and 1", n, once.Load())
		}
	})
}
