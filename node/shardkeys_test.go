package node

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
)

// describeKeys returns the shards of the collection c with their keys and copies, and its points.
func describeKeys(t *testing.T, db *engine.Coordinator) (shards, points string) {
	t.Helper()
	info, err := db.CollectionInfo("c")
	testutil.Must(t, err)
	shards = fmt.Sprint(info.ShardKeys, info.ShardPoints)
	for _, p := range info.Placement {
		shards += fmt.Sprint(" ", p.Copies())
	}
	page, err := db.Scroll(t.Context(), "c", api.ScrollRequest{Limit: 100, Select: api.Selection{Payload: true}})
	testutil.Must(t, err)
	for _, p := range page.Points {
		points += fmt.Sprintln(p.ID, p.ShardKey, string(p.Payload))
	}
	return shards, points
}

// TestShardKeysInCluster creates and deletes keys in a cluster, and recovers them from a snapshot
// and from a backup.
func TestShardKeysInCluster(t *testing.T) {
	f := func(name string, config api.CollectionConfig) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				nodes, ctx := newTestCluster(t, 3), t.Context()
				db := nodes[1].get().Engine()
				config.Params.ShardingMethod = api.ShardingCustom
				testutil.Must(t, db.CreateCollection(ctx, "c", config))
				keys := []api.NewShardKey{{Key: api.ShardKey{Name: "gone"}}, {Key: api.ShardKey{Name: "a"}, Shards: 2}, {Key: api.ShardKey{Number: 7}}}
				if config.Params.Distributed {
					keys[2].ReplicationFactor = 3
				}
				for i, k := range keys {
					testutil.Must(t, db.CreateShardKey(ctx, "c", k))
					op := api.Operation{Kind: api.OpUpsert, ShardKeys: &api.ShardSelector{Keys: []api.ShardKey{k.Key}}}
					for id := range uint64(10) {
						op.Points = append(op.Points, api.Point{ID: api.NumberID(id), Payload: numberedPayload(uint64(i))})
					}
					writeOne(t, db, "c", op)
				}
				testutil.Must(t, db.DeleteShardKey(ctx, "c", keys[0].Key))
				shards, points := describeKeys(t, db)
				if n, err := db.Count(ctx, "c", api.CountRequest{}); n != 20 {
					t.Fatalf("%d points in %s: %v", n, shards, err)
				}
				snapshot := contentOf(t, db, "c", snapshotOf(t, db, "c"))
				backup, _, err := backUp(ctx, t, nodes[1])
				testutil.Must(t, err)
				for _, file := range [][]byte{snapshot, backup} {
					testutil.Must(t, testutil.ErrOf(db.DeleteCollection(ctx, "c")))
					testutil.Must(t, upload(db, "c", file, ""))
					nodes[2].shut()
					nodes[2].start()
					for _, c := range nodes {
						testutil.Must(t, c.get().Membership().Synced(ctx))
						if gotShards, got := describeKeys(t, c.get().Engine()); gotShards != shards || got != points {
							t.Fatalf("recovered %s\n%s\nexpected %s\n%s", gotShards, got, shards, points)
						}
					}
				}

				alone, err := Open(Config{DataDir: tempDir(t), Logger: quiet})
				testutil.Must(t, err)
				defer closeNode(t, alone)
				testutil.Must(t, upload(alone.Engine(), "c", snapshot, ""))
				testutil.Must(t, alone.Engine().CreateShardKey(ctx, "c", keys[0]))
				if _, got := describeKeys(t, alone.Engine()); got != points {
					t.Errorf("a standalone server has\n%s\nexpected\n%s", got, points)
				}
			})
		})
	}
	f("ordinary", api.DefaultCollectionConfig(2, api.Euclid))
	f("distributed", placedConfig(1, 2))
}

// TestShardKeysOverHTTP uses keys through the Go client. The hits are so large that the server
// sends them in pieces, for which it reads each point again.
func TestShardKeysOverHTTP(t *testing.T) {
	t.Parallel()
	n, err := Open(Config{DataDir: tempDir(t), Logger: quiet})
	testutil.Must(t, err)
	t.Cleanup(func() { closeNode(t, n) })
	c, err := client.New(serveHTTP(t, n), client.Options{})
	testutil.Must(t, err)
	ctx, config := t.Context(), api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardingMethod = api.ShardingCustom
	testutil.Must(t, c.Collections().Create(ctx, "c", config))
	keys, ids := []api.ShardKey{{Name: "a"}, {Number: 7}}, []api.PointID{}
	for i, key := range keys {
		testutil.Must(t, c.Collections().CreateShardKey(ctx, "c", api.NewShardKey{Key: key}))
		points := make([]api.Point, 40)
		for id := range points {
			points[id] = api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Unnamed([]float32{float32(2*id + i)}),
				Payload: fmt.Appendf(nil, `{"of":%s,"pad":"%0*d"}`, key, 64<<10, 0)}
			ids = append(ids, points[id].ID)
		}
		op := api.Operation{Kind: api.OpUpsert, Points: points, ShardKeys: &api.ShardSelector{Keys: keys[i : i+1]}}
		testutil.Must(t, testutil.ErrOf(c.Points().Write(ctx, "c", []api.Operation{op}, api.WriteOptions{})))
	}
	all := api.Selection{Payload: true}
	hits, err := c.Points().Search(ctx, "c", api.Query{Nearest: api.Near([]float32{1}), Limit: 100, Select: all})
	testutil.Must(t, err)
	records, err := c.Points().Retrieve(ctx, "c", api.RetrieveRequest{IDs: ids[:40], Select: all})
	testutil.Must(t, err)
	page, err := c.Points().Scroll(ctx, "c", api.ScrollRequest{Limit: 100, Select: all})
	testutil.Must(t, err)
	if len(hits) != 80 || len(records) != 80 || len(page.Points) != 80 {
		t.Fatalf("%d hits, %d points by id, %d on a page", len(hits), len(records), len(page.Points))
	}
	for i := range 80 {
		for _, r := range []api.Record{hits[79-i].Record, records[i], page.Points[i]} {
			if key := keys[i%2]; r.ID != ids[i/2] || *r.ShardKey != key || !bytes.HasPrefix(r.Payload, fmt.Appendf(nil, `{"of":%s,`, key)) {
				t.Fatalf("point %d is %s of %s with %.20s", i, r.ID, r.ShardKey, r.Payload)
			}
		}
	}
	testutil.Must(t, c.Collections().DeleteShardKey(ctx, "c", keys[0]))
	if left, err := c.Collections().ShardKeys(ctx, "c"); !slices.Equal(left, keys[1:]) {
		t.Errorf("keys %v: %v", left, err)
	}
}
