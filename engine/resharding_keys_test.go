package engine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/testutil"
)

var keyA, keyB, keyC = api.ShardKey{Name: "a"}, api.ShardKey{Name: "b"}, api.ShardKey{Name: "c"}

// unspreadKeys is unspread for a collection whose key "a" has one shard, and "b" two.
func unspreadKeys(t *testing.T, commandBytes int) *cluster {
	c, co := unspread(t, 1, commandBytes)
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardingMethod = api.ShardingCustom
	c.base.must(testutil.ErrOf(co.DeleteCollection(t.Context(), "c")))
	c.base.must(co.CreateCollection(t.Context(), "c", config))
	for i, key := range []api.ShardKey{keyA, keyB} {
		c.base.must(co.CreateShardKey(t.Context(), "c", api.NewShardKey{Key: key, Shards: i + 1}))
	}
	return c
}

// hasShards fails unless the default and each key have so many shards × copies.
func (c *cluster) hasShards(want string) {
	c.t.Helper()
	col := c.base.collection()
	got := fmt.Sprintf("%d×%d", col.Config.Params.ShardNumber, col.Config.Params.ReplicationFactor)
	for _, k := range col.Keys {
		got += fmt.Sprintf(" %s:%d×%d", k.Value, k.Width(), col.Placement[k.First].Copies())
	}
	if got != want || col.Resharding != nil || !col.Distributed {
		c.t.Errorf("the shards are %s, expected %s; the change is %+v", got, want, col.Resharding)
	}
}

// TestReshardedKeysAreAsOne changes the shards of all keys and of single ones during random writes.
func TestReshardedKeysAreAsOne(t *testing.T) {
	t.Parallel()
	w := newTenants(t, rand.Uint64(), false)
	use := func() {
		for range 10 {
			w.writeTo(w.someKeys()[0], w.operation())
		}
		w.compareReads(w.someKeys())
	}
	f := func(r api.Reshard, want string, copied int) {
		t.Helper()
		use()
		w.cluster.reshardWith(r, func() {
			if n := len(w.cluster.base.collection().Resharding.Keys); n != copied {
				t.Errorf("%+v copies %d keys, expected %d", r, n, copied)
			}
			use()
		})
		w.cluster.hasShards(want)
		w.compareReads(tenantKeys)
	}
	f(api.Reshard{Copies: 2}, `1×2 "a":1×2 7:1×2 "7":2×2`, 3)
	f(api.Reshard{Shards: 3, Copies: 1, Key: &tenantKeys[1]}, `1×2 "a":1×2 7:3×1 "7":2×2`, 1)
	f(api.Reshard{Copies: 3}, `1×3 "a":1×3 7:3×1 "7":2×3`, 2)
	f(api.Reshard{Shards: 2}, `2×3 "a":2×3 7:2×1 "7":2×3`, 2)

	var snapshot bytes.Buffer
	testutil.Must(t, writeArchive(t.Context(), w.distributed.reader, &snapshot, "c"))
	w.distributed = w.cluster.bench().engine
	testutil.Must(t, w.distributed.recoverFile(t.Context(), "c", bytes.NewReader(snapshot.Bytes()), int64(snapshot.Len()), api.RecoverOptions{}))
	w.compareReads(tenantKeys)
}

// TestKeysComeAndGoWhileResharding signs up and erases tenants while the others are copied.
func TestKeysComeAndGoWhileResharding(t *testing.T) {
	t.Parallel()
	c, ctx := unspreadKeys(t, 0), t.Context()
	b := c.base
	b.write(in(pointsTo(20), keyA, keyB))
	points := uint64(20)
	replace := func() { // the oldest key by a new one with the same name, and fewer points
		key := b.collection().Keys[0].Value
		b.must(b.engine.DeleteShardKey(ctx, "c", key))
		b.must(b.engine.CreateShardKey(ctx, "c", api.NewShardKey{Key: key}))
		points--
		b.write(in(pointsTo(points), key))
	}
	b.must(b.engine.CreateShardKey(ctx, "c", api.NewShardKey{Key: keyC}))
	b.write(in(pointsTo(5), keyC))
	c.reshardWith(api.Reshard{Copies: 2}, replace)
	b.sizes(`{}`, `"c":5 "a":19 "b":18`)
	c.reshardWith(api.Reshard{Shards: 2, Copies: 3}, replace)
	b.sizes(`{}`, `"b":18 "c":17 "a":16`)
	c.hasShards(`2×3 "b":2×3 "c":2×3 "a":2×3`)

	b.must(b.engine.Reshard(ctx, "c", api.Reshard{Shards: 1, Key: &keyC}))
	c.step(0, SealShards)
	b.write(in(pointsTo(30), keyB)) // other keys do not wait
	if err := proposeCatalog(ctx, b.db, commands.KindDeleteShardKey, deleteShardKey{b.collection().ID, keyC}); !catalog.IsStale(err) {
		t.Errorf("a sealed key is deleted: %v", err)
	}
	c.step(0, OpenShards)
	b.must(b.engine.DeleteShardKey(ctx, "c", keyC))
	c.hasShards(`2×3 "b":2×3 "a":2×3`)

	b.must(b.engine.Reshard(ctx, "c", api.Reshard{Copies: 1}))
	b.must(b.engine.CreateShardKey(ctx, "c", api.NewShardKey{Key: keyC}))
	b.must(b.engine.AbortResharding(ctx, "c"))
	c.hasShards(`2×3 "b":2×3 "a":2×3 "c":2×3`)
}

