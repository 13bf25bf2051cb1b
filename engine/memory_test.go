package engine

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/test/oracle"
)

// memoryBench is an engine with a collection for memories, whose vectors have two components.
type memoryBench struct{ *clockBench }

func newMemoryBench(t *testing.T, d api.Distance, shards int) *memoryBench {
	b := &memoryBench{newClockBench(t)}
	t.Cleanup(b.close)
	b.log.now = 1_000_000
	config := api.DefaultCollectionConfig(2, d)
	config.Params.ShardNumber = shards
	b.must(b.engine.CreateCollection(t.Context(), "c", config))
	return b
}

func (b *memoryBench) collection() *catalog.Collection {
	b.t.Helper()
	col, err := b.db.catalog.Resolve("c")
	b.must(err)
	return col
}

func (b *memoryBench) store(d *api.MemoryDedup, memories ...api.Memory) []api.MemoryResult {
	b.t.Helper()
	results, err := b.engine.StoreMemories(b.t.Context(), "c", memories, d, api.WriteOptions{})
	b.must(err)
	return results
}

func (b *memoryBench) find(q api.MemoryQuery) []backend.MemoryHit {
	b.t.Helper()
	if q.Vector == nil {
		q.Vector = new(api.Dense([]float32{1, 0}))
	}
	if q.Limit == 0 {
		q.Limit = 10
	}
	q.AllUsers = q.Scope.UserID == ""
	hits, err := b.engine.SearchMemories(b.t.Context(), "c", q)
	b.must(err)
	return hits
}

// indexed fills the payload indexes, by which memories are listed. The bench has no goroutine for
// it.
func (b *memoryBench) indexed() {
	for _, col := range b.db.catalog.Building() {
		for _, d := range col.Fields {
			if !d.Ready {
				b.must(b.db.fields.build(b.t.Context(), col, d))
			}
		}
	}
}

// finds fails the test unless the query finds exactly the memories with these IDs, in any order.
func (b *memoryBench) finds(q api.MemoryQuery, ids ...uint64) {
	b.t.Helper()
	var got []uint64
	for _, hit := range b.find(q) {
		got = append(got, hit.ID.Number())
	}
	slices.Sort(got)
	if !slices.Equal(got, ids) {
		b.t.Errorf("at %d: %+v finds %v, want %v", b.log.now, q, got, ids)
	}
}

// memory reads a memory from the collection.
func (b *memoryBench) memory(id api.PointID) api.Memory {
	b.t.Helper()
	records, err := b.engine.Retrieve(b.t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{id}, Select: api.Selection{Payload: true}})
	b.must(err)
	if len(records) != 1 {
		b.t.Fatalf("memory %s is not there", id)
	}
	m, err := api.ParseMemory(records[0].Payload)
	b.must(err)
	m.Expires = records[0].Expires
	return m
}

// aMemory returns a memory whose text follows from its vector.
func aMemory(id uint64, user string, vector ...float32) api.Memory {
	text := "north"
	if vector[0] > vector[1] {
		text = "east"
	}
	m := api.Memory{Text: text + strings.Repeat(" ", int(id%3)), Vector: new(api.Dense(vector)),
		Scope: api.MemoryScope{UserID: user}}
	if id > 0 {
		m.ID = new(api.NumberID(id))
	}
	return m
}

var (
	skip      = &api.MemoryDedup{Action: api.DedupSkip}
	refreshes = &api.MemoryDedup{Action: api.DedupRefresh}
	supersede = &api.MemoryDedup{Action: api.DedupSupersede}
	link      = &api.MemoryDedup{Action: api.DedupLink}
)

// TestFirstMemoryLeavesNoIndexToBuild matters if there is a collection for each of many users.
func TestFirstMemoryLeavesNoIndexToBuild(t *testing.T) {
	f := func(earlier []api.Point, want int) {
		t.Helper()
		b := newMemoryBench(t, api.Cosine, 2)
		for _, p := range earlier {
			_, err := b.engine.Write(t.Context(), "c", api.Upsert(p), api.WriteOptions{})
			b.must(err)
		}

		b.store(nil, aMemory(1, "u", 3, 4))
		if got := len(b.db.catalog.Building()); got != want {
			t.Errorf("%d collections have indexes to build, want %d", got, want)
		}
	}
	f(nil, 0)
	f([]api.Point{{ID: api.NumberID(7), Vectors: api.Vectors{{Vector: api.Dense([]float32{1, 0})}}}}, 1)
}

// TestMemoryScores compares scores and their parts with values computed by hand.
func TestMemoryScores(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	m := aMemory(1, "u", 3, 4)
	m.Importance = new(0.25)
	b.store(nil, m)
	_, err := b.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(1)}) // without any delay
	b.must(err)
	created := b.log.now
	f := func(after int64, q api.MemoryQuery, want float64, parts api.MemoryParts) {
		t.Helper()
		b.log.now = created + after
		hits := b.find(q)
		if len(hits) != 1 {
			t.Fatalf("%d hits", len(hits))
		}
		got := hits[0]
		near := func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }
		if !near(got.Score, want) || !near(got.Parts.Similarity, parts.Similarity) || !near(got.Parts.Recency, parts.Recency) ||
			!near(got.Parts.Importance, parts.Importance) {
			t.Errorf("after %d ms, %+v: score %v of %+v, want %v of %+v", after, q, got.Score, got.Parts, want, parts)
		}
	}
	weights := func(s, r, i float64) api.MemoryWeights {
		return api.MemoryWeights{Similarity: s, Recency: r, Importance: i}
	}
	f(0, api.MemoryQuery{}, 0.6, api.MemoryParts{Similarity: 0.6, Recency: 1, Importance: 0.25})
	f(0, api.MemoryQuery{Weights: weights(1, 1, 1)}, 0.6*2.25,
		api.MemoryParts{Similarity: 0.6, Recency: 1, Importance: 0.25})
	f(1000, api.MemoryQuery{Weights: weights(0.5, 2, 0), HalfLife: 1000}, 0.6*1.5,
		api.MemoryParts{Similarity: 0.6, Recency: 0.5, Importance: 0.25})
	f(3000, api.MemoryQuery{Weights: weights(0, 1, 0), HalfLife: 1000}, 0.6*0.125,
		api.MemoryParts{Similarity: 0.6, Recency: 0.125, Importance: 0.25})
	f(api.DefaultMemoryHalfAge, api.MemoryQuery{Weights: weights(0, 1, 0)}, 0.6*0.5,
		api.MemoryParts{Similarity: 0.6, Recency: 0.5, Importance: 0.25})
	// The memory was created in the future.
	f(-500, api.MemoryQuery{Weights: weights(0, 1, 0)}, 0.6,
		api.MemoryParts{Similarity: 0.6, Recency: 1, Importance: 0.25})

	b.log.now = created + 4000
	_, err = b.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(1)})
	b.must(err)
	f(5000, api.MemoryQuery{Weights: weights(0, 1, 0), HalfLife: 1000, Of: api.RecencyOfLastUsed}, 0.6*0.5,
		api.MemoryParts{Similarity: 0.6, Recency: 0.5, Importance: 0.25})
	f(5000, api.MemoryQuery{Weights: weights(0, 1, 0), HalfLife: 1000}, 0.6/32,
		api.MemoryParts{Similarity: 0.6, Recency: 1.0 / 32, Importance: 0.25})
	if got := b.memory(api.NumberID(1)).Uses; got != 2 {
		t.Errorf("%d uses, want 2", got)
	}

	for distance, want := range map[api.Distance]float64{api.Euclid: 1 / (1 + math.Sqrt(20)), api.Manhattan: 1.0 / 7, api.Dot: 3} {
		b = newMemoryBench(t, distance, 1)
		b.store(nil, m)
		f(0, api.MemoryQuery{}, want, api.MemoryParts{Similarity: want, Recency: 1, Importance: 0.25})
		b.finds(api.MemoryQuery{MinScore: new(want + 0.01)})
		b.finds(api.MemoryQuery{MinScore: new(want - 0.01)}, 1)
	}
}

