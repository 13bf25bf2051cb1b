package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/enginetest"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage"
)

// A clusterNode is a node under test. It can be stopped and started again.
type clusterNode struct {
	t       testing.TB
	net     *memoryNetwork // nil: uses TCP
	dir     string
	cluster Cluster
	hooks   []string // Config.WebhookURLs
	mayEnd  bool     // allows the node to fail at start or end with an error
	machine machineClock
	output  output
	tail    sync.WaitGroup // counts killed processes that have not ended yet
	// commandBytes replaces api.MaxCommandBytes unless it is 0.
	commandBytes int
	// configure changes the configuration of each process unless it is nil.
	configure func(*Config)

	mu  sync.Mutex // guards the next field
	now *process   // nil while the node is down
}

// A process is one run of a node. Like a supervisor, it opens the node again if the node asks for
// that or has failed.
type process struct {
	c       *clusterNode
	dir     string
	cluster Cluster
	station *station // nil: uses TCP
	again   chan error
	stop    chan struct{}
	ended   chan struct{}

	mu      lock  // guards the fields below; also held while the node is opened or closed
	node    *Node // nil while it is not running
	metrics *prometheus.Registry
}

// A lock is a mutex that lets virtual time pass while a goroutine waits for it.
type lock chan struct{}

func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }

// output writes to the test's log until the test ends. A gossip probe may outlive its node for a
// moment and still log something.
type output struct {
	mu  sync.Mutex
	all strings.Builder
	to  io.Writer // nil: discards the output
}

// String returns everything that was written before the test has ended.
func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.all.String()
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.to == nil {
		return len(b), nil
	}
	o.all.Write(b)
	return o.to.Write(b)
}

func (o *output) set(to io.Writer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.to = to
}

const testSecret = "0123456789abcdef0123456789abcdef"

func newClusterNode(t testing.TB, join ...string) *clusterNode {
	t.Helper()
	return describeNode(t, join...).run()
}

// describeNode returns a node that is not running yet.
func describeNode(t testing.TB, join ...string) *clusterNode {
	dir := filepath.Join(tempDir(t), "data") // the method copy puts its folders beside this one
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return &clusterNode{t: t, dir: dir, cluster: Cluster{Listen: "127.0.0.1:0", Join: join,
		Security: transport.Security{Secret: testSecret}}}
}

// run starts the node and stops it at the end of the test.
func (c *clusterNode) run() *clusterNode {
	c.t.Helper()
	if c.net = networkOf(c.t); c.net != nil {
		c.cluster.Security = transport.Security{Insecure: true}
	}
	if c.cluster.LeaderWait == 0 {
		c.cluster.LeaderWait = leaderWait
	}
	c.output.set(c.t.Output())
	c.t.Cleanup(func() { c.output.set(nil) })
	c.start()
	c.t.Cleanup(c.shut)
	return c
}

// leaderWait is how long requests in tests wait for a leader. On a busy machine, an election may
// take longer than the server's default.
const leaderWait = time.Minute

// restartBackoff is how long a failed node waits before it starts again.
const restartBackoff = time.Second

// start starts a process for the node.
func (c *clusterNode) start() {
	c.t.Helper()
	p := &process{c: c, dir: c.dir, cluster: c.cluster, again: make(chan error, 1), stop: make(chan struct{}),
		ended: make(chan struct{}), mu: make(lock, 1)}
	if c.net != nil {
		p.station = c.net.station()
		p.cluster.Dial, p.cluster.NewListener = p.station.dial, p.station.listen
	} else if p.cluster.Listen == "127.0.0.1:0" {
		p.cluster.Listen = testutil.Address(c.t) // nobody may take the port while the node is down
	}
	if err := p.open(); err != nil && !c.mayEnd {
		c.t.Fatal(err)
	}
	c.cluster.Listen = p.cluster.Listen
	c.set(p)
	go p.supervise()
}

