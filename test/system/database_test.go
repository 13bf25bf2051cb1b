package system

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/test/testserver"
)

// TestSameCalls makes the same calls of vectord.Open and of a client, and compares their results
// and errors. It fails unless it has called every method of api.Database.
func TestSameCalls(t *testing.T) {
	embeddedDir, serverDir := t.TempDir(), t.TempDir()
	db, server := bothDatabases(t, embeddedDir, serverDir)

	run := func(name string, db api.Database, dir string) (s *transcript) {
		t.Run(name, func(t *testing.T) {
			s = &transcript{T: t, Database: db, ctx: t.Context(), called: map[string]bool{}}
			for _, calls := range []func(){s.collections, s.writes, s.searches, s.shardKeys, s.memories, s.documents,
				s.tasks, s.runs, s.routing, s.states, s.waits} {
				calls()
			}
			s.snapshots(dir)
		})
		return s
	}
	embedded, remote := run("embedded", db, embeddedDir), run("client", server, serverDir)
	for i := range min(len(embedded.lines), len(remote.lines)) {
		if embedded.lines[i] != remote.lines[i] {
			t.Errorf("call %d differs:\nembedded: %s\nclient:   %s", i, embedded.lines[i], remote.lines[i])
		}
	}
	for part := range reflect.TypeFor[api.Database]().Methods() {
		for method := range part.Type.Out(0).Methods() {
			if name := part.Name + "." + method.Name; !remote.called[name] && method.Name != "Error" && !t.Failed() {
				t.Errorf("%s was not called", name)
			}
		}
	}
}

// bothDatabases opens a DB, and starts a server with a client.
func bothDatabases(t *testing.T, embeddedDir, serverDir string) (embedded, remote api.Database) {
	db, err := vectord.Open(embeddedDir, nil)
	testutil.Must(t, err)
	t.Cleanup(func() { testutil.Must(t, db.Close()) })
	url := testserver.Start(t, daemon.Config{Node: node.Config{DataDir: serverDir}}).URL()
	server, err := client.New(url, client.Options{Attempts: 1}) // a DB does not repeat a call either
	testutil.Must(t, err)
	return db, server
}

var (
	id         = api.NumberID
	everything = api.Selection{Payload: true, Vectors: true}
	plainly    api.WriteOptions
)

func filter(t *transcript, text string) *api.Filter {
	f, err := api.ParseFilter([]byte(text))
	testutil.Must(t, err)
	return f
}

// config returns what a server shows of a collection's settings and state.
func (t *transcript) config(name string) outcome {
	info, err := t.Collections().Info(t.ctx, name)
	c := &info.Config
	return of(info.Points, info.Fields, c.Params.Vectors, c.Params.SparseVectors, c.HNSW, c.StrictMode, c.Metadata, err)
}

func (t *transcript) collections() {
	ctx, c := t.ctx, t.Collections()
	short := api.CollectionConfig{Params: api.CollectionParams{Vectors: api.VectorsParams{"": {Size: 2, Distance: api.Euclid}}}}
	t.ok("Collections.Create", of(c.Create(ctx, "c", short)))
	t.fails("Collections.Create", of(c.Create(ctx, "c", short)), api.KindExists)
	t.fails("Collections.Create", of(c.Create(ctx, "a/b", short)), api.KindUnprocessable)
	t.fails("Collections.Create", of(c.Create(ctx, "", short)), api.KindUnprocessable)
	t.ok("Collections.Create", of(c.Create(ctx, "gone", short)))
	t.ok("Collections.Update", of(c.Update(ctx, "c", api.CollectionUpdate{HNSW: []byte(`{"m":8}`), Metadata: []byte(`{"a":1}`),
		Vectors: map[string]api.VectorUpdate{"": {OnDisk: new(true)}}})))
	t.fails("Collections.Update", of(c.Update(ctx, "c", api.CollectionUpdate{Vectors: map[string]api.VectorUpdate{"": {Size: 3}}})),
		api.KindUnsupported)
	t.fails("Collections.Update", of(c.Update(ctx, "absent", api.CollectionUpdate{})), api.KindNotFound)
	t.ok("Collections.List", of(c.List(ctx)), "{c gone}")
	t.ok("Collections.Delete", of(c.Delete(ctx, "gone")), "true")
	t.ok("Collections.Delete", of(c.Delete(ctx, "gone")))
	t.ok("Collections.Exists", of(c.Exists(ctx, "c")), "true")
	t.ok("Collections.Exists", of(c.Exists(ctx, "gone")))
	for _, name := range []string{"", "a/b"} {
		t.ok("Collections.Exists", of(c.Exists(ctx, name)))
		t.ok("Collections.Delete", of(c.Delete(ctx, name)))
	}
	t.fails("Collections.DeleteFieldIndex", of(c.DeleteFieldIndex(ctx, "c", "")), api.KindUnprocessable)
	t.fails("Collections.Info", t.config("gone"), api.KindNotFound)
	t.fails("Collections.Info", t.config(""), api.KindNotFound)

	t.ok("Collections.UpdateAliases", of(c.UpdateAliases(ctx, []api.AliasAction{{Create: &api.Alias{Name: "a", Collection: "c"}},
		{Create: &api.Alias{Name: "b", Collection: "c"}}, {Rename: &api.AliasRename{Old: "a", New: "z"}}, {Delete: "b"}})))
	t.fails("Collections.UpdateAliases", of(c.UpdateAliases(ctx, []api.AliasAction{{}})), api.KindInvalid)
	t.ok("Collections.Aliases", of(c.Aliases(ctx)), "{{Name:z Collection:c}}")

	t.ok("Collections.CreateFieldIndex", of(c.CreateFieldIndex(ctx, "c", "tag", api.FieldSchema{Type: api.FieldKeyword}, true)))
	t.ok("Collections.CreateFieldIndex", of(c.CreateFieldIndex(ctx, "c", "n", api.FieldSchema{Type: api.FieldInteger,
		Params: []byte(`{"type":"integer","range":true}`)}, true)))
	t.ok("Collections.CreateFieldIndex", of(c.CreateFieldIndex(ctx, "c", "a[].b", api.FieldSchema{Type: api.FieldBool}, true)))
	t.ok("Collections.DeleteFieldIndex", of(c.DeleteFieldIndex(ctx, "c", "a[].b")))
	t.ok("Collections.CreateVectorName", of(c.CreateVectorName(ctx, "c", "s", api.NewVectors{Sparse: &api.SparseParams{Modifier: api.ModifierIDF}})))
	for _, name := range []string{"d", "e"} {
		t.ok("Collections.CreateVectorName", of(c.CreateVectorName(ctx, "c", name, api.NewVectors{Dense: &api.VectorParams{Size: 1, Distance: api.Dot}})))
	}
	t.fails("Collections.CreateVectorName", of(c.CreateVectorName(ctx, "c", "s", api.NewVectors{Dense: &api.VectorParams{Size: 1, Distance: api.Dot}})),
		api.KindExists)
	t.ok("Collections.DeleteVectorName", of(c.DeleteVectorName(ctx, "c", "e")))
	t.ok("Collections.Info", t.config("z"), "M:8", `{"a":1}`, "Modifier:idf", "OnDisk:true")
	t.ok("Collections.TextModels", of(c.TextModels(ctx)), "Size:256")
}

