package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/payload"
	"github.com/vectord/vectord/engine/query"
	"github.com/vectord/vectord/engine/schema"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/storage"
)

// Search implements DB.SearchMemories, but does not count the uses of the memories.
func (m *Memories) Search(ctx context.Context, name string, q vectord.MemoryQuery) ([]vectord.MemoryHit, error) {
	col, err := m.reader.Readable(ctx, name, 1)
	if err != nil {
		return nil, err
	}
	if err := q.Check(); err != nil {
		return nil, err
	}
	if q.Weights == (vectord.MemoryWeights{}) {
		q.Weights.Similarity = 1
	}
	spec, err := col.Spec(q.Using)
	if err != nil {
		return nil, err
	}
	v := q.Vector
	if v == nil {
		if v, err = m.reader.Models.Vector(spec, q.Text, q.Model); err != nil {
			return nil, err
		}
	}
	selection, err := col.CompileSelection(q.Select)
	if err != nil {
		return nil, err
	}
	filter, err := m.filterOf(ctx, name, &q)
	if err != nil {
		return nil, err
	}
	query := vectord.Query{Nearest: &vectord.Example{Vector: *v}, Using: q.Using, Filter: filter, Limit: q.Limit}
	if err := col.Strict().Query(&query); err != nil {
		return nil, err
	}
	if q.Weights.Recency != 0 || q.Weights.Importance != 0 {
		query.Limit = vectord.MaxMemoryCandidates
	}
	s, err := m.reader.NewSearch(ctx, col, &query)
	if err != nil {
		return nil, err
	}
	m.reader.Searching.Add(1)
	defer m.reader.Searching.Add(-1)
	r := memoryRanking{search: s, query: &q, selection: selection, scored: new(atomic.Int64), searches: m.metrics.searches}
	return r.allShards(ctx)
}

// memoryRanking ranks the memories that a query finds, in one shard or in all.
type memoryRanking struct {
	search    *query.Search
	query     *vectord.MemoryQuery
	selection schema.Selection
	scored    *atomic.Int64 // number of memories scored so far in all local shards
	ranked    []rankedMemory
	searches  *prometheus.CounterVec
}

type rankedMemory struct {
	id    vectord.PointID
	score float64
	parts vectord.MemoryParts
}

// allShards ranks the memories of every shard, and returns the best memories of all shards.
func (r memoryRanking) allShards(ctx context.Context) ([]vectord.MemoryHit, error) {
	ctx, leave, err := r.search.Enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	asked := *r.query // for remote shards
	v, err := r.search.ExampleAsGiven(r.search.Query.Nearest)
	if err != nil {
		return nil, err
	}
	asked.Vector, asked.Text, asked.Model, asked.Touch = &v, "", "", false
	found, err := query.Ask(r.search.Shards, func(_ int, s query.Shard) ([]vectord.MemoryHit, error) {
		return s.Memories(ctx, &asked, func(local *shard.Shard) ([]vectord.MemoryHit, error) { return r.rank(ctx, local) })
	})
	if errors.Is(err, query.ErrNotAll) {
		if err := r.scoreNearest(ctx); err != nil {
			return nil, err
		}
		return r.hits(ctx)
	}
	if err != nil || len(found) == 1 {
		return found[0], err
	}
	hits := slices.Concat(found...)
	slices.SortFunc(hits, func(a, b vectord.MemoryHit) int {
		return cmp.Or(cmp.Compare(b.Score, a.Score), a.ID.Compare(b.ID))
	})
	return hits[:min(len(hits), r.query.Limit)], nil
}

// rank returns the best memories of a local shard.
func (r memoryRanking) rank(ctx context.Context, s *shard.Shard) ([]vectord.MemoryHit, error) {
	if r.search.Query.Limit == r.query.Limit {
		return nil, query.ErrNotAll // only similarity counts
	}
	if err := r.scoreAll(ctx, s); err != nil {
		return nil, err
	}
	if s == r.search.Collection.Shards[0] { // count the search once
		r.searches.WithLabelValues("all").Inc()
	}
	return r.hits(ctx)
}

// scoreNearest scores the most similar memories.
func (r *memoryRanking) scoreNearest(ctx context.Context) error {
	s, scored := r.search, "similar"
	if s.Query.Limit > r.query.Limit {
		scored = "candidates"
	}
	r.searches.WithLabelValues(scored).Inc()
	hits, err := s.AllShards(ctx)
	if err != nil {
		return err
	}
	similarities := make(map[vectord.PointID]float64, len(hits))
	ids := make([]vectord.PointID, len(hits))
	for i := range hits {
		ids[i] = hits[i].ID
		similarities[ids[i]] = shard.Similarity(s.Order, hits[i].Score)
	}
	return s.Each(ctx, &s.Search.Request, ids, vectord.Selection{Payload: true}, func(p shard.Point) error {
		r.add(p.ID, p.Payload, similarities[p.ID])
		return nil
	})
}

