package node

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// TestReshard changes the number of a collection's shards while clients write and read, nodes are
// killed and restarted, and some of the changes are aborted.
func TestReshard(t *testing.T) { seeded(t, 1, testReshard) }

// TestLongReshard is TestReshard with more random histories.
func TestLongReshard(t *testing.T) {
	testutil.Long(t)
	seeded(t, chaosRuns(t), testReshard)
}

// fragileCluster returns three nodes that may be killed.
func fragileCluster(t *testing.T, rng *rand.Rand) (nodes []*clusterNode) {
	base := tempDir(t)
	commandBytes := 1000 * rng.IntN(2) // with so few, migration batches are cut and writes by filter are pending
	for i := range 3 {
		c := &clusterNode{t: t, dir: filepath.Join(base, fmt.Sprint(i), "data"), mayEnd: true, commandBytes: commandBytes,
			cluster: Cluster{Listen: fmt.Sprintf("127.0.0.%d:6336", i+1)}}
		if i > 0 {
			c.cluster.Join = []string{nodes[0].address()}
		}
		nodes = append(nodes, c.run())
	}
	votes(t, nodes[0], 3)
	return nodes
}

func testReshard(t *testing.T, rng *rand.Rand) {
	nodes := fragileCluster(t, rng)
	shards := 1 + rng.IntN(3)
	if err := nodes[0].get().Engine().CreateCollection(t.Context(), "c", placedConfig(shards, 3)); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if err := n.get().Membership().Synced(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var clients sync.WaitGroup
	writers := make([]*reshardWriter, 3)
	for i := range writers {
		writers[i] = &reshardWriter{t: t, nodes: nodes, number: i, rng: rand.New(rand.NewPCG(rng.Uint64(), 0)), points: map[uint64]string{}}
		clients.Go(func() { writers[i].run(ctx) })
	}
	faults := rand.New(rand.NewPCG(rng.Uint64(), 0))
	clients.Go(func() { disturb(ctx, nodes, faults) })
	pause := func(most time.Duration) { time.Sleep(time.Duration(rng.Int64N(int64(most)))) }
	for changes, aborted := 0, 0; changes < 2; {
		next := 1 + rng.IntN(5)
		db := anyEngine(nodes, rng)
		if next == shards || db == nil {
			continue
		}
		if err := db.Reshard(t.Context(), "c", api.Reshard{Shards: next}); err != nil && api.KindOf(err) != api.KindConflict {
			pause(time.Second) // a node is down
			continue
		}
		if aborted < 2 && rng.IntN(2) == 0 {
			pause(3 * time.Second)
			if n := anyEngine(nodes, rng); n != nil && n.AbortResharding(t.Context(), "c") == nil {
				aborted++
			}
		}
		var info api.CollectionInfo
		for begun := time.Now(); ; time.Sleep(50 * time.Millisecond) {
			var err error
			if n := nodes[rng.IntN(3)].get(); n != nil && n.Membership().Synced(t.Context()) == nil {
				if info, err = n.Engine().CollectionInfo("c"); err == nil && info.Resharding == nil {
					break
				}
			}
			if time.Since(begun) > 5*time.Minute {
				t.Fatalf("the change from %d to %d shards does not end: %+v", shards, next, info.Resharding)
			}
		}
		if now := len(info.Placement); now != shards {
			changes, shards = changes+1, now
		}
	}
	pause(time.Second)
	cancel()
	clients.Wait()
	all := 0
	for _, w := range writers {
		w.check()
		all += len(w.points)
	}
	writers[0].try("count all", func(ctx context.Context, n *Node) error {
		count, err := n.Engine().Count(ctx, "c", api.CountRequest{})
		if err == nil && count != all {
			t.Errorf("%d points, want %d", count, all)
		}
		return err
	})
}

// TestReshardAfterAbort aborts a change when the copies are complete, and begins another one at
// once. What the shards reported about the first copies must not count for the second ones.
func TestReshardAfterAbort(t *testing.T) { reshardAfterAbort(t, 3) }

func TestLongReshardAfterAbort(t *testing.T) {
	testutil.Long(t)
	reshardAfterAbort(t, 30)
}

func reshardAfterAbort(t *testing.T, rounds int) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		createDistributed(t, nodes[0], 2, 3)
		const points = 100
		var written atomic.Int64
		writeNumbered(t, nodes[0], "c", &written, func() bool { return written.Load() < points })
		db := nodes[0].get().Engine()
		// running waits until the change ends or reaches a state.
		running := func(holds func(*engine.Resharding) bool) bool {
			for {
				collections, changed, err := nodes[0].get().replica.DB.DistributedCollections()
				if err != nil {
					t.Fatal(err)
				}
				if now := collections[0].Resharding; now == nil || holds(now) {
					return now != nil
				}
				<-changed
			}
		}
		begin := func(more int) {
			if err := db.Reshard(t.Context(), "c", api.Reshard{Shards: 1 + (len(placementOf(t, nodes[0]))+more-1)%5}); err != nil {
				t.Fatal(err)
			}
		}
		for i := range rounds {
			begin(1)
			if running(func(c *engine.Resharding) bool { return c.Sealed }) {
				time.Sleep(time.Duration(i%10) * time.Millisecond)
				if db.AbortResharding(t.Context(), "c") == nil {
					begin(2)
				}
			}
			running(func(*engine.Resharding) bool { return false })
			hasFirst(t, db, "c", points)
		}
	})
}

