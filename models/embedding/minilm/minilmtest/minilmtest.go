// Package minilmtest lets tests skip themselves if the built-in sentence encoder cannot be had.
package minilmtest

import (
	"context"
	"os"
	"sync"
	"testing"

	"github.com/vectord/vectord/models/embedding/minilm"
)

// fetch tries only once. After a failure, it keeps the code under test and the servers that the
// test starts from trying again.
var fetch = sync.OnceValues(func() (string, error) {
	path, err := minilm.SourceFromEnv().Fetch(context.Background())
	if err != nil {
		_ = os.Setenv("HF_HUB_OFFLINE", "1") // cannot fail: the name is valid
	}
	return path, err
})

// Need puts the weights into the user's cache and returns their path. If that fails, it skips the
// test. Call it before a test enters a synctest bubble, which cannot use the network.
func Need(t testing.TB) (path string) {
	t.Helper()
	path, err := fetch()
	if err != nil {
		t.Skipf("needs the embedding model, which make model fetches: %v", err)
	}
	return path
}