// scoreAll scores all matching memories of a shard.
func (r *memoryRanking) scoreAll(ctx context.Context, shard *shard.Shard) (err error) {
	s := r.search
	wrong := shard.EachVector(ctx, &s.Search, s.Filter, func(id vectord.PointID, row storage.PointRow, v *vectord.Vector) bool {
		if r.scored.Add(1) > vectord.MaxMemoryCandidates {
			err = query.ErrNotAll
			return false
		}
		if similarity, ok := s.SimilarityTo(v); ok {
			r.add(id, row.Payload, similarity)
		}
		return true
	})
	return cmp.Or(wrong, err)
}

// add appends a memory to r.ranked if its score reaches the minimum.
func (r *memoryRanking) add(id vectord.PointID, object []byte, similarity float64) {
	m := rankedMemory{id: id, parts: partsOf(r.query, memoryOf(object), similarity, vectord.Datetime(r.search.Now*1000))}
	w := r.query.Weights
	m.score = w.Similarity*m.parts.Similarity + w.Recency*m.parts.Recency + w.Importance*m.parts.Importance
	if r.query.MinScore == nil || m.score >= *r.query.MinScore {
		r.ranked = append(r.ranked, m)
	}
}

// partsOf returns the parts of a memory's score at the given time. A memory without a creation time
// has the recency 0, and a pinned memory always has the recency 1. A memory without an importance
// has DefaultImportance.
func partsOf(q *vectord.MemoryQuery, m vectord.Memory, similarity float64, now vectord.Datetime) vectord.MemoryParts {
	p := vectord.MemoryParts{Similarity: similarity, Importance: vectord.DefaultImportance}
	if m.Importance != nil {
		p.Importance = *m.Importance
	}
	since := m.Created
	if q.Of == vectord.RecencyOfLastUsed && m.LastUsed != 0 {
		since = m.LastUsed
	}
	if m.Pinned {
		p.Recency = 1
	} else if since != 0 {
		halfLife := cmp.Or(q.HalfLife, vectord.DefaultMemoryHalfAge)
		p.Recency = math.Exp2(-float64(max(now-since, 0)) / 1000 / float64(halfLife))
	}
	return p
}

// hits returns the best memories. Each has the payload and vectors that the request selects.
func (r *memoryRanking) hits(ctx context.Context) ([]vectord.MemoryHit, error) {
	slices.SortFunc(r.ranked, func(a, b rankedMemory) int {
		return cmp.Or(cmp.Compare(b.score, a.score), a.id.Compare(b.id))
	})
	ranked := make([]vectord.Hit, len(r.ranked))
	of := make(map[vectord.PointID]*rankedMemory, len(r.ranked))
	for i := range r.ranked {
		ranked[i].ID = r.ranked[i].id
		of[r.ranked[i].id] = &r.ranked[i]
	}
	best := *r.search
	best.Selection, best.Query = r.selection, &vectord.Query{Limit: r.query.Limit}
	found, err := best.Complete(ctx, ranked)
	if err != nil {
		return nil, err
	}
	hits := make([]vectord.MemoryHit, len(found))
	for i := range found {
		m := of[found[i].ID]
		hits[i] = vectord.MemoryHit{Record: found[i].Record, Score: m.score, Parts: m.parts}
	}
	return hits, nil
}

// memoryOf reads the times, the importance, the number of uses, the pin and the scope of a stored
// memory. A client may have changed the payload with the points API, so fields with unexpected
// types count as missing.
func memoryOf(object []byte) (m vectord.Memory) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return m
	}
	defer parsed.Close()
	root := parsed.Root
	m.Created, _ = root.Get("created_at").Time()
	m.LastUsed, _ = root.Get("last_used_at").Time()
	m.ValidFrom, _ = root.Get("valid_from").Time()
	m.ValidTo, _ = root.Get("valid_to").Time()
	if importance, ok := root.Get("importance").Number(); ok {
		m.Importance = new(importance.Float64())
	}
	if uses, ok := root.Get("uses").Int(); ok && uses > 0 {
		m.Uses = uint64(uses)
	}
	m.Pinned, _ = root.Get("pinned").Bool()
	scope := func(key string) string {
		text, _ := root.Get("scope", key).Text()
		return string(text)
	}
	m.Scope = vectord.MemoryScope{UserID: scope("user_id"), AgentID: scope("agent_id"),
		SessionID: scope("session_id"), RunID: scope("run_id")}
	return m
}

