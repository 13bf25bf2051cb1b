package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

const (
	memoryLimitMiB = 512
	memoryPoints   = 10_000
	memoryDim      = 256
	memoryBatch    = 1_000
	memoryTasks    = 30
	memoryTexts    = 200 // number of agents' memories
	memoryState    = 30 << 20
	memoryFor      = 20 * time.Second // minimum duration
)

// TestLongMemoryLimit sends the largest requests of all kinds at the same time and reads some
// answers slowly. The server's memory may exceed its --memory-limit by at most a seventh.
func TestLongMemoryLimit(t *testing.T) {
	testutil.Long(t)
	if _, err := os.Stat("/proc/self/status"); err != nil {
		t.Skip("only Linux tells the memory of another process:", err)
	}
	binary, err := buildServer()
	if err != nil {
		t.Fatal(err)
	}
	overGRPC, overTCP := testutil.Address(t), testutil.Address(t)
	server := startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", t.TempDir(), "--http",
		testutil.Address(t), "--grpc", overGRPC, "--tcp", overTCP, "--memory-limit", fmt.Sprint(memoryLimitMiB, "MiB"))
	server.waitReady(t)
	a := newAPI(server.url)
	defer a.client.CloseIdleConnections()
	if err := a.call(t.Context(), "PUT", "/collections/c", object{"vectors": object{"size": memoryDim, "distance": "Cosine"}}, nil); err != nil {
		t.Fatal(err)
	}
	const c = "/collections/c"
	batches := make([][]byte, memoryPoints/memoryBatch)
	for i := range batches {
		batches[i] = memoryUpload(i*memoryBatch, memoryBatch, 500)
		if status, err := exchange(t.Context(), a, "PUT", c+"/points?wait=true", batches[i], 0); err != nil || status != 200 {
			t.Fatalf("upload %d: status %d, %v", i, status, err)
		}
	}
	var task struct {
		ID string `json:"task_id"`
	}
	for range memoryTasks {
		if err := a.call(t.Context(), "POST", "/queues/q/tasks", object{"payload": strings.Repeat("x", 900_000)}, &task); err != nil {
			t.Fatal(err)
		}
	}
	if status, err := exchange(t.Context(), a, "PUT", "/states/big", make([]byte, memoryState), 0); err != nil || status != 200 {
		t.Fatalf("write a state: status %d, %v", status, err)
	}
	var snapshot struct{ Name string }
	memories := make([]object, memoryTexts)
	for i := range memories {
		memories[i] = object{"text": strings.Repeat(strconv.Itoa(i), 10_000), "vector": []int{1, i}, "scope": object{"user_id": "a"}}
	}
	if err := errors.Join(
		a.call(t.Context(), "PUT", c+"/index?wait=true", object{"field_name": "text", "field_schema": "keyword"}, nil),
		a.call(t.Context(), "POST", c+"/snapshots", nil, &snapshot),
		a.call(t.Context(), "PUT", "/collections/m", object{"vectors": object{"size": 2, "distance": "Cosine"}}, nil),
		a.call(t.Context(), "PUT", "/collections/m/memories", object{"memories": memories}, nil)); err != nil {
		t.Fatal(err)
	}
	loaded := peakMiB(t, server)
	// Large payloads but few vectors, so that indexing takes little time.
	few := memoryUpload(memoryPoints, 100, 50_000)

	everyID := make([]string, memoryPoints)
	for i := range everyID {
		everyID[i] = strconv.Itoa(i)
	}
	vector := vectorText()
	tool := func(name, arguments string) []byte {
		return fmt.Appendf(nil, `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":%q,"arguments":%s}}`, name, arguments)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var mu sync.Mutex
	outcomes := map[string]int{}
	answered := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return !slices.ContainsFunc([]string{"page", "upload"},
			func(name string) bool { return outcomes[name+": 200"] == 0 })
	}
	var working sync.WaitGroup
	begin := time.Now()
	// All kinds together leave so little memory and processor time that a page takes minutes. So some
	// of them end after memoryFor, and the test goes on until a page has been answered.
	allKinds, stop := context.WithTimeout(ctx, memoryFor)
	defer stop()
	for _, kind := range []struct {
		clients            int
		name, method, path string
		body               []byte
		pause              time.Duration // after each 64 KiB of the answer
	}{
		{2, "page", "POST", c + "/points/scroll", fmt.Appendf(nil, `{"limit":10000,"with_vector":true}`), 0},
		{2, "page read slowly", "POST", c + "/points/scroll",
			fmt.Appendf(nil, `{"limit":10000,"with_vector":true}`), 50 * time.Millisecond},
		{12, "query", "POST", c + "/points/query",
			fmt.Appendf(nil, `{"query":%s,"limit":10000,"with_vector":true,"with_payload":true}`, vector), 0},
		{2, "query read slowly", "POST", c + "/points/query",
			fmt.Appendf(nil, `{"query":%s,"limit":1000,"with_vector":true}`, vector), 50 * time.Millisecond},
		{2, "exact query", "POST", c + "/points/query",
			fmt.Appendf(nil, `{"query":%s,"limit":10000,"params":{"exact":true}}`, vector), 0},
		{2, "batch", "POST", c + "/points/query/batch",
			fmt.Appendf(nil, `{"searches":[%s]}`, strings.Repeat(`{"query":`+vector+`,"limit":500,"with_vector":true},`, 9)+`{"limit":1}`), 0},
		{2, "groups", "POST", c + "/points/query/groups",
			fmt.Appendf(nil, `{"query":%s,"limit":100,"group_size":20,"group_by":"n","with_vector":true}`, vector), 0},
		{2, "points by ids", "POST", c + "/points",
			fmt.Appendf(nil, `{"ids":[%s],"with_vector":true}`, strings.Join(everyID, ",")), 0},
		{12, "filter by ids", "POST", c + "/points/scroll",
			fmt.Appendf(nil, `{"filter":{"must":[{"has_id":[%s1]}]},"limit":1}`, strings.Repeat("1,", 500_000)), 0},
		{2, "matrix", "POST", c + "/points/search/matrix/pairs", fmt.Appendf(nil, `{"sample":1000,"limit":100}`), 0},
		{2, "upload", "PUT", c + "/points?wait=true", few, time.Second},
		{2, "large matrix", "POST", c + "/points/search/matrix/pairs", fmt.Appendf(nil, `{"sample":1000,"limit":1000}`), 0},
		{4, "map", "POST", c + "/map", []byte(`{"color_by":"text"}`), 0},
		{4, "facet", "POST", c + "/facet", []byte(`{"key":"text","limit":10000}`), 0},
		{2, "new snapshot", "POST", "/snapshots", nil, time.Second},
		{2, "snapshot read slowly", "GET", c + "/snapshots/" + snapshot.Name, nil, 50 * time.Millisecond},
		{2, "backup read slowly", "GET", "/backup", nil, 50 * time.Millisecond},
		{4, "memories", "POST", "/collections/m/memories/list", []byte(`{"all_users":true,"limit":1000}`), 0},
		{4, "search of memories", "POST", "/collections/m/memories/search",
			[]byte(`{"vector":[1,0],"all_users":true,"limit":1000}`), 0},
		{2, "events", "GET", "/events", nil, time.Second},
		{8, "tasks", "POST", "/tasks/scroll", fmt.Appendf(nil, `{"limit":1000}`), 0},
		{2, "task read slowly", "GET", "/tasks/" + task.ID, nil, 50 * time.Millisecond},
		{8, "state", "GET", "/states/big", nil, 0},
		{4, "states", "POST", "/states/read", fmt.Appendf(nil, `{"keys":["big"]}`), 0},
		{8, "tasks over MCP", "POST", "/mcp", tool("list_tasks", `{"limit":100}`), 0},
		{4, "state over MCP", "POST", "/mcp", tool("get_state", `{"key":"big"}`), 0},
	} {
		ctx := ctx
		if !strings.HasPrefix(kind.path, c+"/points") || kind.name == "large matrix" || kind.name == "filter by ids" {
			ctx = allKinds
		}
		for range kind.clients {
			working.Go(func() {
				for ctx.Err() == nil {
					status, err := exchange(ctx, a, kind.method, kind.path, kind.body, kind.pause)
					outcome := strconv.Itoa(status)
					if err != nil {
						outcome = "cut off"
					}
					mu.Lock()
					outcomes[kind.name+": "+outcome]++
					mu.Unlock()
					if status == http.StatusTooManyRequests {
						time.Sleep(100 * time.Millisecond) // otherwise almost all requests would be refused
					}
				}
			})
		}
	}
	for range 2 {
		working.Go(func() { neverRead(allKinds, overGRPC, unreadScroll()) })
		working.Go(func() { neverRead(allKinds, overTCP, unreadSearch()) })
	}
	testutil.Eventually(t, "pages and uploads to be answered",
		func() bool { return !server.Running() || answered() && time.Since(begin) > memoryFor })
	cancel()
	working.Wait()
	if !server.Running() {
		t.Fatalf("the server ended: %v\n%s", server.Err, server.output)
	}
	peak := peakMiB(t, server)
	t.Logf("%d MiB after loading, %d MiB at the peak; %v", loaded, peak, outcomes)
	if limit := memoryLimitMiB * 115 / 100; peak > limit {
		t.Errorf("the server took %d MiB, more than %d", peak, limit)
	}
}

