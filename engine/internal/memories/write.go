// Package memories ranks memories, and decides how new memories change existing ones.
//
// Memories are points (api.Memory), so reading, filters, expiry and snapshots work on them as
// on all points. A Write makes its decisions before anything is written to the log. Locks prevent
// two writes from deciding about the same memories at the same time. The log contains only
// operations on points. So the code that applies the log does not handle memories specially, and a
// Writer hides where the shards are.
package memories

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// Memories reads and changes the memories that a Reader sees. Any goroutine may call its methods.
// In a cluster, only the leader may change memories, because the locks are in memory.
type Memories struct {
	// AwaitDelivered waits until a distributed collection has the memories of all completed tasks.
	// nil: there are no tasks. Set it before the first call.
	AwaitDelivered func(context.Context, *catalog.Collection) error

	reader  *query.Reader
	metrics *Metrics
	pending func(collection uint32) []*shard.Pending
	locks   *locks
	scales  sync.Map // scaleKey → relevance.Scale
}

// New returns the Memories that r reads. The function pending returns the pending writes of a
// collection.
func New(r *query.Reader, metrics *Metrics, pending func(collection uint32) []*shard.Pending) *Memories {
	return &Memories{reader: r, pending: pending, metrics: metrics, locks: newLocks()}
}

// Write is the state of one request that writes memories.
type Write struct {
	of          *Memories
	Collection  *catalog.Collection
	dedup       *api.MemoryDedup // with its defaults set
	keyed       bool             // the request has an idempotency key
	prepared    bool             // it is part of a completion
	among       *api.Filter      // in the DB of a shard: see query.DuplicatesRequest
	Fingerprint uint64           // hash of the request, if it has a key

	// Set by lock and decide:
	now     int64
	items   []memoryItem
	stored  map[api.PointID]*storedMemory // stored memories that the write may change
	Results []api.MemoryResult

	corrected []api.PointID // set by compare, see query.DuplicatesRequest
}

// memoryItem is one memory of a write.
type memoryItem struct {
	memory api.Memory
	point  api.Point // its payload is set later; its vector has the form that the collection stores

	passages  *relevance.Passages // nil unless the server has embedded a long text
	truncated bool                // see api.MemoryResult
	chosen    bool                // the client has chosen the id
	before    *api.Memory         // the stored memory with this id, which has the same text; nil: none

	// Only with dedup:
	near       *query.Search // compares other vectors with the vector of this memory
	duplicates []duplicate   // similar stored memories
	written    bool          // the memory will be written
}

type duplicate = query.Duplicate

func mostSimilarFirst(a, b duplicate) int {
	return cmp.Or(cmp.Compare(b.Similarity, a.Similarity), a.ID.Compare(b.ID))
}

// storedMemory is an existing memory that the write may change.
type storedMemory struct {
	api.Memory
	expires, expired int64 // the expiry time after the write, and the expiry time before the write
	successor        *api.PointID
	refreshed        bool
	pinned           bool // by this write
	keptEnd          bool // see originalEndKey
}

// NewWrite checks memories and returns the operation that would write all of them. The points of
// this operation may contain texts instead of vectors. The caller passes the points to
// ChooseModels, embeds their texts, and passes them to SetPoints.
func (m *Memories) NewWrite(col *catalog.Collection, all []api.Memory, dedup *api.MemoryDedup,
	key string) (w *Write, upsert api.Operation, err error) {
	if err := col.NeedsOneKey("memories"); err != nil {
		return nil, upsert, err
	}
	if len(all) == 0 || len(all) > api.MaxMemories {
		return nil, upsert, api.Errorf(api.KindUnprocessable, "memories: %d memories, expected from 1 to %d",
			len(all), api.MaxMemories)
	}
	w = &Write{of: m, Collection: col, keyed: key != "", items: make([]memoryItem, len(all))}
	if err := w.setDedup(dedup); err != nil {
		return nil, upsert, err
	}
	upsert = api.Operation{Kind: api.OpUpsert, Points: make([]api.Point, len(all))}
	places := make(map[api.PointID]int, len(all))
	for i := range all {
		item := &w.items[i].memory
		*item = all[i]
		w.items[i].chosen = item.ID != nil
		if upsert.Points[i], err = m.pointOf(col, item, i, key); err != nil {
			return nil, upsert, fmt.Errorf("%w (memories[%d])", err, i)
		}
		// Each memory has its own outcome, so two memories of a write must not have the same id.
		if first, twice := places[*item.ID]; twice {
			return nil, upsert, api.Errorf(api.KindInvalid,
				"memories: id %s is given twice, at positions %d and %d", item.ID, first, i)
		}
		places[*item.ID] = i
	}
	if w.keyed {
		w.Fingerprint, err = w.requested(upsert.Points)
	}
	return w, upsert, err
}

