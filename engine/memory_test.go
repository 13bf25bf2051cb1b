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

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/memory"
	"github.com/vectord/vectord/internal/model"
)

// memoryBench is an engine with a collection for memories, whose vectors have two components.
type memoryBench struct{ *clockBench }

func newMemoryBench(t *testing.T, d vectord.Distance, shards int) *memoryBench {
	b := &memoryBench{newClockBench(t)}
	t.Cleanup(b.close)
	b.log.now = 1_000_000
	config := vectord.DefaultCollectionConfig(2, d)
	config.Params.ShardNumber = shards
	b.must(b.db.CreateCollection(t.Context(), "c", config))
	return b
}

func (b *memoryBench) store(d *vectord.MemoryDedup, memories ...vectord.Memory) []vectord.MemoryResult {
	b.t.Helper()
	results, err := b.db.StoreMemories(b.t.Context(), "c", memories, d, vectord.WriteOptions{})
	b.must(err)
	return results
}

func (b *memoryBench) find(q vectord.MemoryQuery) []vectord.MemoryHit {
	b.t.Helper()
	if q.Vector == nil {
		q.Vector = new(vectord.Dense([]float32{1, 0}))
	}
	if q.Limit == 0 {
		q.Limit = 10
	}
	q.AllUsers = q.Scope.UserID == ""
	hits, err := b.db.SearchMemories(b.t.Context(), "c", q)
	b.must(err)
	return hits
}

// indexed fills the payload indexes, by which memories are listed. The bench has no goroutine for
// it.
func (b *memoryBench) indexed() {
	for _, col := range b.db.catalog.Building() {
		for _, d := range col.Fields {
			if !d.Ready {
				b.must(b.db.buildField(col, d))
			}
		}
	}
}

