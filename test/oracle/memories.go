package oracle

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// memoryAttempt is a write of memories with an idempotency key.
type memoryAttempt struct {
	collection string
	memories   []api.Memory
	dedup      *api.MemoryDedup
	results    []api.MemoryResult
}

// remembered is a memory with the point that holds it.
type remembered struct {
	api.Memory
	id    api.PointID
	point point
}

// memories returns all memories of the collection, in ascending order of their ids.
func (c *collection) memories() (out []remembered) {
	for id, p := range c.points {
		m, err := api.ParseMemory(encodePayload(p.payload))
		if err == nil && slices.Contains(api.MemoryKinds(), m.Kind) {
			out = append(out, remembered{m, id, p})
		}
	}
	slices.SortFunc(out, func(a, b remembered) int { return a.id.Compare(b.id) })
	return out
}

// like returns the similarity of two vectors for a search of memories. For every distance, a larger
// value means that the vectors are nearer.
func (c *collection) like(using string, a, b *api.Vector) (float64, bool) {
	d := c.distance(using)
	value, ok := c.similarity(using, new(c.weighed(using, *a, nil)), b)
	score := shown(d, value)
	if d == api.Euclid || d == api.Manhattan {
		value = 1 / (1 + score)
	}
	return value, ok
}

// keep writes a memory to its point.
func (c *collection) keep(r remembered, version uint64) error {
	payload, err := json.Marshal(r.Memory)
	if err != nil {
		return err
	}
	merged, err := decodePayload(payload)
	if err != nil {
		return err
	}
	r.point.payload = maps.Clone(r.point.payload)
	if r.point.payload == nil {
		r.point.payload = map[string]any{}
	}
	maps.Copy(r.point.payload, merged)
	r.point.version, r.point.expires = version, r.Expires
	c.points[r.id] = r.point
	return nil
}

// StoreMemories writes memories one after the other. Each memory must have a vector, because a
// Model cannot embed texts.
func (m *Model) StoreMemories(_ context.Context, name string, memories []api.Memory, dedup *api.MemoryDedup, o api.WriteOptions) ([]api.MemoryResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	if first, ok := m.stored[o.IdempotencyKey]; ok && o.IdempotencyKey != "" {
		if first.collection != name || !reflect.DeepEqual(first.memories, memories) || !reflect.DeepEqual(first.dedup, dedup) {
			return nil, api.Errorf(api.KindUnprocessable,
				"Idempotency-Key %q was used with another request", o.IdempotencyKey)
		}
		return first.results, nil
	}
	if len(memories) == 0 || len(memories) > api.MaxMemories {
		return nil, api.Errorf(api.KindUnprocessable, "%d memories", len(memories))
	}
	if err := dedup.Check(); err != nil {
		return nil, err
	}
	news := make([]remembered, len(memories))
	ours := map[api.PointID]bool{}
	for i := range memories {
		given := c.corrected(memories[i])
		if given.Created == 0 && given.Scope.SessionID != "" {
			given.Created = api.Datetime(m.now()*1000 + int64(i))
		}
		if news[i], err = c.newMemory(&given, m.now(), m.operations+uint64(i)); err != nil {
			return nil, err
		}
		if ours[news[i].id] {
			return nil, api.Errorf(api.KindInvalid, "id %s is given twice", news[i].id)
		}
		ours[news[i].id] = true
		if _, taken := c.points[news[i].id]; taken && !news[i].repeats(c.memory(&news[i].id)) {
			return nil, api.Errorf(api.KindConflict, "id: %s belongs to another memory or point", news[i].id)
		}
	}
	m.operations++
	var results []api.MemoryResult
	written, unchanged := map[api.PointID]bool{}, maps.Clone(c.points)
	request := requestOf(memories)
	for i, r := range news {
		var skippedFor *api.MemoryResult
		if earlier := c.skips[request]; earlier != nil && isSkip(earlier[i]) {
			skippedFor = &earlier[i]
		}
		result, err := m.store(c, r, dedup, skippedFor, func(id api.PointID) bool { return ours[id] && !written[id] })
		if err != nil {
			c.points = unchanged
			return nil, err
		}
		written[result.ID] = true
		results = append(results, result)
	}
	c.recordSkips(request, results)
	if o.IdempotencyKey != "" {
		m.stored[o.IdempotencyKey] = memoryAttempt{name, memories, dedup, results}
	}
	return results, nil
}

