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

	"github.com/vectord/vectord"
	waiting "github.com/vectord/vectord/internal/eventually"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestFlippedByteInRaftLog: a node with a damaged Raft log has lost acknowledged entries. It must
// get its data from the other nodes and may vote again only when it has them. Nothing may be lost.
func TestFlippedByteInRaftLog(t *testing.T) {
	virtual(t, func(t *testing.T) {
		first := newClusterNode(t)
		nodes := []*clusterNode{first, newClusterNode(t, first.address()), newClusterNode(t, first.address())}
		for _, n := range nodes {
			waiting.True(t, "three voters", func() bool {
				peers, err := n.get().Membership().Peers(t.Context())
				return err == nil && len(peers) == 3 &&
					!slices.ContainsFunc(peers, func(p vectord.Peer) bool { return !p.Voter })
			})
		}
		const points = 100
		db := first.get().Engine()
		if err := db.CreateCollection(t.Context(), "c", vectord.DefaultCollectionConfig(2, vectord.Dot)); err != nil {
			t.Fatal(err)
		}
		for i := range uint64(points) {
			upsert(t, db, i, [][]float32{{1, float32(i)}})
		}
		damaged := nodes[1]
		damaged.shut()
		flip(t, filepath.Join(damaged.dir, raftDir, logDir, "pebble"))
		damaged.start()
		waiting.True(t, "the damaged node has everything and a vote", func() bool {
			m := damaged.get().Membership()
			return m.CaughtUp() == nil && m.Synced(t.Context()) == nil
		})
		count, err := damaged.get().Engine().Count(t.Context(), "c", nil)
		if count != points || err != nil {
			t.Errorf("%d of %d points, %v", count, points, err)
		}
	})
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
	if err := db.CreateCollection(t.Context(), "c", vectord.DefaultCollectionConfig(2, vectord.Dot)); err != nil {
		t.Fatal(err)
	}
	upsert(t, db, 0, [][]float32{{1, 0}, {1, 1}})
	write := func(op vectord.Operation) error {
		_, err := db.Write(t.Context(), "c", []vectord.Operation{op}, vectord.WriteOptions{})
		return err
	}
	payload := vectord.Operation{Kind: vectord.OpSetPayload, IDs: []vectord.PointID{vectord.NumberID(0)},
		Payload: []byte(`{"a":1}`)}
	disk.SetAvailable(10 << 20)
	waiting.True(t, "writes are refused", func() bool { return vectord.KindOf(write(payload)) == vectord.KindNoSpace })
	if err := write(vectord.Operation{Kind: vectord.OpDelete, IDs: []vectord.PointID{vectord.NumberID(1)}}); err != nil {
		t.Errorf("delete: %v", err)
	}
	if n, err := db.Count(t.Context(), "c", nil); n != 1 || err != nil {
		t.Errorf("%d points are left, %v", n, err)
	}
	disk.SetAvailable(1 << 30)
	waiting.True(t, "writes go on", func() bool { return write(payload) == nil })
}

// TestTasksLeaveRoomOnDisk: when the disk is nearly full, new tasks, states and collections are
// refused, but agents can empty their queues.
func TestTasksLeaveRoomOnDisk(t *testing.T) {
	disk := storagetest.NewCrashFS(nil)
	disk.SetAvailable(1 << 30)
	node := open(t, disk)
	defer node.Close()
	ctx, s := t.Context(), node.Tasks()
	f := func(what string, refused bool, err error) {
		t.Helper()
		if refused != (vectord.KindOf(err) == vectord.KindNoSpace) || !refused && err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	submit := func() error {
		out, err := s.Submit(ctx, "q", []vectord.NewTask{{}})
		if err != nil {
			return err
		}
		return out[0].Err
	}
	state := func(c vectord.StateChange) error {
		_, err := s.WriteStates(ctx, []vectord.StateChange{c})
		return err
	}
	f("a task", false, submit())
	f("a state", false, state(vectord.StateChange{Key: "a", Value: []byte("1")}))
	f("an agent", false, s.RegisterAgent(ctx, "ann", vectord.AgentConfig{Queues: []string{"q"}}))
	waiting.True(t, "the disk is measured", func() bool {
		disk.SetAvailable(10 << 20)
		return node.Engine().AdmitDisk() != nil
	})

	f("another task", true, submit())
	f("another state", true, state(vectord.StateChange{Key: "b", Value: []byte("1")}))
	_, err := s.PutState(ctx, "b", []byte("1"), vectord.StateWrite{})
	f("a single state", true, err)
	f("a collection", true, node.Engine().CreateCollection(ctx, "c", vectord.DefaultCollectionConfig(2, vectord.Dot)))

	f("deleting a state", false, state(vectord.StateChange{Key: "a", Delete: true}))
	_, err = node.Flags().Put(ctx, "f", vectord.Flag{DefaultVariant: "on",
		Variants: map[string]json.RawMessage{"on": []byte("true")}}, "", nil)
	f("a flag", false, err)
	leased, err := s.Lease(ctx, vectord.LeaseRequest{AgentID: "ann"})
	if f("a lease", false, err); len(leased) != 1 {
		t.Fatalf("leased %v", leased)
	}
	complete := func(result string) error {
		out, err := s.Call(ctx, []vectord.TaskCall{{Kind: vectord.CallComplete, ID: leased[0].ID,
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
	created := n.Engine().CreateCollection(t.Context(), "c", vectord.DefaultCollectionConfig(2, vectord.Dot))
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
	if err := db.CreateCollection(t.Context(), "c", vectord.DefaultCollectionConfig(2, vectord.Dot)); err != nil {
		t.Fatal(err)
	}
	if _, err := db.CreateFieldIndex(t.Context(), "c", "tenth", vectord.FieldSchema{Type: vectord.FieldInteger}, true); err != nil {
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
	waiting.True(t, "the payload index is built", func() bool {
		info, err := db.CollectionInfo("c")
		return err == nil && info.Fields["tenth"].Points == points-1
	})
}

// TestCheckMissesNoShard: Check notices that the folder of a shard is gone, unless the node was
// about to remove it.
func TestCheckMissesNoShard(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newTestCluster(t, 1)[0]
		for _, p := range createPlaced(t, n, 2, 1) {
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
