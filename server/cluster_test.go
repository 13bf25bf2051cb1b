package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/test/oracle"
)

// fakeCluster is a cluster in which the server under test is node 1.
type fakeCluster struct {
	peers   []api.Peer
	leads   bool
	index   uint64
	calls   []string // calls to the cluster, in order
	refusal error    // returned by changes of the members
	behind  bool     // the node has not caught up
	lacking bool     // the node waits for a copy
	cutOff  bool     // the node reaches no leader
	logID   uint32

	unconfirmed error // returned by checks with the leader
	detour      bool  // another node hears the leader

	mu     sync.Mutex // guards checks
	checks []string   // with the leader, in order

	differed time.Duration // how long ago replicas differed; 0: never
}

func (c *fakeCluster) Self() uint64 { return 1 }

func (c *fakeCluster) Peers(context.Context) ([]api.Peer, error) { return c.peers, nil }

func (c *fakeCluster) RemovePeer(_ context.Context, id uint64, acceptLoss bool) error {
	c.calls = append(c.calls, fmt.Sprint("remove ", id, " ", acceptLoss))
	return c.refusal
}

func (c *fakeCluster) AbortRemoval(_ context.Context, id uint64) error {
	c.calls = append(c.calls, fmt.Sprint("keep ", id))
	return c.refusal
}

func (c *fakeCluster) TransferLeadership(_ context.Context, id uint64) error {
	c.calls = append(c.calls, "lead "+strconv.FormatUint(id, 10))
	return c.refusal
}

func (c *fakeCluster) Health(context.Context) (*health.Cluster, error) { return c.LastHealth(), nil }

// LastHealth knows the groups 7 and 8 if there are three nodes. Node 1 leads the first, which moves
// to node 2. The second has no leader.
func (c *fakeCluster) LastHealth() *health.Cluster {
	s := health.Survey{Reports: map[uint64]health.Report{}, Placements: []health.Placement{
		{ShardPlacement: api.ShardPlacement{Shard: 7, Nodes: []uint64{2}}},
		{ShardPlacement: api.ShardPlacement{Shard: 8, Nodes: []uint64{2, 3}}, Index: 1}}}
	for _, p := range c.peers {
		s.Members = append(s.Members, health.Member{Node: p.ID, Voter: p.Voter, Address: p.Address})
	}
	for _, p := range c.peers {
		if p.Alive {
			s.Reports[p.ID] = health.Report{0: {Votes: p.Voter, Leading: p.Leader, Members: s.Members},
				7: {Votes: p.ID == 1, Leading: p.ID == 1, Members: []health.Member{{Node: 1, Voter: true}, {Node: 2}}}}
		}
	}
	if len(c.peers) < 3 {
		s.Placements = nil
	}
	return s.Health()
}

func (*fakeCluster) ConnectLeader() (net.Conn, error) {
	return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "the cluster has no leader at present")
}

func (c *fakeCluster) Steady() context.Context { return c.Connected() }

func (c *fakeCluster) Connected() context.Context {
	if !c.cutOff {
		return context.Background()
	}
	ended, end := context.WithCancel(context.Background())
	end()
	return ended
}

func (*fakeCluster) Try(context.Context, func(context.Context) error) (bool, error) {
	return false, nil
}

func (c *fakeCluster) Ready() error {
	if c.lacking {
		return errors.New("it lacks a copy")
	}
	return c.CaughtUp()
}

func (c *fakeCluster) MoveShard(_ context.Context, collection string, p api.ShardPlacement) error {
	c.calls = append(c.calls, fmt.Sprintf("%s %d at %d to %v", collection, p.Shard, p.Version, p.Nodes))
	return c.refusal
}

func (c *fakeCluster) RecoverShard(_ context.Context, p api.ShardPlacement, acceptLoss bool) error {
	c.calls = append(c.calls, fmt.Sprintf("recover %d, %t", p.Shard, acceptLoss))
	return c.refusal
}

func (c *fakeCluster) Reshard(_ context.Context, collection string, r api.Reshard) error {
	c.calls = append(c.calls, fmt.Sprintf("%s to %d shards with %d copies, key %v", collection, r.Shards, r.Copies, r.Key))
	return c.refusal
}

func (c *fakeCluster) AbortResharding(_ context.Context, collection string) error {
	c.calls = append(c.calls, collection+" keeps its shards")
	return c.refusal
}