// statementOf reads the text of a stored memory and its period of validity.
func statementOf(object []byte) (m vectord.Memory) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return m
	}
	defer parsed.Close()
	text, _ := parsed.Root.Get("text").Text()
	m.Text = string(text)
	m.ValidFrom, _ = parsed.Root.Get("valid_from").Time()
	m.ValidTo, _ = parsed.Root.Get("valid_to").Time()
	return m
}

// The next functions return filters that select only memories, no other points.

// AnyMemory selects all memories.
func AnyMemory() *vectord.Filter {
	kinds := []vectord.Scalar{}
	for _, kind := range vectord.MemoryKinds() {
		kinds = append(kinds, stringScalar(string(kind)))
	}
	return &vectord.Filter{Must: []vectord.Condition{
		OnField("kind", vectord.FieldCondition{Match: &vectord.Match{Any: &kinds}})}}
}

// filterOf selects the memories that a query may return.
func (m *Memories) filterOf(ctx context.Context, name string, q *vectord.MemoryQuery) (*vectord.Filter, error) {
	f := SelectedMemories(q.Scope, q.Kind, q.AllUsers)
	superseded := q.AsOf != 0
	if q.IncludeSuperseded != nil {
		superseded = *q.IncludeSuperseded
	}
	if q.AsOf != 0 {
		if !superseded {
			f.Must = append(f.Must, notSuperseded)
		}
		f.Must = append(f.Must, validSince(q.AsOf), validAfter(q.AsOf))
	} else if !superseded {
		valid, err := m.validNow(ctx, name, f.Must)
		if err != nil {
			return nil, err
		}
		f.Must = append(f.Must, valid...)
	}
	return schema.Both(f, q.Filter), nil
}

var notSuperseded = vectord.Condition{IsEmpty: "superseded_by"}

// validNow returns the conditions that select the valid memories among the given ones. A memory
// begins a little early, because the clock of the client that wrote it may be ahead. The memory
// that it supersedes ends just as early, so a search finds exactly one of them.
//
// Shards remember the matches of a filter, but a filter with the present time is always new. So the
// conditions contain a time only if some of the memories need it, and the time for beginnings
// advances in steps.
func (m *Memories) validNow(ctx context.Context, name string, among []vectord.Condition) ([]vectord.Condition, error) {
	now := m.reader.Now()
	soon := presentUntil(now)
	later := vectord.FieldCondition{Datetime: &vectord.DatetimeRange{GT: &soon}}
	ending := vectord.Condition{Filter: &vectord.Filter{Must: []vectord.Condition{notSuperseded},
		MustNot: []vectord.Condition{{IsEmpty: "valid_to"}}}}
	supersededLater := vectord.Condition{Filter: &vectord.Filter{Must: []vectord.Condition{OnField("valid_to", later)},
		MustNot: []vectord.Condition{notSuperseded}}}
	exists := func(oneOf ...vectord.Condition) (bool, error) {
		return m.reader.HasMatch(ctx, name, &vectord.Filter{Must: among, Should: oneOf})
	}
	if timed, err := exists(ending, OnField("valid_from", later), supersededLater); err != nil || !timed {
		return []vectord.Condition{notSuperseded}, err
	}
	current := []vectord.Condition{notSuperseded, validAfter(vectord.Datetime(now * 1000))}
	if planned, err := exists(OnField("valid_from", later), supersededLater); err != nil || !planned {
		return current, err
	}
	return []vectord.Condition{validSince(soon), {Filter: &vectord.Filter{
		Should: []vectord.Condition{{Filter: &vectord.Filter{Must: current}}, supersededLater}}}}, nil
}

// presentUntil returns the latest beginning of a memory that counts as valid now.
func presentUntil(now int64) vectord.Datetime {
	return vectord.Datetime((now/vectord.MemoryClockMillis + 2) * vectord.MemoryClockMillis * 1000)
}

