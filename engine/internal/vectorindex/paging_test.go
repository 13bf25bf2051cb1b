package vectorindex

import (
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

const pagedDim, pagedVectors = 1024, 1200 // more than the least size of paged codes

// pagedBench returns an index in a real directory, whose graph is large enough to be paged out.
func pagedBench(t *testing.T) (b *bench, dir string) {
	t.Helper()
	dir = t.TempDir()
	b = newBenchIn(t, dir, nil, pagedDim, api.Dot)
	b.follow(func(*api.CollectionConfig) {})
	b.fill(0, pagedVectors)
	if !b.graph.Load().CanPageOut(0) {
		testutil.Inapplicable(t, "this build cannot map files")
	}
	return b, filepath.Join(dir, "index")
}

func (b *bench) follow(change func(*api.CollectionConfig)) {
	config := api.DefaultCollectionConfig(pagedDim, api.Dot)
	config.Optimizer.IndexingThreshold, config.HNSW.EfConstruct = 1, 16
	change(&config)
	b.spec = b.specOf(config)
	b.Follow(b.spec)
}

// fill adds random vectors, and waits until they are in the graph.
func (b *bench) fill(first, n uint32) {
	var slots []uint32
	for i := range n {
		slots = append(slots, first+i)
	}
	b.put(slots, func(slot uint32) []float32 {
		rng, v := rand.New(rand.NewPCG(uint64(slot), 0)), make([]float32, pagedDim)
		for i := range v {
			v[i] = rng.Float32() - 0.5
		}
		return v
	})
	b.Settle()
}

func (b *bench) nearest() []index.Neighbor {
	b.t.Helper()
	found, _, err := b.Candidates(b.t.Context(), nil, Query{Vector: b.vectors[5], Wanted: 10, K: 10, Scan: true})
	if err != nil {
		b.t.Fatal(err)
	}
	return found
}

// balance calls Balance and waits for the result.
func (b *bench) balance(now time.Time, p Pressure, room bool) (reason string) {
	b.Balance(now, p, func(_, _ int64) bool { return room })
	b.Kick()
	b.builder.wait.Wait()
	return b.Status().CodesOnDisk
}

func (b *bench) codeFiles() []string {
	b.t.Helper()
	names, err := b.store.ListFiles()
	if err != nil {
		b.t.Fatal(err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, codesSuffix) })
}

func (b *bench) restart() {
	b.t.Helper()
	if err := b.Save(); err != nil {
		b.t.Fatal(err)
	}
	b.Close()
	b.open()
}

func TestCodesFollowMemoryUseAndSettings(t *testing.T) {
	b, _ := pagedBench(t)
	want, now := b.nearest(), time.Now()
	f := func(what string, p Pressure, room bool, wantReason string) {
		t.Helper()
		if got := b.balance(now, p, room); got != wantReason {
			t.Errorf("%s: the reason for codes on disk is %q, want %q", what, got, wantReason)
		}
		if got := b.nearest(); !slices.Equal(got, want) {
			t.Errorf("%s: found %v, want %v", what, got, want)
		}
	}
	f("enough memory", PressureNone, false, "")
	f("pressure", PressureLow, true, api.OnDiskForMemory)
	f("no room to return", PressureNone, false, api.OnDiskForMemory)
	f("room again", PressureNone, true, "")
	b.balance(now, PressureNone, true)
	now = now.Add(IdleAfter)
	f("idle", PressureNone, true, api.OnDiskWhileIdle)
	f("searched again", PressureNone, true, "")
	b.restart()
	f("after a start", PressureNone, true, api.OnDiskWhileIdle)
	f("searched after a start", PressureNone, true, "")
	b.follow(func(c *api.CollectionConfig) { c.HNSW.OnDisk = true })
	f("on_disk", PressureNone, true, api.OnDiskBySetting)
	b.follow(func(c *api.CollectionConfig) {
		c.HNSW.OnDisk, c.Quantization = true, []byte(`{"scalar":{"type":"int8","always_ram":true}}`)
	})
	f("always_ram", PressureNone, true, "")
	b.follow(func(c *api.CollectionConfig) {
		c.HNSW.OnDisk, c.Quantization = false, []byte(`{"scalar":{"type":"int8","always_ram":true,"memory":"cold"}}`)
	})
	f("cold codes", PressureNone, true, api.OnDiskBySetting)
	b.follow(func(c *api.CollectionConfig) {
		c.HNSW.OnDisk, c.HNSW.Memory, c.Quantization = true, api.ResidencyCached, nil
	})
	f("memory overrides on_disk", PressureNone, true, "")
	if b.Rebuilds() != 0 {
		t.Error("the graph was built again")
	}
}

