package node

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestFlippedByteInRaftLog: two of three nodes acknowledge points. A byte flips in the Raft log of
// one, and then the other is lost. The damaged node must not help to elect the third node, which
// lacks the points. When the lost node is back, all nodes must have everything.
func TestFlippedByteInRaftLog(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		lost, damaged, behind := nodes[0], nodes[1], nodes[2]
		db := lost.get().Engine()
		if err := db.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
			t.Fatal(err)
		}
		behind.kill()
		const points = 100
		for i := range uint64(points) {
			upsert(t, db, i, [][]float32{{1, float32(i)}})
		}
		damaged.kill()
		flip(t, filepath.Join(damaged.dir, raftDir, logDir, "pebble"))
		lost.kill()
		damaged.mayEnd = true // it gives up if it finds no leader, and is started again
		damaged.start()
		behind.start()
		neverLeads(t, behind.get().Membership().Leading)
		lost.start()
		everywhere(t, nodes, points)

		// The damaged node counts for a majority again.
		lost.kill()
		upsert(t, damaged.get().Engine(), points, [][]float32{{1, points}})
		everywhere(t, nodes[1:], points+1)
	})
}

// neverLeads checks that the function leads stays false for as long as several elections take in
// virtual time.
func neverLeads(t *testing.T, leads func() bool) {
	t.Helper()
	end := time.Now().Add(15 * time.Second)
	testutil.Eventually(t, "the time for elections has passed", func() bool {
		if leads() {
			t.Fatal("a node that lacks acknowledged points leads")
		}
		return time.Now().After(end)
	})
}

// everywhere waits until each node has caught up and votes, and checks that it has the given number
// of points in the collection c.
func everywhere(t *testing.T, nodes []*clusterNode, points int) {
	t.Helper()
	for _, c := range nodes {
		testutil.Eventually(t, c.address()+" has everything and a vote", func() bool {
			n := c.get()
			return n != nil && n.Membership().CaughtUp() == nil && n.Membership().Synced(t.Context()) == nil
		})
		if count, err := c.get().Engine().Count(t.Context(), "c", api.CountRequest{}); count != points || err != nil {
			t.Errorf("%s has %d of %d points, %v", c.address(), count, points, err)
		}
	}
}

// TestOtherTermInLog: a node's state ends with an entry whose index the log has, too, but in
// another term. So the state contains a write that the log lacks. The node must drop this state
// when it starts. No other node runs then, so comparing log hashes cannot help.
func TestOtherTermInLog(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		n := nodes[1]
		db := n.get().Engine()
		if err := db.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
			t.Fatal(err)
		}
		upsert(t, db, 0, [][]float32{{1, 0}, {1, 1}})
		for _, c := range nodes {
			c.shut()
		}
		store, err := storage.Open(storage.Options{Dir: n.dir, Logger: quiet})
		if err != nil {
			t.Fatal(err)
		}
		index, logHash, err := store.LogHash()
		logHash.Term++
		b := store.NewBatch()
		b.SetLogHash(index, logHash)
		b.PutRow('z', []byte("stray"), []byte("a write of the other term"))
		if err := errors.Join(err, b.CommitUnsynced(), b.Close(), store.Sync(), store.Close()); err != nil {
			t.Fatal(err)
		}
		n.start()
		if content, err := dumpStore(n.get().replica.Store); err != nil || strings.Contains(content, "the other term") {
			t.Errorf("the node has kept the state that its log contradicts: %v", err)
		}
		nodes[0].start()
		nodes[2].start()
		everywhere(t, nodes, 2)
	})
}

// TestLostFolderOfShard: two of three nodes acknowledge points of a shard, and one of them loses
// the shard's folder. It must get the points again, and must not help to elect the third node.
func TestLostFolderOfShard(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		intact, damaged, behind := nodes[0], nodes[1], nodes[2]
		p := createDistributed(t, intact, 1, 3)[0]
		fill(t, intact, p, 1)
		everyCopy(t, nodes, p, 1)
		behind.shut()
		fill(t, intact, p, 10)
		damaged.shut()
		intact.shut()
		if err := os.RemoveAll(filepath.Join(damaged.dir, shardsDir)); err != nil {
			t.Fatal(err)
		}
		damaged.start()
		behind.start()
		neverLeads(t, leadsShard(p, damaged, behind))
		intact.start()
		everyCopy(t, nodes, p, 10)
	})
}

