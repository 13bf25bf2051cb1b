package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

// reshard changes the number of shards of the collection "c", as the leaders of a cluster would do.
// It spreads an ordinary collection. The function meanwhile runs while the points are being copied.
func (c *cluster) reshard(shards int, meanwhile func()) {
	c.t.Helper()
	c.reshardWith(api.Reshard{Shards: shards, Copies: 1}, meanwhile)
}

// reshardWith is reshard for any request. meanwhile may create and delete shard keys.
func (c *cluster) reshardWith(r api.Reshard, meanwhile func()) {
	c.t.Helper()
	var copying sync.WaitGroup
	defer copying.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	c.base.must(c.base.engine.Reshard(ctx, "c", r))
	copied := map[uint32]*atomic.Pointer[reshard.CopyStatus]{}
	// await starts the missing copiers, and waits until a condition holds for all of them.
	await := func(what string, holds func(*reshard.CopyStatus) bool) {
		c.t.Helper()
		p, sources := c.follow(), map[uint32]*DB{}
		for _, from := range p.Replaced() {
			sources[from.Shard] = c.Shard(from).(*DB)
		}
		for _, from := range p.Local {
			sources[from] = c.base.db
		}
		for _, from := range slices.Sorted(maps.Keys(sources)) {
			if copied[from] == nil {
				status := new(atomic.Pointer[reshard.CopyStatus])
				status.Store(&reshard.CopyStatus{})
				copied[from] = status
				for range 2 { // two copiers compete, as if the lead had just changed
					copying.Go(func() { c.copyOut(ctx, sources[from], from, p.ReplacedBy(from), status) })
				}
			}
			testutil.Eventually(c.t, what, func() bool { return holds(copied[from].Load()) })
		}
	}
	await("the copiers start", func(*reshard.CopyStatus) bool { return true })
	meanwhile()
	await("nearly all points are copied", func(s *reshard.CopyStatus) bool { return s.Near })
	c.step(0, SealShards)
	c.step(0, OpenShards) // as if it had taken too long
	meanwhile()
	c.step(0, SealShards)
	sealed := c.base.collection().Resharding.Step
	await("all is copied", func(s *reshard.CopyStatus) bool { return s.Complete && s.Step == sealed })
	c.step(sealed, ReplaceShards)
}