// ChooseModels sets the model of each text in the points of NewWrite. NewWrite does not, because a
// repeated request must get its first result even if the models have changed.
func (w *Write) ChooseModels(points []api.Point) error {
	for i := range w.items {
		m := &w.items[i].memory
		if m.Vector != nil {
			continue
		}
		spec, err := w.Collection.Spec(m.Using)
		if err != nil {
			return err
		}
		v, err := w.of.reader.Models.Vector(spec, m.Text, m.Model)
		if err != nil {
			return fmt.Errorf("%w (memories[%d])", err, i)
		}
		points[i].Vectors[0].Vector = *v
	}
	return nil
}

// SetPoints sets the points of the memories. Their vectors must have the form that the collection
// stores.
func (w *Write) SetPoints(points []api.Point) {
	for i := range w.items {
		w.items[i].point = points[i]
	}
}

func (w *Write) setDedup(d *api.MemoryDedup) error {
	if d == nil {
		return nil
	}
	if err := d.Check(); err != nil {
		return err
	}
	w.dedup = &api.MemoryDedup{Threshold: cmp.Or(d.Threshold, api.DefaultDedupSimilar),
		Action: cmp.Or(d.Action, api.DedupSkip)}
	return nil
}

// pointOf returns the point of a memory. The fields that depend on the time are set later, by the
// method decide. Instead of a vector, the point may contain the text to embed.
func (m *Memories) pointOf(col *catalog.Collection, of *api.Memory, i int, key string) (p api.Point, err error) {
	if err := of.Check(); err != nil {
		return p, err
	}
	if _, err := col.Spec(of.Using); err != nil {
		return p, err
	}
	v := cmp.Or(of.Vector, &api.Vector{Kind: api.TextVector, Text: &api.Document{Text: of.Text, Model: of.Model}})
	if of.Supersedes == nil { // otherwise the method inherit sets the defaults
		setDefaults(of)
	}
	if of.ID == nil {
		id := newMemoryID(m.reader.Now())
		if key != "" {
			id = repeatableMemoryID(col.ID, key, i, of).ForTenant(col.Tenant)
		}
		of.ID = &id
	}
	object, err := json.Marshal(of)
	return api.Point{ID: *of.ID, Vectors: api.Vectors{{Name: of.Using, Vector: v.Clone()}}, Payload: object,
		Expires: of.Expires}, err
}

func setDefaults(m *api.Memory) {
	m.Kind = cmp.Or(m.Kind, api.MemorySemantic)
	if m.Importance == nil {
		m.Importance = new(api.DefaultImportance)
	}
}

// inherit completes the new memories that supersede a stored memory. If the client did not set a
// field, inherit copies it from the stored memory. If the stored memory does not exist, the method
// decide returns an error later.
func (w *Write) inherit(ctx context.Context) error {
	if err := w.loadNamed(ctx); err != nil {
		return err
	}
	for i := range w.items {
		m := &w.items[i].memory
		if m.Supersedes == nil {
			continue
		}
		old, err := w.storedMemory(ctx, *m.Supersedes)
		if err != nil {
			return err
		}
		if old != nil {
			if m.Scope == (api.MemoryScope{}) {
				m.Scope = old.Scope
			}
			m.Kind = cmp.Or(m.Kind, old.Kind)
			if m.Kind == api.MemoryMessage && m.Role == "" {
				m.Role, m.Speaker = old.Role, cmp.Or(m.Speaker, old.Speaker)
			}
			if m.Kind == api.MemoryMessage {
				m.Created = cmp.Or(m.Created, old.Created)
			}
			m.Importance = cmp.Or(m.Importance, old.Importance)
			if m.Metadata == nil {
				m.Metadata = old.Metadata
			}
			if m.TTL == 0 && m.Expires == 0 {
				m.Pinned = m.Pinned || old.Pinned
				if !m.Pinned && m.Scope == old.Scope { // otherwise it outlasts the session
					m.Expires = old.expires
				}
			}
		}
		setDefaults(m)
	}
	return nil
}

// requested returns the hash of the request.
func (w *Write) requested(points []api.Point) (uint64, error) {
	b, err := commands.AppendOperations(nil, []api.Operation{{Kind: api.OpUpsert, Points: points}})
	if err != nil {
		return 0, err
	}
	for i := range w.items {
		b = binary.AppendUvarint(b, w.items[i].memory.TTL)
	}
	if w.dedup != nil {
		b = strconv.AppendFloat(append(b, w.dedup.Action...), w.dedup.Threshold, 'g', -1, 64)
	}
	return xxh3.Hash(b), nil
}

