package snapshot

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/snapshot/snapshottest"
	"github.com/vectord/vectord/storage"
)

// collection is a catalog entry for tests.
type collection struct {
	Name   string
	Shards []struct{ ID uint32 }
}

func collectionOf(shards int) collection {
	return collection{Name: "c", Shards: make([]struct{ ID uint32 }, shards)}
}

// archiveOf returns an archive with one collection.
func archiveOf(t testing.TB, head Head, meta any, rows []snapshottest.Row) []byte {
	t.Helper()
	var b bytes.Buffer
	a, err := NewWriter(&b, head)
	if err == nil {
		err = snapshottest.Write(a, meta, rows)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

var oneCollection = Head{Index: 7, Time: 9, Collections: 1}

func readAll(content io.Reader) (head Head, metas []collection, rows []snapshottest.Row, err error) {
	head, err = Read(context.Background(), content, Visitor{
		Collection: func(meta []byte) (int, error) {
			var c collection
			err := json.Unmarshal(meta, &c)
			metas = append(metas, c)
			return len(c.Shards), err
		},
		Row: func(shard int, key, value []byte) error {
			rows = append(rows, snapshottest.Row{Shard: uint32(shard), Key: bytes.Clone(key), Value: bytes.Clone(value)})
			return nil
		},
	})
	return head, metas, rows, err
}

// someRows returns rows of two shards that fill several frames. One payload compresses well, one
// does not.
func someRows(t testing.TB) []snapshottest.Row {
	random := make([]byte, 2*frameTarget/3)
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range random {
		random[i] = 'a' + byte(rng.IntN(26))
	}
	var text strings.Builder
	for i := 0; text.Len() < 3*frameTarget; i++ {
		fmt.Fprintf(&text, "line %d of a long text, ", i)
	}
	var rows []snapshottest.Row
	for place := range uint32(2) {
		rows = append(rows, snapshottest.Rows(t, place, func(b *storage.Batch, shard uint32) {
			snapshottest.PutPoint(b, shard, 0, 1, `{}`, 1, 2)
			snapshottest.PutPoint(b, shard, 1, 2, fmt.Sprintf(`{"a":"%s"}`, text.String()), 3, 4)
			snapshottest.PutPoint(b, shard, 2, 3, fmt.Sprintf(`{"a":"%s"}`, random), 5, 6)
		})...)
	}
	return rows
}

func TestArchiveRoundTrip(t *testing.T) {
	t.Parallel()
	meta, rows := collectionOf(2), someRows(t)
	head := Head{Node: true, Index: 7, Time: 9, Collections: 1,
		Aliases: []api.Alias{{Name: "a", Collection: "c"}}}
	content := archiveOf(t, head, meta, rows)
	gotHead, metas, got, err := readAll(iotestOneByte{bytes.NewReader(content)})
	if err != nil || !reflect.DeepEqual(gotHead, head) || len(metas) != 1 || !reflect.DeepEqual(got, rows) {
		t.Fatalf("%+v, %d collections, %d of %d rows, %v", gotHead, len(metas), len(got), len(rows), err)
	}
	if !reflect.DeepEqual(metas[0], meta) {
		t.Errorf("%+v, want %+v", metas[0], meta)
	}
	if len(content) > 3*frameTarget {
		t.Errorf("%d bytes: what repeats itself was not compressed", len(content))
	}
}

// iotestOneByte returns at most 1000 bytes per Read.
type iotestOneByte struct{ r io.Reader }

func (r iotestOneByte) Read(p []byte) (int, error) { return r.r.Read(p[:min(len(p), 1000)]) }

// TestDamagedArchives flips each bit of an archive, truncates the archive at each byte, and
// reorders its frames. All of these archives must be refused.
func TestDamagedArchives(t *testing.T) {
	t.Parallel()
	rows := snapshottest.Rows(t, 0, func(b *storage.Batch, shard uint32) { snapshottest.PutPoint(b, shard, 0, 1, `{"a":1}`, 1, 2) })
	content := archiveOf(t, oneCollection, collectionOf(1), rows)
	refused := func(what string, b []byte) {
		t.Helper()
		if _, _, _, err := readAll(bytes.NewReader(b)); api.KindOf(err) != api.KindInvalid {
			t.Errorf("%s: %v", what, err)
		}
	}
	for i := range content {
		for bit := range 8 {
			b := bytes.Clone(content)
			b[i] ^= 1 << bit
			refused(fmt.Sprintf("bit %d of byte %d", bit, i), b)
		}
		refused(fmt.Sprintf("cut off at %d", i), content[:i])
	}
	refused("a byte more", append(bytes.Clone(content), 0))
	refused("twice", append(bytes.Clone(content), content...))
	var frames [][]byte
	for rest := content[len(magic):]; len(rest) > 0; {
		n := frameHeaderSize + int(binary.LittleEndian.Uint32(rest[6:]))
		frames = append(frames, rest[:n])
		rest = rest[n:]
	}
	if len(frames) != 4 {
		t.Fatalf("%d frames", len(frames))
	}
	for i := range frames {
		without := slices.Delete(slices.Clone(frames), i, i+1)
		refused(fmt.Sprintf("without frame %d", i), append([]byte(magic), bytes.Join(without, nil)...))
		twice := slices.Insert(slices.Clone(frames), i, frames[i])
		refused(fmt.Sprintf("frame %d twice", i), append([]byte(magic), bytes.Join(twice, nil)...))
	}
	newer := bytes.Clone(content)
	newer[len(magic)-1]++
	if _, _, _, err := readAll(bytes.NewReader(newer)); err == nil || !strings.Contains(err.Error(), "version 2") {
		t.Error(err)
	}
}

// frameOf returns a frame with the given header fields and a correct checksum.
func frameOf(kind frameKind, encoding byte, number, raw uint32, stored []byte) []byte {
	h := make([]byte, frameHeaderSize)
	h[0], h[1] = byte(kind), encoding
	binary.LittleEndian.PutUint32(h[2:], number)
	binary.LittleEndian.PutUint32(h[6:], uint32(len(stored)))
	binary.LittleEndian.PutUint32(h[10:], raw)
	binary.LittleEndian.PutUint32(h[14:], frameChecksum(h[:frameHeaderSize-4], stored))
	return append(h, stored...)
}

// TestArchiveBombs gives the reader small archives that claim to be large, or that decompress to a
// lot of data. The reader must refuse them without large allocations. No other test may run at the
// same time, because its allocations would count too.
func TestArchiveBombs(t *testing.T) {
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer encoder.Close()
	f := func(what string, frame []byte) {
		t.Helper()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _, _, err := readAll(bytes.NewReader(append([]byte(magic), frame...)))
		runtime.ReadMemStats(&after)
		if api.KindOf(err) != api.KindInvalid {
			t.Errorf("%s: %v", what, err)
		}
		if n := after.TotalAlloc - before.TotalAlloc; n > 16<<20 {
			t.Errorf("%s: %d bytes were allocated", what, n)
		}
	}
	const large = 60 << 20
	zeros := encoder.EncodeAll(make([]byte, large), nil)
	f("a frame that expands", frameOf(frameHead, frameZstd, 0, large, zeros))
	f("a frame that expands to more than it says", frameOf(frameHead, frameZstd, 0, 1000, zeros))
	huge := frameOf(frameHead, frameAsIs, 0, frameMax, []byte("x"))
	binary.LittleEndian.PutUint32(huge[6:], frameMax)
	f("a frame that says it is long and is not", huge)
	over := frameOf(frameHead, frameAsIs, 0, frameMax+1, []byte("x"))
	binary.LittleEndian.PutUint32(over[6:], frameMax+1)
	f("a frame over the limit", over)
	f("an empty frame", frameOf(frameHead, frameAsIs, 0, 0, nil))
	f("no head", frameOf(frameRows, frameAsIs, 0, 4, make([]byte, 4)))
	head := func(text string) []byte { return frameOf(frameHead, frameAsIs, 0, uint32(len(text)), []byte(text)) }
	f("many collections", head(`{"node":true,"collections":1000000000}`))
	f("a negative number of collections", head(`{"node":true,"collections":-1}`))
	f("a collection's with two", head(`{"collections":2}`))
	f("no JSON", head(`{`))
	f("rows before a collection", append(head(`{"node":true,"collections":0}`),
		frameOf(frameRows, frameAsIs, 1, 4, make([]byte, 4))...))
	f("a collection too many", append(head(`{"node":true,"collections":0}`),
		frameOf(frameCollection, frameAsIs, 1, 2, []byte("{}"))...))
	f("a kind that is none", append(head(`{"node":true,"collections":0}`),
		frameOf(9, frameAsIs, 1, 2, []byte("{}"))...))
}

// FuzzReadArchive reads arbitrary bytes as an archive, or as one frame of a valid archive. The
// reader must not panic, must keep its limits, and must be able to read back what it accepted.
func FuzzReadArchive(f *testing.F) {
	rows := snapshottest.Rows(f, 0, func(b *storage.Batch, shard uint32) { snapshottest.PutPoint(b, shard, 0, 1, `{"a":1}`, 1, 2) })
	whole := archiveOf(f, oneCollection, collectionOf(1), rows)
	f.Add(whole, byte(0), false)
	f.Add([]byte(`{"node":true,"collections":1}`), byte(frameHead), true)
	f.Add([]byte(`{"name":"c","shards":[{}]}`), byte(frameCollection), true)
	var w Writer
	if err := w.Row(0, rows[0].Key, rows[0].Value); err != nil {
		f.Fatal(err)
	}
	f.Add(w.rows, byte(frameRows), true)
	f.Add(make([]byte, 16), byte(frameEnd), true)
	f.Fuzz(func(t *testing.T, b []byte, kind byte, frame bool) {
		if frame { // b is one frame, with a correct checksum and valid frames before it
			framed := []byte(magic)
			number := uint32(0)
			add := func(kind frameKind, raw []byte) {
				framed = append(framed, frameOf(kind, frameAsIs, number, uint32(len(raw)), raw)...)
				number++
			}
			if frameKind(kind) != frameHead {
				add(frameHead, []byte(`{"node":true,"collections":1}`))
			}
			if frameKind(kind) == frameRows {
				add(frameCollection, []byte(`{"name":"c","shards":[{},{}]}`))
			}
			add(frameKind(kind), b)
			b = framed
		}
		head, metas, rows, err := readAll(bytes.NewReader(b))
		if err != nil {
			return
		}
		var again bytes.Buffer
		a, err := NewWriter(&again, head)
		if err != nil {
			t.Fatal(err)
		}
		if len(metas) != 1 {
			return
		}
		if err := snapshottest.Write(a, metas[0], rows); err != nil {
			t.Fatal(err)
		}
		if _, _, got, err := readAll(&again); err != nil || !reflect.DeepEqual(got, rows) {
			t.Fatalf("%d rows of %d, %v", len(got), len(rows), err)
		}
	})
}

func BenchmarkArchive(b *testing.B) {
	rng := rand.New(rand.NewPCG(1, 1))
	rows := snapshottest.Rows(b, 0, func(batch *storage.Batch, shard uint32) {
		for i := range uint32(1000) {
			v := make([]float32, 384)
			for j := range v {
				v[j] = float32(rng.NormFloat64())
			}
			snapshottest.PutPoint(batch, shard, i, uint64(i), `{"title":"a text of some length","year":1984}`, v...)
		}
	})
	size := 0
	for _, r := range rows {
		size += len(r.Key) + len(r.Value)
	}
	content := archiveOf(b, oneCollection, collectionOf(1), rows)
	b.Run("write", func(b *testing.B) {
		b.SetBytes(int64(size))
		for b.Loop() {
			archiveOf(b, oneCollection, collectionOf(1), rows)
		}
	})
	b.Run("read", func(b *testing.B) {
		b.SetBytes(int64(size))
		for b.Loop() {
			_, err := Read(context.Background(), bytes.NewReader(content), Visitor{
				Collection: func([]byte) (int, error) { return 1, nil },
				Row:        func(int, []byte, []byte) error { return nil }})
			if err != nil {
				b.Fatal(err)
			}
		}
	})
}
