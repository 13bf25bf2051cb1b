package shard

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// The passages of documents are stored without a vector, and wait for the leader to embed them; see
// engine/backfill_passages.go. Only the points themselves record this work. So it survives
// restarts, backups and changes of the leader or of the shards.

// waiting remembers which of the slots without a vector have a waiting passage, so that each
// payload is read only once.
type waiting struct {
	mu     sync.Mutex // guards the fields below; taken after Shard.applying
	model  string     // for which the passages wait
	number uint16     // of its vectors
	read   roaring.Bitmap
	found  roaring.Bitmap // Invariant: a subset of read.

	// The next fields divide found by the tenant field.
	field    string
	byTenant map[string]*tenantSlots // Invariant: each has a slot.
	bySlot   map[uint32]*tenantSlots
	added    uint64 // how many passages were found so far
}

// tenantSlots has the waiting passages of one tenant.
type tenantSlots struct {
	tenant string
	slots  roaring.Bitmap
	added  uint64 // waiting.added after the latest of them
}

// add notes a waiting passage. The caller holds w.mu.
func (w *waiting) add(slot uint32, tenant string) {
	if w.byTenant == nil {
		w.byTenant, w.bySlot = map[string]*tenantSlots{}, map[uint32]*tenantSlots{}
	}
	of := w.byTenant[tenant]
	if of == nil {
		of = &tenantSlots{tenant: tenant}
		w.byTenant[tenant] = of
	}

	w.added++
	of.added = w.added
	of.slots.Add(slot)
	w.found.Add(slot)
	w.bySlot[slot] = of
}

// remove undoes add, and ignores other slots. The caller holds w.mu.
func (w *waiting) remove(slot uint32) {
	if !w.found.CheckedRemove(slot) {
		return
	}
	of := w.bySlot[slot]
	delete(w.bySlot, slot)
	of.slots.Remove(slot)

	if of.slots.IsEmpty() {
		delete(w.byTenant, of.tenant)
	}
	if len(w.byTenant) == 0 { // a map keeps the memory of its largest size
		w.byTenant, w.bySlot = nil, nil
	}
}

// forget notes that the points in some slots have changed.
func (w *waiting) forget(slots []uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := 0; i < len(slots) && !w.read.IsEmpty(); i++ {
		w.read.Remove(slots[i])
		w.remove(slots[i])
	}
}

// Backfills reports whether the passages of a spec are embedded in the background. That needs a
// recorded model, because any node may come to do it. The spec may be nil.
func Backfills(spec *vectorindex.Spec) bool {
	return spec != nil && spec.Name == "" && spec.Fingerprint != nil
}

// WaitingText returns the text of a passage that waits for a vector, and "" for other points.
func WaitingText(row storage.PointRow, spec *vectorindex.Spec) string {
	if slices.Contains(row.Vectors, spec.Number) {
		return ""
	}
	return relevance.TextToEmbed(row.Payload, spec.Model)
}

