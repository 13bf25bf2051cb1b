package folder

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

func TestAwaitTick(t *testing.T) {
	f := func(age, wantWait time.Duration, want bool) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now() // a whole second
			got := File{changed: begin.Add(-age)}.AwaitTick(t.Context())
			if waited := time.Since(begin); got != want || waited != wantWait {
				t.Errorf("age %v: got %t after %v, want %t after %v", age, got, waited, want, wantWait)
			}
		})
	}
	f(time.Hour, 0, true)
	f(time.Millisecond, fineTick-time.Millisecond, true)
	f(time.Second, coarseTick-time.Second, true)
	f(-time.Minute, 0, false)
}

func TestKnownFileIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	testutil.Must(t, os.WriteFile(filepath.Join(dir, "a.txt"), []byte("\x00"), 0o600))
	for known, want := range map[bool]Reason{false: Binary, true: ""} {
		files := Selection{IsText: func(File) bool { return known }}.List(dir, "d")
		if files[0].Skip != want {
			t.Errorf("known %t: skipped as %q, want %q", known, files[0].Skip, want)
		}
	}
}
