package main

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	traces "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// traceReceiver is a collector that keeps what it gets.
type traceReceiver struct {
	t     *testing.T
	mu    sync.Mutex // guards spans
	spans []*traces.Span
}

func (c *traceReceiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		c.t.Error(err)
	}
	var request collector.ExportTraceServiceRequest
	if err := proto.Unmarshal(body, &request); err != nil || r.URL.Path != "/v1/traces" {
		c.t.Errorf("%s got what is no trace: %v", r.URL.Path, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range request.GetResourceSpans() {
		for _, scope := range resource.GetScopeSpans() {
			c.spans = append(c.spans, scope.GetSpans()...)
		}
	}
}

// The last two digits of the header traceparent say whether the client traces the request.
const (
	clientSpan       = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-"
	traced, untraced = clientSpan + "01", clientSpan + "00"
)

// tracedServers are servers that send their traces to one collector.
type tracedServers struct {
	*traceReceiver
	collector string
	servers   []*process
}

func newTracedServers(t *testing.T) *tracedServers {
	receiver := &traceReceiver{t: t}
	collector := httptest.NewServer(receiver)
	t.Cleanup(collector.Close)
	return &tracedServers{traceReceiver: receiver, collector: collector.URL}
}

func (s *tracedServers) add(flags ...string) *process {
	p := start(s.t, append([]string{"serve", "--data-dir", s.t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--trace-url", s.collector}, flags...)...)
	s.servers = append(s.servers, p)
	s.servers[0].until("a leader", func() bool {
		status, _ := get(s.t, http.DefaultClient, s.servers[0].url()+"/readyz")
		return status == http.StatusOK
	})
	return p
}

// send sends a request to the first server.
func (s *tracedServers) send(method, path, body, parent string) {
	s.t.Helper()
	request, err := http.NewRequest(method, s.servers[0].url()+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	request.Header.Set("traceparent", parent)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		s.t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		s.t.Fatalf("%s: status %d", path, response.StatusCode)
	}
}

// steps stops the servers, which then send their last spans. It returns a line for each span, with
// the names of its ancestors, in the order in which the spans began.
func (s *tracedServers) steps() (lines []string) {
	for _, p := range s.servers {
		if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
			s.t.Fatal(err)
		}
	}
	for _, p := range s.servers {
		p.wait()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.SortStableFunc(s.spans, func(a, b *traces.Span) int {
		return cmp.Compare(a.GetStartTimeUnixNano(), b.GetStartTimeUnixNano())
	})
	paths := map[string]string{clientSpan: "client"}
	for _, span := range s.spans {
		parent := paths[fmt.Sprintf("00-%x-%x-", span.GetTraceId(), span.GetParentSpanId())]
		if parent == "" || span.GetEndTimeUnixNano() < span.GetStartTimeUnixNano() {
			s.t.Errorf("%v began before its parent, or ended before it began", span)
		}
		path := parent + " > " + span.GetName()
		paths[fmt.Sprintf("00-%x-%x-", span.GetTraceId(), span.GetSpanId())] = path
		lines = append(lines, path)
	}
	return lines
}

const (
	writeSpan  = "client > PUT /collections/{name}/points"
	searchSpan = "client > POST /collections/{name}/points/query"
)

// TestTraces follows a write from its client to the disk, and a search to the shard.
func TestTraces(t *testing.T) {
	t.Parallel()
	// f starts a server with the given flags, and expects the steps of a write.
	f := func(flags []string, steps ...string) {
		t.Helper()
		s := newTracedServers(t)
		s.add(flags...)
		s.send(http.MethodPut, "/collections/c", `{"vectors": {"size": 1, "distance": "Dot"}}`, untraced)
		s.send(http.MethodPut, "/collections/c/points?wait=true", `{"points": [{"id": 1, "vector": [1]}]}`, traced)
		s.send(http.MethodPost, "/collections/c/points/query", `{"query": [1]}`, traced)
		want := []string{writeSpan}
		for _, step := range steps {
			want = append(want, writeSpan+" > "+step)
		}
		want = append(want, searchSpan, searchSpan+" > search the shard")
		if got := s.steps(); !slices.Equal(got, want) {
			t.Errorf("got the spans %q, want %q", got, want)
		}
	}
	f(nil, "wait for the log", "apply to the shard", "sync to disk")
	f([]string{"--cluster-listen", "127.0.0.1:0", "--cluster-insecure"},
		"replicate to the disks of a majority", "apply to the shard")
}

// TestTracesAcrossNodes follows requests to a shard that only another node has.
func TestTracesAcrossNodes(t *testing.T) {
	t.Parallel()
	s := newTracedServers(t)
	cluster := []string{"--cluster-listen", "127.0.0.1:0", "--cluster-insecure"}
	first := s.add(cluster...)
	status := func() []string {
		_, stdout, _ := invoke(t, nil, "cluster", "status", "--url", first.url())
		return strings.Split(strings.TrimSpace(stdout), "\n")[1:]
	}
	s.add(append(cluster, "--cluster-join", strings.Fields(status()[0])[1])...)
	first.until("two voters", func() bool {
		rows := status()
		return len(rows) == 2 && !slices.ContainsFunc(rows, func(row string) bool {
			return !slices.Equal(strings.Fields(row)[3:5], []string{"yes", "yes"}) // it votes and is up
		})
	})
	s.send(http.MethodPut, "/collections/c",
		`{"vectors": {"size": 1, "distance": "Dot"}, "shard_number": 2, "replication_factor": 1}`, untraced)
	s.send(http.MethodPut, "/collections/c/points?wait=true",
		`{"batch": {"ids": [1, 2, 3, 4, 5, 6], "vectors": [[1], [2], [3], [4], [5], [6]]}}`, traced)
	s.send(http.MethodPost, "/collections/c/points/query", `{"query": [1]}`, traced)
	got := s.steps()
	const remote = " > call another node > answer another node"
	for _, want := range []string{
		writeSpan + " > apply to the shard",
		writeSpan + remote + " > replicate to the disks of a majority",
		writeSpan + remote + " > apply to the shard",
		searchSpan + " > search the shard",
		searchSpan + remote + " > search the shard",
	} {
		if !slices.Contains(got, want) {
			t.Errorf("no span %q among\n%s", want, strings.Join(got, "\n"))
		}
	}
}