func (t *transcript) writes() {
	ctx, p := t.ctx, t.Points()
	write := func(ops ...api.Operation) outcome { return of(p.Write(ctx, "c", ops, plainly)) }
	var points []api.Point
	for i := range uint64(30) {
		payload, _ := json.Marshal(map[string]any{"n": i, "tag": string(rune('a' + i%3))})
		points = append(points, api.Point{ID: id(i), Vectors: api.Unnamed([]float32{float32(i * i), 1}), Payload: payload})
	}
	t.ok("Points.Write", write(api.Upsert(points...)...))
	named := api.Vectors{{Name: "d", Vector: api.Dense([]float32{7})}}
	ops := []api.Operation{
		{Kind: api.OpSetPayload, IDs: []api.PointID{id(1)}, Payload: []byte(`{"x":1}`), Key: "in"},
		{Kind: api.OpOverwritePayload, Filter: filter(t, `{"must":[{"has_id":[2]}]}`), Payload: []byte(`{"y":2}`)},
		{Kind: api.OpDeletePayload, IDs: []api.PointID{id(3)}, Keys: []string{"tag"}},
		{Kind: api.OpClearPayload, IDs: []api.PointID{id(4)}},
		{Kind: api.OpUpdateVectors, Points: []api.Point{{ID: id(1), Vectors: named}, {ID: id(2), Vectors: named}}},
		{Kind: api.OpDeleteVectors, IDs: []api.PointID{id(2)}, Keys: []string{"d"}},
		{Kind: api.OpUpsert, UpdateMode: api.WriteNew, Points: []api.Point{{ID: id(1), Vectors: named}}},
		{Kind: api.OpUpsert, UpdateFilter: filter(t, `{"must":[{"has_id":[9]}]}`), Points: []api.Point{{ID: id(3), Vectors: named}}},
		api.Delete(id(29))[0],
		api.DeleteMatching(filter(t, `{"must":[{"key":"n","match":{"value":28}}]}`))[0],
	}
	first := api.RetrieveRequest{IDs: []api.PointID{id(1), id(2), id(3), id(4), id(29)}, Select: everything}
	for _, op := range ops {
		t.ok("Points.Write", write(op))
	}
	t.ok("Points.Retrieve", of(p.Retrieve(ctx, "c", first)), `"in":{"x":1}`, `{"y":2}`, `{"n":3}`, "Name:d")
	t.ok("Points.Write", write(api.Upsert(points...)...))
	t.ok("Points.Write", write(ops...))
	t.ok("Points.Retrieve", of(p.Retrieve(ctx, "c", first)), `"in":{"x":1}`, `{"y":2}`, `{"n":3}`, "Name:d")
	t.ok("Points.Retrieve", of(p.Retrieve(ctx, "c", api.RetrieveRequest{IDs: []api.PointID{id(7), id(5), id(7)}})))
	t.ok("Points.Retrieve", of(p.Retrieve(ctx, "c", api.RetrieveRequest{})))
	t.ok("Points.Write", write(api.Delete()...))

	t.fails("Points.Write", write(api.DeleteMatching(&api.Filter{})...), api.KindInvalid)
	for _, op := range []api.Operation{
		{Kind: api.OpDelete, Filter: &api.Filter{}},
		{Kind: api.OpClearPayload, Filter: &api.Filter{}},
		{Kind: api.OpDelete, IDs: []api.PointID{}, Filter: filter(t, `{"must":[{"has_id":[5]}]}`)},
		{Kind: api.OpOverwritePayload, IDs: []api.PointID{id(5)}, Payload: []byte(`{}`), Key: "in"},
	} {
		t.fails("Points.Write", write(op), api.KindInvalid)
	}
	t.fails("Points.Write", write(api.Upsert(api.Point{Vectors: api.Unnamed([]float32{1})})...), api.KindInvalid)
	t.fails("Points.Write", write(api.Upsert(api.Point{Vectors: api.Unnamed([]float32{1, float32(math.NaN())})})...), api.KindInvalid)
	t.fails("Points.Write", write(api.Upsert(api.Point{Payload: []byte(`{`)})...), api.KindInvalid)
	t.fails("Points.Write", write(api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{id(99)}, Payload: []byte(`{}`)}), api.KindNotFound)
	t.fails("Points.Write", write(api.Operation{Kind: api.OpSetExpiry, IDs: []api.PointID{id(1)}}), api.KindUnsupported)
	once := api.WriteOptions{IdempotencyKey: "key"}
	t.ok("Points.Write", of(p.Write(ctx, "c", api.Delete(id(27)), once)))
	t.fails("Points.Write", of(p.Write(ctx, "c", api.Delete(id(26)), once)), api.KindUnprocessable)
}

