package workers

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/internal/testutil"
)

// TestLongClosuresInTwoBuilds checks that the Go worker recognizes the function of a step in
// another build, which moreover inlines nothing.
func TestLongClosuresInTwoBuilds(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	dependOn(t, "testdata/shop")
	build := func(flags ...string) []string {
		program := filepath.Join(t.TempDir(), "shop")
		args := append(append([]string{"build", "-o", program}, flags...), "./testdata/shop")
		if output, err := exec.Command("go", args...).CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, output)
		}
		return []string{program}
	}
	before, after := build(), build("-tags=changed", "-gcflags=-l")

	url, c := startServer(t)
	s := newScene(t, "two-builds", url, c, before)
	datadriven.RunTest(t, "testdata/two-builds", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd == "deploy" {
			s.command = after
			return ""
		}
		return s.do(t, d)
	})
}
