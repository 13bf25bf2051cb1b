package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/transport"
)

// backUp makes a backup through a node and returns its bytes.
func backUp(ctx context.Context, t *testing.T, at *clusterNode) (content []byte, leftOut []string, err error) {
	t.Helper()
	b, err := at.get().Backup(ctx)
	if err != nil {
		return nil, nil, err
	}
	content, err = io.ReadAll(b)
	if err = errors.Join(err, b.Close()); err != nil {
		t.Fatal(err)
	}
	if int64(len(content)) != b.Size {
		t.Errorf("a backup of %d bytes is said to have %d", len(content), b.Size)
	}
	return content, b.LeftOut, nil
}

// restored returns a node that starts a new cluster from a backup.
func restored(t *testing.T, backup []byte) *clusterNode {
	t.Helper()
	c := &clusterNode{t: t, dir: filepath.Join(tempDir(t), "data"), cluster: Cluster{Listen: "127.0.0.1:0",
		Security: transport.Security{Secret: testSecret}, ReplaceAfter: 2 * time.Second}}
	if err := Restore(c.dir, bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}
	return c.run()
}

// writeNumbered writes points with ascending ids into a collection, one per request, while the
// function goOn returns true. The parameter acknowledged contains the first id. After each
// acknowledged point, writeNumbered sets it to the next id.
func writeNumbered(t *testing.T, at *clusterNode, collection string, acknowledged *atomic.Int64, goOn func() bool) {
	for i := acknowledged.Load(); goOn() && !t.Failed(); i++ {
		p := api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed([]float32{float32(i), 1})}
		if _, err := at.get().Engine().Write(context.Background(), collection, []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{p}}}, api.WriteOptions{}); err != nil {
			t.Errorf("write point %d: %v", i, err)
			return
		}
		acknowledged.Store(i + 1)
	}
}

// hasFirst checks that a collection has all points with ids below n.
func hasFirst(t *testing.T, db *engine.Coordinator, collection string, n int64) {
	t.Helper()
	var ids []api.PointID
	for i := range n {
		ids = append(ids, api.NumberID(uint64(i)))
	}
	records, err := db.Retrieve(t.Context(), collection, api.RetrieveRequest{IDs: ids})
	if err != nil || int64(len(records)) != n {
		t.Errorf("%d of the %d points of %s that were acknowledged are there: %v", len(records), n, collection, err)
	}
}

// TestBackupOfDistributed backs up a cluster with a distributed collection, first during writes and
// then after the loss of nodes.
func TestBackupOfDistributed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		if err := nodes[0].get().Engine().CreateCollection(t.Context(), "all", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
			t.Fatal(err)
		}
		placement := createDistributed(t, nodes[0], 3, 2)
		backUpUnderWrites(t, nodes)
		backUpWhatIsLeft(t, nodes, placement)
	})
}

// backUpUnderWrites restores a backup on one node and then adds two more nodes.
func backUpUnderWrites(t *testing.T, nodes []*clusterNode) {
	var placed, all atomic.Int64
	var stop atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() { writeNumbered(t, nodes[1], "all", &all, func() bool { return !stop.Load() }) })
	// When these writes end, followers have the last points in their logs, but do not know yet that
	// they are committed. The backup must contain these points, too.
	writeNumbered(t, nodes[1], "c", &placed, func() bool { return placed.Load() < 50 || all.Load() < 50 })
	before := map[string]int64{"c": placed.Load(), "all": all.Load()}
	backup, leftOut, err := backUp(t.Context(), t, nodes[2])
	stop.Store(true)
	writer.Wait()
	if err != nil || len(leftOut) > 0 {
		t.Fatalf("left out %q: %v", leftOut, err)
	}

	first := restored(t, backup)
	for name, n := range before {
		hasFirst(t, first.get().Engine(), name, n)
	}
	for _, p := range placementOf(t, first) {
		if !slices.Equal(p.Nodes, []uint64{first.get().cluster.Self()}) {
			t.Errorf("shard %d is restored on nodes %v", p.Shard, p.Nodes)
		}
	}
	others := []*clusterNode{newClusterNode(t, first.address()), newClusterNode(t, first.address())}
	votes(t, first, 3)
	testutil.Eventually(t, "all shards have their copies", func() bool {
		return !slices.ContainsFunc(placementOf(t, first), func(p api.ShardPlacement) bool {
			return len(p.Nodes) != 2 || !slices.Equal(nodesOf(t, first, p), slices.Sorted(slices.Values(p.Nodes)))
		})
	})
	writeNumbered(t, others[0], "c", &placed, func() bool { return placed.Load() < before["c"]+20 })
	for _, n := range append(others, first) {
		hasFirst(t, n.get().Engine(), "c", placed.Load())
	}
	if err := first.get().Engine().UpdateCollection(t.Context(), "c", api.CollectionUpdate{Metadata: []byte(`{"a":1}`)}); err != nil {
		t.Errorf("a restored collection cannot be changed: %v", err)
	}
}