func (t *transcript) searches() {
	ctx, p := t.ctx, t.Points()
	near := api.Query{Nearest: api.Near([]float32{0, 1})}
	hits, err := p.Search(ctx, "c", near)
	t.ok("Points.Search", of(len(hits), hits, err), "{10 ")
	explained := api.Query{Nearest: api.NearPoint(id(5)), Limit: 2, Offset: 1, Select: everything, Explain: &api.Explanation{}}
	t.ok("Points.Search", of(p.Search(ctx, "c", explained)))
	t.ok("Points.Search", of(explained.Explain.Matching, nil), "27")
	t.ok("Points.Search", of(p.Search(ctx, "c", api.Query{Prefetch: []api.Query{near}, Fusion: &api.Fusion{}})))
	t.ok("Points.Search", of(p.Search(ctx, "c", api.Query{Limit: math.MaxInt})))
	t.ok("Points.Scroll", of(p.Scroll(ctx, "c", api.ScrollRequest{Limit: math.MaxInt})))
	t.fails("Points.Search", of(p.Search(ctx, "c", api.Query{Select: api.Selection{Include: []string{"n"}, Exclude: []string{"tag"}}})), api.KindInvalid)
	t.fails("Points.Search", of(p.Search(ctx, "c", api.Query{Limit: -1})), api.KindUnprocessable)
	t.fails("Points.Search", of(p.Search(ctx, "c", api.Query{Nearest: api.NearPoint(id(99))})), api.KindNotFound)
	t.fails("Points.Search", of(p.Search(ctx, "c", api.Query{Nearest: api.Near([]float32{float32(math.NaN()), 1})})), api.KindInvalid)
	t.fails("Points.Search", of(p.Search(ctx, "", near)), api.KindNotFound)
	t.fails("Points.Search", of(p.Search(ctx, "absent", near)), api.KindNotFound)

	missing := api.Query{Nearest: api.NearPoint(id(99)), Failure: &api.QueryFailure{}}
	t.ok("Points.SearchBatch", of(p.SearchBatch(ctx, "c", []api.Query{near, missing})))
	t.ok("Points.SearchBatch", of(missing.Failure.Code, missing.Failure.Point, nil), "point_not_found 99")
	t.fails("Points.SearchBatch", of(p.SearchBatch(ctx, "c", []api.Query{missing, {Nearest: missing.Nearest}})), api.KindNotFound)
	t.ok("Points.SearchGroups", of(p.SearchGroups(ctx, "c", api.Groups{Query: near, By: "tag"})), "String:a")
	t.ok("Points.SearchGroups", of(p.SearchGroups(ctx, "c", api.Groups{Query: near, By: "n", Size: 1,
		WithPoint: &api.GroupLookup{Collection: "c", Select: api.Selection{Payload: true}}})), `"n":5`)
	t.ok("Points.Facet", of(p.Facet(ctx, "c", api.Facet{Key: "tag"})), "Count:8")
	t.ok("Points.Matrix", of(p.Matrix(ctx, "c", api.Matrix{Filter: filter(t, `{"must":[{"has_id":[5,6,7,8]}]}`)})), "Score:11.000")
	t.ok("Points.Map", of(p.Map(ctx, "c", api.MapRequest{GroupBy: "tag"})), "Total:27")
	t.ok("Points.Count", of(p.Count(ctx, "c", api.CountRequest{})), "27")
	t.ok("Points.Scroll", of(p.Scroll(ctx, "c", api.ScrollRequest{})), "Next:10")
	t.fails("Points.Scroll", of(p.Scroll(ctx, "c", api.ScrollRequest{Limit: -1})), api.KindUnprocessable)
	parts, err := p.Scroll(ctx, "c", api.ScrollRequest{Limit: 1, Select: api.Selection{Include: []string{"n"}, VectorNames: []string{""}}})
	if err != nil || len(parts.Points[0].Payload) == 0 || len(parts.Points[0].Vectors) == 0 {
		t.Errorf("a selection of parts returns %+v, %v", parts, err)
	}
	ended, end := context.WithCancel(ctx)
	end()
	if _, err := p.Write(ended, "c", api.Delete(id(1)), plainly); !errors.Is(err, context.Canceled) || errors.Is(err, client.ErrOutcomeUnknown) {
		t.Errorf("a write after the end of its context: %v", err)
	}
	all := api.Filter{MustNot: []api.Condition{{HasID: &[]api.PointID{}}}}
	t.ok("Points.Write", of(p.Write(ctx, "c", []api.Operation{{Kind: api.OpDeletePayload, Filter: &all, Keys: []string{"absent"}}}, plainly)))
	t.ok("Points.Scroll", of(p.Scroll(ctx, "c", api.ScrollRequest{Limit: 2, OrderBy: &api.OrderBy{Key: "n", Descending: true}})), "Int:26")

	t.ok("Collections.Update", of(t.Collections().Update(ctx, "c", api.CollectionUpdate{StrictMode: []byte(`{"enabled":true,"max_query_limit":5}`)})))
	t.fails("Points.Search", of(p.Search(ctx, "c", near)), api.KindLimited)
}

