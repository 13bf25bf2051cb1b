package testutil

import (
	"os"
	"testing"
)

// Long skips a test unless the variable TEST_LONG is set, so that plain `go test` is the quick run.
// Every test named TestLong… or TestIntegration… calls it first.
func Long(t testing.TB) {
	t.Helper()
	if os.Getenv("TEST_LONG") == "" {
		t.Skip("a long test: set TEST_LONG=1 to run it")
	}
}

// InapplicableAttr is the attribute with which Inapplicable marks a test for test/run.
const InapplicableAttr = "inapplicable"

// Inapplicable skips a test that no installation could make run, for example because the processor
// lacks an instruction. In CI, every other skip is a failure.
func Inapplicable(t testing.TB, reason string) {
	t.Helper()
	t.Attr(InapplicableAttr, "true")
	t.Skip(reason)
}

// ModelPeers returns the folder into which tools/model-peers has installed sentence-transformers
// and llama.cpp. It skips the test if they are missing.
func ModelPeers(t testing.TB) string {
	t.Helper()
	dir := os.Getenv("MODEL_PEERS")
	if _, err := os.Stat(dir + "/complete"); err != nil {
		t.Skipf("make model-peers installs what this test needs into MODEL_PEERS: %v", err)
	}
	return dir
}