// waitingSlots returns the slots of the passages that wait for a vector, or nil. If settled is
// true, the caller holds s.applying.
func (s *Shard) waitingSlots(ctx context.Context, spec *vectorindex.Spec, settled bool) (slots *roaring.Bitmap, err error) {
	if !Backfills(spec) {
		return nil, nil
	}
	if bare, _ := s.Fields.Without(spec.Number); bare == nil {
		return nil, nil
	}
	for slots == nil {
		slots, err = s.readWaiting(spec, settled)
		if err != nil {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	if slots.IsEmpty() {
		return nil, nil
	}
	return slots, nil
}

// waitingReadMax is how many payloads readWaiting reads while it holds up the shard's writers.
const waitingReadMax = 256

// readWaiting is one step of waitingSlots. It returns nil if payloads are left to read.
func (s *Shard) readWaiting(spec *vectorindex.Spec, settled bool) (*roaring.Bitmap, error) {
	if !settled {
		s.applying.RLock()
		defer s.applying.RUnlock()
	}
	unread, _ := s.Fields.Without(spec.Number)
	if unread == nil {
		return roaring.New(), nil
	}
	field := s.Fields.TenantPath()
	w := &s.texts().waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.model != spec.Model || w.number != spec.Number || w.field != field.String() {
		w.model, w.number, w.field = spec.Model, spec.Number, field.String()
		w.read, w.found, w.byTenant, w.bySlot = roaring.Bitmap{}, roaring.Bitmap{}, nil, nil
	}
	unread.AndNot(&w.read)
	for slots, n := unread.Iterator(), 0; slots.HasNext(); n++ {
		if n == waitingReadMax {
			return nil, nil
		}
		slot := slots.Next()
		object, err := s.payloadIn(slot)
		if err != nil {
			return nil, err
		}
		w.read.Add(slot)
		if relevance.TextToEmbed(object, spec.Model) != "" {
			w.add(slot, schema.TenantAt(object, field))
		}
	}
	return w.found.Clone(), nil
}

// Drained reports whether no passage waited at the last call of WaitingTenants, and the shard has
// not changed since. It is cheap enough to ask thousands of shards after each write. Only one
// goroutine may call WaitingTenants for a spec.
func (s *Shard) Drained(spec *vectorindex.Spec) bool { return s.drained.Load() == spec }

// Through returns the log index of the last change of the shard.
func (s *Shard) Through() uint64 { return s.through.Load() }

// WaitingTenants returns the values of the tenant field among the waiting passages, with "" for
// none. Each has a number that is not 0, and that grows when it gets another passage.
func (s *Shard) WaitingTenants(ctx context.Context, spec *vectorindex.Spec) (map[string]uint64, error) {
	s.drained.Store(spec) // first, so that a concurrent batch clears it
	slots, err := s.waitingSlots(ctx, spec, false)
	if slots != nil || err != nil {
		s.drained.Store(nil)
	}
	if slots == nil {
		return nil, err
	}

	w := &s.texts().waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	tenants := make(map[string]uint64, len(w.byTenant))
	for name, of := range w.byTenant {
		tenants[name] = of.added
	}
	return tenants, nil
}

// slotsOf returns a copy of the slots of a tenant's waiting passages.
func (w *waiting) slotsOf(tenant string) *roaring.Bitmap {
	w.mu.Lock()
	defer w.mu.Unlock()
	if of := w.byTenant[tenant]; of != nil {
		return of.slots.Clone()
	}
	return roaring.New()
}

// NewestWaiting returns up to n passages of a result of WaitingTenants, except the given ones. The
// newest come first, so that a small write need not wait for a large import.
func (s *Shard) NewestWaiting(tenant string, n int, except map[api.PointID]bool) []api.PointID {
	slots := s.texts().waiting.slotsOf(tenant)
	newest := make([]slotPoint, 0, n+1) // the highest version first
	slots.Iterate(func(slot uint32) bool {
		if p, ok := s.slots.get(slot); ok && (len(newest) < n || p.version > newest[n-1].version) && !except[p.id] {
			at, _ := slices.BinarySearchFunc(newest, p, func(a, b slotPoint) int { return cmp.Compare(b.version, a.version) })
			newest = slices.Insert(newest, at, p)[:min(len(newest)+1, n)]
		}
		return true
	})
	ids := make([]api.PointID, len(newest))
	for i, p := range newest {
		ids[i] = p.id
	}
	return ids
}

// storeWaited gives a waiting passage its vector. Without one, it notes that the model knows no
// word of the text, so that only another model tries again.
func (w *Writer) storeWaited(spec *vectorindex.Spec, e *Embedded, row storage.PointRow) (refusal, err error) {
	if text := WaitingText(row, spec); text == "" || xxh3.HashString(text) != e.Text {
		return nil, nil
	}
	if err := w.markFailure(e, &row); err != nil || e.Failed {
		return nil, err
	}
	if e.Vector != nil {
		return w.storeVector(spec, e, row)
	}
	mark, err := json.Marshal(map[string]string{relevance.RefusedKey: spec.Model})
	if err != nil {
		return nil, err
	}
	object, fits, err := payload.SetKeys(row.Payload, mark, nil, api.MaxPayloadBytes)
	if err != nil {
		return nil, err
	}
	if !fits {
		return api.Errorf(api.KindTooLarge, "the model refuses the text of point %s: delete this point", e.ID), nil
	}
	return nil, w.setPayload(e.ID, row, object)
}

var failedPaths, _ = payload.ParsePaths([]string{relevance.FailedKey})

// markFailure sets or removes relevance.FailedKey, and updates row. It leaves a full payload as it
// is.
func (w *Writer) markFailure(e *Embedded, row *storage.PointRow) (err error) {
	marked := bytes.Contains(row.Payload, []byte(`"`+relevance.FailedKey+`":true`))
	if marked == e.Failed {
		return nil
	}

	object, fits := row.Payload, true
	if e.Failed {
		object, fits, err = payload.SetKeys(object, []byte(`{"`+relevance.FailedKey+`":true}`), nil, api.MaxPayloadBytes)
	} else {
		object, err = payload.DeleteKeys(object, failedPaths)
	}
	if err != nil || !fits {
		return err
	}

	err = w.setPayload(e.ID, *row, object)
	row.Payload = object
	return err
}

// Unembedded reports whether the batch has stored a point without any vector, which may be a
// passage.
func (c *Changes) Unembedded() bool {
	return slices.ContainsFunc(c.all, func(of *shardChanges) bool {
		return slices.ContainsFunc(of.steps, func(s slotStep) bool { return s.kind == slotFilled && len(s.numbers) == 0 })
	})
}
