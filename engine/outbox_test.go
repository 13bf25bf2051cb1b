package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// effectsOn returns the effects of a task that writes points with this payload to a collection when
// it completes.
func effectsOn(collection, payload string, ids ...uint64) *api.Effects {
	points := make([]api.Point, len(ids))
	for i, id := range ids {
		points[i] = api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{float32(id)}),
			Payload: []byte(payload)}
	}
	return &api.Effects{Points: map[string][]api.Point{collection: points}}
}

// payloadOf returns the payload of a point, or "" if the point does not exist.
func payloadOf(t *testing.T, co *Coordinator, collection string, id uint64) string {
	t.Helper()
	found, err := co.Retrieve(t.Context(), collection, api.RetrieveRequest{IDs: []api.PointID{api.NumberID(id)}, Select: api.Selection{Payload: true}})
	if err != nil {
		t.Fatal(err)
	}
	if len(found) == 0 {
		return ""
	}
	return string(found[0].Payload)
}

// TestDeliveredOnce delivers the writes of completed tasks to ordinary and distributed collections.
// The deliveries come from two logs, and old ones are repeated later. Meanwhile, clients write to
// the same points and nodes restart. Each point must always hold its newest write.
func TestDeliveredOnce(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardNumber = 2
	if err := co.CreateCollection(t.Context(), "ordinary", config); err != nil {
		t.Fatal(err)
	}
	type sent struct {
		to uint32
		d  logentry.Delivery
	}
	var all []sent
	last := map[[2]uint64]logentry.MessageID{} // by sender and receiver
	want := map[string]string{}
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range 300 {
		collection, id := []string{"c", "ordinary"}[rng.IntN(2)], rng.Uint64N(6)
		payload := fmt.Sprintf(`{"i":%d}`, i)
		switch rng.IntN(4) {
		case 0:
			op := api.Operation{Kind: api.OpUpsert,
				Points: effectsOn(collection, payload, id).Points[collection]}
			if _, err := co.Write(t.Context(), collection, []api.Operation{op}, api.WriteOptions{}); err != nil {
				t.Fatal(err)
			}
			want[fmt.Sprint(collection, id)] = payload
		case 1:
			if len(all) > 0 {
				again := all[rng.IntN(len(all))]
				if r, err := co.Deliver(t.Context(), again.to, again.d); err != nil ||
					r.Last != last[[2]uint64{again.d.From, uint64(again.to)}] {
					t.Fatalf("a delivery that came before: %+v, %v", r, err)
				}
			}
		case 2:
			if rng.IntN(10) == 0 {
				for _, shard := range c.shards {
					shard.restart()
				}
				c.base.restart()
				co = c.base.engine
				useShards(co, c)
			}
		default:
			from := 100 + rng.Uint64N(2)
			w, err := co.PrepareWrites(t.Context(), effectsOn(collection, payload, id), true)
			if err != nil || len(w.Own) > 0 || len(w.Outbox) != 1 {
				t.Fatalf("%+v, %v", w, err)
			}
			to := w.Outbox[0].To
			d := logentry.Delivery{From: from, After: last[[2]uint64{from, uint64(to)}], Messages: w.Outbox}
			if r, err := co.Deliver(t.Context(), to, d); err != nil || r != (logentry.Delivered{Last: w.Outbox[0].ID}) {
				t.Fatalf("%+v, %v", r, err)
			}
			last[[2]uint64{from, uint64(to)}] = w.Outbox[0].ID
			all = append(all, sent{to, d})
			want[fmt.Sprint(collection, id)] = payload
		}
		for id := range uint64(6) {
			for _, collection := range []string{"c", "ordinary"} {
				if payload, written := want[fmt.Sprint(collection, id)]; written &&
					payloadOf(t, co, collection, id) != payload {
					t.Fatalf("step %d: point %d of %s has %s, want %s", i, id, collection,
						payloadOf(t, co, collection, id), payload)
				}
			}
		}
	}
}

// TestDeliveredTooLate delivers points whose collection or vector name was dropped after the task
// completed. They must not end up in a new collection of the same name.
func TestDeliveredTooLate(t *testing.T) {
	_, co := threeShards(t)
	ctx := context.Background()
	ordinary := api.DefaultCollectionConfig(1, api.Dot)
	ordinary.Params.SparseVectors = map[string]api.SparseParams{"s": {}}
	for _, name := range []string{"stays", "goes"} {
		if err := co.CreateCollection(ctx, name, ordinary); err != nil {
			t.Fatal(err)
		}
	}
	distributed := effectsOn("c", `{"late":true}`, 1, 2, 3, 4)
	effects := effectsOn("stays", `{"late":true}`, 1)
	effects.Points["stays"][0].Vectors = append(effects.Points["stays"][0].Vectors,
		api.NamedVector{Name: "s", Vector: api.Sparse([]uint32{1}, []float32{1})})
	effects.Points["goes"], effects.Points["c"] = effectsOn("goes", `{}`, 1).Points["goes"], distributed.Points["c"]
	w, err := co.PrepareWrites(ctx, effects, true)
	if err != nil || len(w.Outbox) < 2 || w.Outbox[0].To != logentry.ClusterLog {
		t.Fatalf("%+v, %v", w, err)
	}
	if _, err := co.DeleteVectorName(ctx, "stays", "s"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"goes", "c"} {
		if _, err := co.DeleteCollection(ctx, name); err != nil {
			t.Fatal(err)
		}
		// A new collection with the same name.
		if err := co.CreateCollection(ctx, name, api.DefaultCollectionConfig(1, api.Dot)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range w.Outbox {
		r, err := co.Deliver(ctx, w.Outbox[i].To, logentry.Delivery{From: 100, Messages: w.Outbox[i : i+1]})
		if err != nil || r.Lost != 1 || r.Last != w.Outbox[i].ID {
			t.Errorf("%+v, %v", r, err)
		}
	}
	found, err := co.Retrieve(ctx, "stays", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(1)}, Select: api.Selection{Payload: true, Vectors: true}})
	if err != nil || len(found) != 1 || len(found[0].Vectors) != 1 {
		t.Errorf("a point one of whose vectors was dropped: %+v, %v", found, err)
	}
	for _, name := range []string{"goes", "c"} {
		if n, err := co.Count(ctx, name, api.CountRequest{}); err != nil || n != 0 {
			t.Errorf("a collection that took the place of another has %d of its points: %v", n, err)
		}
	}
}