// open opens the node.
func (p *process) open() (err error) {
	c := p.c
	level := slog.LevelWarn
	if os.Getenv("VECTORD_TRACE") != "" {
		level = slog.LevelDebug
	}
	logger := slog.New(slog.NewTextHandler(&c.output, &slog.HandlerOptions{Level: level})).With("at", p.cluster.Listen)
	p.metrics = prometheus.NewRegistry()
	config := Config{DataDir: p.dir, Cluster: &p.cluster, Metrics: p.metrics, Logger: logger, WebhookURLs: c.hooks, machineClock: c.machine.now, Fatal: func(err error) {
		if !c.mayEnd {
			c.t.Errorf("fatal: %v", err)
			return
		}
		logger.Error("the node ends", "err", err.Error())
		if p.station != nil {
			p.station.cut() // a real process gets no more messages
		}
		select {
		case p.again <- err:
		default:
		}
		// Let Open of a node or replica close what it has opened. Otherwise its folder stays locked.
		if stack := debug.Stack(); !bytes.Contains(stack, []byte("node.Open(")) &&
			!bytes.Contains(stack, []byte("replica.Open(")) {
			runtime.Goexit() // ends this goroutine, like the end of the process would
		}
	}}
	config.commandBytes = c.commandBytes
	if c.configure != nil {
		c.configure(&config)
	}
	p.node, err = Open(config)
	if err != nil {
		logger.Error("the node does not start", "err", err)
		return err
	}
	if p.cluster.Advertise == "" {
		p.cluster.Listen = p.node.cluster.Address() // keeps the port for the next start
	}
	return nil
}

// close closes the node.
func (p *process) close() {
	if p.node == nil {
		return
	}
	if err := p.node.Close(); err != nil && !p.c.mayEnd {
		p.c.t.Error(err)
	}
	p.node = nil
}

// supervise reopens the node whenever necessary, until the channel stop is closed.
func (p *process) supervise() {
	defer close(p.ended)
	for {
		var reopen <-chan struct{}
		var pause <-chan time.Time
		if p.node != nil { // from now on only this goroutine changes p.node
			reopen = p.node.Reopen()
		} else {
			pause = time.After(restartBackoff)
		}
		stopped, failed := false, false
		select {
		case <-p.stop:
			stopped = true
		case <-reopen:
		case <-pause:
		case <-p.again:
			failed = true
		}
		p.mu.Lock()
		p.close()
		if failed && p.station != nil {
			p.station.mend()
		}
		var err error
		if !stopped {
			err = p.open()
		}
		p.mu.Unlock()
		if err != nil && !p.c.mayEnd {
			p.c.t.Error(err)
		}
		if stopped {
			return
		}
	}
}

// set replaces the process and returns the previous one.
func (c *clusterNode) set(p *process) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.now
	c.now = p
	return before
}

// shut stops the node in an orderly way.
func (c *clusterNode) shut() {
	if p := c.set(nil); p != nil {
		close(p.stop)
		<-p.ended
	}
	c.tail.Wait()
}

// get returns the node, or nil while it is down. If the node is being reopened, the method waits.
func (c *clusterNode) get() *Node {
	c.mu.Lock()
	p := c.now
	c.mu.Unlock()
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.node
}

func (c *clusterNode) address() string { return c.cluster.Listen }

// newTestCluster returns n nodes, all of them voters.
func newTestCluster(t testing.TB, n int) []*clusterNode {
	t.Helper()
	nodes := []*clusterNode{newClusterNode(t)}
	for len(nodes) < n {
		nodes = append(nodes, newClusterNode(t, nodes[0].address()))
	}
	for _, c := range nodes { // any of them may place shards and must know all nodes
		votes(t, c, n)
	}
	return nodes
}

func votes(t testing.TB, at *clusterNode, n int) {
	t.Helper()
	testutil.Eventually(t, fmt.Sprint(n, " voters"), func() bool {
		voters := 0
		peers, err := at.get().Membership().Peers(t.Context())
		for _, p := range peers {
			if p.Voter && p.Alive {
				voters++
			}
		}
		return err == nil && voters == n
	})
}

func leaderOf(t testing.TB, nodes []*clusterNode) (leader *clusterNode) {
	t.Helper()
	testutil.Eventually(t, "a leader", func() bool {
		for _, c := range nodes {
			if n := c.get(); n != nil && n.cluster.Group().Status().Leading {
				leader = c
			}
		}
		return leader != nil
	})
	return leader
}

