package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// directBench is a store that reads directly however small it is, and the rows that it must have.
type directBench struct {
	*Store
	t       testing.TB
	options Options
	rng     *rand.Rand
	rows    map[directRow][]byte // the payload; the vector is derived from it
}

// directRow stands for a point and the vector in the slot n.
type directRow struct{ shard, n uint32 }

func (r directRow) set() VectorSet { return VectorSet{Shard: r.shard} }

// id returns numbers, random UUIDs, or UUIDs that differ only in their last bytes.
func (r directRow) id() api.PointID {
	var id [16]byte
	switch r.shard % 3 {
	case 0:
		return api.NumberID(uint64(r.n) * 257)
	case 1:
		binary.BigEndian.PutUint64(id[:], rand.NewPCG(uint64(r.n), 0).Uint64())
	default:
		id[0] = byte(r.n / 8)
		binary.BigEndian.PutUint32(id[12:], r.n)
	}
	return api.UUIDID(id)
}

func vectorOf(payload []byte) []float32 {
	v, rng := make([]float32, len(payload)), rand.New(rand.NewChaCha8([32]byte(payload)))
	for i := range v {
		v[i] = rng.Float32()
	}
	return v
}

// newDirectBench opens a store in a directory of a file system; nil is the real one.
func newDirectBench(t testing.TB, fs FS, dir string, seed uint64) *directBench {
	b := &directBench{t: t, rng: rand.New(rand.NewPCG(seed, 0)), rows: map[directRow][]byte{},
		options: Options{Dir: dir, FS: fs, MemTableBytes: 512 << 10, Logger: slog.New(slog.DiscardHandler)}}
	b.reopen()
	t.Cleanup(func() { b.must(b.Close()) })
	return b
}

func (b *directBench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *directBench) reopen() {
	if b.Store != nil {
		b.must(b.Close())
	}
	s, err := Open(b.options)
	b.must(err)
	s.direct.tableBytesMin = 0
	b.Store = s
}

// unreliableFS makes a few reads fail or return a wrong byte.
type unreliableFS struct{ vfs.FS }

func (fs unreliableFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, options...)
	return unreliableFile{f}, err
}

type unreliableFile struct{ vfs.File }

func (f unreliableFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	switch chance := rand.IntN(1000); {
	case chance == 0 && n > 0:
		b[rand.IntN(n)] ^= 1
	case chance < 5:
		return 0, errors.New("the disk has failed")
	}
	return n, err
}

func (b *directBench) write(fill func(*Batch)) {
	batch := b.NewBatch()
	fill(batch)
	b.must(batch.CommitUnsynced())
}

func (b *directBench) put(batch *Batch, r directRow) {
	payload := fmt.Appendf(nil, `{"n":%d,"text":"%s"}`, b.rng.Uint64(), strings.Repeat("x", 32+b.rng.IntN(900)))
	batch.PutPoint(r.shard, r.id(), PointRow{Slot: r.n, Payload: payload})
	batch.PutVector(r.set(), r.n, vectorOf(payload))
	b.rows[r] = payload
}

// fill writes the rows from 0 to n-1 of a shard.
func (b *directBench) fill(shard, n uint32) {
	b.write(func(batch *Batch) {
		for i := range n {
			b.put(batch, directRow{shard, i})
		}
	})
}

// reimport replaces a shard by an import of its earlier rows.
func (b *directBench) reimport(shard, rows uint32) {
	earlier, imported := maps.Clone(b.rows), b.NewImport(0)
	b.must(b.ExportShard(b.t.Context(), shard, func(key, value []byte) error { return imported.Add(shard, key, value) }))
	b.fill(shard, rows)
	b.must(b.db.Flush())
	b.write(func(batch *Batch) { batch.DropShard(shard) })
	b.must(errors.Join(imported.Commit(), imported.Close()))
	b.rows = earlier
}

// check reads a point and its vector, and compares them with b.rows.
func (b *directBench) check(r directRow) {
	b.t.Helper()
	want, exists := b.rows[r]
	if row, ok, err := b.Point(r.shard, r.id()); err != nil || ok != exists || !bytes.Equal(row.Payload, want) {
		b.t.Fatalf("point %v: got %.40s, %v; want %.40s", r, row.Payload, err, want)
	}
	if v, ok, err := b.Vector(r.set(), r.n, nil); err != nil || ok != exists || ok && !slices.Equal(v, vectorOf(want)) {
		b.t.Fatalf("vector %v: got %d components, %v; want those of %.40s", r, len(v), err, want)
	}
}

// TestDirectReads compares reads with a map during random histories. Some direct reads meet damage.
func TestDirectReads(t *testing.T) { testDirectReads(t, 3) }

func TestLongDirectReads(t *testing.T) {
	testutil.Long(t)
	testDirectReads(t, 15)
}

func testDirectReads(t *testing.T, histories int) {
	for range histories {
		seed := rand.Uint64()
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { directHistory(newDirectBench(t, vfs.NewMem(), "data", seed)) })
	}
}

