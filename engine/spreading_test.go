package engine

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

// unspread returns a cluster with an ordinary collection "c". commandBytes limits the commands of
// its main DB; 0: the usual limit.
func unspread(t *testing.T, shards, commandBytes int) (*cluster, *Coordinator) {
	c := newCluster(t)
	if commandBytes > 0 {
		c.base.db.process.CommandBytes = commandBytes
	}
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardNumber = shards
	if err := c.base.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	return c, c.base.engine
}

// hookedLog calls a function before one of the commands that write points. Other such commands wait
// meanwhile. If the function returns an error, the command is refused with it.
type hookedLog struct {
	Log
	mu     sync.Mutex
	before int // number of commands that come first
	hook   func() error
}

func (l *hookedLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	switch commands.Kind(command[1]) {
	case commands.KindWrite, commands.KindWriteWithResult, commands.KindWriteWithProgress, commands.KindNumberedWrite,
		commands.KindNumberedFilter, commands.KindFilteredWrite, commands.KindDeliver, commands.KindForward:
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.before--; l.before == -1 {
			if err := l.hook(); err != nil {
				return logentry.Result{}, err
			}
		}
	}
	return l.Log.Propose(ctx, group, command)
}

// hook makes a DB call a function after so many commands that write points.
func hook(db *DB, before int, fn func() error) *hookedLog {
	l := &hookedLog{Log: db.log.Log, before: before, hook: fn}
	db.log.Log = l
	return l
}

// never is the number of commands before a hook that is not called.
const never = -1

// set replaces the hook. Unlike the function hook, it is safe while the DB proposes commands in the
// background, as it does after a write of memories.
func (l *hookedLog) set(before int, fn func() error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.before, l.hook = before, fn
}

// numbersIn returns the ids of all points of "c".
func numbersIn(t *testing.T, co *Coordinator) (ids []uint64) {
	t.Helper()
	page, err := co.Scroll(t.Context(), "c", api.ScrollRequest{Limit: 1000})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range page.Points {
		ids = append(ids, p.ID.Number())
	}
	return ids
}

// takeAll deletes all points of "c", and returns their ids. If a write is applied twice, some of
// them come back.
func (c *cluster) takeAll(t *testing.T) []uint64 {
	t.Helper()
	ids, op := numbersIn(t, c.base.engine), api.Operation{Kind: api.OpDelete}
	for _, id := range ids {
		op.IDs = append(op.IDs, api.NumberID(id))
	}
	c.base.write(op)
	return ids
}

// eachOnce fails the test unless the lists together have each number below n once.
func eachOnce(t *testing.T, n uint64, lists ...[]uint64) {
	t.Helper()
	all := slices.Sorted(slices.Values(slices.Concat(lists...)))
	if uint64(len(all)) != n || uint64(len(slices.Compact(all))) != n {
		t.Errorf("points were written in these phases: %v; want each of %d once", lists, n)
	}
}

func pointsBetween(from, to uint64) api.Operation {
	op := pointsTo(to)
	op.Points = op.Points[from:]
	return op
}

// TestSpreadIsAsOne spreads a collection during writes. Its twin stays ordinary, and must give the
// same results.
func TestSpreadIsAsOne(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 3} {
		w, c := newTwinsOf(t, uint64(shards), shards, false)
		reshardedIsAsOne(t, w, c, 4, 2)
	}
}

