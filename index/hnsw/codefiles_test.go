package hnsw

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/zoo"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/testutil"
)

// folder is a CodeStore in a directory.
type folder struct {
	dir     string
	written int   // files
	full    error // returned by WriteCodes
	hideFd  bool
}

func (f *folder) path(id uint64) string { return filepath.Join(f.dir, fmt.Sprint(id)) }

func (f *folder) WriteCodes(id uint64, write func(io.Writer) error) error {
	var b bytes.Buffer
	if err := errors.Join(f.full, write(&b)); err != nil {
		return err
	}
	f.written++
	return os.WriteFile(f.path(id), b.Bytes(), 0o600)
}

func (f *folder) OpenCodes(id uint64) (io.ReadCloser, error) {
	file, err := os.Open(f.path(id))
	if err != nil {
		return nil, err
	}
	if f.hideFd {
		return struct{ io.ReadCloser }{file}, nil
	}
	return file, nil
}

func (f *folder) flipBit(t *testing.T, id uint64) {
	t.Helper()
	b, err := os.ReadFile(f.path(id))
	testutil.Must(t, err)
	b[100] ^= 0x40
	testutil.Must(t, os.WriteFile(f.path(id), b, 0o600))
}

// The graph of filedWorld has two ranges and half of a third one.
const filedRange, filedNodes = 2 * rangeSlotsMin, 5 * rangeSlotsMin

// filedWorld returns a graph that is large enough for code files, and has sketches if the machine
// supports them. There are vectors for twice as many nodes.
func filedWorld(t *testing.T) (*world, *folder) {
	t.Helper()
	w := newWorld(t, api.Cosine, topic(1, 2*filedNodes, nil, 1, 0, 20), 0, Config{M: 4, EfConstruction: 16})
	w.graph.ranges.slots = filedRange
	for slot := range uint32(filedNodes) {
		w.insert(t, slot)
	}
	if !w.graph.filed(filedNodes) {
		t.Fatal("the graph is too small for code files")
	}
	return w, &folder{dir: t.TempDir()}
}

func needMapping(t *testing.T) {
	if !canMap {
		testutil.Inapplicable(t, "this build cannot map files")
	}
}

// found returns the results of some searches in a graph.
func (w *world) found(g *Graph) (all []index.Neighbor) {
	g.costs.fixed = new(float64)
	for i, q := range w.vectors[len(w.vectors)-20:] {
		all = g.Search(all, q, Params{K: 10, Ef: 30, Scan: i%2 == 0})
	}
	return all
}

func reloaded(t *testing.T, g *Graph, store CodeStore) *Graph {
	t.Helper()
	var b bytes.Buffer
	testutil.Must(t, g.SaveWith(&b, store))
	loaded, err := LoadWith(&b, store, Limits{})
	testutil.Must(t, err)
	t.Cleanup(loaded.Close)
	return loaded
}

// moveToLargerArena lets a graph grow as if its arena were full.
func moveToLargerArena(t *testing.T, g *Graph) {
	t.Helper()
	g.arena.Load().slots = g.high.Load()
	testutil.Must(t, g.grow(g.high.Load()))
}

// TestPagingChangesNoGraph gives the same inserts and deletes to two graphs. One of them is paged
// out, paged in, moved, saved and loaded at random.
func TestPagingChangesNoGraph(t *testing.T) {
	plain, _ := filedWorld(t)
	paged, store := filedWorld(t)
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	for step := range 30 {
		switch g := paged.graph; rng.IntN(7) {
		case 5:
			moveToLargerArena(t, g)
		case 0, 1:
			testutil.Must(t, g.PageOut(store, []float64{0, 0.1, 0.5}[rng.IntN(3)]))
		case 2:
			testutil.Must(t, g.PageIn())
		case 3:
			paged.graph = reloaded(t, g, store)
			plain.graph = reloaded(t, plain.graph, nil)
		case 4:
			for _, w := range []*world{plain, paged} {
				_, err := w.graph.Unlink(t.Context())
				testutil.Must(t, err)
			}
		}
		for range 40 {
			slot := uint32(rng.IntN(filedNodes + 50*step))
			for _, w := range []*world{plain, paged} {
				if w.graph.Occupied(slot) {
					w.graph.Delete(slot)
				} else {
					testutil.Must(t, w.graph.Insert(slot, w.vectors[int(slot)+step]))
				}
			}
		}
		var want, got bytes.Buffer
		testutil.Must(t, errors.Join(plain.graph.Save(&want), paged.graph.Save(&got)))
		if !bytes.Equal(got.Bytes(), want.Bytes()) {
			t.Fatalf("seed %d: the graphs differ after step %d", seed, step)
		}
	}
}

