package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// busyModel is a model whose searches pass a gate that admits one at a time. They run until the
// test lets them find something or their request ends.
type busyModel struct {
	*oracle.Model
	gate     *admission.Gate
	searches chan int // gets the limit of each query when its search begins
	found    chan struct{}
	writes   chan struct{} // if set, writes block
}

func (b *busyModel) Search(ctx context.Context, _ string, q api.Query) ([]api.Hit, error) {
	_, leave, err := b.gate.Enter(ctx, admission.Heavy)
	if err != nil {
		return nil, err
	}
	defer leave()
	b.searches <- q.Limit
	select {
	case <-b.found:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (b *busyModel) Write(ctx context.Context, name string, ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error) {
	if b.writes != nil {
		b.writes <- struct{}{}
		<-b.found
		return nil, context.DeadlineExceeded
	}
	return b.Model.Write(ctx, name, ops, o)
}

func newBusyModel() *busyModel {
	return &busyModel{Model: oracle.New(), gate: admission.New(1, nil), searches: make(chan int, 1000),
		found: make(chan struct{})}
}

// search sends a query and does not wait for the response.
func (h *harness) search(limit int) net.Conn {
	h.t.Helper()
	c := h.idle()
	body := fmt.Sprintf(`{"limit":%d}`, limit)
	if _, err := fmt.Fprintf(c, "POST /collections/c/points/query HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil {
		h.t.Fatal(err)
	}
	return c
}

// TestSearchesOfClientsThatLeft checks that a running or waiting search ends when its client
// disconnects, and that the other searches then run in order.
func TestSearchesOfClientsThatLeft(t *testing.T) {
	b := newBusyModel()
	h := start(t, b, Options{Gate: b.gate})
	var clients []net.Conn
	for i := range 4 {
		clients = append(clients, h.search(i+1))
		testutil.Eventually(t, "the search to be in line",
			func() bool { return len(b.searches) == 1 && b.gate.Waiting(admission.Heavy) == i })
	}
	clients[1].Close() // its search is waiting
	testutil.Eventually(t, "the second search to leave the line",
		func() bool { return b.gate.Waiting(admission.Heavy) == 2 })
	clients[0].Close() // its search is running
	var ran []int
	for range 3 {
		ran = append(ran, <-b.searches)
		if len(ran) > 1 {
			b.found <- struct{}{}
		}
	}
	if want := []int{1, 3, 4}; !slices.Equal(ran, want) {
		t.Errorf("searches %v ran, want %v", ran, want)
	}
	testutil.Eventually(t, "all to be over", func() bool { return h.srv.limiter.calls.Load() == 0 && h.srv.options.Memory.Used() == 0 })
	if h.srv.limiter.writes.Load() != 0 {
		t.Errorf("%d writes are counted", h.srv.limiter.writes.Load())
	}
}

// TestForwardedSearchOfClientThatLeft checks that the leader ends a search when the node that has
// forwarded it stops waiting for the response.
func TestForwardedSearchOfClientThatLeft(t *testing.T) {
	b := newBusyModel()
	h := start(t, b, Options{Gate: b.gate, RequestTimeout: time.Hour})
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	defer close(b.found)
	go h.srv.ServeForwarded(ctx, []byte("POST /collections/c/points/query HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{}"))
	testutil.Eventually(t, "the search to run", func() bool { return len(b.searches) == 1 })
	leave()
	testutil.Eventually(t, "the search to end", func() bool { return h.srv.limiter.calls.Load() == 0 })
}

// learnSlow makes a gate expect that heavy reads take longer than a millisecond.
func learnSlow(t *testing.T, gate *admission.Gate) {
	_, leave, err := gate.Enter(t.Context(), admission.Heavy)
	if err != nil {
		t.Fatal(err)
	}
	for entered := time.Now(); time.Since(entered) < 10*time.Millisecond; {
	}
	leave()
}

// TestRefusedSearch checks the response to a client whose search would miss its deadline.
func TestRefusedSearch(t *testing.T) {
	b := newBusyModel()
	h := start(t, b, Options{Gate: b.gate})
	learnSlow(t, b.gate)
	for n := range 200 {
		h.search(n + 1)
		testutil.Eventually(t, "the search to be in line",
			func() bool { return len(b.searches) == 1 && b.gate.Waiting(admission.Heavy) == n })
	}

	var status int
	var response string
	var header http.Header
	testutil.Eventually(t, "the gate to trust its estimate", func() bool {
		status, response, header = h.send("POST", "/collections/c/points/query?timeout=1", strings.NewReader(`{"limit":1}`))
		return status != 408
	})
	want := "Too many requests: 199 other requests of this kind are waiting, so this one would miss its deadline"
	if status != 429 || header.Get("Retry-After") != "1" || result(t, response) != want {
		t.Errorf("%d, again after %q s: %s", status, header.Get("Retry-After"), response)
	}
}

// overloadedModel is a model whose searches and writes make many light reads.
type overloadedModel struct {
	*oracle.Model
	gate *admission.Gate
}

func (m overloadedModel) work(ctx context.Context) error {
	for begin := time.Now(); time.Since(begin) < 50*time.Millisecond; {
		_, leave, err := m.gate.Enter(ctx, admission.Light)
		if err != nil {
			return err
		}
		for entered := time.Now(); time.Since(entered) < 100*time.Microsecond; {
		}
		leave()
	}
	return nil
}

func (m overloadedModel) Search(ctx context.Context, _ string, _ api.Query) ([]api.Hit, error) {
	return nil, m.work(ctx)
}

func (m overloadedModel) Write(ctx context.Context, _ string, _ []api.Operation, _ api.WriteOptions) ([]api.UpdateResult, error) {
	return make([]api.UpdateResult, 1), m.work(ctx)
}

// TestFlood sends three requests at once over one connection, so that the later ones wait unread.
// In a flood, the server must refuse the search, but not the write.
func TestFlood(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells when a request has arrived")
	}
	m := overloadedModel{oracle.New(), admission.New(1, nil)}
	h := start(t, m, Options{Gate: m.gate})
	learnSlow(t, m.gate)
	for range 100 {
		go func() {
			if _, leave, err := m.gate.Enter(t.Context(), admission.Heavy); err == nil {
				<-t.Context().Done()
				leave()
			}
		}()
	}
	const format = "POST /collections/c/points/%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s"
	search, write := fmt.Sprintf(format, "query", 2, "{}"), fmt.Sprintf(format, "delete", 14, `{"points":[1]}`)
	c := h.idle()
	responses := bufio.NewReader(c)
	status := func() int {
		response, err := http.ReadResponse(responses, nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		return response.StatusCode
	}
	testutil.Eventually(t, "a search to be refused", func() bool {
		hurried, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, leave, err := m.gate.Enter(hurried, admission.Heavy); err == nil { // its refusal begins the overload
			leave()
		}

		if _, err := io.WriteString(c, write+write+search); err != nil {
			t.Fatal(err)
		}
		if first, second := status(), status(); first != 200 || second != 200 {
			t.Fatalf("writes got %d and %d", first, second)
		}
		return status() == 429
	})
}

// TestWritesLockNobodyOut blocks all writes, as if a cluster had no majority. Other requests must
// still be answered.
func TestWritesLockNobodyOut(t *testing.T) {
	b := newBusyModel()
	b.writes = make(chan struct{})
	h := start(t, b, Options{MaxConcurrentCalls: 4, Memory: quota.NewMemory(4 * firstBufferBytes)})
	defer close(b.found)
	const write = `{"points":[1]}`
	for range 3 {
		c := h.idle()
		if _, err := fmt.Fprintf(c, "POST /collections/c/points/delete?timeout=30 HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(write), write); err != nil {
			t.Fatal(err)
		}
		testutil.Receive(t, "a write to wait", b.writes)
	}
	h.refused(429, "POST", "/collections/c/points/delete", write,
		"Too many requests: more than 3 requests at the same time that write")
	h.refused(404, "POST", "/collections/c/points/count", `{}`, "Not found: Collection `c` doesn't exist!")
}

// TestLargeBodiesWait checks that large bodies are decoded one after the other, and that small
// bodies do not wait for them.
func TestLargeBodiesWait(t *testing.T) {
	gate := admission.New(1, nil)
	h := start(t, oracle.New(), Options{Gate: gate})
	h.ok("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Dot"}}`, "true")
	_, leave, err := gate.Enter(t.Context(), admission.Upload)
	if err != nil {
		t.Fatal(err)
	}
	status := make(chan int, 1)
	go func() {
		body := fmt.Sprintf(`{"points":[{"id":1,"vector":[1,2],"payload":{"text":"%s"}}]}`,
			strings.Repeat("x", largeBodyBytes))
		request, err := http.NewRequest("PUT", "http://"+h.addr+"/collections/c/points", strings.NewReader(body))
		if err != nil {
			t.Error(err)
			return
		}
		response, err := h.http.Do(request)
		if err != nil {
			t.Error(err)
			return
		}
		response.Body.Close()
		status <- response.StatusCode
	}()
	testutil.Eventually(t, "the upload to wait", func() bool { return gate.Waiting(admission.Upload) == 1 })
	h.ok("PUT", "/collections/c/points", `{"points":[{"id":2,"vector":[1,2]}]}`, "")
	h.ok("POST", "/collections/c/points/count", `{}`, `{"count":1}`)
	leave()
	if got := <-status; got != 200 {
		t.Errorf("status %d", got)
	}
}

// reservingModel reserves memory for hits, like the engine.
type reservingModel struct{ *oracle.Model }

func (m *reservingModel) Search(ctx context.Context, name string, q api.Query) ([]api.Hit, error) {
	hits, err := m.Model.Search(ctx, name, q)
	for i := range hits {
		if err := reqctx.ReserveResponse(ctx, hits[i].Bytes()); err != nil {
			return nil, err
		}
	}
	return hits, err
}

func (m *reservingModel) Scroll(ctx context.Context, name string, r api.ScrollRequest) (api.ScrollPage, error) {
	page, err := m.Model.Scroll(ctx, name, r)
	for i := range page.Points {
		if err := reqctx.ReserveResponse(ctx, page.Points[i].Bytes()); err != nil {
			return page, err
		}
	}
	return page, err
}

// TestLargeResponsesInPieces checks that queries and ordered pages that are too large for one
// response are produced in pieces, with the same result.
func TestLargeResponsesInPieces(t *testing.T) {
	m := largePoints(t, 100<<10)
	if _, err := m.CreateFieldIndex(t.Context(), "c", "n", api.FieldSchema{Type: api.FieldInteger}, true); err != nil {
		t.Fatal(err)
	}
	for i := range 100 {
		op := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(uint64(i))},
			Payload: fmt.Appendf(nil, `{"n":[%d,%d]}`, 100-i, i/7)}
		if _, err := m.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	took := regexp.MustCompile(`"time":[0-9.]+}\n$`)
	whole, split := start(t, m, Options{}), start(t, &reservingModel{m},
		Options{Memory: quota.NewMemory(responseFactor*wholeBytes + pageReserve)})
	for _, request := range [][2]string{
		{"query", `{"query":[1,2],"limit":100,"with_payload":true,"with_vector":true}`},
		{"query", `{"query":{"order_by":"n"},"limit":150,"with_payload":true}`},
		{"search", `{"vector":[1,2],"limit":90,"offset":5,"with_payload":true}`},
		{"scroll", `{"order_by":{"key":"n","direction":"desc"},"limit":150}`},
		{"query", `{"query":[1,2],"limit":3,"with_payload":true}`},
	} {
		answer := func(h *harness) (string, bool) {
			response, err := h.http.Post("http://"+h.addr+"/collections/c/points/"+request[0], "application/json",
				strings.NewReader(request[1]))
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			b, err := io.ReadAll(response.Body)
			if err != nil || response.StatusCode != 200 {
				t.Fatalf("%s: status %d, %v, %.300s", request, response.StatusCode, err, b)
			}
			return took.ReplaceAllString(string(b), ""), response.ContentLength < 0
		}
		want, _ := answer(whole)
		got, pieces := answer(split)
		if got != want {
			t.Errorf("%s: got %d bytes, want %d: %.300s", request, len(got), len(want), got)
		}
		if small := strings.Contains(request[1], `"limit":3,`); pieces == small {
			t.Errorf("%s: in pieces: %v", request, pieces)
		}
	}
	testutil.Eventually(t, "the memory to be given back", func() bool { return split.srv.options.Memory.Used() == 0 })
}
