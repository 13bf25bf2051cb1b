package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
)

var fieldTypes = []api.FieldType{api.FieldKeyword, api.FieldInteger, api.FieldFloat, api.FieldBool,
	api.FieldDatetime, api.FieldUUID, api.FieldGeo, api.FieldText}

// fieldLog is a log that applies proposals one after another. Several goroutines may propose.
type fieldLog struct {
	mu     sync.Mutex // guards the fields below
	r      *replica
	last   uint64
	closed bool
}

func (l *fieldLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	return intercepted(ctx, command, func() (logentry.Result, error) { return l.apply(group, command) })
}

func (l *fieldLog) apply(group uint32, command []byte) (logentry.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return logentry.Result{}, api.Errorf(api.KindClosed, "closed")
	}
	l.last++
	return l.r.apply(logentry.Entry{Group: group, Index: l.last, Time: int64(l.last), Command: command})[0], nil
}

func (l *fieldLog) Barrier(context.Context) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// fieldBench is an engine that a test can restart.
type fieldBench struct {
	*replica
	log *fieldLog
}

func newFieldBench(t testing.TB, shards int) *fieldBench {
	b := &fieldBench{replica: newReplica(t)}
	b.start()
	config := api.DefaultCollectionConfig(2, api.Euclid)
	config.Params.ShardNumber = shards
	if err := b.engine.CreateCollection(context.Background(), "c", config); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *fieldBench) start() {
	b.t.Helper()
	last, _, err := b.db.LastApplied()
	if err != nil {
		b.t.Fatal(err)
	}
	b.log = &fieldLog{r: b.replica, last: last}
	b.db.Start(b.log)
}

func (b *fieldBench) stop() {
	b.log.mu.Lock()
	b.log.closed = true
	b.log.mu.Unlock()
	b.replica.close()
}

func (b *fieldBench) restart() {
	b.stop()
	b.open()
	b.start()
}

// cut simulates a power cut. The engine starts again with all synced data and the given percentage
// of the unsynced data.
func (b *fieldBench) cut(percent int, seed uint64) {
	disk := b.disk.Crash(percent, seed)
	b.stop()
	b.disk = disk
	b.open()
	b.start()
}

func (b *fieldBench) write(ops ...api.Operation) {
	if _, err := b.engine.Write(context.Background(), "c", ops, api.WriteOptions{}); err != nil {
		b.t.Error(err)
	}
}

func (b *fieldBench) index(name string, schema api.FieldSchema, wait bool) {
	b.t.Helper()
	r, err := b.engine.CreateFieldIndex(context.Background(), "c", name, schema, wait)
	if err != nil || wait && r.Pending {
		b.t.Fatalf("index on %s: pending %v: %v", name, r.Pending, err)
	}
}

func (b *fieldBench) collection() *catalog.Collection {
	b.t.Helper()
	c, err := b.db.catalog.Resolve("c")
	if err != nil {
		b.t.Fatal(err)
	}
	return c
}

// check compares the ready indexes, in storage and in memory, with the payloads. It also checks
// that the stored data is consistent.
func (b *fieldBench) check(what string) {
	b.t.Helper()
	b.log.mu.Lock() // prevents changes during the check
	defer b.log.mu.Unlock()
	c := b.collection()
	for _, s := range c.Shards {
		var ready payloadindex.Specs
		for _, d := range c.Fields {
			if d.Ready {
				ready = append(ready, d)
			}
		}
		var stored, want payloadindex.Indexes
		want.Follow(ready)
		want.Release()
		err := b.store.ScanSlots(s.ID, func(slot uint32, row storage.SlotRow) error {
			point, ok, err := b.store.Point(s.ID, row.ID)
			if err != nil || !ok || point.Slot != slot {
				return errors.Join(err, fmt.Errorf("slot %d", slot))
			}
			steps, err := ready.AppendSteps(nil, nil, &point, payloadindex.TermsMax)
			stored.Add(slot)
			want.Add(slot)
			want.Apply(steps)
			return err
		})
		if err == nil {
			err = stored.Load(b.store, s.ID, ready)
		}
		if err != nil {
			b.t.Fatal(err)
		}
		rows, memory, payloads := stored.Describe(), s.Fields.Describe(), want.Describe()
		if rows != payloads || memory != payloads {
			b.t.Fatalf("%s: indexes of shard %d:\nrows     %s\nmemory   %s\npayloads %s", what, s.ID, rows, memory, payloads)
		}
	}
	if report, err := b.store.Verify(context.Background(), nil); err != nil || report.ProblemCount > 0 {
		b.t.Fatalf("%s: %v %q", what, err, report.Problems)
	}
}

