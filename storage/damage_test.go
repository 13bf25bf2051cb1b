package storage_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestFlippedByteInLog: damage in the middle of the write-ahead log must not be mistaken for an
// incomplete last record. Opening the store fails, the check reports the damage, and undamaged data
// can be copied.
func TestFlippedByteInLog(t *testing.T) {
	const dir, batches, each = "data", 40, 10
	fs := storagetest.NewCrashFS(nil)
	s := open(t, storage.Options{FS: fs, Dir: dir})
	for i := range uint64(batches) {
		b := s.NewBatch()
		for j := range uint64(each) {
			n := i*each + j
			b.PutPoint(1, api.NumberID(n), storage.PointRow{Slot: uint32(n), Vectors: []uint16{0},
				Payload: fmt.Appendf(nil, `{"n":%d,"pad":%q}`, n, strings.Repeat("x", 60))})
			b.PutSlot(1, uint32(n), storage.SlotRow{Version: i + 1, Vectors: []uint16{0}, ID: api.NumberID(n)})
			b.PutVector(storage.VectorSet{Shard: 1}, uint32(n), []float32{float32(n), 1})
		}
		b.SetApplied(0, storage.Applied{Index: i + 1})
		durable, err := b.Commit()
		if err == nil {
			err = durable()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	killed := fs.Crash(100, 0)
	closeStore(t, s)
	flip(t, killed, dir, 0.7)

	if s, err := storage.Open(storage.Options{FS: killed, Dir: dir, Logger: quiet}); err == nil {
		closeStore(t, s)
		t.Fatal("the damaged directory was opened")
	} else if text := err.Error(); !strings.Contains(text, ".log is damaged at byte") ||
		!strings.Contains(text, "--salvage") {
		t.Errorf("the error is %q", text)
	}
	damaged, err := storage.Open(storage.Options{FS: killed, Dir: dir, Logger: quiet, ReadOnly: true, Damaged: true})
	if err != nil {
		t.Fatal(err)
	}
	defer closeStore(t, damaged)
	if r, err := damaged.Verify(t.Context(), nil); err != nil || r.ProblemCount != 1 || r.Points != (batches-1)*each {
		t.Errorf("verify: %+v, %v", r, err)
	}
	to := open(t, storage.Options{FS: storagetest.NewCrashFS(nil), Dir: dir})
	defer closeStore(t, to)
	salvaged, err := damaged.Salvage(t.Context(), to, nil)
	if err != nil || salvaged.Points != (batches-1)*each || salvaged.LostCount != 1 {
		t.Errorf("salvaged %+v, %v", salvaged, err)
	}
	if r, err := to.Verify(t.Context(), nil); err != nil || r.ProblemCount != 0 || r.Points != (batches-1)*each {
		t.Errorf("verify what was salvaged: %+v, %v", r, err)
	}
}

// flip flips one bit in the store's newest write-ahead log. where is its position, from 0 to 1.
func flip(t *testing.T, fs storage.FS, dir string, where float64) {
	t.Helper()
	folder := fs.PathJoin(dir, "pebble")
	names, err := fs.List(folder)
	if err != nil {
		t.Fatal(err)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") })
	path := fs.PathJoin(folder, slices.Max(names))
	b := readFile(t, fs, path)
	b[int(float64(len(b))*where)] ^= 1
	writeFile(t, fs, path, string(b))
}

// TestStartOnFullDisk: a store does not open if the disk has no room for what must be replayed. The
// error tells how much space is left and how much is needed. The store opens once there is room.
func TestStartOnFullDisk(t *testing.T) {
	fs := storagetest.NewCrashFS(nil)
	o := storage.Options{FS: fs, Dir: "data", Logger: quiet}
	closeStore(t, open(t, o))
	fs.SetAvailable(1 << 20)
	if s, err := storage.Open(o); api.KindOf(err) != api.KindNoSpace ||
		!strings.Contains(err.Error(), "1 MiB left") {
		t.Errorf("Open returned %v, %v", s, err)
	}
	fs.SetAvailable(1 << 30)
	closeStore(t, open(t, o))
}

// TestSalvageDamagedTables damages one block each in a small table that spans all keys and in a
// large one. Only rows in these blocks may be lost.
func TestSalvageDamagedTables(t *testing.T) {
	const dir, points, blockRows = "data", 20_000, 1000
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	fs := storagetest.NewCrashFS(nil)
	// With a small memtable, the data need two levels, so the small table is not merged at once.
	options := storage.Options{FS: fs, Dir: dir, MemTableBytes: 1 << 20}
	write := func(version uint64, step int) {
		t.Helper()
		s := open(t, options)
		b := s.NewBatch()
		for n := 0; n < points; n += step {
			id := api.NumberID(uint64(n))
			b.PutPoint(1, id, storage.PointRow{Slot: uint32(n), Vectors: []uint16{0}, Payload: fmt.Appendf(nil, `{"version":%d}`, version)})
			b.PutSlot(1, uint32(n), storage.SlotRow{Version: version, Vectors: []uint16{0}, ID: id})
			vector := make([]float32, 32)
			for i := range vector {
				vector[i] = rng.Float32()
			}
			b.PutVector(storage.VectorSet{Shard: 1}, uint32(n), vector)
		}
		if err := b.CommitUnsynced(); err != nil {
			t.Fatal(err)
		}
		closeStore(t, s)
		closeStore(t, open(t, options)) // writes the log to a table
	}
	write(1, 1)
	s := open(t, options)
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	before := tables(t, fs, dir)
	write(2, 200)
	var small, large []string
	for _, path := range tables(t, fs, dir) {
		if slices.Contains(before, path) {
			large = append(large, path)
		} else {
			small = append(small, path)
		}
	}
	for _, some := range [][]string{small, large} {
		path := some[rng.IntN(len(some))]
		b := readFile(t, fs, path)
		b[rng.IntN(len(b)*3/4)] ^= 1
		writeFile(t, fs, path, string(b))
	}

	damaged, err := storage.Open(storage.Options{FS: fs, Dir: dir, Logger: quiet, ReadOnly: true, Damaged: true, Scratch: "scratch"})
	if err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
	defer closeStore(t, damaged)
	to := open(t, storage.Options{FS: storagetest.NewCrashFS(nil), Dir: dir})
	defer closeStore(t, to)
	salvaged, err := damaged.Salvage(t.Context(), to, nil)
	if err != nil || salvaged.Points < points-2*blockRows {
		t.Errorf("seed %d: salvaged %d points of %d, %v", seed, salvaged.Points, points, err)
	}
	for _, path := range [][]string{small, large} {
		listed := func(lost string) bool {
			return strings.Contains(lost, "older than the last acknowledged write") &&
				slices.ContainsFunc(path, func(path string) bool { return strings.HasPrefix(lost, path) })
		}
		if !slices.ContainsFunc(salvaged.Lost, listed) {
			t.Errorf("seed %d: the damage of %s is not listed: %q", seed, path, salvaged.Lost)
		}
	}
	if r, err := to.Verify(t.Context(), nil); err != nil || r.ProblemCount != 0 || r.Points != salvaged.Points {
		t.Errorf("seed %d: verify what was salvaged: %+v, %v", seed, r, err)
	}
}

// tables returns the paths of the store's tables.
func tables(t *testing.T, fs storage.FS, dir string) []string {
	t.Helper()
	folder := fs.PathJoin(dir, "pebble")
	names, err := fs.List(folder)
	if err != nil {
		t.Fatal(err)
	}
	var paths []string
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			paths = append(paths, fs.PathJoin(folder, name))
		}
	}
	slices.Sort(paths)
	return paths
}

func readFile(t *testing.T, fs storage.FS, path string) []byte {
	t.Helper()
	f, err := fs.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestVerifyStopsAtDamagedBlock: all points refer to one damaged block. Verify must not read it for
// each of them, because that is slow.
func TestVerifyStopsAtDamagedBlock(t *testing.T) {
	o := storage.Options{FS: storagetest.NewCrashFS(nil), Dir: "data", Logger: quiet}
	path := writeTable(t, o, func(b *storage.Batch) {
		for n := range uint32(2000) {
			id := api.NumberID(uint64(n))
			b.PutPoint(1, id, storage.PointRow{Slot: n, Vectors: []uint16{0}})
			b.PutSlot(1, n, storage.SlotRow{Version: 1, Vectors: []uint16{0}, ID: id})
			b.PutVector(storage.VectorSet{Shard: 1}, n, []float32{float32(n), 1})
		}
	})
	b := readFile(t, o.FS, path)
	b[len(b)/2] ^= 1
	writeFile(t, o.FS, path, string(b))
	o.ReadOnly, o.Damaged = true, true
	s := open(t, o)
	defer closeStore(t, s)
	if r, err := s.Verify(t.Context(), nil); err != nil || r.ProblemCount != 1 {
		t.Errorf("%d problems, %v", r.ProblemCount, err)
	}
}

// TestVerifyFindsWhatLookupsFind flips bits all over a table. A scan does not read all blocks that
// a lookup needs: it skips the Bloom filter.
func TestVerifyFindsWhatLookupsFind(t *testing.T) {
	synctest.Test(t, verifyFindsWhatLookupsFind) // a read pauses when it finds damage
}

func verifyFindsWhatLookupsFind(t *testing.T) {
	// Lookups use no filters in the lowest level. So fill that level first.
	o := storage.Options{FS: storagetest.NewCrashFS(nil), Dir: "data", Logger: quiet, MemTableBytes: 1 << 20}
	writeTable(t, o, func(b *storage.Batch) {
		value, random := make([]byte, 100<<10), rand.NewChaCha8([32]byte{})
		for i := range 20 {
			_, _ = random.Read(value) // never fails
			b.PutMeta(fmt.Sprint(i), value)
		}
	})
	s := open(t, o)
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	path := writeTable(t, o, func(b *storage.Batch) { b.SetApplied(0, storage.Applied{Index: 1}) })
	whole := readFile(t, o.FS, path)
	o.ReadOnly, o.Damaged = true, true
	for at := 0; at < len(whole); at += 16 {
		b := slices.Clone(whole)
		b[at] ^= 1
		writeFile(t, o.FS, path, string(b))
		s, err := storage.Open(o)
		if err != nil {
			continue
		}
		if r, err := s.Verify(t.Context(), nil); err == nil && r.ProblemCount == 0 {
			if a, err := s.Applied(0); err != nil || a.Index != 1 {
				t.Errorf("byte %d: Verify finds nothing, but a lookup returns %v, %v", at, a, err)
			}
		}
		closeStore(t, s)
	}
}

// writeTable adds a table with the rows that fill writes to a store, and returns its path.
func writeTable(t *testing.T, o storage.Options, fill func(*storage.Batch)) string {
	t.Helper()
	s := open(t, o)
	b := s.NewBatch()
	fill(b)
	if err := b.CommitUnsynced(); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	closeStore(t, open(t, o)) // writes the log to a table
	return slices.Max(tables(t, o.FS, o.Dir))
}
