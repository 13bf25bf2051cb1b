package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func TestGCPercent(t *testing.T) {
	f := func(liveMiB, scannedMiB uint64, want int) {
		t.Helper()
		if got := gcPercent(liveMiB<<20, scannedMiB<<20); got != want {
			t.Errorf("%d MiB, of which %d have pointers: %d %%, want %d", liveMiB, scannedMiB, got, want)
		}
	}
	f(0, 0, 1600)
	f(4, 4, 1600)
	f(10, 1, 700)
	f(63, 63, 200)
	f(64, 1, 100)
	f(300, 10, 25)
	f(300, 50, 50)
	f(10_000, 10, 12)
	f(10_000, 5_000, 100)
}

// TestCollectorFollowsTheHeap checks that the percentage follows the size of the heap.
func TestCollectorFollowsTheHeap(t *testing.T) {
	t.Setenv("GOGC", "")
	defer debug.SetGCPercent(gcPercentDefault)
	percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	follows := func(what string, holds func(percent uint64) bool) {
		t.Helper()
		testutil.Eventually(t, what, func() bool {
			runtime.GC()
			metrics.Read(percent)
			return holds(percent[0].Value.Uint64())
		})
	}
	paceCollector()
	follows("less garbage collection", func(percent uint64) bool { return percent > gcPercentDefault })
	data := make([]byte, 4*garbageBytes)
	follows("more collections for a large heap without pointers", func(percent uint64) bool { return percent < gcPercentDefault })
	runtime.KeepAlive(data)
	follows("less garbage collection again", func(percent uint64) bool { return percent > gcPercentDefault })
}