// newMemoryID returns a UUID of version 7.
func newMemoryID(now int64) api.PointID {
	var b [16]byte
	crand.Read(b[6:]) // never fails
	for i := range 6 {
		b[i] = byte(now >> (40 - 8*i))
	}
	return uuidOfVersion(b, 7)
}

// repeatableMemoryID returns an id for a memory that the client sent without an id, in a request
// with an idempotency key. The id depends only on the request. So if only a part of a request was
// applied, repeating the request writes the same memories. It also depends on the text and the
// scope, because a key may be used for other memories once it has expired.
func repeatableMemoryID(collection uint32, key string, i int, m *api.Memory) api.PointID {
	h := xxh3.Hash128Seed(fmt.Appendf(nil, "%d %q %q %s", i, key, m.Scope, m.Text), uint64(collection))
	return uuidOfVersion(h.Bytes(), 8)
}

func uuidOfVersion(b [16]byte, version byte) api.PointID {
	b[6] = b[6]&0x0f | version<<4
	b[8] = b[8]&0x3f | 0x80
	return api.UUIDID(b)
}

// lock locks the ids that the client has chosen, and the scopes of the new memories whose outcome
// depends on stored memories. With dedup, these are all new memories. Without dedup, these are the
// memories that supersede a stored memory, or may exist under their chosen id.
func (w *Write) lock(ctx context.Context) (release func(), err error) {
	w.begin()
	if err := w.inherit(ctx); err != nil {
		return nil, err
	}
	var scopes []api.MemoryScope
	var ids []api.PointID
	for i := range w.items {
		item := &w.items[i]
		if w.dedup != nil || item.memory.Supersedes != nil || item.chosen {
			scopes = append(scopes, item.memory.Scope)
		}
		if item.chosen {
			ids = append(ids, item.point.ID)
		}
	}
	for _, old := range w.stored { // a correction may have a wider scope
		scopes = append(scopes, old.Scope)
	}
	return w.of.lock(ctx, w.Collection, scopes, ids...)
}

// begin clears the cache w.stored, so that stored memories are read again.
func (w *Write) begin() {
	w.now = w.of.reader.Now()
	w.stored = map[api.PointID]*storedMemory{}
}

// decide determines the outcome of each memory, in order, and returns the operations that carry out
// these decisions.
func (w *Write) decide(ctx context.Context) ([]api.Operation, error) {
	w.begin() // what was read before the scopes were locked may have changed
	for i := range w.items {
		m := &w.items[i].memory
		if m.Created == 0 {
			m.Created = api.Datetime(w.now * 1000)
			if m.Scope.SessionID != "" {
				m.Created += api.Datetime(i) // keeps the order of the turns
			}
		}
		if m.TTL > 0 {
			m.Expires = w.now + m.TTL
		}
	}
	if err := w.readBefore(ctx); err != nil {
		return nil, err
	}
	if w.dedup != nil {
		if err := w.compare(ctx); err != nil {
			return nil, err
		}
	}
	if err := w.loadNamed(ctx); err != nil {
		return nil, err
	}
	for i := range w.items {
		r, err := w.decideOne(ctx, i)
		if err != nil {
			return nil, err
		}
		r.Truncated = w.items[i].truncated
		w.Results = append(w.Results, r)
	}
	return w.operations()
}

// readBefore finds the points that have the ids of new memories. Writing a memory replaces such a
// point, so readBefore refuses the write unless the point is the same memory.
func (w *Write) readBefore(ctx context.Context) error {
	var ids []api.PointID
	items := map[api.PointID]*memoryItem{}
	for i := range w.items {
		if item := &w.items[i]; item.chosen || w.keyed { // an earlier attempt may have written the id
			ids, items[item.point.ID] = append(ids, item.point.ID), item
		}
	}
	if len(ids) == 0 {
		return nil
	}
	of := w.of.reader.Of(w.Collection)
	return of.Each(ctx, of.Request(nil), ids, api.Selection{Payload: true}, func(p shard.Point) error {
		item := items[p.ID]
		m := &item.memory
		before, err := api.ParseMemory(p.Payload)
		if err != nil || before.Kind == "" || !api.SameText(before.Text, m.Text) || before.Scope != m.Scope ||
			m.Supersedes != nil && !refersTo(before.Supersedes, *m.Supersedes) {
			return api.Errorf(api.KindConflict, "id: %s belongs to another memory or point; "+
				"leave id out, and to correct a memory give its id as supersedes", p.ID)
		}
		item.before = &before
		return nil
	})
}

func refersTo(link *api.PointID, id api.PointID) bool { return link != nil && *link == id }

// decideOne determines the outcome of memory i. The outcomes of all earlier memories must already
// be known.
func (w *Write) decideOne(ctx context.Context, i int) (r api.MemoryResult, err error) {
	item := &w.items[i]
	if item.memory.Supersedes != nil {
		r, err = w.correct(ctx, item)
	} else {
		r, err = w.deduplicate(ctx, i)
	}
	if err == nil && item.before != nil {
		err = w.keepHistory(ctx, item)
	}
	return r, err
}