func (c *fakeCluster) Leading() bool { return c.leads }

func (c *fakeCluster) CaughtUp() error {
	if c.behind {
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "behind")
	}
	return nil
}

func (c *fakeCluster) Differed() (time.Duration, bool) { return c.differed, c.differed > 0 }

// Forward returns the response of a leader.
func (c *fakeCluster) Forward(_ context.Context, request []byte) ([]byte, error) {
	line, _, _ := strings.Cut(string(request), " HTTP/1.1\r\n")
	c.calls = append(c.calls, "forward "+line)
	const body = `{"result":{"exists":false},"status":"ok","time":0}`
	return []byte("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n" + sessionHeader + ": 77\r\nContent-Length: " +
		strconv.Itoa(len(body)) + "\r\n\r\n" + body), nil
}

func (c *fakeCluster) Fresh(context.Context, time.Duration) error { return c.check("fresh") }
func (c *fakeCluster) Current(context.Context) error              { return c.check("sync") }
func (c *fakeCluster) Refresh(context.Context)                    { _ = c.check("try") }

func (c *fakeCluster) check(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checks = append(c.checks, name)
	return c.unconfirmed
}

// Relay answers like Forward if the node has a detour.
func (c *fakeCluster) Relay(ctx context.Context, request []byte) ([]byte, error) {
	if !c.detour {
		return nil, nil
	}
	return c.Forward(ctx, request)
}

func (c *fakeCluster) Applied(_ context.Context, index uint64) error {
	c.calls = append(c.calls, "applied "+strconv.FormatUint(index, 10))
	return nil
}

func (c *fakeCluster) Index() uint64 { return c.index }

func newFakeCluster() *fakeCluster {
	return &fakeCluster{index: 41, leads: true, peers: []api.Peer{
		{ID: 1, Address: "a:1", Version: "0.1.0", Voter: true, Leader: true, Alive: true, Applied: 40, Term: 3},
		{ID: 2, Address: "b:1", Version: "0.1.0", Voter: false, Alive: true, Applied: 38, Term: 3},
		{ID: 3, Address: "c:1", Voter: true, State: "dead", StateSince: 1000, MemoryBytes: 5},
	}}
}

// TestClusterOfSeveral checks what a server reports about its cluster, and how it changes the
// cluster.
func TestClusterOfSeveral(t *testing.T) {
	c := newFakeCluster()
	h := start(t, oracle.New(), Options{Cluster: c})
	h.ok("PUT", "/collections/c", `{"vectors": {"size": 2, "distance": "Dot"}}`, `true`)
	h.ok("GET", "/cluster/peers", "", `[{"id":1,"address":"a:1","version":"0.1.0","voter":true,"leader":true,"alive":true,"applied":40,"term":3},`+
		`{"id":2,"address":"b:1","version":"0.1.0","voter":false,"leader":false,"alive":true,"applied":38,"term":3},`+
		`{"id":3,"address":"c:1","version":"","voter":true,"leader":false,"alive":false,"applied":0,"term":0,"state":"dead","state_since":"1970-01-01T00:00:01.000Z","memory_bytes":5}]`)
	_, response, _ := h.send("GET", "/cluster", nil)
	for _, want := range []string{`"status":"enabled"`, `"peer_id":1`, `"2":{"uri":"http://b:1"}`, `"term":3,"commit":40`, `"leader":1,"role":"Leader"`} {
		if !strings.Contains(response, want) {
			t.Errorf("GET /cluster lacks %s: %s", want, response)
		}
	}
	_, response, _ = h.send("GET", "/collections/c/cluster", nil)
	if want := `"remote_shards":[{"shard_id":0,"peer_id":2,"state":"Recovery"},{"shard_id":0,"peer_id":3,"state":"Dead"}]`; !strings.Contains(response, want) {
		t.Errorf("GET /collections/c/cluster lacks %s: %s", want, response)
	}
	h.refused(400, "POST", "/collections/c/cluster", `{"drop_replica": {"shard_id": 0, "peer_id": 1}}`,
		"Bad request: every node of this cluster has every shard of the collection, there is nothing to move: spread it first, by reshard with a replication_factor")
	h.ok("POST", "/collections/c/cluster", `{"reshard": {"shard_number": 6, "replication_factor": 2}}`, `true`)
	c.calls = nil

	_, response, _ = h.send("GET", "/cluster/health", nil)
	if want := `{"id":1,"address":"a:1","state":"current","copies":1,"leaving":false,"may_stop":false`; !strings.Contains(response, want) {
		t.Errorf("GET /cluster/health lacks %s: %s", want, response)
	}
	_, response, _ = h.send("GET", "/overview", nil)
	if want := "has no majority, and accepts no writes: node 2 lacks its copy, node 3 does not answer."; !strings.Contains(response, want) {
		t.Errorf("GET /overview lacks %s: %s", want, response)
	}
	h.ok("DELETE", "/cluster/peer/3", "", `true`)
	h.ok("DELETE", "/cluster/peer/3?force=true", "", `true`)
	h.ok("DELETE", "/cluster/peer/3/removal", "", `true`)
	h.ok("POST", "/cluster/leader", `{"peer_id": 2}`, `true`)
	h.ok("POST", "/cluster/leader", `{}`, `true`)
	h.refused(400, "DELETE", "/cluster/peer/x", "", `Wrong input: peer_id: expected a number, got "x"`)
	h.refused(400, "POST", "/cluster/leader", `{"peer_id": "x"}`,
		`Format error in JSON body: peer_id: expected a non-negative integer, got a string`)
	h.refused(400, "POST", "/cluster/leader", `{"peer": 2}`, "Format error in JSON body: peer: unknown field")
	c.refusal = api.Errorf(api.KindConflict, "only 1 of the 2 remaining voters answer, which is no majority")
	h.refused(409, "DELETE", "/cluster/peer/2", "",
		"Wrong input: only 1 of the 2 remaining voters answer, which is no majority")
	if got, want := strings.Join(c.calls, ", "), "remove 3 false, remove 3 true, keep 3, lead 2, lead 0, remove 2 false"; got != want {
		t.Errorf("asked %q, want %q", got, want)
	}
}