func (t *transcript) shardKeys() {
	ctx, c, p := t.ctx, t.Collections(), t.Points()
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.ShardingMethod = api.ShardingCustom
	t.ok("Collections.Create", of(c.Create(ctx, "keyed", config)))
	t.ok("Collections.CreateFieldIndex", of(c.CreateFieldIndex(ctx, "keyed", "of", api.FieldSchema{Type: api.FieldKeyword}, true)))
	var only *api.ShardSelector
	for _, name := range []string{"gone", "other", "mine"} {
		only = &api.ShardSelector{Keys: []api.ShardKey{{Name: name}}}
		t.ok("Collections.CreateShardKey", of(c.CreateShardKey(ctx, "keyed", api.NewShardKey{Key: only.Keys[0]})))
		op := api.Operation{Kind: api.OpUpsert, ShardKeys: only}
		for i := range uint64(2) {
			op.Points = append(op.Points, api.Point{ID: id(i + 1), Vectors: api.Unnamed([]float32{1}), Payload: []byte(`{"of":"` + name + `"}`)})
		}
		t.ok("Points.Write", of(p.Write(ctx, "keyed", []api.Operation{op}, plainly)))
	}
	t.ok("Collections.DeleteShardKey", of(c.DeleteShardKey(ctx, "keyed", api.ShardKey{Name: "gone"})))
	t.ok("Collections.ShardKeys", of(c.ShardKeys(ctx, "keyed")), "{{Name:other} {Name:mine}}")
	t.fails("Points.Write", of(p.Write(ctx, "keyed", api.Delete(id(1)), plainly)), api.KindInvalid)

	// Each read must see only the two points of its key.
	two := func(method string, n int, err error) { t.ok(method, of(n, err), "{2}") }
	n, err := p.Count(ctx, "keyed", api.CountRequest{ShardKeys: only})
	two("Points.Count", n, err)
	records, err := p.Retrieve(ctx, "keyed", api.RetrieveRequest{IDs: []api.PointID{id(1), id(2)}, ShardKeys: only})
	two("Points.Retrieve", len(records), err)
	page, err := p.Scroll(ctx, "keyed", api.ScrollRequest{ShardKeys: only})
	two("Points.Scroll", len(page.Points), err)
	hits, err := p.Search(ctx, "keyed", api.Query{ShardKeys: only})
	two("Points.Search", len(hits), err)
	rows, err := p.Matrix(ctx, "keyed", api.Matrix{ShardKeys: only})
	two("Points.Matrix", len(rows), err)
	t.ok("Points.Facet", of(p.Facet(ctx, "keyed", api.Facet{Key: "of", ShardKeys: only})), "{{{Value:{Kind:1 String:mine} Count:2}}}")
}

func (t *transcript) memories() {
	ctx, m := t.ctx, t.Memories()
	t.ok("Collections.Create", of(t.Collections().Create(ctx, "m", api.DefaultCollectionConfig(256, api.Cosine))))
	ada := api.MemoryScope{UserID: "ada"}
	t.ok("Memories.Store", of(m.Store(ctx, "m", []api.Memory{{ID: new(id(1)), Scope: ada, Text: "Has a dog", Metadata: []byte(`{"a":1}`)},
		{ID: new(id(2)), Scope: ada, Text: "Drinks tea", Importance: new(0.9)}, {ID: new(id(3)), Scope: ada, Text: "Rides a bike"}}, nil, plainly)))
	t.ok("Memories.Store", of(m.Store(ctx, "m", []api.Memory{{ID: new(id(4)), Scope: ada, Text: "Has two dogs", Supersedes: new(id(1))},
		{ID: new(id(5)), Scope: ada, Text: "Drinks tea"}}, &api.MemoryDedup{}, plainly)), "superseded", "skipped")
	t.fails("Memories.Store", of(m.Store(ctx, "m", []api.Memory{{}}, nil, plainly)), api.KindUnprocessable)
	t.ok("Memories.Touch", of(m.Touch(ctx, "m", []api.PointID{id(2), id(99)})), "1")
	t.ok("Memories.Pin", of(m.Pin(ctx, "m", []api.PointID{id(2)}, true)), "1")
	t.ok("Memories.Search", of(m.Search(ctx, "m", api.MemoryQuery{Scope: ada, Text: "pets"})), "{{{Memory:{ID:4 ", "Text:Has two dogs", "Pinned:true")
	t.ok("Memories.Search", of(m.Search(ctx, "m", api.MemoryQuery{Scope: ada, Text: "tea", Limit: 1, Select: api.Selection{Vectors: true}})),
		"Vector:", "Text:Drinks tea")
	t.ok("Memories.History", of(m.History(ctx, "m", id(4))), "SupersededBy:4", `Metadata:{"a":1}`)

	// A client of the points has given a field the wrong type. The other fields still arrive.
	spoil := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{id(3)}, Payload: []byte(`{"last_used_at":"never"}`)}
	t.ok("Points.Write", of(t.Points().Write(ctx, "m", []api.Operation{spoil}, plainly)))
	t.ok("Memories.List", of(m.List(ctx, "m", api.MemoryList{Scope: ada, Filter: filter(t, `{"must":[{"has_id":[3]}]}`)})), "Text:Rides a bike")

	t.fails("Memories.Forget", of(m.Forget(ctx, "m", api.MemorySelector{Scope: ada})), api.KindUnprocessable)
	t.fails("Memories.ForgetAll", of(m.ForgetAll(ctx, "m", api.MemorySelector{})), api.KindUnprocessable)
	t.ok("Memories.Forget", of(m.Forget(ctx, "m", api.MemorySelector{IDs: []api.PointID{id(4)}, History: true})), "2")
	t.ok("Memories.ForgetAll", of(m.ForgetAll(ctx, "m", api.MemorySelector{Scope: ada})), "1")

	const may = api.Datetime(1_778_000_000_000_000)
	said := api.Conversation{Scope: ada, Created: may, Messages: []api.Message{{Role: api.RoleUser, Name: "Ada", Content: "I keep bees."}}}
	t.ok("Memories.Remember", of(m.Remember(ctx, "m", said)))
	t.fails("Memories.Remember", of(m.Remember(ctx, "m", api.Conversation{Messages: []api.Message{{Role: "cat"}}})), api.KindUnprocessable)
	t.ok("Memories.Recall", of(m.Recall(ctx, "m", api.RecallQuery{Scope: ada, Text: "bees", AsOf: may + 9})), `(2026-05-05) user "Ada": I keep bees.`)
	t.ok("Memories.Recall", of(m.Recall(ctx, "", api.RecallQuery{Scope: ada, Text: "bees"})))
	t.fails("Memories.Recall", of(m.Recall(ctx, "m", api.RecallQuery{Tokens: 1})), api.KindUnprocessable)

	t.fails("Collections.ChangeModel", of(t.Collections().ChangeModel(ctx, "m", api.ModelChange{Model: "absent"})), api.KindUnsupported)
	t.ok("Collections.ChangeModel", of(t.Collections().ChangeModel(ctx, "m", api.ModelChange{Model: t.smallModel(), KeepVectors: true})))
	t.ok("Collections.CancelModelChange", of(t.Collections().CancelModelChange(ctx, "m")))
}