// TestKeyedWriteInterruptedBySpreading lets the new shards take over before each command of a
// request for several keys.
func TestKeyedWriteInterruptedBySpreading(t *testing.T) {
	t.Parallel()
	ops := []api.Operation{in(pointsBetween(0, 8), keyA), in(pointsBetween(8, 16), keyB), in(pointsBetween(16, 24), keyA),
		in(pointsBetween(24, 32), keyB), in(pointsBetween(32, 33), keyA),
		in(api.Operation{Kind: api.OpClearPayload, IDs: []api.PointID{api.NumberID(24)}}, keyB)}
	f := func(commandBytes int, key string) {
		for before := range 5 { // so the last operation needs a point that only the new shards have
			t.Run(fmt.Sprint(commandBytes, key, " after ", before), func(t *testing.T) {
				c := unspreadKeys(t, commandBytes)
				takeAll := func() []uint64 {
					defer c.base.write(in(api.Operation{Kind: api.OpDelete, IDs: firstIDs(33)}, keyA, keyB))
					return numbersIn(t, c.base.engine)
				}
				var early []uint64
				hook(c.base.db, before, func() error {
					c.reshard(2, func() {})
					early = takeAll()
					return nil
				})
				write := func() {
					c.base.must(testutil.ErrOf(c.base.engine.Write(t.Context(), "c", cloned(ops), api.WriteOptions{IdempotencyKey: key})))
				}
				write()
				late := takeAll()
				if key != "" {
					c.reshardWith(api.Reshard{Shards: 1, Key: &keyB}, func() {})
					write()
				}
				eachOnce(t, 33, early, late, takeAll())
			})
		}
	}
	f(0, "")
	f(0, "key")
	f(700, "key")
}

func TestDeliveredToReshardedKey(t *testing.T) {
	t.Parallel()
	c := unspreadKeys(t, 0)
	deliveredAfterResharding(t, c, "c:b", rand.Uint64())
	if n, err := c.base.engine.Count(t.Context(), "c:a", api.CountRequest{}); n != 0 || err != nil {
		t.Errorf("the other key has got %d points: %v", n, err)
	}
}

func TestReshardingOfKeysRefuses(t *testing.T) {
	t.Parallel()
	c, ctx := unspreadKeys(t, 0), t.Context()
	b, co := c.base, c.base.engine
	f := func(err error, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, expected %q", err, want)
		}
	}
	f(co.Reshard(ctx, "c", api.Reshard{Copies: 1, Key: &keyA}), "spread all its keys first")
	f(co.Reshard(ctx, "c", api.Reshard{Copies: 1, Key: &keyC}), `Shard key "c" not found`)
	ordinary := b.collection()
	early, _ := planResharding(ordinary, &ordinary.Config.Params, api.Reshard{Copies: 1})
	for i := range uint64(3) {
		b.must(co.CreateShardKey(ctx, "c", api.NewShardKey{Key: api.ShardKey{Number: i}}))
	}
	f(proposeCatalog(ctx, b.db, commands.KindSpread, early), "has changed") // it would lose the new keys
	f(co.Reshard(ctx, "c", api.Reshard{Shards: 64, Copies: 1}), "would have 320 distributed shards")
	b.must(co.Reshard(ctx, "c", api.Reshard{Shards: 50, Copies: 2}))
	f(co.CreateShardKey(ctx, "c", api.NewShardKey{Key: keyC}), "would have 300 distributed shards")
	f(co.fanout.proposeKey(ctx, ordinary, api.NewShardKey{Key: keyC}), "has changed")
	for _, k := range b.collection().Keys {
		b.must(co.DeleteShardKey(ctx, "c", k.Value))
	}
	c.hasShards("50×2")
	b.must(co.Reshard(ctx, "c", api.Reshard{Shards: 1}))
	b.restart()
	c.hasShards("1×2")
}

// TestRepeatedReshard asks for the same shards while they are copied, and afterwards.
func TestRepeatedReshard(t *testing.T) {
	t.Parallel()
	f := func(c *cluster, r, other api.Reshard) {
		t.Helper()
		b := c.base
		c.reshardWith(r, func() {
			b.must(b.engine.Reshard(t.Context(), "c", r))
			if err := b.engine.Reshard(t.Context(), "c", other); api.KindOf(err) != api.KindConflict {
				t.Errorf("%+v during %+v: %v", other, r, err)
			}
		})
		b.must(b.engine.Reshard(t.Context(), "c", r))
		if b.collection().Resharding != nil {
			t.Errorf("%+v copies the points again", r)
		}
	}
	plain, _ := unspread(t, 1, 0)
	f(plain, api.Reshard{Shards: 2, Copies: 1}, api.Reshard{Shards: 2, Copies: 2})
	f(plain, api.Reshard{Shards: 3}, api.Reshard{Shards: 2}) // the present shards will not stay
	keyed := unspreadKeys(t, 0)
	f(keyed, api.Reshard{Copies: 2}, api.Reshard{Copies: 2, Key: &keyC})
	f(keyed, api.Reshard{Shards: 3, Copies: 1, Key: &keyA}, api.Reshard{Shards: 3, Key: &keyB})
}