// TestCopiesWhileResharding makes snapshots and backups at each step of a change of the number of
// shards. Each must have everything that was acknowledged before, and must be complete in itself.
func TestCopiesWhileResharding(t *testing.T) { copiesWhileResharding(t, placedConfig(2, 3)) }

// TestCopiesWhileSpreading does the same while an ordinary collection is spread.
func TestCopiesWhileSpreading(t *testing.T) {
	copiesWhileResharding(t, api.DefaultCollectionConfig(2, api.Dot))
}

func copiesWhileResharding(t *testing.T, config api.CollectionConfig) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		if err := nodes[1].get().Engine().CreateCollection(t.Context(), "c", config); err != nil {
			t.Fatal(err)
		}
		var written atomic.Int64
		var stop atomic.Bool
		var writer, copying sync.WaitGroup
		writer.Go(func() { writeNumbered(t, nodes[1], "c", &written, func() bool { return !stop.Load() }) })
		testutil.Eventually(t, "points", func() bool { return written.Load() > 50 })
		type copied struct {
			when     string
			points   int64 // acknowledged before the request
			backup   []byte
			snapshot []byte
		}
		var all []*copied
		db := nodes[0].get().Engine()
		if err := db.Reshard(t.Context(), "c", api.Reshard{Shards: 3, Copies: 3}); err != nil {
			t.Fatal(err)
		}
		for step, done := uint32(0), false; !done; {
			collections, changed, err := nodes[0].get().replica.DB.DistributedCollections()
			if err != nil {
				t.Fatal(err)
			}
			now := collections[0].Resharding
			if done = now == nil; done {
				now = &engine.Resharding{}
			}
			if done || now.Step != step {
				step = now.Step
				// Other nodes may learn of this step later.
				c, at := &copied{when: fmt.Sprintf("step %d, sealed: %t", step, now.Sealed), points: written.Load()}, nodes[len(all)%3]
				all = append(all, c)
				copying.Go(func() {
					var err error
					if c.backup, _, err = backUp(t.Context(), t, at); err != nil {
						t.Errorf("backup at %s: %v", c.when, err)
					}
				})
				copying.Go(func() {
					db := at.get().Engine()
					if err := at.get().Membership().Synced(t.Context()); err != nil { // as the server does
						t.Error(err)
					}
					s, err := db.CreateSnapshot(t.Context(), "c")
					if err != nil {
						t.Errorf("snapshot at %s: %v", c.when, err)
						return
					}
					c.snapshot = contentOf(t, db, "c", s)
				})
			}
			if !done {
				<-changed
			}
		}
		copying.Wait()
		stop.Store(true)
		writer.Wait()
		if len(all) < 3 || t.Failed() {
			t.Fatalf("%d steps", len(all))
		}
		for _, c := range all {
			t.Log(c.when, c.points)
			first := restored(t, c.backup)
			hasFirst(t, first.get().Engine(), "c", c.points)
			next := atomic.Int64{}
			next.Store(written.Load())
			writeNumbered(t, first, "c", &next, func() bool { return next.Load() < written.Load()+5 })
			first.shut()

			alone, err := Open(Config{DataDir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			if err := upload(alone.Engine(), "c", c.snapshot, ""); err != nil {
				t.Fatal(err)
			}
			hasFirst(t, alone.Engine(), "c", c.points)
			writeOne(t, alone.Engine(), "c", api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(1)}})
			closeNode(t, alone)
		}
	})
}

func anyEngine(nodes []*clusterNode, rng *rand.Rand) interface {
	Reshard(context.Context, string, api.Reshard) error
	AbortResharding(context.Context, string) error
} {
	if n := nodes[rng.IntN(len(nodes))].get(); n != nil {
		return n.Engine()
	}
	return nil
}

// disturb kills and restarts nodes, one at a time, until ctx ends. All nodes run at the end.
func disturb(ctx context.Context, nodes []*clusterNode, rng *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(rng.Int64N(int64(8 * time.Second))))
		c := nodes[rng.IntN(len(nodes))]
		if rng.IntN(2) == 0 {
			c.shut()
		} else {
			c.kill()
		}
		time.Sleep(time.Duration(rng.Int64N(int64(4 * time.Second))))
		c.start()
	}
}

// A reshardWriter writes points that nobody else writes, and checks that they are always as it has
// left them.
type reshardWriter struct {
	t      *testing.T
	nodes  []*clusterNode
	number int
	part   string // follows the names of collections: empty, or a colon and a shard key
	rng    *rand.Rand
	writes int
	points map[uint64]string // payload by id
	done   []api.Operation   // the acknowledged writes
}

