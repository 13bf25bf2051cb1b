package pbft

import (
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// play runs one schedule and returns the violation, if there is one.
func play(w *world) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case violation:
			err = fmt.Errorf("%s", string(v))
		default:
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	w.checker, err = NewChecker(w.cfg, w.keys)
	if err != nil {
		return err
	}
	w.run()
	return nil
}

// TestSchedules plays random schedules in which up to f replicas lie.
func TestSchedules(t *testing.T) {
	playSchedules(t, 4, 0, 1500)
	playSchedules(t, 7, 0, 300)
}

// TestLongSchedules plays PBFT_SCHEDULES schedules from the seed PBFT_FIRST on. Every eighth has
// 7 replicas, the others have 4.
func TestLongSchedules(t *testing.T) {
	testutil.Long(t)
	first, count := setting(t, "PBFT_FIRST", 0), setting(t, "PBFT_SCHEDULES", 20000)
	playSchedules(t, 4, first, count-count/8)
	playSchedules(t, 7, first, count/8)
}

func setting(t *testing.T, name string, value uint64) uint64 {
	text := os.Getenv(name)
	if text == "" {
		return value
	}
	value, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

// playSchedules plays count schedules on two goroutines, and names the seed of each that fails.
func playSchedules(t *testing.T, replicas int, first, count uint64) {
	t.Helper()
	var next, failed atomic.Uint64
	var all sync.WaitGroup
	for range 2 {
		all.Go(func() {
			for i := next.Add(1) - 1; i < count && failed.Load() < 5; i = next.Add(1) - 1 {
				if err := play(newWorld(first+i, replicas)); err != nil {
					failed.Add(1)
					t.Errorf("%v\nTo see it again: PBFT_SEED=%d PBFT_REPLICAS=%d go test -run TestSeed -v ./replication/pbft",
						err, first+i, replicas)
				}
			}
		})
	}
	all.Wait()
	t.Logf("%d schedules with %d replicas, from seed %d on", min(next.Load(), count), replicas, first)
}

// TestSeed shows everything that happens in one schedule.
func TestSeed(t *testing.T) {
	if os.Getenv("PBFT_SEED") == "" {
		testutil.Inapplicable(t, "PBFT_SEED chooses a schedule")
	}
	w := newWorld(setting(t, "PBFT_SEED", 0), int(setting(t, "PBFT_REPLICAS", 4)))
	w.trace = func(format string, args ...any) {
		fmt.Printf("%12v "+format+"\n", append([]any{w.now - simStart}, args...)...)
	}
	if err := play(w); err != nil {
		t.Error(err)
	}
}
