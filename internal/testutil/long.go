package testutil

import (
	"os"
	"testing"
)

// Long skips a test unless the variable TEST_LONG is set, so that plain `go test` is the quick run.
// Every test named TestLong… calls it first.
func Long(t testing.TB) {
	t.Helper()
	if os.Getenv("TEST_LONG") == "" {
		t.Skip("a long test: set TEST_LONG=1 to run it")
	}
}