// TestMemoryDedup checks how similar memories are handled, within one write and across writes, with
// one and with several shards.
func TestMemoryDedup(t *testing.T) {
	for _, shards := range []int{1, 5} {
		b := newMemoryBench(t, api.Cosine, shards)
		f := func(d *api.MemoryDedup, want string, memories ...api.Memory) {
			t.Helper()
			var got []string
			for _, r := range b.store(d, memories...) {
				s := fmt.Sprintf("%s %s", r.Outcome, r.ID)
				if r.Superseded != nil {
					s += fmt.Sprintf(" for %s", r.Superseded)
				}
				got = append(got, s)
			}
			if s := strings.Join(got, ", "); s != want {
				t.Errorf("%d shards: %s, want %s", shards, s, want)
			}
		}
		f(skip, "created 1, skipped 1, created 3, created 4", aMemory(1, "u", 1, 0), aMemory(2, "u", 2, 0),
			aMemory(3, "v", 1, 0), aMemory(4, "u", 0, 1))
		f(nil, "created 5", aMemory(5, "w", 1, 0))
		f(skip, "skipped 1, skipped 4", aMemory(6, "u", 5, 0.1), aMemory(7, "u", 0, 3))
		opposite := aMemory(17, "u", 1, 0)
		opposite.Text = "not east"
		f(skip, "created 17", opposite) // a similar text may say something else
		f(refreshes, "created 17", opposite)
		if _, err := b.engine.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: []api.PointID{*opposite.ID}}); err != nil {
			t.Fatal(err)
		}
		f(skip, "created 8", aMemory(8, "", 1, 0))  // no user is a scope of its own
		f(skip, "created 1", aMemory(1, "u", 1, 0)) // a memory is not a duplicate of itself
		b.finds(api.MemoryQuery{Scope: api.MemoryScope{UserID: "u"}}, 1, 4)

		f(supersede, "superseded 9 for 1, superseded 10 for 9", aMemory(9, "u", 1, 0), aMemory(10, "u", 1, 0))
		b.finds(api.MemoryQuery{Scope: api.MemoryScope{UserID: "u"}}, 4, 10)
		b.finds(api.MemoryQuery{Scope: api.MemoryScope{UserID: "u"}, IncludeSuperseded: new(true)}, 1, 4, 9, 10)
		for old, by := range map[uint64]uint64{1: 9, 9: 10} {
			m := b.memory(api.NumberID(old))
			if m.SupersededBy == nil || *m.SupersededBy != api.NumberID(by) ||
				m.ValidTo != api.Datetime(b.log.now*1000) {
				t.Errorf("memory %d: superseded by %v at %v", old, m.SupersededBy, m.ValidTo)
			}
		}
		noted := func(id uint64, text string) api.Memory {
			m := aMemory(id, "y", 1, 0)
			m.Text = text
			return m
		}
		f(supersede, "created 20, created 21", noted(20, "Invoice 17 was paid."), noted(21, "Invoice 18 was paid."))
		f(supersede, "created 22, superseded 23 for 21", noted(22, "Invoice 1 was paid."), noted(23, "invoice 18 was paid in cash"))
		f(skip, "skipped 10", aMemory(11, "u", 1, 0)) // a duplicate of 10, not of the superseded 1 and 9

		lasting := aMemory(12, "u", 0, 1)
		lasting.TTL, lasting.Importance = 5000, new(0.9)
		f(refreshes, "refreshed 4", lasting)
		m := b.memory(api.NumberID(4))
		if m.Text != "north " || *m.Importance != 0.9 || m.Uses != 1 ||
			m.LastUsed != api.Datetime(b.log.now*1000) || m.Expires != 0 {
			t.Errorf("refreshed: %+v", m)
		}
		soon, later, sooner := aMemory(13, "x", 0, 1), aMemory(14, "x", 0, 1), aMemory(16, "x", 0, 1)
		soon.TTL, later.TTL, sooner.TTL = 1000, 2000, 500
		f(refreshes, "created 13, refreshed 13, refreshed 13", soon, later, sooner)
		if m := b.memory(api.NumberID(13)); m.Expires != b.log.now+2000 || m.Uses != 2 {
			t.Errorf("refreshed within the write: %+v", m)
		}
		later.TTL = 9000
		f(refreshes, "refreshed 13", later)
		if m := b.memory(api.NumberID(13)); m.Expires != b.log.now+9000 || m.Uses != 3 {
			t.Errorf("refreshed afterwards: %+v", m)
		}
		pinned := aMemory(15, "x", 0, 1)
		pinned.Pinned = true
		f(refreshes, "refreshed 13", pinned)
		if m := b.memory(api.NumberID(13)); m.Expires != 0 || !m.Pinned {
			t.Errorf("refreshed by a pinned one: %+v", m)
		}
	}
}

// TestMemoryExpiry checks that a memory is found until it expires, even without a sweep.
// Afterwards, searches must not return it, and deduplication must ignore it.
func TestMemoryExpiry(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	m := aMemory(1, "u", 1, 0)
	m.TTL = 500
	pinned := aMemory(2, "v", 1, 0)
	pinned.Pinned = true
	b.store(skip, m, pinned)
	for _, weights := range []api.MemoryWeights{{}, {Similarity: 1, Recency: 1}} {
		b.log.now = 1_000_499
		b.finds(api.MemoryQuery{Weights: weights}, 1, 2)
		b.log.now = 1_000_500
		b.finds(api.MemoryQuery{Weights: weights}, 2)
		b.finds(api.MemoryQuery{Weights: weights, IncludeSuperseded: new(true)}, 2)
	}
	if r := b.store(skip, aMemory(3, "u", 1, 0)); r[0].Outcome != api.MemoryCreated {
		t.Errorf("%s, like a memory that has expired", r[0].Outcome)
	}
	if n, err := b.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(1), api.NumberID(2)}); n != 1 || err != nil {
		t.Errorf("touched %d (%v), want 1: the other has expired", n, err)
	}
	if n, err := b.engine.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: api.MemoryScope{UserID: "u"}}); n != 1 || err != nil {
		t.Errorf("forgot %d (%v), want 1: the other has expired", n, err)
	}
	b.log.now = math.MaxInt32
	b.finds(api.MemoryQuery{}, 2)
}

// TestMemoryValidity checks that queries find the memories that were valid at the given time.
func TestMemoryValidity(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	at := func(ms int64) api.Datetime { return api.Datetime(ms * 1000) }
	m := aMemory(1, "u", 1, 0)
	m.ValidFrom, m.ValidTo = at(1000), at(2000)
	undated := aMemory(2, "u", 1, 0) // it begins when it was created
	undated.Created = at(500)
	b.store(nil, m, undated)
	b.log.now = 2_000_000
	b.store(supersede, aMemory(3, "u", 1, 0)) // supersedes 2, because 1 is no longer valid
	b.finds(api.MemoryQuery{}, 3)
	b.finds(api.MemoryQuery{IncludeSuperseded: new(true)}, 1, 2, 3)
	if got := b.listed(b.engine, api.MemoryList{Limit: 1, AllUsers: true}); !slices.Equal(got, []api.PointID{api.NumberID(3)}) {
		t.Errorf("lists %v, want only the valid memory 3", got)
	}
	b.finds(api.MemoryQuery{AsOf: at(499)})
	b.finds(api.MemoryQuery{AsOf: at(999)}, 2)
	b.finds(api.MemoryQuery{AsOf: at(1000)}, 1, 2)
	b.finds(api.MemoryQuery{AsOf: at(1999)}, 1, 2)
	b.finds(api.MemoryQuery{AsOf: at(2000)}, 2)
	b.finds(api.MemoryQuery{AsOf: at(1_999_999)}, 2)
	b.finds(api.MemoryQuery{AsOf: at(2_000_000)}, 3)
	b.finds(api.MemoryQuery{AsOf: at(1_999_999), IncludeSuperseded: new(false)})

	old, imported := aMemory(4, "v", 1, 0), aMemory(5, "v", 1, 0)
	old.Created, imported.Created, imported.Supersedes = at(1000), at(5000), old.ID
	b.store(nil, old)
	b.store(nil, imported)
	b.finds(api.MemoryQuery{Scope: old.Scope, AsOf: at(4999)}, 4)
	b.finds(api.MemoryQuery{Scope: old.Scope, AsOf: at(5000)}, 5)
}

