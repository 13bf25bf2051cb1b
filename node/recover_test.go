package node

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
)

// recoveredPoints is more than one command of a recovery holds.
const recoveredPoints = 1100

// fillForRecovery creates the collection c with a payload index and points.
func fillForRecovery(t *testing.T, db *engine.Coordinator, config api.CollectionConfig) {
	t.Helper()
	config.Params.Vectors = api.DefaultCollectionConfig(2, api.Cosine).Params.Vectors
	testutil.Must(t, db.CreateCollection(t.Context(), "c", config))
	_, err := db.CreateFieldIndex(t.Context(), "c", "i", api.FieldSchema{Type: api.FieldInteger}, true)
	testutil.Must(t, err)
	op := api.Operation{Kind: api.OpUpsert}
	for i := range uint64(recoveredPoints) {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(i), Payload: numberedPayload(i),
			Vectors: api.Unnamed([]float32{float32(i), 7})})
	}
	writeOne(t, db, "c", op)
}

// describeCollection returns the points of the collection c, its indexes and its distribution.
func describeCollection(t *testing.T, db *engine.Coordinator) (points []string, shape string) {
	t.Helper()
	page, err := db.Scroll(t.Context(), "c",
		api.ScrollRequest{Limit: 2 * recoveredPoints, Select: api.Selection{Payload: true, Vectors: true}})
	testutil.Must(t, err)
	for _, p := range page.Points {
		points = append(points, fmt.Sprint(p.ID, p.Vectors, string(p.Payload)))
	}
	info, err := db.CollectionInfo("c")
	testutil.Must(t, err)
	return points, fmt.Sprintf("%d indexes, %d shards, %d placed", len(info.Fields), len(info.ShardPoints), len(info.Placement))
}

// nothingStaged checks that a node lists only the collection c, and keeps no temporary files.
func nothingStaged(t *testing.T, c *clusterNode) {
	t.Helper()
	if names := c.get().Engine().Collections(); !slices.Equal(names, []string{"c"}) {
		t.Errorf("collections: %q", names)
	}
	if left, _ := filepath.Glob(filepath.Join(c.dir, snapshotDir, "~*")); len(left) > 0 {
		t.Errorf("temporary files: %q", left)
	}
}

// TestRecoverInCluster undoes changes of a collection and its deletion, from a snapshot and from a
// backup.
func TestRecoverInCluster(t *testing.T) {
	f := func(name string, config api.CollectionConfig) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				nodes := newTestCluster(t, 3)
				db := nodes[1].get().Engine()
				fillForRecovery(t, db, config)
				points, shape := describeCollection(t, db)
				snapshot := contentOf(t, db, "c", snapshotOf(t, db, "c"))
				backup, _, err := backUp(t.Context(), t, nodes[1])
				testutil.Must(t, err)
				recovered := func(what string) {
					t.Helper()
					for _, c := range nodes {
						testutil.Must(t, c.get().Membership().Synced(t.Context()))
						if got, gotShape := describeCollection(t, c.get().Engine()); !reflect.DeepEqual(got, points) || gotShape != shape {
							t.Fatalf("%s: %d points with %s, want the same %d with %s", what, len(got), gotShape, len(points), shape)
						}
						nothingStaged(t, c)
					}
				}
				testutil.Must(t, db.UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "a", Collection: "c"}}}))
				writeOne(t, db, "c", api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(3)}})
				testutil.Must(t, upload(db, "a", snapshot, ""))
				recovered("snapshot")
				if db.ResolveAlias("a") != "c" {
					t.Error("the alias is gone")
				}
				for _, file := range [][]byte{snapshot, backup} {
					damaged := bytes.Clone(file)
					damaged[len(damaged)/2] ^= 1
					for _, content := range [][]byte{damaged, file[:len(file)-1]} {
						if err := upload(db, "c", content, ""); api.KindOf(err) != api.KindInvalid {
							t.Errorf("damaged file: %v", err)
						}
					}
				}
				if err := upload(db, "other", backup, ""); api.KindOf(err) != api.KindNotFound {
					t.Errorf("a collection that the backup lacks: %v", err)
				}
				_, err = db.DeleteCollection(t.Context(), "c")
				testutil.Must(t, err)
				testutil.Must(t, upload(db, "c", backup, ""))
				nodes[2].shut()
				nodes[2].start()
				recovered("backup")

				alone, err := Open(Config{DataDir: tempDir(t), Logger: quiet})
				testutil.Must(t, err)
				defer closeNode(t, alone)
				testutil.Must(t, upload(alone.Engine(), "c", backup, ""))
				if got, _ := describeCollection(t, alone.Engine()); !reflect.DeepEqual(got, points) {
					t.Errorf("a standalone server has %d points, want the same %d", len(got), len(points))
				}
			})
		})
	}
	ordinary := api.DefaultCollectionConfig(2, api.Dot)
	ordinary.Params.ShardNumber = 2
	f("ordinary", ordinary)
	f("placed", placedConfig(2, 1))
}

// TestRecoveryCutShort ends a recovery halfway: first its request ends, and then its node loses the
// network. The collection must stay as it was, and the staged points must go.
func TestRecoveryCutShort(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		at, other := nodes[1], nodes[0]
		db := at.get().Engine()
		fillForRecovery(t, db, placedConfig(1, 1))
		snapshot := contentOf(t, db, "c", snapshotOf(t, db, "c"))
		writeOne(t, db, "c", api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(3)}})
		staged := func() (bool, <-chan struct{}) {
			placed, changed, err := other.get().replica.DB.DistributedCollections()
			testutil.Must(t, err)
			return len(placed) > 1, changed
		}
		interrupt := func(by func(cancel func())) {
			t.Helper()
			recoverIt, err := db.ReceiveSnapshot(t.Context(), "c", bytes.NewReader(snapshot), api.RecoverOptions{})
			testutil.Must(t, err)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			ended := make(chan error)
			go func() { ended <- recoverIt(ctx) }()
			for is, changed := staged(); !is; is, changed = staged() {
				<-changed
			}
			nothingStaged(t, other)
			by(cancel)
			if err := <-ended; err == nil {
				t.Fatal("the recovery has succeeded")
			}
		}
		interrupt(func(cancel func()) { cancel() })
		testutil.Must(t, other.get().Membership().Synced(t.Context()))
		if is, _ := staged(); is {
			t.Error("the staged collection has outlived its request")
		}
		interrupt(func(cancel func()) {
			at.now.station.cut()
			cancel()
		})
		time.Sleep(time.Minute) // virtual time
		at.now.station.mend()
		testutil.Eventually(t, "the leader deletes the staged collection", func() bool {
			is, _ := staged()
			folders := 0
			for _, c := range nodes {
				entries, _ := os.ReadDir(filepath.Join(c.dir, shardsDir))
				folders += len(entries)
			}
			return !is && folders == 1
		})
		nothingStaged(t, at)
		if points, _ := describeCollection(t, other.get().Engine()); len(points) != recoveredPoints-1 {
			t.Errorf("%d points, want %d", len(points), recoveredPoints-1)
		}
	})
}