// keepHistory completes a memory that is written again under its id. It keeps its place in the
// history, and its pin unless it now has an expiry. If its successor is gone, it is valid again.
func (w *Write) keepHistory(ctx context.Context, item *memoryItem) error {
	m, before := &item.memory, item.before
	m.Pinned = m.Pinned || before.Pinned && m.Expires == 0
	m.LinkedTo = cmp.Or(m.LinkedTo, before.LinkedTo)
	if before.Supersedes != nil {
		m.Supersedes, m.ValidFrom = before.Supersedes, before.ValidFrom
	}
	superseded, err := w.superseded(ctx, item.point.ID, before)
	if superseded {
		m.SupersededBy, m.ValidTo = before.SupersededBy, before.ValidTo
	}
	return err
}

// superseded reports whether the stored memory m, which has the given id, has a successor that
// still exists.
func (w *Write) superseded(ctx context.Context, id api.PointID, m *api.Memory) (bool, error) {
	if m.SupersededBy == nil {
		return false, nil
	}
	successor, err := w.storedMemory(ctx, *m.SupersededBy)
	return successor != nil && refersTo(successor.Supersedes, id), err
}

// deduplicate determines the outcome of memory i, for which the client has not set Supersedes.
func (w *Write) deduplicate(ctx context.Context, i int) (api.MemoryResult, error) {
	item := &w.items[i]
	earlier, d, found, err := w.nearest(ctx, i)
	if err != nil {
		return api.MemoryResult{}, err
	}
	if !found {
		item.written = true
		return item.unpaired(), nil
	}
	r := api.MemoryResult{ID: item.point.ID, Similarity: new(float32(d.Similarity))}
	switch w.dedup.Action {
	case api.DedupLink:
		r.Outcome, r.LinkedTo = api.MemoryLinked, &d.ID
		item.written, item.memory.LinkedTo = true, &d.ID
	case api.DedupSupersede:
		r.Outcome, r.Superseded = api.MemorySuperseded, &d.ID
		if earlier != nil {
			w.stored[d.ID] = &storedMemory{Memory: earlier.memory}
		}
		old := w.stored[d.ID]
		item.memory.Pinned = item.memory.Pinned || old.Pinned && item.memory.Expires == 0
		err = item.replace(d.ID, old, w.now)
	default:
		r.ID, r.Outcome = d.ID, api.MemorySkipped
		if w.dedup.Action == api.DedupRefresh {
			r.Outcome = api.MemoryRefreshed
		}
		if earlier != nil {
			earlier.memory.Expires = w.absorb(&earlier.memory, earlier.memory.Expires, &item.memory)
		} else {
			s := w.stored[d.ID]
			s.refreshed = r.Outcome == api.MemoryRefreshed
			s.pinned = s.pinned || item.memory.Pinned && !s.Pinned
			s.expires = w.absorb(&s.Memory, s.expires, &item.memory)
		}
	}
	return r, err
}

// repeated reports whether an earlier attempt of the write has stored the memory. It cannot tell
// that for an id of the client's choice, which any request may have stored.
func (item *memoryItem) repeated() bool { return item.before != nil && !item.chosen }

// unpaired returns the result of a new memory that has no duplicate now. An earlier attempt may
// have found one, and superseded it.
func (item *memoryItem) unpaired() api.MemoryResult {
	r := api.MemoryResult{ID: item.point.ID, Outcome: api.MemoryCreated}
	switch before := item.before; {
	case !item.repeated():
	case before.Supersedes != nil:
		r.Outcome, r.Superseded = api.MemorySuperseded, before.Supersedes
	case before.LinkedTo != nil:
		r.Outcome, r.LinkedTo = api.MemoryLinked, before.LinkedTo
	}
	return r
}