// requestOf returns what makes two requests the same without an idempotency key, or "" if the
// client has chosen no id.
func requestOf(memories []api.Memory) (request string) {
	if !slices.ContainsFunc(memories, func(m api.Memory) bool { return m.ID != nil }) {
		return ""
	}
	for _, m := range memories {
		request += fmt.Sprintf("%v %v %q %q\n", m.ID, m.Supersedes, m.Scope, m.Text)
	}
	return request
}

func isSkip(r api.MemoryResult) bool {
	return r.Outcome == api.MemorySkipped || r.Outcome == api.MemoryRefreshed
}

// recordSkips keeps the results of a request when it first skips a memory.
func (c *collection) recordSkips(request string, results []api.MemoryResult) {
	if request == "" || c.skips[request] != nil || !slices.ContainsFunc(results, isSkip) {
		return
	}
	if c.skips == nil {
		c.skips = map[string][]api.MemoryResult{}
	}
	c.skips[request] = results
}

// correctedDuplicate returns the memory with an id if it says the same as r, and has a successor.
func (c *collection) correctedDuplicate(r *remembered, id api.PointID) *remembered {
	old := c.memory(&id)
	if !r.repeats(old) || c.successor(old) == nil {
		return nil
	}
	return old
}

// corrected returns a copy of m. Fields that are missing in m are copied from the memory that m
// supersedes, or from m as it is stored already.
func (c *collection) corrected(m api.Memory) api.Memory {
	old := c.corrects(&m)
	if old == nil {
		return m
	}
	if own := c.memory(m.ID); own != nil && refersTo(own.Supersedes, old.id) {
		old = own
	}

	if m.Scope == (api.MemoryScope{}) {
		m.Scope = old.Scope
	}
	m.Kind, m.Importance = cmp.Or(m.Kind, old.Kind), cmp.Or(m.Importance, old.Importance)
	if m.Kind == api.MemoryMessage {
		m.Created = cmp.Or(m.Created, old.Created)
	}
	if m.Metadata == nil {
		m.Metadata = old.Metadata
	}
	if m.TTL == 0 && m.Expires == 0 {
		if m.Pinned = m.Pinned || old.Pinned; !m.Pinned {
			m.Expires = old.point.expires
		}
	}
	return m
}

// memory returns the memory with an id, or nil if there is none.
func (c *collection) memory(id *api.PointID) *remembered {
	for _, r := range c.memories() {
		if refersTo(id, r.id) {
			return &r
		}
	}
	return nil
}

func refersTo(link *api.PointID, id api.PointID) bool { return link != nil && *link == id }

// successor returns the memory that has replaced r, if it still exists.
func (c *collection) successor(r *remembered) *remembered {
	if next := c.memory(r.SupersededBy); next != nil && refersTo(next.Supersedes, r.id) {
		return next
	}
	return nil
}

// repeats reports whether r is the same memory as a stored one, which may be nil.
func (r *remembered) repeats(stored *remembered) bool {
	return stored != nil && api.SameText(stored.Text, r.Text) && stored.Scope == r.Scope &&
		(r.Supersedes == nil || refersTo(stored.Supersedes, *r.Supersedes))
}

// corrects returns the memory that m supersedes. It returns nil if there is none, or if another
// memory has already superseded it.
func (c *collection) corrects(m *api.Memory) *remembered {
	old := c.memory(m.Supersedes)
	if old == nil {
		return nil
	}
	if next := c.successor(old); next != nil && !refersTo(m.ID, next.id) {
		return nil
	}
	return old
}

func (c *collection) newMemory(given *api.Memory, now int64, number uint64) (r remembered, err error) {
	if err := given.Check(); err != nil {
		return r, err
	}
	if given.Vector == nil {
		return r, api.Errorf(api.KindInvalid, "model: missing, and none makes a vector of a text here")
	}
	v, err := c.vector(given.Using, *given.Vector)
	if err != nil {
		return r, err
	}
	r = remembered{Memory: *given, id: api.UUIDID([16]byte{8: byte(number >> 8), 15: byte(number)}),
		point: point{vectors: map[string]api.Vector{given.Using: v}}}
	if given.ID != nil {
		r.id = *given.ID
	}
	r.Kind, r.Created = cmp.Or(r.Kind, api.MemorySemantic), cmp.Or(r.Created, api.Datetime(now*1000))
	if r.Importance == nil {
		importance := api.DefaultImportance
		r.Importance = &importance
	}
	if r.TTL > 0 {
		r.Expires = now + r.TTL
	}
	return r, nil
}

