package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/internal/testutil"
)

// TestLongSoak runs a small load for 20 seconds. That is too short to find leaks, but all checks of
// the data take place.
func TestLongSoak(t *testing.T) {
	testutil.Long(t)
	minilmtest.Need(t)
	t.Parallel()
	o := options{program: os.Getenv("TEST_SERVER"), dir: filepath.Join(t.TempDir(), "soak"), length: 20 * time.Second, load: 0.2, seed: 1}
	if o.program == "" {
		o.program = filepath.Join(t.TempDir(), "vectord")
		build := exec.Command("go", "build", "-o", o.program, "github.com/vectord/vectord/cmd/vectord")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build the server: %v\n%s", err, out)
		}
	}
	report, err := soak(t.Context(), o, t.Output())
	if err != nil {
		log, _ := os.ReadFile(o.logFile()) // it may be missing
		t.Fatalf("%v\n%s", err, log[max(0, len(log)-10_000):])
	}
	t.Log(report)
}