func TestClusterKeepsTheSame(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
		defer cancel()
		vectors := clustered(rand.New(rand.NewPCG(1, 2)), 300)
		if err := nodes[1].get().Engine().CreateCollection(ctx, "c", api.DefaultCollectionConfig(len(vectors[0]), api.Euclid)); err != nil {
			t.Fatal(err)
		}
		upsert(t, nodes[1].get().Engine(), 1, vectors)
		for i, c := range nodes {
			if err := c.get().Membership().Synced(ctx); err != nil {
				t.Fatal(err)
			}
			info, err := c.get().Engine().CollectionInfo("c")
			if err != nil || info.Points != len(vectors) {
				t.Errorf("node %d: %+v: %v", i, info, err)
			}
		}

		// A node that was away catches up from the log or from a snapshot. A new node gets a
		// snapshot.
		away := nodes[2]
		if leaderOf(t, nodes) == away {
			away = nodes[1]
		}
		away.shut()
		writer := leaderOf(t, nodes)
		upsert(t, writer.get().Engine(), 1000, vectors)
		if err := writer.get().cluster.Group().Snapshot(); err != nil {
			t.Fatal(err)
		}
		upsert(t, writer.get().Engine(), 2000, vectors)
		away.start()
		nodes = append(nodes, newClusterNode(t, writer.address()))
		votes(t, writer, 4)
		hasAll(t, nodes, 3*len(vectors))
		q := vectors[7]
		want := exactIDs(t, writer.get().Engine(), q, true)
		for i, c := range nodes {
			if got := exactIDs(t, c.get().Engine(), q, true); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("node %d finds %v, the writer %v", i, got, want)
			}
		}
	})
}

// TestDifferentDataAreReplaced forges what a node remembers of the entries that it has applied. The
// other nodes must notice this, and the node must get their data.
func TestDifferentDataAreReplaced(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		vectors := clustered(rand.New(rand.NewPCG(1, 2)), 10)
		if err := nodes[0].get().Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(len(vectors[0]), api.Euclid)); err != nil {
			t.Fatal(err)
		}
		hasAll(t, nodes, 0)
		forged := nodes[1]
		if leaderOf(t, nodes) == forged {
			forged = nodes[2]
		}
		forged.shut()
		store, err := storage.Open(storage.Options{Dir: forged.dir})
		if err != nil {
			t.Fatal(err)
		}
		index, right, err := store.LogHash()
		if err != nil {
			t.Fatal(err)
		}
		wrong := right
		wrong.Hash++
		b := store.NewBatch()
		b.SetLogHash(index, wrong)
		if err := errors.Join(b.CommitUnsynced(), store.Close()); err != nil {
			t.Fatal(err)
		}
		forged.start()
		testutil.Eventually(t, "the node has got the data of the others", func() bool {
			n := forged.get()
			if n == nil {
				return false
			}
			_, now, err := n.replica.Store.LogHash()
			return err == nil && now == right
		})
		upsert(t, forged.get().Engine(), 1, vectors)
		hasAll(t, nodes, len(vectors))
	})
}

// TestStartAfterLateWrite: the last entry before a snapshot is a write to a collection that does
// not exist any more. The snapshot must not count as damaged at the next start.
func TestStartAfterLateWrite(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newClusterNode(t)
		if err := c.get().Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
			t.Fatal(err)
		}
		command := enginetest.Write(t, 1000, api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(1)}})
		log := c.get().cluster.Group()
		if _, err := log.Propose(t.Context(), 1000, command); err != nil {
			t.Fatal(err)
		}
		if err := log.Snapshot(); err != nil {
			t.Fatal(err)
		}
		c.shut()
		c.start()
		hasAll(t, []*clusterNode{c}, 0)
	})
}

// hasAll waits until every node has the given number of points.
func hasAll(t testing.TB, nodes []*clusterNode, points int) {
	t.Helper()
	for i, c := range nodes {
		testutil.Eventually(t, fmt.Sprintf("node %d has all points", i), func() bool {
			n := c.get()
			if n == nil || n.Membership().Synced(t.Context()) != nil {
				return false
			}
			info, err := n.Engine().CollectionInfo("c")
			return err == nil && info.Points == points
		})
	}
}