// neverRead sends a request over one new connection after another. It reads no answer, and closes
// the connections when ctx ends.
func neverRead(ctx context.Context, address string, request []byte) {
	for ctx.Err() == nil {
		if c, err := net.Dial("tcp", address); err == nil {
			_, _ = c.Write(request) // the server may refuse the connection
			defer c.Close()
		}
		time.Sleep(300 * time.Millisecond)
	}
}

// unreadScroll returns the bytes with which a gRPC client asks for a page of several megabytes.
func unreadScroll() []byte {
	frame := func(dst []byte, kind, flags, stream byte, body string) []byte { // of HTTP/2
		return append(append(dst, 0, 0, byte(len(body)), kind, flags, 0, 0, 0, stream), body...)
	}
	const data, headers, settings, endStream, endHeaders = 0, 1, 4, 1, 4
	var fields []byte
	for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", "/qdrant.Points/Scroll"},
		{":authority", "localhost"}, {"content-type", "application/grpc"}} {
		fields = fmt.Appendf(fields, "\x00%c%s%c%s", len(f[0]), f[0], len(f[1]), f[1])
	}
	const message = "\x0a\x01c" + "\x20\x88\x27" + "\x3a\x02\x08\x01" // collection c, limit 5000, with vectors
	request := frame([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), settings, 0, 0, "")
	request = frame(request, headers, endHeaders, 1, string(fields))
	return frame(request, data, endStream, 1, fmt.Sprintf("\x00\x00\x00\x00%c%s", len(message), message))
}

