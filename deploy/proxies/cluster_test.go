package proxies

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/transport"
)

const (
	apiKey = "the key of this test"
	// turns is how often a test repeats a request, so that each node gets it.
	turns = 3
	// largeBytes is above the default limits of nginx and of gRPC.
	largeBytes = 6 << 20
)

// cluster is three nodes behind a proxy.
type cluster struct {
	front  addresses
	client *client.Client // sends each request once, so that no retry hides a failure
	dirs   []string
	stops  []func()
}

// TestIntegrationCluster uses all protocols of a cluster through each proxy.
func TestIntegrationCluster(t *testing.T) {
	testutil.Long(t)
	eachProgram(t, func(t *testing.T, p program) {
		c := startCluster(t, p)
		testutil.Must(t, c.client.Collections().Create(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)))

		// The poll waits while the other parts run.
		var poll sync.WaitGroup
		poll.Go(func() { t.Run("long poll", c.testLongPoll) })
		t.Run("stream", c.testStream)
		t.Run("MCP", c.testMCP)
		t.Run("names and headers", c.testHeaders)
		t.Run("large bodies", c.testLargeBodies)
		t.Run("gRPC", c.testGRPC)
		t.Run("TCP", c.testTCP)
		t.Run("snapshots", c.testSnapshots)
		poll.Wait()

		t.Run("stopped node", c.testStoppedNode)
	})
}

func startCluster(t *testing.T, p program) *cluster {
	c := &cluster{}
	var nodes []addresses
	var members []string
	for range 3 {
		a, dir := newAddresses(t), t.TempDir()
		membership := &node.Cluster{Listen: testutil.Address(t), Join: members,
			Security: transport.Security{Insecure: true}, LeaderWait: testutil.Timeout}
		config := daemon.Config{HTTP: a.http, GRPC: a.grpc, TCP: a.tcp, ServerOptions: daemon.ServerOptions{APIKey: apiKey},
			Node: node.Config{DataDir: dir, Cluster: membership, Logger: slog.New(slog.DiscardHandler)}}

		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- daemon.Run(ctx, config, func() {}) }()
		stop := sync.OnceFunc(func() {
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
		t.Cleanup(stop)

		nodes, members = append(nodes, a), append(members, membership.Listen)
		c.dirs, c.stops = append(c.dirs, dir), append(c.stops, stop)
	}

	for _, a := range nodes {
		testutil.Eventually(t, "a node to serve and to know three voters", func() bool {
			status, _, _ := trySend(t, a, "GET", "/servingz", "")
			_, peers, _ := trySend(t, a, "GET", "/cluster/peers", "")
			return status == http.StatusOK && strings.Count(peers, `"voter":true`) == len(nodes)
		})
	}

	var err error
	c.front = p.start(t, nodes)
	c.client, err = client.New("http://"+c.front.http, client.Options{APIKey: apiKey, Attempts: 1})
	testutil.Must(t, err)
	return c
}

// open sends a request with the key. header has pairs of names and values.
func open(t *testing.T, to addresses, method, path, body string, header ...string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+to.http+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}

	request.Header.Set("Api-Key", apiKey)
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	return (&http.Client{Timeout: testutil.Timeout}).Do(request)
}