func (w *reshardWriter) run(ctx context.Context) {
	for ctx.Err() == nil {
		w.write()
		w.check()
		time.Sleep(time.Duration(w.rng.Int64N(int64(50 * time.Millisecond))))
	}
}

// pointsOfWriter is the number of different points of each writer.
const pointsOfWriter = 40

// own returns a filter for the writer's points.
func (w *reshardWriter) own() *api.Filter {
	return &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "w",
		Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: int64(w.number)}}}}}}
}

// try calls fn with the engines of random nodes until it succeeds.
func (w *reshardWriter) try(what string, fn func(ctx context.Context, n *Node) error) {
	for begun := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		n := w.nodes[w.rng.IntN(len(w.nodes))].get()
		if n == nil || n.Membership().CaughtUp() != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		err := n.Membership().Synced(ctx) // as the server does
		if err == nil {
			err = fn(ctx, n)
		}
		cancel()
		if err == nil {
			return
		}
		switch api.KindOf(err) {
		case api.KindClosed, api.KindTimeout:
		default:
			if !strings.Contains(err.Error(), "closed") { // a node that stops
				w.t.Errorf("%s: %v", what, err)
				return
			}
		}
		if time.Since(begun) > 5*time.Minute {
			w.t.Errorf("%s fails for 5 minutes: %v", what, err)
			return
		}
	}
}

// write applies a random operation to the collection and to w.points. Sometimes it repeats an
// earlier one too, which must have no effect.
func (w *reshardWriter) write() {
	w.writes++
	payload := fmt.Sprintf(`{"w":%d,"i":%d}`, w.number, w.writes)
	id := func() uint64 { return uint64(w.number*1000 + w.rng.IntN(pointsOfWriter)) }
	var op api.Operation
	switch kind := w.rng.IntN(6); {
	case kind == 0 && len(w.points) > 0: // change all points by a filter
		op = api.Operation{Kind: api.OpSetPayload, Filter: w.own(), Payload: fmt.Appendf(nil, `{"i":%d}`, w.writes)}
		for id := range w.points {
			w.points[id] = payload
		}
	case kind == 1:
		op = api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(id()), api.NumberID(id())}}
		for _, id := range op.IDs {
			delete(w.points, id.Number())
		}
	case kind == 2 && len(w.points) > 0:
		op = api.Operation{Kind: api.OpOverwritePayload, Payload: []byte(payload)}
		for _, id := range slices.Sorted(maps.Keys(w.points))[:1+w.rng.IntN(len(w.points))] {
			op.IDs = append(op.IDs, api.NumberID(id))
			w.points[id] = payload
		}
	default:
		op = api.Operation{Kind: api.OpUpsert}
		for range 1 + w.rng.IntN(10) {
			id := id()
			op.Points = append(op.Points, api.Point{ID: api.NumberID(id),
				Vectors: api.Unnamed([]float32{float32(id), 1}), Payload: []byte(payload)})
			w.points[id] = payload
		}
	}
	w.done = append(w.done, op)
	w.send(len(w.done) - 1)
	if w.rng.IntN(4) == 0 {
		w.send(w.rng.IntN(len(w.done)))
	}
}

// send sends one of the writes under its idempotency key.
func (w *reshardWriter) send(i int) {
	key, op := fmt.Sprint(w.number, " ", i), w.done[i]
	w.try("write "+key, func(ctx context.Context, n *Node) error {
		_, err := n.Engine().Write(ctx, "c"+w.part, []api.Operation{op}, api.WriteOptions{IdempotencyKey: key})
		return err
	})
}

// check reads all points of the writer in pages.
func (w *reshardWriter) check() {
	found := map[uint64]string{}
	scroll := api.ScrollRequest{Filter: w.own(), Limit: 7, Select: api.Selection{Payload: true}}
	for {
		var page api.ScrollPage
		w.try("scroll", func(ctx context.Context, n *Node) (err error) {
			page, err = n.Engine().Scroll(reqctx.WithLinearizable(ctx), "c"+w.part, scroll)
			return err
		})
		for _, p := range page.Points {
			if _, twice := found[p.ID.Number()]; twice {
				w.t.Errorf("point %s comes twice", p.ID)
			}
			found[p.ID.Number()] = string(p.Payload)
		}
		scroll.Offset = page.Next
		if page.Next == nil {
			break
		}
	}
	if !maps.Equal(found, w.points) {
		w.t.Errorf("after write %d of client %d: %v\nwant %v", w.writes, w.number, found, w.points)
	}
	w.try("count", func(ctx context.Context, n *Node) error {
		count, err := n.Engine().Count(reqctx.WithLinearizable(ctx), "c"+w.part, api.CountRequest{Filter: w.own()})
		if err == nil && count != len(w.points) {
			w.t.Errorf("after write %d of client %d: %d points, want %d", w.writes, w.number, count, len(w.points))
		}
		return err
	})
}
