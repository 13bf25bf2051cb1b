package engine

import (
	"context"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/testutil"
)

// TestRepetitionGetsFirstResult repeats writes when the checks would refuse a new request: because
// of the write's own effects, or of later changes.
func TestRepetitionGetsFirstResult(t *testing.T) {
	t.Parallel()
	for _, l := range layouts {
		c, ctx := l.cluster(t), t.Context()
		b := c.base
		b.must(testutil.ErrOf(b.engine.CreateVectorName(ctx, "c", "s", api.NewVectors{Sparse: &api.SparseParams{}})))
		sparse := upsertFirst(1, `{}`)
		sparse.Points[0].Vectors = api.Vectors{{Name: "s", Vector: api.Vector{Kind: api.SparseVector, Indices: []uint32{1}, Values: []float32{1}}}}
		set := api.Operation{Kind: api.OpSetPayload, IDs: firstIDs(4), Payload: []byte(`{"n":1}`)}
		batches := map[string][]api.Operation{
			"upsert": {upsertFirst(8, `{}`)},
			"sparse": {sparse},
			"delete": {upsertFirst(4, `{}`), set, {Kind: api.OpDelete, IDs: firstIDs(4)}},
			"filter": {upsertFirst(20, `{"n":2}`), {Kind: api.OpDelete, Filter: filterFrom(t, keyIs("n", 2))}},
		}
		requests := map[string]func(key string) (any, error){}
		for name, ops := range batches {
			for i := range ops {
				ops[i] = l.in(ops[i], tenantKeys[:2]...)
			}
			requests[name] = func(key string) (any, error) {
				return b.engine.Write(ctx, "c", cloned(ops), api.WriteOptions{IdempotencyKey: key})
			}
		}
		if !l.keyed {
			requests["memories"] = func(key string) (any, error) {
				return b.engine.StoreMemories(ctx, "c", []api.Memory{aMemory(100, "u", 1, 2)}, nil, api.WriteOptions{IdempotencyKey: key})
			}
		}
		first := map[string]any{}
		repeatAll := func(when string) {
			t.Helper()
			for name, want := range first {
				if got, err := requests[name](name); err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("%+v, %s: %s gets %v, at first %v: %v", l, when, name, got, want, err)
				}
			}
		}
		for name, request := range requests {
			var err error
			first[name], err = request(name)
			b.must(err)
			repeatAll("at once")
		}
		obstacle := func(what, refused string) {
			t.Helper()
			if _, err := requests[refused](what); err == nil {
				t.Errorf("%+v, %s: a new request is accepted", l, what)
			}
			if _, err := requests[refused]("delete"); err == nil {
				t.Errorf("%+v, %s: a request with the key of another one is accepted", l, what)
			}
			repeatAll(what)
		}
		if l.distributed && !l.keyed {
			c.reshard(3, func() {})
			repeatAll("after a resharding")
		}
		b.write(l.in(upsertFirst(2, `{}`), tenantKeys[0]))
		b.must(testutil.ErrOf(b.engine.DeleteVectorName(ctx, "c", "s")))
		obstacle("without the vector name", "sparse")
		b.must(b.engine.UpdateCollection(ctx, "c", api.CollectionUpdate{StrictMode: []byte(`{"enabled":true,"max_points_count":1}`)}))
		obstacle("in a full collection", "upsert")
	}
}

// TestKeyIsRefusedInOtherShards reuses an idempotency key for points in all shards.
func TestKeyIsRefusedInOtherShards(t *testing.T) {
	t.Parallel()
	for _, l := range layouts {
		b := l.cluster(t).base
		for i, point := range upsertFirst(8, `{}`).Points {
			op := l.in(api.Operation{Kind: api.OpUpsert, Points: []api.Point{point}}, tenantKeys[0])
			_, err := b.engine.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{IdempotencyKey: "k"})
			if i == 0 {
				b.must(err)
			} else if api.KindOf(err) != api.KindUnprocessable {
				t.Errorf("%+v, point %d: %v", l, i, err)
			}
		}
		b.has(`{}`, 1)
	}
}

