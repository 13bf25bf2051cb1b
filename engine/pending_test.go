package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// accept writes operations, and does not wait for pending ones.
func (b *fieldBench) accept(ops ...api.Operation) error {
	_, err := b.engine.Write(context.Background(), "c", ops, api.WriteOptions{NoWait: true})
	return err
}

// listed returns all points as text, without their versions.
func (b *fieldBench) listed() (text string) {
	page, err := b.engine.Scroll(context.Background(), "c", api.ScrollRequest{Limit: 100, Select: api.Selection{Payload: true, Vectors: true}})
	b.must(err)
	for _, p := range page.Points {
		text += fmt.Sprintf("%s %d %s\n", p.ID, len(p.Vectors), p.Payload)
	}
	return text
}

// TestPendingWritesKeepTheirPlace gives two DBs the same random writes. In one of them, writes by
// filter stay pending during later writes, changes of the leader and power cuts. In the end, both
// must have the same points.
func TestPendingWritesKeepTheirPlace(t *testing.T) {
	t.Parallel()
	for range 4 {
		seed := rand.Uint64()
		rng := rand.New(rand.NewPCG(seed, 1))
		shards := 1 + rng.IntN(2)
		whole, parts := newLimitedBench(t, shards, 0), newLimitedBench(t, shards, 1000)
		if rng.IntN(2) == 0 {
			parts.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
		}
		overtaken := 0
		for step := 0; step < 60 || overtaken == 0; step++ {
			switch rng.IntN(12) {
			case 0:
				parts.cut(rng.IntN(101), rng.Uint64())
			case 1:
				parts.db.Lead(true)
			default:
				parts.db.Lead(false)
			}
			op, pending := randomOperation(t, rng), len(parts.db.pending.committed())
			if pending == api.MaxPendingWrites {
				continue
			}
			overtaken += pending
			whole.write(op())
			if err := parts.accept(op()); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		parts.db.Lead(true)
		parts.must(parts.engine.AwaitWrites(t.Context(), "c", 0))
		if got, want := parts.listed(), whole.listed(); got != want {
			t.Fatalf("seed %d: the points are\n%s\nexpected\n%s", seed, got, want)
		}
		parts.check(fmt.Sprint("seed ", seed))
	}
}

// randomOperation returns a function that makes the same operation each time. The operation cannot
// be refused, and its filter often depends on earlier operations.
func randomOperation(t *testing.T, rng *rand.Rand) func() api.Operation {
	seed := rng.Uint64()
	return func() api.Operation {
		rng := rand.New(rand.NewPCG(seed, 2))
		value := fmt.Appendf(nil, `{"n":%d,"at %d":1}`, rng.IntN(3), rng.IntN(100))
		filter := filterFrom(t, []string{keyIs("n", rng.IntN(3)), `{"must":[{"has_vector":""}]}`, `{}`}[rng.IntN(8)/3])
		switch rng.IntN(10) {
		case 0:
			return api.Operation{Kind: api.OpDelete, Filter: filter}
		case 1:
			return api.Operation{Kind: api.OpDeleteVectors, Filter: filter, Keys: []string{""}}
		case 2:
			return api.Operation{Kind: api.OpDeletePayload, Filter: filter, Keys: []string{"n"}}
		case 3, 4, 5:
			return api.Operation{Kind: api.OpSetPayload, Filter: filter, Payload: value}
		}
		op := upsertFirst(40, string(value))
		rng.Shuffle(len(op.Points), func(i, j int) { op.Points[i], op.Points[j] = op.Points[j], op.Points[i] })
		op.Points, op.UpdateMode = op.Points[:1+rng.IntN(20)], api.UpdateMode(rng.IntN(4)%3)
		return op
	}
}

// TestBurstOfPendingWrites sends many more writes by filter than may be pending. All must succeed,
// the waiting ones must stay out of the log, and a quiet tenant must not wait for all of them.
func TestBurstOfPendingWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 8 * api.MaxPendingWrites
		b := newLimitedBench(t, 1, 1000)
		b.write(upsertFirst(10, `{}`))
		b.db.Lead(false)
		before := b.log.last

		var requests sync.WaitGroup
		ids := make([]uint64, writes+1)
		send := func(i int, tenant string) {
			op := api.Operation{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: fmt.Appendf(nil, `{"k%d":1}`, i)}
			requests.Go(func() {
				results, err := b.engine.Write(reqctx.WithTenant(t.Context(), tenant), "c", []api.Operation{op}, api.WriteOptions{})
				if err != nil {
					t.Errorf("write %d: %v", i, err)
					return
				}
				ids[i] = results[0].OperationID
			})
			synctest.Wait()
		}
		for i := range writes {
			send(i, "loud")
		}
		send(writes, "quiet")
		time.Sleep(time.Minute)
		if commands := b.log.last - before; commands > api.MaxPendingWrites {
			t.Errorf("%d commands while there is no room, want %d", commands, api.MaxPendingWrites)
		}

		b.db.Lead(true)
		requests.Wait()
		for i := range ids {
			b.has(keyIs(fmt.Sprint("k", i), 1), 10)
		}
		if ids[writes] > ids[api.MaxPendingWrites+1] {
			t.Error("the quiet tenant has waited for more than one write of the loud one")
		}
		if !b.db.pending.turns.Idle() {
			t.Error("lines are left")
		}
	})
}

