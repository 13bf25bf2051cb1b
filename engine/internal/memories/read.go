package memories

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
	"github.com/vectord/vectord/storage"
)

// Search implements Coordinator.SearchMemories, but does not count the uses of the memories.
func (m *Memories) Search(ctx context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	return m.search(ctx, name, q, onlyMemories, new(Outcome))
}

// Outcome is what a search has learned besides its hits.
type Outcome struct {
	// Lost says that some of the best points were deleted after they were ranked, so that worse ones
	// have taken their places.
	Lost   atomic.Bool
	Counts relevance.Counts // only of a search by text
	Seen   Seen             // only of a search by text
}

// SearchTexts is like Search for all points that match q.Filter. They need the payload keys "text"
// and "kind", but need not be memories.
func (m *Memories) SearchTexts(ctx context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, *Outcome, error) {
	outcome := new(Outcome)
	hits, err := m.search(ctx, name, q, allTexts, outcome)
	return hits, outcome, err
}

// corpus says which points a search covers.
type corpus int

const (
	onlyMemories corpus = iota
	allTexts
)

func (m *Memories) search(ctx context.Context, name string, q api.MemoryQuery, in corpus, outcome *Outcome) ([]backend.MemoryHit, error) {
	col, err := m.reader.Readable(ctx, name, nil, 1)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(col.NeedsOneKey("memories"), q.Check()); err != nil {
		return nil, err
	}
	if q.Weights == (api.MemoryWeights{}) {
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
	filter := q.Filter
	if in == onlyMemories {
		q.Filter = schema.Both(q.Filter, m.withoutTenants(col, q.Filter)) // remote shards get q
		if filter, err = m.filterOf(ctx, name, &q); err != nil {
			return nil, err
		}
	}
	nearest := api.Query{Nearest: &api.Example{Vector: *v}, Using: q.Using, Filter: filter, Limit: q.Limit}
	if err := col.Strict().Query(&nearest); err != nil && !reqctx.Composed(ctx) {
		return nil, err
	}
	byText := q.Vector == nil && spec.Kind == api.DenseVector // a sparse vector has the words already
	if weighted(&q) && !byText {
		nearest.Limit = api.MaxMemoryCandidates
	}
	s, err := m.reader.NewSearch(ctx, col, &nearest)
	wordsOnly := byText && api.CodeOf(err) == api.CodeNothingToEmbed && text.HasWord(q.Text)
	if wordsOnly { // a search needs some vector, which then does not count
		nearest.Nearest = &api.Example{Vector: api.Vector{Kind: api.TextVector, Text: &api.Document{Text: query.ProbeText, Model: v.Text.Model}}}
		s, err = m.reader.NewSearch(ctx, col, &nearest)
	}
	if err != nil {
		return nil, err
	}
	m.reader.Searching.Add(1)
	defer m.reader.Searching.Add(-1)
	r := memoryRanking{search: s, query: &q, selection: selection, scored: new(atomic.Int64), outcome: outcome,
		corpus: in, wordsOnly: wordsOnly, searches: m.metrics.searches}
	if byText {
		return m.searchText(ctx, r, v.Text)
	}
	return r.allShards(ctx)
}

// view returns a collection or a tenant's view, or an error if it cannot have memories.
func (m *Memories) view(name string) (*catalog.Collection, error) {
	col, err := m.reader.Catalog.View(name)
	if err != nil {
		return nil, err
	}
	return col, col.NeedsOneKey("memories")
}

// weighted reports whether more than the relevance counts.
func weighted(q *api.MemoryQuery) bool {
	return q.Weights.Recency != 0 || q.Weights.Importance != 0
}

// memoryRanking ranks the memories that a query finds, in one shard or in all.
type memoryRanking struct {
	search    *query.Search
	query     *api.MemoryQuery
	corpus    corpus
	selection schema.Selection
	scored    *atomic.Int64 // number of memories scored so far in all local shards
	outcome   *Outcome
	wordsOnly bool // the model makes no vector of the question
	ranked    []rankedMemory
	searches  *prometheus.CounterVec
}

type rankedMemory struct {
	id         api.PointID
	score      float64
	parts      api.MemoryParts // without recency and importance, unless they have a weight
	start, end int             // of the best passage; 0 for a short text
}

// allShards ranks the memories of every shard, and returns the best memories of all shards.
func (r memoryRanking) allShards(ctx context.Context) ([]backend.MemoryHit, error) {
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
	found, err := query.Ask(r.search.Shards, func(_ int, s query.Shard) ([]backend.MemoryHit, error) {
		return s.Memories(ctx, &asked, func(local *shard.Shard) ([]backend.MemoryHit, error) { return r.rank(ctx, local) })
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
	slices.SortFunc(hits, func(a, b backend.MemoryHit) int {
		return cmp.Or(cmp.Compare(b.Score, a.Score), a.ID.Compare(b.ID))
	})
	return hits[:min(len(hits), r.query.Limit)], nil
}

// rank returns the best memories of a local shard.
func (r memoryRanking) rank(ctx context.Context, s *shard.Shard) ([]backend.MemoryHit, error) {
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
	similar := make([]rankedMemory, len(hits))
	for i := range hits {
		similar[i] = similarMemory(hits[i].ID, shard.Similarity(s.Order, hits[i].Score))
	}
	return r.addAll(ctx, similar)
}

func similarMemory(id api.PointID, similarity float64) rankedMemory {
	return rankedMemory{id: id, score: similarity, parts: api.MemoryParts{Similarity: similarity}}
}

// addAll calls add for each memory. It reads their payloads only if the scores depend on them.
func (r *memoryRanking) addAll(ctx context.Context, all []rankedMemory) error {
	ids := make([]api.PointID, 0, len(all))
	for _, m := range all {
		if weighted(r.query) {
			ids = append(ids, m.id)
		} else {
			r.add(m, nil)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return r.search.Each(ctx, &r.search.Search.Request, ids, api.Selection{Payload: true}, func(p shard.Point) error {
		for all[0].id != p.ID {
			all = all[1:] // it was deleted
		}
		r.add(all[0], p.Payload)
		return nil
	})
}

// scoreAll scores all matching memories of a shard.
func (r *memoryRanking) scoreAll(ctx context.Context, shard *shard.Shard) (err error) {
	s := r.search
	wrong := shard.EachVector(ctx, &s.Search, s.Filter, func(id api.PointID, row storage.PointRow, v *api.Vector) bool {
		if r.scored.Add(1) > api.MaxMemoryCandidates {
			err = query.ErrNotAll
			return false
		}
		if similarity, ok := s.SimilarityTo(v); ok {
			r.add(similarMemory(id, similarity), row.Payload)
		}
		return true
	})
	return cmp.Or(wrong, err)
}

// add gets a memory whose score is its relevance. It applies the weights, for which it needs the
// payload, and appends the memory to r.ranked if its score reaches the minimum.
func (r *memoryRanking) add(m rankedMemory, object []byte) {
	if weighted(r.query) {
		m.parts = r.completeParts(m.parts, object)
	}
	m.score = r.query.Weights.Score(m.score, m.parts)
	if r.query.MinScore == nil || m.score >= *r.query.MinScore {
		r.ranked = append(r.ranked, m)
	}
}

// completeParts adds the recency and the importance of a memory to the parts of its score. A memory
// without a creation time has the recency 0, and a pinned memory always has the recency 1. A memory
// without an importance has DefaultImportance.
func (r *memoryRanking) completeParts(p api.MemoryParts, object []byte) api.MemoryParts {
	q, m, now := r.query, memoryOf(object), api.Datetime(r.search.Now*1000)
	p.Importance = api.DefaultImportance
	if m.Importance != nil {
		p.Importance = *m.Importance
	}
	since := m.Created
	if q.Of == api.RecencyOfLastUsed && m.LastUsed != 0 {
		since = m.LastUsed
	}
	if m.Pinned {
		p.Recency = 1
	} else if since != 0 {
		halfLife := cmp.Or(q.HalfLife, api.DefaultMemoryHalfAge)
		p.Recency = math.Exp2(-float64(max(now-since, 0)) / 1000 / float64(halfLife))
	}
	return p
}

// hits returns the best memories. Each has the payload and vectors that the request selects.
func (r *memoryRanking) hits(ctx context.Context) ([]backend.MemoryHit, error) {
	slices.SortFunc(r.ranked, func(a, b rankedMemory) int {
		return cmp.Or(cmp.Compare(b.score, a.score), a.id.Compare(b.id))
	})
	ranked := make([]api.Hit, len(r.ranked))
	of := make(map[api.PointID]*rankedMemory, len(r.ranked))
	for i := range r.ranked {
		ranked[i].ID = r.ranked[i].id
		of[r.ranked[i].id] = &r.ranked[i]
	}
	best := *r.search
	best.Query = &api.Query{Limit: r.query.Limit}
	var err error
	if best.Selection, err = best.Collection.CompileSelection(api.Selection{Payload: true,
		Vectors: r.selection.Vectors, VectorNames: r.selection.VectorNames}); err != nil {
		return nil, err
	}
	found, err := best.Complete(ctx, ranked)
	if !slices.EqualFunc(found, ranked[:min(len(ranked), r.query.Limit)], func(a, b api.Hit) bool { return a.ID == b.ID }) {
		r.outcome.Lost.Store(true)
	}
	hits := make([]backend.MemoryHit, len(found))
	for i := 0; i < len(found) && err == nil; i++ {
		hits[i], err = r.hit(of[found[i].ID], found[i].Record)
	}
	return hits, err
}

// hit explains a memory's score, and reduces its whole payload to the selected parts.
func (r *memoryRanking) hit(m *rankedMemory, record api.Record) (h backend.MemoryHit, err error) {
	h = backend.MemoryHit{Record: record, Score: m.score, Parts: m.parts}
	if !weighted(r.query) {
		h.Parts = r.completeParts(m.parts, record.Payload)
	}
	if m.end > 0 {
		if s := statementOf(record.Payload).Text; m.end <= len(s) { // the text may just have changed
			h.Passage = &api.Passage{Start: m.start, End: m.end, Text: strings.ToValidUTF8(s[m.start:m.end], "")}
		}
	}
	h.Payload = nil
	if r.selection.Payload {
		h.Payload, err = r.selection.Paths.Of(record.Payload)
		hideInternal(&h.Record)
	}
	return h, err
}

// memoryOf reads the times, the importance, the number of uses, the pin and the scope of a stored
// memory. A client may have changed the payload with the points API, so fields with unexpected
// types count as missing.
func memoryOf(object []byte) (m api.Memory) {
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
	m.Scope = api.MemoryScope{UserID: scope("user_id"), AgentID: scope("agent_id"),
		SessionID: scope("session_id"), RunID: scope("run_id")}
	return m
}

// statementOf reads the text of a stored memory and its period of validity.
func statementOf(object []byte) (m api.Memory) {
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

// internalKeys are the payload keys that are of no use to clients. Nothing writes or reads the
// second one, but stored memories may have it (see format.md).
var (
	internalKeys     = []string{api.PassagesKey, "_original_valid_to"}
	internalPaths, _ = payload.ParsePaths(internalKeys)
)

// hideInternal removes the internal keys from a payload.
func hideInternal(r *api.Record) {
	inPayload := func(key string) bool { return bytes.Contains(r.Payload, []byte(key)) }
	if !slices.ContainsFunc(internalKeys, inPayload) {
		return
	}

	if object, err := payload.DeleteKeys(r.Payload, internalPaths); err == nil {
		r.Payload = object
	}
}

// The next functions return filters that select only memories, no other points.

// AnyMemory selects all memories.
func AnyMemory() *api.Filter {
	kinds := []api.Scalar{}
	for _, kind := range api.MemoryKinds() {
		kinds = append(kinds, stringScalar(string(kind)))
	}
	return &api.Filter{Must: []api.Condition{
		OnField("kind", api.FieldCondition{Match: &api.Match{Any: &kinds}})}}
}

// filterOf selects the memories that a query may return.
func (m *Memories) filterOf(ctx context.Context, name string, q *api.MemoryQuery) (*api.Filter, error) {
	f := SelectedMemories(q.Scope, q.Kind, q.AllUsers)
	superseded := q.AsOf != 0
	if q.IncludeSuperseded != nil {
		superseded = *q.IncludeSuperseded
	}
	if q.AsOf != 0 {
		if !superseded {
			f.Must = append(f.Must, notSuperseded)
		}
		f.Must = append(f.Must, beganBy(q.AsOf), validAfter(q.AsOf))
	} else if !superseded {
		valid, err := m.validNow(ctx, name, f.Must)
		if err != nil {
			return nil, err
		}
		f.Must = append(f.Must, valid...)
	}
	return schema.Both(f, q.Filter), nil
}

var (
	notSuperseded = api.Condition{IsEmpty: "superseded_by"}
	isMessage     = api.Equals("kind", string(api.MemoryMessage))
)

// validNow returns the conditions that select the valid memories among the given ones. A memory
// begins a little early, because the clock of the client that wrote it may be ahead. The memory
// that it supersedes ends just as early, so a search finds exactly one of them.
//
// Shards remember the matches of a filter, but a filter with the present time is always new. So the
// conditions contain a time only if some of the memories need it, and the time for beginnings
// advances in steps.
func (m *Memories) validNow(ctx context.Context, name string, among []api.Condition) ([]api.Condition, error) {
	now := m.reader.Now()
	soon := presentUntil(now)
	later := api.FieldCondition{Datetime: &api.DatetimeRange{GT: &soon}}
	ending := api.Condition{Filter: &api.Filter{Must: []api.Condition{notSuperseded},
		MustNot: []api.Condition{{IsEmpty: "valid_to"}}}}
	supersededLater := api.Condition{Filter: &api.Filter{Must: []api.Condition{OnField("valid_to", later)},
		MustNot: []api.Condition{notSuperseded}}}
	exists := func(oneOf ...api.Condition) (bool, error) {
		return m.reader.HasMatch(ctx, name, &api.Filter{Must: among, Should: oneOf})
	}
	if timed, err := exists(ending, OnField("valid_from", later), supersededLater); err != nil || !timed {
		return []api.Condition{notSuperseded}, err
	}
	current := []api.Condition{notSuperseded, validAfter(api.Datetime(now * 1000))}
	if planned, err := exists(OnField("valid_from", later), supersededLater); err != nil || !planned {
		return current, err
	}
	return []api.Condition{validSince(soon), {Filter: &api.Filter{
		Should: []api.Condition{{Filter: &api.Filter{Must: current}}, supersededLater}}}}, nil
}

// presentUntil returns the latest beginning of a memory that counts as valid now.
func presentUntil(now int64) api.Datetime {
	return api.Datetime((now/api.MemoryClockMillis + 2) * api.MemoryClockMillis * 1000)
}

// SelectedMemories selects the memories of a kind and of a scope. If the scope names no user, it
// selects the memories that belong to no user, or to any if allUsers is true. Other empty parts of
// the scope match everything.
func SelectedMemories(scope api.MemoryScope, kind api.MemoryKind, allUsers bool) *api.Filter {
	f := AnyMemory()
	if kind != "" {
		f = &api.Filter{Must: []api.Condition{api.Equals("kind", string(kind))}}
	}
	for _, key := range scope.Keys() {
		if key.Value != "" {
			f.Must = append(f.Must, api.Equals(key.Path, key.Value))
		}
	}
	if scope.UserID == "" && !allUsers {
		f.Must = append(f.Must, api.Condition{IsEmpty: "scope.user_id"})
	}
	return f
}

// currentMemories selects the memories of exactly this scope that are valid now or later. It leaves
// out messages, because a fact is no duplicate of the words in which somebody has said it.
func currentMemories(scope api.MemoryScope, now int64) *api.Filter {
	f := SelectedMemories(scope, "", true)
	for _, key := range scope.Keys() {
		if key.Value == "" {
			f.Must = append(f.Must, api.Condition{IsEmpty: key.Path})
		}
	}
	f.Must = append(f.Must, notSuperseded, validAfter(api.Datetime(now*1000)))
	f.MustNot = append(f.MustNot, isMessage)
	return f
}

// OnField returns a condition on a payload field.
func OnField(key string, c api.FieldCondition) api.Condition {
	c.Key = key
	return api.Condition{Field: &c}
}

func stringScalar(s string) api.Scalar {
	return api.Scalar{Kind: api.ScalarString, String: s}
}

// validSince holds for memories whose period of validity has begun at a time, or has no beginning.
func validSince(t api.Datetime) api.Condition {
	return orEmpty("valid_from", api.DatetimeRange{LTE: &t})
}

// beganBy is like validSince, but a memory without a beginning begins when it was created.
func beganBy(t api.Datetime) api.Condition {
	by := api.DatetimeRange{LTE: &t}
	created := api.Filter{Must: []api.Condition{{IsEmpty: "valid_from"}, orEmpty(CreatedPath, by)}}
	return api.Condition{Filter: &api.Filter{Should: []api.Condition{
		OnField("valid_from", api.FieldCondition{Datetime: &by}), {Filter: &created}}}}
}

// validAfter holds for memories whose period of validity ends after a time, or never.
func validAfter(t api.Datetime) api.Condition {
	return orEmpty("valid_to", api.DatetimeRange{GT: &t})
}

// orEmpty returns a condition that holds if the time at a payload path is in the range or missing.
func orEmpty(key string, within api.DatetimeRange) api.Condition {
	return api.Condition{Filter: &api.Filter{Should: []api.Condition{
		{IsEmpty: key}, OnField(key, api.FieldCondition{Datetime: &within})}}}
}
