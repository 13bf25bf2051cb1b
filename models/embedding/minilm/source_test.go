package minilm

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/models/embedding/hub"
)

const original, converted = "weights", "WEIGHTS"

func sumOf(s string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(s))) }

// newSource returns a source of tiny weights with an empty cache and a hub of its own.
func newSource(t *testing.T, handler http.HandlerFunc) Source {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return Source{Client: hub.Client{Endpoint: server.URL + "/", Timeout: time.Hour, CacheDir: filepath.Join(t.TempDir(), "cache")},
		release: &release{revision: "abc", size: int64(len(original)), originalSum: sumOf(original),
			convertedSum: sumOf(converted),
			convert: func(w io.Writer, original string) error {
				_, err := io.WriteString(w, strings.ToUpper(original))
				return err
			}}}
}

// serve returns a hub that has one revision of the weights.
func serve(revision, weights string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/"+Name+"/resolve/"+revision+"/model.safetensors" {
			http.NotFound(w, r)
			return
		}
		fmt.Fprint(w, weights)
	}
}

func wantFetched(t *testing.T, s Source) (path string) {
	t.Helper()
	path, err := s.Fetch(t.Context())
	if err != nil {
		t.Error(err)
	} else if got, err := os.ReadFile(path); string(got) != converted {
		t.Errorf("the cache has %q, want %q: %v", got, converted, err)
	}
	return path
}

func wantRefused(t *testing.T, s Source, want string) {
	t.Helper()
	if _, err := s.Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	if files, _ := os.ReadDir(s.CacheDir); len(files) > 0 {
		t.Errorf("the cache has %v", files)
	}
}

func TestWeightsAreDownloadedOnce(t *testing.T) {
	var requests atomic.Int32
	s := newSource(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		serve("abc", original)(w, r)
	})
	var progress []int64
	s.Progress = func(_ string, done, total int64) { progress = append(progress, 100*done/total) }
	wantFetched(t, s)
	wantFetched(t, s)
	if requests.Load() != 1 || len(progress) < 2 || progress[0] != 0 || progress[len(progress)-1] != 100 {
		t.Errorf("%d requests with the progress %v", requests.Load(), progress)
	}
}

func TestDamagedCacheIsReplaced(t *testing.T) {
	s := newSource(t, serve("abc", original))
	if err := os.Truncate(wantFetched(t, s), 3); err != nil {
		t.Fatal(err)
	}
	if _, ok := s.Cached(); ok {
		t.Error("half a file counts as cached")
	}
	wantFetched(t, s)
}

func TestConcurrentFetchesLeaveOneFile(t *testing.T) {
	s := newSource(t, serve("abc", original))
	var fetches sync.WaitGroup
	for range 8 {
		fetches.Go(func() { wantFetched(t, s) })
	}
	fetches.Wait()
	if files, err := os.ReadDir(s.CacheDir); len(files) != 1 {
		t.Errorf("the cache has %v: %v", files, err)
	}
}

func TestMirrorMayHaveOnlyTheMainBranch(t *testing.T) {
	wantFetched(t, newSource(t, serve("main", original)))
	wantRefused(t, newSource(t, serve("main", "changed")), "SHA-256")
}

func TestFailedDownloadCachesNothing(t *testing.T) {
	f := func(handler http.HandlerFunc, want string) {
		t.Helper()
		wantRefused(t, newSource(t, handler), want)
	}
	f(serve("abc", "changed"), "expected "+sumOf(original))
	f(serve("abc", original[:3]), "SHA-256")
	f(http.NotFound, "404")
	f(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }, "403")
	f(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "download model.safetensors from 127.0.0.1")
}

func TestStalledDownloadTimesOut(t *testing.T) {
	s := newSource(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, original[:3])
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	s.Timeout = 20 * time.Millisecond
	wantRefused(t, s, "received nothing for 20ms")
}

func TestWrongConversionIsRefused(t *testing.T) {
	s := newSource(t, serve("abc", original))
	s.release.convertedSum = sumOf("other")
	wantRefused(t, s, "convert the weights: the SHA-256 sum")
}

func TestFolderWorksOffline(t *testing.T) {
	s := newSource(t, func(http.ResponseWriter, *http.Request) { t.Error("the hub got a request") })
	s.Offline = true
	wantRefused(t, s, "HF_HUB_OFFLINE")
	s.Dir = t.TempDir()
	wantRefused(t, s, "model.safetensors")
	write := func(weights string) {
		if err := os.WriteFile(filepath.Join(s.Dir, "model.safetensors"), []byte(weights), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("changed")
	wantRefused(t, s, "SHA-256")
	write(original)
	wantFetched(t, s)
}

func TestEnvironmentDescribesTheSource(t *testing.T) {
	t.Setenv(DirVariable, "models")
	t.Setenv("HF_ENDPOINT", "https://mirror.example")
	t.Setenv("HF_HUB_OFFLINE", "TRUE")
	t.Setenv("HF_HUB_DOWNLOAD_TIMEOUT", "7")
	if s := SourceFromEnv(); s.Dir != "models" || s.Endpoint != "https://mirror.example" || !s.Offline ||
		s.Timeout != 7*time.Second {
		t.Errorf("got %+v", s)
	}
}

func TestSmallFilesAreThoseOfTheAuthors(t *testing.T) {
	f := func(name, content, want string) {
		t.Helper()
		if got := sumOf(content); got != want {
			t.Errorf("%s has the sum %s, want %s", name, got, want)
		}
	}
	f("config.json", ConfigJSON, "953f9c0d463486b10a6871cc2fd59f223b2c70184f49815e7efbcab5d8908b41")
	f("vocab.txt", Vocabulary, "07eced375cec144d27c900241f3e339478dec958f92fddbc551f295c992038a3")
}