var fieldPayloads = []string{``, `{}`, `{"k":"red","n":1,"tags":["a","b"]}`, `{"k":"blue","n":2.5,"tags":["b"]}`, `{"k":["red","green"],"n":null,"tags":[]}`,
	`{"n":[1,2,3],"k":null,"tags":"c d"}`, `{"k":"red","n":9007199254740993,"tags":[null]}`}

func randomPayload(rng *rand.Rand) []byte { return []byte(fieldPayloads[rng.IntN(len(fieldPayloads))]) }

func (b *fieldBench) randomWrite(rng *rand.Rand, ids int) {
	op := api.Operation{Kind: api.OperationKind(1 + rng.IntN(7))}
	for _, n := range rng.Perm(ids)[:1+rng.IntN(8)] {
		id := api.NumberID(uint64(n))
		switch op.Kind {
		case api.OpUpsert:
			op.Points = append(op.Points, api.Point{ID: id, Vectors: api.Unnamed([]float32{rng.Float32(), 1}),
				Payload: randomPayload(rng)})
		case api.OpUpdateVectors:
			if _, ok, _ := b.store.Point(b.collection().ShardOf(id).ID, id); ok {
				op.Points = append(op.Points, api.Point{ID: id,
					Vectors: api.Unnamed([]float32{rng.Float32(), 1})})
			}
		default:
			if _, ok, _ := b.store.Point(b.collection().ShardOf(id).ID, id); ok {
				op.IDs = append(op.IDs, id)
			}
		}
	}
	if len(op.IDs)+len(op.Points) == 0 {
		return
	}
	switch op.Kind {
	case api.OpSetPayload:
		op.Payload = []byte(`{"k":"set","n":7}`)
	case api.OpOverwritePayload:
		if op.Payload = randomPayload(rng); len(op.Payload) == 0 {
			op.Payload = []byte(`{}`)
		}
	case api.OpDeletePayload:
		op.Keys = []string{"k", "tags[]"}
	}
	b.write(op)
}

// TestFieldIndexesFollow runs random histories of writes, index changes, restarts and power cuts,
// and compares the postings with the payloads.
func TestFieldIndexesFollow(t *testing.T) {
	t.Parallel()
	for range 4 {
		seed := rand.Uint64()
		rng := rand.New(rand.NewPCG(seed, 1))
		b := newFieldBench(t, 1+rng.IntN(2))
		name := func() string { return []string{"k", "n", "tags", "tags[]"}[rng.IntN(4)] }
		for step := range 150 {
			what := fmt.Sprintf("seed %d, step %d", seed, step)
			switch n := rng.IntN(30); {
			case n < 3:
				schema := api.FieldSchema{Type: fieldTypes[rng.IntN(len(fieldTypes))]}
				b.index(name(), schema, rng.IntN(4) > 0)
			case n == 3:
				if _, err := b.engine.DeleteFieldIndex(context.Background(), "c", name()); err != nil {
					t.Fatal(err)
				}
			case n == 4:
				b.restart()
			case n == 5:
				b.cut(rng.IntN(3)*50, rng.Uint64())
			default:
				b.randomWrite(rng, 60)
			}
			if step%10 == 9 {
				b.check(what)
			}
			if t.Failed() {
				t.Fatal(what)
			}
		}
		// Creating the indexes again waits until they are complete.
		for _, d := range b.collection().Fields {
			b.index(d.Name, d.Schema, true)
		}
		b.check(fmt.Sprintf("seed %d, at the end", seed))
		b.stop()
	}
}