// store writes one memory. Deduplication ignores an existing memory if passed returns true for its
// id. skippedFor, if not nil, is the result of r when the same request was sent before.
func (m *Model) store(c *collection, r remembered, dedup *api.MemoryDedup, skippedFor *api.MemoryResult,
	passed func(api.PointID) bool) (api.MemoryResult, error) {
	result := api.MemoryResult{ID: r.id, Outcome: api.MemoryCreated}
	now, before := api.Datetime(m.now()*1000), c.memory(&r.id)
	var other *remembered
	action := api.DedupSupersede
	if r.Supersedes != nil {
		other = c.corrects(&r.Memory)
		if other == nil || other.Scope != r.Scope {
			return result, api.Errorf(api.KindConflict, "supersedes: %s", r.Supersedes)
		}
	} else if dedup != nil {
		action = dedup.Action
		other, result.Similarity = c.duplicate(&r, dedup, m.now(), func(id api.PointID) bool {
			return passed(id) || before != nil && !(action == api.DedupSupersede && refersTo(before.Supersedes, id) ||
				action == api.DedupLink && refersTo(before.LinkedTo, id))
		})

		maySkip := before == nil && !action.BySimilarity()
		if other == nil && maySkip && skippedFor != nil {
			if other = c.correctedDuplicate(&r, skippedFor.ID); other != nil {
				result.Similarity = skippedFor.Similarity
			}
		}
	}
	switch {
	case other == nil:
	case action == api.DedupLink:
		result.Outcome, result.LinkedTo, r.LinkedTo = api.MemoryLinked, &other.id, &other.id
	case action == api.DedupSupersede:
		result.Outcome, result.Superseded = api.MemorySuperseded, &other.id
		r.Pinned = r.Pinned || other.Pinned && r.Expires == 0
		r.ValidFrom = cmp.Or(r.ValidFrom, max(min(r.Created, now), other.ValidFrom))
		if other.Supersedes != nil && other.ValidFrom > max(r.ValidFrom, presentUntil(m.now())) {
			return result, api.Errorf(api.KindConflict, "valid_from: before that of %s", other.id)
		}
		r.Supersedes, other.SupersededBy, other.Expires = &other.id, &r.id, other.point.expires
	default:
		result.ID, result.Outcome = other.id, api.MemorySkipped
		if action == api.DedupRefresh {
			result.Outcome = api.MemoryRefreshed
			other.Uses++
			other.LastUsed, other.Importance = now, new(max(*other.Importance, *r.Importance))
		}
		other.Pinned = other.Pinned || r.Pinned
		if other.point.expires != 0 && r.Expires != 0 {
			other.Expires = max(other.point.expires, r.Expires)
		}
		return result, c.keep(*other, m.operations)
	}
	if before != nil {
		r.Pinned, r.LinkedTo = r.Pinned || before.Pinned && r.Expires == 0, cmp.Or(r.LinkedTo, before.LinkedTo)
		if before.Supersedes != nil {
			r.Supersedes, r.ValidFrom = before.Supersedes, before.ValidFrom
		}
		if c.successor(before) != nil {
			r.SupersededBy, r.ValidTo = before.SupersededBy, before.ValidTo
		}
	}
	if result.Superseded != nil {
		if other.ValidTo == 0 || other.ValidTo > r.ValidFrom {
			other.ValidTo = r.ValidFrom
		}
		if err := c.keep(*other, m.operations); err != nil {
			return result, err
		}
	}
	return result, c.keep(r, m.operations)
}

// duplicate returns the stored memory that dedup pairs with r, and their similarity. It ignores a
// memory if the function passed returns true for its id.
func (c *collection) duplicate(r *remembered, dedup *api.MemoryDedup, now int64, passed func(api.PointID) bool) (*remembered, *float32) {
	var other *remembered
	best, given := math.Inf(-1), r.point.vectors[r.Using]
	for _, old := range c.memories() {
		v, ok := old.point.vectors[r.Using]
		if old.Kind == api.MemoryMessage {
			continue
		}
		if !ok || old.Scope != r.Scope || old.SupersededBy != nil || !old.Current(now) || passed(old.id) {
			continue
		}
		similarity, ok := c.like(r.Using, &given, &v)
		same := api.SameText(old.Text, r.Text) && old.Covers(&r.Memory, now)
		if dedup.Action.BySimilarity() {
			same = similarity >= cmp.Or(dedup.Threshold, api.DefaultDedupSimilar)-1e-6 &&
				(dedup.Action == api.DedupLink || api.Restates(r.Text, old.Text))
		}
		if ok && same && similarity > best {
			best, other = similarity, &old
		}
	}
	if other == nil {
		return nil, nil
	}
	return other, new(float32(best))
}

