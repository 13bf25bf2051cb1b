package shard

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// bench is a shard of its own, with a store in memory and without a log.
type bench struct {
	t      testing.TB
	store  *storage.Store
	shard  *Shard
	schema *schema.Schema
	index  uint64 // of the last write
}

// newBench returns a shard without points, whose payload indexes are ready.
func newBench(t testing.TB, config api.CollectionConfig, indexes ...payloadindex.Meta) *bench {
	t.Helper()
	quiet := slog.New(slog.NewTextHandler(io.Discard, nil))
	store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	shape, err := schema.NewShapes().Of(config, map[string]uint16{"": 0})
	if err != nil {
		t.Fatal(err)
	}
	b := &bench{t: t, store: store, schema: &schema.Schema{Shape: shape, NextNumber: 1}}
	for i, m := range indexes {
		m.Number, m.Ready = uint16(i), true
		spec, err := payloadindex.NewSpec(m)
		if err != nil {
			t.Fatal(err)
		}
		b.schema.Fields = append(b.schema.Fields, spec)
	}
	hot := vectorindex.NewHotSet(1 << 30)
	stop, cancel := context.WithCancel(context.Background())
	columns := payloadindex.NewColumnPool(1 << 20)
	b.shard = New(&Resources{Store: store, Metrics: NewMetrics(nil), Columns: columns, Indexing: &vectorindex.Resources{
		Store: store, HotSet: hot, Budget: unlimited{}, BufferBytesMax: 1 << 30, Workers: make(vectorindex.Workers, 1), Log: quiet,
		Metrics: vectorindex.NewMetrics(nil, func(func(*vectorindex.HotSet)) {}, func(func(*vectorindex.Index)) {}), Stop: stop}},
		1, 1, b.schema, 0)
	b.shard.Fields.Follow(b.schema.Fields)
	b.shard.Fields.Release()
	t.Cleanup(func() {
		cancel()
		b.shard.Close()
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// unlimited implements vectorindex.Budget.
type unlimited struct{}

func (unlimited) IndexingPaused() bool { return false }
func (unlimited) HasRoom(int64) bool   { return true }
func (unlimited) NoDisk() error        { return nil }

// write applies operations in one commit.
func (b *bench) write(ops ...api.Operation) {
	b.t.Helper()
	b.writeDuring(func() {}, ops...)
}

// writeDuring does the same as write. It calls fn when storage has the changes and the indexes do
// not have them yet.
func (b *bench) writeDuring(fn func(), ops ...api.Operation) {
	b.t.Helper()
	b.index++
	batch := b.store.NewBatch()
	c := NewChanges(batch)
	w := c.Writer(b.shard, b.schema, logentry.Entry{Index: b.index})
	for i := range ops {
		if refusal, err := w.Apply(&ops[i]); refusal != nil || err != nil {
			b.t.Fatal(refusal, err)
		}
	}
	w.Finish()
	c.Begin()
	if err := batch.CommitUnsynced(); err != nil {
		b.t.Fatal(err)
	}
	fn()
	c.Finish()
}

// BenchmarkFilter evaluates filters over 100,000 stored points, with payload indexes and by reading
// every payload. It also measures how long it takes to load the indexes.
func BenchmarkFilter(b *testing.B) {
	const points = 100_000
	fill := func(f *bench) {
		rng := rand.New(rand.NewPCG(1, 1))
		for first := 0; first < points; first += 5000 {
			op := api.Operation{Kind: api.OpUpsert}
			for id := first; id < first+5000; id++ {
				op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Unnamed([]float32{1, 2}),
					Payload: fmt.Appendf(nil, `{"city":"city %d","price":%.2f,"user":"user-%d","tags":["t%d","t%d"],"text":"the quick brown fox %d"}`,
						rng.IntN(50), rng.Float64()*1000, id, rng.IntN(10), 10+rng.IntN(10), rng.IntN(1000))})
			}
			f.write(op)
		}
	}
	filters := []struct{ name, text string }{
		{"keyword/2%", `{"must":{"key":"city","match":{"value":"city 7"}}}`},
		{"unique", `{"must":{"key":"user","match":{"value":"user-77777"}}}`},
		{"range/50%", `{"must":{"key":"price","range":{"lt":500}}}`},
		{"range/1%", `{"must":{"key":"price","range":{"gte":500,"lt":510}}}`},
		{"and", `{"must":[{"key":"city","match":{"any":["city 7","city 8"]}},{"key":"price","range":{"gte":500}}],"must_not":{"key":"tags","match":{"value":"t3"}}}`},
		{"half indexed", `{"must":[{"key":"city","match":{"value":"city 7"}},{"key":"text","match":{"text":"fox 7"}}]}`},
	}
	run := func(b *testing.B, f *bench, indexed string) {
		for _, filter := range filters {
			b.Run(filter.name+"/"+indexed, func(b *testing.B) {
				parsed, err := api.ParseFilter([]byte(filter.text))
				if err != nil {
					b.Fatal(err)
				}
				m, err := f.schema.CompileFilter(parsed)
				if err != nil {
					b.Fatal(err)
				}
				s, ctx := f.shard, context.Background()
				for b.Loop() {
					bounds, err := s.bounds(m.Question(), true)
					if err == nil && bounds.Scan() {
						_, err = s.evaluate(ctx, m, 0)
					} else if err == nil {
						_, err = s.decide(ctx, m, &bounds, 0, true)
					}
					if err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
	config := api.DefaultCollectionConfig(2, api.Euclid)
	scanned := newBench(b, config)
	fill(scanned)
	run(b, scanned, "scanned")
	f := newBench(b, config, payloadindex.Meta{Name: "city", Schema: api.FieldSchema{Type: api.FieldKeyword}},
		payloadindex.Meta{Name: "price", Schema: api.FieldSchema{Type: api.FieldFloat}},
		payloadindex.Meta{Name: "user", Schema: api.FieldSchema{Type: api.FieldKeyword}},
		payloadindex.Meta{Name: "tags", Schema: api.FieldSchema{Type: api.FieldKeyword}})
	fill(f)
	run(b, f, "indexed")
	b.Run("load", func(b *testing.B) {
		var loaded *payloadindex.Indexes
		for b.Loop() {
			loaded = &payloadindex.Indexes{}
			if err := loaded.Load(f.store, f.shard.ID, f.schema.Fields); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(loaded.MemoryBytes())/points, "bytes/point")
	})
}
