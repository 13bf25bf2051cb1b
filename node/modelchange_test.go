package node

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/storage/storagetest"
)

// seededModel makes seededVectors, and reads 60 bytes of a text.
type seededModel struct {
	name    string
	weights uint64
	dim     int
	before  func(ctx context.Context, texts []string) error // nil: nothing happens before a call
}

func (m seededModel) Name() string             { return m.name }
func (m seededModel) Dim() int                 { return m.dim }
func (seededModel) TokensMax() int             { return 60 }
func (seededModel) Truncates(text string) bool { return len(text) > 60 }

func (m seededModel) Embed(ctx context.Context, texts []string) (made [][]float32, err error) {
	if m.before != nil {
		err = m.before(ctx, texts)
	}
	for _, text := range texts {
		made = append(made, seededVector(text, m.weights, m.dim))
	}
	return made, err
}

// changeBench has a collection "c" whose vectors "v" come from the model "old". Each point also has
// a vector "own", and its text in the payload.
type changeBench struct {
	t    *testing.T
	node *Node
	backend.Engine
}

var oldModel = seededModel{name: "old", weights: 1, dim: 24}

func openChangeBench(t *testing.T, disk *storagetest.CrashFS, models ...seededModel) *changeBench {
	c := Config{DataDir: "data", FS: disk, Logger: quiet, Embedder: embedding.Prefixed{Embedder: models[0], Limit: models[0]}}
	if len(models) > 1 {
		c.OldEmbedder = embedding.Prefixed{Embedder: models[1], Limit: models[1]}
	}
	n, err := Open(c)
	must(err)
	return &changeBench{t, n, n.Engine()}
}

// filledDisk returns the data of a changeBench with so many points.
func filledDisk(t *testing.T, shards, points int) *storagetest.CrashFS {
	disk := storagetest.NewCrashFS(nil)
	b := openChangeBench(t, disk, oldModel)
	b.fill(shards, points)
	must(b.node.Close())
	return disk
}

func (b *changeBench) fill(shards, points int) { b.fillCopies(shards, 0, points) }

// fillCopies makes the collection a distributed one, unless copies is 0.
func (b *changeBench) fillCopies(shards, copies, points int) {
	config := api.DefaultCollectionConfig(0, api.Cosine)
	config.Params.ShardNumber, config.Params.Distributed, config.Params.ReplicationFactor = shards, copies > 0, max(copies, 1)
	config.Params.Vectors = api.VectorsParams{"v": {Size: oldModel.dim, Distance: api.Cosine}, "own": {Size: 1, Distance: api.Dot}}
	must(b.CreateCollection(background, "c", config))
	op := api.Operation{Kind: api.OpUpsert}
	for id := range points {
		op.Points = append(op.Points, textPoint(id, fmt.Sprint("first ", id)))
	}
	must(b.write(op))
}

func textPayload(text string) []byte { return fmt.Appendf(nil, `{"text":%q}`, text) }

func textPoint(id int, text string) api.Point {
	return api.Point{ID: api.NumberID(uint64(id)), Payload: textPayload(text),
		Vectors: api.Vectors{{Name: "v", Vector: document(text, "")}, {Name: "own", Vector: api.Dense([]float32{float32(id)})}}}
}

func (b *changeBench) write(ops ...api.Operation) error {
	_, err := b.Write(background, "c", ops, api.WriteOptions{})
	return err
}

func (b *changeBench) await(holds func(p *api.ModelChangeProgress) bool) api.CollectionInfo {
	b.t.Helper()
	for begun := time.Now(); ; time.Sleep(time.Millisecond) {
		info, err := b.CollectionInfo("c")
		if err == nil && holds(info.ModelChange) {
			return info
		}
		if time.Since(begun) > testutil.Timeout {
			b.t.Fatalf("still %+v, %q, %v", info.ModelChange, info.Problem, err)
		}
	}
}

func changeEnded(p *api.ModelChangeProgress) bool { return p == nil }