// finds fails the test unless the query finds exactly the memories with these IDs, in any order.
func (b *memoryBench) finds(q vectord.MemoryQuery, ids ...uint64) {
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
func (b *memoryBench) memory(id vectord.PointID) vectord.Memory {
	b.t.Helper()
	records, err := b.db.Retrieve(b.t.Context(), "c", []vectord.PointID{id}, vectord.Selection{Payload: true})
	b.must(err)
	if len(records) != 1 {
		b.t.Fatalf("memory %s is not there", id)
	}
	m, err := vectord.ParseMemory(records[0].Payload)
	b.must(err)
	m.Expires = records[0].Expires
	return m
}

// aMemory returns a memory whose text follows from its vector.
func aMemory(id uint64, user string, vector ...float32) vectord.Memory {
	text := "north"
	if vector[0] > vector[1] {
		text = "east"
	}
	m := vectord.Memory{Text: text + strings.Repeat(" ", int(id%3)), Vector: new(vectord.Dense(vector)),
		Scope: vectord.MemoryScope{UserID: user}}
	if id > 0 {
		m.ID = new(vectord.NumberID(id))
	}
	return m
}

var (
	skip      = &vectord.MemoryDedup{Action: vectord.DedupSkip}
	refreshes = &vectord.MemoryDedup{Action: vectord.DedupRefresh}
	supersede = &vectord.MemoryDedup{Action: vectord.DedupSupersede}
	link      = &vectord.MemoryDedup{Action: vectord.DedupLink}
)

// TestMemoryScores compares scores and their parts with values computed by hand.
func TestMemoryScores(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	m := aMemory(1, "u", 3, 4)
	m.Importance = new(0.25)
	b.store(nil, m)
	_, err := b.db.TouchMemories(t.Context(), "c", []vectord.PointID{vectord.NumberID(1)}) // without any delay
	b.must(err)
	created := b.log.now
	f := func(after int64, q vectord.MemoryQuery, want float64, parts vectord.MemoryParts) {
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
	weights := func(s, r, i float64) vectord.MemoryWeights {
		return vectord.MemoryWeights{Similarity: s, Recency: r, Importance: i}
	}
	f(0, vectord.MemoryQuery{}, 0.6, vectord.MemoryParts{Similarity: 0.6, Recency: 1, Importance: 0.25})
	f(0, vectord.MemoryQuery{Weights: weights(1, 1, 1)}, 1.85,
		vectord.MemoryParts{Similarity: 0.6, Recency: 1, Importance: 0.25})
	f(1000, vectord.MemoryQuery{Weights: weights(0.5, 2, 0), HalfLife: 1000}, 1.3,
		vectord.MemoryParts{Similarity: 0.6, Recency: 0.5, Importance: 0.25})
	f(3000, vectord.MemoryQuery{Weights: weights(0, 1, 0), HalfLife: 1000}, 0.125,
		vectord.MemoryParts{Similarity: 0.6, Recency: 0.125, Importance: 0.25})
	f(vectord.DefaultMemoryHalfAge, vectord.MemoryQuery{Weights: weights(0, 1, 0)}, 0.5,
		vectord.MemoryParts{Similarity: 0.6, Recency: 0.5, Importance: 0.25})
	// The memory was created in the future.
	f(-500, vectord.MemoryQuery{Weights: weights(0, 1, 0)}, 1,
		vectord.MemoryParts{Similarity: 0.6, Recency: 1, Importance: 0.25})

	b.log.now = created + 4000
	_, err = b.db.TouchMemories(t.Context(), "c", []vectord.PointID{vectord.NumberID(1)})
	b.must(err)
	f(5000, vectord.MemoryQuery{Weights: weights(0, 1, 0), HalfLife: 1000, Of: vectord.RecencyOfLastUsed}, 0.5,
		vectord.MemoryParts{Similarity: 0.6, Recency: 0.5, Importance: 0.25})
	f(5000, vectord.MemoryQuery{Weights: weights(0, 1, 0), HalfLife: 1000}, 1.0/32,
		vectord.MemoryParts{Similarity: 0.6, Recency: 1.0 / 32, Importance: 0.25})
	if got := b.memory(vectord.NumberID(1)).Uses; got != 2 {
		t.Errorf("%d uses, want 2", got)
	}

	for distance, want := range map[vectord.Distance]float64{vectord.Euclid: 1 / (1 + math.Sqrt(20)), vectord.Manhattan: 1.0 / 7, vectord.Dot: 3} {
		b = newMemoryBench(t, distance, 1)
		b.store(nil, m)
		f(0, vectord.MemoryQuery{}, want, vectord.MemoryParts{Similarity: want, Recency: 1, Importance: 0.25})
		b.finds(vectord.MemoryQuery{MinScore: new(want + 0.01)})
		b.finds(vectord.MemoryQuery{MinScore: new(want - 0.01)}, 1)
	}
}

// TestMemoryDedup checks how similar memories are handled, within one write and across writes, with
// one and with several shards.
func TestMemoryDedup(t *testing.T) {
	for _, shards := range []int{1, 5} {
		b := newMemoryBench(t, vectord.Cosine, shards)
		f := func(d *vectord.MemoryDedup, want string, memories ...vectord.Memory) {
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
		if _, err := b.db.ForgetMemories(t.Context(), "c", vectord.MemorySelector{IDs: []vectord.PointID{*opposite.ID}}); err != nil {
			t.Fatal(err)
		}
		f(skip, "created 8", aMemory(8, "", 1, 0))  // no user is a scope of its own
		f(skip, "created 1", aMemory(1, "u", 1, 0)) // a memory is not a duplicate of itself
		b.finds(vectord.MemoryQuery{Scope: vectord.MemoryScope{UserID: "u"}}, 1, 4)

		f(supersede, "superseded 9 for 1, superseded 10 for 9", aMemory(9, "u", 1, 0), aMemory(10, "u", 1, 0))
		b.finds(vectord.MemoryQuery{Scope: vectord.MemoryScope{UserID: "u"}}, 4, 10)
		b.finds(vectord.MemoryQuery{Scope: vectord.MemoryScope{UserID: "u"}, IncludeSuperseded: new(true)}, 1, 4, 9, 10)
		for old, by := range map[uint64]uint64{1: 9, 9: 10} {
			m := b.memory(vectord.NumberID(old))
			if m.SupersededBy == nil || *m.SupersededBy != vectord.NumberID(by) ||
				m.ValidTo != vectord.Datetime(b.log.now*1000) {
				t.Errorf("memory %d: superseded by %v at %v", old, m.SupersededBy, m.ValidTo)
			}
		}
		f(skip, "skipped 10", aMemory(11, "u", 1, 0)) // a duplicate of 10, not of the superseded 1 and 9

		lasting := aMemory(12, "u", 0, 1)
		lasting.TTL, lasting.Importance = 5000, new(0.9)
		f(refreshes, "refreshed 4", lasting)
		m := b.memory(vectord.NumberID(4))
		if m.Text != "north " || *m.Importance != 0.9 || m.Uses != 1 ||
			m.LastUsed != vectord.Datetime(b.log.now*1000) || m.Expires != 0 {
			t.Errorf("refreshed: %+v", m)
		}
		soon, later, sooner := aMemory(13, "x", 0, 1), aMemory(14, "x", 0, 1), aMemory(16, "x", 0, 1)
		soon.TTL, later.TTL, sooner.TTL = 1000, 2000, 500
		f(refreshes, "created 13, refreshed 13, refreshed 13", soon, later, sooner)
		if m := b.memory(vectord.NumberID(13)); m.Expires != b.log.now+2000 || m.Uses != 2 {
			t.Errorf("refreshed within the write: %+v", m)
		}
		later.TTL = 9000
		f(refreshes, "refreshed 13", later)
		if m := b.memory(vectord.NumberID(13)); m.Expires != b.log.now+9000 || m.Uses != 3 {
			t.Errorf("refreshed afterwards: %+v", m)
		}
		pinned := aMemory(15, "x", 0, 1)
		pinned.Pinned = true
		f(refreshes, "refreshed 13", pinned)
		if m := b.memory(vectord.NumberID(13)); m.Expires != 0 || !m.Pinned {
			t.Errorf("refreshed by a pinned one: %+v", m)
		}
	}
}

// TestMemoryExpiry checks that a memory is found until it expires, even without a sweep.
// Afterwards, searches must not return it, and deduplication must ignore it.
func TestMemoryExpiry(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	m := aMemory(1, "u", 1, 0)
	m.TTL = 500
	pinned := aMemory(2, "v", 1, 0)
	pinned.Pinned = true
	b.store(skip, m, pinned)
	for _, weights := range []vectord.MemoryWeights{{}, {Similarity: 1, Recency: 1}} {
		b.log.now = 1_000_499
		b.finds(vectord.MemoryQuery{Weights: weights}, 1, 2)
		b.log.now = 1_000_500
		b.finds(vectord.MemoryQuery{Weights: weights}, 2)
		b.finds(vectord.MemoryQuery{Weights: weights, IncludeSuperseded: new(true)}, 2)
	}
	if r := b.store(skip, aMemory(3, "u", 1, 0)); r[0].Outcome != vectord.MemoryCreated {
		t.Errorf("%s, like a memory that has expired", r[0].Outcome)
	}
	if n, err := b.db.TouchMemories(t.Context(), "c", []vectord.PointID{vectord.NumberID(1), vectord.NumberID(2)}); n != 1 || err != nil {
		t.Errorf("touched %d (%v), want 1: the other has expired", n, err)
	}
	if n, err := b.db.ForgetMemories(t.Context(), "c", vectord.MemorySelector{Scope: vectord.MemoryScope{UserID: "u"}}); n != 1 || err != nil {
		t.Errorf("forgot %d (%v), want 1: the other has expired", n, err)
	}
	b.log.now = math.MaxInt32
	b.finds(vectord.MemoryQuery{}, 2)
}

// TestMemoryValidity checks that queries find the memories that were valid at the given time.
func TestMemoryValidity(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	at := func(ms int64) vectord.Datetime { return vectord.Datetime(ms * 1000) }
	m := aMemory(1, "u", 1, 0)
	m.ValidFrom, m.ValidTo = at(1000), at(2000)
	b.store(nil, m, aMemory(2, "u", 1, 0))
	b.log.now = 2_000_000
	b.store(supersede, aMemory(3, "u", 1, 0)) // supersedes 2, because 1 is no longer valid
	b.finds(vectord.MemoryQuery{}, 3)
	b.finds(vectord.MemoryQuery{IncludeSuperseded: new(true)}, 1, 2, 3)
	if got := b.listed(b.db, vectord.MemoryList{Limit: 1, AllUsers: true}); !slices.Equal(got, []vectord.PointID{vectord.NumberID(3)}) {
		t.Errorf("lists %v, want only the valid memory 3", got)
	}
	b.finds(vectord.MemoryQuery{AsOf: at(999)}, 2)
	b.finds(vectord.MemoryQuery{AsOf: at(1000)}, 1, 2)
	b.finds(vectord.MemoryQuery{AsOf: at(1999)}, 1, 2)
	b.finds(vectord.MemoryQuery{AsOf: at(2000)}, 2)
	b.finds(vectord.MemoryQuery{AsOf: at(1_999_999)}, 2)
	b.finds(vectord.MemoryQuery{AsOf: at(2_000_000)}, 3)
	b.finds(vectord.MemoryQuery{AsOf: at(1_999_999), IncludeSuperseded: new(false)})
}

// TestForgetMemories compares the reported number of forgotten memories with the number of deleted
// points.
// TestUserMustBeNamed checks that a scope without a user selects the memories that belong to no
// user. The usual cause of an empty user is a variable that was not set.
func TestUserMustBeNamed(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	owners := []vectord.MemoryScope{{UserID: "ada", AgentID: "bot"}, {UserID: "bob"}, {AgentID: "bot"}, {}}
	memories := make([]vectord.Memory, len(owners))
	for i, owner := range owners {
		memories[i] = aMemory(uint64(i+1), "", 1, 0)
		memories[i].Scope = owner
	}
	b.store(nil, memories...)
	b.indexed()
	f := func(s vectord.MemoryScope, allUsers bool, want ...uint64) {
		t.Helper()
		v := vectord.Dense([]float32{1, 0})
		hits, err := b.db.SearchMemories(t.Context(), "c", vectord.MemoryQuery{Vector: &v, Scope: s, AllUsers: allUsers, Limit: 10})
		b.must(err)
		page, err := b.db.ListMemories(t.Context(), "c", vectord.MemoryList{Scope: s, AllUsers: allUsers, Limit: 10})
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
	f(vectord.MemoryScope{UserID: "ada"}, false, 1)
	f(vectord.MemoryScope{}, false, 3, 4)
	f(vectord.MemoryScope{AgentID: "bot"}, false, 3)
	f(vectord.MemoryScope{AgentID: "bot"}, true, 1, 3)
	f(vectord.MemoryScope{}, true, 1, 2, 3, 4)

	both := vectord.MemorySelector{Scope: vectord.MemoryScope{UserID: "ada"}, AllUsers: true}
	if _, err := b.db.ForgetMemories(t.Context(), "c", both); vectord.KindOf(err) != vectord.KindUnprocessable {
		t.Errorf("ada and all users: %v", err)
	}
	for _, s := range []vectord.MemorySelector{{Scope: vectord.MemoryScope{AgentID: "bot"}}, {Kind: vectord.MemorySemantic}} {
		if n, err := b.db.ForgetMemories(t.Context(), "c", s); n != 1 || err != nil {
			t.Errorf("%+v: forgot %d, %v", s, n, err)
		}
	}
	f(vectord.MemoryScope{}, true, 1, 2)
}

func TestForgetMemories(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 3)
	var all []vectord.Memory
	for id := range uint64(60) {
		m := aMemory(id+1, fmt.Sprint("u", id%3), 1, float32(id))
		m.Scope.AgentID = fmt.Sprint("a", id%2)
		m.Pinned = id < 6
		m.Kind = vectord.MemoryKinds()[id%3]
		all = append(all, m)
	}
	b.store(nil, all...)
	b.must(b.write(upsertOf(expiringPoint(100, 0)))) // a point that is not a memory
	f := func(want int, s vectord.MemorySelector) {
		t.Helper()
		before, err := b.db.Count(t.Context(), "c", nil)
		b.must(err)
		got, err := b.db.ForgetMemories(t.Context(), "c", s)
		b.must(err)
		after, err := b.db.Count(t.Context(), "c", nil)
		b.must(err)
		if got != want || before-after != want {
			t.Errorf("%+v: says %d, deletes %d, want %d", s, got, before-after, want)
		}
	}
	byNumber := func(ids ...uint64) (out []vectord.PointID) {
		for _, id := range ids {
			out = append(out, vectord.NumberID(id))
		}
		return out
	}
	// There are 10, but one is pinned.
	f(9, vectord.MemorySelector{Scope: vectord.MemoryScope{UserID: "u0", AgentID: "a0"}})
	f(0, vectord.MemorySelector{Scope: vectord.MemoryScope{UserID: "u0", AgentID: "a0"}})
	f(1, vectord.MemorySelector{Scope: vectord.MemoryScope{UserID: "u0", AgentID: "a0"}, IncludePinned: true})
	f(2, vectord.MemorySelector{IDs: byNumber(2, 3, 2, 100, 777)})
	f(0, vectord.MemorySelector{IDs: byNumber(4), Scope: vectord.MemoryScope{UserID: "nobody"}})
	f(0, vectord.MemorySelector{IDs: []vectord.PointID{}})
	f(18, vectord.MemorySelector{Kind: vectord.MemoryEpisodic, AllUsers: true})
	f(60-9-1-2-18, vectord.MemorySelector{AllUsers: true, Filter: memory.AnyMemory(), IncludePinned: true})
	if _, err := b.db.ForgetMemories(t.Context(), "c", vectord.MemorySelector{IncludePinned: true, Filter: &vectord.Filter{}}); vectord.KindOf(err) != vectord.KindUnprocessable {
		t.Errorf("forget everything: %v", err)
	}
	b.sees(100)
}

// TestMemoryRankingIsExact checks that the least similar memory can still win by its importance, as
// long as there are at most MaxMemoryCandidates memories to score.
func TestMemoryRankingIsExact(t *testing.T) {
	t.Parallel()
	b := newMemoryBench(t, vectord.Dot, 2)
	for id := uint64(0); id < vectord.MaxMemoryCandidates; id += vectord.MaxMemories {
		var chunk []vectord.Memory
		for i := range uint64(vectord.MaxMemories) {
			m := aMemory(id+i+1, "u", 1+float32(id+i)/vectord.MaxMemoryCandidates, 0)
			m.Importance = new(0.0)
			if id+i == 0 {
				m.Importance = new(1.0)
			}
			chunk = append(chunk, m)
		}
		b.store(nil, chunk...)
	}
	q := vectord.MemoryQuery{Weights: vectord.MemoryWeights{Similarity: 1, Importance: 2}, Limit: 1}
	b.finds(q, 1)
	// With one more memory, only the most similar ones are scored.
	b.store(nil, aMemory(vectord.MaxMemoryCandidates+1, "u", 1.5, 0))
	b.finds(q, vectord.MaxMemoryCandidates+1)
	b.finds(vectord.MemoryQuery{Weights: q.Weights, Limit: 1, Scope: vectord.MemoryScope{UserID: "u"}, Kind: vectord.MemorySemantic,
		Filter: &vectord.Filter{MustNot: []vectord.Condition{{HasID: &[]vectord.PointID{vectord.NumberID(vectord.MaxMemoryCandidates + 1)}}}}}, 1)
}

// TestSameMemoryAtTheSameTime stores the same memory from many goroutines at once. Only one copy
// may remain.
func TestSameMemoryAtTheSameTime(t *testing.T) {
	t.Parallel()
	for _, d := range []*vectord.MemoryDedup{skip, refreshes, supersede} {
		for _, shards := range []int{1, 3} {
			b := newMemoryBench(t, vectord.Cosine, shards)
			const writers = 16
			outcomes := make([]vectord.MemoryOutcome, writers)
			var wg sync.WaitGroup
			for i := range writers {
				wg.Go(func() {
					results, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{aMemory(0, "u", 1, 1)},
						d, vectord.WriteOptions{})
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
				if o == vectord.MemoryCreated {
					created++
				}
			}
			hits := b.find(vectord.MemoryQuery{Select: vectord.Selection{Payload: true}})
			if created != 1 || len(hits) != 1 {
				t.Fatalf("%s, %d shards: %d created, %d there (%v)", d.Action, shards, created, len(hits), outcomes)
			}
			m, err := vectord.ParseMemory(hits[0].Payload)
			b.must(err)
			if d == refreshes && m.Uses != writers-1 {
				t.Errorf("%d uses, want %d", m.Uses, writers-1)
			}
		}
	}
}

// TestUsesAreCounted touches and refreshes a memory concurrently. Each use must be counted.
func TestUsesAreCounted(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	b.store(nil, aMemory(1, "u", 1, 1))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if _, err := b.db.TouchMemories(t.Context(), "c", []vectord.PointID{vectord.NumberID(1)}); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			if _, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{aMemory(0, "u", 1, 1)}, refreshes, vectord.WriteOptions{}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := b.memory(vectord.NumberID(1)).Uses; got != 16 {
		t.Errorf("%d uses, want 16", got)
	}
}

// TestMemoriesUnderOneKey repeats a write with the same idempotency key. It must take effect only
// once and return the same result.
func TestMemoriesUnderOneKey(t *testing.T) {
	for _, shards := range []int{1, 4} {
		b := newMemoryBench(t, vectord.Cosine, shards)
		b.store(nil, aMemory(1, "u", 0, 1))
		memories := []vectord.Memory{aMemory(0, "u", 1, 0), aMemory(0, "u", 1, 0), aMemory(0, "u", 0, 1)}
		o := vectord.WriteOptions{IdempotencyKey: "k"}
		first, err := b.db.StoreMemories(t.Context(), "c", memories, supersede, o)
		b.must(err)
		b.log.now += 5000
		again, err := b.db.StoreMemories(t.Context(), "c", memories, supersede, o)
		b.must(err)
		if !reflect.DeepEqual(first, again) {
			t.Errorf("%d shards: first %+v, then %+v", shards, first, again)
		}
		if n, err := b.db.Count(t.Context(), "c", nil); n != 4 || err != nil {
			t.Errorf("%d shards: %d memories (%v), want 4", shards, n, err)
		}
		memories[0].Text = "another"
		if _, err := b.db.StoreMemories(t.Context(), "c", memories, supersede, o); vectord.KindOf(err) != vectord.KindUnprocessable {
			t.Errorf("the key of another request: %v", err)
		}
		if _, err := b.db.StoreMemories(t.Context(), "c", memories[:1], supersede, vectord.WriteOptions{IdempotencyKey: "l"}); err != nil {
			t.Error(err)
		}
	}
}

// TestMemoriesRefused checks that invalid memories are refused with the right kind of error and
// change nothing.
func TestMemoriesRefused(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	f := func(want vectord.Kind, text string, change func(*vectord.Memory)) {
		t.Helper()
		m := aMemory(2, "u", 1, 0)
		change(&m)
		_, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{aMemory(1, "u", 0, 1), m},
			skip, vectord.WriteOptions{})
		if vectord.KindOf(err) != want || !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("got %v (%v), want %q (%v)", err, vectord.KindOf(err), text, want)
		}
	}
	f(vectord.KindUnprocessable, "text: is empty", func(m *vectord.Memory) { m.Text = "" })
	f(vectord.KindUnprocessable, "importance: value 1.5", func(m *vectord.Memory) { m.Importance = new(1.5) })
	f(vectord.KindUnprocessable, "importance: value NaN", func(m *vectord.Memory) { m.Importance = new(math.NaN()) })
	f(vectord.KindUnprocessable, "kind: expected semantic", func(m *vectord.Memory) { m.Kind = "vague" })
	f(vectord.KindUnprocessable, "scope.run_id: 256 bytes",
		func(m *vectord.Memory) { m.Scope.RunID = strings.Repeat("x", 256) })
	f(vectord.KindUnprocessable, "ttl_seconds: cannot", func(m *vectord.Memory) { m.TTL, m.Expires = 1, 1 })
	f(vectord.KindUnprocessable, "pinned", func(m *vectord.Memory) { m.TTL, m.Pinned = 1, true })
	f(vectord.KindUnprocessable, "valid_to", func(m *vectord.Memory) { m.ValidFrom, m.ValidTo = 2, 2 })
	f(vectord.KindInvalid, "metadata: expected an object", func(m *vectord.Memory) { m.Metadata = []byte(`[1]`) })
	f(vectord.KindInvalid, "expected dim: 2, got 3", func(m *vectord.Memory) { m.Vector.Values = []float32{1, 2, 3} })
	f(vectord.KindInvalid, "given twice", func(m *vectord.Memory) { m.ID = new(vectord.NumberID(1)) })
	f(vectord.KindInvalid, "no model makes vectors of 2 components", func(m *vectord.Memory) { m.Vector = nil })
	f(vectord.KindUnsupported, `model "none"`, func(m *vectord.Memory) { m.Vector, m.Model = nil, "none" })
	f(vectord.KindInvalid, "other", func(m *vectord.Memory) { m.Using = "other" })
	if _, err := b.db.StoreMemories(t.Context(), "c", make([]vectord.Memory, vectord.MaxMemories+1), nil, vectord.WriteOptions{}); vectord.KindOf(err) != vectord.KindUnprocessable {
		t.Errorf("too many: %v", err)
	}
	if _, err := b.db.StoreMemories(t.Context(), "d", []vectord.Memory{aMemory(1, "u", 0, 1)}, nil, vectord.WriteOptions{}); vectord.KindOf(err) != vectord.KindNotFound {
		t.Errorf("of no collection: %v", err)
	}
	if info, err := b.db.CollectionInfo("c"); err != nil || info.Points != 0 || len(info.Fields) != 0 {
		t.Errorf("what was refused has left %d points and %d payload indexes (%v)", info.Points, len(info.Fields), err)
	}
}

// TestPreparedMemories commits the operations of prepareMemories together with another write. Until
// release is called, other writes to the same scope must wait.
func TestPreparedMemories(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	b.store(nil, aMemory(1, "u", 1, 0))
	ops, results, release, err := b.db.prepareMemories(t.Context(), "c",
		[]vectord.Memory{aMemory(2, "u", 1, 0)}, supersede)
	b.must(err)
	stored := make(chan vectord.MemoryOutcome)
	go func() {
		results, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{aMemory(3, "u", 1, 0)},
			supersede, vectord.WriteOptions{})
		if err != nil || *results[0].Superseded != vectord.NumberID(2) {
			t.Errorf("%+v, %v", results, err)
		}
		close(stored)
	}()
	col, err := b.db.catalog.Resolve("c")
	b.must(err)
	w := commands.Write{Collection: col.ID, Shard: col.Shards[0].ID, Operations: append(ops, upsertOf(expiringPoint(100, 0)))}
	command, err := w.Append(nil)
	b.must(err)
	b.finds(vectord.MemoryQuery{}, 1) // neither of the two writes has taken effect yet
	r, err := b.log.Propose(t.Context(), col.Shards[0].Group, command)
	b.must(err)
	b.must(r.Err)
	b.finds(vectord.MemoryQuery{}, 2)
	release()
	release()
	<-stored
	b.finds(vectord.MemoryQuery{}, 3)
	if results[0].Outcome != vectord.MemorySuperseded {
		t.Errorf("%+v", results)
	}
}

// TestMemoriesLikeModel runs random histories on the engine and on a simple model, and compares all
// results.
func TestMemoriesLikeModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		distance := rapid.SampledFrom([]vectord.Distance{vectord.Cosine, vectord.Dot, vectord.Euclid, vectord.Manhattan}).Draw(rt, "distance")
		b := newMemoryBench(t, distance, rapid.SampledFrom([]int{1, 3}).Draw(rt, "shards"))
		oracle := model.New()
		oracle.Clock = func() int64 { return b.log.now }
		config := vectord.DefaultCollectionConfig(2, distance)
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
	model *model.Model
}

