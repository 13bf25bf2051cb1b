package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

// newLimitedBench returns a bench with the collection "c" and a limit for commands.
func newLimitedBench(t *testing.T, shards, commandBytes int) *fieldBench {
	b := &fieldBench{replica: newLimitedReplica(t, commandBytes)}
	b.start()
	t.Cleanup(b.stop)
	config := api.DefaultCollectionConfig(2, api.Euclid)
	config.Params.ShardNumber = shards
	b.must(b.engine.CreateCollection(t.Context(), "c", config))
	return b
}

func (b *fieldBench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// has fails unless so many points match a filter.
func (b *fieldBench) has(filter string, want int) {
	b.t.Helper()
	if got, err := b.engine.Count(context.Background(), "c", api.CountRequest{Filter: filterFrom(b.t, filter)}); got != want || err != nil {
		b.t.Errorf("%d points match %s, expected %d: %v", got, filter, want, err)
	}
}

func filterFrom(t testing.TB, text string) *api.Filter {
	t.Helper()
	f, err := api.ParseFilter([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func keyIs(key string, value any) string {
	return fmt.Sprintf(`{"must":[{"key":%q,"match":{"value":%#v}}]}`, key, value)
}

func firstIDs(n int) (ids []api.PointID) {
	for i := range uint64(n) {
		ids = append(ids, api.NumberID(i))
	}
	return ids
}

// upsertFirst returns an upsert of the first n ids with the same payload.
func upsertFirst(n int, payload string) api.Operation {
	op := api.Operation{Kind: api.OpUpsert}
	for _, id := range firstIDs(n) {
		op.Points = append(op.Points, api.Point{ID: id, Vectors: api.Unnamed([]float32{1, 2}), Payload: []byte(payload)})
	}
	return op
}

// differentWords returns a text with n different words.
func differentWords(n int, suffix string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "w%d%s ", i, suffix)
	}
	return b.String()
}

// measuringLog applies commands like fieldLog, and fails the test if one reads and writes too much.
type measuringLog struct {
	*fieldLog
	most int
}

func (l measuringLog) Propose(_ context.Context, group uint32, command []byte) (r logentry.Result, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	a := l.r.db.Begin()
	a.Next(logentry.Entry{Group: group, Index: l.last, Time: int64(l.last), Command: command})
	if r.Value, r.Err, err = a.Apply(); err != nil {
		return r, err
	}
	if size := a.batch.Size(); size.Bytes() > l.most {
		l.r.t.Errorf("a command of kind %d has the size %+v, expected at most %d bytes", command[1], size, l.most)
	}
	r.Index, err = l.last, a.Done(r.Err)
	durable, committed := a.Commit()
	if err = errors.Join(err, committed); err != nil {
		return r, err
	}
	return r, durable()
}

// TestCommandsAreLimited sends each kind of command that changes points, with far too many large
// points for one command. Most of these commands are small themselves.
func TestCommandsAreLimited(t *testing.T) {
	t.Parallel()
	const limit, points = 20_000, 60
	b := &fieldBench{replica: newLimitedReplica(t, limit)}
	b.log = &fieldLog{r: b.replica}
	b.db.Start(measuringLog{b.log, 3 * limit})
	defer b.stop()
	ctx, ids := t.Context(), firstIDs(points)
	b.must(b.engine.CreateCollection(ctx, "c", api.DefaultCollectionConfig(2, api.Euclid)))
	large := fmt.Sprintf(`{"text":%q,"page":%q}`, differentWords(30, ""), strings.Repeat("x", 2000))
	f := func(what string, filter string, want int, change func()) {
		t.Helper()
		b.write(upsertFirst(points, large))
		change()
		b.has(filter, want)
		b.check(what)
	}
	write := func(ops ...api.Operation) func() { return func() { b.write(ops...) } }
	set, small := []byte(`{"n":1}`), upsertFirst(points, `{"n":1}`)

	f("index", `{"must":[{"key":"text","match":{"text":"w7"}}]}`, points,
		func() { b.index("text", api.FieldSchema{Type: api.FieldText}, true) })
	f("replace", keyIs("n", 1), points, write(small))
	f("set", keyIs("n", 1), points, write(api.Operation{Kind: api.OpSetPayload, IDs: ids, Payload: set}))
	f("vectors", `{}`, points, write(api.Operation{Kind: api.OpUpdateVectors, Points: upsertFirst(points, "").Points}))
	f("delete", `{}`, 0, write(api.Operation{Kind: api.OpDelete, IDs: ids}))
	f("by filter", keyIs("n", 1), points, write(api.Operation{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: set}))
	f("missing point", keyIs("n", 1), 0, func() {
		op := api.Operation{Kind: api.OpSetPayload, IDs: firstIDs(points + 1), Payload: set}
		if _, err := b.engine.Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}); api.KindOf(err) != api.KindNotFound {
			t.Errorf("the last point is missing: %v", err)
		}
	})
	f("one point again and again", keyIs("n", 99), 1, func() {
		var ops []api.Operation
		for i := range 100 {
			ops = append(ops, api.Operation{Kind: api.OpSetPayload, IDs: ids[:1], Payload: fmt.Appendf(nil, `{"n":%d}`, i)})
		}
		b.write(ops...)
	})
	f("expiry", `{}`, 0, func() {
		b.write(api.Operation{Kind: api.OpSetExpiry, IDs: ids, Expires: 1})
		b.must(b.db.expirer.sweepShard(ctx, b.collection(), b.collection().Shards[0]))
		if n := b.collection().Points(); n != 0 {
			t.Errorf("%d expired points are left", n)
		}
	})
	f("delivery", keyIs("n", 2), points, func() {
		d := logentry.Delivery{From: 7}
		for _, op := range []api.Operation{small, upsertFirst(points, large), upsertFirst(points, `{"n":2}`)} {
			w, err := b.engine.PrepareWrites(ctx, &api.Effects{Points: map[string][]api.Point{"c": op.Points}}, true)
			b.must(err)
			d.Messages = append(d.Messages, w.Outbox...)
		}
		if r, err := b.db.Receive(ctx, d); r.Last != d.Messages[2].ID || err != nil {
			t.Errorf("delivery: %+v, %v", r, err)
		}
	})
	f("migration batch", keyIs("n", 1), points-5, func() {
		p := logentry.MigrationBatch{From: 7, Copied: logentry.Copied{Last: reshard.NewID(), Step: 1},
			Operations: []api.Operation{small, {Kind: api.OpDelete, IDs: ids[:5]}}}
		if got, err := b.db.Take(ctx, p); got.Last != p.Copied.Last || err != nil {
			t.Errorf("migration batch: %+v, %v", got, err)
		}
	})
}