// TestForgetMemories compares the reported number of forgotten memories with the number of deleted
// points.
// TestUserMustBeNamed checks that a scope without a user selects the memories that belong to no
// user. The usual cause of an empty user is a variable that was not set.
func TestUserMustBeNamed(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	owners := []api.MemoryScope{{UserID: "ada", AgentID: "bot"}, {UserID: "bob"}, {AgentID: "bot"}, {}}
	memories := make([]api.Memory, len(owners))
	for i, owner := range owners {
		memories[i] = aMemory(uint64(i+1), "", 1, 0)
		memories[i].Scope = owner
	}
	b.store(nil, memories...)
	b.indexed()
	f := func(s api.MemoryScope, allUsers bool, want ...uint64) {
		t.Helper()
		v := api.Dense([]float32{1, 0})
		hits, err := b.engine.SearchMemories(t.Context(), "c", api.MemoryQuery{Vector: &v, Scope: s, AllUsers: allUsers, Limit: 10})
		b.must(err)
		page, err := b.engine.ListMemories(t.Context(), "c", api.MemoryList{Scope: s, AllUsers: allUsers, Limit: 10})
		b.must(err)
		found, listed := []uint64{}, []uint64{}
		for _, hit := range hits {
			found = append(found, hit.ID.Number())
		}
		for _, r := range page.Memories {
			listed = append(listed, r.ID.Number())
		}
		slices.Sort(found)
		slices.Sort(listed)
		if !slices.Equal(found, want) || !slices.Equal(listed, want) {
			t.Errorf("%+v, all users %t: found %v, listed %v, want %v", s, allUsers, found, listed, want)
		}
	}
	f(api.MemoryScope{UserID: "ada"}, false, 1)
	f(api.MemoryScope{}, false, 3, 4)
	f(api.MemoryScope{AgentID: "bot"}, false, 3)
	f(api.MemoryScope{AgentID: "bot"}, true, 1, 3)
	f(api.MemoryScope{}, true, 1, 2, 3, 4)

	both := api.MemorySelector{Scope: api.MemoryScope{UserID: "ada"}, AllUsers: true}
	if _, err := b.engine.ForgetMemories(t.Context(), "c", both); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("ada and all users: %v", err)
	}
	for _, s := range []api.MemorySelector{{Scope: api.MemoryScope{AgentID: "bot"}}, {Kind: api.MemorySemantic}} {
		if n, err := b.engine.ForgetMemories(t.Context(), "c", s); n != 1 || err != nil {
			t.Errorf("%+v: forgot %d, %v", s, n, err)
		}
	}
	f(api.MemoryScope{}, true, 1, 2)
}

func TestForgetMemories(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 3)
	var all []api.Memory
	for id := range uint64(60) {
		m := aMemory(id+1, fmt.Sprint("u", id%3), 1, float32(id))
		m.Scope.AgentID = fmt.Sprint("a", id%2)
		m.Pinned = id < 6
		m.Kind = api.MemoryKinds()[id%3]
		all = append(all, m)
	}
	b.store(nil, all...)
	b.must(b.write(upsertOf(expiringPoint(100, 0)))) // a point that is not a memory
	f := func(want int, s api.MemorySelector) {
		t.Helper()
		before, err := b.engine.Count(t.Context(), "c", api.CountRequest{})
		b.must(err)
		got, err := b.engine.ForgetMemories(t.Context(), "c", s)
		b.must(err)
		after, err := b.engine.Count(t.Context(), "c", api.CountRequest{})
		b.must(err)
		if got != want || before-after != want {
			t.Errorf("%+v: says %d, deletes %d, want %d", s, got, before-after, want)
		}
	}
	byNumber := func(ids ...uint64) (out []api.PointID) {
		for _, id := range ids {
			out = append(out, api.NumberID(id))
		}
		return out
	}
	// There are 10, but one is pinned.
	f(9, api.MemorySelector{Scope: api.MemoryScope{UserID: "u0", AgentID: "a0"}})
	f(0, api.MemorySelector{Scope: api.MemoryScope{UserID: "u0", AgentID: "a0"}})
	f(1, api.MemorySelector{Scope: api.MemoryScope{UserID: "u0", AgentID: "a0"}, IncludePinned: true})
	f(2, api.MemorySelector{IDs: byNumber(2, 3, 2, 100, 777)})
	f(0, api.MemorySelector{IDs: byNumber(4), Scope: api.MemoryScope{UserID: "nobody"}})
	f(0, api.MemorySelector{IDs: []api.PointID{}})
	f(18, api.MemorySelector{Kind: api.MemoryEpisodic, AllUsers: true})
	f(60-9-1-2-18, api.MemorySelector{AllUsers: true, Filter: memories.AnyMemory(), IncludePinned: true})
	if _, err := b.engine.ForgetMemories(t.Context(), "c", api.MemorySelector{IncludePinned: true, Filter: &api.Filter{}}); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("forget everything: %v", err)
	}
	b.sees(100)
}

// TestMemoryRankingIsExact checks that the least similar memory can still win by its importance, as
// long as there are at most MaxMemoryCandidates memories to score.
func TestMemoryRankingIsExact(t *testing.T) {
	t.Parallel()
	b := newMemoryBench(t, api.Dot, 2)
	for id := uint64(0); id < api.MaxMemoryCandidates; id += api.MaxMemories {
		var chunk []api.Memory
		for i := range uint64(api.MaxMemories) {
			m := aMemory(id+i+1, "u", 1+float32(id+i)/api.MaxMemoryCandidates, 0)
			m.Importance = new(0.0)
			if id+i == 0 {
				m.Importance = new(1.0)
			}
			chunk = append(chunk, m)
		}
		b.store(nil, chunk...)
	}
	q := api.MemoryQuery{Weights: api.MemoryWeights{Similarity: 1, Importance: 2}, Limit: 1}
	b.finds(q, 1)
	// With one more memory, only the most similar ones are scored.
	b.store(nil, aMemory(api.MaxMemoryCandidates+1, "u", 1.5, 0))
	b.finds(q, api.MaxMemoryCandidates+1)
	b.finds(api.MemoryQuery{Weights: q.Weights, Limit: 1, Scope: api.MemoryScope{UserID: "u"}, Kind: api.MemorySemantic,
		Filter: &api.Filter{MustNot: []api.Condition{{HasID: &[]api.PointID{api.NumberID(api.MaxMemoryCandidates + 1)}}}}}, 1)
}

// TestSameMemoryAtTheSameTime stores the same memory from many goroutines at once. Only one copy
// may remain.
func TestSameMemoryAtTheSameTime(t *testing.T) {
	t.Parallel()
	for _, d := range []*api.MemoryDedup{skip, refreshes, supersede} {
		for _, shards := range []int{1, 3} {
			b := newMemoryBench(t, api.Cosine, shards)
			const writers = 16
			outcomes := make([]api.MemoryOutcome, writers)
			var wg sync.WaitGroup
			for i := range writers {
				wg.Go(func() {
					results, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{aMemory(0, "u", 1, 1)},
						d, api.WriteOptions{})
					if err != nil {
						t.Error(err)
						return
					}
					outcomes[i] = results[0].Outcome
				})
			}
			wg.Wait()
			created := 0
			for _, o := range outcomes {
				if o == api.MemoryCreated {
					created++
				}
			}
			hits := b.find(api.MemoryQuery{Select: api.Selection{Payload: true}})
			if created != 1 || len(hits) != 1 {
				t.Fatalf("%s, %d shards: %d created, %d there (%v)", d.Action, shards, created, len(hits), outcomes)
			}
			m, err := api.ParseMemory(hits[0].Payload)
			b.must(err)
			if d == refreshes && m.Uses != writers-1 {
				t.Errorf("%d uses, want %d", m.Uses, writers-1)
			}
		}
	}
}