// trySend is like open, but reads the response.
func trySend(t *testing.T, to addresses, method, path, body string, header ...string) (status int, answer string, err error) {
	response, err := open(t, to, method, path, body, header...)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

// send is like trySend, but fails the test if there is no response.
func send(t *testing.T, to addresses, method, path, body string, header ...string) (status int, answer string) {
	t.Helper()
	status, answer, err := trySend(t, to, method, path, body, header...)
	if err != nil {
		t.Errorf("%s %s: %v", method, path, err)
	}
	return status, answer
}

// expect sends a request to each node, and expects the status 200 and a text in each response.
func (c *cluster) expect(t *testing.T, want, method, path, body string, header ...string) {
	t.Helper()
	for range turns {
		status, answer := send(t, c.front, method, path, body, header...)
		if status != http.StatusOK || !strings.Contains(answer, want) {
			t.Fatalf("%s %s: got %d %.300q, want 200 with %q", method, path, status, answer, want)
		}
	}
}

func (c *cluster) testLongPoll(t *testing.T) {
	testutil.Must(t, c.client.Agents().Register(t.Context(), "ann", api.AgentConfig{Queues: []string{"empty"}}))
	testutil.Must(t, c.client.Queues().Put(t.Context(), "empty", api.QueueConfig{}))

	begin := time.Now()
	_, err := c.client.Tasks().Lease(t.Context(), api.LeaseRequest{Queue: "empty", AgentID: "ann", WaitMS: api.MaxLeaseWaitMillis})
	testutil.Must(t, err)
	if took, want := time.Since(begin), api.MaxLeaseWaitMillis*time.Millisecond; took < want {
		t.Errorf("the poll ended after %v, want %v", took, want)
	}
}

// testStream expects an event that arrives sooner than HAProxy's usual delay of 200 ms would allow.
// A busy machine may delay many others.
func (c *cluster) testStream(t *testing.T) {
	const prompt, tries = 100 * time.Millisecond, 100
	testutil.Must(t, c.client.Queues().Put(t.Context(), "events", api.QueueConfig{}))
	response, err := open(t, c.front, "GET", "/events?queue=events", "")
	testutil.Must(t, err)
	defer response.Body.Close()

	lines := bufio.NewReader(response.Body)
	for range tries {
		submitted, err := c.client.Tasks().Submit(t.Context(), "events", []api.NewTask{{}})
		testutil.Must(t, err)

		begin := time.Now()
		for line := ""; !strings.Contains(line, submitted[0].TaskID.String()); {
			line, err = lines.ReadString('\n')
			testutil.Must(t, err)
		}
		if time.Since(begin) < prompt {
			return
		}
	}
	t.Errorf("none of %d events arrived within %v", tries, prompt)
}

func (c *cluster) testMCP(t *testing.T) {
	c.expect(t, `"name":"c"`, "POST", "/mcp",
		`{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "list_collections"}}`,
		"Content-Type", "application/json", "Accept", "application/json, text/event-stream")
}

func (c *cluster) testHeaders(t *testing.T) {
	c.expect(t, "", "PUT", "/states/a%2Fb", "value")
	c.expect(t, "value", "GET", "/states/a%2Fb", "")
	c.expect(t, "", "GET", "/collections", "", "Origin", "http://"+c.front.http) // as the web console does
	c.expect(t, "", "GET", "/collections", "", "Cookie", strings.Repeat("x", 15<<10))
}

func (c *cluster) testLargeBodies(t *testing.T) {
	value := bytes.Repeat([]byte("x"), largeBytes)
	_, err := c.client.States().Put(t.Context(), "large", value, api.StateWrite{IfVersion: new(uint64(0))})
	testutil.Must(t, err)
	c.expect(t, string(value), "GET", "/states/large", "")

	padded := `{"points": [{"id": 1, "vector": [1, 2]}]` + strings.Repeat(" ", largeBytes) + "}"
	c.expect(t, "", "PUT", "/collections/c/points", padded)
}

func (c *cluster) dialGRPC(t *testing.T) *qdrant.Client {
	host, port, err := net.SplitHostPort(c.front.grpc)
	testutil.Must(t, err)
	number, err := strconv.Atoi(port)
	testutil.Must(t, err)

	q, err := qdrant.NewClient(&qdrant.Config{Host: host, Port: number, APIKey: apiKey, SkipCompatibilityCheck: true})
	testutil.Must(t, err)
	t.Cleanup(func() { testutil.Must(t, q.Close()) })
	return q
}

func (c *cluster) testGRPC(t *testing.T) {
	const payloadBytes = 64 << 10
	upsert := &qdrant.UpsertPoints{CollectionName: "c"}
	for i := range uint64(largeBytes / payloadBytes) {
		upsert.Points = append(upsert.Points, &qdrant.PointStruct{Id: qdrant.NewIDNum(i), Vectors: qdrant.NewVectors(1, 2),
			Payload: qdrant.NewValueMap(map[string]any{"text": strings.Repeat("x", payloadBytes)})})
	}
	q := c.dialGRPC(t)
	testutil.Must(t, testutil.ErrOf(q.Upsert(t.Context(), upsert)))
	made, err := q.CreateSnapshot(t.Context(), "c")
	testutil.Must(t, err)

	for range turns {
		list, err := q.ListSnapshots(t.Context(), "c")
		if err != nil || len(list) != 1 {
			t.Fatalf("got %d snapshots, want 1: %v", len(list), err)
		}
	}
	testutil.Must(t, q.DeleteSnapshot(t.Context(), "c", made.GetName()))

	// An error comes in the trailers.
	if _, err := q.GetCollectionInfo(t.Context(), "absent"); !strings.Contains(fmt.Sprint(err), "NotFound") {
		t.Errorf("got %v, want NotFound", err)
	}
}

func (c *cluster) testTCP(t *testing.T) {
	for range turns { // the connections stay open, so each goes to another node
		conn, err := client.DialTCP(t.Context(), c.front.tcp, client.TCPOptions{APIKey: apiKey})
		testutil.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })

		point := api.Point{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{3, 4})}
		testutil.Must(t, testutil.ErrOf(conn.Upsert(t.Context(), "c", []api.Point{point})))

		submitted, err := conn.Submit(t.Context(), "over-tcp", api.NewTask{})
		testutil.Must(t, err)
		testutil.Must(t, submitted[0].Err)
	}
}

func (c *cluster) testSnapshots(t *testing.T) {
	ctx, snapshots := t.Context(), c.client.Snapshots()
	made, err := snapshots.Create(ctx, "c")
	testutil.Must(t, err)
	c.expect(t, made.Name, "GET", "/collections/c/snapshots", "")

	var file bytes.Buffer
	for range turns {
		file.Reset()
		testutil.Must(t, snapshots.Download(ctx, "c", made.Name, &file))
		if int64(file.Len()) != made.Size {
			t.Fatalf("downloaded %d bytes, want %d", file.Len(), made.Size)
		}
	}
	checked := api.RecoverOptions{Checksum: made.Checksum}
	testutil.Must(t, snapshots.Upload(ctx, "uploaded", &file, checked))

	var paths []string
	for _, dir := range c.dirs {
		found, err := filepath.Glob(filepath.Join(dir, "snapshots", "c", made.Name))
		testutil.Must(t, err)
		paths = append(paths, found...)
	}
	if len(paths) != 1 {
		t.Fatalf("got the files %q, want one", paths)
	}
	for range turns {
		testutil.Must(t, snapshots.Recover(ctx, "recovered", api.SnapshotSource{Location: "file://" + paths[0], RecoverOptions: checked}))
	}

	testutil.Must(t, snapshots.Delete(ctx, "c", made.Name))
	c.expect(t, `"result":[]`, "GET", "/collections/c/snapshots", "")
}

// testStoppedNode expects that no request fails because it was meant for a stopped node.
func (c *cluster) testStoppedNode(t *testing.T) {
	c.stops[2]()

	c.expect(t, "", "POST", "/collections/c/points/count", "{}")
	q := c.dialGRPC(t)
	for range turns {
		testutil.Must(t, testutil.ErrOf(q.ListCollections(t.Context())))
	}
	c.testTCP(t)
}
