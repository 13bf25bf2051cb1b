package llm

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// TestBacklogGetsThrough has a server whose calls all fail if more than some run at once.
func TestBacklogGetsThrough(t *testing.T) {
	const calls = 400
	f := func(slots, failuresMax int, tookMax time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex // guards the counts
			var running, overflows, failures int
			call := func() error {
				mu.Lock()
				before := overflows
				running++
				if running > slots {
					overflows++
				}
				mu.Unlock()

				time.Sleep(time.Second)
				mu.Lock()
				defer mu.Unlock()
				running--
				if overflows > before {
					failures++
					return api.Errorf(api.KindOverloaded, "the context is full")
				}
				return nil
			}

			l, began := newLimiter(slog.New(slog.DiscardHandler)), time.Now()
			var workers sync.WaitGroup
			var taken atomic.Int32
			for range CallsMax {
				workers.Go(func() {
					for taken.Add(1) <= calls {
						if err := l.do(t.Context(), call); err != nil {
							t.Error(err)
						}
					}
				})
			}
			workers.Wait()
			if took := time.Since(began); failures > failuresMax || took > tookMax {
				t.Errorf("with %d slots, %d calls failed in %v, want at most %d in %v", slots, failures, took, failuresMax, tookMax)
			}
		})
	}
	f(1, 40, 440*time.Second)
	f(2, 40, 260*time.Second)
	f(4, 0, 100*time.Second)
}