func (t *transcript) smallModel() string {
	models, err := t.Collections().TextModels(t.ctx)
	testutil.Must(t, err)
	return models[slices.IndexFunc(models, func(m api.TextModel) bool { return m.Size == 256 })].Name
}

func (t *transcript) documents() {
	ctx, d := t.ctx, t.Documents()
	t.ok("Documents.Store", of(d.Store(ctx, "m", []api.NewDocument{{Name: "a.md", Text: "# Money\nWe refund the price."},
		{Name: "b.txt", Text: "Bikes stand in the yard."}}, api.DocumentOptions{})), "created")
	t.fails("Documents.Store", of(d.Store(ctx, "m", []api.NewDocument{{}}, api.DocumentOptions{})), api.KindUnprocessable)
	t.ok("Documents.Read", of(d.Read(ctx, "m", api.DocumentRange{Name: "a.md"})), "We refund")
	t.fails("Documents.Read", of(d.Read(ctx, "m", api.DocumentRange{Name: "a.md", Revision: "old"})), api.KindConflict)
	t.ok("Documents.Search", of(d.Search(ctx, "m", api.DocumentQuery{Text: "refund"})), "Heading:Money")
	t.ok("Documents.List", of(d.List(ctx, "m", api.DocumentList{Limit: 1})), "Next:a.md")
	t.ok("Documents.Delete", of(d.Delete(ctx, "m", []string{"a.md", "absent"})), "1")
}

// submit submits one task, and returns its id.
func (t *transcript) submit(queue string, task api.NewTask) api.TaskID {
	t.Helper()
	submitted, err := t.Tasks().Submit(t.ctx, queue, []api.NewTask{task})
	t.ok("Tasks.Submit", of(submitted, err))
	testutil.Must(t, submitted[0].Err)
	return submitted[0].TaskID
}

// lease leases one task, and returns a call of some kind about it.
func (t *transcript) lease(agent string, kind api.TaskCallKind) api.TaskCall {
	t.Helper()
	leased, err := t.Tasks().Lease(t.ctx, api.LeaseRequest{AgentID: agent, WaitMS: api.MaxLeaseWaitMillis})
	t.ok("Tasks.Lease", of(leased, err), "LeaseID")
	return api.TaskCall{Kind: kind, ID: leased[0].ID, LeaseID: leased[0].LeaseID}
}