var (
	memoryVectors = rapid.SampledFrom([][]float32{{1, 0}, {2, 0}, {1, 0.02}, {0, 1}, {0, 0.98},
		{1, 1}, {-1, 0}, {0.5, 0.7}})
	memoryIDs   = rapid.Uint64Range(1, 20)
	memoryUsers = rapid.SampledFrom([]string{"", "u", "v"})
	moments     = rapid.SampledFrom([]vectord.Datetime{0, 0, -5_000_000, 900_000_000, 1_000_000_000,
		1_000_500_000, 2_000_000_000})
)

func (h *memoryHistory) draw(t *rapid.T) vectord.Memory {
	m := aMemory(memoryIDs.Draw(t, "id"), memoryUsers.Draw(t, "user"), memoryVectors.Draw(t, "vector")...)
	m.Scope.AgentID = rapid.SampledFrom([]string{"", "", "a"}).Draw(t, "agent")
	m.Kind = rapid.SampledFrom(append(vectord.MemoryKinds(), "")).Draw(t, "kind")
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
	var memories []vectord.Memory
	used := map[vectord.PointID]bool{}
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
	d := rapid.SampledFrom([]*vectord.MemoryDedup{nil, skip, refreshes, supersede, link}).Draw(t, "dedup")
	got, err := h.b.db.StoreMemories(h.b.t.Context(), "c", memories, d, vectord.WriteOptions{})
	want, wantErr := h.model.StoreMemories(h.b.t.Context(), "c", memories, d, vectord.WriteOptions{})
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
	q := vectord.MemoryQuery{Vector: new(vectord.Dense(memoryVectors.Draw(t, "vector"))), Limit: rapid.IntRange(1, 8).Draw(t, "limit"),
		Scope: vectord.MemoryScope{UserID: memoryUsers.Draw(t, "user")}, AsOf: moments.Draw(t, "as of"),
		Weights: vectord.MemoryWeights{Similarity: weight.Draw(t, "s"), Recency: weight.Draw(t, "r"),
			Importance: weight.Draw(t, "i")},
		HalfLife: rapid.SampledFrom([]int64{0, 300}).Draw(t, "half"),
		Of:       rapid.SampledFrom([]vectord.RecencyOf{"", vectord.RecencyOfLastUsed}).Draw(t, "of")}
	q.AllUsers = q.Scope.UserID == "" && rapid.Bool().Draw(t, "all users")
	if rapid.Bool().Draw(t, "say superseded") {
		q.IncludeSuperseded = new(rapid.Bool().Draw(t, "superseded"))
	}
	q.Touch = rapid.Bool().Draw(t, "touch") && q.Limit == 8
	got, err := h.b.db.SearchMemories(h.b.t.Context(), "c", q)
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
	m := vectord.Memory{ID: new(vectord.NumberID(memoryIDs.Draw(t, "id"))), Text: "corrected",
		Vector: new(vectord.Dense(memoryVectors.Draw(t, "vector"))), Supersedes: new(vectord.NumberID(memoryIDs.Draw(t, "old")))}
	m.Scope.UserID = memoryUsers.Draw(t, "user")
	m.Pinned = rapid.Bool().Draw(t, "pinned")
	got, err := h.b.db.StoreMemories(h.b.t.Context(), "c", []vectord.Memory{m}, skip, vectord.WriteOptions{})
	want, wantErr := h.model.StoreMemories(h.b.t.Context(), "c", []vectord.Memory{m}, skip, vectord.WriteOptions{})
	if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got[0].Superseded, want[0].Superseded) {
		t.Fatalf("%+v: engine %+v (%v), model %+v (%v)", m, got, err, want, wantErr)
	}
}

