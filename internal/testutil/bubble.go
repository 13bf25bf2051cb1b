package testutil

import (
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

// Bubble is synctest.Test for code in which many goroutines have timers.
//
// With the race detector, the program has one processor meanwhile. Go 1.26 gives all timers of a
// bubble one context of the detector, which aborts if two threads use that at once
// (https://go.dev/issue/78156). It finds races without threads that really run in parallel.
func Bubble(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if detectsRaces() {
		defer useOneProcessor()()
	}
	synctest.Test(t, f)
}

var detectsRaces = sync.OnceValue(func() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
})

// oneProcessor counts the callers of useOneProcessor.
var oneProcessor struct {
	sync.Mutex
	users  int
	before int // GOMAXPROCS
}

// useOneProcessor sets GOMAXPROCS to 1 until all callers have called the result.
func useOneProcessor() (done func()) {
	oneProcessor.Lock()
	defer oneProcessor.Unlock()
	if oneProcessor.users == 0 {
		oneProcessor.before = runtime.GOMAXPROCS(1)
	}
	oneProcessor.users++

	return func() {
		oneProcessor.Lock()
		defer oneProcessor.Unlock()
		oneProcessor.users--
		if oneProcessor.users == 0 {
			runtime.GOMAXPROCS(oneProcessor.before)
		}
	}
}