// correct determines the outcome of a new memory for which the client has set the field Supersedes.
func (w *Write) correct(ctx context.Context, item *memoryItem) (r api.MemoryResult, err error) {
	id := *item.memory.Supersedes
	old, err := w.storedMemory(ctx, id)
	if err != nil {
		return r, err
	}
	if old == nil || old.Kind == "" {
		return r, api.Errorf(api.KindUnprocessable, "supersedes: there is no memory %s, perhaps it has expired", id)
	}
	superseded, err := w.superseded(ctx, id, &old.Memory)
	if err != nil {
		return r, err
	}
	by := old.successor
	if by == nil && superseded {
		by = old.SupersededBy
	}
	// If an earlier attempt of this write was interrupted, the old memory may already have this
	// successor.
	if by != nil && *by != item.point.ID {
		return r, api.Errorf(api.KindConflict, "supersedes: memory %s was already replaced by %s, correct that one", id, by)
	}
	if !maySucceed(&item.memory, old.Scope) {
		return r, api.Errorf(api.KindUnprocessable,
			"scope: memory %s belongs to another one; leave scope out to keep it", id)
	}
	// The facts of a message are deleted right after its correction, in a write of their own.
	if old.Kind == api.MemoryMessage && (w.prepared || item.memory.ValidFrom > presentUntil(w.now)) {
		return r, api.Errorf(api.KindUnprocessable,
			"supersedes: %s is a message, which can only be corrected at once: not in a completion, and not with a future valid_from", id)
	}
	r = api.MemoryResult{ID: item.point.ID, Outcome: api.MemorySuperseded, Superseded: &id}
	return r, item.replace(id, old, w.now)
}

// maySucceed reports whether a memory may supersede one of the scope old. A fact about a user may
// outlast the session and the run of the old memory.
func maySucceed(m *api.Memory, old api.MemoryScope) bool {
	s := m.Scope
	if s.UserID != "" && m.Kind != api.MemoryMessage {
		s.SessionID, s.RunID = cmp.Or(s.SessionID, old.SessionID), cmp.Or(s.RunID, old.RunID)
	}
	return s == old
}

// replace records that the item will be written, and that it supersedes the old memory, which has
// the given id. By default, the item is valid from its creation, but not before the old memory.
func (item *memoryItem) replace(id api.PointID, old *storedMemory, now int64) error {
	item.written, old.successor = true, &item.point.ID
	item.memory.Supersedes = &id
	item.memory.ValidFrom = cmp.Or(item.memory.ValidFrom, max(min(item.memory.Created, api.Datetime(now*1000)), old.ValidFrom))
	// The predecessor of a planned memory is valid until that memory begins, so it would contradict
	// an item that begins earlier.
	if old.Supersedes != nil && old.ValidFrom > max(item.memory.ValidFrom, presentUntil(now)) {
		return api.Errorf(api.KindConflict,
			"valid_from: memory %s only begins at %s; to begin earlier, delete it and correct %s",
			id, old.ValidFrom, old.Supersedes)
	}
	return nil
}

// absorb changes the memory m, which stands in for another one with the same text. m must last as
// long as the other one would have, so it gets the later expiry, and is pinned if one of them is.
// With DedupRefresh, it also counts as used and gets the higher importance. absorb returns the new
// expiry.
func (w *Write) absorb(m *api.Memory, expires int64, other *api.Memory) int64 {
	if w.dedup.Action == api.DedupRefresh {
		m.Uses++
		m.LastUsed = api.Datetime(w.now * 1000)
		if m.Importance == nil || *other.Importance > *m.Importance {
			m.Importance = other.Importance
		}
	}
	m.Pinned = m.Pinned || other.Pinned
	if expires == 0 || other.Expires == 0 {
		return 0
	}
	return max(expires, other.Expires)
}

// similarGranted is how far a similarity may be below the threshold. Floats are rounded, so the
// cosine of a vector with itself may be slightly less than 1.
const similarGranted = 1e-6

// nearest returns the memory that is most similar to memory i. It considers stored memories and
// earlier memories of the same write. found is false if no memory is similar enough. The result
// earlier is nil if the returned memory is a stored one.
func (w *Write) nearest(ctx context.Context, i int) (earlier *memoryItem, d duplicate, found bool, err error) {
	item := &w.items[i]
	if w.dedup == nil {
		return nil, d, false, nil
	}
	for _, candidate := range item.duplicates { // starts with the most similar
		s, err := w.storedMemory(ctx, candidate.ID)
		if err != nil {
			return nil, d, false, err
		}
		if s != nil && w.available(item, candidate.ID) {
			d, found = candidate, true
			break
		}
	}
	for j := range i {
		other := &w.items[j]
		m := &other.memory
		if !other.written || m.SupersededBy != nil || m.Kind == api.MemoryMessage || !w.available(item, other.point.ID) ||
			m.Scope != item.memory.Scope || m.Using != item.memory.Using || !m.Current(w.now) {
			continue
		}
		similarity, ok := item.near.SimilarityTo(&other.point.Vectors[0].Vector)
		candidate := duplicate{ID: other.point.ID, Similarity: similarity}
		if ok && w.alike(item, similarity, m) && (!found || mostSimilarFirst(candidate, d) < 0) {
			earlier, d, found = other, candidate, true
		}
	}
	return earlier, d, found, nil
}