// TestLongZooIsTheSameWhenPaged shows that the recall of the zoo also holds with paged codes.
func TestLongZooIsTheSameWhenPaged(t *testing.T) {
	testutil.Long(t)
	needMapping(t)
	distances := []api.Distance{api.Euclid, api.Cosine, api.Dot, api.Manhattan}
	for i, kind := range zoo.Kinds() {
		t.Run(kind.Name, func(t *testing.T) {
			n := filedBytesMin/max(kind.Dim, cacheLine) + 1
			base, asked := kind.Vectors(1, n, 20)
			vectors := slices.Collect(slices.Chunk(slices.Concat(base.Data, asked.Data), kind.Dim))
			w := newWorld(t, distances[i%len(distances)], vectors, n, Config{EfConstruction: 32})
			g, want := w.graph, w.found(w.graph)
			testutil.Must(t, g.PageOut(&folder{dir: t.TempDir()}, 0))
			if got := w.found(g); g.PagedBytes() == 0 || !slices.Equal(got, want) {
				t.Errorf("with %d paged bytes, searches find %v, want %v", g.PagedBytes(), got, want)
			}
		})
	}
}

func TestPageOutFreesMemory(t *testing.T) {
	needMapping(t)
	w, store := filedWorld(t)
	g := w.graph
	before, codes := g.MemoryBytes(), filedNodes*g.codeBytes()
	f := func(what string, least, most int64) {
		t.Helper()
		if got := g.PagedBytes(); got < least || got > most {
			t.Errorf("%s: %d bytes are paged out, want %d to %d", what, got, least, most)
		}
	}
	testutil.Must(t, g.PageOut(store, 0.5))
	f("at first", codes, codes)
	if got := g.MemoryBytes(); got != before-codes {
		t.Errorf("the graph takes %d bytes, and took %d with its %d bytes of codes", got, before, codes)
	}
	w.delete(t, 7)
	_, err := g.Unlink(t.Context())
	testutil.Must(t, err)
	f("after a delete", codes, codes)
	w.insert(t, 7)
	f("after an insert", codes-4*int64(os.Getpagesize()), codes-g.codeBytes())
	if g.CanPageOut(0.5) || !g.CanPageOut(0) {
		t.Error("one changed node is worth a new file only with a share of 0")
	}
	want, paged := w.found(g), g.PagedBytes()
	moveToLargerArena(t, g)
	f("in a larger arena", paged, paged)
	if !slices.Equal(w.found(g), want) {
		t.Error("searches differ in a larger arena")
	}
	testutil.Must(t, g.PageIn())
	f("after PageIn", 0, 0)
}

func TestCheckpointWritesOnlyChangedCodes(t *testing.T) {
	w, store := filedWorld(t)
	f := func(what string, want int) {
		t.Helper()
		store.written = 0
		testutil.Must(t, w.graph.SaveWith(io.Discard, store))
		if store.written != want {
			t.Errorf("%s: %d files were written, want %d", what, store.written, want)
		}
	}
	f("at first", 3)
	f("without a change", 0)
	w.insert(t, filedNodes)
	f("after an insert", 1)
	w.graph = reloaded(t, w.graph, store)
	f("after a load", 0)
	testutil.Must(t, os.Remove(store.path(w.graph.CodeFiles()[1])))
	f("without a file", 1)
}

func TestCodeFilesForgetUnlinkedNodes(t *testing.T) {
	w, store := filedWorld(t)
	g := reloaded(t, w.graph, store)
	code := slices.Clone(g.arena.Load().code(7))
	has := func() bool {
		b, err := os.ReadFile(store.path(g.CodeFiles()[0]))
		testutil.Must(t, err)
		return bytes.Contains(b, code)
	}
	if !has() {
		t.Fatal("the file lacks the code of a live node")
	}
	g.Delete(7)
	_, err := g.Unlink(t.Context())
	testutil.Must(t, errors.Join(err, g.SaveCodes(store)))
	if has() || canMap && bytes.Equal(g.arena.Load().code(7), code) {
		t.Error("the code is still in a file")
	}
}

