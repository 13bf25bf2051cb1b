package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/memory"
	"github.com/vectord/vectord/engine/placed"
	"github.com/vectord/vectord/engine/reshard"
	"github.com/vectord/vectord/engine/snapshot"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/internal/eventually"
)

// reshard changes the number of shards of the collection "c", as the leaders of a cluster would do.
// The function meanwhile runs while the points are being copied.
func (c *cluster) reshard(shards int, meanwhile func()) {
	c.t.Helper()
	db := c.base.db
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if err := db.Reshard(ctx, "c", shards); err != nil {
		c.t.Fatal(err)
	}
	p := c.follow()
	var targets []reshard.Target
	for _, to := range p.Resharding.Shards {
		targets = append(targets, c.Shard(to))
	}
	copied := make([]atomic.Pointer[reshard.CopyStatus], len(p.Shards))
	var copying sync.WaitGroup
	for i, from := range p.Shards {
		shard := c.Shard(from).(*DB)
		copying.Go(func() {
			// Two copiers compete, as if the lead had just changed.
			var other sync.WaitGroup
			for range 2 {
				other.Go(func() {
					for ctx.Err() == nil {
						err := shard.CopyTo(ctx, from.Shard, p.Resharding.Shards[0].Shard, targets, func(s reshard.CopyStatus) { copied[i].Store(&s) })
						if err != nil && ctx.Err() == nil && vectord.KindOf(err) != vectord.KindConflict {
							c.t.Error(err)
							return
						}
					}
				})
			}
			other.Wait()
		})
	}
	await := func(what string, holds func(*reshard.CopyStatus) bool) {
		c.t.Helper()
		for i := range copied {
			eventually.True(c.t, what, func() bool { s := copied[i].Load(); return s != nil && holds(s) })
		}
	}
	meanwhile()
	await("nearly all points are copied", func(s *reshard.CopyStatus) bool { return s.Near })
	c.step(1, SealShards)
	c.step(2, OpenShards) // as if it had taken too long
	meanwhile()
	c.step(3, SealShards)
	await("all is copied", func(s *reshard.CopyStatus) bool { return s.Complete && s.Step == 4 })
	c.step(4, ReplaceShards)
	cancel()
	copying.Wait()
}

// step takes a step of the running change of the number of shards, and tells all shards.
func (c *cluster) step(of uint32, action ReshardingAction) {
	c.t.Helper()
	if err := c.base.db.StepResharding(context.Background(), "c", c.at(of), action); err != nil {
		c.t.Fatal(err)
	}
	c.follow()
}

// at returns the running change of the number of shards, as it was at the given step.
func (c *cluster) at(step uint32) *reshard.Change {
	c.t.Helper()
	col, err := c.base.db.catalog.Resolve("c")
	if err != nil || col.Resharding == nil {
		c.t.Fatalf("the number of shards does not change (%v)", err)
	}
	return &reshard.Change{Shards: col.Resharding.Shards, Step: step}
}