// TestFieldIndexBuiltUnderWrites builds indexes while other goroutines write and read. The
// collection is so large that building takes several commands.
func TestFieldIndexBuiltUnderWrites(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 1))
	b := newFieldBench(t, 1)
	defer b.stop()
	const points = 2*2048 + 100 // more than two commands fill
	for first := 0; first < points; first += 500 {
		op := api.Operation{Kind: api.OpUpsert}
		for id := first; id < min(first+500, points); id++ {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(id)),
				Vectors: api.Unnamed([]float32{1, 2}), Payload: randomPayload(rng)})
		}
		b.write(op)
	}
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"k","match":{"value":"red"}},{"key":"n","range":{"gt":0}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	var work sync.WaitGroup
	stop := make(chan struct{})
	for worker := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, 2+worker))
		work.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				op := api.Operation{Kind: api.OpUpsert}
				for range 5 {
					id := uint64(rng.IntN(points/2))*2 + worker // each worker has its own IDs
					op.Points = append(op.Points[:0], api.Point{ID: api.NumberID(id),
						Vectors: api.Unnamed([]float32{1, 2}), Payload: randomPayload(rng)})
				}
				b.write(op)
			}
		})
	}
	work.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := b.engine.Count(context.Background(), "c", api.CountRequest{Filter: filter}); err != nil {
				t.Error(err)
			}
			if _, err := b.engine.Search(context.Background(), "c", api.Query{Nearest: api.Near([]float32{1, 2}), Limit: 5, Filter: filter}); err != nil {
				t.Error(err)
			}
		}
	})
	b.index("k", api.FieldSchema{Type: api.FieldKeyword}, true)
	b.index("n", api.FieldSchema{Type: api.FieldFloat}, true)
	for range 30 {
		b.randomWrite(rng, points)
	}
	close(stop)
	work.Wait()
	b.check(fmt.Sprintf("seed %d", seed))
	b.restart()
	b.check(fmt.Sprintf("seed %d, after a restart", seed))
}

// TestIndexedSearchMeetsNoHalf checks that searches and scrolls with an indexed filter always find
// every matching point, even while updates move these points to other slots.
func TestIndexedSearchMeetsNoHalf(t *testing.T) {
	t.Parallel()
	b := newFieldBench(t, 1)
	defer b.stop()
	const points = 40
	upsert := func(rng *rand.Rand, ids ...int) {
		op := api.Operation{Kind: api.OpUpsert}
		for _, id := range ids {
			p := api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Unnamed([]float32{rng.Float32(), 1}),
				Payload: []byte(`{"k":"red"}`)}
			if id >= points {
				// Enough points that do not match, so that a full scan costs more than the index.
				p.Payload = []byte(`{"k":"blue"}`)
			}
			op.Points = append(op.Points, p)
		}
		b.write(op)
	}
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 1))
	upsert(rng, rng.Perm((2+payloadindex.ReadCost)*points)...)
	b.index("k", api.FieldSchema{Type: api.FieldKeyword}, true)
	var work sync.WaitGroup
	stop := make(chan struct{})
	work.Go(func() {
		rng := rand.New(rand.NewPCG(seed, 2))
		for {
			select {
			case <-stop:
				return
			default:
				upsert(rng, rng.Perm(points)[:5]...)
			}
		}
	})
	ctx := context.Background()
	for i := range 300 {
		// Use different filters, so that their results do not come from the cache.
		filter, err := api.ParseFilter(fmt.Appendf(nil, `{"must":{"key":"k","match":{"any":["red","%d"]}}}`, i%100))
		if err != nil {
			t.Fatal(err)
		}
		hits, err := b.engine.Search(ctx, "c", api.Query{Nearest: api.Near([]float32{1, 2}),
			Limit: points + i%5, Filter: filter})
		if err != nil || len(hits) != points {
			t.Errorf("seed %d: search %d found %d of %d points: %v", seed, i, len(hits), points, err)
			break
		}
		page, err := b.engine.Scroll(ctx, "c", api.ScrollRequest{Limit: points, Filter: filter})
		if err != nil || len(page.Points) != points || page.Next != nil {
			t.Errorf("seed %d: scroll %d found %d of %d points: %v", seed, i, len(page.Points), points, err)
			break
		}
	}
	close(stop)
	work.Wait()
}