// SearchMemories scores every matching memory.
func (m *Model) SearchMemories(_ context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	if err := q.Check(); err != nil {
		return nil, err
	}
	if q.Vector == nil {
		return nil, api.Errorf(api.KindInvalid, "model: missing, and none makes a vector of a text here")
	}
	given, err := c.vector(q.Using, *q.Vector)
	if err != nil {
		return nil, err
	}
	pick, err := c.picker(q.Select)
	if err != nil {
		return nil, err
	}
	if q.Weights == (api.MemoryWeights{}) {
		q.Weights.Similarity = 1
	}
	hits := []backend.MemoryHit{}
	found := map[api.PointID]remembered{}
	for _, r := range c.memories() {
		v, ok := r.point.vectors[q.Using]
		if !ok || !c.asked(&r, &q, m.now()) {
			continue
		}
		similarity, ok := c.like(q.Using, &given, &v)
		if !ok {
			continue
		}
		hit := backend.MemoryHit{Record: pick(r.id, r.point),
			Parts: api.MemoryParts{Similarity: similarity, Importance: *r.Importance}}
		since := r.Created
		if q.Of == api.RecencyOfLastUsed && r.LastUsed != 0 {
			since = r.LastUsed
		}
		halfLife := float64(cmp.Or(q.HalfLife, api.DefaultMemoryHalfAge))
		hit.Parts.Recency = math.Pow(0.5, max(0, float64(m.now())-float64(since)/1000)/halfLife)
		if r.Pinned {
			hit.Parts.Recency = 1
		}
		hit.Score = q.Weights.Score(similarity, hit.Parts)
		if q.MinScore == nil || hit.Score >= *q.MinScore {
			hits = append(hits, hit)
			found[r.id] = r
		}
	}
	slices.SortStableFunc(hits, func(a, b backend.MemoryHit) int { return cmp.Compare(b.Score, a.Score) })
	hits = hits[:min(len(hits), q.Limit)]
	if q.Touch {
		for _, hit := range hits {
			if err := m.touch(c, found[hit.ID]); err != nil {
				return nil, err
			}
		}
	}
	return hits, nil
}

// ListMemories returns the newest memories first. MemoryPage.Next is the number of memories on this
// page and all pages before it. So it is valid only as long as no memory changes.
func (m *Model) ListMemories(_ context.Context, name string, l api.MemoryList) (page backend.MemoryPage, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return page, err
	}
	if err := l.Check(); err != nil {
		return page, err
	}
	pick, err := c.picker(l.Select)
	if err != nil {
		return page, err
	}
	found := slices.DeleteFunc(c.memories(), func(r remembered) bool {
		if r.Kind == api.MemoryMessage && l.Kind == "" && !l.IncludeMessages {
			return true
		}
		return !c.asked(&r, &api.MemoryQuery{Scope: l.Scope, AllUsers: l.AllUsers, Kind: l.Kind, Filter: l.Filter,
			AsOf: l.AsOf, IncludeSuperseded: l.IncludeSuperseded}, m.now())
	})
	slices.SortStableFunc(found, func(a, b remembered) int { return cmp.Compare(b.Created, a.Created) })
	passed := 0
	if l.After != "" {
		if passed, err = strconv.Atoi(l.After); err != nil {
			return page, api.Errorf(api.KindUnprocessable, "after: %v", err)
		}
	}
	end := min(passed+l.Limit, len(found))
	for _, r := range found[min(passed, end):end] {
		page.Memories = append(page.Memories, pick(r.id, r.point))
	}
	if end < len(found) {
		page.Next = strconv.Itoa(end)
	}
	return page, nil
}

// asked reports whether a memory matches the conditions of a query.
func (c *collection) asked(r *remembered, q *api.MemoryQuery, now int64) bool {
	if !r.in(q.Scope, q.AllUsers) || q.Kind != "" && r.Kind != q.Kind || q.Filter != nil && !matches(q.Filter, c.seen(r.id, r.point)) {
		return false
	}
	hidden := q.AsOf == 0
	if q.IncludeSuperseded != nil {
		hidden = !*q.IncludeSuperseded
	}
	if q.AsOf != 0 {
		return !(hidden && r.SupersededBy != nil) &&
			cmp.Or(r.ValidFrom, r.Created) <= q.AsOf && (r.ValidTo == 0 || r.ValidTo > q.AsOf)
	}
	soon := presentUntil(now)
	return !hidden || r.ValidFrom <= soon && r.Current(now) && (r.SupersededBy == nil || r.ValidTo > soon)
}