// TestUsesAreCounted touches and refreshes a memory concurrently. Each use must be counted.
func TestUsesAreCounted(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, aMemory(1, "u", 1, 1))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if _, err := b.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(1)}); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			if _, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{aMemory(0, "u", 1, 1)}, refreshes, api.WriteOptions{}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := b.memory(api.NumberID(1)).Uses; got != 16 {
		t.Errorf("%d uses, want 16", got)
	}
}

// TestMemoriesUnderOneKey repeats a write with the same idempotency key. It must take effect only
// once and return the same result.
func TestMemoriesUnderOneKey(t *testing.T) {
	for _, shards := range []int{1, 4} {
		b := newMemoryBench(t, api.Cosine, shards)
		b.store(nil, aMemory(1, "u", 0, 1))
		memories := []api.Memory{aMemory(0, "u", 1, 0), aMemory(0, "u", 1, 0), aMemory(0, "u", 0, 1)}
		o := api.WriteOptions{IdempotencyKey: "k"}
		first, err := b.engine.StoreMemories(t.Context(), "c", memories, supersede, o)
		b.must(err)
		b.log.now += 5000
		again, err := b.engine.StoreMemories(t.Context(), "c", memories, supersede, o)
		b.must(err)
		if !reflect.DeepEqual(first, again) {
			t.Errorf("%d shards: first %+v, then %+v", shards, first, again)
		}
		if n, err := b.engine.Count(t.Context(), "c", api.CountRequest{}); n != 4 || err != nil {
			t.Errorf("%d shards: %d memories (%v), want 4", shards, n, err)
		}
		memories[0].Text = "another"
		if _, err := b.engine.StoreMemories(t.Context(), "c", memories, supersede, o); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("the key of another request: %v", err)
		}
		if _, err := b.engine.StoreMemories(t.Context(), "c", memories[:1], supersede, api.WriteOptions{IdempotencyKey: "l"}); err != nil {
			t.Error(err)
		}
	}
}

// TestMemoriesRefused checks that invalid memories are refused with the right kind of error and
// change nothing.
func TestMemoriesRefused(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	f := func(want api.Kind, text string, change func(*api.Memory)) {
		t.Helper()
		m := aMemory(2, "u", 1, 0)
		change(&m)
		_, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{aMemory(1, "u", 0, 1), m},
			skip, api.WriteOptions{})
		if api.KindOf(err) != want || !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("got %v (%v), want %q (%v)", err, api.KindOf(err), text, want)
		}
	}
	f(api.KindUnprocessable, "text: is empty", func(m *api.Memory) { m.Text = "" })
	f(api.KindUnprocessable, "importance: value 1.5", func(m *api.Memory) { m.Importance = new(1.5) })
	f(api.KindUnprocessable, "importance: value NaN", func(m *api.Memory) { m.Importance = new(math.NaN()) })
	f(api.KindUnprocessable, "kind: expected semantic", func(m *api.Memory) { m.Kind = "vague" })
	f(api.KindUnprocessable, "scope.run_id: 256 bytes",
		func(m *api.Memory) { m.Scope.RunID = strings.Repeat("x", 256) })
	f(api.KindUnprocessable, "ttl_seconds: cannot", func(m *api.Memory) { m.TTL, m.Expires = 1, 1 })
	f(api.KindUnprocessable, "pinned", func(m *api.Memory) { m.TTL, m.Pinned = 1, true })
	f(api.KindUnprocessable, "valid_to", func(m *api.Memory) { m.ValidFrom, m.ValidTo = 2, 2 })
	f(api.KindInvalid, "metadata: expected an object", func(m *api.Memory) { m.Metadata = []byte(`[1]`) })
	f(api.KindInvalid, "expected dim: 2, got 3", func(m *api.Memory) { m.Vector.Values = []float32{1, 2, 3} })
	f(api.KindInvalid, "given twice", func(m *api.Memory) { m.ID = new(api.NumberID(1)) })
	f(api.KindInvalid, "no model makes vectors of 2 components", func(m *api.Memory) { m.Vector = nil })
	f(api.KindUnsupported, `model "none"`, func(m *api.Memory) { m.Vector, m.Model = nil, "none" })
	f(api.KindInvalid, "other", func(m *api.Memory) { m.Using = "other" })
	if _, err := b.engine.StoreMemories(t.Context(), "c", make([]api.Memory, api.MaxMemories+1), nil, api.WriteOptions{}); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("too many: %v", err)
	}
	if _, err := b.engine.StoreMemories(t.Context(), "d", []api.Memory{aMemory(1, "u", 0, 1)}, nil, api.WriteOptions{}); api.KindOf(err) != api.KindNotFound {
		t.Errorf("of no collection: %v", err)
	}
	if info, err := b.engine.CollectionInfo("c"); err != nil || info.Points != 0 || len(info.Fields) != 0 {
		t.Errorf("what was refused has left %d points and %d payload indexes (%v)", info.Points, len(info.Fields), err)
	}
}

// TestPreparedMemories commits the operations of prepareMemories together with another write. Until
// release is called, other writes to the same scope must wait.
func TestPreparedMemories(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, aMemory(1, "u", 1, 0))
	ops, results, release, err := b.engine.prepareMemories(t.Context(), b.collection(),
		[]api.Memory{aMemory(2, "u", 1, 0)}, supersede)
	b.must(err)
	stored := make(chan api.MemoryOutcome)
	go func() {
		results, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{aMemory(3, "u", 1, 0)},
			supersede, api.WriteOptions{})
		if err != nil || *results[0].Superseded != api.NumberID(2) {
			t.Errorf("%+v, %v", results, err)
		}
		close(stored)
	}()
	col, err := b.db.catalog.Resolve("c")
	b.must(err)
	w := commands.Write{Collection: col.ID, Shard: col.Shards[0].ID, Operations: append(ops, upsertOf(expiringPoint(100, 0)))}
	command, err := w.Append(nil)
	b.must(err)
	b.finds(api.MemoryQuery{}, 1) // neither of the two writes has taken effect yet
	r, err := b.log.Propose(t.Context(), col.Shards[0].Group, command)
	b.must(err)
	b.must(r.Err)
	b.finds(api.MemoryQuery{}, 2)
	release()
	release()
	<-stored
	b.finds(api.MemoryQuery{}, 3)
	if results[0].Outcome != api.MemorySuperseded {
		t.Errorf("%+v", results)
	}
}

// TestMemoriesLikeModel runs random histories on the engine and on a simple model, and compares all
// results.
func TestMemoriesLikeModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		distance := rapid.SampledFrom([]api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan}).Draw(rt, "distance")
		b := newMemoryBench(t, distance, rapid.SampledFrom([]int{1, 3}).Draw(rt, "shards"))
		oracle := oracle.New()
		oracle.Clock = func() int64 { return b.log.now }
		config := api.DefaultCollectionConfig(2, distance)
		b.must(oracle.CreateCollection(t.Context(), "c", config))
		h := memoryHistory{b, oracle}
		rt.Repeat(map[string]func(*rapid.T){
			"store": h.store, "store more": h.store, "search": h.search, "list": h.list, "correct": h.correct, "pin": h.pin, "history": h.history, "touch": h.touch, "forget": h.forget,
			"time": h.time, "": h.same,
		})
	})
}

type memoryHistory struct {
	b     *memoryBench
	model *oracle.Model
}

var (
	memoryVectors = rapid.SampledFrom([][]float32{{1, 0}, {2, 0}, {1, 0.02}, {0, 1}, {0, 0.98},
		{1, 1}, {-1, 0}, {0.5, 0.7}})
	memoryIDs   = rapid.Uint64Range(1, 20)
	memoryUsers = rapid.SampledFrom([]string{"", "u", "v"})
	moments     = rapid.SampledFrom([]api.Datetime{0, 0, -5_000_000, 900_000_000, 1_000_000_000,
		1_000_500_000, 2_000_000_000})
)