// TestRepetitionCompletesBatch repeats a batch that has deleted a point which it changes first, and
// has then met a shard that was down.
func TestRepetitionCompletesBatch(t *testing.T) {
	t.Parallel()
	c := layout{shards: 2, distributed: true}.cluster(t)
	const key = "k"
	b := c.base
	home, ids := homeShard(key, 2), b.collection().ByShard(firstIDs(8))
	b.write(upsertFirst(8, `{}`))
	batch := func() error {
		return testutil.ErrOf(b.engine.Write(t.Context(), "c", []api.Operation{
			{Kind: api.OpClearPayload, IDs: ids[home]}, {Kind: api.OpDelete, IDs: ids[home]}, {Kind: api.OpDelete, IDs: ids[1-home]},
		}, api.WriteOptions{IdempotencyKey: key}))
	}
	other := b.collection().Placement[1-home].Shard
	c.setDown(other, true)
	if err := batch(); api.KindOf(err) != api.KindClosed {
		t.Fatalf("with a shard that is down: %v", err)
	}
	c.setDown(other, false)
	b.must(batch())
	b.has(`{}`, 0)
}

// TestOperationIDIsTheVersion: a client with an idempotency key gets the id of the entry that has
// changed its point. Another entry may have recorded its key.
func TestOperationIDIsTheVersion(t *testing.T) {
	t.Parallel()
	for _, l := range layouts {
		b := l.cluster(t).base
		for _, attempt := range []string{"first", "second"} {
			results, err := b.engine.Write(t.Context(), "c", []api.Operation{l.in(upsertFirst(1, `{}`), tenantKeys[0])},
				api.WriteOptions{IdempotencyKey: "k"})
			b.must(err)
			hits, err := b.engine.Search(t.Context(), "c", api.Query{Nearest: api.Near([]float32{1, 2}), Limit: 1})
			b.must(err)
			if hits[0].Version != results[0].OperationID {
				t.Errorf("%+v: the %s attempt gets the id %d, and the version is %d", l, attempt, results[0].OperationID, hits[0].Version)
			}
		}
	}
}

func homeShard(key string, shards int) int { return commands.ReceiptKeyOf(key).Home(shards) }

// TestRepetitionPassesTheLimitThatItHasReached cuts writes whose first commands fill the
// collection.
func TestRepetitionPassesTheLimitThatItHasReached(t *testing.T) {
	t.Parallel()
	f := func(shards int, distributed bool, write func(context.Context, *Coordinator, api.WriteOptions) error) {
		t.Helper()
		co := newInterruptedEngine(t, shards, distributed) // with 12 points
		limit := api.CollectionUpdate{StrictMode: []byte(`{"enabled":true,"max_points_count":13}`)}
		testutil.Must(t, co.UpdateCollection(t.Context(), "c", limit))

		keyed := api.WriteOptions{IdempotencyKey: "k"}
		if err := write(allowing(t.Context(), 3, errNotAccepted), co, keyed); api.EffectOf(err) != api.EffectUnknown {
			t.Fatalf("the first attempt ends with %v, want an unknown effect", err)
		}
		if err := write(t.Context(), co, api.WriteOptions{IdempotencyKey: "other"}); api.KindOf(err) != api.KindLimited {
			t.Errorf("a new write gets %v, want a limit", err)
		}

		testutil.Must(t, write(t.Context(), co, keyed))
		if n, err := co.Count(t.Context(), "c", api.CountRequest{}); n != 112 {
			t.Errorf("got %d points, want 112: %v", n, err)
		}
	}

	points := func(ctx context.Context, co *Coordinator, o api.WriteOptions) error {
		op := upsertFirst(200, `{"text":"some words, so that the write needs more commands"}`)
		op.Points = op.Points[100:]
		return testutil.ErrOf(co.Write(ctx, "c", []api.Operation{op}, o))
	}
	memories := func(ctx context.Context, co *Coordinator, o api.WriteOptions) error {
		return testutil.ErrOf(co.StoreMemories(ctx, "c", manyMemories(100, 100), nil, o))
	}
	for _, distributed := range []bool{false, true} {
		f(1, distributed, points)
		f(2, distributed, memories)
	}
}
