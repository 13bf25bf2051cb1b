package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// expectOK reads a response, which must have the status 200.
func (h *harness) expectOK(c net.Conn) (body string) {
	h.t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		h.t.Fatal(err)
	}
	defer response.Body.Close()

	body = readAll(h.t, response.Body)
	if response.StatusCode != http.StatusOK {
		h.t.Errorf("status %d, want 200: %.300s", response.StatusCode, body)
	}
	return body
}

// post sends a request, and does not wait for the response.
func (h *harness) post(path, body string) net.Conn {
	h.t.Helper()
	c := h.idle()
	if _, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body); err != nil {
		h.t.Fatal(err)
	}
	return c
}

// countingModel counts the searches that have ended.
type countingModel struct {
	reservingModel
	searches atomic.Int32
}

func (m *countingModel) Search(ctx context.Context, name string, q api.Query) ([]api.Hit, error) {
	defer m.searches.Add(1)
	return m.reservingModel.Search(ctx, name, q)
}

// TestResponseWaitsForMemory lets a search run out of memory halfway. It must run once more, when
// other requests have returned enough.
func TestResponseWaitsForMemory(t *testing.T) {
	const budget, others = 8 << 20, 7 << 20
	m := &countingModel{reservingModel: reservingModel{largePoints(t, 4<<10)}}
	h := start(t, m, Options{Memory: quota.NewMemory(budget), RequestTimeout: testutil.Timeout})
	memory := h.srv.options.Memory

	memory.Overdraw(quota.Owner, others)
	c := h.post("/collections/c/points/query", `{"query":[1,2],"limit":100,"with_payload":true}`)
	testutil.Eventually(t, "the search to wait without its memory",
		func() bool { return m.searches.Load() > 0 && memory.Used() < others+100_000 })
	memory.Return(quota.Owner, others)

	if body := h.expectOK(c); !strings.HasPrefix(body, `{"result":{"points":[{`) || strings.Count(body, `"id"`) != 100 {
		t.Errorf("got %.100s, want 100 points", body)
	}
	if got := m.searches.Load(); got != 2 {
		t.Errorf("the search ran %d times, want 2", got)
	}
}

// TestEmbeddingsWaitForMemory sends a batch while other requests have all the memory.
func TestEmbeddingsWaitForMemory(t *testing.T) {
	const budget = 16 << 20
	h := withModels(t, Options{Memory: quota.NewMemory(budget)}, nil)

	h.srv.options.Memory.Overdraw(quota.Owner, budget)
	c := h.post("/v1/embeddings", `{"model":"vectord/minilm-static-256","input":[`+strings.Repeat(`"a",`, 99)+`"a"]}`)
	testutil.Eventually(t, "the batch to wait", func() bool { return h.srv.limiter.waiting.Load() == 1 })
	h.srv.options.Memory.Return(quota.Owner, budget)

	h.expectOK(c)
}

// TestChunkedBodiesDoNotBlockEachOther fills the memory while bodies of unknown length arrive. They
// must be read to their ends, one after the other.
func TestChunkedBodiesDoNotBlockEachOther(t *testing.T) {
	const bodies, budget, rest = 4, 16 << 20, 2 << 20
	h := start(t, oracle.New(), Options{Memory: quota.NewMemory(budget), RequestTimeout: testutil.Timeout})
	h.ok("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Dot"}}`, "true")
	memory := h.srv.options.Memory

	var clients []net.Conn
	for range bodies {
		c := h.idle()
		if _, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n", countPath); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
	}
	testutil.Eventually(t, "the bodies to begin", func() bool { return memory.Used() == bodies*firstBufferBytes })
	memory.Overdraw(quota.Owner, budget)

	for _, c := range clients {
		go fmt.Fprintf(c, "%x\r\n%s\r\n0\r\n\r\n", rest, strings.Repeat(" ", rest)) // expectOK notices a failure
	}
	for _, c := range clients {
		h.expectOK(c)
	}
	testutil.Eventually(t, "the memory to be returned", func() bool { return memory.Used() == budget })
}
