package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
)

// layouts are the kinds of collections that differ in how they write.
var layouts = []layout{{1, false, false}, {2, false, false}, {2, true, false}, {1, false, true}, {2, false, true}, {2, true, true}}

type layout struct {
	shards             int
	keyed, distributed bool
}

// cluster returns a cluster with such a collection "c". Writes by filter of many points become
// pending. A collection with shard keys has the first two of tenantKeys.
func (l layout) cluster(t *testing.T) *cluster {
	c := &cluster{t: t, commandBytes: 1000, shards: map[uint32]*fieldBench{}, down: map[uint32]bool{}}
	c.base = c.bench()
	c.base.join(c)
	config := api.DefaultCollectionConfig(2, api.Euclid)
	config.Params.ShardNumber, config.Params.Distributed = l.shards, l.distributed
	if l.keyed {
		config.Params.ShardingMethod = api.ShardingCustom
	}
	c.base.must(c.base.engine.CreateCollection(t.Context(), "c", config))
	for i := 0; i < 2 && l.keyed; i++ {
		c.base.must(c.base.engine.CreateShardKey(t.Context(), "c", api.NewShardKey{Key: tenantKeys[i]}))
	}
	return c
}

// in returns an operation for some shard keys, if the collection has such keys.
func (l layout) in(op api.Operation, keys ...api.ShardKey) api.Operation {
	if l.keyed {
		return in(op, keys...)
	}
	return op
}

// lead starts or stops the leader's services in all DBs.
func (c *cluster) lead(leading bool) {
	c.base.db.Lead(leading)
	for _, s := range c.shards {
		s.db.Lead(leading)
	}
}

// liveBackups makes every file the backup of a cluster that does not change.
type liveBackups struct{ *cluster }

func (liveBackups) Is(io.Reader) (bool, error) { return true, nil }

func (liveBackups) ShardDir(dir string, shard uint32) string {
	return filepath.Join(dir, fmt.Sprint(shard))
}

func (b liveBackups) Unpack(_ io.Reader, dir string) error {
	b.base.copyTo(dir)
	for id, s := range b.shards {
		s.copyTo(b.ShardDir(dir, id))
	}
	return nil
}

// copyTo writes the catalog and the rows of shards to a data directory on the real disk.
func (b *fieldBench) copyTo(dir string) {
	store, err := storage.Open(storage.Options{Dir: dir, Logger: quiet})
	b.must(err)
	batch, rows := store.NewBatch(), store.NewImport(math.MaxUint64)
	b.must(b.store.ScanMeta(func(key string, value []byte) error {
		batch.PutMeta(key, value)
		return nil
	}))
	b.must(b.store.ShardsWithRows(func(id uint32) error {
		return b.store.ExportShard(b.t.Context(), id, func(key, value []byte) error { return rows.Add(id, key, value) })
	}))
	b.must(errors.Join(batch.CommitUnsynced(), rows.Commit(), rows.Close(), store.Close()))
}

// content returns the points of a collection without their versions, and what a filter counts.
func (b *fieldBench) content(name string) string {
	page, err := b.engine.Scroll(b.t.Context(), name, api.ScrollRequest{Limit: 1000, Select: api.Selection{Payload: true, Vectors: true}})
	b.must(err)
	var text strings.Builder
	for _, p := range page.Points {
		fmt.Fprintln(&text, p.ShardKey, p.ID, p.Vectors, p.Expires, string(p.Payload))
	}
	b.must(testutil.ErrOf(b.engine.CreateFieldIndex(b.t.Context(), name, "n", api.FieldSchema{Type: api.FieldInteger}, true)))
	for n := range 3 {
		count, err := b.engine.Count(b.t.Context(), name, api.CountRequest{Filter: filterFrom(b.t, keyIs("n", n))})
		fmt.Fprintln(&text, count, err)
	}
	return text.String()
}

// TestRestoresFinishPendingWrites restores a snapshot and a backup that have met random pending
// writes. Both must give the points that the collection has when these writes have ended.
func TestRestoresFinishPendingWrites(t *testing.T) {
	t.Parallel()
	for _, l := range layouts {
		seed := rand.Uint64()
		rng, ctx, c := rand.New(rand.NewPCG(seed, 1)), t.Context(), l.cluster(t)
		b, restored := c.base, c.bench()
		b.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
		b.write(l.in(upsertFirst(40, `{"n":0}`), tenantKeys[:2]...))
		b.write(l.in(upsertFirst(20, `{"n":1}`), tenantKeys[:2]...))
		c.lead(false)
		ops := []api.Operation{{Kind: api.OpSetPayload, Filter: filterFrom(t, keyIs("n", 0)), Payload: []byte(`{"n":2}`)},
			{Kind: api.OpSetExpiry, Filter: filterFrom(t, keyIs("n", 1)), Expires: 1 << 45}}
		for range 5 {
			ops = append(ops, randomOperation(t, rng)())
		}
		for _, op := range ops {
			if op.Filter == nil || !l.distributed {
				b.must(b.accept(l.in(op, tenantKeys[rng.IntN(2)])))
				continue
			}
			for _, s := range c.shards { // the Coordinator would wait for the end
				b.must(testutil.ErrOf(s.db.Write(ctx, "c", partOf(op))))
			}
		}
		if info, err := b.engine.CollectionInfo("c"); len(info.PendingWrites) == 0 {
			t.Fatalf("%+v, seed %d: no write is pending: %v", l, seed, err)
		}
		archive := b.archive()
		b.must(restored.engine.recoverFile(ctx, "other", bytes.NewReader(archive), int64(len(archive)), api.RecoverOptions{}))
		restored.engine.dir, restored.engine.backups = snapshot.Dir(t.TempDir()), liveBackups{c}
		b.must(restored.engine.recoverAny(ctx, "c", strings.NewReader(""), 0, api.RecoverOptions{}))

		c.lead(true)
		b.must(b.engine.AwaitWrites(ctx, "c", 0))
		for name, from := range map[string]string{"other": "snapshot", "c": "backup"} {
			if got, want := restored.content(name), b.content("c"); got != want {
				t.Errorf("%+v, seed %d: the %s gives\n%s\nexpected\n%s", l, seed, from, got, want)
			}
		}
		restored.check(fmt.Sprint("seed ", seed))
	}
}