func (h *memoryHistory) pin(t *rapid.T) {
	ids, pinned := []vectord.PointID{vectord.NumberID(memoryIDs.Draw(t, "id"))}, rapid.Bool().Draw(t, "pinned")
	got, err := h.b.db.PinMemories(h.b.t.Context(), "c", ids, pinned)
	want, wantErr := h.model.PinMemories(h.b.t.Context(), "c", ids, pinned)
	if got != want || err != nil || wantErr != nil {
		t.Fatalf("pinned %d (%v), model %d (%v)", got, err, want, wantErr)
	}
}

func (h *memoryHistory) history(t *rapid.T) {
	id := vectord.NumberID(memoryIDs.Draw(t, "id"))
	got, err := h.b.db.MemoryHistory(h.b.t.Context(), "c", id)
	want, wantErr := h.model.MemoryHistory(h.b.t.Context(), "c", id)
	if err != nil || wantErr != nil || !slices.Equal(idsOf(got), idsOf(want)) {
		t.Fatalf("history of %s: engine %v (%v), model %v (%v)", id, idsOf(got), err, idsOf(want), wantErr)
	}
}

// list compares all pages of a list.
func (h *memoryHistory) list(t *rapid.T) {
	l := vectord.MemoryList{Limit: rapid.IntRange(1, 5).Draw(t, "limit"), AsOf: moments.Draw(t, "as of"),
		Scope: vectord.MemoryScope{UserID: memoryUsers.Draw(t, "user")}}
	l.AllUsers = l.Scope.UserID == "" && rapid.Bool().Draw(t, "all users")
	if rapid.Bool().Draw(t, "say superseded") {
		l.IncludeSuperseded = new(rapid.Bool().Draw(t, "superseded"))
	}
	got, want := h.b.listed(h.b.db, l), h.b.listed(h.model, l)
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%+v: engine lists %v, model %v", l, got, want)
	}
}