func (b *changeBench) point(id api.PointID) api.Record {
	b.t.Helper()
	found, err := b.Retrieve(background, "c", api.RetrieveRequest{IDs: []api.PointID{id}, Select: api.Selection{Payload: true, Vectors: true}})
	if err != nil || len(found) != 1 {
		b.t.Fatalf("point %s: %v, %v", id, found, err)
	}
	return found[0]
}

// expect checks that a point has a text, its vector by a model, and its own vector.
func (b *changeBench) expect(id int, text string, m seededModel) {
	b.t.Helper()
	r, want := b.point(api.NumberID(uint64(id))), seededVector(text, m.weights, m.dim)
	v, _ := r.Vectors.Get("v")
	own, _ := r.Vectors.Get("own")
	if len(r.Vectors) != 2 || string(r.Payload) != string(textPayload(text)) || !slices.Equal(own.Values, []float32{float32(id)}) ||
		!slices.EqualFunc(v.Values, want, func(a, b float32) bool { return max(a-b, b-a) < 1e-5 }) {
		b.t.Fatalf("point %d is %s %v, want %q by model %s", id, r.Payload, r.Vectors, text, m.name)
	}
}

func (b *changeBench) nearest(text string) ([]api.Hit, error) {
	return b.Search(background, "c", api.Query{Nearest: &api.Example{Vector: document(text, "")}, Using: "v", Limit: 1})
}

// stallAt returns a model that closes stalled when it gets a text, and then waits for resume.
func stallAt(m seededModel, text string, stalled chan struct{}, resume <-chan struct{}) seededModel {
	notify := sync.OnceFunc(func() { close(stalled) })
	m.before = func(ctx context.Context, texts []string) error {
		if slices.Contains(texts, text) {
			notify()
			select {
			case <-resume:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	}
	return m
}

var changeToNew = api.ModelChange{Model: "new", Using: "v"}

func TestModelChangeWithWritersAndCrash(t *testing.T) {
	for shards, dim := range map[int]int{1: oldModel.dim, 3: 40} {
		const points, writers, fixed = 600, 3, 450 // no writer changes the points below fixed
		disk, next := filledDisk(t, shards, points), seededModel{name: "new", weights: 2, dim: dim}
		texts := make([]string, points)
		for id := range texts {
			texts[id] = fmt.Sprint("first ", id)
		}
		var serial atomic.Int64
		// busy writes and searches while fn runs.
		busy := func(b *changeBench, fn func()) {
			var stop atomic.Bool
			var running sync.WaitGroup
			defer running.Wait()
			defer stop.Store(true)
			for w := range writers {
				running.Go(func() {
					for !stop.Load() {
						id, text := fixed+w+writers*rand.IntN((points-fixed)/writers), fmt.Sprint("later ", serial.Add(1))
						if err := b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{textPoint(id, text)}}); err == nil {
							texts[id] = text
						} else if api.CodeOf(err) != api.CodeModelChanged {
							t.Error(err)
							return
						}
						id = rand.IntN(fixed)
						if hits, err := b.nearest(texts[id]); err != nil || len(hits) != 1 || hits[0].ID != api.NumberID(uint64(id)) {
							t.Errorf("search for point %d: %v, %v", id, hits, err)
							return
						}
					}
				})
			}
			fn()
		}
		stalled := make(chan struct{})
		b := openChangeBench(t, disk, stallAt(next, "first 400", stalled, nil), oldModel)
		busy(b, func() {
			must(b.ChangeModel(background, "c", changeToNew))
			testutil.Receive(t, "the model to stall", stalled)
		})
		crashed := disk.Crash(50, 1)
		info := b.await(func(*api.ModelChangeProgress) bool { return true })
		if p := info.ModelChange; p == nil || p.Points != points || p.Embedded == 0 || p.Embedded == points || info.Status != api.StatusYellow {
			t.Fatalf("in the middle: %+v, %s", p, info.Status)
		}
		b.expect(0, texts[0], oldModel)
		must(b.node.Close())

		stalled, resume := make(chan struct{}), make(chan struct{})
		b = openChangeBench(t, crashed, stallAt(next, "first 400", stalled, resume), oldModel)
		testutil.Receive(t, "the model to stall", stalled)
		if p := b.await(func(*api.ModelChangeProgress) bool { return true }).ModelChange; p == nil || p.Embedded < info.ModelChange.Embedded {
			t.Errorf("after the crash %+v, before it %+v", p, info.ModelChange)
		}
		busy(b, func() {
			close(resume)
			b.await(changeEnded)
		})
		must(b.node.Close())
		b = openChangeBench(t, crashed, next)
		for id, text := range texts {
			b.expect(id, text, next)
		}
		must(b.node.Close())
	}
}