// available reports whether dedup may pair the item with the memory that has the given id. An item
// that exists already only completes what an interrupted attempt has begun. Otherwise, it could
// supersede its own successor.
func (w *Write) available(item *memoryItem, id api.PointID) bool {
	if s := w.stored[id]; s != nil && s.successor != nil {
		return false
	}
	return item.before == nil ||
		w.dedup.Action == api.DedupSupersede && refersTo(item.before.Supersedes, id) ||
		w.dedup.Action == api.DedupLink && refersTo(item.before.LinkedTo, id)
}

// storedMemory returns a stored memory with the changes of this write so far, or nil if it was
// deleted or has expired.
func (w *Write) storedMemory(ctx context.Context, id api.PointID) (*storedMemory, error) {
	err := w.load(ctx, id)
	return w.stored[id], err
}

// loadNamed loads the stored memories that the decisions will most likely need. That saves a call
// to a distributed shard for each of them.
func (w *Write) loadNamed(ctx context.Context) error {
	var ids []api.PointID
	for i := range w.items {
		if item := &w.items[i]; item.memory.Supersedes != nil {
			ids = append(ids, *item.memory.Supersedes)
		} else if len(item.duplicates) > 0 {
			ids = append(ids, item.duplicates[0].ID)
		}
	}
	return w.load(ctx, ids...)
}

// load adds memories to w.stored, unless it has them already.
func (w *Write) load(ctx context.Context, ids ...api.PointID) error {
	if ids = slices.DeleteFunc(ids, func(id api.PointID) bool { return w.stored[id] != nil }); len(ids) == 0 {
		return nil
	}
	shards := w.of.reader.Of(w.Collection)
	r := shards.Request(nil)
	r.Now = w.now
	return shards.Each(ctx, r, ids, api.Selection{Payload: true}, func(p shard.Point) error {
		record, err := p.Selected(ctx, r)
		s := &storedMemory{expires: record.Expires, expired: record.Expires, Memory: memoryOf(p.Payload)}
		if of, err := api.ParseMemory(p.Payload); err == nil {
			s.Kind, s.Metadata, s.Supersedes, s.SupersededBy = of.Kind, of.Metadata, of.Supersedes, of.SupersededBy
			s.Role, s.Speaker = of.Role, of.Speaker
			s.keptEnd = of.SupersededBy != nil && statementOf(p.Payload, true).ValidTo != 0
		}
		w.stored[p.ID] = s
		return err
	})
}

// alike reports whether dedup treats a memory of the write and another memory of the same scope as
// duplicates.
func (w *Write) alike(item *memoryItem, similarity float64, other *api.Memory) bool {
	if w.dedup.Action.BySimilarity() {
		return w.similar(similarity) && (w.dedup.Action == api.DedupLink || api.Restates(item.memory.Text, other.Text))
	}
	return api.SameText(item.memory.Text, other.Text) && other.Covers(&item.memory, w.now)
}

// skips reports whether a stored memory may take the place of a new one.
func (w *Write) skips() bool { return w.dedup != nil && !w.dedup.Action.BySimilarity() }

func (w *Write) similar(similarity float64) bool {
	return similarity >= w.dedup.Threshold-similarGranted
}

// compare finds the stored duplicates of each new memory.
func (w *Write) compare(ctx context.Context) (err error) {
	if w.corrected, err = w.correctedBefore(ctx); err != nil {
		return err
	}
	for i := range w.items {
		item := &w.items[i]
		if item.near, err = w.of.reader.NewSearch(ctx, w.Collection, &api.Query{
			Nearest: &api.Example{Vector: item.point.Vectors[0].Vector}, Using: item.memory.Using, Limit: 1}); err != nil {
			return err
		}
	}
	if w.Collection.Distributed {
		return w.compareRemote(ctx)
	}
	return w.compareLocal(ctx)
}

// correctedBefore returns the memories that an earlier attempt of the write has corrected. That
// attempt may have skipped a new memory as a duplicate of one of them. If this attempt did not, the
// corrected text would be current again. So they are compared as they were before their marks.
func (w *Write) correctedBefore(ctx context.Context) (ids []api.PointID, err error) {
	for i := range w.items {
		item := &w.items[i]
		if !item.repeated() || item.memory.Supersedes == nil || !w.skips() {
			continue
		}
		old, err := w.storedMemory(ctx, *item.memory.Supersedes)
		if err != nil {
			return nil, err
		}
		// If no end was kept and the memory ends where its successor begins, it had no end before.
		if old != nil && refersTo(old.SupersededBy, item.point.ID) && (old.keptEnd || old.ValidTo == item.before.ValidFrom) {
			ids = append(ids, *item.memory.Supersedes)
		}
	}
	return ids, nil
}