// placedEngine has a single collection, which is placed. One of its shards does not answer.
type placedEngine struct{ *oracle.Model }

func (placedEngine) CollectionInfo(string) (api.CollectionInfo, error) {
	return api.CollectionInfo{}, api.Refuse(api.KindClosed, api.CodeShardUnavailable, "nobody answers")
}

func (e placedEngine) ReachableInfo(name string) (api.CollectionInfo, error) {
	placement, err := e.Placement(name)
	return api.CollectionInfo{ShardPoints: []int{10, 0}, Placement: placement}, err
}

func (placedEngine) Placement(string) ([]api.ShardPlacement, error) {
	return []api.ShardPlacement{{Shard: 7, Version: 1, Nodes: []uint64{1}}, {Shard: 8, Version: 4, Nodes: []uint64{2, 3}}}, nil
}

// TestDistributedCollection checks what a server reports about the placement of shards, and that it
// moves shards on request, although one of them does not answer.
func TestDistributedCollection(t *testing.T) {
	c := newFakeCluster()
	h := start(t, placedEngine{oracle.New()}, Options{Cluster: c})
	h.ok("GET", "/collections/c/cluster", "", `{"peer_id":1,"shard_count":2,"local_shards":[{"shard_id":0,"points_count":10,"state":"Active"}],`+
		`"remote_shards":[{"shard_id":0,"peer_id":2,"state":"Recovery"},{"shard_id":1,"peer_id":2,"state":"Recovery"},{"shard_id":1,"peer_id":3,"state":"Dead"}],`+
		`"shard_transfers":[{"shard_id":0,"from":1,"to":2,"sync":false}],"distributed":true}`)
	f := func(body, want string) {
		t.Helper()
		c.calls = nil
		h.ok("POST", "/collections/c/cluster", body, `true`)
		if got := strings.Join(c.calls, ", "); got != want {
			t.Errorf("%s: asked %q, want %q", body, got, want)
		}
	}
	f(`{"move_shard": {"shard_id": 1, "from_peer_id": 2, "to_peer_id": 1}}`, "c 8 at 4 to [1 3]")
	f(`{"replicate_shard": {"shard_id": 0, "from_peer_id": 1, "to_peer_id": 3}}`, "c 7 at 1 to [1 3]")
	f(`{"drop_replica": {"shard_id": 1, "peer_id": 2}}`, "c 8 at 4 to [3]")
	h.refused(404, "POST", "/collections/c/cluster", `{"drop_replica": {"shard_id": 1, "peer_id": 1}}`,
		"Not found: peer 1 has no copy of shard 1")
	h.refused(404, "POST", "/collections/c/cluster", `{"drop_replica": {"shard_id": 2, "peer_id": 1}}`,
		"Not found: shard_id: the collection has 2 shards and no shard 2")
	h.refused(400, "POST", "/collections/c/cluster", `{"move_shard": {"shard_id": 1, "from_peer_id": 2}}`,
		"Wrong input: move_shard: the number of a peer is missing")
	h.refused(400, "POST", "/collections/c/cluster", `{"start_resharding": {}}`,
		"Bad request: start_resharding: expected one of move_shard, replicate_shard, drop_replica, recover_shard, reshard, abort_resharding, create_sharding_key and drop_sharding_key: this server offers no other operation")
	f(`{"reshard": {"shard_number": 6}}`, "c to 6 shards with 0 copies, key <nil>")
	f(`{"reshard": {"shard_key": 7, "replication_factor": 2}}`, "c to 0 shards with 2 copies, key 7")
	f(`{"abort_resharding": {}}`, "c keeps its shards")
	h.refused(400, "POST", "/collections/c/cluster", `{"reshard": {}}`,
		"Format error in JSON body: missing field `reshard.shard_number`")

	start(t, placedEngine{oracle.New()}, Options{}).refused(400, "GET", "/collections/c/cluster", "",
		"Bad request: this server runs in standalone mode, there is no cluster")
}