func TestModelChangeMeetsWrites(t *testing.T) {
	next := seededModel{name: "new", weights: 2, dim: oldModel.dim}
	stalled, resume := make(chan struct{}), make(chan struct{})
	late, goOn := make(chan struct{}), make(chan struct{})
	b := openChangeBench(t, filledDisk(t, 1, 100), stallAt(next, "first 70", stalled, resume), stallAt(oldModel, "late", late, goOn))
	defer func() { must(b.node.Close()) }()
	ids := func(id uint64) []api.PointID { return []api.PointID{api.NumberID(id)} }
	slow := func(p api.Point) chan error {
		done := make(chan error, 1)
		go func() { done <- b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{p}}) }()
		return done
	}
	before := slow(textPoint(3, "late")) // knows nothing of the change
	testutil.Receive(t, "the late write to stall", late)
	must(b.write(api.Operation{Kind: api.OpClearPayload, IDs: ids(99)}))
	must(b.ChangeModel(background, "c", changeToNew))
	testutil.Receive(t, "the model to stall", stalled)
	// Point 1 has its hidden vector already, and point 70 is being embedded.
	must(b.write(api.Operation{Kind: api.OpSetPayload, IDs: append(ids(1), ids(70)...), Payload: textPayload("edited")}))
	must(b.write(api.Operation{Kind: api.OpDeleteVectors, IDs: ids(2), Keys: []string{"v"}}))
	must(b.write(api.Operation{Kind: api.OpDelete, IDs: ids(71)}))
	if _, err := b.DeleteVectorName(background, "c", "v"); api.KindOf(err) != api.KindConflict {
		t.Errorf("deleting the name: %v", err)
	}
	close(resume)
	info := b.await(func(p *api.ModelChangeProgress) bool { return p == nil || p.WithoutText == 1 })
	if info.Status != api.StatusRed || !strings.Contains(info.Problem, "such as 99") {
		t.Errorf("with a point without a text: %s, %q", info.Status, info.Problem)
	}
	must(b.write(api.Operation{Kind: api.OpSetPayload, IDs: ids(99), Payload: textPayload("found")}))
	b.await(changeEnded)
	close(goOn)
	if err := testutil.Receive(t, "the late write", before); api.CodeOf(err) != api.CodeModelChanged {
		t.Errorf("a write from before the change: %v", err)
	}
	for id, text := range map[int]string{1: "edited", 3: "first 3", 70: "edited", 99: "found"} {
		b.expect(id, text, next)
	}
	if n, err := b.Count(background, "c", api.CountRequest{Filter: &api.Filter{Must: []api.Condition{{HasVector: new("v")}}}}); err != nil || n != 98 {
		t.Errorf("%d points have a vector, want 98: %v", n, err)
	}
}