// compareRemote lets each shard of a distributed collection find its duplicates.
func (w *Write) compareRemote(ctx context.Context) error {
	r := query.DuplicatesRequest{Action: w.dedup.Action, Threshold: w.dedup.Threshold, Now: w.now,
		Among: w.Collection.Own(), Corrected: w.corrected}
	for i := range w.items {
		item, m := &w.items[i], &w.items[i].memory
		r.Memories = append(r.Memories, query.NewMemory{ID: item.point.ID, Scope: m.Scope, Text: m.Text,
			ValidFrom: m.ValidFrom, ValidTo: m.ValidTo, Using: m.Using, Vector: item.near.Vector})
	}
	shards := w.of.reader.Of(w.Collection)
	found, err := query.Ask(shards, func(shardIndex int, _ query.Shard) (found [][]duplicate, err error) {
		err = shards.AskDistributed(ctx, shardIndex, func(db query.ShardClient) (err error) {
			found, err = db.Duplicates(ctx, w.Collection.NameForShards(), r)
			return err
		})
		return found, err
	})
	if err != nil {
		return err
	}
	for i := range w.items {
		for _, ofShard := range found {
			w.items[i].duplicates = append(w.items[i].duplicates, ofShard[i]...)
		}
		w.items[i].sortDuplicates()
	}
	return nil
}

// Duplicates answers the request of compareRemote in the DB of a shard.
func (m *Memories) Duplicates(ctx context.Context, name string, r query.DuplicatesRequest) ([][]query.Duplicate, error) {
	col, err := m.reader.Catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	w := &Write{of: m, Collection: col, dedup: &api.MemoryDedup{Action: r.Action, Threshold: r.Threshold}, now: r.Now,
		among: r.Among, corrected: r.Corrected}
	for _, n := range r.Memories {
		near, err := m.reader.NewSearch(ctx, col, &api.Query{Nearest: &api.Example{Vector: n.Vector}, Using: n.Using,
			Limit: 1, Shard: &api.ShardQuery{}})
		if err != nil {
			return nil, err
		}
		w.items = append(w.items, memoryItem{point: api.Point{ID: n.ID}, near: near,
			memory: api.Memory{Scope: n.Scope, Text: n.Text, ValidFrom: n.ValidFrom, ValidTo: n.ValidTo, Using: n.Using}})
	}
	if err := w.compareLocal(ctx); err != nil {
		return nil, err
	}
	found := make([][]duplicate, len(w.items))
	for i := range w.items {
		found[i] = w.items[i].duplicates
	}
	return found, nil
}

// compareLocal compares the new memories with those in the shards of this DB.
func (w *Write) compareLocal(ctx context.Context) error {
	type group struct {
		scope api.MemoryScope
		using string
	}
	ours := map[api.PointID]bool{} // ids of the new memories; the write overwrites stored memories with equal ids
	groups := map[group][]*memoryItem{}
	for i := range w.items {
		item := &w.items[i]
		ours[item.point.ID] = true
		g := group{item.memory.Scope, item.memory.Using}
		groups[g] = append(groups[g], item)
	}
	pending := w.of.pending(w.Collection.ID)
	for g, items := range groups {
		filter, err := w.Collection.CompileFilter(schema.Both(currentMemories(g.scope, w.now, w.corrected), w.among))
		if err != nil {
			return err
		}
		compare := func(id api.PointID, row storage.PointRow, v *api.Vector) bool {
			// A memory that is being forgotten must not take the place of a new one.
			if ours[id] || len(pending) > 0 && w.Collection.ShardOf(id).WillDelete(pending, id, row) {
				return true
			}
			var stored *api.Memory // read only if the vectors do not decide
			for _, item := range items {
				similarity, ok := item.near.SimilarityTo(v)
				if !ok || w.dedup.Action.BySimilarity() && !w.similar(similarity) {
					continue
				}
				if stored == nil {
					stored = new(statementOf(row.Payload, slices.Contains(w.corrected, id)))
					if !stored.Current(w.now) { // it had ended before its correction
						return true
					}
				}
				if w.alike(item, similarity, stored) {
					item.add(duplicate{ID: id, Similarity: similarity}, len(items))
				}
			}
			return true
		}
		for _, shard := range w.Collection.Shards {
			if err := shard.EachVector(ctx, &items[0].near.Search, filter, compare); err != nil {
				return err
			}
		}
		for _, item := range items {
			item.sortDuplicates()
		}
	}
	return nil
}

// add adds a duplicate and keeps only the most similar duplicates. Each memory that comes before
// this item in the write supersedes at most one duplicate. So it is enough to keep one more
// duplicate than there are such memories.
func (item *memoryItem) add(d duplicate, enough int) {
	item.duplicates = append(item.duplicates, d)
	if len(item.duplicates) >= 2*enough+16 {
		item.sortDuplicates()
		item.duplicates = item.duplicates[:enough]
	}
}

func (item *memoryItem) sortDuplicates() {
	slices.SortFunc(item.duplicates, mostSimilarFirst)
}

