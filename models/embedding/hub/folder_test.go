package hub

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

func newClient(t *testing.T, handler http.HandlerFunc) Client {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return Client{Endpoint: server.URL, CacheDir: t.TempDir(), Timeout: time.Hour}
}

// redirecting returns a hub that announces the sum of "weights" for each file, and serves content.
func redirecting(content string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch path.Base(r.URL.Path) {
		case "missing":
			http.NotFound(w, r)
		case "storage":
			fmt.Fprint(w, content)
		default:
			w.Header().Set("X-Linked-Etag", fmt.Sprintf(`"%x"`, sha256.Sum256([]byte("weights"))))
			http.Redirect(w, r, "/storage", http.StatusFound)
		}
	}
}

func loadWeights(dir string, need func(string) error) error {
	if err := errors.Join(need("config"), need("missing"), need("sub/weights")); err != nil {
		return err
	}
	if got, err := os.ReadFile(filepath.Join(dir, "sub/weights")); string(got) != "weights" {
		return errors.Join(errors.New("no weights"), err)
	}
	return nil
}

func cached(c Client) []string {
	names, _ := filepath.Glob(filepath.Join(c.CacheDir, "models/me/*"))
	return names
}

func TestConcurrentLoadsLeaveOneFolder(t *testing.T) {
	c := newClient(t, redirecting("weights"))
	abandoned, longAgo := filepath.Join(c.CacheDir, "models/me", stagingPrefix+"1"), time.Now().Add(-2*abandonedAfter)
	if err := errors.Join(os.MkdirAll(abandoned, 0o755), os.Chtimes(abandoned, longAgo, longAgo)); err != nil {
		t.Fatal(err)
	}
	var loads sync.WaitGroup
	for range 4 {
		loads.Go(func() {
			if err := c.Load(t.Context(), "me/model", loadWeights); err != nil {
				t.Error(err)
			}
		})
	}
	loads.Wait()
	c.Offline = true
	if err := c.Load(t.Context(), "me/model", loadWeights); err != nil || len(cached(c)) != 1 {
		t.Errorf("the cache has %v: %v", cached(c), err)
	}
}

func TestFailedLoadCachesNothing(t *testing.T) {
	f := func(name string, handler http.HandlerFunc, want string) {
		t.Helper()
		c := newClient(t, handler)
		if err := c.Load(t.Context(), name, loadWeights); err == nil || !strings.Contains(err.Error(), want) || cached(c) != nil {
			t.Errorf("got %v and the cache %v, want %q", err, cached(c), want)
		}
	}
	f("../model", redirecting("weights"), "not the name of a model")
	f("me/model", redirecting("damaged"), "SHA-256")
	f("me/model", http.NotFound, "no weights")
	f("me/model", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }, "502")
	f("me/model", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "7") }, "unexpected EOF")
	f("me/model", func(w http.ResponseWriter, r *http.Request) { w.Header().Set("X-Repo-Commit", r.URL.Path) }, "changed")
}