// TestLostFolderOfOnlyCopy: a shard whose only copy is lost must not come back empty.
func TestLostFolderOfOnlyCopy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newTestCluster(t, 1)[0]
		p := createDistributed(t, n, 1, 1)[0]
		fill(t, n, p, 1)
		n.shut()
		if err := os.RemoveAll(filepath.Join(n.dir, shardsDir)); err != nil {
			t.Fatal(err)
		}
		n.start()
		if err := n.get().cluster.Shards().Opened(); err == nil || !strings.Contains(err.Error(), "is missing") {
			t.Errorf("opening the shard: %v", err)
		}
		neverLeads(t, leadsShard(p, n))
	})
}

// TestCopyFromBeforeShard: a node starts with a copy of its directory from before a shard existed,
// so nothing tells it that it has acknowledged points of that shard. Another node of the shard has
// never opened its replica, and cannot tell it either. The two must not start the group anew.
func TestCopyFromBeforeShard(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 5)
		copies := map[*clusterNode]string{}
		for _, c := range nodes {
			copies[c] = c.copy()
		}
		var keepers []*clusterNode
		ids, err := nodes[0].get().cluster.Shards().Place("c", 1, 3) // where the shard will be
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range ids[0] {
			keepers = append(keepers, numbered(t, nodes, id))
		}
		intact, damaged, late := keepers[0], keepers[1], keepers[2]
		obstacle := filepath.Join(late.dir, shardsDir) // a file in place of the folder
		if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		p := createDistributed(t, intact, 1, 3)[0]
		fill(t, intact, p, 10)
		for _, c := range keepers {
			c.shut()
		}
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		damaged.dir = copies[damaged]
		late.start()
		damaged.start()
		neverLeads(t, leadsShard(p, damaged, late))
		intact.start()
		everyCopy(t, keepers, p, 10)
	})
}

// TestNewShardAfterCopies: nodes that have started with copies of their directories cannot tell a
// new shard from a forgotten shard. Its group must start nevertheless.
func TestNewShardAfterCopies(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 2)
		for _, c := range nodes {
			c.shut()
		}
		for _, c := range nodes {
			c.dir = c.copy()
			c.start()
		}
		p := createDistributed(t, nodes[0], 1, 2)[0]
		fill(t, nodes[0], p, 10)
		everyCopy(t, nodes, p, 10)
	})
}

// leadsShard returns a function that reports whether one of the nodes leads a shard's group.
func leadsShard(p api.ShardPlacement, nodes ...*clusterNode) func() bool {
	return func() bool {
		return slices.ContainsFunc(nodes, func(c *clusterNode) bool {
			r := c.get().cluster.Shards().Replica(p.Shard)
			return r != nil && r.Group.Leading()
		})
	}
}

// everyCopy waits until each node's own replica of a shard has caught up and votes, and checks that
// it has the given number of points.
func everyCopy(t *testing.T, nodes []*clusterNode, p api.ShardPlacement, points int) {
	t.Helper()
	for _, c := range nodes {
		var r *replica.Replica
		testutil.Eventually(t, "the copy at "+c.address()+" has everything and a vote", func() bool {
			r = c.get().cluster.Shards().Replica(p.Shard)
			return r != nil && r.Group.Votes() && r.Group.Synced(t.Context()) == nil
		})
		if count, err := r.DB.Count(t.Context(), "c", nil); count != points || err != nil {
			t.Errorf("the copy at %s has %d of %d points, %v", c.address(), count, points, err)
		}
	}
}

// TestDamagedLogOfLoneNode: if no other node has the entries of a damaged Raft log, the node must
// not start, and the error must name the damage.
func TestDamagedLogOfLoneNode(t *testing.T) {
	c := Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Cluster: &Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}}
	n, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	flip(t, filepath.Join(c.DataDir, raftDir, logDir, "pebble"))
	if n, err = Open(c); err == nil {
		t.Fatal("the node has started", n.Close())
	}
	if !errors.Is(err, logstore.ErrDamaged) {
		t.Errorf("the damage is missing in the error: %v", err)
	}
}