// copyOut copies a shard until ctx ends, or the change does.
func (c *cluster) copyOut(ctx context.Context, db *DB, from uint32, by *Resharding, status *atomic.Pointer[reshard.CopyStatus]) {
	var targets []reshard.Target
	for _, to := range by.Shards {
		targets = append(targets, c.Shard(to))
	}
	for {
		err := db.CopyTo(ctx, from, by.ID(), targets, func(s reshard.CopyStatus) { status.Store(&s) })
		if err == nil || ctx.Err() != nil {
			return
		}
		if api.KindOf(err) != api.KindConflict {
			c.t.Error(err)
			return
		}
	}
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
func (c *cluster) at(step uint32) *catalog.Resharding {
	c.t.Helper()
	col, err := c.base.db.catalog.Resolve("c")
	if err != nil || col.Resharding == nil {
		c.t.Fatalf("the number of shards does not change (%v)", err)
	}
	return &catalog.Resharding{Shards: col.Resharding.Shards, Step: step}
}

// follow sends all shards of the collection "c" their definitions.
func (c *cluster) follow() DistributedCollection {
	c.t.Helper()
	distributed, _, err := c.base.db.DistributedCollections()
	if err != nil {
		c.t.Fatal(err)
	}
	p := distributed[slices.IndexFunc(distributed, func(p DistributedCollection) bool { return p.Name == "c" })]
	if p.Resharding == nil {
		p.Resharding = &catalog.Resharding{}
	}
	for _, shard := range slices.Concat(p.Shards, p.Resharding.Shards) {
		c.base.must(c.Shard(shard).Follow(context.Background(), p.Definition(shard.Shard)))
	}
	return p
}

// TestReshardedIsAsOne changes the number of shards during writes, and compares all results with
// those of an ordinary collection.
func TestReshardedIsAsOne(t *testing.T) {
	t.Parallel()
	w, c := newTwins(t, rand.Uint64(), 1+rand.IntN(4))
	reshardedIsAsOne(t, w, c, 5, 2, 1, 3)
}

func reshardedIsAsOne(t *testing.T, w *twins, c *cluster, numbers ...int) {
	w.fill("c")
	w.fill("other")
	for _, shards := range numbers {
		if info, err := w.distributed.CollectionInfo("c"); err == nil && len(info.Placement) == shards {
			continue
		}
		c.reshard(shards, func() {
			if info, err := w.distributed.CollectionInfo("c"); err != nil || info.Resharding == nil || info.Resharding.Shards != shards {
				t.Errorf("seed %d: while the number changes to %d: %+v, %v", w.seed, shards, info.Resharding, err)
			}
			for i := range 15 {
				w.write("c", fmt.Sprint(shards, " ", i, " ", rand.Uint64()), w.operation())
				w.read()
			}
		})
		info, err := w.distributed.CollectionInfo("c")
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
	w.distributed.dir = snapshot.Dir(t.TempDir())
	w.fill("c")
	var s api.Snapshot
	c.reshard(5, func() {
		w.write("c", "", w.operation())
		var err error
		if s, err = w.distributed.CreateSnapshot(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
	})
	alone := c.bench().engine
	if err := alone.RestoreNode(t.Context(), filepath.Join(string(w.distributed.dir), s.Name)); err != nil {
		t.Fatal(err)
	}
	if col := alone.catalog.Collections["c"]; col.Resharding != nil || len(col.Shards) != 3 {
		t.Errorf("%d shards are recovered, which others replace: %+v", len(col.Shards), col.Resharding)
	}
	w.distributed = alone
	for range 20 {
		w.search()
	}
	w.read()
	w.write("c", "", w.operation())
}

// TestRecoverElsewhere checks that a snapshot cannot contain a collection without its points.
func TestRecoverElsewhere(t *testing.T) {
	ordinary := catalog.Meta{Name: "c", Config: api.DefaultCollectionConfig(1, api.Dot), Shards: make([]catalog.ShardMeta, 1)}
	distributed, replaced := ordinary, ordinary
	distributed.Placement = []api.ShardPlacement{{Shard: 1}}
	replaced.Resharding = &catalog.Resharding{Sealed: true}
	if err := checkRecovered(ordinary); err != nil {
		t.Error(err)
	}
	for _, m := range []catalog.Meta{distributed, replaced} {
		if err := checkRecovered(m); api.KindOf(err) != api.KindInvalid {
			t.Errorf("%+v: %v", m, err)
		}
	}
}

// TestChangesWhileResharding changes the definition of a collection while its number of shards
// changes. Only vector names must stay as they are.
func TestChangesWhileResharding(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	names := func() {
		t.Helper()
		_, created := co.CreateVectorName(t.Context(), "c", "later", api.NewVectors{Sparse: &api.SparseParams{}})
		_, deleted := co.DeleteVectorName(t.Context(), "c", "")
		for _, err := range []error{created, deleted} {
			const want = "the vector names of `c` cannot change while its number of shards does: wait, or abort that change"
			if api.KindOf(err) != api.KindConflict || err.Error() != want {
				t.Errorf("a vector name changes: %v", err)
			}
		}
	}
	changes := func(n int) map[string]func(context.Context) error {
		field, alias := fmt.Sprint("n", n), api.Alias{Name: fmt.Sprint("alias", n), Collection: "c"}
		return map[string]func(context.Context) error{
			"settings": func(ctx context.Context) error {
				return co.UpdateCollection(ctx, "c", api.CollectionUpdate{Metadata: fmt.Appendf(nil, `{"n":%d}`, n)})
			},
			"new index": func(ctx context.Context) error {
				return testutil.ErrOf(co.CreateFieldIndex(ctx, "c", field, api.FieldSchema{Type: api.FieldInteger}, false))
			},
			"old index": func(ctx context.Context) error { return testutil.ErrOf(co.DeleteFieldIndex(ctx, "c", "old")) },
			"alias": func(ctx context.Context) error {
				return co.UpdateAliases(ctx, []api.AliasAction{{Create: &alias}})
			},
		}
	}
	check := func(n int) {
		t.Helper()
		info, err := co.CollectionInfo(fmt.Sprint("alias", n))
		if _, there := info.Fields[fmt.Sprint("n", n)]; err != nil || !there || string(info.Config.Metadata) != fmt.Sprintf(`{"n":%d}`, n) {
			t.Errorf("after change %d: %+v, %v", n, info, err)
		}
		if _, there := info.Fields["old"]; there {
			t.Error("a deleted index is there")
		}
	}
	c.base.index("old", api.FieldSchema{Type: api.FieldInteger}, true)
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
	c.base.index("old", api.FieldSchema{Type: api.FieldInteger}, true)
	if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 4}); err != nil {
		t.Fatal(err)
	}
	if err := co.main().StepResharding(t.Context(), "c", c.at(1), SealShards); err != nil {
		t.Fatal(err)
	}
	names()
	ended, end := context.WithCancel(t.Context())
	end()
	n++
	for what, change := range changes(n) {
		if err := change(ended); what != "alias" && (api.KindOf(err) != api.KindTimeout ||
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
	if err := co.main().StepResharding(t.Context(), "c", c.at(2), ReplaceShards); err != nil {
		t.Fatal(err)
	}
	waiting.Wait()
	check(n)
}

// TestReshardedIdempotency repeats writes that shards got before others replaced them.
func TestReshardedIdempotency(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	ids := make([]api.PointID, 30)
	for i := range ids {
		ids[i] = api.NumberID(uint64(i))
	}
	all := &api.Filter{Must: []api.Condition{memories.OnField("n",
		api.FieldCondition{Range: &api.Range{GTE: new(api.IntNumber(0))}})}}
	mark := func(value int, filter *api.Filter) api.Operation {
		op := api.Operation{Kind: api.OpSetPayload, Payload: fmt.Appendf(nil, `{"mark":%d}`, value), Filter: filter}
		if filter == nil {
			op.IDs = ids
		}
		return op
	}
	write := func(key string, want api.Kind, fails bool, ops ...api.Operation) {
		t.Helper()
		if _, err := co.Write(t.Context(), "c", ops, api.WriteOptions{IdempotencyKey: key}); (err != nil) != fails ||
			fails && api.KindOf(err) != want {
			t.Errorf("write %q: %v", key, err)
		}
	}
	marked := func(value, want int) {
		t.Helper()
		f := &api.Filter{Must: []api.Condition{memories.OnField("mark",
			api.FieldCondition{Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: int64(value)}}})}}
		if n, err := co.Count(t.Context(), "c", api.CountRequest{Filter: f}); err != nil || n != want {
			t.Errorf("%d points are marked with %d, want %d: %v", n, value, want, err)
		}
	}
	points := func(mark int) api.Operation {
		op := pointsTo(30)
		for i := range op.Points {
			op.Points[i].Payload = fmt.Appendf(nil, `{"n":%d,"mark":%d}`, i, mark)
		}
		return op
	}
	write("complete", 0, false, mark(1, nil))
	write("complete filter", 0, false, mark(2, all))
	col := c.base.collection()
	lost := 0 // the index of a shard that records neither of the following keys for the whole request
	for lost == homeShard("points", 3) || lost == homeShard("filter", 3) {
		lost++
	}
	lacking := len(col.ByShard(ids)[lost])
	c.setDown(col.Placement[lost].Shard, true)
	write("points", api.KindClosed, true, points(3))
	write("filter", api.KindClosed, true, mark(4, all))
	c.setDown(col.Placement[lost].Shard, false)
	marked(4, 30-lacking)
	for i, shards := range []int{5, 1, 2} {
		c.reshard(shards, func() {})
		write("", 0, false, mark(10+i, nil))
		write("complete", 0, false, mark(1, nil))
		write("complete filter", 0, false, mark(2, all))
		write("complete", api.KindUnprocessable, true, mark(5, nil))
		marked(10+i, 30)
	}
	// Only the shard that was down has not applied these, so only its points change.
	write("points", api.KindUnprocessable, true, points(5))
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
	c, _ := threeShards(t)
	deliveredAfterResharding(t, c, "c", rand.Uint64())
}

func deliveredAfterResharding(t *testing.T, c *cluster, name string, seed uint64) {
	t.Log("seed", seed)
	rng, co := rand.New(rand.NewPCG(seed, 0)), c.base.engine
	type queue struct { // the outbox messages of one log for one shard
		from      uint64
		to        uint32
		waiting   []logentry.OutboxMessage
		last      logentry.MessageID
		delivered []logentry.Delivery
	}
	queues := map[[2]uint64]*queue{}
	payloads := map[logentry.MessageID]map[uint64]string{} // by outbox message: the payloads of its points
	want := map[uint64]string{}
	for i := range 240 {
		if i%80 == 40 {
			c.reshard([]int{4, 2, 5}[i/80], func() {})
		}
		payload := fmt.Sprintf(`{"i":%d}`, i)
		switch rng.IntN(5) {
		case 0: // a client writes
			id := rng.Uint64N(8)
			c.base.must(testutil.ErrOf(co.Write(t.Context(), name, api.Upsert(effectsOn(name, payload, id).Points[name]...), api.WriteOptions{})))
			want[id] = payload
		case 1, 2: // a task is completed
			ids := []uint64{rng.Uint64N(8), 8 + rng.Uint64N(8)}
			w, err := co.PrepareWrites(t.Context(), effectsOn(name, payload, ids...), true)
			if err != nil {
				t.Fatal(err)
			}
			from := 100 + rng.Uint64N(2)
			for _, message := range w.Outbox {
				of := [2]uint64{from, uint64(message.To)}
				if queues[of] == nil {
					queues[of] = &queue{from: from, to: message.To}
				}
				queues[of].waiting = append(queues[of].waiting, message)
				payloads[message.ID] = map[uint64]string{ids[0]: payload, ids[1]: payload}
			}
		case 3: // some outbox messages are delivered
			for _, q := range queues {
				n := min(len(q.waiting), 1+rng.IntN(3))
				if n == 0 {
					continue
				}
				d := logentry.Delivery{From: q.from, After: q.last, Messages: q.waiting[:n:n]}
				r, err := co.Deliver(t.Context(), q.to, d)
				if err != nil || r.Last != q.waiting[n-1].ID || r.Lost > 0 {
					t.Fatalf("%+v, %v", r, err)
				}
				for _, message := range d.Messages {
					for id, payload := range payloads[message.ID] {
						if slices.ContainsFunc(pointsOfMessage(t, message), func(p api.PointID) bool { return p.Number() == id }) {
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
					r, err := co.Deliver(t.Context(), q.to, q.delivered[rng.IntN(len(q.delivered))])
					if err != nil || r.Last != q.last {
						t.Fatalf("a delivery that came before: %+v, %v", r, err)
					}
				}
			}
		}
		for id, payload := range want {
			if got := payloadOf(t, co, name, id); got != payload {
				t.Fatalf("step %d: point %d has %s, want %s", i, id, got, payload)
			}
		}
	}
}

// pointsOfMessage returns the ids of the points that an outbox message writes.
func pointsOfMessage(t *testing.T, i logentry.OutboxMessage) (ids []api.PointID) {
	r := binary.Reader{Rest: i.Writes}
	r.Uvarint()
	for len(r.Rest) > 0 {
		kind, body, err := commands.Split(r.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		w, err := commands.DecodeWrite(kind, body)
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

// TestMigrationBatchesInOrder sends migration batches that another node has made before it lost the
// lead. They must not bring back older points.
func TestMigrationBatchesInOrder(t *testing.T) {
	c, _ := threeShards(t)
	shard := c.Shard(c.base.collection().Placement[0])
	take := func(after logentry.BatchID, step uint32, complete bool, payload string) (id logentry.BatchID, accepted bool) {
		t.Helper()
		id = reshard.NewID()
		got, err := shard.Take(t.Context(), logentry.MigrationBatch{From: 99, After: after,
			Copied:     logentry.Copied{Last: id, Step: step, Complete: complete},
			Operations: []api.Operation{{Kind: api.OpUpsert, Points: effectsOn("c", payload, 1000).Points["c"]}}})
		if err != nil {
			t.Fatal(err)
		}
		return id, got.Last == id
	}
	of := func() string {
		t.Helper()
		found, err := shard.Retrieve(t.Context(), "c", []api.PointID{api.NumberID(1000)}, api.Selection{Payload: true})
		if err != nil || len(found) != 1 {
			t.Fatalf("%v, %v", found, err)
		}
		return string(found[0].Payload)
	}
	first, ok := take(logentry.BatchID{}, 1, false, `{"i":1}`)
	if !ok {
		t.Fatal("the first migration batch was refused")
	}
	if _, ok := take(logentry.BatchID{}, 1, false, `{"i":0}`); ok || of() != `{"i":1}` {
		t.Errorf("a migration batch that does not follow the last one was accepted: %s", of())
	}
	last, ok := take(first, 2, true, `{"i":2}`)
	if !ok || of() != `{"i":2}` {
		t.Errorf("the last migration batch was refused: %s", of())
	}
	for step := range uint32(2) {
		if _, ok := take(last, 1+step, false, `{"i":0}`); ok || of() != `{"i":2}` {
			t.Errorf("a migration batch of step %d was accepted after the shard was complete in step 2: %s", 1+step, of())
		}
	}
	if _, ok := take(last, 3, false, `{"i":3}`); !ok || of() != `{"i":3}` {
		t.Errorf("a migration batch was refused after the replaced shard was opened again: %s", of())
	}
}

// sealedLog is the log of a shard that is sealed while it applies a request.
type sealedLog struct {
	Log
	writes        int    // The log calls before and after when it gets the write with this number.
	before, after func() // They seal the shard, and end that.
}

func (l *sealedLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	if kind := commands.Kind(command[1]); kind == commands.KindNumberedWrite || kind == commands.KindNumberedFilter {
		if l.writes--; l.writes == 0 {
			l.before()
			defer l.after()
		}
	}
	return l.Log.Propose(ctx, group, command)
}

// valued returns a filter for the points that have a number in a field.
func valued(field string, value int64) *api.Filter {
	return &api.Filter{Must: []api.Condition{memories.OnField(field,
		api.FieldCondition{Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: value}}})}}
}

// oneShard returns a distributed collection "c" with one shard and 10 points.
func oneShard(t *testing.T) (c *cluster, co *Coordinator, shard *DB) {
	c = newCluster(t)
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardNumber, config.Params.Distributed = 1, true
	if err := c.base.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	c.base.write(pointsTo(10))
	return c, c.base.engine, c.Shard(c.base.collection().Placement[0]).(*DB)
}

// batchOfThree deletes point 0, and then changes point 1 so that a repetition would delete it, too.
func batchOfThree() []api.Operation {
	return []api.Operation{
		{Kind: api.OpDelete, Filter: valued("n", 0)},
		{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(1)}, Payload: []byte(`{"n":0}`)},
		{Kind: api.OpSetPayload, Filter: valued("n", 0), Payload: []byte(`{"mark":1}`)},
	}
}

// TestBatchForSealedShard seals the only shard of a collection between two operations of a batch.
// The batch must continue with the operation that the shard has refused.
func TestBatchForSealedShard(t *testing.T) {
	for _, key := range []string{"", "key"} {
		c, co, shard := oneShard(t)
		if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 2}); err != nil {
			t.Fatal(err)
		}
		c.follow()
		shard.log.Log = &sealedLog{Log: shard.log.Log, writes: 3,
			before: func() { c.step(1, SealShards) }, after: func() { c.step(2, OpenShards) }}
		_, err := co.Write(t.Context(), "c", batchOfThree(), api.WriteOptions{IdempotencyKey: key})
		if err != nil {
			t.Errorf("key %q: %v", key, err)
		}
		if n, err := co.Count(t.Context(), "c", api.CountRequest{Filter: valued("mark", 1)}); err != nil || n != 1 {
			t.Errorf("key %q: %d points have the last change, want 1: %v", key, n, err)
		}
	}
}

// TestRepeatedAfterRefusal repeats a write that all present shards have refused, because they were
// just being replaced, and that only some of the new ones have applied.
func TestRepeatedAfterRefusal(t *testing.T) {
	c, co := threeShards(t)
	c.reshard(1, func() {})
	if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 2}); err != nil {
		t.Fatal(err)
	}
	lost := c.follow().Resharding.Shards[0].Shard
	shard := c.Shard(c.base.collection().Placement[0]).(*DB)
	shard.log.Log = &sealedLog{Log: shard.log.Log, writes: 1, before: func() { c.step(1, SealShards) }, after: func() {
		c.step(2, ReplaceShards)
		c.setDown(lost, true)
	}}
	write := func() error {
		op := api.Operation{Kind: api.OpSetPayload, Filter: valued("n", 1), Payload: []byte(`{"mark":1}`)}
		return testutil.ErrOf(co.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{IdempotencyKey: "key"}))
	}
	if err := write(); api.KindOf(err) != api.KindClosed {
		t.Fatalf("a new shard is down: %v", err)
	}
	c.setDown(lost, false)
	if err := write(); err != nil {
		t.Errorf("the same request again: %v", err)
	}
}