func TestLoadRefusesDamagedCodeFiles(t *testing.T) {
	w, store := filedWorld(t)
	var b bytes.Buffer
	testutil.Must(t, w.graph.SaveWith(&b, store))
	f := func(store CodeStore, want error) {
		t.Helper()
		if g, err := LoadWith(bytes.NewReader(b.Bytes()), store, Limits{}); g != nil || !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	id := w.graph.CodeFiles()[2]
	f(nil, ErrCorrupt)
	store.flipBit(t, id)
	f(store, ErrCorrupt)
	testutil.Must(t, os.Truncate(store.path(id), 100))
	f(store, ErrCorrupt)
	testutil.Must(t, os.Remove(store.path(id)))
	f(store, os.ErrNotExist)
}

func TestPageOutReplacesDamagedFile(t *testing.T) {
	needMapping(t)
	w, store := filedWorld(t)
	testutil.Must(t, w.graph.SaveCodes(store))
	store.flipBit(t, w.graph.CodeFiles()[0])
	want := slices.Clone(w.graph.arena.Load().code(0))
	testutil.Must(t, w.graph.PageOut(store, 0))
	if !bytes.Equal(w.graph.arena.Load().code(0), want) {
		t.Error("the graph uses the damaged code")
	}
}

func TestDamageOfMappedFileIsFound(t *testing.T) {
	needMapping(t)
	w, store := filedWorld(t)
	var saved bytes.Buffer
	testutil.Must(t, w.graph.SaveWith(&saved, store))
	id := w.graph.CodeFiles()[0]
	good, err := os.ReadFile(store.path(id))
	testutil.Must(t, err)
	flip := func() { store.flipBit(t, id) } // in the code of slot 0
	cut := func() { testutil.Must(t, os.Truncate(store.path(id), 0)) }
	f := func(name string, refuses func(g *Graph) bool, damages ...func()) {
		t.Helper()
		for i, damage := range damages {
			testutil.Must(t, os.WriteFile(store.path(id), good, 0o600))
			g, err := LoadWith(bytes.NewReader(saved.Bytes()), store, Limits{})
			testutil.Must(t, err)
			damage()
			if refused := refuses(g); !refused || !errors.Is(g.Err(), ErrDamaged) {
				t.Errorf("%s, damage %d: refused: %v, the graph's error: %v", name, i, refused, g.Err())
			}
			g.Close() // waits for locks and readers that were left behind
		}
	}
	f("scan", func(g *Graph) bool { return len(g.Search(nil, w.vectors[9], Params{K: 1, Scan: true})) == 0 }, flip, cut)
	f("Verify", func(g *Graph) bool {
		_, err := g.Verify(0, 1<<20)
		return err != nil
	}, flip, cut)
	f("walk", func(g *Graph) bool { return len(g.Search(nil, w.vectors[9], Params{K: 1})) == 0 }, cut)
	f("Within", func(g *Graph) bool {
		_, proven := g.Within(t.Context(), nil, w.vectors[9], -0.99, nil, filedNodes)
		return !proven
	}, flip, cut)
	f("PageIn", func(g *Graph) bool { return g.PageIn() != nil }, flip, cut)
	f("Save", func(g *Graph) bool { return g.Save(io.Discard) != nil }, flip, cut)
	f("Insert", func(g *Graph) bool { return g.Insert(filedNodes, w.vectors[filedNodes]) != nil }, cut)
	f("Unlink and SaveCodes", func(g *Graph) bool {
		g.Delete(7)
		_, err := g.Unlink(t.Context())
		return errors.Join(err, g.SaveCodes(store)) != nil
	}, flip, cut)
}

func TestFailedPageOutKeepsTheGraph(t *testing.T) {
	needMapping(t)
	w, store := filedWorld(t)
	want := w.found(w.graph)
	f := func(wantErr error) {
		t.Helper()
		if err := w.graph.PageOut(store, 0); !errors.Is(err, wantErr) {
			t.Errorf("got %v, want %v", err, wantErr)
		}
		if w.graph.PagedBytes() != 0 || !slices.Equal(w.found(w.graph), want) {
			t.Errorf("the graph has changed after %v", wantErr)
		}
	}
	store.full = errors.New("the disk is full")
	f(store.full)
	store.full, store.hideFd = nil, true
	f(errors.ErrUnsupported)
	if g := reloaded(t, w.graph, store); g.PagedBytes() != 0 || !slices.Equal(w.found(g), want) {
		t.Error("files that cannot be mapped give another graph")
	}
}

func TestLongLoadPagesOutCodesOfPlainCheckpoint(t *testing.T) {
	testutil.Long(t)
	needMapping(t)
	w := newWorld(t, api.Dot, clustered(1, rangeSlotsMin+100, 17_000), 0, Config{M: 2, EfConstruction: 1})
	for slot := range uint32(rangeSlotsMin + 10) {
		testutil.Must(t, w.graph.Insert(slot, w.vectors[slot]))
	}
	var b bytes.Buffer
	testutil.Must(t, w.graph.Save(&b))
	g, err := LoadWith(&b, &folder{dir: t.TempDir()}, Limits{})
	testutil.Must(t, err)
	defer g.Close()
	if got, want := g.PagedBytes(), rangeSlotsMin*g.codeBytes(); got != want {
		t.Errorf("%d bytes are paged out, want the %d of the full range", got, want)
	}
	if !slices.Equal(w.found(g), w.found(w.graph)) {
		t.Error("searches find other nodes")
	}
}

func TestSearchesContinueDuringPaging(t *testing.T) {
	w, store := filedWorld(t)
	w.graph.costs.fixed = new(float64)
	q, p := w.vectors[filedNodes], Params{K: 10, Scan: true}
	want := w.graph.Search(nil, q, p)
	var done atomic.Bool
	var searching sync.WaitGroup
	defer searching.Wait()
	defer done.Store(true)
	for range 2 {
		searching.Go(func() {
			for !done.Load() {
				if got := w.graph.Search(nil, q, p); !slices.Equal(got, want) {
					t.Errorf("found %v, want %v", got, want)
					return
				}
			}
		})
	}
	for range 10 {
		testutil.Must(t, errors.Join(w.graph.PageOut(store, 0), w.graph.PageIn()))
	}
}