// TestWriteInterruptedBySpreading lets the new shards take over before each command of a request.
func TestWriteInterruptedBySpreading(t *testing.T) {
	t.Parallel()
	f := func(shards, commandBytes int, key string, ops ...api.Operation) {
		t.Helper()
		for before, reached := 0, true; reached; before += 1 + before/4 {
			t.Run(fmt.Sprint(shards, " shards, ", len(ops), " operations, after ", before), func(t *testing.T) {
				c, co := unspread(t, shards, commandBytes)
				var early []uint64
				reached = false
				hook(c.base.db, before, func() error {
					c.reshard(2, func() {})
					early, reached = c.takeAll(t), true
					return nil
				})
				write := func() {
					if _, err := co.Write(t.Context(), "c", cloned(ops), api.WriteOptions{IdempotencyKey: key}); err != nil {
						t.Fatal(err)
					}
				}
				write()
				if !reached {
					return
				}
				marked, err := co.Count(t.Context(), "c", api.CountRequest{Filter: valued("mark", 1)})
				late := c.takeAll(t)
				if err != nil || len(ops) > 1 && slices.Contains(late, 15) != (marked == 1) {
					t.Errorf("the write by filter has marked %d of %v: %v", marked, late, err)
				}
				if key != "" {
					write()
				}
				eachOnce(t, 24, early, late, numbersIn(t, co))
			})
		}
	}
	several := []api.Operation{pointsBetween(0, 8), pointsBetween(8, 16),
		{Kind: api.OpSetPayload, Filter: valued("n", 15), Payload: []byte(`{"mark":1}`)}, pointsBetween(16, 24)}
	f(1, 0, "", several...)
	f(2, 0, "key", several...)
	f(3, 0, "key", pointsTo(24))
	f(2, 1500, "key", pointsTo(24))
}

// TestRepeatedAfterSpreading repeats a write that only some shards of the ordinary collection got.
func TestRepeatedAfterSpreading(t *testing.T) {
	t.Parallel()
	c, co := unspread(t, 3, 0)
	write := func(key string, ops ...api.Operation) error {
		return testutil.ErrOf(co.Write(t.Context(), "c", ops, api.WriteOptions{IdempotencyKey: key}))
	}
	if err := write("complete", pointsBetween(0, 20)); err != nil {
		t.Fatal(err)
	}
	hook(c.base.db, 4, func() error { return errDead })
	if err := write("partial", pointsBetween(20, 40), pointsBetween(40, 60)); err == nil {
		t.Fatal("nothing was refused")
	}
	c.reshard(2, func() {})
	c.base.restart()
	co = c.base.engine
	c.base.join(c)
	c.base.db.now = func() int64 { return 0 }
	c.reshard(3, func() {})
	early := c.takeAll(t)
	for _, err := range []error{write("complete", pointsBetween(0, 20)), write("partial", pointsBetween(20, 40), pointsBetween(40, 60))} {
		if err != nil {
			t.Error(err)
		}
	}
	if err := write("complete", pointsTo(1)); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("the key of another request: %v", err)
	}
	eachOnce(t, 60, early, numbersIn(t, co))
}

// TestPendingWriteOfFormerLeader lets a node continue a write by filter after another leader has
// ended the write and spread its collection.
func TestPendingWriteOfFormerLeader(t *testing.T) {
	t.Parallel()
	c, _ := unspread(t, 1, 0)
	col, db := c.base.collection(), c.base.db
	w, err := shard.NewPending(&api.Operation{Kind: api.OpDelete, Filter: valued("n", 1)}, &col.Schema, 1, 0)
	if err != nil {
		t.Fatal(err)
	}
	c.reshard(1, func() {})
	d := pendingDriver{reader: db.reader, budget: db.budget}
	if err := d.pass(t.Context(), col.ID, w, true); err == nil {
		t.Error("the write was continued")
	}
}

// TestDeliveredAfterSpreading delivers what tasks of teams have written before the collection was
// spread.
func TestDeliveredAfterSpreading(t *testing.T) {
	t.Parallel()
	c, _ := unspread(t, 2, 0)
	deliveredAfterResharding(t, c, "c", 1)
}

