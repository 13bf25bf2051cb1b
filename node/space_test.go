package node

import (
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

const (
	bulkyPoints = 100
	bulkyBytes  = 64 << 10 // of each payload and of each vector
	bulkyTotal  = 2 * bulkyPoints * bulkyBytes
)

// bulkyText returns a JSON object of about bulkyBytes that does not compress.
func bulkyText(rng *rand.Rand) []byte {
	b := make([]byte, bulkyBytes*3/4)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return fmt.Appendf(nil, `{"text":"%s"}`, base64.StdEncoding.EncodeToString(b))
}

// createBulky creates a collection without a graph. With copies, it is placed.
func createBulky(t *testing.T, db *engine.Coordinator, name string, copies int) {
	config := api.DefaultCollectionConfig(bulkyBytes/4, api.Dot)
	config.Optimizer.IndexingThreshold = 0
	if copies > 0 {
		config.Params.ReplicationFactor, config.Params.Distributed = copies, true
	}
	testutil.Must(t, db.CreateCollection(t.Context(), name, config))
}

func writeBulky(t *testing.T, db *engine.Coordinator, name string, from, to uint64) error {
	rng := rand.New(rand.NewPCG(from, 0))
	op := api.Operation{Kind: api.OpUpsert}
	for _, id := range idRange(from, to) {
		v := make([]float32, bulkyBytes/4)
		for i := range v {
			v[i] = rng.Float32()
		}
		op.Points = append(op.Points, api.Point{ID: id, Vectors: api.Unnamed(v), Payload: bulkyText(rng)})
	}
	_, err := db.Write(t.Context(), name, []api.Operation{op}, api.WriteOptions{})
	return err
}

// TestDeletesHelpOnFullDisk fills a disk, deletes nine tenths of the points, and starts again.
func TestDeletesHelpOnFullDisk(t *testing.T) {
	virtual(t, func(t *testing.T) {
		config := Config{DataDir: "/data", FS: storagetest.SmallDisk(api.DiskReserve + 6<<20), Logger: quiet}
		n, err := Open(config)
		testutil.Must(t, err)
		createBulky(t, n.Engine(), "c", 0)
		points := uint64(0)
		for refused := 0; refused < 3; time.Sleep(time.Second) {
			if err := writeBulky(t, n.Engine(), "c", points, points+10); api.KindOf(err) == api.KindNoSpace {
				refused++
			} else {
				testutil.Must(t, err)
				points, refused = points+10, 0
			}
		}
		mustWrite(t, n.Engine(), "c", api.Operation{Kind: api.OpDelete, IDs: idRange(0, points*9/10)})
		time.Sleep(5 * time.Second)
		testutil.Must(t, writeBulky(t, n.Engine(), "c", 0, 1))
		testutil.Must(t, n.Close())
		n, err = Open(config)
		testutil.Must(t, err)
		testutil.Must(t, n.Close())
	})
}

// TestRewritesLeaveRoom deletes a small key from large payloads, which writes these again. The
// writes must stop before the disk is full, and the one by filter must continue when there is room.
func TestRewritesLeaveRoom(t *testing.T) {
	virtual(t, func(t *testing.T) {
		disk := storagetest.NewCrashFS(nil)
		n, err := Open(Config{DataDir: "/data", FS: disk, Logger: quiet})
		testutil.Must(t, err)
		defer func() { testutil.Must(t, n.Close()) }()
		db, ids := n.Engine(), idRange(0, 3)
		createBulky(t, db, "c", 0)
		testutil.Must(t, writeBulky(t, db, "c", 0, 3))
		mustWrite(t, db, "c", api.Operation{Kind: api.OpSetPayload, IDs: ids, Payload: []byte(`{"a":1}`)})
		marked, err := api.ParseFilter([]byte(`{"must":[{"key":"a","match":{"value":1}}]}`))
		testutil.Must(t, err)
		f := func(op api.Operation, want api.Kind, left int) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if _, err := db.Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}); api.KindOf(err) != want {
				t.Errorf("%v: %v", op.Kind, err)
			}
			if got, err := db.Count(t.Context(), "c", api.CountRequest{Filter: marked}); got != left || err != nil {
				t.Errorf("after %v, %d points have the key, want %d: %v", op.Kind, got, left, err)
			}
		}
		disk.SetAvailable(api.DiskReserve / 2)
		testutil.Eventually(t, "the disk is measured", func() bool { return n.replica.DB.AdmitDisk() != nil })
		f(api.Operation{Kind: api.OpDeletePayload, IDs: ids, Keys: []string{"a"}}, api.KindNoSpace, 3)
		f(api.Operation{Kind: api.OpDeletePayload, Filter: marked, Keys: []string{"a"}}, api.KindTimeout, 3)
		f(api.Operation{Kind: api.OpDelete, IDs: ids[:1]}, api.KindOf(nil), 2)
		disk.SetAvailable(api.DiskReserve - 1)
		testutil.Must(t, db.AwaitWrites(t.Context(), "c", 0))
		f(api.Operation{Kind: api.OpClearPayload, IDs: ids[1:]}, api.KindOf(nil), 0)
	})
}