// listed returns the ids on all pages of a list.
func (b *memoryBench) listed(e interface {
	ListMemories(ctx context.Context, name string, l vectord.MemoryList) (vectord.MemoryPage, error)
}, l vectord.MemoryList) (ids []vectord.PointID) {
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
		b := newMemoryBench(t, vectord.Cosine, shards)
		m := aMemory(1, "u", 1, 0)
		m.Kind, m.Importance, m.Metadata, m.TTL = vectord.MemoryEpisodic, new(0.75), []byte(`{"a":1}`), 5000
		b.store(nil, m, aMemory(9, "v", 1, 0))
		correct := func(id, old uint64) vectord.Memory {
			return vectord.Memory{ID: new(vectord.NumberID(id)), Text: fmt.Sprint("text ", id),
				Vector: new(vectord.Dense([]float32{0, 1})), Supersedes: new(vectord.NumberID(old))}
		}
		b.store(nil, correct(2, 1))
		if r := b.store(skip, correct(3, 2)); r[0].Outcome != vectord.MemorySuperseded || *r[0].Superseded != vectord.NumberID(2) {
			t.Errorf("%+v", r)
		}
		got := b.memory(vectord.NumberID(3))
		if got.Text != "text 3" || got.Scope != m.Scope || got.Kind != m.Kind || *got.Importance != 0.75 ||
			string(got.Metadata) != `{"a":1}` || got.Expires != b.log.now+5000 {
			t.Errorf("the correction is %+v", got)
		}
		b.finds(vectord.MemoryQuery{Scope: m.Scope}, 3)
		b.finds(vectord.MemoryQuery{Scope: m.Scope, IncludeSuperseded: new(true)}, 1, 2, 3)
		for id := range uint64(3) {
			records, err := b.db.MemoryHistory(t.Context(), "c", vectord.NumberID(id+1))
			b.must(err)
			if ids := fmt.Sprint(idsOf(records)); ids != "[3 2 1]" {
				t.Errorf("history of %d: %s", id+1, ids)
			}
		}
		refused := func(m vectord.Memory, want string) {
			t.Helper()
			_, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{m}, nil, vectord.WriteOptions{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
		}
		refused(correct(4, 1), "already replaced by 2")
		refused(correct(4, 77), "there is no memory 77")
		foreign := correct(4, 3)
		foreign.Scope.UserID = "v"
		refused(foreign, "leave scope out")
		n, err := b.db.ForgetMemories(t.Context(), "c",
			vectord.MemorySelector{IDs: []vectord.PointID{vectord.NumberID(3)}, History: true})
		if n != 3 || err != nil {
			t.Errorf("deleted %d with the history (%v), want 3", n, err)
		}
		b.finds(vectord.MemoryQuery{IncludeSuperseded: new(true)}, 9)
	}
}