// TestPassedOnOnce interrupts the delivery of a large message twice: before the collection is
// spread, and when its writes have been passed on. Another deliverer has fallen behind meanwhile.
func TestPassedOnOnce(t *testing.T) {
	t.Parallel()
	c, co := unspread(t, 1, 1500)
	if err := co.CreateCollection(t.Context(), "d", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
	d := logentry.Delivery{From: 7}
	for _, points := range []map[string][]api.Point{{"c": pointsTo(20).Points, "d": pointsTo(5).Points}, {"c": pointsBetween(20, 30).Points}} {
		w, err := co.PrepareWrites(t.Context(), &api.Effects{Points: points}, true)
		if err != nil {
			t.Fatal(err)
		}
		d.Messages = append(d.Messages, w.Outbox...)
	}
	interrupted := func(before int) {
		t.Helper()
		hook(c.base.db, before, func() error { return errDead })
		if _, err := co.Deliver(t.Context(), logentry.ClusterLog, d); err == nil {
			t.Fatal("nothing was refused")
		}
	}
	interrupted(1)
	c.reshard(3, func() {})
	first := c.takeAll(t)
	behind, err := c.base.db.receive(t.Context(), d)
	if err != nil || behind.held == nil || len(first) == 0 || len(first) == 20 {
		t.Fatalf("%d points were delivered before, then %+v: %v", len(first), behind, err)
	}
	interrupted(2)
	passed := c.takeAll(t)
	c.reshard(2, func() {})
	if r, err := co.Deliver(t.Context(), logentry.ClusterLog, d); err != nil || r.Last != d.Messages[1].ID || r.Lost > 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	if err := co.passOn(t.Context(), d, behind); api.KindOf(err) != api.KindConflict {
		t.Errorf("a deliverer that has fallen behind: %v", err)
	}
	eachOnce(t, 20, first, passed)
	eachOnce(t, 30, first, passed, numbersIn(t, co))
	if n, err := co.Count(t.Context(), "d", api.CountRequest{}); n != 5 || err != nil {
		t.Errorf("the other collection has %d points, want 5: %v", n, err)
	}
}

// TestWhileSpreading checks what a collection allows while its shards are sealed, and that copies
// of it are ordinary collections.
func TestWhileSpreading(t *testing.T) {
	t.Parallel()
	c, co := unspread(t, 2, 0)
	co.dir = snapshot.Dir(t.TempDir())
	c.base.write(pointsTo(10))
	prepared, err := co.PrepareWrites(t.Context(), effectsOn("c", `{}`, 10), false)
	if err != nil {
		t.Fatal(err)
	}
	refused := func(err error, kind api.Kind) {
		t.Helper()
		if err == nil || api.KindOf(err) != kind {
			t.Errorf("got %v, want a refusal of kind %v", err, kind)
		}
	}
	refused(co.Reshard(t.Context(), "c", api.Reshard{Shards: 3}), api.KindUnsupported)
	refused(co.Reshard(t.Context(), "c", api.Reshard{Shards: 65, Copies: 1}), api.KindUnprocessable)
	if err := co.Reshard(t.Context(), "c", api.Reshard{Shards: 3, Copies: 2}); err != nil {
		t.Fatal(err)
	}
	c.follow()
	c.step(1, SealShards)
	refused(co.Reshard(t.Context(), "c", api.Reshard{Shards: 4, Copies: 2}), api.KindConflict)
	refused(testutil.ErrOf(co.DeleteVectorName(t.Context(), "c", "")), api.KindConflict)
	a := c.base.db.Begin()
	if refusal, err := a.Write(prepared.Own); api.CodeOf(refusal) != api.CodeShardReplaced || err != nil || a.Close() != nil {
		t.Errorf("a completion that was prepared before: %v, %v", refusal, err)
	}
	eachOnce(t, 10, numbersIn(t, co))
	s, err := co.CreateSnapshot(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	alone := c.bench()
	if err := alone.engine.RestoreNode(t.Context(), filepath.Join(string(co.dir), s.Name)); err != nil {
		t.Fatal(err)
	}
	c.base.stop()
	c.base.open()
	if err := c.base.db.AbortSpreadingAlone(); err != nil { // as after a backup was restored
		t.Fatal(err)
	}
	c.base.start()
	for _, b := range []*fieldBench{alone, c.base} {
		b.write(pointsBetween(10, 12))
		eachOnce(t, 12, numbersIn(t, b.engine))
	}
}

// memoriesIn returns all memories of "c", without the versions of their points.
func memoriesIn(ctx context.Context, co *Coordinator) (any, error) {
	page, err := co.Scroll(ctx, "c", api.ScrollRequest{Limit: 1000, Select: api.Selection{Payload: true}})
	var all []string
	for _, p := range page.Points {
		all = append(all, fmt.Sprint(p.ID, string(p.Payload), p.Expires))
	}
	return all, err
}

// TestSpreadMemoriesAreAsOne makes random changes to memories before, while and after their
// collection is spread. Its twin stays ordinary, and must give the same results.
func TestSpreadMemoriesAreAsOne(t *testing.T) {
	t.Parallel()
	w, c := newTwinsOf(t, 1, 2, false)
	ctx, made := t.Context(), 0
	both := func(what any, fn func(co *Coordinator) (any, error)) {
		t.Helper()
		got, gotErr := fn(w.distributed)
		want, wantErr := fn(w.ordinary)
		w.same(what, got, want, gotErr, wantErr)
	}
	vectors := map[string][]api.Vector{}
	for _, name := range []string{"", "", "", "rare", "multi"} {
		vectors[name] = append(vectors[name], w.vector(name))
	}
	known := func() api.PointID { return api.NumberID(uint64(made - w.rng.IntN(min(made+1, 12)))) }
	var requests []func(co *Coordinator) (any, error)
	change := func() {
		var all []api.Memory
		for range 1 + w.rng.IntN(3) {
			using := []string{"", "", "", "rare", "multi"}[w.rng.IntN(5)]
			m := api.Memory{Text: []string{"tea", "tea too", "rain"}[w.rng.IntN(3)], Using: using, TTL: 1e9 * w.rng.Int64N(3),
				Vector: &vectors[using][w.rng.IntN(len(vectors[using]))]}
			if w.rng.IntN(5) == 0 {
				m.Supersedes = new(known())
			} else {
				m.Scope.UserID = string(rune('a' + w.rng.IntN(2)))
			}
			made++
			m.ID = new(api.NumberID(uint64(made)))
			all = append(all, m)
		}
		dedup, key, id := []*api.MemoryDedup{nil, skip, refreshes, supersede, link}[w.rng.IntN(5)], fmt.Sprint(made), known()
		requests = append(requests, func(co *Coordinator) (any, error) {
			return co.StoreMemories(ctx, "c", all, dedup, api.WriteOptions{IdempotencyKey: key})
		})
		both(all, requests[len(requests)-1])
		both("a repeated request", requests[w.rng.IntN(len(requests))])
		both("another change", []func(co *Coordinator) (any, error){
			func(co *Coordinator) (any, error) { return co.TouchMemories(ctx, "c", []api.PointID{id}) },
			func(co *Coordinator) (any, error) { return co.PinMemories(ctx, "c", []api.PointID{id}, true) },
			func(co *Coordinator) (any, error) {
				return co.ForgetMemories(ctx, "c", api.MemorySelector{IDs: []api.PointID{id}, History: true})
			},
			func(co *Coordinator) (any, error) {
				history, err := co.MemoryHistory(ctx, "c", id)
				return len(history), err
			}}[w.rng.IntN(4)])
		both("all memories", func(co *Coordinator) (any, error) { return memoriesIn(ctx, co) })
	}
	changes := func() {
		for range 15 {
			change()
		}
	}
	for _, shards := range []int{3, 2} {
		changes()
		c.reshard(shards, changes)
	}
	changes()
}

// failingShards refuses all writes after some.
type failingShards struct {
	*cluster
	left *atomic.Int64
}

func (c failingShards) Shard(p api.ShardPlacement) ShardClient {
	return failingShard{c.cluster.Shard(p), c.left}
}

type failingShard struct {
	ShardClient
	left *atomic.Int64
}

func (s failingShard) Write(ctx context.Context, name string, part Part) (Written, error) {
	if s.left.Add(-1) < 0 {
		return Written{}, errDead
	}
	return s.ShardClient.Write(ctx, name, part)
}

// sixUsers returns the same memory for each of six users.
func sixUsers(round int) (all []api.Memory) {
	for user := range 6 {
		all = append(all, api.Memory{Text: "tea", Vector: new(api.Dense([]float32{1})),
			Scope: api.MemoryScope{UserID: fmt.Sprint(round, " ", user)}})
	}
	return all
}

// currentOf returns the valid memories in the scope of m.
func currentOf(t *testing.T, co *Coordinator, m api.Memory) (all []api.Memory) {
	t.Helper()
	hits, err := co.SearchMemories(t.Context(), "c",
		api.MemoryQuery{Vector: m.Vector, Scope: m.Scope, Limit: 100, Select: api.Selection{Payload: true}})
	if err != nil {
		t.Fatal(err)
	}
	for _, hit := range hits {
		m, err := api.ParseMemory(hit.Payload)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, m)
	}
	return all
}

// TestDistributedMemoriesCutShort interrupts writes after each of their calls to a shard. An old
// memory must be found until its successor is, and a repetition must have the effect once.
func TestDistributedMemoriesCutShort(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	for round := range 14 {
		all, dedup := sixUsers(round), []*api.MemoryDedup{supersede, refreshes}[round%2]
		store := func(dedup *api.MemoryDedup, key string) ([]api.MemoryResult, error) {
			return co.StoreMemories(t.Context(), "c", all, dedup, api.WriteOptions{IdempotencyKey: fmt.Sprint(round, key)})
		}
		if _, err := store(nil, "old"); err != nil {
			t.Fatal(err)
		}
		var left atomic.Int64
		left.Store(int64(round / 2))
		useShards(co, failingShards{c, &left})
		if _, err := store(dedup, "new"); (err != nil) != (left.Load() < 0) {
			t.Fatalf("round %d: %v", round, err)
		}
		useShards(co, c)
		for _, m := range all {
			if len(currentOf(t, co, m)) == 0 {
				t.Errorf("nothing is found of %s", m.Scope.UserID)
			}
		}
		results, err := store(dedup, "new")
		if again, _ := store(dedup, "new"); err != nil || !reflect.DeepEqual(results, again) {
			t.Errorf("round %d: first %+v, then %+v: %v", round, results, again, err)
		}
		for _, m := range all {
			if now := currentOf(t, co, m); len(now) != 1 || now[0].Uses != uint64(round%2) || (now[0].Supersedes != nil) != (dedup == supersede) {
				t.Errorf("%s has %+v", m.Scope.UserID, now)
			}
		}
	}
}

// storeSix stores the memories of sixUsers. Calls with the same arguments have the same idempotency
// key.
func storeSix(t *testing.T, co *Coordinator, round int, dedup *api.MemoryDedup) error {
	o := api.WriteOptions{IdempotencyKey: fmt.Sprint(round, dedup != nil)}
	return testutil.ErrOf(co.StoreMemories(t.Context(), "c", sixUsers(round), dedup, o))
}

// repeatRefresh repeats the refresh of a round's memories, and checks that each has one use.
func repeatRefresh(t *testing.T, co *Coordinator, round int, what string) {
	t.Helper()
	testutil.Must(t, storeSix(t, co, round, refreshes))
	for _, m := range sixUsers(round) {
		if now := currentOf(t, co, m); len(now) != 1 || now[0].Uses != 1 {
			t.Errorf("%s: %s has %+v", what, m.Scope.UserID, now)
		}
	}
}

// TestMemoriesCutShortAndResharded interrupts writes that refresh memories after each of their
// calls to a shard, and replaces the shards between their attempts. Each use must count once.
func TestMemoriesCutShortAndResharded(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	const rounds = 5
	for round := range rounds {
		testutil.Must(t, storeSix(t, co, round, nil))
	}
	for _, shards := range []int{4, 2} {
		for round := range rounds {
			var left atomic.Int64
			left.Store(int64(round))
			useShards(co, failingShards{c, &left})
			if err := storeSix(t, co, round, refreshes); (err != nil) != (left.Load() < 0) {
				t.Fatalf("round %d: %v", round, err)
			}
		}
		useShards(co, c)
		c.reshard(shards, func() {})
	}
	for round := range rounds {
		repeatRefresh(t, co, round, "resharded twice")
	}
}

// TestOrdinaryMemoriesCutShort refuses each command of a write that refreshes memories in several
// shards. Each use must count once, even if the collection is spread before the repetition.
func TestOrdinaryMemoriesCutShort(t *testing.T) {
	t.Parallel()
	for _, spread := range []bool{false, true} {
		c, co := unspread(t, 3, 0)
		const rounds = 4
		log := hook(c.base.db, never, nil)
		for round := range rounds {
			testutil.Must(t, storeSix(t, co, round, nil))
			refused := false
			log.set(round, func() error { refused = true; return errDead })
			if err := storeSix(t, co, round, refreshes); (err != nil) != refused {
				t.Fatalf("round %d: %v", round, err)
			}
			log.set(never, nil)
		}
		if spread {
			c.reshard(2, func() {})
		}
		for round := range rounds {
			repeatRefresh(t, co, round, fmt.Sprint("spread: ", spread))
		}
	}
}

// TestMemoriesCutShortWhileSpreading lets new shards take over before each command of a write that
// refreshes memories, and interrupts it after each of its calls to them.
func TestMemoriesCutShortWhileSpreading(t *testing.T) {
	t.Parallel()
	for before := range 4 {
		for calls := range int64(3) {
			c, co := unspread(t, 3, 0)
			log := hook(c.base.db, never, nil)
			testutil.Must(t, storeSix(t, co, 0, nil))
			var left atomic.Int64
			left.Store(calls)
			log.set(before, func() error {
				c.reshard(2, func() {})
				useShards(co, failingShards{c, &left})
				return nil
			})
			if err := storeSix(t, co, 0, refreshes); (err != nil) != (left.Load() < 0) {
				t.Fatal(err)
			}
			useShards(co, c)
			repeatRefresh(t, co, 0, fmt.Sprintf("after %d commands and %d calls", before, calls))
		}
	}
}

// TestSameMemoryWhileSpreading stores one memory from many goroutines while its collection is
// spread. Only one copy may remain, and it must count each use.
func TestSameMemoryWhileSpreading(t *testing.T) {
	t.Parallel()
	c, co := unspread(t, 2, 0)
	const writers, rounds = 8, 10
	m := sixUsers(0)[0]
	hook(c.base.db, writers, func() error {
		c.reshard(3, func() {})
		return nil
	})
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			for i := range rounds {
				results, err := co.StoreMemories(t.Context(), "c", []api.Memory{m}, refreshes, api.WriteOptions{})
				if err == nil && i == 0 {
					_, err = co.TouchMemories(t.Context(), "c", []api.PointID{results[0].ID})
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if now := currentOf(t, co, m); len(now) != 1 || now[0].Uses != writers*(rounds+1)-1 || c.base.collection().Placement == nil {
		t.Errorf("%+v", now)
	}
}

// TestCompletionSupersedesInOrder delivers the memories of a completion to a shard that fails once.
// No old memory may be marked before its successor is stored.
func TestCompletionSupersedesInOrder(t *testing.T) {
	t.Parallel()
	c, co := threeShards(t)
	col, all, news := c.base.collection(), sixUsers(0), sixUsers(0)
	for i := range news {
		news[i].ID = new(api.NumberID(uint64(100 + i)))
	}
	last := slices.MaxFunc(news, func(a, b api.Memory) int { return col.ShardIndex(*a.ID) - col.ShardIndex(*b.ID) })
	db := c.Shard(col.Placement[col.ShardIndex(*last.ID)]).(*DB)
	db.log.Log = &refusingLog{Log: db.log.Log, refused: []byte(`"supersedes"`)}
	if _, err := co.StoreMemories(t.Context(), "c", all, nil, api.WriteOptions{IdempotencyKey: "old"}); err != nil {
		t.Fatal(err)
	}
	w, err := co.PrepareWrites(t.Context(), &api.Effects{Memories: &api.MemoryEffects{Collection: "c", Memories: news, Dedup: supersede}}, false)
	if err != nil || len(w.Outbox) != 1 {
		t.Fatalf("%+v, %v", w, err)
	}
	w.Release()
	deliver := func() (err error) {
		testutil.Eventually(t, "the shards follow the new payload indexes", func() bool {
			c.follow()
			_, err = co.Deliver(t.Context(), w.Outbox[0].To, logentry.Delivery{Messages: w.Outbox})
			return !strings.Contains(fmt.Sprint(err), "revision")
		})
		return err
	}
	marked := func() (n int) {
		n, err := co.Count(t.Context(), "c", api.CountRequest{Filter: &api.Filter{MustNot: []api.Condition{{IsEmpty: "superseded_by"}}}})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if err := deliver(); err == nil || marked() > 0 {
		t.Errorf("%d memories are marked although a shard has refused successors: %v", marked(), err)
	}
	if err := deliver(); err != nil || marked() != len(all) {
		t.Errorf("%d memories are marked in the end: %v", marked(), err)
	}
}

// refusingLog refuses the first command that contains some bytes.
type refusingLog struct {
	Log
	refused []byte
	done    atomic.Bool
}

func (l *refusingLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	if bytes.Contains(command, l.refused) && l.done.CompareAndSwap(false, true) {
		return logentry.Result{}, errDead
	}
	return l.Log.Propose(ctx, group, command)
}

// TestUpdateSpreads gives an ordinary collection a replication factor, as Qdrant's clients do.
func TestUpdateSpreads(t *testing.T) {
	c, co := unspread(t, 4, 0)
	f := func(copies int, graph string, want api.Kind, wantSpreading bool) {
		t.Helper()
		err := co.UpdateCollection(t.Context(), "c", api.CollectionUpdate{ReplicationFactor: &copies, HNSW: []byte(graph)})
		col := c.base.db.catalog.Collections["c"]
		if err != nil && api.KindOf(err) != want || (err == nil) != (want == 0) || col.Spreading() != wantSpreading {
			t.Fatalf("update to %d copies: %v, spreading %v; want %v, %v", copies, err, col.Spreading(), want, wantSpreading)
		}
		if changed := col.Config.HNSW.EfConstruct == 77; changed != wantSpreading {
			t.Fatalf("after the update to %d copies, ef_construct is %d", copies, col.Config.HNSW.EfConstruct)
		}
		if wantSpreading && len(col.Resharding.Shards) != 4 {
			t.Fatalf("%d new shards, want 4", len(col.Resharding.Shards))
		}
	}
	f(0, `{"ef_construct":77}`, api.KindUnprocessable, false)
	f(1, `{"ef_construct":77}`, api.KindUnsupported, false)
	f(2, `{"ef_construct":-1}`, api.KindUnprocessable, false)
	f(2, `{"ef_construct":77}`, 0, true)
	f(2, `{}`, 0, true)
	f(3, `{"ef_construct":78}`, api.KindConflict, true)
}
