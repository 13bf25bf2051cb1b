package main

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/test/testserver"
)

// TestLongSoak runs a small load for 20 seconds. That is too short to find leaks, but all checks of
// the data take place.
func TestLongSoak(t *testing.T) {
	testutil.Long(t)
	minilmtest.Need(t)
	t.Parallel()
	program, err := testserver.Program(t.TempDir())
	testutil.Must(t, err)
	o := options{program: program, dir: filepath.Join(t.TempDir(), "soak"), length: 20 * time.Second, load: 0.2, seed: 1}
	report, err := soak(t.Context(), o, t.Output())
	if !errors.Is(err, errTooShort) {
		log, _ := os.ReadFile(o.logFile()) // it may be missing
		t.Fatalf("%v\n%s", err, log[max(0, len(log)-10_000):])
	}
	t.Log(report)
}