// said returns a memory with a text. If old is not 0, it supersedes that memory.
func said(id uint64, text string, old uint64) vectord.Memory {
	m := aMemory(id, "u", 1, 0)
	m.Text = text
	if old != 0 {
		m.Supersedes = new(vectord.NumberID(old))
	}
	return m
}

// hasHistory fails the test unless the history of a memory consists of these ids.
func (b *memoryBench) hasHistory(id uint64, want string) {
	b.t.Helper()
	records, err := b.db.MemoryHistory(b.t.Context(), "c", vectord.NumberID(id))
	b.must(err)
	if got := fmt.Sprint(idsOf(records)); got != want {
		b.t.Errorf("the history of %d is %s, want %s", id, got, want)
	}
}

func (b *memoryBench) forget(id uint64, history bool) {
	b.t.Helper()
	_, err := b.db.ForgetMemories(b.t.Context(), "c",
		vectord.MemorySelector{IDs: []vectord.PointID{vectord.NumberID(id)}, History: history})
	b.must(err)
}

// TestDuplicateLastsAsLong stores a text twice, in one write and in two. The text must be found for
// as long as either memory asks for.
func TestDuplicateLastsAsLong(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	users := 0
	f := func(d *vectord.MemoryDedup, first, second vectord.Memory) {
		t.Helper()
		for _, together := range []bool{false, true} {
			users++
			both := []vectord.Memory{first, second}
			for i := range both {
				m := &both[i]
				m.Text, m.Vector, m.Scope.UserID = "x", new(vectord.Dense([]float32{1, 0})), fmt.Sprint(users)
				if m.ValidTo != 0 {
					m.ValidTo += vectord.Datetime(b.log.now * 1000)
				}
			}
			if together {
				b.store(d, both...)
			} else {
				b.store(d, both[0])
				b.store(d, both[1])
			}
			b.log.now += 2000
			hits := b.find(vectord.MemoryQuery{Scope: both[0].Scope})
			if len(hits) != 1 || b.memory(hits[0].ID).Pinned != (first.Pinned || second.Pinned) {
				t.Errorf("%s of %+v: found %+v", d.Action, both, hits)
			}
		}
	}
	for _, d := range []*vectord.MemoryDedup{skip, refreshes, supersede} {
		f(d, vectord.Memory{TTL: 1000}, vectord.Memory{})
		f(d, vectord.Memory{TTL: 1000}, vectord.Memory{TTL: 3000})
		f(d, vectord.Memory{TTL: 1000}, vectord.Memory{Pinned: true})
		f(d, vectord.Memory{}, vectord.Memory{Pinned: true})
		f(d, vectord.Memory{Pinned: true}, vectord.Memory{})
		f(d, vectord.Memory{ValidTo: 1_000_000}, vectord.Memory{})
	}
	f(skip, vectord.Memory{}, vectord.Memory{TTL: 1000})
	f(skip, vectord.Memory{ValidFrom: 9_000_000_000}, vectord.Memory{})
}

// TestMemoryIDIsTaken checks that a memory never replaces anything else that has its id, and that
// writing the same memory again does not change its history.
func TestMemoryIDIsTaken(t *testing.T) {
	for _, shards := range []int{1, 4} {
		b := newMemoryBench(t, vectord.Cosine, shards)
		first := said(1, "a1", 0)
		first.Pinned = true
		b.store(nil, first)
		b.store(nil, said(2, "a2", 1))
		point := vectord.Point{ID: vectord.NumberID(9), Vectors: vectord.Vectors{{Vector: *first.Vector}}}
		_, err := b.db.Write(t.Context(), "c", []vectord.Operation{upsertOf(point)}, vectord.WriteOptions{})
		b.must(err)
		foreign := said(2, "a2", 0)
		foreign.Scope.UserID = "v"
		for _, d := range []*vectord.MemoryDedup{nil, skip, supersede} {
			for _, m := range []vectord.Memory{said(1, "a3", 2), said(1, "a1", 2), said(2, "a3", 0), foreign, said(9, "a3", 0)} {
				_, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{said(3, "new", 0), m}, d, vectord.WriteOptions{})
				if vectord.KindOf(err) != vectord.KindConflict {
					t.Errorf("%+v: %v, want a conflict", m, err)
				}
			}
			b.store(d, said(1, "a1", 0))
			b.store(d, said(2, "a2", 0))
			b.store(d, said(2, "a2", 1))
			b.hasHistory(1, "[2 1]")
			b.hasHistory(2, "[2 1]")
			b.finds(vectord.MemoryQuery{}, 2)
			if !b.memory(vectord.NumberID(1)).Pinned {
				t.Error("the pin is lost")
			}
		}
		b.forget(1, false)
		b.store(nil, said(1, "unrelated", 0))
		b.hasHistory(2, "[2]")
		b.forget(2, true)
		b.finds(vectord.MemoryQuery{}, 1)
	}
}

