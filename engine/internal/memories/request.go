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