// SelectedMemories selects the memories of a kind and of a scope. If the scope names no user, it
// selects the memories that belong to no user, or to any if allUsers is true. Other empty parts of
// the scope match everything.
func SelectedMemories(scope vectord.MemoryScope, kind vectord.MemoryKind, allUsers bool) *vectord.Filter {
	f := AnyMemory()
	if kind != "" {
		f = &vectord.Filter{Must: []vectord.Condition{Equals("kind", string(kind))}}
	}
	for _, key := range scope.Keys() {
		if key.Value != "" {
			f.Must = append(f.Must, Equals(key.Path, key.Value))
		}
	}
	if scope.UserID == "" && !allUsers {
		f.Must = append(f.Must, vectord.Condition{IsEmpty: "scope.user_id"})
	}
	return f
}

// currentMemories selects the memories of exactly this scope that are valid now or later.
func currentMemories(scope vectord.MemoryScope, now int64) *vectord.Filter {
	f := SelectedMemories(scope, "", true)
	for _, key := range scope.Keys() {
		if key.Value == "" {
			f.Must = append(f.Must, vectord.Condition{IsEmpty: key.Path})
		}
	}
	f.Must = append(f.Must, notSuperseded, validAfter(vectord.Datetime(now*1000)))
	return f
}

// OnField returns a condition on a payload field.
func OnField(key string, c vectord.FieldCondition) vectord.Condition {
	c.Key = key
	return vectord.Condition{Field: &c}
}

func stringScalar(s string) vectord.Scalar {
	return vectord.Scalar{Kind: vectord.ScalarString, String: s}
}

// Equals returns a condition that a payload field has this value.
func Equals(key, value string) vectord.Condition {
	return OnField(key, vectord.FieldCondition{Match: &vectord.Match{Value: new(stringScalar(value))}})
}

// validSince holds for memories whose period of validity has begun at a time, or has no beginning.
func validSince(t vectord.Datetime) vectord.Condition {
	return orEmpty("valid_from", vectord.DatetimeRange{LTE: &t})
}

// validAfter holds for memories whose period of validity ends after a time, or never.
func validAfter(t vectord.Datetime) vectord.Condition {
	return orEmpty("valid_to", vectord.DatetimeRange{GT: &t})
}

// orEmpty returns a condition that holds if the time at a payload path is in the range or missing.
func orEmpty(key string, within vectord.DatetimeRange) vectord.Condition {
	return vectord.Condition{Filter: &vectord.Filter{Should: []vectord.Condition{
		{IsEmpty: key}, OnField(key, vectord.FieldCondition{Datetime: &within})}}}
}

// memoryUse contains the payload fields that change when a memory is used.
type memoryUse struct {
	Uses     uint64           `json:"uses"`
	LastUsed vectord.Datetime `json:"last_used_at"`
}

// Touches returns operations that count one more use of each memory. Memories with the same number
// of uses share an operation.
func Touches(memories []vectord.Memory, now vectord.Datetime) (ops []vectord.Operation, err error) {
	slices.SortStableFunc(memories, func(a, b vectord.Memory) int { return cmp.Compare(a.Uses, b.Uses) })
	for i := range memories {
		if i == 0 || memories[i].Uses != memories[i-1].Uses {
			object, err := json.Marshal(memoryUse{memories[i].Uses + 1, now})
			if err != nil {
				return nil, err
			}
			ops = append(ops, vectord.Operation{Kind: vectord.OpSetPayload, Filter: AnyMemory(), Payload: object})
		}
		op := &ops[len(ops)-1]
		op.IDs = append(op.IDs, *memories[i].ID)
	}
	return ops, nil
}

// Pins returns operations that pin memories or unpin them.
func Pins(memories []vectord.Memory, pinned bool) []vectord.Operation {
	ids := make([]vectord.PointID, len(memories))
	for i := range memories {
		ids[i] = *memories[i].ID
	}
	ops := []vectord.Operation{{Kind: vectord.OpSetPayload, IDs: ids, Payload: fmt.Appendf(nil, `{"pinned":%t}`, pinned)}}
	if pinned {
		ops = append(ops, vectord.Operation{Kind: vectord.OpSetExpiry, IDs: ids})
	}
	return ops
}

// Read reads the points with these ids and returns those that are memories.
func (m *Memories) Read(ctx context.Context, col *catalog.Collection,
	ids []vectord.PointID) (found []vectord.Memory, err error) {
	filter, err := col.CompileFilter(AnyMemory())
	if err != nil {
		return nil, err
	}
	of := m.reader.Of(col)
	err = of.Each(ctx, of.Request(filter), ids, vectord.Selection{Payload: true}, func(p shard.Point) error {
		m := memoryOf(p.Payload)
		m.ID = new(p.ID)
		found = append(found, m)
		return nil
	})
	return found, err
}
