package importer

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

func TestUnchangedFilesAreNotSent(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	target, err := url.Parse(testserver.Start(t, daemon.Config{}).URL())
	testutil.Must(t, err)
	var writes atomic.Int64
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		if r.In.Method == http.MethodPut {
			writes.Add(1)
		}
		r.SetURL(target)
	}})
	t.Cleanup(proxy.Close)
	server := testserver.Client(t, proxy.URL)
	testutil.Must(t, server.Collections().Create(t.Context(), "c", api.DefaultCollectionConfig(256, api.Cosine)))

	dir := filepath.Join(t.TempDir(), "notes")
	testutil.Must(t, os.Mkdir(dir, 0o700))
	write := func(name, text string, year int) {
		file := filepath.Join(dir, name)
		testutil.Must(t, os.WriteFile(file, []byte(text), 0o600))
		testutil.Must(t, os.Chtimes(file, time.Time{}, time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)))
	}
	f := func(wantWrites int64, want string) {
		t.Helper()
		writes.Store(0)
		var output strings.Builder
		o := &Options{Files: []string{dir}, Collection: "c", Client: func(int) (*client.Client, error) { return server, nil }}
		testutil.Must(t, Run(t.Context(), o, &output, io.Discard))
		if writes.Load() != wantWrites || !strings.Contains(output.String(), want) {
			t.Errorf("got %d writes and %q, want %d and %q", writes.Load(), output.String(), wantWrites, want)
		}
	}

	write("a.md", "Apples.", 2001)
	write("b.md", "Pears.", 2001)
	f(1, "2 new")
	f(0, "2 unchanged; embedded 0 of 2 passages")

	write("a.md", "Apples.", 2002)
	f(1, "1 changed, 1 unchanged; embedded 0 of 2")
	f(0, "2 unchanged")

	if runtime.GOOS != "windows" {
		write("b.md", "Plums.", 2001) // with the same size and time
		f(1, "1 changed, 1 unchanged; embedded 1 of 2")
	}

	lost := api.Operation{Kind: api.OpDelete, Filter: api.FieldIs("text", "Apples.")}
	testutil.Must(t, testutil.ErrOf(server.Points().Write(t.Context(), "c", []api.Operation{lost}, api.WriteOptions{})))
	f(1, "1 changed, 1 unchanged; embedded 1 of 2")
}
