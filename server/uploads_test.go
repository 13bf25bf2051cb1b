package server

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// converterFunc is a Converter without processes.
type converterFunc func(ctx context.Context, client string) error

func (c converterFunc) Convert(ctx context.Context, client string, f api.DocumentFile) (api.NewDocument, error) {
	return api.NewDocument{Name: f.Name, Text: "Tea."}, c(ctx, client)
}

// storing is an engine that accepts a document, unless its request has ended.
type storing struct{ *oracle.Model }

func (storing) StoreDocuments(ctx context.Context, _ string, all []api.NewDocument, _ api.DocumentOptions) ([]api.DocumentResult, error) {
	return []api.DocumentResult{{Name: all[0].Name, Status: api.DocumentCreated}}, ctx.Err()
}

func TestUploadsAreCheckedBeforeTheyAreRead(t *testing.T) {
	o := everyKey
	o.MaxBodyBytes, o.Memory = 1000, quota.NewMemory(200_000)
	clients := make(chan string, 1)
	o.Converter = converterFunc(func(_ context.Context, client string) error {
		clients <- client
		return nil
	})
	h := start(t, storing{oracle.New()}, o)
	f := func(key, collection, query string, size, want int) (client string) {
		t.Helper()
		status, response, _ := h.send("PUT", "/collections/"+collection+"/documents/file?"+query,
			strings.NewReader(strings.Repeat("x", size)), "api-key", key, "Content-Type", "application/pdf")
		if read := len(clients) > 0; status != want || read != (want == 200) {
			t.Fatalf("%s with %d bytes: got %d %s (read: %t), want %d", query, size, status, response, read, want)
		}
		if want != 200 {
			return ""
		}
		return <-clients
	}
	writer := opening(t, "c", token.WritePoints)
	f(writer, "c", "name=a.pdf", 100_000, 200)
	f(writer, "c", "name=a.pdf", 100_001, 413)
	f(writer, "other", "name=a.pdf", 1, 403)
	f("look", "c", "name=a.pdf", 1, 403)
	f("secret", "c", "name=a.pdf", 0, 400)
	f("secret", "c", "", 1, 422)
	f("secret", "c", "name=a.pdf&metadata=7", 1, 400)
	f("secret", "c", "name=a.pdf&create=perhaps", 1, 400)
	testutil.Eventually(t, "the memory to be returned", func() bool { return o.Memory.Used() == 0 })

	turnOf := func(key, collection string) string { return f(key, collection, "name=a.pdf", 1, 200) }
	if turnOf("secret", "c:acme") == turnOf("secret", "c:zeta") {
		t.Error("two tenants of the operator's program share a turn")
	}
	if turnOf(writer, "c:acme") != turnOf(writer, "c:zeta") {
		t.Error("a token gets a turn for each tenant that it names")
	}
}

func TestSlowFileLeavesTimeToStoreIt(t *testing.T) {
	t.Parallel()
	const timeout = 3 * time.Second // enough to store the text on a busy machine
	h := start(t, storing{oracle.New()}, Options{RequestTimeout: timeout, Converter: converterFunc(func(ctx context.Context, _ string) error {
		<-time.After(timeout) // it only has to outlast the request's first deadline
		return ctx.Err()
	})})
	if status, response, _ := h.send("PUT", "/collections/c/documents/file?name=a.pdf", strings.NewReader("x"), "Content-Type", "application/pdf"); status != 200 {
		t.Errorf("got %d %s, want 200", status, response)
	}
}

func TestReadingEndsWithItsClient(t *testing.T) {
	steps := make(chan struct{})
	h := start(t, storing{oracle.New()}, Options{Converter: converterFunc(func(ctx context.Context, _ string) error {
		steps <- struct{}{}
		<-ctx.Done()
		close(steps)
		return ctx.Err()
	})})
	c := h.idle()
	_, err := fmt.Fprint(c, "PUT /collections/c/documents/file?name=a.pdf HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx")
	testutil.Must(t, err)

	testutil.Receive(t, "the reading to begin", steps)
	if served := h.srv.limiter.calls.Load(); served != 0 {
		t.Errorf("got %d requests that are served, want only a waiting one", served)
	}
	c.Close()
	testutil.Receive(t, "the reading to end", steps)
}
