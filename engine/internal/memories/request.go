package memories

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/binary"
)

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
	if err := dedup.Check(); err != nil {
		return nil, upsert, err
	}

	w = &Write{
		Collection: col,
		of:         m,
		items:      make([]memoryItem, len(all)),
		positions:  make(map[api.PointID]int, len(all)),
		dedup:      withDefaults(dedup),
		key:        key,
		skipsKey:   skipsKeyOf(all, dedup),
	}
	upsert = api.Operation{Kind: api.OpUpsert, Points: make([]api.Point, len(all))}
	for i, given := range all {
		w.items[i] = memoryItem{memory: given, chosenID: given.ID != nil, correction: given.Supersedes != nil}
		upsert.Points[i], err = w.firstPoint(i)
		if err != nil {
			return nil, upsert, fmt.Errorf("%w (memories[%d])", err, i)
		}

		// Each memory has its own outcome, so two memories of a write must not have the same id.
		id := upsert.Points[i].ID
		if first, twice := w.positions[id]; twice {
			return nil, upsert, api.Errorf(api.KindInvalid,
				"memories: id %s is given twice, at positions %d and %d", id, first, i)
		}
		w.positions[id] = i
	}

	if err := w.choosePart(); err != nil {
		return nil, upsert, err
	}

	if key != "" {
		w.fingerprint, err = w.hashRequest(upsert)
	}
	return w, upsert, err
}

func withDefaults(d *api.MemoryDedup) *api.MemoryDedup {
	if d == nil {
		return nil
	}
	return &api.MemoryDedup{
		Threshold: cmp.Or(d.Threshold, api.DefaultDedupSimilar),
		Action:    cmp.Or(d.Action, api.DedupSkip),
	}
}

// firstPoint checks memory i, gives it an id, and returns its point as far as the request
// determines it. Instead of a vector, the point may contain the text to embed.
func (w *Write) firstPoint(i int) (api.Point, error) {
	m := &w.items[i].memory
	if err := m.Check(); err != nil {
		return api.Point{}, err
	}
	if _, err := w.Collection.Spec(m.Using); err != nil {
		return api.Point{}, err
	}

	if !w.items[i].correction { // a correction inherits first
		setDefaults(m)
	}
	if m.ID == nil {
		m.ID = new(w.newID(i))
	}

	vector := api.Vector{Kind: api.TextVector, Text: &api.Document{Text: m.Text, Model: m.Model}}
	if m.Vector != nil {
		vector = m.Vector.Clone()
	}
	object, err := json.Marshal(m)
	if err != nil {
		return api.Point{}, err
	}
	return api.Point{ID: *m.ID, Vectors: api.Vectors{{Name: m.Using, Vector: vector}}, Payload: object,
		Expires: m.Expires}, nil
}

func setDefaults(m *api.Memory) {
	m.Kind = cmp.Or(m.Kind, api.MemorySemantic)
	if m.Importance == nil {
		m.Importance = new(api.DefaultImportance)
	}
}

// newID returns an id for memory i, which the client has sent without one.
//
// With an idempotency key, the id depends only on the request, so all attempts write the same
// points. It includes the text and the scope, because an expired key may be used for other
// memories.
func (w *Write) newID(i int) api.PointID {
	if w.key == "" {
		return timeOrderedID(w.of.reader.Now())
	}

	m := &w.items[i].memory
	identity := fmt.Appendf(nil, "%d %q %q %s", i, w.key, m.Scope, m.Text)
	hash := xxh3.Hash128Seed(identity, uint64(w.Collection.ID))
	return uuidOfVersion(hash.Bytes(), 8).ForTenant(w.Collection.Tenant)
}

// timeOrderedID returns a UUID of version 7.
func timeOrderedID(now int64) api.PointID {
	var b [16]byte
	crand.Read(b[6:]) // never fails
	for i := range 6 {
		b[i] = byte(now >> (40 - 8*i))
	}
	return uuidOfVersion(b, 7)
}

func uuidOfVersion(b [16]byte, version byte) api.PointID {
	b[6] = b[6]&0x0f | version<<4
	b[8] = b[8]&0x3f | 0x80
	return api.UUIDID(b)
}

// hashRequest returns the fingerprint of the request. Idempotency records contain it, so it must
// stay the same from release to release.
func (w *Write) hashRequest(upsert api.Operation) (uint64, error) {
	b, err := commands.AppendOperations(nil, []api.Operation{upsert})
	if err != nil {
		return 0, err
	}

	for i := range w.items {
		b = binary.AppendUvarint(b, w.items[i].memory.TTL)
	}
	if w.dedup != nil {
		b = append(b, w.dedup.Action...)
		b = strconv.AppendFloat(b, w.dedup.Threshold, 'g', -1, 64)
	}
	return xxh3.Hash(b), nil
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

// inherit gives the corrections the fields that the client has left out. They come from the
// corrected memory. If that does not exist, a later step returns the error.
//
// A correction that is stored already keeps its own fields instead. The corrected memory may have
// changed since, or may be gone.
func (w *Write) inherit(ctx context.Context) error {
	var corrections []*memoryItem
	var ids []api.PointID
	for i := range w.items {
		item := &w.items[i]
		if !item.correction {
			continue
		}

		corrections = append(corrections, item)
		ids = append(ids, *item.memory.Supersedes)
		if w.mayExist(item) {
			ids = append(ids, item.point.ID)
		}
	}
	if err := w.load(ctx, ids...); err != nil {
		return err
	}

	for _, item := range corrections {
		corrected := *item.memory.Supersedes
		source := w.stored[corrected]
		if own := w.stored[item.point.ID]; own != nil && refersTo(own.Supersedes, corrected) {
			source = own
		}

		if source != nil {
			inheritFrom(&item.memory, &source.Memory)
		}
		setDefaults(&item.memory)
	}
	return nil
}

// inheritFrom copies the fields that m has left out.
func inheritFrom(m, source *api.Memory) {
	m.Scope = cmp.Or(m.Scope, source.Scope)
	m.Kind = cmp.Or(m.Kind, source.Kind)
	m.Importance = cmp.Or(m.Importance, source.Importance)
	if m.Metadata == nil {
		m.Metadata = source.Metadata
	}

	if m.Kind == api.MemoryMessage {
		m.Created = cmp.Or(m.Created, source.Created)
		if m.Role == "" {
			m.Role = source.Role
			m.Speaker = cmp.Or(m.Speaker, source.Speaker)
		}
	}

	if hasOwnExpiry := m.TTL != 0 || m.Expires != 0; hasOwnExpiry {
		return
	}
	m.Pinned = m.Pinned || source.Pinned
	if !m.Pinned && m.Scope == source.Scope { // with a wider scope, it outlasts the session
		m.Expires = source.Expires
	}
}