// TestWithoutCluster checks the responses of a standalone server about its cluster.
func TestWithoutCluster(t *testing.T) {
	h := start(t, oracle.New(), Options{})
	h.ok("GET", "/cluster", "", `{"status":"disabled"}`)
	const want = "Bad request: this server runs in standalone mode, there is no cluster"
	h.refused(400, "GET", "/cluster/peers", "", want)
	h.refused(405, "DELETE", "/cluster/peer/3", "", want)
	h.refused(400, "POST", "/cluster/leader", `{}`, want)
}

// TestConsistency checks what a node waits for before a read, and when it forwards the read to the
// leader.
func TestConsistency(t *testing.T) {
	c := newFakeCluster()
	h := start(t, oracle.New(), Options{Cluster: c})
	f := func(leads bool, query, session, want string) {
		t.Helper()
		c.leads, c.calls, c.checks = leads, nil, nil
		var header []string
		if session != "" {
			header = []string{sessionHeader, session}
		}
		status, response, got := h.send("GET", "/collections/c/exists"+query, nil, header...)
		if calls := strings.Join(slices.Concat(c.calls, c.checks), ", "); status != 200 || calls != want {
			t.Errorf("leading %t, %q, session %q: %d, asked %q, want %q: %s", leads, query, session,
				status, calls, want, response)
		}
		applied := "41"
		if strings.HasPrefix(want, "forward") {
			applied = "77" // index of the leader
		}
		if got.Get(sessionHeader) != applied {
			t.Errorf("%q: the answer has session %q, want %s", query, got.Get(sessionHeader), applied)
		}
	}
	f(false, "", "", "sync")
	f(true, "", "", "sync")
	f(false, "?consistency=1", "", "sync")
	f(false, "", "50", "sync")
	f(false, "?consistency=stale", "50", "")
	f(false, "?consistency=session", "", "")
	f(false, "?consistency=session", "50", "applied 50")
	f(false, "?consistency=bounded", "", "fresh")
	f(false, "?consistency=linearizable", "", "sync")
	f(false, "?consistency=majority", "", "sync")
	f(false, "?consistency=quorum", "", "sync")
	f(false, "?consistency=all", "", "sync")
	f(true, "?consistency=linearizable", "", "sync")
	f(true, "?consistency=leader", "", "")
	f(false, "?consistency=leader", "", "forward GET /collections/c/exists?consistency=leader")

	c.leads = false
	if status, response, _ := h.send("GET", "/collections/c/exists", nil, sessionHeader, "x"); status != 400 ||
		!strings.Contains(response, sessionHeader) {
		t.Errorf("%d %s", status, response)
	}
	// A forwarded request is not forwarded again, to prevent loops.
	if status, response, _ := h.send("GET", "/collections/c/exists?consistency=leader", nil, forwardedHeader, "1"); status != 503 || !strings.Contains(response, string(api.CodeNotLeader)) {
		t.Errorf("%d %s", status, response)
	}
}