// TestLongDeletesFreeSpace checks each kind of delete on a disk with much room.
func TestLongDeletesFreeSpace(t *testing.T) {
	testutil.Long(t)
	f := func(name string, leftBytes int64, remove func(t *testing.T, n *Node)) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				disk := storagetest.SmallDisk(1 << 40)
				n, err := Open(Config{DataDir: "/data", FS: disk, Logger: quiet})
				testutil.Must(t, err)
				defer func() { testutil.Must(t, n.Close()) }()
				remove(t, n)
				if size := storagetest.Size(disk, "/"); size < bulkyTotal/2 {
					t.Fatalf("only %d bytes were written", size)
				}
				testutil.Eventually(t, "the space is free", func() bool { return storagetest.Size(disk, "/") < leftBytes+1<<20 })
			})
		})
	}
	ofPoints := func(name string, leftBytes int64, op api.Operation) {
		f(name, leftBytes, func(t *testing.T, n *Node) {
			createBulky(t, n.Engine(), "c", 0)
			testutil.Must(t, writeBulky(t, n.Engine(), "c", 0, bulkyPoints))
			if op.Kind == 0 {
				_, err := n.Engine().DeleteCollection(t.Context(), "c")
				testutil.Must(t, err)
				return
			}
			mustWrite(t, n.Engine(), "c", op)
		})
	}
	most := idRange(0, bulkyPoints*9/10)
	ofPoints("ids", bulkyTotal/10, api.Operation{Kind: api.OpDelete, IDs: most})
	ofPoints("filter", 0, api.Operation{Kind: api.OpDelete, Filter: &api.Filter{}})
	ofPoints("expiry", bulkyTotal/10, api.Operation{Kind: api.OpSetExpiry, IDs: most, Expires: 1})
	ofPoints("payloads", bulkyTotal*55/100, api.Operation{Kind: api.OpClearPayload, IDs: most})
	ofPoints("vectors", bulkyTotal*55/100, api.Operation{Kind: api.OpDeleteVectors, IDs: most, Keys: []string{""}})
	ofPoints("collection", 0, api.Operation{})
	f("queue", 0, func(t *testing.T, n *Node) {
		rng := rand.New(rand.NewPCG(1, 2))
		for range bulkyPoints {
			_, err := n.Scheduler().Tasks().Submit(t.Context(), "q", []api.NewTask{{Payload: bulkyText(rng)}})
			testutil.Must(t, err)
		}
		testutil.Must(t, n.Scheduler().Queues().Delete(t.Context(), "q", true))
	})
	f("state", 0, func(t *testing.T, n *Node) {
		_, err := n.Scheduler().States().Put(t.Context(), "s", make([]byte, bulkyTotal/2), api.StateWrite{TTLSeconds: 1})
		testutil.Must(t, err)
	})
}

// TestLongDeletesFreeSpaceInCluster: Raft's logs and snapshots must let go of deleted points, too.
func TestLongDeletesFreeSpaceInCluster(t *testing.T) {
	testutil.Long(t)
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		db := nodes[0].get().Engine()
		for name, copies := range map[string]int{"c": 0, "placed": 2, "dropped": 2} {
			createBulky(t, db, name, copies)
			testutil.Must(t, writeBulky(t, db, name, 0, bulkyPoints/2))
		}
		for _, c := range nodes {
			testutil.Must(t, c.get().Membership().Synced(t.Context()))
			testutil.Must(t, c.get().cluster.Group().Snapshot())
		}
		for _, name := range []string{"c", "placed"} {
			mustWrite(t, db, name, api.Operation{Kind: api.OpDelete, IDs: idRange(1, bulkyPoints)})
		}
		_, err := db.DeleteCollection(t.Context(), "dropped")
		testutil.Must(t, err)
		for _, c := range nodes {
			before := c.get()
			testutil.Eventually(t, "the space is free", func() bool { return storagetest.Size(nil, c.dir) < 2<<20 })
			if c.get() != before {
				t.Error("a node that kept up has needed a snapshot")
			}
		}
	})
}

// TestRedWhileWritesAreRefused also checks that the advice of the error fits its cause.
func TestRedWhileWritesAreRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		f := func(memory int64, free uint64, advice string) {
			disk := storagetest.NewCrashFS(nil)
			n, err := Open(Config{DataDir: "/data", FS: disk, MemoryLimit: memory, Logger: quiet})
			testutil.Must(t, err)
			defer func() { testutil.Must(t, n.Close()) }()
			createBulky(t, n.Engine(), "c", 0)
			disk.SetAvailable(free)
			time.Sleep(2 * time.Second) // the budget measures every second
			refusal := writeBulky(t, n.Engine(), "c", 0, 1)
			info, err := n.Engine().CollectionInfo("c")
			testutil.Must(t, err)
			if refused := advice != ""; refused != (refusal != nil) || refused != (info.Status == api.StatusRed) ||
				refused && !strings.Contains(refusal.Error(), advice) || !strings.Contains(info.Problem, advice) {
				t.Errorf("%d bytes of memory, %d of disk: the write: %v; status %s: %s", memory, free, refusal, info.Status, info.Problem)
			}
		}
		f(64<<20, 1<<40, fmt.Sprintf("no room for points: start with a limit of %d MiB", engine.MemoryLimitFor(0)>>20))
		f(engine.MemoryLimitFor(0), 1<<40, "")
		f(0, api.DiskReserve/2, "the disk has 32 MiB left")
	})
}