// TestWritesLeaveRoomOnDisk: when the disk is nearly full, writes are refused, but reads and
// deletes still work.
func TestWritesLeaveRoomOnDisk(t *testing.T) {
	disk := storagetest.NewCrashFS(nil)
	node := open(t, disk)
	defer node.Close()
	db := node.Engine()
	if err := db.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	upsert(t, db, 0, [][]float32{{1, 0}, {1, 1}})
	write := func(op api.Operation) error {
		_, err := db.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{})
		return err
	}
	payload := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(0)},
		Payload: []byte(`{"a":1}`)}
	disk.SetAvailable(10 << 20)
	testutil.Eventually(t, "writes are refused", func() bool { return api.KindOf(write(payload)) == api.KindNoSpace })
	if err := write(api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(1)}}); err != nil {
		t.Errorf("delete: %v", err)
	}
	if n, err := db.Count(t.Context(), "c", api.CountRequest{}); n != 1 || err != nil {
		t.Errorf("%d points are left, %v", n, err)
	}
	disk.SetAvailable(1 << 30)
	testutil.Eventually(t, "writes go on", func() bool { return write(payload) == nil })
}

// TestTasksLeaveRoomOnDisk: when the disk is nearly full, new tasks, states and collections are
// refused, but agents can empty their queues.
func TestTasksLeaveRoomOnDisk(t *testing.T) {
	disk := storagetest.NewCrashFS(nil)
	disk.SetAvailable(1 << 30)
	node := open(t, disk)
	defer node.Close()
	ctx, s := t.Context(), node.Scheduler()
	f := func(what string, refused bool, err error) {
		t.Helper()
		if refused != (api.KindOf(err) == api.KindNoSpace) || !refused && err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	submit := func() error {
		out, err := s.Tasks().Submit(ctx, "q", []api.NewTask{{}})
		if err != nil {
			return err
		}
		return out[0].Err
	}
	state := func(c api.StateChange) error {
		_, err := s.States().Write(ctx, []api.StateChange{c})
		return err
	}
	f("a task", false, submit())
	f("a state", false, state(api.StateChange{Key: "a", Value: []byte("1")}))
	f("an agent", false, s.Agents().Register(ctx, "ann", api.AgentConfig{Queues: []string{"q"}}))
	testutil.Eventually(t, "the disk is measured", func() bool {
		disk.SetAvailable(10 << 20)
		return node.replica.DB.AdmitDisk() != nil
	})

	f("another task", true, submit())
	f("another state", true, state(api.StateChange{Key: "b", Value: []byte("1")}))
	_, err := s.States().Put(ctx, "b", []byte("1"), api.StateWrite{})
	f("a single state", true, err)
	_, _, err = s.Tasks().ChangePage(ctx, api.TaskChange{Action: api.UpdateTasks, Select: api.TaskScroll{Queue: "q"}, MaxAttempts: 9})
	f("an update of tasks", true, err)
	f("a collection", true, node.Engine().CreateCollection(ctx, "c", api.DefaultCollectionConfig(2, api.Dot)))

	f("deleting a state", false, state(api.StateChange{Key: "a", Delete: true}))
	_, err = node.Flags().Put(ctx, "f", api.Flag{DefaultVariant: "on",
		Variants: map[string]json.RawMessage{"on": []byte("true")}}, "", nil)
	f("a flag", false, err)
	leased, err := s.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "ann"})
	f("a lease", false, err)
	if len(leased) != 1 {
		t.Fatalf("leased %v", leased)
	}
	complete := func(result string) error {
		out, err := s.Tasks().Call(ctx, []api.TaskCall{{Kind: api.CallComplete, ID: leased[0].ID,
			LeaseID: leased[0].LeaseID, Result: []byte(strconv.Quote(result))}})
		if err != nil {
			return err
		}
		return out[0].Err
	}
	f("a large result", true, complete(strings.Repeat("a", 100<<10)))
	f("a small result", false, complete("a"))

	disk.SetAvailable(1 << 30)
	f("a task, as soon as there is room", false, submit())
}