// presentUntil returns the latest beginning of a memory that counts as valid now.
func presentUntil(now int64) api.Datetime {
	return api.Datetime((now - now%api.MemoryClockMillis + 2*api.MemoryClockMillis) * 1000)
}

// in reports whether a scope selects a memory, see api.MemoryScope.
func (r *remembered) in(scope api.MemoryScope, allUsers bool) bool {
	if scope.UserID == "" && !allUsers && r.Scope.UserID != "" {
		return false
	}
	own := r.Scope.Keys()
	for i, key := range scope.Keys() {
		if key.Value != "" && own[i].Value != key.Value {
			return false
		}
	}
	return true
}

func (m *Model) touch(c *collection, r remembered) error {
	m.operations++
	r.Uses++
	r.LastUsed, r.Expires = api.Datetime(m.now()*1000), r.point.expires
	return c.keep(r, m.operations)
}

// TouchMemories counts one use of each memory.
func (m *Model) TouchMemories(_ context.Context, name string, ids []api.PointID) (touched int, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return 0, err
	}
	if len(ids) == 0 {
		return 0, api.Errorf(api.KindUnprocessable, "ids: 0 ids")
	}
	for _, r := range c.memories() {
		if slices.Contains(ids, r.id) {
			if err := m.touch(c, r); err != nil {
				return touched, err
			}
			touched++
		}
	}
	return touched, nil
}

// PinMemories pins memories or unpins them.
func (m *Model) PinMemories(_ context.Context, name string, ids []api.PointID, pinned bool) (changed int, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return 0, err
	}
	if len(ids) == 0 {
		return 0, api.Errorf(api.KindUnprocessable, "ids: 0 ids")
	}
	m.operations++
	for _, r := range c.memories() {
		if !slices.Contains(ids, r.id) {
			continue
		}
		r.Pinned, r.Expires = pinned, r.point.expires
		if pinned {
			r.Expires = 0
		}
		if err := c.keep(r, m.operations); err != nil {
			return changed, err
		}
		if !pinned { // the JSON of a memory omits false, so the method keep has left the old value in the payload
			c.points[r.id].payload["pinned"] = false
		}
		changed++
	}
	return changed, nil
}

// MemoryHistory returns a memory with its predecessors and successors.
func (m *Model) MemoryHistory(_ context.Context, name string, id api.PointID) (records []api.Record, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	pick, err := c.picker(api.Selection{Payload: true})
	if err != nil {
		return nil, err
	}
	for _, r := range c.history(id) {
		records = append(records, pick(r.id, r.point))
	}
	return records, nil
}

// history returns the memory with the given id. In the list, its successors come before it, and its
// predecessors after it.
func (c *collection) history(id api.PointID) (all []remembered) {
	first := c.memory(&id)
	if first == nil {
		return nil
	}
	seen := map[api.PointID]bool{}
	for r := first; r != nil && !seen[r.id]; r = c.successor(r) {
		seen[r.id] = true
		all = append([]remembered{*r}, all...)
	}
	return append(all, c.replacedBy(*first)...)
}

// replacedBy returns the memories that r has replaced, directly or indirectly, the newest first.
func (c *collection) replacedBy(r remembered) (all []remembered) {
	seen := map[api.PointID]bool{r.id: true}
	for {
		old := c.memory(r.Supersedes)
		if old == nil || seen[old.id] || !refersTo(old.SupersededBy, r.id) {
			return all
		}
		r, seen[old.id] = *old, true
		all = append(all, r)
	}
}

// ForgetMemories deletes the selected memories.
func (m *Model) ForgetMemories(_ context.Context, name string, s api.MemorySelector) (deleted int, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return 0, err
	}
	if err := s.Check(); err != nil {
		return 0, err
	}
	if s.History {
		for _, id := range slices.Clone(s.IDs) {
			for _, r := range c.memories() {
				if r.id == id {
					for _, old := range c.replacedBy(r) {
						s.IDs = append(s.IDs, old.id)
					}
				}
			}
		}
	}
	for _, r := range c.memories() {
		named := s.IDs == nil && (!r.Pinned || s.IncludePinned) || slices.Contains(s.IDs, r.id)
		if named && r.in(s.Scope, s.AllUsers || s.IDs != nil) && (s.Kind == "" || r.Kind == s.Kind) && (s.Filter == nil || matches(s.Filter, c.seen(r.id, r.point))) {
			delete(c.points, r.id)
			deleted++
		}
	}
	return deleted, nil
}