// TestRecoverWithoutMajority loses two of three nodes for good. The third must recover, even after
// its data were moved to another disk.
func TestRecoverWithoutMajority(t *testing.T) {
	t.Parallel()
	nodes := newTestCluster(t, 3)
	vectors := clustered(rand.New(rand.NewPCG(1, 2)), 300)
	if err := nodes[0].get().Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(len(vectors[0]), api.Euclid)); err != nil {
		t.Fatal(err)
	}
	upsert(t, nodes[0].get().Engine(), 1, vectors)
	left := nodes[2]
	hasAll(t, nodes, len(vectors))
	for _, c := range nodes {
		c.shut()
	}
	moved := filepath.Join(t.TempDir(), "data") // moving the data to another disk makes them a copy
	if err := copyDir(moved, left.dir); err != nil {
		t.Fatal(err)
	}
	left.dir = moved
	if err := Recover(Config{DataDir: left.dir, Cluster: &left.cluster}); err != nil {
		t.Fatal(err)
	}
	left.start()
	votes(t, left, 1)
	upsert(t, left.get().Engine(), 1000, vectors)
	nodes = []*clusterNode{left, newClusterNode(t, left.address()), newClusterNode(t, left.address())}
	votes(t, left, 3)
	hasAll(t, nodes, 2*len(vectors))
}

// TestRecoverWithoutData recovers with a mistyped data directory. This must not start a new
// cluster.
func TestRecoverWithoutData(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mistyped")
	err := Recover(Config{DataDir: dir, Logger: slog.New(slog.DiscardHandler),
		Cluster: &Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}})
	if err == nil || !strings.Contains(err.Error(), dir) {
		t.Errorf("recovered: %v", err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory was created: %v", err)
	}
}

// TestGrowFromOneServer turns the data of a standalone server into those of a cluster.
func TestGrowFromOneServer(t *testing.T) {
	virtual(t, func(t *testing.T) {
		vectors := clustered(rand.New(rand.NewPCG(1, 2)), 300)
		dir := t.TempDir()
		alone, err := Open(Config{DataDir: dir})
		if err != nil {
			t.Fatal(err)
		}
		if err := alone.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(len(vectors[0]), api.Euclid)); err != nil {
			t.Fatal(err)
		}
		upsert(t, alone.Engine(), 1, vectors)
		if _, err := alone.Scheduler().Tasks().Submit(t.Context(), "q", []api.NewTask{{Payload: []byte(`1`)}}); err != nil {
			t.Fatal(err)
		}
		if err := alone.Close(); err != nil {
			t.Fatal(err)
		}
		first := (&clusterNode{t: t, dir: dir, cluster: Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}}).run()
		nodes := []*clusterNode{first, newClusterNode(t, first.address()), newClusterNode(t, first.address())}
		votes(t, first, 3)
		upsert(t, nodes[1].get().Engine(), 1000, vectors)
		hasAll(t, nodes, 2*len(vectors))
		for i, c := range nodes {
			if q, err := c.get().Scheduler().Queues().Get(background, "q"); err != nil || q.Counts[api.TaskQueued] != 1 {
				t.Errorf("node %d: %+v: %v", i, q, err)
			}
		}
		first.shut()
		if _, err := Open(Config{DataDir: dir}); api.KindOf(err) != api.KindConflict {
			t.Errorf("a cluster's data opened by a server of its own: %v", err)
		}
	})
}

// TestJoinRefusesData checks that a node with its own data cannot join a cluster, which would
// replace these data.
func TestJoinRefusesData(t *testing.T) {
	t.Parallel()
	first := newClusterNode(t)
	dir := t.TempDir()
	alone, err := Open(Config{DataDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	if err := alone.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(3, api.Dot)); err != nil {
		t.Fatal(err)
	}
	if err := alone.Close(); err != nil {
		t.Fatal(err)
	}
	_, err = Open(Config{DataDir: dir, Cluster: &Cluster{Listen: "127.0.0.1:0", Join: []string{first.address()},
		Security: transport.Security{Secret: testSecret}}})
	if api.KindOf(err) != api.KindConflict {
		t.Errorf("data of its own was let into a cluster: %v", err)
	}
}

// TestStartedNodeWaits: after a start, a node may lack the latest writes. It must not answer before
// it has heard from another node or has waited long enough.
func TestStartedNodeWaits(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 2)
		for _, n := range nodes {
			n.shut()
		}
		nodes[0].start()
		caughtUp := func(n *clusterNode) func() bool { return func() bool { return n.get().Membership().CaughtUp() == nil } }
		if caughtUp(nodes[0])() {
			t.Error("a node that has heard of no other takes itself to be as far as they are")
		}
		testutil.Eventually(t, "it answers without the other one", caughtUp(nodes[0]))
		nodes[1].start()
		testutil.Eventually(t, "the other one answers", caughtUp(nodes[1]))
	})
}