func TestModelChangeIsCanceled(t *testing.T) {
	stalled, resume := make(chan struct{}), make(chan struct{})
	next := seededModel{name: "new", weights: 2, dim: 40}
	n, err := Open(Config{DataDir: t.TempDir(), Logger: quiet, OldEmbedder: embedding.Prefixed{Embedder: oldModel},
		Embedder: embedding.Prefixed{Embedder: stallAt(next, "first 70", stalled, resume)}})
	must(err)
	defer func() { must(n.Close()) }()
	b := &changeBench{t, n, n.Engine()}
	b.fill(1, 100)
	must(b.ChangeModel(background, "c", changeToNew))
	testutil.Receive(t, "the model to stall", stalled)
	snapshot, err := b.CreateSnapshot(background, "c")
	must(err)
	for _, want := range []bool{true, false} {
		if canceled, err := b.CancelModelChange(background, "c"); err != nil || canceled != want {
			t.Fatalf("canceled: %v, %v", canceled, err)
		}
	}
	close(resume)
	b.await(changeEnded)
	b.expect(1, "first 1", oldModel)
	must(b.ChangeModel(background, "c", changeToNew))
	b.await(changeEnded)
	b.expect(1, "first 1", next)

	// A snapshot from the middle of a change continues it.
	content, _, err := b.OpenSnapshot("c", snapshot.Name)
	must(err)
	defer content.Close()
	recoverIt, err := b.ReceiveSnapshot(background, "c", content, api.RecoverOptions{})
	must(err)
	must(recoverIt(background))
	b.await(changeEnded)
	b.expect(1, "first 1", next)
	b.expect(99, "first 99", next)
}

// The new model has the name and the size of the old one, which is gone.
func TestModelChangeOfMemories(t *testing.T) {
	disk := filledDisk(t, 1, 1)
	b := openChangeBench(t, disk, oldModel)
	long := strings.Repeat("Tea is served at five. ", 8)
	stored, err := b.StoreMemories(background, "c", []api.Memory{{Text: long, Using: "v"}}, nil, api.WriteOptions{})
	must(err)
	passages := func() (p struct{ Model, Codes string }) {
		var object map[string]json.RawMessage
		must(json.Unmarshal(b.point(stored[0].ID).Payload, &object))
		must(json.Unmarshal(object["_passages"], &p))
		return p
	}
	before := passages()
	must(b.node.Close())

	next := seededModel{name: "old", weights: 2, dim: oldModel.dim}
	b = openChangeBench(t, disk, next)
	defer func() { must(b.node.Close()) }()
	if _, err := b.nearest("tea"); api.CodeOf(err) != api.CodeModelMismatch {
		t.Errorf("before the change: %v", err)
	}
	must(b.ChangeModel(background, "c", api.ModelChange{Model: "old", Using: "v"}))
	if info := b.await(changeEnded); info.Status == api.StatusRed {
		t.Errorf("after the change: %s", info.Problem)
	}
	b.expect(0, "first 0", next)
	after := passages()
	stored, err = b.StoreMemories(background, "c", []api.Memory{{Text: long, Using: "v"}}, nil, api.WriteOptions{})
	must(err)
	if fresh := passages(); after != fresh || after.Model == before.Model || after.Codes == before.Codes {
		t.Errorf("the passages were %v and are %v, and those of a new memory are %v", before, after, fresh)
	}
}

// changeCluster starts three nodes with the old model and the next one.
func changeCluster(t *testing.T, next seededModel) (nodes []*clusterNode) {
	var join []string
	for range 3 {
		c := describeNode(t, join...)
		c.configure = func(c *Config) { c.Embedder.Embedder, c.OldEmbedder.Embedder = next, oldModel }
		nodes = append(nodes, c.run())
		join = []string{nodes[0].address()}
	}
	for _, c := range nodes {
		votes(t, c, len(nodes))
	}
	return nodes
}

func changeBenchAt(t *testing.T, c *clusterNode) *changeBench {
	must(c.get().Membership().Synced(t.Context()))
	return &changeBench{t, c.get(), c.get().Engine()}
}