// operations returns the operations that carry out the decisions.
func (w *Write) operations() ([]api.Operation, error) {
	upsert := api.Operation{Kind: api.OpUpsert}
	for i := range w.items {
		item := &w.items[i]
		if !item.written {
			continue
		}
		var err error
		if item.point.Payload, err = json.Marshal(withPassages{&item.memory, item.passages}); err != nil {
			return nil, err
		}
		item.point.Expires = item.memory.Expires
		if err := payload.Check("payload of memory "+item.point.ID.String(), item.point.Payload); err != nil {
			return nil, err
		}
		if err := w.checkStamp(item); err != nil {
			return nil, err
		}
		upsert.Points = append(upsert.Points, item.point)
	}
	var ops []api.Operation
	if len(upsert.Points) > 0 {
		ops = append(ops, upsert)
	}
	ids := make([]api.PointID, 0, len(w.stored))
	for id, s := range w.stored {
		if s.refreshed || s.pinned || s.expires != s.expired || s.successor != nil {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, api.PointID.Compare)
	for _, id := range ids {
		marks, err := w.marks(id, w.stored[id])
		if err != nil {
			return nil, err
		}
		ops = append(ops, marks...)
	}
	return ops, nil
}

// checkStamp refuses a memory whose scope would change because the tenant field is a part of it.
// A search in the given scope would not find it.
func (w *Write) checkStamp(item *memoryItem) error {
	if !w.Collection.Shared() {
		return nil
	}
	stamped, err := w.Collection.Stamp(item.point.Payload)
	if err == nil && memoryOf(stamped).Scope != item.memory.Scope {
		err = api.Errorf(api.KindInvalid, "scope: a part of it is the tenant field of `%s`, so give %q there", w.Collection.Name, w.Collection.Tenant)
	}
	return err
}

// marks returns the operations that update a stored memory.
func (w *Write) marks(id api.PointID, s *storedMemory) (ops []api.Operation, err error) {
	set := struct {
		*memoryUse
		Importance   *float64      `json:"importance,omitempty"`
		Pinned       bool          `json:"pinned,omitempty"`
		SupersededBy *api.PointID  `json:"superseded_by,omitempty"`
		ValidTo      *api.Datetime `json:"valid_to,omitempty"`
		OriginalEnd  api.Datetime  `json:"_original_valid_to,omitzero"` // see originalEndKey
	}{Pinned: s.pinned, SupersededBy: s.successor}
	if s.refreshed {
		set.memoryUse, set.Importance = &memoryUse{s.Uses, s.LastUsed}, s.Importance
	}
	if s.successor != nil {
		until := w.validFrom(*s.successor)
		if s.ValidTo != 0 {
			until = min(until, s.ValidTo)
		}
		set.ValidTo = &until
		switch {
		case !w.keyed || !w.skips():
		case s.SupersededBy == nil:
			set.OriginalEnd = s.ValidTo
		case *s.SupersededBy != *s.successor:
			set.OriginalEnd = -1 // any time in the past: an earlier correction has hidden it from dedup
		}
	}
	op := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{id}, Filter: AnyMemory()}
	if op.Payload, err = json.Marshal(set); err != nil {
		return nil, err
	}
	ops = append(ops, op)
	if s.expires != s.expired {
		ops = append(ops, api.Operation{Kind: api.OpSetExpiry, IDs: op.IDs, Filter: op.Filter, Expires: s.expires})
	}
	return ops, nil
}

func (w *Write) validFrom(id api.PointID) api.Datetime {
	for i := range w.items {
		if w.items[i].point.ID == id {
			return w.items[i].memory.ValidFrom
		}
	}
	panic(fmt.Sprintf("memory %s supersedes another and is none of the write", id))
}

// decisions returns a hash of the decisions behind some of the operations that decide has returned:
// which memories they write or mark, and what supersedes what. Times and counts of uses do not
// matter, so a repeated request gets the same hash unless it decides otherwise.
func (w *Write) decisions(ops []api.Operation) [16]byte {
	var b []byte
	pair := func(role byte, id api.PointID, other *api.PointID) {
		b = id.AppendBinary(append(b, role))
		if other != nil {
			b = other.AppendBinary(b)
		}
	}
	supersedes := map[api.PointID]*api.PointID{}
	for i := range w.items {
		supersedes[w.items[i].point.ID] = w.items[i].memory.Supersedes
	}
	for _, op := range ops {
		for i := range op.Points {
			pair('w', op.Points[i].ID, supersedes[op.Points[i].ID])
		}
		if op.Kind == api.OpSetPayload { // each marked memory has one such operation
			pair('m', op.IDs[0], w.stored[op.IDs[0]].successor)
		}
	}
	return xxh3.Hash128(b).Bytes()
}