func (h *memoryHistory) draw(t *rapid.T) api.Memory {
	m := aMemory(memoryIDs.Draw(t, "id"), memoryUsers.Draw(t, "user"), memoryVectors.Draw(t, "vector")...)
	m.Scope.AgentID = rapid.SampledFrom([]string{"", "", "a"}).Draw(t, "agent")
	m.Kind = rapid.SampledFrom(append(api.MemoryKinds(), "")).Draw(t, "kind")
	if rapid.Bool().Draw(t, "important") {
		m.Importance = new(rapid.SampledFrom([]float64{0, 0.25, 1}).Draw(t, "importance"))
	}
	switch rapid.IntRange(0, 3).Draw(t, "lasts") {
	case 0:
		m.TTL = rapid.Int64Range(1, 1000).Draw(t, "ttl")
	case 1:
		m.Pinned = true
	}
	if m.ValidFrom, m.ValidTo = moments.Draw(t, "from"), moments.Draw(t, "to"); m.ValidTo <= m.ValidFrom {
		m.ValidTo = 0
	}
	return m
}

func (h *memoryHistory) store(t *rapid.T) {
	var memories []api.Memory
	used := map[api.PointID]bool{}
	for range rapid.IntRange(1, 4).Draw(t, "memories") {
		m := h.draw(t)
		if rapid.IntRange(0, 9).Draw(t, "fits") > 0 { // otherwise most writes would be refused for their ids
			records, err := h.model.MemoryHistory(h.b.t.Context(), "c", *m.ID)
			h.b.must(err)
			if len(records) > 0 {
				stored := h.b.memory(*m.ID)
				m.Text, m.Scope = stored.Text, stored.Scope
			}
		}
		if !used[*m.ID] {
			used[*m.ID] = true
			memories = append(memories, m)
		}
	}
	d := rapid.SampledFrom([]*api.MemoryDedup{nil, skip, refreshes, supersede, link}).Draw(t, "dedup")
	got, err := h.b.engine.StoreMemories(h.b.t.Context(), "c", memories, d, api.WriteOptions{})
	want, wantErr := h.model.StoreMemories(h.b.t.Context(), "c", memories, d, api.WriteOptions{})
	if (err == nil) != (wantErr == nil) {
		t.Fatalf("engine: %v, model: %v", err, wantErr)
	}
	for i := range want { // none after an error
		g, w := &got[i], &want[i]
		if g.ID != w.ID || g.Outcome != w.Outcome || (g.Superseded == nil) != (w.Superseded == nil) ||
			g.Superseded != nil && *g.Superseded != *w.Superseded {
			t.Fatalf("memory %d: engine %+v, model %+v", i, *g, *w)
		}
	}
}

func (h *memoryHistory) search(t *rapid.T) {
	weight := rapid.SampledFrom([]float64{0, 0.5, 1})
	q := api.MemoryQuery{Vector: new(api.Dense(memoryVectors.Draw(t, "vector"))), Limit: rapid.IntRange(1, 8).Draw(t, "limit"),
		Scope: api.MemoryScope{UserID: memoryUsers.Draw(t, "user")}, AsOf: moments.Draw(t, "as of"),
		Weights: api.MemoryWeights{Similarity: weight.Draw(t, "s"), Recency: weight.Draw(t, "r"),
			Importance: weight.Draw(t, "i")},
		HalfLife: rapid.SampledFrom([]int64{0, 300}).Draw(t, "half"),
		Of:       rapid.SampledFrom([]api.RecencyOf{"", api.RecencyOfLastUsed}).Draw(t, "of")}
	q.AllUsers = q.Scope.UserID == "" && rapid.Bool().Draw(t, "all users")
	if rapid.Bool().Draw(t, "say superseded") {
		q.IncludeSuperseded = new(rapid.Bool().Draw(t, "superseded"))
	}
	q.Touch = rapid.Bool().Draw(t, "touch") && q.Limit == 8
	got, err := h.b.engine.SearchMemories(h.b.t.Context(), "c", q)
	want, wantErr := h.model.SearchMemories(h.b.t.Context(), "c", q)
	if err != nil || wantErr != nil || len(got) != len(want) {
		t.Fatalf("%+v: engine %d (%v), model %d (%v)", q, len(got), err, len(want), wantErr)
	}
	for i := range got {
		// Rounding may change the order of memories whose scores would be equal.
		if math.Abs(got[i].Score-want[i].Score) > 1e-5 {
			t.Fatalf("%+v: place %d: engine %+v, model %+v", q, i, got[i], want[i])
		}
	}
	if q.Touch { // with a limit, the two may have returned different memories with equal scores
		h.untie(got, want)
	}
}

func (h *memoryHistory) correct(t *rapid.T) {
	m := api.Memory{ID: new(api.NumberID(memoryIDs.Draw(t, "id"))), Text: "corrected",
		Vector: new(api.Dense(memoryVectors.Draw(t, "vector"))), Supersedes: new(api.NumberID(memoryIDs.Draw(t, "old")))}
	m.Scope.UserID = memoryUsers.Draw(t, "user")
	m.Pinned = rapid.Bool().Draw(t, "pinned")
	got, err := h.b.engine.StoreMemories(h.b.t.Context(), "c", []api.Memory{m}, skip, api.WriteOptions{})
	want, wantErr := h.model.StoreMemories(h.b.t.Context(), "c", []api.Memory{m}, skip, api.WriteOptions{})
	if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got[0].Superseded, want[0].Superseded) {
		t.Fatalf("%+v: engine %+v (%v), model %+v (%v)", m, got, err, want, wantErr)
	}
}

func (h *memoryHistory) pin(t *rapid.T) {
	ids, pinned := []api.PointID{api.NumberID(memoryIDs.Draw(t, "id"))}, rapid.Bool().Draw(t, "pinned")
	got, err := h.b.engine.PinMemories(h.b.t.Context(), "c", ids, pinned)
	want, wantErr := h.model.PinMemories(h.b.t.Context(), "c", ids, pinned)
	if got != want || err != nil || wantErr != nil {
		t.Fatalf("pinned %d (%v), model %d (%v)", got, err, want, wantErr)
	}
}

func (h *memoryHistory) history(t *rapid.T) {
	id := api.NumberID(memoryIDs.Draw(t, "id"))
	got, err := h.b.engine.MemoryHistory(h.b.t.Context(), "c", id)
	want, wantErr := h.model.MemoryHistory(h.b.t.Context(), "c", id)
	if err != nil || wantErr != nil || !slices.Equal(idsOf(got), idsOf(want)) {
		t.Fatalf("history of %s: engine %v (%v), model %v (%v)", id, idsOf(got), err, idsOf(want), wantErr)
	}
}

// list compares all pages of a list.
func (h *memoryHistory) list(t *rapid.T) {
	l := api.MemoryList{Limit: rapid.IntRange(1, 5).Draw(t, "limit"), AsOf: moments.Draw(t, "as of"),
		Scope: api.MemoryScope{UserID: memoryUsers.Draw(t, "user")}}
	l.AllUsers = l.Scope.UserID == "" && rapid.Bool().Draw(t, "all users")
	if rapid.Bool().Draw(t, "say superseded") {
		l.IncludeSuperseded = new(rapid.Bool().Draw(t, "superseded"))
	}
	got, want := h.b.listed(h.b.engine, l), h.b.listed(h.model, l)
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%+v: engine lists %v, model %v", l, got, want)
	}
}

// listed returns the ids on all pages of a list.
func (b *memoryBench) listed(e interface {
	ListMemories(ctx context.Context, name string, l api.MemoryList) (backend.MemoryPage, error)
}, l api.MemoryList) (ids []api.PointID) {
	b.t.Helper()
	b.indexed()
	for {
		page, err := e.ListMemories(b.t.Context(), "c", l)
		b.must(err)
		ids = append(ids, idsOf(page.Memories)...)
		if l.After = page.Next; l.After == "" {
			return ids
		}
	}
}