// TestOutboxMessagesArePrepared checks that PrepareWrites refuses all writes that would fail later,
// and that it assigns each write to the right log.
func TestOutboxMessagesArePrepared(t *testing.T) {
	c, co := threeShards(t)
	ctx := t.Context()
	if err := co.CreateCollection(ctx, "ordinary", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
	wrong := effectsOn("c", `{}`, 1)
	wrong.Points["c"][0].Vectors = api.Unnamed([]float32{1, 2})
	if _, err := co.PrepareWrites(ctx, wrong, false); api.KindOf(err) != api.KindInvalid {
		t.Errorf("a vector of two components: %v", err)
	}
	if _, err := co.PrepareWrites(ctx, effectsOn("none", `{}`, 1), true); api.KindOf(err) != api.KindNotFound {
		t.Errorf("a collection that there is not: %v", err)
	}
	v := api.Dense([]float32{1})
	both := effectsOn("ordinary", `{}`, 1)
	both.Memories = &api.MemoryEffects{Collection: "c", Memories: []api.Memory{{Text: "x", Vector: &v}}}
	w, err := co.PrepareWrites(ctx, both, false)
	if err != nil || len(w.Own) == 0 || len(w.Outbox) != 1 || len(w.Memories) != 1 {
		t.Fatalf("%+v, %v", w, err)
	}
	w.Release()
	before, err := co.Count(ctx, "c", api.CountRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := co.Deliver(ctx, w.Outbox[0].To, logentry.Delivery{Messages: w.Outbox}); err != nil || r.Lost != 0 {
		t.Errorf("%+v, %v", r, err)
	}
	if after, err := co.Count(ctx, "c", api.CountRequest{}); err != nil || after != before+1 {
		t.Errorf("%d memories are there, want 1: %v", after-before, err)
	}
	both.Memories.Collection, both.Memories.Dedup = "ordinary", &api.MemoryDedup{}
	if _, err := co.PrepareWrites(ctx, both, true); api.KindOf(err) != api.KindUnsupported {
		t.Errorf("memories of a team's task with a dedup: %v", err)
	}
	useShards(co, nil)
	if _, err := co.PrepareWrites(ctx, effectsOn("c", `{}`, 1), false); api.CodeOf(err) != api.CodeShardUnavailable {
		t.Errorf("points for a distributed collection of a backup, on a server of its own: %v", err)
	}
	useShards(co, c)
	// A shard must refuse an outbox message if it does not know the collection's definition that the
	// outbox message was made for.
	if shard := c.shards[w.Outbox[0].To]; shard != nil {
		col, err := co.catalog.Resolve("c")
		if err != nil {
			t.Fatal(err)
		}
		others := elsewhere{}
		ahead := *col
		ahead.Revision++
		if err := others.addDistributed(&ahead.ShardMap, ahead.Revision, 0, []api.Operation{pointsTo(30)}); err != nil {
			t.Fatal(err)
		}
		messages, err := others.messages()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := co.Deliver(ctx, messages[0].To, logentry.Delivery{From: 1, Messages: messages[:1]}); api.KindOf(err) != api.KindClosed {
			t.Errorf("a shard that is behind its collection took an intent: %v", err)
		}
	}
}

// TestSourcesAreBounded checks that a node remembers a limited number of sending logs, and forgets
// the one that has been silent for longest.
func TestSourcesAreBounded(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	w, err := co.PrepareWrites(t.Context(), effectsOn("c", `{}`, 1), true)
	if err != nil {
		t.Fatal(err)
	}
	shard := c.shards[w.Outbox[0].To]
	for from := range uint64(sourcesMax + 5) {
		if _, err := shard.db.Receive(t.Context(), logentry.Delivery{From: from, Messages: w.Outbox}); err != nil {
			t.Fatal(err)
		}
	}
	shard.restart()
	if n := len(shard.db.sources); n != sourcesMax {
		t.Errorf("%d logs are remembered, want %d", n, sourcesMax)
	}
	for _, gone := range []uint64{0, 4} {
		if _, ok := shard.db.sources[gone]; ok {
			t.Errorf("log %d is remembered, and others came later", gone)
		}
	}
}