func TestIndexWithoutGraphGivesUpItsBuffer(t *testing.T) {
	b := newBench(t, pagedDim, api.Dot)
	b.follow(func(c *api.CollectionConfig) { c.HNSW.M = 0 })
	const fit = benchBufferBytes / (4 * pagedDim)
	b.fill(5, fit)
	want, now := b.nearest(), time.Now()
	f := func(what string, p Pressure, room bool, buffered int, wantReason string) {
		t.Helper()
		if got := b.balance(now, p, room); got != wantReason || b.buffer.Len() != buffered {
			t.Errorf("%s: %d vectors are in memory for the reason %q, want %d and %q", what, b.buffer.Len(), got, buffered, wantReason)
		}
		if got := b.nearest(); len(got) != len(want) || got[0].Slot != want[0].Slot || b.Waiting() != fit {
			t.Errorf("%s: found %v, want %v", what, got, want)
		}
	}
	f("low pressure", PressureLow, false, fit, "")
	f("high pressure", PressureHigh, false, 0, api.OnDiskForMemory)
	f("no room to return", PressureNone, false, 0, api.OnDiskForMemory)
	f("room again", PressureNone, true, fit, "")
	b.balance(now, PressureNone, true)
	now = now.Add(IdleAfter)
	f("idle", PressureNone, true, 0, "")
	f("searched again", PressureNone, true, fit, "")
}

func TestCheckpointKeepsItsCodeFiles(t *testing.T) {
	b, _ := pagedBench(t)
	b.restart()
	f := func(what string, want int) {
		t.Helper()
		if got := b.codeFiles(); len(got) != want {
			t.Errorf("%s: the code files are %q, want %d", what, got, want)
		}
	}
	for i := range uint32(3) {
		b.fill(pagedVectors+i, 1)
		b.balance(time.Now(), PressureCritical, false)
	}
	f("with the checkpoint's file and the newest", 2)
	b.Close() // as after a crash
	b.open()
	if b.Indexed() != pagedVectors || b.Waiting() != 3 {
		t.Errorf("%d vectors are in the graph and %d wait", b.Indexed(), b.Waiting())
	}
	f("after a crash", 1)
	b.Settle()
	if err := b.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	f("after a checkpoint", 1)
	b.Drop()
	f("after a drop", 0)
}

// fullDisk has room for code files, but not for the checkpoint that follows them.
type fullDisk struct{ files }

func (d fullDisk) WriteFile(name string, write func(io.Writer) error) error {
	return d.files.WriteFile(name, func(w io.Writer) error { return write(&fullWriter{w, checkpointHeaderSize}) })
}

type fullWriter struct {
	io.Writer
	room int
}

func (w *fullWriter) Write(b []byte) (int, error) {
	if w.room -= len(b); w.room < 0 {
		return 0, syscall.ENOSPC
	}
	return w.Writer.Write(b)
}

func TestFailedCheckpointGivesItsSpaceBack(t *testing.T) {
	b := newBench(t, pagedDim, api.Dot)
	b.follow(func(*api.CollectionConfig) {})
	b.fill(0, pagedVectors)
	b.restart()
	b.fill(pagedVectors, 1)
	want := b.codeFiles()
	b.builder.files = fullDisk{b.store}
	if err := b.Save(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got %v, want a full disk", err)
	}
	if got := b.codeFiles(); !slices.Equal(got, want) {
		t.Errorf("the code files are %q, want %q", got, want)
	}
	b.builder.files = b.store
	b.restart()
	if b.Indexed() != pagedVectors+1 {
		t.Errorf("the next checkpoint has %d vectors", b.Indexed())
	}
}