// follow sends all shards of the collection "c" their definitions.
func (c *cluster) follow() PlacedCollection {
	c.t.Helper()
	placed, _, err := c.base.db.PlacedCollections()
	if err != nil {
		c.t.Fatal(err)
	}
	p := placed[slices.IndexFunc(placed, func(p PlacedCollection) bool { return p.Name == "c" })]
	if p.Resharding == nil {
		p.Resharding = &reshard.Change{}
	}
	for definition, shards := range map[string][]vectord.ShardPlacement{
		string(p.Definition): p.Shards, string(p.NewDefinition): p.Resharding.Shards} {
		for _, shard := range shards {
			if err := c.Shard(shard).Follow(context.Background(), []byte(definition)); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	return p
}

// TestReshardedIsAsOne changes the number of shards during writes, and compares all results with
// those of an ordinary collection.
func TestReshardedIsAsOne(t *testing.T) {
	t.Parallel()
	w, c := newTwins(t, rand.Uint64(), 1+rand.IntN(4))
	w.fill("c")
	w.fill("other")
	for _, shards := range []int{5, 2, 1, 3} {
		if info, err := w.placed.CollectionInfo("c"); err == nil && len(info.Placement) == shards {
			continue
		}
		c.reshard(shards, func() {
			if info, err := w.placed.CollectionInfo("c"); err != nil || info.Resharding == nil || info.Resharding.Shards != shards {
				t.Errorf("seed %d: while the number changes to %d: %+v, %v", w.seed, shards, info.Resharding, err)
			}
			for i := range 15 {
				w.write("c", fmt.Sprint(shards, " ", i, " ", rand.Uint64()), w.operation())
				w.read()
			}
		})
		info, err := w.placed.CollectionInfo("c")
		if err != nil || len(info.Placement) != shards || info.Config.Params.ShardNumber != shards {
			t.Fatalf("seed %d: %+v, %v", w.seed, info, err)
		}
		for range 20 {
			w.search()
		}
		w.batch()
		w.read()
		w.facet()
		w.groups()
		w.write("c", "", w.operation())
	}
}

// TestSnapshotWhileResharding recovers a snapshot that was made while the number of shards changed.
func TestSnapshotWhileResharding(t *testing.T) {
	t.Parallel()
	w, c := newTwins(t, 2*rand.Uint64N(1<<62), 3)
	w.placed.snapshots.dir = snapshot.Dir(t.TempDir())
	w.fill("c")
	var s vectord.Snapshot
	c.reshard(5, func() {
		w.write("c", "", w.operation())
		var err error
		if s, err = w.placed.CreateSnapshot(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
	})
	alone := c.bench().db
	if err := alone.RestoreNode(t.Context(), filepath.Join(string(w.placed.snapshots.dir), s.Name)); err != nil {
		t.Fatal(err)
	}
	if col := alone.catalog.Collections["c"]; col.Resharding != nil || len(col.Shards) != 3 {
		t.Errorf("%d shards are recovered, which others replace: %+v", len(col.Shards), col.Resharding)
	}
	w.placed = alone
	for range 20 {
		w.search()
	}
	w.read()
	w.write("c", "", w.operation())
}

// TestRecoverElsewhere checks that a snapshot cannot contain a collection without its points.
func TestRecoverElsewhere(t *testing.T) {
	ordinary := catalog.Meta{Name: "c", Config: vectord.DefaultCollectionConfig(1, vectord.Dot), Shards: make([]catalog.ShardMeta, 1)}
	placed, replaced := ordinary, ordinary
	placed.Placement = []vectord.ShardPlacement{{Shard: 1}}
	replaced.Resharding = &reshard.Change{Sealed: true}
	if err := checkRecovered(ordinary); err != nil {
		t.Error(err)
	}
	for _, m := range []catalog.Meta{placed, replaced} {
		if err := checkRecovered(m); vectord.KindOf(err) != vectord.KindInvalid {
			t.Errorf("%+v: %v", m, err)
		}
	}
}

// TestChangesWhileResharding changes the definition of a collection while its number of shards
// changes. Only vector names must stay as they are.
func TestChangesWhileResharding(t *testing.T) {
	t.Parallel()
	c, db := threeShards(t)
	names := func() {
		t.Helper()
		_, created := db.CreateVectorName(t.Context(), "c", "later", vectord.NewVectors{Sparse: &vectord.SparseParams{}})
		_, deleted := db.DeleteVectorName(t.Context(), "c", "")
		for _, err := range []error{created, deleted} {
			const want = "the vector names of `c` cannot change while its number of shards does: wait, or abort that change"
			if vectord.KindOf(err) != vectord.KindConflict || err.Error() != want {
				t.Errorf("a vector name changes: %v", err)
			}
		}
	}
	changes := func(n int) map[string]func(context.Context) error {
		field, alias := fmt.Sprint("n", n), vectord.Alias{Name: fmt.Sprint("alias", n), Collection: "c"}
		return map[string]func(context.Context) error{
			"settings": func(ctx context.Context) error {
				return db.UpdateCollection(ctx, "c", vectord.CollectionUpdate{Metadata: fmt.Appendf(nil, `{"n":%d}`, n)})
			},
			"new index": func(ctx context.Context) error {
				return second(db.CreateFieldIndex(ctx, "c", field, vectord.FieldSchema{Type: vectord.FieldInteger}, false))
			},
			"old index": func(ctx context.Context) error { return second(db.DeleteFieldIndex(ctx, "c", "old")) },
			"alias": func(ctx context.Context) error {
				return db.UpdateAliases(ctx, []vectord.AliasAction{{Create: &alias}})
			},
		}
	}
	check := func(n int) {
		t.Helper()
		info, err := db.CollectionInfo(fmt.Sprint("alias", n))
		if _, there := info.Fields[fmt.Sprint("n", n)]; err != nil || !there || string(info.Config.Metadata) != fmt.Sprintf(`{"n":%d}`, n) {
			t.Errorf("after change %d: %+v, %v", n, info, err)
		}
		if _, there := info.Fields["old"]; there {
			t.Error("a deleted index is there")
		}
	}
	c.base.index("old", vectord.FieldSchema{Type: vectord.FieldInteger}, true)
	n := 0
	c.reshard(2, func() {
		names()
		n++
		for what, change := range changes(n) {
			if err := change(t.Context()); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
		check(n)
	})
	check(n)

	// While the new shards take over, changes wait for them.
	c.base.index("old", vectord.FieldSchema{Type: vectord.FieldInteger}, true)
	if err := db.Reshard(t.Context(), "c", 4); err != nil {
		t.Fatal(err)
	}
	if err := db.StepResharding(t.Context(), "c", c.at(1), SealShards); err != nil {
		t.Fatal(err)
	}
	names()
	ended, end := context.WithCancel(t.Context())
	end()
	n++
	for what, change := range changes(n) {
		if err := change(ended); what != "alias" && (vectord.KindOf(err) != vectord.KindTimeout ||
			!strings.Contains(err.Error(), "the number of shards is changing")) {
			t.Errorf("%s has not waited: %v", what, err)
		}
	}
	var waiting sync.WaitGroup
	for what, change := range changes(n) {
		waiting.Go(func() {
			if err := change(t.Context()); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
	if err := db.StepResharding(t.Context(), "c", c.at(2), ReplaceShards); err != nil {
		t.Fatal(err)
	}
	waiting.Wait()
	check(n)
}

// TestReshardedIdempotency repeats writes that shards got before others replaced them.
func TestReshardedIdempotency(t *testing.T) {
	t.Parallel()
	c, db := threeShards(t)
	ids := make([]vectord.PointID, 30)
	for i := range ids {
		ids[i] = vectord.NumberID(uint64(i))
	}
	all := &vectord.Filter{Must: []vectord.Condition{memory.OnField("n",
		vectord.FieldCondition{Range: &vectord.Range{GTE: new(vectord.IntNumber(0))}})}}
	mark := func(value int, filter *vectord.Filter) vectord.Operation {
		op := vectord.Operation{Kind: vectord.OpSetPayload, Payload: fmt.Appendf(nil, `{"mark":%d}`, value), Filter: filter}
		if filter == nil {
			op.IDs = ids
		}
		return op
	}
	write := func(key string, want vectord.Kind, fails bool, ops ...vectord.Operation) {
		t.Helper()
		if _, err := db.Write(t.Context(), "c", ops, vectord.WriteOptions{IdempotencyKey: key}); (err != nil) != fails ||
			fails && vectord.KindOf(err) != want {
			t.Errorf("write %q: %v", key, err)
		}
	}
	marked := func(value, want int) {
		t.Helper()
		f := &vectord.Filter{Must: []vectord.Condition{memory.OnField("mark",
			vectord.FieldCondition{Match: &vectord.Match{Value: &vectord.Scalar{Kind: vectord.ScalarInt, Int: int64(value)}}})}}
		if n, err := db.Count(t.Context(), "c", f); err != nil || n != want {
			t.Errorf("%d points are marked with %d, want %d: %v", n, value, want, err)
		}
	}
	points := func(mark int) vectord.Operation {
		op := pointsTo(30)
		for i := range op.Points {
			op.Points[i].Payload = fmt.Appendf(nil, `{"n":%d,"mark":%d}`, i, mark)
		}
		return op
	}
	write("complete", 0, false, mark(1, nil))
	write("complete filter", 0, false, mark(2, all))
	col := c.base.collection()
	lost := 0 // the place of a shard that records neither of the following keys for the whole request
	for lost == (&placed.Write{Key: "points"}).Home(3) || lost == (&placed.Write{Key: "filter"}).Home(3) {
		lost++
	}
	lacking := len(col.ByPlace(ids)[lost])
	c.setDown(col.Placement[lost].Shard, true)
	write("points", vectord.KindClosed, true, points(3))
	write("filter", vectord.KindClosed, true, mark(4, all))
	c.setDown(col.Placement[lost].Shard, false)
	marked(4, 30-lacking)
	for i, shards := range []int{5, 1, 2} {
		c.reshard(shards, func() {})
		write("", 0, false, mark(10+i, nil))
		write("complete", 0, false, mark(1, nil))
		write("complete filter", 0, false, mark(2, all))
		write("complete", vectord.KindUnprocessable, true, mark(5, nil))
		marked(10+i, 30)
	}
	// Only the shard that was down has not applied these, so only its points change.
	write("points", vectord.KindUnprocessable, true, points(5))
	write("points", 0, false, points(3))
	marked(3, lacking)
	write("filter", 0, false, mark(4, all))
	marked(4, lacking)
	marked(12, 30-lacking)
	write("", 0, false, mark(20, nil))
	write("points", 0, false, points(3))
	write("filter", 0, false, mark(4, all))
	marked(20, 30)
}

// TestDeliveredAfterResharding delivers writes of completed tasks whose shards have been replaced
// in the meantime. Each must have its effect once, and in order.
func TestDeliveredAfterResharding(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	c, db := threeShards(t)
	type queue struct { // the intents of one log for one shard
		from      uint64
		to        uint32
		waiting   []crosslog.Intent
		last      crosslog.IntentID
		delivered []crosslog.Delivery
	}
	queues := map[[2]uint64]*queue{}
	payloads := map[crosslog.IntentID]map[uint64]string{} // by intent: the payloads of its points
	want := map[uint64]string{}
	for i := range 240 {
		if i%80 == 40 {
			c.reshard([]int{4, 2, 5}[i/80], func() {})
		}
		payload := fmt.Sprintf(`{"i":%d}`, i)
		switch rng.IntN(5) {
		case 0: // a client writes
			id := rng.Uint64N(8)
			c.base.write(vectord.Operation{Kind: vectord.OpUpsert, Points: effectsOn("c", payload, id).Points["c"]})
			want[id] = payload
		case 1, 2: // a task is completed
			ids := []uint64{rng.Uint64N(8), 8 + rng.Uint64N(8)}
			w, err := db.PrepareWrites(t.Context(), effectsOn("c", payload, ids...), true)
			if err != nil {
				t.Fatal(err)
			}
			from := 100 + rng.Uint64N(2)
			for _, intent := range w.Intents {
				of := [2]uint64{from, uint64(intent.To)}
				if queues[of] == nil {
					queues[of] = &queue{from: from, to: intent.To}
				}
				queues[of].waiting = append(queues[of].waiting, intent)
				payloads[intent.ID] = map[uint64]string{ids[0]: payload, ids[1]: payload}
			}
		case 3: // some intents are delivered
			for _, q := range queues {
				n := min(len(q.waiting), 1+rng.IntN(3))
				if n == 0 {
					continue
				}
				d := crosslog.Delivery{From: q.from, After: q.last, Intents: q.waiting[:n:n]}
				r, err := db.Deliver(t.Context(), q.to, d)
				if err != nil || r.Last != q.waiting[n-1].ID || r.Lost > 0 {
					t.Fatalf("%+v, %v", r, err)
				}
				for _, intent := range d.Intents {
					for id, payload := range payloads[intent.ID] {
						if slices.ContainsFunc(pointsOfIntent(t, intent), func(p vectord.PointID) bool { return p.Number() == id }) {
							want[id] = payload
						}
					}
				}
				q.last, q.waiting, q.delivered = r.Last, q.waiting[n:], append(q.delivered, d)
				break
			}
		default: // an old delivery comes again
			for _, q := range queues {
				if len(q.delivered) > 0 {
					r, err := db.Deliver(t.Context(), q.to, q.delivered[rng.IntN(len(q.delivered))])
					if err != nil || r.Last != q.last {
						t.Fatalf("a delivery that came before: %+v, %v", r, err)
					}
				}
			}
		}
		for id, payload := range want {
			if got := payloadOf(t, db, "c", id); got != payload {
				t.Fatalf("step %d: point %d has %s, want %s", i, id, got, payload)
			}
		}
	}
}

// pointsOfIntent returns the ids of the points that an intent writes.
func pointsOfIntent(t *testing.T, i crosslog.Intent) (ids []vectord.PointID) {
	r := binary.Reader{Rest: i.Writes}
	r.Uvarint()
	for len(r.Rest) > 0 {
		_, body, err := commands.Split(r.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		w, err := commands.DecodeWrite(body)
		if err != nil {
			t.Fatal(err)
		}
		for _, op := range w.Operations {
			for _, p := range op.Points {
				ids = append(ids, p.ID)
			}
		}
	}
	return ids
}

// TestParcelsInOrder sends parcels that another node has made before it lost the lead. They must
// not bring back older points.
func TestParcelsInOrder(t *testing.T) {
	c, _ := threeShards(t)
	shard := c.Shard(c.base.collection().Placement[0])
	take := func(after crosslog.ParcelID, step uint32, complete bool, payload string) (id crosslog.ParcelID, accepted bool) {
		t.Helper()
		id = reshard.NewID()
		got, err := shard.Take(t.Context(), crosslog.Parcel{From: 99, After: after,
			Copied:     crosslog.Copied{Last: id, Step: step, Complete: complete},
			Operations: []vectord.Operation{{Kind: vectord.OpUpsert, Points: effectsOn("c", payload, 1000).Points["c"]}}})
		if err != nil {
			t.Fatal(err)
		}
		return id, got.Last == id
	}
	of := func() string {
		t.Helper()
		found, err := shard.Retrieve(t.Context(), "c", []vectord.PointID{vectord.NumberID(1000)}, vectord.Selection{Payload: true})
		if err != nil || len(found) != 1 {
			t.Fatalf("%v, %v", found, err)
		}
		return string(found[0].Payload)
	}
	first, ok := take(crosslog.ParcelID{}, 1, false, `{"i":1}`)
	if !ok {
		t.Fatal("the first parcel was refused")
	}
	if _, ok := take(crosslog.ParcelID{}, 1, false, `{"i":0}`); ok || of() != `{"i":1}` {
		t.Errorf("a parcel that does not follow the last one was accepted: %s", of())
	}
	last, ok := take(first, 2, true, `{"i":2}`)
	if !ok || of() != `{"i":2}` {
		t.Errorf("the last parcel was refused: %s", of())
	}
	for step := range uint32(2) {
		if _, ok := take(last, 1+step, false, `{"i":0}`); ok || of() != `{"i":2}` {
			t.Errorf("a parcel of step %d was accepted after the shard was complete in step 2: %s", 1+step, of())
		}
	}
	if _, ok := take(last, 3, false, `{"i":3}`); !ok || of() != `{"i":3}` {
		t.Errorf("a parcel was refused after the replaced shard was opened again: %s", of())
	}
}

// sealedLog is the log of a shard that is sealed while it applies a request.
type sealedLog struct {
	Log
	writes        int    // The log calls before and after when it gets the write with this number.
	before, after func() // They seal the shard, and end that.
}

func (l *sealedLog) Propose(ctx context.Context, group uint32, command []byte) (vectord.Result, error) {
	if kind := commands.Kind(command[1]); kind == commands.KindWrite || kind == commands.KindFilteredWrite {
		if l.writes--; l.writes == 0 {
			l.before()
			defer l.after()
		}
	}
	return l.Log.Propose(ctx, group, command)
}

// valued returns a filter for the points that have a number in a field.
func valued(field string, value int64) *vectord.Filter {
	return &vectord.Filter{Must: []vectord.Condition{memory.OnField(field,
		vectord.FieldCondition{Match: &vectord.Match{Value: &vectord.Scalar{Kind: vectord.ScalarInt, Int: value}}})}}
}

// oneShard returns a placed collection "c" with one shard and 10 points.
func oneShard(t *testing.T) (c *cluster, db, shard *DB) {
	c = newCluster(t)
	config := vectord.DefaultCollectionConfig(1, vectord.Dot)
	config.Params.ShardNumber, config.Params.Placed = 1, true
	if err := c.base.db.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	c.base.write(pointsTo(10))
	return c, c.base.db, c.Shard(c.base.collection().Placement[0]).(*DB)
}

// batchOfThree deletes point 0, and then changes point 1 so that a repetition would delete it, too.
func batchOfThree() []vectord.Operation {
	return []vectord.Operation{
		{Kind: vectord.OpDelete, Filter: valued("n", 0)},
		{Kind: vectord.OpSetPayload, IDs: []vectord.PointID{vectord.NumberID(1)}, Payload: []byte(`{"n":0}`)},
		{Kind: vectord.OpSetPayload, Filter: valued("n", 0), Payload: []byte(`{"mark":1}`)},
	}
}

// TestBatchForSealedShard seals the only shard of a collection between two operations of a batch.
// The batch must continue with the operation that the shard has refused.
func TestBatchForSealedShard(t *testing.T) {
	for _, key := range []string{"", "key"} {
		c, db, shard := oneShard(t)
		if err := db.Reshard(t.Context(), "c", 2); err != nil {
			t.Fatal(err)
		}
		c.follow()
		shard.log = &sealedLog{Log: shard.log, writes: 3,
			before: func() { c.step(1, SealShards) }, after: func() { c.step(2, OpenShards) }}
		_, err := db.Write(t.Context(), "c", batchOfThree(), vectord.WriteOptions{IdempotencyKey: key})
		if err != nil {
			t.Errorf("key %q: %v", key, err)
		}
		if n, err := db.Count(t.Context(), "c", valued("mark", 1)); err != nil || n != 1 {
			t.Errorf("key %q: %d points have the last change, want 1: %v", key, n, err)
		}
	}
}

// TestBatchOfEarlierRelease repeats a batch that a node with an earlier release has sent to the
// only shard of a collection.
func TestBatchOfEarlierRelease(t *testing.T) {
	_, db, shard := oneShard(t)
	o := vectord.WriteOptions{IdempotencyKey: "key"}
	if _, err := shard.Write(t.Context(), "c", batchOfThree(), o); err != nil {
		t.Fatal(err)
	}
	if _, err := db.Write(t.Context(), "c", batchOfThree(), o); err != nil {
		t.Errorf("the same request: %v", err)
	}
	if n, err := db.Count(t.Context(), "c", nil); err != nil || n != 9 {
		t.Errorf("%d points are left, want 9: %v", n, err)
	}
	if _, err := db.Write(t.Context(), "c", batchOfThree()[1:], o); vectord.KindOf(err) != vectord.KindUnprocessable {
		t.Errorf("another request: %v", err)
	}
}

// TestRepeatedAfterRefusal repeats a write that all present shards have refused, because they were
// just being replaced, and that only some of the new ones have applied.
func TestRepeatedAfterRefusal(t *testing.T) {
	c, db := threeShards(t)
	c.reshard(1, func() {})
	if err := db.Reshard(t.Context(), "c", 2); err != nil {
		t.Fatal(err)
	}
	lost := c.follow().Resharding.Shards[0].Shard
	shard := c.Shard(c.base.collection().Placement[0]).(*DB)
	shard.log = &sealedLog{Log: shard.log, writes: 1, before: func() { c.step(1, SealShards) }, after: func() {
		c.step(2, ReplaceShards)
		c.setDown(lost, true)
	}}
	write := func() error {
		op := vectord.Operation{Kind: vectord.OpSetPayload, Filter: valued("n", 1), Payload: []byte(`{"mark":1}`)}
		return second(db.Write(t.Context(), "c", []vectord.Operation{op}, vectord.WriteOptions{IdempotencyKey: "key"}))
	}
	if err := write(); vectord.KindOf(err) != vectord.KindClosed {
		t.Fatalf("a new shard is down: %v", err)
	}
	c.setDown(lost, false)
	if err := write(); err != nil {
		t.Errorf("the same request again: %v", err)
	}
}

// TestMapOfSealedShards checks that a map waits for the shards that replace the present ones.
func TestMapOfSealedShards(t *testing.T) {
	c, db := threeShards(t)
	if err := db.Reshard(t.Context(), "c", 2); err != nil {
		t.Fatal(err)
	}
	c.step(1, SealShards)
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := db.Map(ended, "c", vectord.MapRequest{Limit: 10}); vectord.KindOf(err) != vectord.KindTimeout ||
		!strings.Contains(err.Error(), "the number of shards is changing") {
		t.Errorf("a map has not waited: %v", err)
	}
}

// countingTarget counts the points that a new shard gets.
type countingTarget struct {
	reshard.Target
	points *atomic.Int64
}

func (t countingTarget) Take(ctx context.Context, p crosslog.Parcel) (crosslog.Copied, error) {
	for _, op := range p.Operations {
		t.points.Add(int64(len(op.Points)))
	}
	return t.Target.Take(ctx, p)
}

// TestCopyContinues interrupts the copy of a shard. When the number of shards doubles, most new
// shards get no points from it, and the copy must go on where it was anyway.
func TestCopyContinues(t *testing.T) {
	c, db := threeShards(t)
	if err := db.Reshard(t.Context(), "c", 6); err != nil {
		t.Fatal(err)
	}
	p := c.follow()
	var points atomic.Int64
	var targets []reshard.Target
	for _, to := range p.Resharding.Shards {
		targets = append(targets, countingTarget{c.Shard(to), &points})
	}
	shard := c.Shard(p.Shards[0]).(*DB)
	want := int64(shard.catalog.Get(soleNumber).Points())
	for range 2 {
		ctx, cancel := context.WithCancel(t.Context())
		err := shard.CopyTo(ctx, p.Shards[0].Shard, p.Resharding.Shards[0].Shard, targets, func(s reshard.CopyStatus) {
			if s.Near {
				cancel()
			}
		})
		if !errors.Is(err, context.Canceled) || points.Load() != want {
			t.Errorf("%d points were copied, want %d: %v", points.Load(), want, err)
		}
	}
}

// TestLargeChanges checks that the changes of large points are copied in parcels of limited size.
func TestLargeChanges(t *testing.T) {
	c, db, shard := oneShard(t)
	if err := db.Reshard(t.Context(), "c", 2); err != nil {
		t.Fatal(err)
	}
	c.follow()
	large := pointsTo(10)
	for i := range large.Points {
		large.Points[i].Payload = fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("x", 1<<20))
	}
	c.base.write(large)
	col := shard.catalog.Get(soleNumber)
	source := reshard.Source{Reader: shard.store.Reader, Schema: &col.Schema, Shard: col.Shards[0].ID, Group: col.Shards[0].Group}
	var last []byte
	for _, want := range []int{4, 4, 2, 0} {
		content, next, err := source.Changes(last)
		if err != nil || len(content.Points) != want || content.Full() != (want == 4) {
			t.Fatalf("%d points in a parcel, want %d: %v", len(content.Points), want, err)
		}
		last = next
	}
}