// TestAllKeysAcceptAWriteByFilter stops writes for several keys while they are pending. They must
// continue in all keys, or say that they do not.
func TestAllKeysAcceptAWriteByFilter(t *testing.T) {
	t.Parallel()
	for _, distributed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := layout{2, true, distributed}.cluster(t)
			b, keys := c.base, slices.Clone(tenantKeys[:2])
			write := func(ops ...api.Operation) error {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				c.lead(false)
				defer c.lead(true)
				return testutil.ErrOf(b.engine.Write(ctx, "c", ops, api.WriteOptions{}))
			}
			set := func(n int, keys ...api.ShardKey) api.Operation {
				return in(api.Operation{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: fmt.Appendf(nil, `{"n":%d}`, n)}, keys...)
			}
			b.write(in(upsertFirst(100, `{"n":0}`), keys...))
			for i, ops := range [][]api.Operation{{set(1, keys...)}, {set(2, keys[0]), set(2, keys[1])}} {
				if err := write(ops...); api.CodeOf(err) != api.CodeWritePending {
					t.Fatalf("distributed %t: %v, expected a pending write", distributed, err)
				}
				b.must(b.engine.AwaitWrites(t.Context(), "c", 0))
				b.has(keyIs("n", i+1), 200)
			}

			for len(keys) <= api.MaxPendingWrites {
				keys = append(keys, api.ShardKey{Number: uint64(100 + len(keys))})
				b.must(b.engine.CreateShardKey(t.Context(), "c", api.NewShardKey{Key: keys[len(keys)-1]}))
			}
			b.write(in(upsertFirst(100, `{"n":0}`), keys...))
			// Each distributed shard has its own limit.
			if err := write(set(3, keys...)); api.KindOf(err) != api.KindTimeout || (api.CodeOf(err) == api.CodeWritePending) != distributed {
				t.Errorf("distributed %t: %v", distributed, err)
			}
			b.must(b.engine.AwaitWrites(t.Context(), "c", 0))

			c.lead(false)
			if !distributed {
				b.must(b.accept(set(4, keys[:3]...))) // another request takes some of the room
			}
			time.AfterFunc(time.Second, func() { c.lead(true) })
			b.must(b.accept(set(4, keys...)))
			b.must(b.engine.AwaitWrites(t.Context(), "c", 0))
			b.has(keyIs("n", 4), 100*len(keys))
		})
	}
}

// TestShardsWithRoomApplyAWriteOnce lets a write by filter wait for room in one shard of its second
// key. The other shard must not apply it again, over a later write.
func TestShardsWithRoomApplyAWriteOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := layout{2, true, true}.cluster(t)
		b, keys := c.base, tenantKeys[:2]
		b.write(in(upsertFirst(100, `{}`), keys...))
		view, err := b.collection().Select(only(keys[1]))
		b.must(err)
		ids := view.ByShard(firstIDs(100))
		write := func(timeout time.Duration, op api.Operation, payload string, keys ...api.ShardKey) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			op.Kind, op.Payload = api.OpSetPayload, []byte(payload)
			return testutil.ErrOf(b.engine.Write(ctx, "c", []api.Operation{in(op, keys...)}, api.WriteOptions{}))
		}
		c.lead(false)
		for range api.MaxPendingWrites {
			inFirstShard := api.Operation{Filter: &api.Filter{Must: []api.Condition{{HasID: &ids[0]}}}}
			if err := write(time.Second, inFirstShard, `{"n":0}`, keys[1]); api.CodeOf(err) != api.CodeWritePending {
				t.Fatalf("%v, expected a pending write", err)
			}
		}
		waited := make(chan error)
		go func() { waited <- write(time.Minute, api.Operation{Filter: &api.Filter{}}, `{"n":1}`, keys...) }()
		synctest.Wait()
		b.must(write(time.Second, api.Operation{IDs: ids[1]}, `{"n":2}`, keys[1]))
		c.lead(true)
		b.must(<-waited)
		b.has(keyIs("n", 2), len(ids[1]))
		b.has(keyIs("n", 1), 200-len(ids[1]))
	})
}