// TestCorrectMemory corrects a memory twice. The corrections keep everything but the text, and the
// old texts stay available until they are deleted with the history.
func TestCorrectMemory(t *testing.T) {
	for _, shards := range []int{1, 4} {
		b := newMemoryBench(t, api.Cosine, shards)
		m := aMemory(1, "u", 1, 0)
		m.Kind, m.Importance, m.Metadata, m.TTL = api.MemoryEpisodic, new(0.75), []byte(`{"a":1}`), 5000
		b.store(nil, m, aMemory(9, "v", 1, 0))
		correct := func(id, old uint64) api.Memory {
			return api.Memory{ID: new(api.NumberID(id)), Text: fmt.Sprint("text ", id),
				Vector: new(api.Dense([]float32{0, 1})), Supersedes: new(api.NumberID(old))}
		}
		b.store(nil, correct(2, 1))
		if r := b.store(skip, correct(3, 2)); r[0].Outcome != api.MemorySuperseded || *r[0].Superseded != api.NumberID(2) {
			t.Errorf("%+v", r)
		}
		got := b.memory(api.NumberID(3))
		if got.Text != "text 3" || got.Scope != m.Scope || got.Kind != m.Kind || *got.Importance != 0.75 ||
			string(got.Metadata) != `{"a":1}` || got.Expires != b.log.now+5000 {
			t.Errorf("the correction is %+v", got)
		}
		b.finds(api.MemoryQuery{Scope: m.Scope}, 3)
		b.finds(api.MemoryQuery{Scope: m.Scope, IncludeSuperseded: new(true)}, 1, 2, 3)
		for id := range uint64(3) {
			records, err := b.engine.MemoryHistory(t.Context(), "c", api.NumberID(id+1))
			b.must(err)
			if ids := fmt.Sprint(idsOf(records)); ids != "[3 2 1]" {
				t.Errorf("history of %d: %s", id+1, ids)
			}
		}
		refused := func(m api.Memory, want string) {
			t.Helper()
			_, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{m}, nil, api.WriteOptions{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
		}
		refused(correct(4, 1), "already replaced by 2")
		refused(correct(4, 77), "there is no memory 77")
		foreign := correct(4, 3)
		foreign.Scope.UserID = "v"
		refused(foreign, "leave scope out")
		foreign.Scope = api.MemoryScope{UserID: m.Scope.UserID, SessionID: "narrower"}
		refused(foreign, "leave scope out")
		n, err := b.engine.ForgetMemories(t.Context(), "c",
			api.MemorySelector{IDs: []api.PointID{api.NumberID(3)}, History: true})
		if n != 3 || err != nil {
			t.Errorf("deleted %d with the history (%v), want 3", n, err)
		}
		b.finds(api.MemoryQuery{IncludeSuperseded: new(true)}, 9)
	}
}

// said returns a memory with a text. If old is not 0, it supersedes that memory.
func said(id uint64, text string, old uint64) api.Memory {
	m := aMemory(id, "u", 1, 0)
	m.Text = text
	if old != 0 {
		m.Supersedes = new(api.NumberID(old))
	}
	return m
}

// hasHistory fails the test unless the history of a memory consists of these ids.
func (b *memoryBench) hasHistory(id uint64, want string) {
	b.t.Helper()
	records, err := b.engine.MemoryHistory(b.t.Context(), "c", api.NumberID(id))
	b.must(err)
	if got := fmt.Sprint(idsOf(records)); got != want {
		b.t.Errorf("the history of %d is %s, want %s", id, got, want)
	}
}

func (b *memoryBench) forget(id uint64, history bool) {
	b.t.Helper()
	_, err := b.engine.ForgetMemories(b.t.Context(), "c",
		api.MemorySelector{IDs: []api.PointID{api.NumberID(id)}, History: history})
	b.must(err)
}

// TestDuplicateLastsAsLong stores a text twice, in one write and in two. The text must be found for
// as long as either memory asks for.
func TestDuplicateLastsAsLong(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	users := 0
	f := func(d *api.MemoryDedup, first, second api.Memory) {
		t.Helper()
		for _, together := range []bool{false, true} {
			users++
			both := []api.Memory{first, second}
			for i := range both {
				m := &both[i]
				m.Text, m.Vector, m.Scope.UserID = "x", new(api.Dense([]float32{1, 0})), fmt.Sprint(users)
				if m.ValidTo != 0 {
					m.ValidTo += api.Datetime(b.log.now * 1000)
				}
			}
			if together {
				b.store(d, both...)
			} else {
				b.store(d, both[0])
				b.store(d, both[1])
			}
			b.log.now += 2000
			hits := b.find(api.MemoryQuery{Scope: both[0].Scope})
			if len(hits) != 1 || b.memory(hits[0].ID).Pinned != (first.Pinned || second.Pinned) {
				t.Errorf("%s of %+v: found %+v", d.Action, both, hits)
			}
		}
	}
	for _, d := range []*api.MemoryDedup{skip, refreshes, supersede} {
		f(d, api.Memory{TTL: 1000}, api.Memory{})
		f(d, api.Memory{TTL: 1000}, api.Memory{TTL: 3000})
		f(d, api.Memory{TTL: 1000}, api.Memory{Pinned: true})
		f(d, api.Memory{}, api.Memory{Pinned: true})
		f(d, api.Memory{Pinned: true}, api.Memory{})
		f(d, api.Memory{ValidTo: 1_000_000}, api.Memory{})
	}
	f(skip, api.Memory{}, api.Memory{TTL: 1000})
	f(skip, api.Memory{ValidFrom: 9_000_000_000}, api.Memory{})
}

// TestMemoryIDIsTaken checks that a memory never replaces anything else that has its id, and that
// writing the same memory again does not change its history.
func TestMemoryIDIsTaken(t *testing.T) {
	for _, shards := range []int{1, 4} {
		b := newMemoryBench(t, api.Cosine, shards)
		first := said(1, "a1", 0)
		first.Pinned = true
		b.store(nil, first)
		b.store(nil, said(2, "a2", 1))
		point := api.Point{ID: api.NumberID(9), Vectors: api.Vectors{{Vector: *first.Vector}}}
		_, err := b.engine.Write(t.Context(), "c", []api.Operation{upsertOf(point)}, api.WriteOptions{})
		b.must(err)
		foreign := said(2, "a2", 0)
		foreign.Scope.UserID = "v"
		for _, d := range []*api.MemoryDedup{nil, skip, supersede} {
			for _, m := range []api.Memory{said(1, "a3", 2), said(1, "a1", 2), said(2, "a3", 0), foreign, said(9, "a3", 0)} {
				_, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{said(3, "new", 0), m}, d, api.WriteOptions{})
				if api.KindOf(err) != api.KindConflict {
					t.Errorf("%+v: %v, want a conflict", m, err)
				}
			}
			b.store(d, said(1, "a1", 0))
			b.store(d, said(2, "a2", 0))
			b.store(d, said(2, "a2", 1))
			b.hasHistory(1, "[2 1]")
			b.hasHistory(2, "[2 1]")
			b.finds(api.MemoryQuery{}, 2)
			if !b.memory(api.NumberID(1)).Pinned {
				t.Error("the pin is lost")
			}
		}
		b.forget(1, false)
		b.store(nil, said(1, "unrelated", 0))
		b.hasHistory(2, "[2]")
		b.forget(2, true)
		b.finds(api.MemoryQuery{}, 1)
	}
}

// TestOneTextGetsAnID stores different texts of different users under one id, at the same time.
func TestOneTextGetsAnID(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	_, _, release, err := b.engine.prepareMemories(t.Context(), b.collection(), []api.Memory{aMemory(1, "u", 1, 0)}, nil)
	b.must(err)
	defer release()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := b.engine.StoreMemories(ctx, "c", []api.Memory{aMemory(1, "v", 0, 1)}, nil, api.WriteOptions{}); err == nil {
		t.Error("the second write did not wait for the first one")
	}
}

// TestCorrectionIsGone deletes a correction, or lets it expire. The old text does not come back by
// itself, but it can be corrected again, or stored again.
func TestCorrectionIsGone(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, said(1, "a", 0))
	b.store(nil, said(2, "wrong", 1))
	b.forget(2, false)
	b.finds(api.MemoryQuery{})
	brief := said(3, "brief", 1)
	brief.TTL = 1000
	b.store(nil, brief)
	b.log.now += 1000
	b.store(nil, said(4, "right", 1))
	b.finds(api.MemoryQuery{}, 4)
	b.hasHistory(1, "[4 1]")
	b.forget(4, false)
	b.store(skip, said(1, "a", 0))
	b.finds(api.MemoryQuery{}, 1)
}