func (t *transcript) tasks() {
	ctx, q, a, tasks := t.ctx, t.Queues(), t.Agents(), t.Tasks()
	t.ok("Queues.Put", of(q.Put(ctx, "q", api.QueueConfig{MaxAttempts: 1})))
	t.fails("Queues.Put", of(q.Put(ctx, "q", api.QueueConfig{MaxAttempts: -1})), api.KindUnprocessable)
	t.ok("Queues.Get", of(q.Get(ctx, "q")), "MaxAttempts:1")
	t.fails("Queues.Get", of(q.Get(ctx, "absent")), api.KindNotFound)
	t.fails("Queues.Get", of(q.Get(ctx, "")), api.KindNotFound)
	t.ok("Queues.Pause", of(q.Pause(ctx, "q", true)))
	t.ok("Queues.Put", of(q.Put(ctx, "q", api.QueueConfig{MaxAttempts: 1})))
	t.ok("Queues.List", of(q.List(ctx)), "Name:q", "Paused:true")
	t.ok("Queues.Pause", of(q.Pause(ctx, "q", false)))
	t.fails("Queues.Pause", of(q.Pause(ctx, "absent", true)), api.KindNotFound)
	t.ok("Agents.Register", of(a.Register(ctx, "a", api.AgentConfig{Queues: []string{"q"}})))
	t.ok("Agents.Get", of(a.Get(ctx, "a")), "Transport:pull")
	t.fails("Agents.Get", of(a.Get(ctx, "absent")), api.KindNotFound)
	t.ok("Agents.Drain", of(a.Drain(ctx, "a", true)))
	t.ok("Agents.Heartbeat", of(a.Heartbeat(ctx, "a", api.AgentHeartbeat{})), "draining")
	t.ok("Agents.Drain", of(a.Drain(ctx, "a", false)))
	t.ok("Agents.List", of(a.List(ctx)), "ID:a")

	first := t.submit("q", api.NewTask{Type: "add", Payload: []byte(`1`), IdempotencyKey: "k"})
	t.ok("Tasks.Submit", of(tasks.Submit(ctx, "q", []api.NewTask{{Payload: []byte(`2`), IdempotencyKey: "k"}})),
		"error(unprocessable, idempotency_key_reused)")
	t.fails("Tasks.Submit", of(tasks.Submit(ctx, "q", []api.NewTask{{Payload: []byte(`{`)}})), api.KindInvalid)
	t.fails("Tasks.Submit", of(tasks.Submit(ctx, "", []api.NewTask{{}})), api.KindUnprocessable)
	t.fails("Tasks.Submit", of(tasks.Submit(ctx, "q", []api.NewTask{{}, {Priority: new(math.MaxInt32)}})), api.KindUnprocessable)
	t.fails("Tasks.Call", of(tasks.Call(ctx, []api.TaskCall{{Kind: api.CallHeartbeat, ID: first, LeaseID: 1}, {Kind: api.CallFail, ID: first}})),
		api.KindInvalid)
	t.fails("Tasks.Count", of(tasks.Count(ctx, api.TaskScroll{MaxBytes: 1})), api.KindInvalid)
	t.ok("Queues.Put", of(q.Put(ctx, "small", api.QueueConfig{MaxDepth: 1, MaxOverflow: 1})))
	t.ok("Tasks.Submit", of(tasks.Submit(ctx, "small", make([]api.NewTask, 3))), "error(overloaded, queue_full)")
	t.fails("Tasks.Submit", of(tasks.Submit(ctx, "small", make([]api.NewTask, 2))), api.KindOverloaded)
	t.ok("Queues.Delete", of(q.Delete(ctx, "small", true)))
	call := t.lease("a", api.CallRequestInput)
	call.Request = []byte(`"why?"`)
	t.ok("Tasks.CallOne", of(tasks.CallOne(ctx, call)))
	t.fails("Tasks.GiveInput", of(tasks.GiveInput(ctx, first, api.Answer{Response: []byte(`1`), Attempt: 7})), api.KindConflict)
	t.ok("Tasks.GiveInput", of(testutil.ErrOf(tasks.GiveInput(ctx, first, api.Answer{Response: []byte(`"so"`)}))))
	call = t.lease("a", api.CallFail)
	call.Error, call.Final = api.TaskError{Code: "bad", Message: "no"}, true
	lost := call
	lost.LeaseID++
	t.fails("Tasks.CallOne", of(tasks.CallOne(ctx, lost)), api.KindConflict)
	lost.Kind, lost.Error, lost.Final = api.CallHeartbeat, api.TaskError{}, false
	t.ok("Tasks.Call", of(tasks.Call(ctx, []api.TaskCall{lost, {Kind: api.CallHeartbeat, ID: api.TaskID{1}, LeaseID: 1}})),
		"error(conflict, lease_lost)", "error(not found, task_not_found)")
	t.ok("Tasks.Call", of(tasks.Call(ctx, []api.TaskCall{lost, call})), "error(conflict, lease_lost)", "failed")
	t.ok("Tasks.Get", of(tasks.Get(ctx, first)), "Code:bad", "Type:add")
	t.fails("Tasks.Get", of(tasks.Get(ctx, api.TaskID{1})), api.KindNotFound)
	t.ok("Tasks.Result", of(tasks.Result(ctx, first, time.Hour)), "failed")
	t.ok("Tasks.Decisions", of(testutil.ErrOf(tasks.Decisions(ctx, first))))
	t.ok("Agents.Remove", of(a.Remove(ctx, "a")))

	t.fails("Tasks.Redrive", of(tasks.Redrive(ctx, "q", nil)), api.KindUnprocessable)
	t.ok("Tasks.Redrive", of(tasks.Redrive(ctx, "q", []api.TaskID{})))
	t.ok("Tasks.RedriveAll", of(tasks.RedriveAll(ctx, "q")), "1")
	second := t.submit("q", api.NewTask{})
	t.ok("Tasks.Cancel", of(tasks.Cancel(ctx, second)), "cancelled")
	t.ok("Tasks.Results", of(tasks.Results(ctx, []api.TaskID{first, second}, true, time.Hour)), "queued", "cancelled")
	t.fails("Tasks.Results", of(tasks.Results(ctx, nil, true, 0)), api.KindUnprocessable)
	t.ok("Tasks.Scroll", of(tasks.Scroll(ctx, api.TaskScroll{Queue: "q", Limit: 1})), "cancelled")
	t.ok("Tasks.Count", of(tasks.Count(ctx, api.TaskScroll{Queue: "q"})), "2")
	t.fails("Tasks.Change", of(tasks.Change(ctx, api.TaskChange{Action: api.CancelTasks})), api.KindUnprocessable)
	t.fails("Queues.Delete", of(q.Delete(ctx, "q", false)), api.KindConflict)
	t.ok("Tasks.Change", of(tasks.Change(ctx, api.TaskChange{Action: api.CancelTasks, Select: api.TaskScroll{Queue: "q"}})), "1")
	t.ok("Queues.Delete", of(q.Delete(ctx, "q", false)))
}