// TestPendingWriteAfterTimeout follows a batch whose request ends while no node leads.
func TestPendingWriteAfterTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newLimitedBench(t, 2, 1000)
		b.write(upsertFirst(50, `{"tenant":"a"}`))
		b.db.Lead(false)
		batch := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := b.engine.Write(ctx, "c", []api.Operation{{Kind: api.OpDelete, Filter: filterFrom(t, keyIs("tenant", "a"))},
				upsertFirst(3, `{"tenant":"a"}`)}, api.WriteOptions{IdempotencyKey: "k"})
			return err
		}
		for range 2 {
			if err := batch(); api.CodeOf(err) != api.CodeWritePending {
				t.Errorf("the delete cannot continue: %v", err)
			}
		}
		info, err := b.engine.CollectionInfo("c")
		if p := info.PendingWrites; err != nil || len(p) != 1 || p[0].Operation != "delete" || p[0].Done != 3 || info.Status != api.StatusYellow {
			t.Errorf("status %s, pending %+v: %v", info.Status, p, err)
		}
		set := api.Operation{Kind: api.OpSetPayload, IDs: firstIDs(4)[3:], Payload: []byte(`{"n":1}`)}
		if err := b.accept(set); api.KindOf(err) != api.KindNotFound {
			t.Errorf("a change of a point that is being deleted: %v", err)
		}
		set.IDs, set.Filter = nil, &api.Filter{}
		for range api.MaxPendingWrites - 1 {
			b.must(b.accept(set))
		}
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = b.engine.Write(soon, "c", []api.Operation{set}, api.WriteOptions{NoWait: true})
		if api.KindOf(err) != api.KindTimeout || api.CodeOf(err) == api.CodeWritePending {
			t.Errorf("too many pending writes: %v", err)
		}
		b.restart()
		b.must(batch())
		b.has(`{}`, 3)
		b.has(keyIs("n", 1), 3)

		b.write(upsertFirst(50, `{}`))
		b.db.Lead(false)
		b.must(b.accept(set))
		_, err = b.engine.DeleteCollection(t.Context(), "c")
		b.must(err)
		if p := b.db.pending.committed(); len(p) > 0 {
			t.Errorf("a deleted collection has pending writes: %+v", p)
		}
	})
}

// TestForgetInParts forgets more memories than fit in a command, and stores one of them again
// meanwhile. The doomed memory must not count as its duplicate.
func TestForgetInParts(t *testing.T) {
	t.Parallel()
	b := newLimitedBench(t, 1, 2000)
	store := func(text string, dedup *api.MemoryDedup) {
		v := api.Dense([]float32{1, 0})
		_, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{{Text: text, Vector: &v, Scope: api.MemoryScope{UserID: "u"}}},
			dedup, api.WriteOptions{})
		b.must(err)
	}
	for i := range 30 {
		store(fmt.Sprint("fact ", i), nil)
	}
	b.db.Lead(false)
	forgotten := make(chan int)
	go func() {
		n, err := b.engine.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: api.MemoryScope{UserID: "u"}})
		if err != nil {
			t.Error(err)
		}
		forgotten <- n
	}()
	testutil.Eventually(t, "the write is accepted", func() bool { return len(b.db.pending.committed()) == 1 })
	store("fact 1", &api.MemoryDedup{Action: api.DedupSkip})
	b.db.Lead(true)
	if n := <-forgotten; n != 30 {
		t.Errorf("%d memories were forgotten", n)
	}
	b.has(`{}`, 1)
}

// TestPendingWriteWhileResharding checks that no shard is replaced before its pending write has
// ended, and that the request waits for all shards.
func TestPendingWriteWhileResharding(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.commandBytes = 1000
	co, config := c.base.engine, api.DefaultCollectionConfig(2, api.Dot)
	config.Params.ShardNumber, config.Params.Distributed = 2, true
	c.base.must(co.CreateCollection(t.Context(), "c", config))
	c.base.write(upsertFirst(60, `{}`))
	from := c.follow().Shards[1]
	slow := c.Shard(from).(*DB)
	slow.Lead(false)
	written := make(chan struct{})
	go func() {
		defer close(written)
		c.base.write(api.Operation{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: []byte(`{"n":1}`)})
		c.base.has(keyIs("n", 1), 60)
	}()
	testutil.Eventually(t, "only the second shard has a pending write", func() bool {
		info, err := co.CollectionInfo("c")
		return err == nil && len(info.PendingWrites) == 1 && *info.PendingWrites[0].Shard == 1
	})
	c.reshard(3, func() {
		p := c.follow()
		if p.Resharding.Step > 1 {
			return
		}
		// Copy to shards of no importance, to see what the copier reports.
		ctx, cancel := context.WithCancel(t.Context())
		other, steps := c.bench().db, 0
		c.base.must(other.Follow(ctx, p.Definition(p.Resharding.ID())))
		_ = slow.CopyTo(ctx, from.Shard, p.Resharding.ID(), []reshard.Target{other}, func(s reshard.CopyStatus) {
			if s.Near {
				t.Error("the copies are nearly complete although a write is pending")
			}
			if steps++; steps == 5 {
				cancel()
			}
		})
		cancel()
		slow.Lead(true)
	})
	<-written
	c.base.has(keyIs("n", 1), 60)
}