func directHistory(b *directBench) {
	const shards, rows, steps, reads = 3, 400, 150, 200
	some := func() directRow { return directRow{b.rng.Uint32N(shards), b.rng.Uint32N(rows)} }
	var snapshot *Snapshot // keeps several versions of a row in one table
	closeSnapshot := func() {
		if snapshot != nil {
			b.must(snapshot.Close())
			snapshot = nil
		}
	}
	defer closeSnapshot()
	direct := uint64(0)
	for range steps {
		b.direct.fs = unreliableFS{b.fs} // Pebble still reads the right bytes
		switch n := b.rng.IntN(40); {
		case n < 6:
			b.fill(some().shard, rows) // too large for a memtable
		case n < 14:
			b.must(b.db.Flush())
		case n < 15:
			b.must(b.Compact(b.t.Context()))
		case n < 16:
			closeSnapshot()
			b.must(b.Purge(b.t.Context(), func(context.Context) error { return nil }))
		case n < 17:
			shard := some().shard
			b.write(func(batch *Batch) { batch.DropShard(shard) })
			for n := range uint32(rows) {
				delete(b.rows, directRow{shard, n})
			}
		case n < 18:
			b.reimport(some().shard, rows)
		case n < 20 && snapshot == nil:
			snapshot = b.NewSnapshot()
		case n < 24:
			closeSnapshot()
		case n < 25:
			closeSnapshot()
			direct += b.Metrics().DirectReads
			b.reopen()
		default:
			b.write(func(batch *Batch) {
				for range b.rng.IntN(40) {
					r := some()
					if b.rng.IntN(4) > 0 {
						b.put(batch, r)
					} else {
						batch.DeletePoint(r.shard, r.id())
						batch.DeleteVector(r.set(), r.n)
						delete(b.rows, r)
					}
				}
			})
		}
		for range reads {
			b.check(some())
		}
	}
	if direct += b.Metrics().DirectReads; direct < steps*reads/20 {
		b.t.Errorf("only %d reads were direct", direct)
	}
}

// TestDirectReadsNeverGoBack reads counters while they are raised, flushed and compacted. A read
// must not return less than an earlier one, even if that was Pebble's and saw a running commit.
func TestDirectReadsNeverGoBack(t *testing.T) {
	const slots, rounds = 200, 60
	b, set := newDirectBench(t, vfs.NewMem(), "data", 1), VectorSet{Shard: 1}
	var readers sync.WaitGroup
	var ended atomic.Bool
	defer readers.Wait()
	defer ended.Store(true)
	for range 2 {
		readers.Go(func() {
			for !ended.Load() {
				slot := rand.Uint32N(slots)
				earlier, ok, err := Reader{r: b.db, rowsRead: new(atomic.Uint64)}.Vector(set, slot, nil)
				later, _, laterErr := b.Vector(set, slot, nil)
				if err != nil || laterErr != nil || ok && (len(later) == 0 || later[0] < earlier[0]) {
					t.Errorf("slot %d: read %v (%v) after %v (%v)", slot, later, laterErr, earlier, err)
					return
				}
			}
		})
	}
	for round := range rounds {
		b.write(func(batch *Batch) {
			for slot := range uint32(slots) {
				batch.PutVector(set, slot, []float32{float32(round)})
			}
		})
		b.must(b.db.Flush())
		for slot := range uint32(slots) {
			if v, _, err := b.Vector(set, slot, nil); err != nil || v[0] != float32(round) {
				t.Fatalf("slot %d in round %d: %v, %v", slot, round, v, err)
			}
		}
	}
	if b.Metrics().DirectReads == 0 {
		t.Error("no read was direct")
	}
}

// TestDirectReadsKeepTheirLimits checks that indexes stay within their memory, and that no deleted
// table stays open.
func TestDirectReadsKeepTheirLimits(t *testing.T) {
	const rows = 400
	b := newDirectBench(t, vfs.NewMem(), "data", 1)
	f := func(bytesMax int64, wantDirect bool) {
		t.Helper()
		b.direct.bytesMax = bytesMax
		b.fill(1, rows)
		b.must(b.Compact(t.Context()))
		testutil.Eventually(t, "the old tables are closed", func() bool { return b.direct.openTables.Load() == 0 })
		before := b.Metrics().DirectReads
		for n := range uint32(rows) {
			b.check(directRow{1, n})
		}
		if direct := b.Metrics().DirectReads - before; direct > 0 != wantDirect || b.direct.indexBytes.Load() > bytesMax {
			t.Errorf("within %d bytes: %d direct reads with %d bytes", bytesMax, direct, b.direct.indexBytes.Load())
		}
	}
	f(1<<20, true)
	f(100, false)

	b.direct.bytesMax = 1 << 20
	for n := range uint32(2 * retryReads) {
		b.check(directRow{1, n % rows})
	}
	if b.direct.openTables.Load() == 0 {
		t.Error("no table was opened when there was room again")
	}
}

// BenchmarkScatteredReads reads random rows of a store that is much larger than its cache.
func BenchmarkScatteredReads(b *testing.B) {
	const rows, batchRows = 100_000, 1000
	s := newDirectBench(b, nil, b.TempDir(), 1)
	s.options.CacheBytes, s.options.MemTableBytes = 8<<20, 8<<20
	s.reopen()
	for first := uint32(0); first < rows; first += batchRows {
		s.write(func(batch *Batch) {
			for i := range uint32(batchRows) {
				s.put(batch, directRow{1, first + i})
			}
		})
	}
	s.must(s.db.Flush())
	f := func(name string, reader Reader) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			var v []float32
			for b.Loop() {
				r := directRow{1, s.rng.Uint32N(rows)}
				_, _, err := reader.Point(r.shard, r.id())
				s.must(err)
				v, _, err = reader.Vector(r.set(), r.n, v)
				s.must(err)
			}
		})
	}
	f("pebble", Reader{r: s.db, rowsRead: s.rowsRead})
	f("direct", s.Reader)
}