func (t *transcript) runs() {
	ctx, tasks := t.ctx, t.Tasks()
	t.ok("Agents.Register", of(t.Agents().Register(ctx, "r", api.AgentConfig{Queues: []string{"runs"}})))
	task := t.submit("runs", api.NewTask{})
	call := t.lease("r", api.CallHeartbeat)
	call.Steps = []api.NewStep{{Name: "plan", StepTry: api.StepTry{Result: []byte(`1`)}}}
	t.ok("Tasks.Send", of(tasks.Send(ctx, task, api.TaskMessage{Message: []byte(`1`)})), "UnreadMessages:1")
	t.fails("Tasks.Send", of(tasks.Send(ctx, task, api.TaskMessage{Message: []byte(`{`)})), api.KindInvalid)
	t.fails("Tasks.Rerun", of(tasks.Rerun(ctx, task, api.Rerun{Step: "plan"})), api.KindConflict)
	t.ok("Tasks.CallOne", of(tasks.CallOne(ctx, call)))
	t.ok("Tasks.Run", of(tasks.Run(ctx, task, 0)), "running")
	t.ok("Tasks.CallOne", of(tasks.CallOne(ctx, api.TaskCall{Kind: api.CallComplete, ID: task, LeaseID: call.LeaseID, Result: []byte(`2`)})))
	t.ok("Tasks.Steps", of(tasks.Steps(ctx, task, api.StepList{})), "plan")
	t.ok("Tasks.Logs", of(tasks.Logs(ctx, task)))
	t.ok("Tasks.CancelRun", of(tasks.CancelRun(ctx, task)), "completed")
	var last api.StreamEvent
	err := tasks.Stream(ctx, task, 0, func(e api.StreamEvent) error { last = e; return nil })
	t.ok("Tasks.Stream", of(last.Type, err), string(api.StreamEnd))
	err = tasks.RunStream(ctx, task, 0, func(e api.StreamEvent) error { last = e; return nil })
	t.ok("Tasks.RunStream", of(last.Status, err), "completed")
	t.fails("Tasks.Rerun", of(tasks.Rerun(ctx, task, api.Rerun{Step: "absent"})), api.KindNotFound)
	t.ok("Tasks.Rerun", of(tasks.Rerun(ctx, task, api.Rerun{Step: "plan"})), "queued")
	t.ok("Tasks.Cancel", of(tasks.Cancel(ctx, task)))

	ignore := func(api.TaskEvent) error { return nil }
	t.ok("Tasks.Events", of(tasks.Events(ctx, api.EventSource{Task: task}, ignore)))
	t.fails("Tasks.Events", of(tasks.Events(ctx, api.EventSource{Task: api.TaskID{1}}, ignore)), api.KindNotFound)
	t.fails("Tasks.Events", of(tasks.Events(ctx, api.EventSource{Queue: "absent"}, ignore)), api.KindNotFound)
	t.fails("Tasks.Events", of(tasks.Events(ctx, api.EventSource{After: math.MaxInt64}, ignore)), api.KindConflict)
}

func (t *transcript) routing() {
	ctx, r := t.ctx, t.Router()
	for name, vector := range map[string][]float32{"left": {1, 0}, "right": {0, 1}} {
		t.ok("Agents.Register", of(t.Agents().Register(ctx, name, api.AgentConfig{Queues: []string{"routed"}, Vectors: [][]float32{vector}})))
	}
	decision, err := r.Route(ctx, api.RouteRequest{Queue: "routed", Vector: []float32{1, 0.1}})
	t.ok("Router.Route", of(len(decision.Candidates), decision.Candidates[0].AgentID, err), "2 left")
	task := t.submit("routed", api.NewTask{Vector: []float32{1, 0.1}})
	t.fails("Router.Reassign", of(r.Reassign(ctx, task, "absent")), api.KindNotFound)
	t.ok("Router.Reassign", of(testutil.ErrOf(r.Reassign(ctx, task, "right"))))
	trades, err := r.Trades(ctx, "routed")
	t.ok("Router.Trades", of(len(trades), err), "2")
	t.ok("Router.Examples", of(r.Examples(ctx, "routed", 0)), "reassigned")
	t.fails("Router.ForgetExamples", of(r.ForgetExamples(ctx, "routed", api.ExampleSelector{})), api.KindInvalid)
	t.ok("Router.ForgetExamples", of(r.ForgetExamples(ctx, "routed", api.ExampleSelector{TaskID: task})), "1")
	example := api.RoutingExample{TaskID: task, Text: "a text", Source: api.ExampleReassigned, TradeID: 1, LearnedAt: 1, Census: []byte{1, 2}}
	t.fails("Router.RestoreExamples", of(r.RestoreExamples(ctx, "routed", []api.RoutingExample{{TaskID: task}})), api.KindUnprocessable)
	t.ok("Router.RestoreExamples", of(r.RestoreExamples(ctx, "routed", []api.RoutingExample{example})), "1")
	t.ok("Router.ForgetAllExamples", of(r.ForgetAllExamples(ctx, "routed")))
}

