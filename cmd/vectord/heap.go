package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// garbageBytes is how much garbage may come together before Go collects it. Go would collect as
	// soon as the heap has doubled. Requests leave much garbage, and most of a server's data are
	// outside of the heap or small. So a busy server would collect many times per second.
	garbageBytes = 64 << 20

	gcPercentDefault = 100
	// gcPercentMin is for large heaps with few pointers, such as cached vectors and blocks.
	gcPercentMin = gcPercentDefault / 8
	// gcPercentMax is for heaps below 4 MiB: Go multiplies 4 MiB with this percentage, too.
	gcPercentMax = garbageBytes / (4 << 20) * 100
)

// paceCollector makes the garbage collector follow gcPercent. The memory limit still applies. If
// the user has set the variable GOGC, that value stays.
func paceCollector() {
	if os.Getenv("GOGC") != "" {
		return
	}
	type sentinel struct{ _ [64]byte } // each collection calls its finalizer
	heap, percent := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}, gcPercentDefault
	var collected func(*sentinel)
	collected = func(s *sentinel) {
		metrics.Read(heap)
		if next := gcPercent(heap[0].Value.Uint64(), heap[1].Value.Uint64()); next != percent {
			percent = next
			debug.SetGCPercent(next)
		}
		runtime.SetFinalizer(s, collected)
	}
	runtime.SetFinalizer(new(sentinel), collected)
}

// gcPercent returns the value of GOGC for a heap with the given live bytes, of which the collector
// must scan some for pointers. The heap may grow by garbageBytes before the next collection. A
// large heap may grow by twice the scanned bytes, because only these make a collection expensive.
// It never more than doubles.
//
// The value has coarse steps, so that it seldom changes: each change stops all goroutines for a
// moment.
func gcPercent(live, scanned uint64) int {
	if live < garbageBytes {
		times := (garbageBytes + live - 1) / max(live, 1)
		return min(int(times)*gcPercentDefault, gcPercentMax)
	}
	percent := gcPercentDefault
	for growth := live / 2; growth >= max(garbageBytes, 2*scanned) && percent > gcPercentMin; growth /= 2 {
		percent /= 2
	}
	return percent
}