// TestLargeCompletion refuses the points of a completed task, which cannot be applied in parts.
// Nothing of them may stay, and the slots must be assigned as if they had never come.
func TestLargeCompletion(t *testing.T) {
	t.Parallel()
	var dumps [2]string
	for i := range dumps {
		b := newLimitedBench(t, 2, 5000)
		b.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
		b.write(upsertFirst(1, `{}`))
		for n := range 40 {
			op := upsertFirst(n+1, fmt.Sprintf(`{"page":%q}`, strings.Repeat("x", 2000)))
			op.Points = op.Points[n:]
			b.write(op)
		}
		w, err := b.engine.PrepareWrites(t.Context(), &api.Effects{Points: map[string][]api.Point{"c": upsertFirst(40, `{"n":1}`).Points}}, false)
		b.must(err)
		b.log.mu.Lock()
		b.log.last++
		a := b.db.Begin()
		a.Next(logentry.Entry{Group: OtherGroup, Index: b.log.last})
		if i == 0 {
			if refusal, err := a.Write(w.Own); api.KindOf(refusal) != api.KindTooLarge || err != nil {
				t.Errorf("the completion has replaced 40 large points: %v, %v", refusal, err)
			}
		}
		durable, err := a.Commit()
		b.log.mu.Unlock()
		b.must(errors.Join(err, durable()))
		b.write(upsertFirst(1, `{"n":2}`))
		b.has(keyIs("n", 1), 0)
		b.check("after the refusal")
		dumps[i] = b.dump()
	}
	if dumps[0] != dumps[1] {
		t.Errorf("the refused completion has left traces:\n%s\n\n%s", dumps[0], dumps[1])
	}
}

// TestLongTooManyTerms writes a point with more terms than any command may write.
func TestLongTooManyTerms(t *testing.T) {
	testutil.Long(t)
	b := newLimitedBench(t, 1, 0)
	prefixes := api.FieldSchema{Type: api.FieldText, Params: []byte(`{"tokenizer":"prefix","type":"text"}`)}
	op := upsertFirst(2, `{}`)
	op.Points[1].Payload = fmt.Appendf(nil, `{"text":%q}`, differentWords(payloadindex.TermsMax/50, strings.Repeat("x", 55)))
	b.index("text", prefixes, true)
	_, err := b.engine.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{})
	if !errors.Is(err, payloadindex.ErrTooManyTerms) {
		t.Errorf("upsert: %v", err)
	}
	b.has(`{}`, 0)
	_, err = b.engine.DeleteFieldIndex(t.Context(), "c", "text")
	b.must(err)
	b.write(op)
	if _, err = b.engine.CreateFieldIndex(t.Context(), "c", "text", prefixes, true); api.KindOf(err) != api.KindTooLarge {
		t.Errorf("index: %v", err)
	}
	if info, err := b.engine.CollectionInfo("c"); info.Status != api.StatusRed || err != nil {
		t.Errorf("status %s, %v", info.Status, err)
	}
}

