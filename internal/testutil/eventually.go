// Package testutil has helpers for the tests of all packages.
package testutil

import (
	"testing"
	"time"
)

const (
	// Timeout is how long a test waits for an event before it fails. A correct program never needs
	// that long, even on a busy machine. So a test that times out has found a lost event.
	Timeout = 5 * time.Minute

	// The backoff between two checks is a tenth of the time waited so far, within these limits. That
	// delays a test only a little, and leaves the processor to the program under test.
	backoffMin = 2 * time.Millisecond
	backoffMax = 100 * time.Millisecond
)

// Eventually calls the function holds repeatedly until it returns true. If that takes longer than
// [Timeout], the test fails, and its message says what it waited for. It must be called on the
// test's own goroutine.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for begin := time.Now(); !holds(); {
		waited := time.Since(begin)
		if waited > Timeout {
			t.Fatalf("waited %v for %s", Timeout, what)
		}
		time.Sleep(min(max(waited/10, backoffMin), backoffMax))
	}
}

// Receive returns the next value from a channel. After [Timeout], it fails the test with a message
// that says what it waited for. It must be called on the test's own goroutine.
func Receive[T any](t testing.TB, what string, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(Timeout):
		t.Fatalf("waited %v for %s", Timeout, what)
		panic("unreachable")
	}
}