// unreadSearch returns the bytes with which a TCP client asks for several megabytes of hits.
func unreadSearch() []byte {
	request := append([]byte(wire.Magic), 0, wire.Version, 0, 0)
	request, _ = wire.AppendFrame(request, wire.FrameHello, 0, 1, &wire.Hello{}) // small frames cannot fail
	request, _ = wire.AppendFrame(request, wire.FrameSearch, 0, 2, &wire.Search{Collection: "c",
		Vector: wire.Vectors{{Vector: api.Vector{Values: slices.Repeat([]float32{1}, memoryDim)}}},
		Limit:  10_000, WithPayload: true})
	return request
}

// memoryUpload returns a request body with n points and their texts.
func memoryUpload(first, n, textBytes int) []byte {
	var b bytes.Buffer
	b.WriteString(`{"points":[`)
	for id := first; id < first+n; id++ {
		if id > first {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, `{"id":%d,"vector":%s,"payload":{"n":%d,"text":"%s"}}`, id, vectorText(), id%1000,
			strconv.Itoa(id)+strings.Repeat("x", textBytes))
	}
	b.WriteString(`]}`)
	return b.Bytes()
}

func vectorText() string {
	b := []byte{'['}
	for i := range memoryDim {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendFloat(b, rand.NormFloat64(), 'g', 8, 32)
	}
	return string(append(b, ']'))
}

// exchange sends a request and reads the answer, with a pause after each part.
func exchange(ctx context.Context, a *httpAPI, method, path string, body []byte, pause time.Duration) (status int, err error) {
	request, err := http.NewRequestWithContext(ctx, method, a.url+path, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json, text/event-stream") // MCP requires both
	answer, err := a.client.Do(request)
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	for err == nil {
		_, err = io.CopyN(io.Discard, answer.Body, 64<<10)
		time.Sleep(pause)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return answer.StatusCode, err
}

var peakLine = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// peakMiB returns the largest amount of memory that the process has used.
func peakMiB(t *testing.T, p *process) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	found := peakLine.FindSubmatch(status)
	if found == nil {
		t.Fatalf("no peak in %s", status)
	}
	kib, err := strconv.Atoi(string(found[1]))
	if err != nil {
		t.Fatal(err)
	}
	return kib >> 10
}