// changedFiles returns the filter with which Roo Code deletes the first n files, and their points.
func changedFiles(n int) (*api.Filter, api.Operation) {
	filter, upsert := new(api.Filter), upsertFirst(n, `{}`)
	for i := range n {
		path := []string{"src", fmt.Sprint("area", i%7), "lib", fmt.Sprint("file", i)}
		upsert.Points[i].Payload = fmt.Appendf(nil, `{"path":{"0":%q,"1":%q,"2":%q,"3":%q}}`, path[0], path[1], path[2], path[3])

		file := new(api.Filter)
		for place, part := range path {
			file.Must = append(file.Must, api.Condition{Field: &api.FieldCondition{Key: fmt.Sprint("path.", place),
				Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarString, String: part}}}})
		}
		filter.Should = append(filter.Should, api.Condition{Filter: file})
	}
	return filter, upsert
}

// TestDeleteOfManyFiles sends 50,000 conditions. The work of the log must not grow with their
// number times the points.
func TestDeleteOfManyFiles(t *testing.T) {
	t.Parallel()
	const files, stored = 12_500, 1000
	filter, upsert := changedFiles(files + 1)
	filter.Should, upsert.Points = filter.Should[:files], upsert.Points[files-stored:]

	for _, indexed := range []bool{false, true} {
		b := newLimitedBench(t, 1, 0)
		for i := 0; indexed && i < 4; i++ {
			b.index(fmt.Sprint("path.", i), api.FieldSchema{Type: api.FieldKeyword}, true)
		}
		b.write(cloned([]api.Operation{upsert})...)

		before := b.log.last
		b.write(api.Operation{Kind: api.OpDelete, Filter: filter})
		b.has(`{}`, 1)
		if commands := b.log.last - before; commands > 2 {
			t.Errorf("indexed %t: the delete took %d commands, want at most 2", indexed, commands)
		}
	}
}

// TestTestsCountTowardTheLimit sends filters whose conditions must all be tested on each point. No
// command may hold up the log with all these tests.
func TestTestsCountTowardTheLimit(t *testing.T) {
	t.Parallel()
	const limit, points, conditions = 50_000, 100, 500
	const commandsMin = points * conditions * 16 / (2 * limit)
	slow := &api.Filter{MustNot: slices.Repeat(filterFrom(t, `{"must":{"key":"n","range":{"lt":0}}}`).Must, conditions)}
	b := newLimitedBench(t, 1, limit)

	f := func(name string, changed int, change func()) {
		t.Helper()
		b.write(upsertFirst(points, `{"n":0}`))

		before := b.log.last
		change()
		if commands := b.log.last - before; commands < commandsMin {
			t.Errorf("%s: %d commands, want at least %d", name, commands, commandsMin)
		}
		b.has(keyIs("n", 1), changed)
	}
	set := api.Operation{Kind: api.OpSetPayload, Filter: slow, Payload: []byte(`{"n":1}`)}

	f("filter", points, func() { b.write(set) })
	f("update filter", points, func() {
		op := upsertFirst(points, `{"n":1}`)
		op.UpdateFilter = slow
		b.write(op)
	})
	f("write behind a pending one", 0, func() {
		b.db.Lead(false)
		b.must(b.accept(set))
		b.write(upsertFirst(points, `{"n":2}`))
		b.db.Lead(true)
	})

	b.must(b.engine.UpdateCollection(t.Context(), "c", api.CollectionUpdate{StrictMode: []byte(`{"enabled":true,"filter_max_conditions":5}`)}))
	if err := b.accept(set); !strings.Contains(fmt.Sprint(err), "filter_max_conditions") {
		t.Errorf("in strict mode: %v", err)
	}
}

// TestOnePointIsTooMuchWork tests many conditions on a very large payload. No write may hang on it
// or stop the log, and none may seem to have succeeded.
func TestOnePointIsTooMuchWork(t *testing.T) {
	t.Parallel()
	b := newLimitedBench(t, 1, 0)
	b.write(upsertFirst(3, `{"n":0}`))
	b.write(upsertFirst(1, fmt.Sprintf(`{"n":0,"text":%q}`, strings.Repeat("x", 2<<20))))
	slow := &api.Filter{MustNot: slices.Repeat(filterFrom(t, `{"must":{"is_null":{"key":"n"}}}`).Must, 10_000)}
	write := func(op api.Operation) error {
		return testutil.ErrOf(b.engine.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{}))
	}

	update := upsertFirst(3, `{"n":1}`)
	update.UpdateFilter = slow
	if err := write(update); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("update filter: %v, want a refusal", err)
	}
	b.has(keyIs("n", 1), 0)

	// A write behind a pending one becomes pending without a look at the points.
	b.db.Lead(false)
	b.must(b.accept(api.Operation{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: fmt.Appendf(nil, `{"a":%q}`, strings.Repeat("x", 3<<20))}))
	results, err := b.engine.Write(t.Context(), "c", []api.Operation{{Kind: api.OpDelete, Filter: slow}}, api.WriteOptions{NoWait: true})
	b.must(err)
	b.db.Lead(true)
	if err := b.engine.AwaitWrites(t.Context(), "c", results[0].OperationID); !strings.Contains(fmt.Sprint(err), "skipped") {
		t.Errorf("pending write: %v, want an error about skipped points", err)
	}
	b.has(`{}`, 3)
}
