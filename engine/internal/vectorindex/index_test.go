package vectorindex

import (
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// bench is an index over a store in memory, with what a shard has around it.
type bench struct {
	*Index
	t        testing.TB
	store    *storage.Store
	spec     *Spec
	applying sync.RWMutex
	through  atomic.Uint64
	feed     Feed
	vectors  map[uint32][]float32 // by slot
}

// unlimited is a Budget without limits.
type unlimited struct{}

func (unlimited) IndexingPaused() bool { return false }
func (unlimited) HasRoom(int64) bool   { return true }
func (unlimited) NoDisk() error        { return nil }

// benchBufferBytes is so small that some vectors wait in x.cold even in small tests.
const benchBufferBytes = 16 << 10

// newBench returns an index that builds a graph of even a few vectors.
func newBench(t testing.TB, dim int, d api.Distance) *bench {
	t.Helper()
	return newBenchIn(t, "data", storagetest.NewCrashFS(nil), dim, d)
}

// newBenchIn does the same as newBench, in a directory of a file system; nil is the real one.
func newBenchIn(t testing.TB, dir string, fs storage.FS, dim int, d api.Distance) *bench {
	t.Helper()
	quiet := slog.New(slog.NewTextHandler(io.Discard, nil))
	store, err := storage.Open(storage.Options{Dir: dir, FS: fs, Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	b := &bench{t: t, store: store, vectors: map[uint32][]float32{}}
	config := api.DefaultCollectionConfig(dim, d)
	config.Optimizer.IndexingThreshold = 1
	b.spec = b.specOf(config)
	b.open()
	t.Cleanup(func() {
		b.Close()
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

func (b *bench) specOf(config api.CollectionConfig) *Spec {
	b.t.Helper()
	specs, err := Specs(&config, map[string]uint16{"": 0})
	if err != nil {
		b.t.Fatal(err)
	}
	return specs[0]
}

// open loads the index.
func (b *bench) open() {
	b.t.Helper()
	hot := NewHotSet(1 << 20)
	b.Index = New(&Resources{Store: b.store, HotSet: hot, Budget: unlimited{}, Workers: make(Workers, 2),
		Log: slog.New(slog.NewTextHandler(io.Discard, nil)), Metrics: NewMetrics(nil, nil, nil), Stop: b.t.Context(),
		BufferBytesMax: benchBufferBytes}, Shard{ID: 1, Through: &b.through, Applying: &b.applying, Feed: &b.feed}, b.spec)
	files, err := b.store.ListFiles()
	if err == nil {
		err = b.Load(roaring.BitmapOf(slices.Collect(maps.Keys(b.vectors))...), files)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// put stores a vector in each of the slots, which must be free, as one log entry.
func (b *bench) put(slots []uint32, vector func(slot uint32) []float32) {
	b.change(slots, func(batch *storage.Batch, slot uint32) {
		b.vectors[slot] = vector(slot)
		batch.PutVector(b.VectorSet(), slot, b.vectors[slot])
	})
}

// free deletes the vectors of the slots.
func (b *bench) free(slots []uint32) {
	b.change(slots, func(batch *storage.Batch, slot uint32) {
		delete(b.vectors, slot)
		batch.DeleteVector(b.VectorSet(), slot)
	})
}

func (b *bench) change(slots []uint32, store func(*storage.Batch, uint32)) {
	b.t.Helper()
	batch, entry := b.store.NewBatch(), b.through.Load()+1
	for _, slot := range slots {
		store(batch, slot)
	}
	batch.AppendChange(b.VectorSet().Shard, entry, slots)
	durable, err := batch.Commit()
	if err == nil {
		err = durable()
	}
	if err != nil {
		b.t.Fatal(err)
	}
	b.applying.Lock()
	defer b.applying.Unlock()
	changes := make([]index.Change, 0, len(slots))
	for _, slot := range slots {
		changes = append(changes, index.Change{Slot: slot, Vector: b.vectors[slot]})
	}
	b.Apply(changes)
	b.through.Store(entry)
}

// TestIndexKeepsEveryVector does random things to an index. It checks that a search for everything
// always finds all vectors, and that exact searches agree with index.Flat. The search may also find
// a slot that was freed while its vector moved into the graph, but not after the index has settled.
func TestIndexKeepsEveryVector(t *testing.T) {
	const dim, slots, steps = 8, 2000, 150
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	random := func(uint32) []float32 {
		v := make([]float32, dim)
		for i := range v {
			v[i] = float32(rng.NormFloat64())
		}
		if rng.IntN(20) == 0 {
			v[0] *= 1000 // the codes of most graphs cannot represent it
		}
		return v
	}
	b := newBench(t, dim, api.Euclid)
	codecs := []string{api.CodecInt8, api.CodecFloat32, api.CodecBinary}
	for step := range steps {
		var free, used []uint32
		for range 1 + rng.IntN(60) {
			slot := rng.Uint32N(slots)
			if _, ok := b.vectors[slot]; ok {
				used = append(used, slot)
			} else {
				free = append(free, slot)
			}
		}
		slices.Sort(free)
		slices.Sort(used)
		var what string
		switch rng.IntN(12) {
		case 0:
			what = "settled"
			b.Settle()
		case 1:
			what = "restarted"
			if err := b.Save(); err != nil {
				t.Fatal(err)
			}
			b.Close()
			b.open()
		case 2:
			what = "restarted without a checkpoint"
			b.Close()
			b.open()
		case 3:
			what = "got other codes"
			config := api.DefaultCollectionConfig(dim, api.Euclid)
			config.Optimizer.IndexingThreshold = 1
			config.HNSW.M *= min(rng.IntN(3), 1) // sometimes there is no graph
			b.spec = b.specOf(config)
			b.spec.quantization.Codec = codecs[rng.IntN(len(codecs))]
			b.Follow(b.spec)
		case 4, 5:
			what = "lost vectors"
			b.free(slices.Compact(used))
		default:
			what = "got vectors"
			b.put(slices.Compact(free), random)
		}
		b.Balance(time.Now(), Pressure(rng.IntN(2))*PressureHigh, func(_, _ int64) bool { return true })
		b.Kick()

		flat := index.NewFlat(api.Euclid, dim)
		for slot, v := range b.vectors {
			flat.Add(slot, v)
		}
		q := Query{Vector: random(0), Wanted: slots, K: slots, Asked: true, Ef: 16}
		removals := b.Removals()
		found, _, err := b.Candidates(t.Context(), nil, q)
		for err == nil && removals != b.Removals() { // the graph was dropped meanwhile, see takeBack
			removals = b.Removals()
			found, _, err = b.Candidates(t.Context(), nil, q)
		}
		if err != nil {
			t.Fatal(err)
		}
		there, freed := map[uint32]bool{}, 0
		for _, n := range found {
			if _, ok := b.vectors[n.Slot]; ok {
				there[n.Slot] = true
			} else {
				freed++
			}
		}
		if len(there) != len(b.vectors) || what == "settled" && freed > 0 {
			t.Fatalf("seed %d, step %d: after it %s, the index finds %d of %d vectors and %d freed slots",
				seed, step, what, len(there), len(b.vectors), freed)
		}
		q.Wanted, q.K, q.Exact = 10, 10, true
		if found, _, err = b.Candidates(t.Context(), nil, q); err != nil {
			t.Fatal(err)
		}
		if want := flat.Search(nil, q.Vector, q.K, nil, nil); !slices.Equal(found, want) {
			t.Fatalf("seed %d, step %d: after it %s, an exact search finds %v, want %v", seed, step, what, found, want)
		}
	}
}