// TestPlannedCorrection checks that a correction takes effect at its valid_from, or a little
// earlier for clients whose clock is ahead.
func TestPlannedCorrection(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	const change = 5_000_000
	planned, ahead := said(2, "works at B", 1), said(9, "just now", 0)
	planned.ValidFrom, ahead.ValidFrom = change*1000, api.Datetime(b.log.now+api.MemoryClockMillis)*1000
	b.store(nil, said(1, "works at A", 0), ahead)
	b.store(nil, planned)
	b.finds(api.MemoryQuery{}, 1, 9)
	earlier := said(3, "works at C", 2)
	earlier.ValidFrom = api.Datetime(b.log.now * 1000)
	_, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{earlier}, nil, api.WriteOptions{})
	if api.KindOf(err) != api.KindConflict {
		t.Errorf("a correction that is valid together with 1: %v", err)
	}
	b.store(nil, said(3, "works at C", 2))
	b.log.now = change - 2*api.MemoryClockMillis - 1
	b.finds(api.MemoryQuery{}, 1, 9)
	b.finds(api.MemoryQuery{IncludeSuperseded: new(true)}, 1, 2, 3, 9)
	b.log.now = change
	b.finds(api.MemoryQuery{}, 3, 9)
}

// TestLinkMemories checks that similar memories are linked, and that all of them stay valid.
func TestLinkMemories(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, said(1, "allergic", 0))
	r := b.store(link, said(2, "not allergic", 0), aMemory(3, "u", 0, 1))
	if r[0].Outcome != api.MemoryLinked || *r[0].LinkedTo != api.NumberID(1) || r[1].Outcome != api.MemoryCreated {
		t.Errorf("%+v", r)
	}
	if m := b.memory(api.NumberID(2)); m.LinkedTo == nil || *m.LinkedTo != api.NumberID(1) {
		t.Errorf("stored %+v", m)
	}
	b.finds(api.MemoryQuery{}, 1, 2, 3)
}

// TestPinMemory checks that a pinned memory does not expire, age or disappear with others.
func TestPinMemory(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	m := aMemory(1, "u", 1, 0)
	m.TTL = 1000
	b.store(nil, m, aMemory(2, "u", 1, 0))
	pin := func(pinned bool) {
		t.Helper()
		n, err := b.engine.PinMemories(t.Context(), "c", []api.PointID{api.NumberID(1), api.NumberID(7)}, pinned)
		if n != 1 || err != nil {
			t.Errorf("pinned %d (%v), want 1", n, err)
		}
	}
	pin(true)
	b.log.now += 100 * api.DefaultMemoryHalfAge
	hits := b.find(api.MemoryQuery{Weights: api.MemoryWeights{Recency: 1}})
	if len(hits) != 2 || hits[0].ID != api.NumberID(1) || hits[0].Parts.Recency != 1 || hits[1].Parts.Recency > 0.01 {
		t.Errorf("%+v", hits)
	}
	forget := func(want int) {
		t.Helper()
		n, err := b.engine.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: m.Scope})
		if n != want || err != nil {
			t.Errorf("forgot %d (%v), want %d", n, err, want)
		}
	}
	forget(1)
	pin(false)
	forget(1)
}

// TestMemoryPages adds and deletes memories between two pages of a list. The second page continues
// where the first one ended, also among memories with the same time or without one.
func TestMemoryPages(t *testing.T) {
	f := func(shards int, pageEnds []uint64, rest ...uint64) {
		t.Helper()
		b := newMemoryBench(t, api.Cosine, shards)
		if ids := b.listed(b.engine, api.MemoryList{Limit: 1, AllUsers: true}); len(ids) > 0 {
			t.Fatalf("an empty collection lists %v", ids)
		}
		old := aMemory(9, "u", 1, 0)
		old.Created = 1
		b.store(nil, old)
		b.log.now++
		b.store(nil, aMemory(3, "u", 1, 0), aMemory(1, "u", 1, 0), aMemory(2, "u", 1, 0), aMemory(5, "v", 1, 0))
		for _, id := range []uint64{7, 8} {
			p := expiringPoint(id, 0)
			p.Payload = []byte(`{"kind": "semantic", "scope": {"user_id": "u"}, "created_at": "long ago"}`)
			_, err := b.engine.Write(t.Context(), "c", []api.Operation{upsertOf(p)}, api.WriteOptions{})
			b.must(err)
		}
		b.indexed()
		l := api.MemoryList{Limit: len(pageEnds), Scope: api.MemoryScope{UserID: "u"}}
		page, err := b.engine.ListMemories(t.Context(), "c", l)
		b.must(err)
		var got []uint64
		for _, m := range page.Memories {
			got = append(got, m.ID.Number())
		}
		if !slices.Equal(got, pageEnds) {
			t.Errorf("first page: %v, want %v", got, pageEnds)
		}
		last := page.Memories[len(pageEnds)-1].ID
		_, err = b.engine.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: []api.PointID{last}})
		b.must(err)
		b.log.now++
		b.store(nil, aMemory(4, "u", 1, 0))
		l.After, got = page.Next, nil
		for _, id := range b.listed(b.engine, l) {
			got = append(got, id.Number())
		}
		if !slices.Equal(got, rest) {
			t.Errorf("after %v: %v, want %v", pageEnds, got, rest)
		}
	}
	for _, shards := range []int{1, 3} {
		f(shards, []uint64{1}, 2, 3, 9, 7, 8)
		f(shards, []uint64{1, 2, 3}, 9, 7, 8)
		f(shards, []uint64{1, 2, 3, 9}, 7, 8)
		f(shards, []uint64{1, 2, 3, 9, 7}, 8)
	}
}

// TestShortAndLongLists compares the lists that are sorted with those that follow the index.
func TestShortAndLongLists(t *testing.T) {
	for _, n := range []uint64{200, 400} {
		b := newMemoryBench(t, api.Cosine, 3)
		var memories []api.Memory
		var want []api.PointID
		for i := range n {
			m := aMemory(i/3*3+2-i%3+1, "u", 1, 0) // three have each time
			m.Created = api.Datetime(i/3 + 1)
			memories, want = append(memories, m), append(want, *m.ID)
		}
		b.store(nil, memories...)
		b.indexed()
		slices.Reverse(want)
		if got := b.listed(b.engine, api.MemoryList{Limit: 7, Scope: api.MemoryScope{UserID: "u"}}); !slices.Equal(got, want) {
			t.Errorf("%d memories: %v, want %v", n, got, want)
		}
	}
}

// untie evens out the use counts after a search that counted uses. If only one side returned a
// memory, untie also touches it on the other side.
func (h *memoryHistory) untie(got, want []backend.MemoryHit) {
	has := func(hits []backend.MemoryHit, id api.PointID) bool {
		return slices.ContainsFunc(hits, func(hit backend.MemoryHit) bool { return hit.ID == id })
	}
	for _, hit := range got {
		if !has(want, hit.ID) {
			_, err := h.model.TouchMemories(h.b.t.Context(), "c", []api.PointID{hit.ID})
			h.b.must(err)
		}
	}
	for _, hit := range want {
		if !has(got, hit.ID) {
			_, err := h.b.engine.TouchMemories(h.b.t.Context(), "c", []api.PointID{hit.ID})
			h.b.must(err)
		}
	}
}

func (h *memoryHistory) touch(t *rapid.T) {
	ids := []api.PointID{api.NumberID(memoryIDs.Draw(t, "id")), api.NumberID(memoryIDs.Draw(t, "other"))}
	got, err := h.b.engine.TouchMemories(h.b.t.Context(), "c", ids)
	want, wantErr := h.model.TouchMemories(h.b.t.Context(), "c", ids)
	if got != want || err != nil || wantErr != nil {
		t.Fatalf("touched %d (%v), model %d (%v)", got, err, want, wantErr)
	}
}