// TestOneTextGetsAnID stores different texts of different users under one id, at the same time.
func TestOneTextGetsAnID(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	_, _, release, err := b.db.prepareMemories(t.Context(), "c", []vectord.Memory{aMemory(1, "u", 1, 0)}, nil)
	b.must(err)
	defer release()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := b.db.StoreMemories(ctx, "c", []vectord.Memory{aMemory(1, "v", 0, 1)}, nil, vectord.WriteOptions{}); err == nil {
		t.Error("the second write did not wait for the first one")
	}
}

// TestCorrectionIsGone deletes a correction, or lets it expire. The old text does not come back by
// itself, but it can be corrected again, or stored again.
func TestCorrectionIsGone(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	b.store(nil, said(1, "a", 0))
	b.store(nil, said(2, "wrong", 1))
	b.forget(2, false)
	b.finds(vectord.MemoryQuery{})
	brief := said(3, "brief", 1)
	brief.TTL = 1000
	b.store(nil, brief)
	b.log.now += 1000
	b.store(nil, said(4, "right", 1))
	b.finds(vectord.MemoryQuery{}, 4)
	b.hasHistory(1, "[4 1]")
	b.forget(4, false)
	b.store(skip, said(1, "a", 0))
	b.finds(vectord.MemoryQuery{}, 1)
}

// TestPlannedCorrection checks that a correction takes effect at its valid_from, or a little
// earlier for clients whose clock is ahead.
func TestPlannedCorrection(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	const change = 5_000_000
	planned, ahead := said(2, "works at B", 1), said(9, "just now", 0)
	planned.ValidFrom, ahead.ValidFrom = change*1000, vectord.Datetime(b.log.now+vectord.MemoryClockMillis)*1000
	b.store(nil, said(1, "works at A", 0), ahead)
	b.store(nil, planned)
	b.finds(vectord.MemoryQuery{}, 1, 9)
	earlier := said(3, "works at C", 2)
	earlier.ValidFrom = vectord.Datetime(b.log.now * 1000)
	_, err := b.db.StoreMemories(t.Context(), "c", []vectord.Memory{earlier}, nil, vectord.WriteOptions{})
	if vectord.KindOf(err) != vectord.KindConflict {
		t.Errorf("a correction that is valid together with 1: %v", err)
	}
	b.store(nil, said(3, "works at C", 2))
	b.log.now = change - 2*vectord.MemoryClockMillis - 1
	b.finds(vectord.MemoryQuery{}, 1, 9)
	b.finds(vectord.MemoryQuery{IncludeSuperseded: new(true)}, 1, 2, 3, 9)
	b.log.now = change
	b.finds(vectord.MemoryQuery{}, 3, 9)
}

// TestLinkMemories checks that similar memories are linked, and that all of them stay valid.
func TestLinkMemories(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	b.store(nil, said(1, "allergic", 0))
	r := b.store(link, said(2, "not allergic", 0), aMemory(3, "u", 0, 1))
	if r[0].Outcome != vectord.MemoryLinked || *r[0].LinkedTo != vectord.NumberID(1) || r[1].Outcome != vectord.MemoryCreated {
		t.Errorf("%+v", r)
	}
	if m := b.memory(vectord.NumberID(2)); m.LinkedTo == nil || *m.LinkedTo != vectord.NumberID(1) {
		t.Errorf("stored %+v", m)
	}
	b.finds(vectord.MemoryQuery{}, 1, 2, 3)
}