// The models have the same size, so that only the results show if a request mixes them up.
func TestModelChangeOfDistributedCollection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const points = 100
		next := seededModel{name: "new", weights: 2, dim: oldModel.dim}
		stalled, resume := make(chan struct{}), make(chan struct{})
		nodes := changeCluster(t, stallAt(next, "first 70", stalled, resume))
		leader := leaderOf(t, nodes)
		b := changeBenchAt(t, nodes[(slices.Index(nodes, leader)+1)%len(nodes)])
		b.fillCopies(3, 3, 0)
		must(b.ChangeModel(background, "c", api.ModelChange{Model: "old", Using: "v"})) // the new one is the default
		b.await(changeEnded)
		for id := range points {
			must(b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{textPoint(id, fmt.Sprint("first ", id))}}))
		}
		must(b.ChangeModel(background, "c", changeToNew))
		testutil.Receive(t, "the model to stall", stalled)
		leader.shut()
		b.await(func(p *api.ModelChangeProgress) bool { return p != nil && p.Points == points })
		must(testutil.ErrOf(b.StoreMemories(background, "c", []api.Memory{{Text: "before", Using: "v"}}, nil, api.WriteOptions{})))

		// Each writer finds what it has just stored, also while the shards switch.
		var stop atomic.Bool
		var writers sync.WaitGroup
		for w := range 2 {
			writers.Go(func() {
				for i := 0; !stop.Load(); i++ {
					time.Sleep(5 * time.Millisecond) // virtual time passes only while all goroutines wait
					text := fmt.Sprint("later ", w, i)
					_, err := b.StoreMemories(background, "c", []api.Memory{{Text: text, Using: "v"}}, &api.MemoryDedup{}, api.WriteOptions{})
					if hits, failed := b.nearest(text); err != nil || failed != nil || len(hits) != 1 || hits[0].Score < 0.999 {
						t.Errorf("%q: stored with %v, and found %+v, %v", text, err, hits, failed)
						return
					}
				}
			})
		}
		close(resume)
		b.await(changeEnded)
		stop.Store(true)
		writers.Wait()

		leader.start()
		must(b.node.cluster.Reshard(background, "c", api.Reshard{Shards: 2, Copies: 3}))
		testutil.Eventually(t, "the new shards", func() bool { return len(b.await(changeEnded).Placement) == 2 })
		for _, c := range nodes {
			b := changeBenchAt(t, c)
			for id := range points {
				b.expect(id, fmt.Sprint("first ", id), next)
			}
		}
	})
}

func TestModelChangeSurvivesItsLeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		next := seededModel{name: "new", weights: 2, dim: 40}
		stalled, resume := make(chan struct{}), make(chan struct{})
		nodes := changeCluster(t, stallAt(next, "first 70", stalled, resume))
		leader := leaderOf(t, nodes)
		b := changeBenchAt(t, nodes[(slices.Index(nodes, leader)+1)%len(nodes)])
		b.fill(2, 100)
		must(b.ChangeModel(background, "c", changeToNew))
		testutil.Receive(t, "the model to stall", stalled)
		leader.shut()
		close(resume)
		b.await(changeEnded)
		leader.start()
		for _, c := range nodes {
			b := changeBenchAt(t, c)
			b.await(changeEnded)
			for id := range 100 {
				b.expect(id, fmt.Sprint("first ", id), next)
			}
		}

		config := api.DefaultCollectionConfig(oldModel.dim, api.Cosine)
		config.Params.Distributed = true
		must(b.CreateCollection(background, "d", config))
		_, err := b.Write(background, "d", []api.Operation{{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Vectors{{Vector: document("tea", "")}}}}}}, api.WriteOptions{})
		must(err)
		leader.shut()
		leader.configure = func(c *Config) { c.Embedder.Embedder = seededModel{name: "old", weights: 3, dim: oldModel.dim} }
		leader.start()
		_, err = changeBenchAt(t, leader).Search(background, "d", api.Query{Nearest: &api.Example{Vector: document("tea", "")}, Limit: 1})
		if api.CodeOf(err) != api.CodeModelMismatch {
			t.Errorf("a node with other weights: %v", err)
		}
	})
}