func (h *memoryHistory) forget(t *rapid.T) {
	s := api.MemorySelector{Scope: api.MemoryScope{UserID: memoryUsers.Draw(t, "user")},
		Kind: api.MemoryProcedural, IncludePinned: rapid.Bool().Draw(t, "pinned")}
	s.AllUsers = s.Scope.UserID == "" && rapid.Bool().Draw(t, "all users")
	if rapid.Bool().Draw(t, "by id") {
		s = api.MemorySelector{IDs: []api.PointID{api.NumberID(memoryIDs.Draw(t, "id"))},
			History: rapid.Bool().Draw(t, "with history")}
	}
	got, err := h.b.engine.ForgetMemories(h.b.t.Context(), "c", s)
	want, wantErr := h.model.ForgetMemories(h.b.t.Context(), "c", s)
	if got != want || err != nil || wantErr != nil {
		t.Fatalf("%+v: forgot %d (%v), model %d (%v)", s, got, err, want, wantErr)
	}
}

func (h *memoryHistory) time(t *rapid.T) { h.b.log.now += rapid.Int64Range(0, 400).Draw(t, "ms") }

// same compares all stored data.
func (h *memoryHistory) same(t *rapid.T) {
	request := api.ScrollRequest{Limit: api.MaxLimit, Select: api.Selection{Payload: true}}
	got, err := h.b.engine.Scroll(h.b.t.Context(), "c", request)
	h.b.must(err)
	want, err := h.model.Scroll(h.b.t.Context(), "c", request)
	h.b.must(err)
	if len(got.Points) != len(want.Points) {
		t.Fatalf("engine has %d memories, model %d", len(got.Points), len(want.Points))
	}
	for i := range got.Points {
		g, w := &got.Points[i], &want.Points[i]
		gm, err := api.ParseMemory(g.Payload)
		h.b.must(err)
		wm, err := api.ParseMemory(w.Payload)
		h.b.must(err)
		if g.ID != w.ID || g.Expires != w.Expires || !reflect.DeepEqual(gm, wm) {
			t.Fatalf("engine: %s expires %d %s\nmodel:  %s expires %d %s", g.ID, g.Expires, g.Payload,
				w.ID, w.Expires, w.Payload)
		}
	}
}

// benchMemories returns an engine with n random memories in one scope.
func benchMemories(b *testing.B, n int) (bench *memoryBench, vector func() []float32) {
	bench = &memoryBench{&clockBench{replica: newReplica(b)}}
	b.Cleanup(bench.close)
	bench.log = &clockLog{r: bench.replica, now: 1_000_000}
	bench.start()
	bench.must(bench.engine.CreateCollection(b.Context(), "c", api.DefaultCollectionConfig(256, api.Cosine)))
	rng := rand.New(rand.NewPCG(1, 0))
	vector = func() []float32 {
		v := make([]float32, 256)
		for i := range v {
			v[i] = rng.Float32() - 0.5
		}
		return v
	}
	for stored := 0; stored < n; stored += 100 {
		var chunk []api.Memory
		for range 100 {
			chunk = append(chunk, aMemory(0, "u", vector()...))
		}
		bench.store(nil, chunk...)
	}
	return bench, vector
}

// BenchmarkStoreMemory refreshes one memory in a scope with many memories. This measures the
// comparison for deduplication and one command.
func BenchmarkStoreMemory(b *testing.B) {
	for _, n := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			bench, vector := benchMemories(b, n)
			m := aMemory(0, "u", vector()...)
			bench.store(nil, m)
			for b.Loop() {
				bench.store(refreshes, m)
			}
		})
	}
}

// BenchmarkSearchMemories scores all memories of a scope.
func BenchmarkSearchMemories(b *testing.B) {
	for _, n := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			bench, vector := benchMemories(b, n)
			q := api.MemoryQuery{Vector: new(api.Dense(vector())), Scope: api.MemoryScope{UserID: "u"},
				Weights: api.MemoryWeights{Similarity: 1, Recency: 0.3}}
			for b.Loop() {
				bench.find(q)
			}
		})
	}
}

// cutLog accepts a limited number of proposals and refuses all later ones.
type cutLog struct {
	Log
	only *uint32 // if set, the proposals of other groups do not count, and are all accepted

	mu   sync.Mutex // guards left
	left int
}

func (l *cutLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	if l.only != nil && group != *l.only {
		return l.Log.Propose(ctx, group, command)
	}

	l.mu.Lock()
	l.left--
	cut := l.left < 0
	l.mu.Unlock()

	if cut {
		return logentry.Result{}, api.Errorf(api.KindClosed, "cut")
	}
	return l.Log.Propose(ctx, group, command)
}

// TestSupersedingCutShort interrupts a write to several shards after each of its commands. An old
// memory must be found until its successor is. Repeating the write with the same key must complete
// it.
func TestSupersedingCutShort(t *testing.T) {
	for cut := range 8 {
		b := newMemoryBench(t, api.Cosine, 4)
		var olds, news []api.Memory
		for id := range uint64(8) {
			user := fmt.Sprint("u", id)
			olds, news = append(olds, aMemory(id+1, user, 1, 0)), append(news, aMemory(0, user, 1, 0))
		}
		b.store(nil, olds...)
		b.db.log.Log = &cutLog{Log: b.log, left: cut}
		o := api.WriteOptions{IdempotencyKey: "k"}
		_, err := b.engine.StoreMemories(t.Context(), "c", news, supersede, o)
		cutShort := err != nil
		if cut == 0 && !cutShort {
			t.Fatal("nothing was cut")
		}
		for _, m := range olds {
			if hits := b.find(api.MemoryQuery{Scope: m.Scope}); len(hits) == 0 {
				t.Errorf("cut after %d commands: nothing is found of %s", cut, m.Scope.UserID)
			}
		}
		b.db.log.Log = b.log
		if _, err := b.engine.StoreMemories(t.Context(), "c", news, supersede, o); err != nil {
			t.Fatal(err)
		}
		for _, m := range olds {
			if hits := b.find(api.MemoryQuery{Scope: m.Scope}); len(hits) != 1 || !hits[0].ID.IsUUID() {
				t.Errorf("cut after %d commands and repeated: %d memories of %s", cut, len(hits), m.Scope.UserID)
			}
		}
		if n, err := b.engine.Count(t.Context(), "c", api.CountRequest{}); n != 16 || err != nil {
			t.Errorf("cut after %d commands and repeated: %d memories (%v), want 16", cut, n, err)
		}
	}
}

// slowLog holds back commands until the test releases them.
type slowLog struct {
	*clockLog
	waiting chan struct{} // receives a value for each waiting command
	pass    chan struct{} // closed to release all commands
}

func (l *slowLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	l.waiting <- struct{}{}
	<-l.pass
	return l.clockLog.Propose(ctx, group, command)
}

// TestLockOutlivesItsRequest cancels a write whose command is applied later all the same. The next
// write to this scope must wait for it and see its memory.
func TestLockOutlivesItsRequest(t *testing.T) {
	b := newMemoryBench(t, api.Cosine, 1)
	b.store(nil, aMemory(100, "other", 1, 1)) // creates the payload indexes
	slow := &slowLog{b.log, make(chan struct{}, 10), make(chan struct{})}
	b.db.log.Log = slow
	ctx, cancel := context.WithCancel(t.Context())
	gaveUp := make(chan error)
	go func() {
		_, err := b.engine.StoreMemories(ctx, "c", []api.Memory{aMemory(1, "u", 1, 1)}, skip, api.WriteOptions{})
		gaveUp <- err
	}()
	<-slow.waiting
	cancel()
	if err := <-gaveUp; api.KindOf(err) != api.KindTimeout {
		t.Errorf("given up: %v", err)
	}
	brief, end := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer end()
	_, _, _, err := b.engine.prepareMemories(brief, b.collection(), []api.Memory{aMemory(3, "u", 1, 1)}, skip)
	if err == nil {
		t.Error("the scope is not locked while the command waits")
	}
	close(slow.pass)
	if r := b.store(skip, aMemory(2, "u", 1, 1)); r[0].Outcome != api.MemorySkipped {
		t.Errorf("%+v", r)
	}
}