func (t *transcript) states() {
	ctx, s := t.ctx, t.States()
	state, err := s.Put(ctx, "a/b", []byte("one"), api.StateWrite{TTLSeconds: 3600})
	t.ok("States.Put", of(state, err), "Value:one", "application/octet-stream")
	t.fails("States.Put", of(s.Put(ctx, "a/b", nil, api.StateWrite{IfVersion: new(uint64(0))})), api.KindConflict)
	t.fails("States.Put", of(s.Put(ctx, "", nil, api.StateWrite{})), api.KindUnprocessable)
	t.ok("States.Get", of(s.Get(ctx, "a/b")), "Value:one", "ExpiresAt")
	t.fails("States.Get", of(s.Get(ctx, "absent")), api.KindNotFound)
	t.ok("States.Wait", of(s.Wait(ctx, "a/b", 0, time.Hour)), "Value:one", "true")
	t.ok("States.Wait", of(s.Wait(ctx, "a/b", state.Version, time.Millisecond)))
	t.fails("States.Wait", of(s.Wait(ctx, "absent", 0, 0)), api.KindNotFound)
	t.ok("States.Write", of(s.Write(ctx, []api.StateChange{{Key: "c", Value: []byte("two")}, {Key: "d", Delete: true}})), "Key:c")
	t.fails("States.Write", of(s.Write(ctx, []api.StateChange{{Key: "c", Value: []byte{0xff}, StateWrite: api.StateWrite{ContentType: "text/plain"}}})),
		api.KindInvalid)
	t.fails("States.Delete", of(s.Delete(ctx, "", nil)), api.KindUnprocessable)
	t.fails("States.Get", of(s.Get(ctx, "")), api.KindUnprocessable)
	t.ok("States.Read", of(s.Read(ctx, []string{"c", "absent", "a/b"})), "Value:two")
	t.ok("States.Put", of(s.Put(ctx, "..", []byte("dots"), api.StateWrite{})), "Key:..")
	t.ok("States.List", of(s.List(ctx, api.StateList{})), "Key:a/b")
	t.ok("States.Delete", of(s.Delete(ctx, "c", nil)), "true")
}

// waits ends the context of each call that waits.
func (t *transcript) waits() {
	tasks, task := t.Tasks(), t.submit("unserved", api.NewTask{})
	state, err := t.States().Get(t.ctx, "a/b")
	testutil.Must(t, err)
	for _, call := range []func(ctx context.Context) outcome{
		func(ctx context.Context) outcome { return of(tasks.Result(ctx, task, time.Hour)) },
		func(ctx context.Context) outcome { return of(tasks.Results(ctx, []api.TaskID{task}, false, time.Hour)) },
		func(ctx context.Context) outcome { return of(tasks.Run(ctx, task, time.Hour)) },
		func(ctx context.Context) outcome { return of(t.States().Wait(ctx, "a/b", state.Version, time.Hour)) },
		func(ctx context.Context) outcome {
			return of(tasks.Lease(ctx, api.LeaseRequest{AgentID: "r", WaitMS: api.MaxLeaseWaitMillis}))
		},
		func(ctx context.Context) outcome {
			return of(tasks.Events(ctx, api.EventSource{Task: task}, func(api.TaskEvent) error { return nil }))
		},
		func(ctx context.Context) outcome {
			return of(tasks.Stream(ctx, task, 0, func(api.StreamEvent) error { return nil }))
		},
	} {
		ctx, cancel := context.WithTimeout(t.ctx, 20*time.Millisecond) // the outcome is the same if it ends before the call
		o := call(ctx)
		cancel()
		t.fails("a wait", o, api.KindTimeout)
		if !errors.Is(o.err, context.DeadlineExceeded) {
			t.Errorf("%v does not wrap the error of its context", o.err)
		}
	}
	t.ok("Tasks.Result", of(tasks.Result(t.ctx, task, time.Millisecond)), "queued")
}

func (t *transcript) snapshots(dataDir string) {
	ctx, s := t.ctx, t.Snapshots()
	made, err := s.Create(ctx, "m")
	t.ok("Snapshots.Create", of(made, err), "Checksum")
	t.fails("Snapshots.Recover", of(s.Recover(ctx, "a/b", api.SnapshotSource{Location: "file:///absent"})), api.KindUnprocessable)
	t.fails("Snapshots.Create", of(s.Create(ctx, "absent")), api.KindNotFound)
	t.ok("Snapshots.List", of(s.List(ctx, "m")), "Checksum")
	var file, backup bytes.Buffer
	err = s.Download(ctx, "m", made.Name, &file)
	t.ok("Snapshots.Download", of(int64(file.Len()) == made.Size, err), "true")
	t.fails("Snapshots.Upload", of(s.Upload(ctx, "copy", bytes.NewReader(file.Bytes()[:100]), api.RecoverOptions{})), api.KindInvalid)
	t.ok("Snapshots.Upload", of(s.Upload(ctx, "copy", &file, api.RecoverOptions{Checksum: made.Checksum})))
	paths, err := filepath.Glob(filepath.Join(dataDir, "snapshots", "*", made.Name))
	if err != nil || len(paths) != 1 {
		t.Fatalf("the snapshot is in %q: %v", paths, err)
	}
	t.ok("Snapshots.Recover", of(s.Recover(ctx, "again", api.SnapshotSource{Location: "file://" + paths[0]})))
	t.ok("Snapshots.Delete", of(s.Delete(ctx, "m", made.Name)))
	t.fails("Snapshots.Download", of(s.Download(ctx, "m", made.Name, &file)), api.KindNotFound)

	t.ok("Backup", of(t.Backup(ctx, &backup)))
	t.ok("Collections.Delete", of(t.Collections().Delete(ctx, "again")))
	t.ok("Snapshots.Upload", of(s.Upload(ctx, "again", &backup, api.RecoverOptions{})))
	t.ok("Documents.List", of(t.Documents().List(ctx, "again", api.DocumentList{})), "b.txt")
}
