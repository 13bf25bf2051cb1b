package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/engine/internal/snapshot/snapshottest"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/storage"
)

// archiveOf returns an archive with one collection.
func archiveOf(t testing.TB, head snapshot.Head, meta any, rows []snapshottest.Row) []byte {
	t.Helper()
	var b bytes.Buffer
	a, err := snapshot.NewWriter(&b, head)
	if err == nil {
		err = snapshottest.Write(a, meta, rows)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

var oneCollection = snapshot.Head{Version: logversion.OldestLog, Index: 7, Time: 9, Collections: 1}

func metaOf(name string, dim, shards int) catalog.Meta {
	m := catalog.Meta{ID: 5, Name: name, Created: 1, Config: api.DefaultCollectionConfig(dim, api.Euclid),
		Numbers: map[string]uint16{"": 0}, NextNumber: 1}
	m.Config.Params.ShardNumber = shards
	for i := range uint32(shards) {
		m.Shards = append(m.Shards, catalog.ShardMeta{ID: 20 + i, Group: 20 + i})
	}
	return m
}

// TestForeignArchives recovers archives with correct checksums whose content vectord would never
// write. They must be refused, and their rows must be deleted. Afterwards, a valid archive must
// still be recovered.
func TestForeignArchives(t *testing.T) {
	r := newReplica(t)
	defer r.close()
	r.db.Start(&logOf{r: r})
	good := func(b *storage.Batch, shard uint32) { snapshottest.PutPoint(b, shard, 0, 1, `{"a":1}`, 1, 2) }
	bring := func(head snapshot.Head, meta any, rows ...snapshottest.Row) error {
		content := bytes.NewReader(archiveOf(t, head, meta, rows))
		return r.engine.recoverFile(context.Background(), "c", content, content.Size(), api.RecoverOptions{})
	}
	f := func(what, want string, head snapshot.Head, meta any, rows ...snapshottest.Row) {
		t.Helper()
		if err := bring(head, meta, rows...); api.KindOf(err) != api.KindInvalid ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", what, err)
		}
		if r.engine.CollectionExists("c") {
			t.Fatalf("%s: it was recovered", what)
		}
		if err := r.store.ShardsWithRows(func(shard uint32) error { return fmt.Errorf("shard %d has rows", shard) }); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	meta := metaOf("c", 2, 1)
	write := func(what, want string, write func(b *storage.Batch, shard uint32)) {
		t.Helper()
		f(what, want, oneCollection, meta, snapshottest.Rows(t, 0, write)...)
	}
	write("a vector of another size", "expected dim: 2, got 3",
		func(b *storage.Batch, shard uint32) { snapshottest.PutPoint(b, shard, 0, 1, `{}`, 1, 2, 3) })
	write("a component that is no number", "finite",
		func(b *storage.Batch, shard uint32) {
			snapshottest.PutPoint(b, shard, 0, 1, `{}`, 1, float32(math.NaN()))
		})
	write("a payload that is no object", "payload",
		func(b *storage.Batch, shard uint32) { snapshottest.PutPoint(b, shard, 0, 1, `[1]`, 1, 2) })
	write("a payload that is broken", "payload",
		func(b *storage.Batch, shard uint32) { snapshottest.PutPoint(b, shard, 0, 1, `{"a":`, 1, 2) })
	write("a point without a slot", "belong together", func(b *storage.Batch, shard uint32) {
		b.PutPoint(shard, api.NumberID(1), storage.PointRow{Slot: 3, Vectors: []uint16{0}})
	})
	write("two points in a slot", "belong together", func(b *storage.Batch, shard uint32) {
		good(b, shard)
		b.PutPoint(shard, api.NumberID(2), storage.PointRow{Slot: 0, Vectors: []uint16{0}})
	})
	write("a vector without a slot", "belong together",
		func(b *storage.Batch, shard uint32) { b.PutVector(storage.VectorSet{Shard: shard}, 3, []float32{1, 2}) })
	rows := snapshottest.Rows(t, 0, good)
	f("a shard too many", "shard 1", oneCollection, meta,
		append(slices.Clone(rows), snapshottest.Row{Shard: 1, Key: rows[0].Key, Value: rows[0].Value})...)
	f("rows out of order", "out of order", oneCollection, meta, rows[1], rows[0])
	f("a row twice", "out of order", oneCollection, meta, rows[0], rows[0])
	f("a key of another kind", "key", oneCollection, meta, snapshottest.Row{Shard: 0, Key: []byte("../../x"), Value: rows[0].Value})
	f("a change", "key", oneCollection, meta, snapshottest.Row{Shard: 0, Key: []byte("c12345678"), Value: rows[0].Value})
	f("a value without checksum", "damaged", oneCollection, meta, snapshottest.Row{Shard: 0, Key: rows[0].Key, Value: []byte("12345678")})
	two := metaOf("c", 2, 2)
	misplaced := append(snapshottest.Rows(t, 0, good), snapshottest.Rows(t, 1, good)...) // one of the two copies is in the wrong shard
	f("a point in the wrong shard", "another shard", oneCollection, two, misplaced...)
	two.Shards = two.Shards[:1]
	f("fewer shards than configured", "1 shards", oneCollection, two, rows...)
	f("a name that is none", "collection_name", oneCollection, metaOf("a/b", 2, 1), rows...)
	f("a dimension out of range", "vectors.size", oneCollection, metaOf("c", 0, 1))
	broken := meta
	broken.Config.Metadata = []byte(`[1]`)
	f("metadata that is no object", "metadata", oneCollection, broken, rows...)
	f("no JSON", "collection 1", oneCollection, "text", rows...)

	if err := bring(oneCollection, meta, rows...); err != nil || !r.engine.CollectionExists("c") {
		t.Errorf("what is as it should be: %v", err)
	}
}

// TestReplacementIsReplicated applies the command of a recovery on two replicas that have the
// imported rows. Only one of them loaded these rows before. Both must end up with the same data.
// Commands that are not valid must be refused.
func TestReplacementIsReplicated(t *testing.T) {
	const collections = 2
	rows := snapshottest.Rows(t, 0, func(b *storage.Batch, shard uint32) {
		for i := range uint32(50) {
			snapshottest.PutPoint(b, shard, i, uint64(i), `{"a":1}`, float32(i), 2)
		}
	})
	var dumps []string
	for _, loads := range []bool{true, false} {
		r := newReplica(t)
		index := uint64(0)
		apply := func(kind commands.Kind, body any) logentry.Result {
			t.Helper()
			b, err := commands.Encode(kind, body)
			if err != nil {
				t.Fatal(err)
			}
			index++
			return r.apply(logentry.Entry{Group: catalog.MetaGroup, Index: index, Time: int64(index), Command: b})[0]
		}
		for _, name := range []string{"c", "d"} {
			if result := apply(commands.KindCreateCollection, createCollection{Name: name, Config: api.DefaultCollectionConfig(3, api.Dot)}); result.Err != nil {
				t.Fatal(result.Err)
			}
		}
		alias := updateAliases{Actions: []api.AliasAction{{Create: &api.Alias{Name: "a", Collection: "c"}}}}
		if result := apply(commands.KindUpdateAliases, alias); result.Err != nil {
			t.Fatal(result.Err)
		}
		first, _ := apply(commands.KindReserveShards, reserveShards{Count: 2}).Value.(uint32)
		if first != collections+1 {
			t.Fatalf("shards are reserved from %d", first)
		}
		in := r.store.NewImport(index)
		for _, row := range rows {
			if err := in.Add(first, row.Key, row.Value); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(in.Commit(), in.Close()); err != nil {
			t.Fatal(err)
		}
		m := metaOf("c", 2, 1)
		m.ID, m.Shards[0] = 0, catalog.ShardMeta{ID: first, Group: first}
		refused := func(kind api.Kind, body replaceCollections) {
			t.Helper()
			if result := apply(commands.KindReplaceCollections, body); api.KindOf(result.Err) != kind || result.Err == nil {
				t.Errorf("%+v: %v", body, result.Err)
			}
		}
		named := func(name string) catalog.Meta { m := m; m.Name = name; return m }
		to := func(name, target string) []api.Alias { return []api.Alias{{Name: name, Collection: target}} }
		refused(api.KindInvalid, replaceCollections{Collections: []catalog.Meta{m, m}})
		refused(api.KindInvalid, replaceCollections{Collections: []catalog.Meta{named("a")}})
		refused(api.KindExists, replaceCollections{Collections: []catalog.Meta{m}, Aliases: to("d", "c")})
		refused(api.KindExists, replaceCollections{Collections: []catalog.Meta{named("e")}, Aliases: to("e", "c")})
		refused(api.KindNotFound, replaceCollections{Collections: []catalog.Meta{m}, Aliases: to("x", "e")})
		refused(api.KindUnprocessable, replaceCollections{Collections: []catalog.Meta{m},
			Aliases: to("x/y", "c")})
		if loads {
			c, err := r.db.newCollection(m)
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Shards[0].Load(&c.Schema, nil); err != nil {
				t.Fatal(err)
			}
			r.db.handover.keep(c.Shards)
		}
		if result := apply(commands.KindReplaceCollections, replaceCollections{Collections: []catalog.Meta{m}, Aliases: to("x", "c")}); result.Err != nil {
			t.Fatal(result.Err)
		}
		for _, name := range []string{"c", "a", "x"} {
			if info, err := r.engine.CollectionInfo(name); err != nil || info.Points != 50 ||
				info.Config.Params.Vectors[""].Size != 2 {
				t.Errorf("%s: %+v, %v", name, info, err)
			}
		}
		if len(r.db.handover.imported) != 0 {
			t.Error("shards are kept after they were given away")
		}
		dumps = append(dumps, r.dump())
		r.close()
		r.open()
		dumps = append(dumps, r.dump())
		r.close()
	}
	for _, d := range dumps[1:] {
		if d != dumps[0] {
			t.Errorf("replicas differ:\n%s\n%s", dumps[0], d)
		}
	}
}

// TestRecoveryDropsIdempotencyRecords checks that the idempotency records of a collection end when
// a snapshot replaces it.
func TestRecoveryDropsIdempotencyRecords(t *testing.T) {
	t.Parallel()
	b := newResultsBench(t, 1, api.Dot, "")
	op := api.Operation{Kind: api.OpUpsert, Points: []api.Point{pointAt(1, 1, 0, "")}}
	if _, err := b.engine.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{IdempotencyKey: "k"}); err != nil {
		t.Fatal(err)
	}
	old := b.collection()
	record := func() bool {
		_, ok, err := b.store.IdempotencyRecord(old.Shards[0].Group, commands.ReceiptKeyOf("k"))
		if err != nil {
			t.Fatal(err)
		}
		return ok
	}
	if !record() {
		t.Fatal("the write has no receipt")
	}
	b.recover(b.archive())
	if record() {
		t.Error("the receipt is still there")
	}
}

// archive returns a snapshot of the collection "c".
func (r *replica) archive() []byte {
	r.t.Helper()
	var b bytes.Buffer
	if err := writeArchive(context.Background(), r.engine.reader, &b, "c"); err != nil {
		r.t.Fatal(err)
	}
	return b.Bytes()
}

// recover replaces the collection "c" by a snapshot.
func (r *replica) recover(archive []byte) {
	r.t.Helper()
	if err := r.engine.recoverFile(context.Background(), "c", bytes.NewReader(archive), int64(len(archive)), api.RecoverOptions{}); err != nil {
		r.t.Fatal(err)
	}
}