// TestProbes checks which probe fails if a node lacks a copy, or is cut off.
func TestProbes(t *testing.T) {
	f := func(c *fakeCluster, ready, serving int) {
		t.Helper()
		h := start(t, oracle.New(), Options{Cluster: c})
		for path, want := range map[string]int{"/livez": 200, "/readyz": ready, "/servingz": serving} {
			if status, response, _ := h.send("GET", path, nil); status != want {
				t.Errorf("%s: %d %s, want %d", path, status, response, want)
			}
		}
	}
	f(&fakeCluster{}, 200, 200)
	f(&fakeCluster{lacking: true}, 503, 503)
	f(&fakeCluster{cutOff: true}, 200, 503)
}

// TestWithoutLeader checks which routes a node answers if no leader confirms its data.
func TestWithoutLeader(t *testing.T) {
	c := newFakeCluster()
	h := start(t, oracle.New(), Options{Cluster: c})
	h.ok("PUT", "/collections/c", `{"vectors": {"size": 2, "distance": "Dot"}}`, `true`)
	c.unconfirmed = api.Refuse(api.KindClosed, api.CodeNotLeader, "no leader")
	f := func(method, path string, wantStatus int, want string) {
		t.Helper()
		c.calls, c.checks = nil, nil
		status, response, _ := h.send(method, path, strings.NewReader("{}"))
		if got := strings.Join(slices.Concat(c.checks, c.calls), ", "); status != wantStatus || got != want {
			t.Errorf("%s %s: %d after %q, want %d after %q: %s", method, path, status, got, wantStatus, want, response)
		}
	}
	f("POST", "/collections/c/points/count", 503, "sync")
	f("POST", "/collections/c/points/count?consistency=stale", 200, "")
	f("POST", "/collections/c/points/delete?consistency=stale", 503, "sync")
	f("GET", "/aliases", 503, "sync")
	f("GET", "/flags", 503, "sync")
	for _, path := range []string{"/livez", "/metrics", "/telemetry", "/cluster", "/cluster/peers", "/searches/slow", "/v1/models"} {
		f("GET", path, 200, "")
	}
	for _, path := range []string{"/overview", "/collections/c/cluster", "/collections/c/snapshots"} {
		f("GET", path, 200, "try")
	}
	c.detour = true
	f("GET", "/collections/c/exists", 200, "sync, forward GET /collections/c/exists")
	f("PUT", "/collections/c/snapshots/recover", 503, "sync")
}

// TestNotCaughtUp checks that a node that has just joined refuses all requests except those about
// itself.
func TestNotCaughtUp(t *testing.T) {
	c := newFakeCluster()
	c.behind = true
	h := start(t, oracle.New(), Options{Cluster: c})
	f := func(method, path, body string, want int) {
		t.Helper()
		status, response, _ := h.send(method, path, strings.NewReader(body))
		if status != want || want == 503 && path != "/readyz" &&
			!strings.Contains(response, string(api.CodeNotLeader)) {
			t.Errorf("%s %s: %d, want %d: %s", method, path, status, want, response)
		}
	}
	f("GET", "/collections", "", 503)
	f("GET", "/collections/c", "", 503)
	f("PUT", "/collections/c/points", `{"points": []}`, 503)
	f("GET", "/readyz", "", 503)
	f("GET", "/livez", "", 200)
	f("GET", "/cluster/peers", "", 200)
	f("GET", "/metrics", "", 200)
	c.behind = false
	f("GET", "/collections", "", 200)
	f("GET", "/readyz", "", 200)
}

// TestReadinessTellsOfDifferences checks what a probe gets after replicas had different data.
func TestReadinessTellsOfDifferences(t *testing.T) {
	f := func(differed time.Duration, behind bool, wantStatus int, want string) {
		t.Helper()
		c := newFakeCluster()
		c.differed, c.behind = differed, behind
		status, response, _ := start(t, oracle.New(), Options{Cluster: c}).send("GET", "/readyz", nil)
		if status != wantStatus || response != want {
			t.Errorf("%d %q, want %d %q", status, response, wantStatus, want)
		}
	}
	f(0, false, 200, "all shards are ready")
	f(time.Minute, false, 200, "all shards are ready; this node's data differed from another node's 1m0s ago")
	f(time.Second, true, 503, "not ready: behind; this node's data differed from another node's 1s ago")
}