// TestCheckBesideStores: Check notices a damaged snapshot of a collection, and a missing replicated
// log.
func TestCheckBesideStores(t *testing.T) {
	c := Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Cluster: &Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}}
	n, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	created := n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot))
	s, err := n.Engine().CreateSnapshot(t.Context(), "c")
	if err := errors.Join(created, err, n.Close()); err != nil {
		t.Fatal(err)
	}
	f := func(damage error, want int) {
		t.Helper()
		report, err := Check(t.Context(), c.DataDir, c.Logger, nil)
		if err := errors.Join(damage, err); err != nil || len(report.Problems) != want {
			t.Errorf("got the problems %q and %v, want %d", report.Problems, err, want)
		}
	}
	f(nil, 0)
	f(os.Truncate(filepath.Join(c.DataDir, snapshotDir, "c", s.Name), s.Size-1), 1)
	f(os.RemoveAll(filepath.Join(c.DataDir, raftDir, logDir)), 2)
}

// TestSessionBeyondLog: after a start from an older copy of the directory, clients have sessions
// that the log may never reach.
func TestSessionBeyondLog(t *testing.T) {
	n, err := Open(Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Cluster: &Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.Membership().Applied(ctx, 1<<50); err != nil {
		t.Error(err)
	}
}

// flip flips a bit in the middle of the newest log file in a folder.
func flip(t *testing.T, folder string) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(folder, "*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatal(logs, err)
	}
	b, err := os.ReadFile(slices.Max(logs))
	if err == nil {
		b[len(b)/2] ^= 1
		err = os.WriteFile(slices.Max(logs), b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestSalvage: a server does not start with a damaged log. It starts with a copy of all readable
// data, and rebuilds the payload indexes.
func TestSalvage(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	dir, to := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	node, err := Open(Config{DataDir: dir, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	db := node.Engine()
	if err := db.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	if _, err := db.CreateFieldIndex(t.Context(), "c", "tenth", api.FieldSchema{Type: api.FieldInteger}, true); err != nil {
		t.Fatal(err)
	}
	const points = 100
	for i := range uint64(points) {
		upsert(t, db, i, [][]float32{{1, float32(i)}})
	}
	if err := node.Close(); err != nil {
		t.Fatal(err)
	}
	flip(t, filepath.Join(dir, "pebble"))
	if report, err := Check(t.Context(), dir, quiet, nil); err != nil || report.ProblemCount == 0 {
		t.Errorf("check found %+v, %v", report, err)
	}
	if n, err := Open(Config{DataDir: dir, Logger: quiet}); err == nil {
		t.Error("the damaged directory was opened", n.Close())
	}
	salvaged, err := Salvage(t.Context(), dir, to, quiet, nil)
	if err != nil || salvaged.Points != points-1 || salvaged.LostCount == 0 {
		t.Fatalf("salvaged %+v, %v", salvaged, err)
	}
	if node, err = Open(Config{DataDir: to, Logger: quiet}); err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	db = node.Engine()
	testutil.Eventually(t, "the payload index is built", func() bool {
		info, err := db.CollectionInfo("c")
		return err == nil && info.Fields["tenth"].Points == points-1
	})
}

// TestCheckMissesNoShard: Check notices that the folder of a shard is gone, unless the node was
// about to remove it.
func TestCheckMissesNoShard(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newTestCluster(t, 1)[0]
		for _, p := range createDistributed(t, n, 2, 1) {
			fill(t, n, p, 1)
		}
		n.shut()
		folders, _ := filepath.Glob(filepath.Join(n.dir, shardsDir, "*"))
		f := func(damage error, want int) {
			t.Helper()
			report, err := Check(t.Context(), n.dir, slog.New(slog.DiscardHandler), nil)
			if err := errors.Join(damage, err); err != nil || len(report.Problems) != want {
				t.Errorf("got the problems %q and %v, want %d", report.Problems, err, want)
			}
		}
		f(nil, 0)
		f(os.Rename(folders[0], folders[0]+".removed"), 0)
		f(os.RemoveAll(folders[1]), 1)
	})
}