// backUpWhatIsLeft stops one of three nodes, so that some shards lose their majority. Then it stops
// another one, so that one shard is not available at all.
func backUpWhatIsLeft(t *testing.T, nodes []*clusterNode, placement []api.ShardPlacement) {
	counts := func(at *clusterNode, kept func(api.ShardPlacement) bool) (n []int) {
		for _, p := range placement {
			if !kept(p) {
				continue
			}
			points, err := shardAt(at, p).Count(t.Context(), "c", nil)
			if err != nil {
				t.Fatal(err)
			}
			n = append(n, points)
		}
		return n
	}
	all := func(api.ShardPlacement) bool { return true }
	last := nodes[2].get().cluster.Self()
	byLast := func(p api.ShardPlacement) bool { return slices.Contains(p.Nodes, last) }
	want, wantOfLast := counts(nodes[0], all), counts(nodes[0], byLast)
	for _, n := range nodes { // a backup makes each node notice that its data are complete
		if _, _, err := backUp(t.Context(), t, n); err != nil {
			t.Fatal(err)
		}
	}

	nodes[0].shut()
	backup, leftOut, err := backUp(t.Context(), t, nodes[1])
	if err != nil || len(leftOut) > 0 {
		t.Fatalf("left out %q: %v", leftOut, err)
	}
	if got := counts(restored(t, backup), all); !slices.Equal(got, want) {
		t.Errorf("shards of %v points are restored, want %v", got, want)
	}

	nodes[1].shut()
	if _, _, err := backUp(briefly(t), t, nodes[2]); api.CodeOf(err) != api.CodeShardUnavailable {
		t.Errorf("a backup without a shard: %v", err)
	}
	ctx, _ := reqctx.AllowMissingShards(t.Context())
	if backup, leftOut, err = backUp(ctx, t, nodes[2]); err != nil || !slices.Equal(leftOut, []string{wholeCluster, "c"}) {
		t.Fatalf("left out %q: %v", leftOut, err)
	}
	if got := counts(restored(t, backup), byLast); !slices.Equal(got, wantOfLast) {
		t.Errorf("shards of %v points are restored, want %v", got, wantOfLast)
	}
}

// TestRestoreDamaged tries to restore truncated, changed and extended backups. All must be refused
// and leave nothing behind. The intact backup has one copy of each shard; when a second node joins,
// each node must get one of the shards.
func TestRestoreDamaged(t *testing.T) {
	virtual(t, func(t *testing.T) {
		node := newClusterNode(t)
		placement := createDistributed(t, node, 2, 1)
		for _, p := range placement {
			fill(t, node, p, 100)
		}
		good, _, err := backUp(t.Context(), t, node)
		if err != nil {
			t.Fatal(err)
		}
		shard := bytes.Index(good, fmt.Appendf(nil, "shards/%d/data/", placement[1].Shard))
		if shard < 0 {
			t.Fatal("the backup has no files of the second shard")
		}
		changed := bytes.Clone(good)
		changed[(shard+len(good))/2] ^= 1
		for what, b := range map[string][]byte{
			"cut within a shard": good[:(shard+len(good))/2], "cut before a shard": good[:shard-2], "changed": changed,
			"longer":                    append(bytes.Clone(good), 0),
			"of another data directory": bytes.Replace(good, []byte("shards/"), []byte("shardS/"), 1),
		} {
			dir := filepath.Join(t.TempDir(), "data")
			if err := Restore(dir, bytes.NewReader(b)); err == nil {
				t.Errorf("%s: was restored", what)
			}
			if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
				t.Errorf("%s: left %v: %v", what, entries, err)
			}
		}
		first := restored(t, good)
		second := newClusterNode(t, first.address())
		keeps := map[uint64]int{}
		testutil.Eventually(t, "each node keeps a shard", func() bool {
			clear(keeps)
			for _, p := range placementOf(t, first) {
				keeps[p.Nodes[0]]++
			}
			return len(keeps) == 2
		})
		for _, p := range placement {
			has(t, second, p, 100)
		}
	})
}

// TestRestoredAlone checks that a standalone server refuses a data directory with the shards of a
// cluster.
func TestRestoredAlone(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, shardsDir), 0o700); err != nil {
		t.Fatal(err)
	}
	if n, err := Open(Config{DataDir: dir}); api.KindOf(err) != api.KindConflict {
		t.Errorf("opened %v: %v", n, err)
	}
}