// TestFieldIndexCommands checks that creating an index again changes nothing, that another schema
// replaces the index, and that invalid paths and schemas are refused.
func TestFieldIndexCommands(t *testing.T) {
	b := newFieldBench(t, 2)
	defer b.stop()
	keyword, integer := api.FieldSchema{Type: api.FieldKeyword}, api.FieldSchema{Type: api.FieldInteger}
	numbers := func() (numbers []uint16) {
		for _, d := range b.collection().Fields {
			numbers = append(numbers, d.Number)
		}
		return numbers
	}
	expect := func(want ...uint16) {
		t.Helper()
		if got := numbers(); !slices.Equal(got, want) {
			t.Errorf("indexes %v, want %v", got, want)
		}
	}
	b.write(api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 2}),
			Payload: []byte(`{"k":"x","n":1}`)}}})
	b.index("k", keyword, true)
	b.index("k", keyword, true)
	expect(0)
	b.index("n", integer, true)
	b.index("k", integer, true)
	expect(1, 2)
	b.restart()
	expect(1, 2)
	b.index("k", integer, true)
	expect(1, 2)
	ctx := context.Background()
	if _, err := b.engine.DeleteFieldIndex(ctx, "c", "n"); err != nil {
		t.Error(err)
	}
	expect(2)
	b.index("n", keyword, true)
	expect(2, 3)
	b.check("at the end")
	refused := func(collection, name string, s api.FieldSchema, kind api.Kind) {
		t.Helper()
		if _, err := b.engine.CreateFieldIndex(ctx, collection, name, s, true); api.KindOf(err) != kind {
			t.Errorf("index on %q of type %s: %v, want kind %s", name, s.Type, err, kind)
		}
	}
	refused("none", "k", keyword, api.KindNotFound)
	refused("c", "", keyword, api.KindUnprocessable)
	refused("c", "a[", keyword, api.KindInvalid)
	refused("c", `"k"`, keyword, api.KindInvalid)
	refused("c", "x", api.FieldSchema{Type: "color"}, api.KindInvalid)
	refused("c", "x", api.FieldSchema{Type: api.FieldText,
		Params: []byte(`{"tokenizer":"none"}`)}, api.KindInvalid)
	expect(2, 3)
	info, err := b.engine.CollectionInfo("c")
	if f := info.Fields["k"]; err != nil || f.Type != api.FieldInteger || f.Points != 1 || len(info.Fields) != 2 {
		t.Errorf("info %+v: %v", info.Fields, err)
	}
	for i := range api.MaxFieldIndexes - 2 {
		b.index(fmt.Sprint("f", i), keyword, false)
	}
	refused("c", "one.more", keyword, api.KindInvalid)
}

// TestRefusedFieldIndex refuses to replace a payload index, because the collection has had too many
// of them. The old index must keep its postings.
func TestRefusedFieldIndex(t *testing.T) {
	b := newFieldBench(t, 1)
	defer b.stop()
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{pointAt(1, 1, 2, `{"k":"x"}`)}})
	b.index("k", api.FieldSchema{Type: api.FieldKeyword}, true)
	b.collection().NextField = fieldsMax
	_, err := b.engine.CreateFieldIndex(t.Context(), "c", "k", api.FieldSchema{Type: api.FieldText}, true)
	if api.KindOf(err) != api.KindInvalid {
		t.Errorf("index %d of a collection: %v", fieldsMax+1, err)
	}
	b.restart()
	b.check("after the refusal")
}

// TestTextIndexDecides checks that a text index changes how text conditions are evaluated: the
// words may be in different strings of an array. Results cached before the index existed must not
// be used.
func TestTextIndexDecides(t *testing.T) {
	b := newFieldBench(t, 1)
	defer b.stop()
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{
		{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 2}),
			Payload: []byte(`{"t":"Quick brown foxes"}`)},
		{ID: api.NumberID(2), Vectors: api.Unnamed([]float32{1, 2}), Payload: []byte(`{"t":"brown quick"}`)},
		{ID: api.NumberID(3), Vectors: api.Unnamed([]float32{1, 2}),
			Payload: []byte(`{"t":["quick","brown"]}`)},
	}})
	count := func(match string, want int) {
		t.Helper()
		f, err := api.ParseFilter([]byte(`{"must":{"key":"t","match":` + match + `}}`))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := b.engine.Count(context.Background(), "c", api.CountRequest{Filter: f}); err != nil || got != want {
			t.Errorf("%s: %d %v, want %d", match, got, err, want)
		}
	}
	count(`{"text":"brown QUICK"}`, 2)
	count(`{"text":"rown"}`, 0)
	b.index("t", api.FieldSchema{Type: api.FieldText}, true)
	count(`{"text":"brown QUICK"}`, 3)
	count(`{"text":"rown"}`, 0)
	count(`{"phrase":"quick brown"}`, 1)
	count(`{"text_any":"foxes none"}`, 1)
	f, err := api.ParseFilter([]byte(`{"must":{"key":"t","match":{"text":"FOXES quick"}}}`))
	if err != nil {
		t.Fatal(err)
	}
	b.write(api.Operation{Kind: api.OpSetPayload, Filter: f, Payload: []byte(`{"t":"found"}`)})
	count(`{"text":"Found"}`, 1)
	count(`{"text":"brown QUICK"}`, 2)
	if _, err := b.engine.DeleteFieldIndex(context.Background(), "c", "t"); err != nil {
		t.Fatal(err)
	}
	count(`{"text":"brown QUICK"}`, 1)
}