// TestPinMemory checks that a pinned memory does not expire, age or disappear with others.
func TestPinMemory(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	m := aMemory(1, "u", 1, 0)
	m.TTL = 1000
	b.store(nil, m, aMemory(2, "u", 1, 0))
	pin := func(pinned bool) {
		t.Helper()
		n, err := b.db.PinMemories(t.Context(), "c", []vectord.PointID{vectord.NumberID(1), vectord.NumberID(7)}, pinned)
		if n != 1 || err != nil {
			t.Errorf("pinned %d (%v), want 1", n, err)
		}
	}
	pin(true)
	b.log.now += 100 * vectord.DefaultMemoryHalfAge
	hits := b.find(vectord.MemoryQuery{Weights: vectord.MemoryWeights{Recency: 1}})
	if len(hits) != 2 || hits[0].ID != vectord.NumberID(1) || hits[0].Parts.Recency != 1 || hits[1].Parts.Recency > 0.01 {
		t.Errorf("%+v", hits)
	}
	forget := func(want int) {
		t.Helper()
		n, err := b.db.ForgetMemories(t.Context(), "c", vectord.MemorySelector{Scope: m.Scope})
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
		b := newMemoryBench(t, vectord.Cosine, shards)
		if ids := b.listed(b.db, vectord.MemoryList{Limit: 1, AllUsers: true}); len(ids) > 0 {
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
			_, err := b.db.Write(t.Context(), "c", []vectord.Operation{upsertOf(p)}, vectord.WriteOptions{})
			b.must(err)
		}
		b.indexed()
		l := vectord.MemoryList{Limit: len(pageEnds), Scope: vectord.MemoryScope{UserID: "u"}}
		page, err := b.db.ListMemories(t.Context(), "c", l)
		b.must(err)
		var got []uint64
		for _, m := range page.Memories {
			got = append(got, m.ID.Number())
		}
		if !slices.Equal(got, pageEnds) {
			t.Errorf("first page: %v, want %v", got, pageEnds)
		}
		last := page.Memories[len(pageEnds)-1].ID
		_, err = b.db.ForgetMemories(t.Context(), "c", vectord.MemorySelector{IDs: []vectord.PointID{last}})
		b.must(err)
		b.log.now++
		b.store(nil, aMemory(4, "u", 1, 0))
		l.After, got = page.Next, nil
		for _, id := range b.listed(b.db, l) {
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

// untie evens out the use counts after a search that counted uses. If only one side returned a
// memory, untie also touches it on the other side.
func (h *memoryHistory) untie(got, want []vectord.MemoryHit) {
	has := func(hits []vectord.MemoryHit, id vectord.PointID) bool {
		return slices.ContainsFunc(hits, func(hit vectord.MemoryHit) bool { return hit.ID == id })
	}
	for _, hit := range got {
		if !has(want, hit.ID) {
			_, err := h.model.TouchMemories(h.b.t.Context(), "c", []vectord.PointID{hit.ID})
			h.b.must(err)
		}
	}
	for _, hit := range want {
		if !has(got, hit.ID) {
			_, err := h.b.db.TouchMemories(h.b.t.Context(), "c", []vectord.PointID{hit.ID})
			h.b.must(err)
		}
	}
}

func (h *memoryHistory) touch(t *rapid.T) {
	ids := []vectord.PointID{vectord.NumberID(memoryIDs.Draw(t, "id")), vectord.NumberID(memoryIDs.Draw(t, "other"))}
	got, err := h.b.db.TouchMemories(h.b.t.Context(), "c", ids)
	want, wantErr := h.model.TouchMemories(h.b.t.Context(), "c", ids)
	if got != want || err != nil || wantErr != nil {
		t.Fatalf("touched %d (%v), model %d (%v)", got, err, want, wantErr)
	}
}

func (h *memoryHistory) forget(t *rapid.T) {
	s := vectord.MemorySelector{Scope: vectord.MemoryScope{UserID: memoryUsers.Draw(t, "user")},
		Kind: vectord.MemoryProcedural, IncludePinned: rapid.Bool().Draw(t, "pinned")}
	s.AllUsers = s.Scope.UserID == "" && rapid.Bool().Draw(t, "all users")
	if rapid.Bool().Draw(t, "by id") {
		s = vectord.MemorySelector{IDs: []vectord.PointID{vectord.NumberID(memoryIDs.Draw(t, "id"))},
			History: rapid.Bool().Draw(t, "with history")}
	}
	got, err := h.b.db.ForgetMemories(h.b.t.Context(), "c", s)
	want, wantErr := h.model.ForgetMemories(h.b.t.Context(), "c", s)
	if got != want || err != nil || wantErr != nil {
		t.Fatalf("%+v: forgot %d (%v), model %d (%v)", s, got, err, want, wantErr)
	}
}

func (h *memoryHistory) time(t *rapid.T) { h.b.log.now += rapid.Int64Range(0, 400).Draw(t, "ms") }

// same compares all stored data.
func (h *memoryHistory) same(t *rapid.T) {
	request := vectord.ScrollRequest{Limit: vectord.MaxLimit, Select: vectord.Selection{Payload: true}}
	got, err := h.b.db.Scroll(h.b.t.Context(), "c", request)
	h.b.must(err)
	want, err := h.model.Scroll(h.b.t.Context(), "c", request)
	h.b.must(err)
	if len(got.Points) != len(want.Points) {
		t.Fatalf("engine has %d memories, model %d", len(got.Points), len(want.Points))
	}
	for i := range got.Points {
		g, w := &got.Points[i], &want.Points[i]
		gm, err := vectord.ParseMemory(g.Payload)
		h.b.must(err)
		wm, err := vectord.ParseMemory(w.Payload)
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
	bench.must(bench.db.CreateCollection(b.Context(), "c", vectord.DefaultCollectionConfig(256, vectord.Cosine)))
	rng := rand.New(rand.NewPCG(1, 0))
	vector = func() []float32 {
		v := make([]float32, 256)
		for i := range v {
			v[i] = rng.Float32() - 0.5
		}
		return v
	}
	for stored := 0; stored < n; stored += 100 {
		var chunk []vectord.Memory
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
			q := vectord.MemoryQuery{Vector: new(vectord.Dense(vector())), Scope: vectord.MemoryScope{UserID: "u"},
				Weights: vectord.MemoryWeights{Similarity: 1, Recency: 0.3}}
			for b.Loop() {
				bench.find(q)
			}
		})
	}
}

// cutLog accepts a limited number of proposals and refuses all later ones.
type cutLog struct {
	*clockLog
	mu   sync.Mutex
	left int
}

func (l *cutLog) Propose(ctx context.Context, group uint32, command []byte) (vectord.Result, error) {
	l.mu.Lock()
	l.left--
	cut := l.left < 0
	l.mu.Unlock()
	if cut {
		return vectord.Result{}, vectord.Errorf(vectord.KindClosed, "cut")
	}
	return l.clockLog.Propose(ctx, group, command)
}

// TestSupersedingCutShort interrupts a write to several shards after each of its commands. An old
// memory must be found until its successor is. Repeating the write with the same key must complete
// it.
func TestSupersedingCutShort(t *testing.T) {
	for cut := range 8 {
		b := newMemoryBench(t, vectord.Cosine, 4)
		var olds, news []vectord.Memory
		for id := range uint64(8) {
			user := fmt.Sprint("u", id)
			olds, news = append(olds, aMemory(id+1, user, 1, 0)), append(news, aMemory(0, user, 1, 0))
		}
		b.store(nil, olds...)
		b.db.log = &cutLog{clockLog: b.log, left: cut}
		o := vectord.WriteOptions{IdempotencyKey: "k"}
		_, err := b.db.StoreMemories(t.Context(), "c", news, supersede, o)
		cutShort := err != nil
		if cut == 0 && !cutShort {
			t.Fatal("nothing was cut")
		}
		for _, m := range olds {
			if hits := b.find(vectord.MemoryQuery{Scope: m.Scope}); len(hits) == 0 {
				t.Errorf("cut after %d commands: nothing is found of %s", cut, m.Scope.UserID)
			}
		}
		b.db.log = b.log
		if _, err := b.db.StoreMemories(t.Context(), "c", news, supersede, o); err != nil {
			t.Fatal(err)
		}
		for _, m := range olds {
			if hits := b.find(vectord.MemoryQuery{Scope: m.Scope}); len(hits) != 1 || !hits[0].ID.IsUUID() {
				t.Errorf("cut after %d commands and repeated: %d memories of %s", cut, len(hits), m.Scope.UserID)
			}
		}
		if n, err := b.db.Count(t.Context(), "c", nil); n != 16 || err != nil {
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

func (l *slowLog) Propose(ctx context.Context, group uint32, command []byte) (vectord.Result, error) {
	l.waiting <- struct{}{}
	<-l.pass
	return l.clockLog.Propose(ctx, group, command)
}

// TestLockOutlivesItsRequest cancels a write whose command is applied later all the same. The next
// write to this scope must wait for it and see its memory.
func TestLockOutlivesItsRequest(t *testing.T) {
	b := newMemoryBench(t, vectord.Cosine, 1)
	b.store(nil, aMemory(100, "other", 1, 1)) // creates the payload indexes
	slow := &slowLog{b.log, make(chan struct{}, 10), make(chan struct{})}
	b.db.log = slow
	ctx, cancel := context.WithCancel(t.Context())
	gaveUp := make(chan error)
	go func() {
		_, err := b.db.StoreMemories(ctx, "c", []vectord.Memory{aMemory(1, "u", 1, 1)}, skip, vectord.WriteOptions{})
		gaveUp <- err
	}()
	<-slow.waiting
	cancel()
	if err := <-gaveUp; vectord.KindOf(err) != vectord.KindTimeout {
		t.Errorf("given up: %v", err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := b.db.memories.Locks.Lock(ended, 1, []vectord.MemoryScope{{UserID: "u"}}); err == nil {
		t.Error("the scope is not locked while the command waits")
	}
	close(slow.pass)
	if r := b.store(skip, aMemory(2, "u", 1, 1)); r[0].Outcome != vectord.MemorySkipped {
		t.Errorf("%+v", r)
	}
}
