package client

import (
	"context"
	"net"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/test/oracle"
)

// told is an engine that records the arguments of calls about memories.
type told struct {
	*oracle.Model
	memories []api.Memory
	dedup    *api.MemoryDedup
	query    api.MemoryQuery
	selector api.MemorySelector
	list     api.MemoryList
}

func (e *told) StoreMemories(_ context.Context, _ string, memories []api.Memory, d *api.MemoryDedup, _ api.WriteOptions) ([]api.MemoryResult, error) {
	e.memories, e.dedup = memories, d
	similarity := float32(0.99)
	id := api.NumberID(8)
	return []api.MemoryResult{{ID: id, Outcome: api.MemoryCreated},
		{ID: api.NumberID(9), Outcome: api.MemorySuperseded, Superseded: &id, Similarity: &similarity}}, nil
}

func (e *told) SearchMemories(_ context.Context, _ string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	e.query = q
	return []backend.MemoryHit{someHit}, nil
}

func (e *told) ListMemories(_ context.Context, _ string, l api.MemoryList) (backend.MemoryPage, error) {
	e.list = l
	return backend.MemoryPage{Memories: []api.Record{someHit.Record}, Next: l.After}, nil
}

func (e *told) MemoryHistory(_ context.Context, _ string, id api.PointID) ([]api.Record, error) {
	record := someHit.Record
	record.ID = id
	return []api.Record{record}, nil
}

func (e *told) PinMemories(_ context.Context, _ string, ids []api.PointID, pinned bool) (int, error) {
	if pinned {
		return len(ids), nil
	}
	return -len(ids), nil
}

func (e *told) TouchMemories(_ context.Context, _ string, ids []api.PointID) (int, error) {
	return len(ids), nil
}

func (e *told) ForgetMemories(_ context.Context, _ string, s api.MemorySelector) (int, error) {
	e.selector = s
	return 7, nil
}

var someHit = backend.MemoryHit{Record: api.Record{ID: api.NumberID(3), Version: 4, Payload: []byte(`{"text":"x"}`), Expires: 2000}, Score: 1.5,
	Parts: api.MemoryParts{Similarity: 0.5, Recency: 0.25, Importance: 0.125}}

// TestMemories sends requests about memories to a server, and checks that the engine gets the same
// values.
func TestMemories(t *testing.T) {
	engine := &told{Model: oracle.New()}
	s := server.New(engine, server.Options{})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	defer func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	c, err := New("http://"+ln.Addr().String(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	same := func(what string, got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, want %+v", what, got, want)
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	id, importance, vector, no := api.NumberID(7), 0.75, api.Dense([]float32{1, 0.5}), false
	scope := api.MemoryScope{UserID: "u", AgentID: "a", SessionID: "s", RunID: "r"}
	memories := []api.Memory{
		{Text: "x <y>", Model: "m", TTL: 3000},
		{ID: &id, Text: "z", Vector: &vector, Using: "v", Scope: scope, Kind: api.MemoryEpisodic, Importance: &importance, Created: 1_000_000, LastUsed: 2_000_000,
			Expires: 5000, Uses: 3, SourceTask: "t", ValidFrom: -1_000_000, ValidTo: 9_000_001, SupersededBy: &id, Author: "w",
			Metadata: []byte(`{"a":1.0}`)},
		{Text: "w", Pinned: true},
	}
	dedup := &api.MemoryDedup{Threshold: 0.5, Action: api.DedupRefresh}
	// The fake engine returns two results, which is wrong for another number of memories.
	if _, err := c.Memories().Store(t.Context(), "c", memories, dedup, api.WriteOptions{}); StatusOf(err) != 500 {
		t.Errorf("too few results: %v", err)
	}
	same("memories", engine.memories, memories)
	same("dedup", engine.dedup, dedup)
	results, err := c.Memories().Store(t.Context(), "c", memories[:2], nil, api.WriteOptions{})
	must(err)
	if len(results) != 2 || results[1].Outcome != api.MemorySuperseded ||
		*results[1].Superseded != api.NumberID(8) || *results[1].Similarity != 0.99 {
		t.Errorf("results: %+v", results)
	}
	same("no dedup", engine.dedup, (*api.MemoryDedup)(nil))

	filter := &api.Filter{Must: []api.Condition{{IsEmpty: "a"}}}
	found := api.Memory{ID: &someHit.ID, Text: "x", Expires: someHit.Expires, Payload: someHit.Payload}
	for _, q := range []api.MemoryQuery{
		{Text: "x", Model: "m", Limit: 3, Weights: api.MemoryWeights{Similarity: 1}},
		{Vector: &vector, Using: "v", Scope: scope, Kind: api.MemoryProcedural, Filter: filter, AsOf: 5_000_000, Weights: api.MemoryWeights{Recency: 1, Importance: 2},
			HalfLife: 4000, Of: api.RecencyOfLastUsed, MinScore: &importance, Limit: 2,
			Touch: true, IncludeSuperseded: &no,
			Select: api.Selection{Payload: true}},
	} {
		hits, err := c.Memories().Search(t.Context(), "c", q)
		must(err)
		q.Select.Payload = true
		same("query", engine.query, q)
		same("hits", hits, []api.MemoryHit{{Memory: found, Score: someHit.Score, Parts: someHit.Parts, Passage: someHit.Passage}})
	}
	for _, l := range []api.MemoryList{
		{Limit: 3, Select: api.Selection{Payload: true}},
		{Limit: 1000, Scope: scope, Kind: api.MemoryProcedural, Filter: filter, AsOf: 5_000_000, IncludeSuperseded: &no,
			After: "5/\"x\"", Select: api.Selection{Payload: true}},
	} {
		page, err := c.Memories().List(t.Context(), "c", l)
		must(err)
		same("list", engine.list, l)
		same("page", page, api.MemoryPage{Memories: []api.Memory{found}, Next: l.After})
	}
	records, err := c.Memories().History(t.Context(), "c", someHit.ID)
	must(err)
	same("history", records, []api.Memory{found})
	for pinned, want := range map[bool]int{true: 1, false: -1} {
		n, err := c.Memories().Pin(t.Context(), "c", []api.PointID{id}, pinned)
		must(err)
		same("pinned", n, want)
	}
	n, err := c.Memories().Touch(t.Context(), "c", []api.PointID{id, id})
	must(err)
	same("touched", n, 2)
	for _, s := range []api.MemorySelector{{IDs: []api.PointID{id}}, {IDs: []api.PointID{}}, {Scope: scope, Kind: api.MemorySemantic, Filter: filter, IncludePinned: true},
		{IDs: []api.PointID{id}, History: true}} {
		forget := c.Memories().Forget
		if s.IDs == nil {
			if _, err := forget(t.Context(), "c", s); api.KindOf(err) != api.KindUnprocessable {
				t.Errorf("forget the memories that a program has not found: %v", err)
			}
			forget = c.Memories().ForgetAll
		}
		n, err := forget(t.Context(), "c", s)
		must(err)
		same("forgotten", n, 7)
		same("selector", engine.selector, s)
	}
	if _, err := c.Memories().ForgetAll(t.Context(), "c", api.MemorySelector{IncludePinned: true}); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("forget everything: %v", err)
	}
}