func TestDamagedCodeFileIsBuiltAgain(t *testing.T) {
	b, dir := pagedBench(t)
	want := b.nearest()[0].Slot
	b.restart()
	b.Close()
	damaged := b.codeFiles()[0]
	if err := os.WriteFile(filepath.Join(dir, damaged), make([]byte, 2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	b.open()
	if b.HasGraph() || len(b.codeFiles()) != 0 {
		t.Error("the damaged file is still in use")
	}
	b.Settle()
	if b.Indexed() != pagedVectors || b.nearest()[0].Slot != want {
		t.Errorf("the new graph has %d vectors, and finds %v", b.Indexed(), b.nearest())
	}
}

func TestGraphIsBuiltAgainIfItsMappedFileFails(t *testing.T) {
	b, dir := pagedBench(t)
	want := b.nearest()[0].Slot
	b.restart()
	if err := os.Truncate(filepath.Join(dir, b.codeFiles()[0]), 0); err != nil {
		t.Fatal(err)
	}
	if got := b.nearest(); len(got) != 10 || got[0].Slot != want {
		t.Errorf("with the damaged graph, a search finds %v", got)
	}
	b.Settle()
	if err := b.graph.Load().Err(); err != nil || b.Indexed() != pagedVectors || b.nearest()[0].Slot != want {
		t.Errorf("the new graph has %d vectors and the error %v, and finds %v", b.Indexed(), err, b.nearest())
	}
}

func TestUnnoticedDamageIsFound(t *testing.T) {
	f := func(what string, find func(b *bench)) {
		t.Helper()
		b, dir := pagedBench(t)
		b.restart()
		file, err := os.OpenFile(filepath.Join(dir, b.codeFiles()[0]), os.O_WRONLY, 0)
		if err == nil {
			_, err = file.WriteAt(make([]byte, pagedDim), (pagedVectors-1)*pagedDim)
		}
		if err := errors.Join(err, file.Close()); err != nil {
			t.Fatal(err)
		}
		find(b)
		b.Settle()
		if b.Rebuilds() != 1 || b.Indexed() != pagedVectors {
			t.Errorf("%s: after %d rebuilds, the graph has %d vectors", what, b.Rebuilds(), b.Indexed())
		}
	}
	f("while the index is used", func(b *bench) {
		b.builder.paging.use()
		b.balance(time.Now(), PressureLow, false)
	})
	f("on request", func(b *bench) {
		if b.Verify(t.Context()) == nil {
			t.Error("Verify has found nothing")
		}
	})
}

// noDisk is a budget whose disk is full.
type noDisk struct{ Budget }

func (noDisk) NoDisk() error { return syscall.ENOSPC }

func TestPagingLeavesTheDiskReserve(t *testing.T) {
	b, _ := pagedBench(t)
	b.restart()
	b.fill(pagedVectors, 1)
	b.builder.shared.Budget = noDisk{b.builder.shared.Budget}
	want := b.codeFiles()
	b.balance(time.Now(), PressureCritical, false)
	if got := b.codeFiles(); !slices.Equal(got, want) {
		t.Errorf("the code files are %q, want %q", got, want)
	}
}

func TestCheckpointsFollowTheChanges(t *testing.T) {
	f := func(nodes int, changed int64, want time.Duration) {
		t.Helper()
		if got := checkpointAge(nodes, changed).Round(time.Second); got != want {
			t.Errorf("%d changes of %d nodes are saved after %v, want %v", changed, nodes, got, want)
		}
	}
	f(100, 1, 30*time.Second)
	f(1_000_000, 1_000_000, 30*time.Second)
	f(1_000_000, 99_000, 5*time.Minute)
	f(1_000_000, 1, time.Hour)
}

func TestHotSetIsNotFilledByVectorsUsedOnce(t *testing.T) {
	const dim, vectors = 4096, 8192 // 128 MiB
	h, v := NewHotSet(1<<30), make([]float32, dim)
	for slot := range uint32(vectors) {
		h.add(hotKey{1, slot}, 1, v)
		h.get(hotKey{1, 0}, 1)
	}
	if got, most := h.MemoryBytes(), int64(len(h.stripes))*hotSmallBytesMax*9/8; got > most {
		t.Errorf("the set takes %d bytes, want at most %d", got, most)
	}
	if _, ok := h.get(hotKey{1, 0}, 1); !ok {
		t.Error("the vector that was used again is gone")
	}
}

// TestPowerCutKeepsOneCheckpoint cuts the power after each file operation of a checkpoint that
// replaces a code file.
func TestPowerCutKeepsOneCheckpoint(t *testing.T) {
	t.Run("stop", func(t *testing.T) { cutCheckpoint(t, (*bench).Save) })
	t.Run("purge after paging", func(t *testing.T) {
		cutCheckpoint(t, func(b *bench) error {
			b.balance(time.Now(), PressureCritical, false) // writes a file, though this disk cannot map it
			defer b.builder.halt()
			return b.Purge(t.Context())
		})
	})
}

func cutCheckpoint(t *testing.T, checkpoint func(*bench) error) {
	var disk *storagetest.CrashFS
	var cuts []*storagetest.CrashFS
	var cutting atomic.Bool
	disk = storagetest.NewCrashFS(func(operation string) {
		if cutting.Load() && strings.Contains(operation, "index") && !strings.HasPrefix(operation, "write") {
			cuts = append(cuts, disk.Crash(50*(len(cuts)%3), uint64(len(cuts))))
		}
	})
	b := newBenchIn(t, "data", disk, pagedDim, api.Dot)
	b.follow(func(*api.CollectionConfig) {})
	b.fill(0, pagedVectors)
	b.restart()
	b.fill(pagedVectors, 10)
	cutting.Store(true)
	if err := checkpoint(b); err != nil {
		t.Fatal(err)
	}
	cutting.Store(false)
	sizes := map[int]bool{}
	for i, cut := range cuts {
		store, err := storage.Open(storage.Options{Dir: "data", FS: cut, Logger: b.log})
		if err != nil {
			t.Fatal(err)
		}
		g, _, err := readCheckpoint(&codeStore{files: store, set: b.set})
		if err = errors.Join(err, store.Close()); g == nil || err != nil {
			t.Fatalf("cut %d leaves no checkpoint: %v", i, err)
		}
		sizes[g.Len()] = true
		g.Close()
	}
	if len(sizes) != 2 {
		t.Errorf("%d cuts leave graphs of the sizes %v, want the old and the new one", len(cuts), sizes)
	}
}

func TestUsualShareOfOutliersEntersTheGraph(t *testing.T) {
	b := newBench(t, pagedDim, api.Dot)
	b.follow(func(*api.CollectionConfig) {})
	b.fill(0, pagedVectors)
	b.bufferBytesMax = outlierBytesMax
	next := uint32(pagedVectors)
	f := func(what string, n int, peak float32, want int) {
		t.Helper()
		var slots []uint32
		for ; len(slots) < n; next++ {
			slots = append(slots, next)
		}
		b.put(slots, func(slot uint32) []float32 {
			return append([]float32{peak}, b.vectors[slot-pagedVectors][1:]...) // the range ends at 0.5
		})
		b.Settle()
		if b.Status().Outliers != want {
			t.Errorf("%s: %d outliers, want %d", what, b.Status().Outliers, want)
		}
	}
	f("the first ones", outliersMin, 0.8, outliersMin)
	f("far outside", 1, 5, outliersMin+1)
	f("the usual share", pagedVectors/toleratedShare, 0.8, outliersMin+1)
	f("more than that", 10, 0.8, outliersMin+11)
}