// TestMapOfSealedShards checks that a map waits for the shards that replace the present ones.
func TestMapOfSealedShards(t *testing.T) {
	c, co := threeShards(t)
	if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 2}); err != nil {
		t.Fatal(err)
	}
	c.step(1, SealShards)
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := co.Map(ended, "c", api.MapRequest{Limit: 10}); api.KindOf(err) != api.KindTimeout ||
		!strings.Contains(err.Error(), "the number of shards is changing") {
		t.Errorf("a map has not waited: %v", err)
	}
}

// countingTarget counts the points that a new shard gets.
type countingTarget struct {
	reshard.Target
	points *atomic.Int64
}

func (t countingTarget) Take(ctx context.Context, p logentry.MigrationBatch) (logentry.Copied, error) {
	for _, op := range p.Operations {
		t.points.Add(int64(len(op.Points)))
	}
	return t.Target.Take(ctx, p)
}

// TestCopyContinues interrupts the copy of a shard. When the number of shards doubles, most new
// shards get no points from it, and the copy must go on where it was anyway.
func TestCopyContinues(t *testing.T) {
	c, co := threeShards(t)
	if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 6}); err != nil {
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

// TestLargeChanges checks that the changes of large points are copied in migration batches of
// limited size.
func TestLargeChanges(t *testing.T) {
	c, co, shard := oneShard(t)
	if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 2}); err != nil {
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
			t.Fatalf("%d points in a migration batch, want %d: %v", len(content.Points), want, err)
		}
		last = next
	}
}

func TestReplicationFactorChanges(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	update := func(copies int) error {
		return co.UpdateCollection(t.Context(), "c", api.CollectionUpdate{ReplicationFactor: &copies})
	}
	f := func(copies int) {
		t.Helper()
		col := c.base.collection()
		n, err := co.Count(t.Context(), "c", api.CountRequest{})
		if n != 30 || err != nil || col.Resharding != nil || col.Config.Params.ReplicationFactor != copies || len(col.Placement[2].Nodes) != copies {
			t.Fatalf("%d points (%v) in %+v, want %d copies", n, err, col.Meta(), copies)
		}
	}
	c.reshardWith(api.Reshard{Shards: 3, Copies: 2}, func() {})
	f(2)
	c.base.must(update(3))
	c.base.must(update(3)) // a client may repeat it
	if err := update(2); api.KindOf(err) != api.KindConflict {
		t.Errorf("another factor during the change: %v", err)
	}
	c.base.must(co.AbortResharding(t.Context(), "c"))
	c.base.must(update(2))
	f(2)
}
