package shard

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/sparse"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// Writer changes the points of one shard within a batch. limit.go explains how it bounds its work.
type Writer struct {
	schema  *schema.Schema
	batch   *storage.Batch
	all     *Changes
	changes *shardChanges
	index   uint64       // of the entry being applied
	time    int64        // of the entry being applied
	before  int          // number of slots that earlier entries of the batch touched
	created mark         // the state before the first change
	begun   storage.Size // of the batch when the present operation began
	Deleted int          // number of deleted points, without those of pending writes
	// Limit is how many bytes a command may read and write, see storage.Size.Bytes.
	Limit int
	// TermsMax is how many terms a written payload may have in payload indexes.
	TermsMax int
	// Pending has the pending writes of the collection, the oldest first. Effects has one element
	// for each time that one of them has matched a point.
	Pending []*Pending
	Effects []Effect
	// Changed, if not nil, is called with the id of each point that is written or deleted.
	Changed func(api.PointID)
}

// Apply applies one operation. If it refuses the operation, nothing has changed, unless the refusal
// is a *Cut.
func (w *Writer) Apply(op *api.Operation) (refusal, err error) {
	if len(op.Points)+len(op.IDs) > 0 {
		if w.all.worked && w.exceeds(w.all.begun, w.Limit) {
			return &Cut{}, nil
		}
		w.all.worked = true
	}
	w.begun = w.batch.Size()
	before := w.mark()
	if op.Kind == api.OpUpsert || op.Kind == api.OpUpdateVectors {
		refusal, err = w.points(op)
	} else {
		refusal, err = w.edit(op)
	}
	if refusal != nil && CutOf(refusal) == nil {
		w.undo(before)
	}
	return refusal, err
}

// edit is an operation that selects its points, in parsed form.
type edit struct {
	op      *api.Operation
	filter  *schema.Filter
	at      payload.Path
	paths   []payload.Path
	numbers []uint16
}

// parse parses the parts of the operation other than its filter.
func (e *edit) parse(of *schema.Schema) (refusal error) {
	switch op := e.op; op.Kind {
	case api.OpSetPayload:
		if op.Key != "" {
			e.at, refusal = payload.ParsePath(op.Key)
		}
	case api.OpDeletePayload:
		e.paths, refusal = payload.ParsePaths(op.Keys)
	case api.OpDeleteVectors:
		e.numbers, refusal = of.NumbersOf(op.Keys)
	}
	return refusal
}

// edit applies an operation that selects its points.
func (w *Writer) edit(op *api.Operation) (refusal, err error) {
	e := edit{op: op}
	if e.filter, refusal = w.schema.CompileFilter(op.Filter); refusal != nil {
		return refusal, nil
	}
	selected, read, refusal, err := w.selected(&e)
	if refusal == nil && err == nil {
		refusal = e.parse(w.schema)
	}
	if refusal != nil || err != nil {
		return refusal, err
	}
	for i, p := range selected {
		if i > 0 && w.exceeds(w.begun, w.Limit) {
			return &Cut{Done: p.place, Fits: p.place}, nil
		}
		row, err := w.rowOf(op, p)
		if err == nil {
			refusal, err = w.change(&e, op.IDs[p.place], row)
		}
		if refusal != nil || err != nil {
			return refusal, err
		}
	}
	if read < len(op.IDs) {
		return &Cut{Done: read, Fits: read}, nil
	}
	return nil, nil
}

// change applies an edit to one point. After a refusal, the caller must undo the changes.
func (w *Writer) change(e *edit, id api.PointID, row storage.PointRow) (refusal, err error) {
	switch e.op.Kind {
	case api.OpDelete:
		err = w.delete(id, row)
		if Gone(row, w.time) {
			w.Deleted-- // no client could see this point
		}
	case api.OpSetExpiry:
		w.setExpiry(id, row, e.op.Expires)
	case api.OpDeleteVectors:
		err = w.deleteVectors(id, row, e.numbers)
	default:
		object, fits, editErr := w.edited(e, row.Payload)
		if err = editErr; err == nil && !fits {
			return api.Errorf(api.KindTooLarge, "payload of point %s: too large with the new values, at most %d bytes are accepted",
				id, api.MaxPayloadBytes), nil
		}
		if err == nil {
			err = w.setPayload(id, row, object)
		}
	}
	return w.outcome(id, err)
}

// edited returns a payload after an edit, and whether it is small enough.
func (w *Writer) edited(e *edit, old []byte) (object []byte, fits bool, err error) {
	switch e.op.Kind {
	case api.OpSetPayload:
		return payload.SetKeys(old, e.op.Payload, e.at, api.MaxPayloadBytes)
	case api.OpDeletePayload:
		object, err = payload.DeleteKeys(old, e.paths)
	case api.OpOverwritePayload:
		object = e.op.Payload
	case api.OpClearPayload:
	default:
		err = fmt.Errorf("operations of kind %s edit no payload", e.op.Kind)
	}
	return object, true, err
}

// points applies an operation that contains whole points, or new vectors for points.
func (w *Writer) points(op *api.Operation) (refusal, err error) {
	condition, refusal := w.schema.CompileFilter(op.UpdateFilter)
	if refusal != nil {
		return refusal, nil
	}
	for i := range op.Points {
		if refusal := w.schema.CheckVectors(op.Points[i].Vectors); refusal != nil {
			return refusal, nil
		}
	}
	if op.Kind == api.OpUpdateVectors {
		for i := range op.Points {
			if i > 0 && w.readEnough() {
				return &Cut{Fits: i}, nil
			}
			if _, ok, _, err := w.point(op.Points[i].ID); err != nil {
				return nil, err
			} else if !ok {
				return NoPoint(op.Points[i].ID), nil
			}
		}
	}
	lookUp, steps := w.point, 2*len(op.Points) // a new slot, and perhaps an old one
	if allNew, err := w.batch.AllNew(w.changes.shard.ID, op.Points); err != nil {
		return nil, err
	} else if allNew {
		lookUp, steps = w.newPoint, len(op.Points)
	}
	w.changes.steps = slices.Grow(w.changes.steps, steps)
	for i := range op.Points {
		if i > 0 && w.exceeds(w.begun, w.Limit) {
			return &Cut{Done: i, Fits: i}, nil
		}
		p := &op.Points[i]
		row, ok, exists, err := lookUp(p.ID)
		if err != nil {
			return nil, err
		}
		stays := ok && op.UpdateMode == api.WriteNew || !ok && op.UpdateMode == api.WriteExists
		if ok && !stays {
			holds, refusal, err := w.matches(condition, p.ID, row)
			if refusal != nil || err != nil {
				return refusal, err
			}
			stays = !holds
		}
		switch {
		case stays:
		case op.Kind == api.OpUpsert:
			err = w.upsert(p, row, exists)
		default:
			err = w.setVectors(p.ID, row, p.Vectors)
		}
		if refusal, err := w.outcome(p.ID, err); refusal != nil || err != nil {
			return refusal, err
		}
	}
	return nil, nil
}

type selectedPoint struct {
	place int               // in the operation's ids
	row   *storage.PointRow // nil if there was no room for it
}

// selectedBytesMax is how many bytes of payloads stay in memory between the selection and the
// change. The others are read twice.
const selectedBytesMax = 16 << 20

// selected returns the existing points among the operation's ids. If the operation has a filter,
// only points that still match it are returned. If an id has no point, the operation is refused,
// unless it deletes points or the ids come from a filter. The second result is the number of ids
// that it has read within the limit.
func (w *Writer) selected(e *edit) (points []selectedPoint, read int, refusal, err error) {
	op, kept := e.op, 0
	mustExist := op.Kind != api.OpDelete && op.Filter == nil
	seen := make(map[api.PointID]struct{}, len(op.IDs))
	for i, id := range op.IDs {
		if i > 0 && w.readEnough() {
			if mustExist {
				return nil, 0, &Cut{Fits: i}, nil
			}
			return points, i, nil, nil
		}
		if _, twice := seen[id]; twice {
			continue
		}
		seen[id] = struct{}{}
		row, ok, exists, err := w.point(id)
		ok = ok || exists && op.Kind == api.OpDelete // see LiveAt
		if err == nil && !ok && mustExist {
			return nil, 0, NoPoint(id), nil
		}
		if err == nil && ok {
			ok, refusal, err = w.matches(e.filter, id, row)
		}
		if refusal != nil || err != nil {
			return nil, 0, refusal, err
		}
		if !ok {
			continue
		}
		p := selectedPoint{place: i}
		if kept += len(row.Payload); kept <= selectedBytesMax {
			p.row = &row
		}
		points = append(points, p)
	}
	return points, len(op.IDs), nil, nil
}

// rowOf returns the row of a selected point.
func (w *Writer) rowOf(op *api.Operation, p selectedPoint) (storage.PointRow, error) {
	if p.row != nil {
		return *p.row, nil
	}
	row, _, err := w.batch.Point(w.changes.shard.ID, op.IDs[p.place])
	return row, err
}

// NoPoint returns the error for an id without a point.
func NoPoint(id api.PointID) error {
	return api.Errorf(api.KindNotFound, "No point with id %s found", id)
}

// point returns the row of a point, after the pending writes have changed it. ok is false if the
// point does not exist, or expired before the time of the entry. exists reports whether there is a
// row, expired or not.
func (w *Writer) point(id api.PointID) (row storage.PointRow, ok, exists bool, err error) {
	row, exists, err = w.batch.Point(w.changes.shard.ID, id)
	if exists && err == nil && len(w.Pending) > 0 {
		row, exists, err = w.catchUp(id, row)
	}
	return row, exists && !Gone(row, w.time), exists, err
}

// newPoint does the same as point, for a point that is known not to exist.
func (w *Writer) newPoint(id api.PointID) (row storage.PointRow, ok, exists bool, err error) {
	w.batch.SkipPoint(w.changes.shard.ID, id)
	return row, false, false, nil
}

// Finish adds the slots that the entry has filled or freed to the change feed. Vector indexes need
// not know of the other changes, not even after a restart.
func (w *Writer) Finish() {
	s := w.changes.shard
	var slots []uint32
	for i := w.before; i < len(w.changes.steps); i++ {
		if step := &w.changes.steps[i]; step.addsVectors() || step.kind == slotFreed {
			slots = append(slots, step.slot)
		}
	}
	if len(slots) > 0 && len(s.Indexes()) > 0 {
		w.batch.AppendChange(s.ID, w.index, slots)
	}
}

func (w *Writer) step(s slotStep) {
	w.changes.steps = append(w.changes.steps, s)
	w.changes.touched = append(w.changes.touched, s.slot)
}

// reindex updates the payload indexes after a change of a point. It gets the old row and the new
// row. A new point has no old row, and a deleted point has no new row.
func (w *Writer) reindex(from, to *storage.PointRow) error {
	if from != nil {
		w.batch.Discard(w.changes.shard.ID, int64(len(from.Payload)))
	}
	return w.reindexIn(w.schema.Fields, from, to)
}

// reindexIn does the work of reindex for some of the collection's payload indexes.
func (w *Writer) reindexIn(specs payloadindex.Specs, from, to *storage.PointRow) (err error) {
	c := w.changes
	before := len(c.fields)
	c.fields, err = specs.AppendSteps(c.fields, from, to, w.TermsMax)
	for i := before; i < len(c.fields); i++ {
		c.fields[i].Write(w.batch, c.shard.ID)
	}
	return err
}

// upsert creates a point or replaces it completely. If the point existed, old is its previous row.
func (w *Writer) upsert(p *api.Point, old storage.PointRow, existed bool) error {
	numbers, err := w.numbered(p.Vectors)
	if err != nil {
		return err
	}
	if existed && len(numbers) == len(old.Vectors) {
		if same, err := w.unchanged(old, numbers, p.Vectors); err != nil {
			return err
		} else if same {
			return w.rewrite(p.ID, old, p.Payload, p.Expires)
		}
	}
	row := w.place(p.ID, numbers, p.Vectors, p.Payload, p.Expires)
	w.changes.payload += int64(len(p.Payload) - len(old.Payload))
	if !existed {
		w.changes.points++
		return w.reindex(nil, &row)
	}
	w.free(old)
	return w.reindex(&old, &row)
}

// unchanged reports whether a point may keep its slot, because it already has all of these vectors.
func (w *Writer) unchanged(row storage.PointRow, numbers []uint16, vectors api.Vectors) (bool, error) {
	sameBits := func(a, b float32) bool { return math.Float32bits(a) == math.Float32bits(b) }
	for i, number := range numbers {
		if !slices.Contains(row.Vectors, number) {
			return false, nil
		}
		stored, ok, err := w.schema.SpecOf(number).Read(w.batch.Reader, w.changes.shard.ID, row.Slot)
		if err != nil || !ok {
			return false, err
		}
		given := &vectors[i].Vector
		if !slices.Equal(stored.Indices, given.Indices) || !slices.EqualFunc(stored.Values, given.Values, sameBits) {
			return false, nil
		}
	}
	return true, nil
}

// rewrite gives a point a new version, with this payload and expiry. The slot and the vectors stay
// the same.
func (w *Writer) rewrite(id api.PointID, old storage.PointRow, payload []byte, expires int64) error {
	w.note(id)
	s := w.changes.shard
	w.batch.PutSlot(s.ID, old.Slot, storage.SlotRow{ID: id, Version: w.index, Expires: expires, Vectors: old.Vectors})
	w.step(slotStep{kind: slotDated, slot: old.Slot, point: slotPoint{id, w.index}, expires: expires})
	if expires == old.Expires && bytes.Equal(payload, old.Payload) {
		return nil
	}
	row := old
	row.Payload, row.Expires = payload, expires
	w.batch.PutPoint(s.ID, id, row)
	w.changes.payload += int64(len(payload) - len(old.Payload))
	return w.reindex(&old, &row)
}

// numbered sorts the vectors by the numbers of their names, and returns these numbers.
func (w *Writer) numbered(vectors api.Vectors) ([]uint16, error) {
	numbers := make([]uint16, len(vectors))
	for i := range vectors {
		spec, err := w.schema.Spec(vectors[i].Name)
		if err != nil {
			return nil, err
		}
		numbers[i] = spec.Number
		for j := i; j > 0 && numbers[j-1] > numbers[j]; j-- {
			numbers[j-1], numbers[j] = numbers[j], numbers[j-1]
			vectors[j-1], vectors[j] = vectors[j], vectors[j-1]
		}
	}
	return numbers, nil
}

// place puts the point into a new slot. The caller frees the old slot afterwards, if there is one.
// In the other order, a search between the two steps would not find the point at all.
func (w *Writer) place(id api.PointID, numbers []uint16, vectors api.Vectors, payload []byte,
	expires int64) storage.PointRow {
	w.note(id)
	slot := w.changes.shard.allocator.allocate(w.index)
	row := storage.PointRow{Slot: slot, Expires: expires, Vectors: numbers, Payload: payload}
	w.batch.PutPoint(w.changes.shard.ID, id, row)
	w.put(slotFilled, id, row, vectors)
	return row
}

// put writes all vectors of a point to a slot that has none, and the row of that slot.
func (w *Writer) put(kind slotStepKind, id api.PointID, row storage.PointRow, vectors api.Vectors) {
	s := w.changes.shard
	for i, number := range row.Vectors {
		v, set := &vectors[i].Vector, storage.VectorSet{Shard: s.ID, Number: number}
		if w.schema.SpecOf(number).Kind == api.SparseVector {
			w.batch.PutSparse(set, row.Slot, v.Indices, v.Values)
		} else {
			w.batch.PutVector(set, row.Slot, v.Values)
		}
	}

	w.batch.PutSlot(s.ID, row.Slot, storage.SlotRow{ID: id, Version: w.index, Expires: row.Expires, Vectors: row.Vectors})
	w.step(slotStep{kind: kind, slot: row.Slot, point: slotPoint{id, w.index}, expires: row.Expires,
		numbers: row.Vectors, vectors: vectors})
}

// note must be called before a point changes.
func (w *Writer) note(id api.PointID) {
	if w.Changed != nil {
		w.Changed(id)
	}
}

// free frees the slot of a point and deletes its vectors.
func (w *Writer) free(row storage.PointRow) {
	s := w.changes.shard
	w.batch.DeleteSlot(s.ID, row.Slot)
	for _, number := range row.Vectors {
		w.batch.DeleteVector(storage.VectorSet{Shard: s.ID, Number: number}, row.Slot)
		if v := s.VectorsOf(number); v != nil {
			w.batch.Discard(s.ID, v.size.mean())
		}
	}
	s.allocator.release(row.Slot)
	w.step(slotStep{kind: slotFreed, slot: row.Slot, numbers: row.Vectors})
}

func (w *Writer) delete(id api.PointID, row storage.PointRow) error {
	w.note(id)
	w.batch.DeletePoint(w.changes.shard.ID, id)
	w.changes.payload -= int64(len(row.Payload))
	w.free(row)
	w.changes.points--
	w.Deleted++
	return w.reindex(&row, nil)
}

// setPayload replaces the payload of a point. The slot and the vectors stay the same.
func (w *Writer) setPayload(id api.PointID, row storage.PointRow, payload []byte) error {
	w.note(id)
	s := w.changes.shard
	old := row
	row.Payload = payload
	w.changes.payload += int64(len(payload) - len(old.Payload))
	w.batch.PutPoint(s.ID, id, row)
	w.batch.PutSlot(s.ID, row.Slot, storage.SlotRow{ID: id, Version: w.index, Expires: row.Expires, Vectors: row.Vectors})
	w.step(slotStep{kind: slotKept, slot: row.Slot, point: slotPoint{id, w.index}})
	if err := w.reindex(&old, &row); err != nil {
		return err
	}
	return w.dropOutdated(id, row, old.Payload)
}

// setExpiry changes when a point expires; 0 means never.
func (w *Writer) setExpiry(id api.PointID, row storage.PointRow, expires int64) {
	w.note(id)
	s := w.changes.shard
	row.Expires = expires
	w.batch.PutPoint(s.ID, id, row)
	w.batch.PutSlot(s.ID, row.Slot, storage.SlotRow{ID: id, Version: w.index, Expires: expires, Vectors: row.Vectors})
	w.step(slotStep{kind: slotDated, slot: row.Slot, point: slotPoint{id, w.index}, expires: expires})
}

// setVectors replaces some vectors of an existing point and keeps the others.
func (w *Writer) setVectors(id api.PointID, row storage.PointRow, given api.Vectors) error {
	numbers, err := w.numbered(given)
	if err != nil {
		return err
	}
	if len(row.Vectors) == 0 && len(given) > 0 {
		w.complete(id, row, numbers, given)
		return nil
	}

	if same, err := w.unchanged(row, numbers, given); err != nil {
		return err
	} else if same {
		return w.rewrite(id, row, row.Payload, row.Expires)
	}
	return w.move(id, row, given, func(number uint16) bool { return !slices.Contains(numbers, number) })
}

// complete gives a point its first vectors. No index has a vector in its slot that a search could
// be reading. So the point keeps the slot, and its postings are not written again.
func (w *Writer) complete(id api.PointID, row storage.PointRow, numbers []uint16, vectors api.Vectors) {
	w.note(id)
	row.Vectors = numbers
	w.batch.PutPoint(w.changes.shard.ID, id, row)
	w.put(slotCompleted, id, row, vectors)
}

// deleteVectors deletes some vectors of an existing point.
func (w *Writer) deleteVectors(id api.PointID, row storage.PointRow, numbers []uint16) error {
	if !slices.ContainsFunc(row.Vectors, func(n uint16) bool { return slices.Contains(numbers, n) }) {
		return nil
	}
	return w.move(id, row, nil, func(number uint16) bool { return !slices.Contains(numbers, number) })
}

// move puts the point into a new slot. The point gets the given vectors, and keeps its own vectors
// for which keep returns true. A hidden vector goes with the vector that it was to replace.
//
// If the row lists a vector that does not exist, move leaves it out of the new row. An error would
// stop every replica, again and again.
func (w *Writer) move(id api.PointID, row storage.PointRow, vectors api.Vectors,
	keep func(number uint16) bool) error {
	for _, number := range row.Vectors {
		spec := w.schema.SpecOf(number)
		if spec == nil || !keep(number) || spec.Hidden && !keep(w.schema.Change.From.Number) {
			continue
		}
		v, ok, err := spec.Read(w.batch.Reader, w.changes.shard.ID, row.Slot)
		if err != nil {
			return err
		}
		if ok {
			vectors = append(vectors, api.NamedVector{Name: spec.Name, Vector: v})
		}
	}
	numbers, err := w.numbered(vectors)
	if err != nil {
		return err
	}
	placed := w.place(id, numbers, vectors, row.Payload, row.Expires)
	w.free(row)
	return w.reindex(&row, &placed)
}

// Expire deletes points that have expired. It skips points that no longer exist, and points that
// were written again and have not expired. It returns how many of the ids fit in the command.
func (w *Writer) Expire(ids []api.PointID) (done int, err error) {
	for i, id := range ids {
		if i > 0 && w.exceeds(w.all.begun, w.Limit) {
			return i, nil
		}
		row, ok, exists, err := w.point(id)
		if err == nil && exists && !ok {
			err = w.delete(id, row)
		}
		if err != nil {
			return 0, err
		}
	}
	return len(ids), nil
}

const (
	fillPointsMax = 2048    // points that one FillField adds
	fillBytesMax  = 8 << 20 // payload bytes after which a FillField stops early
)

// FillField adds existing points to a payload index, as many as fit in one command. It begins at
// the given slot. If points are left, it returns true and the slot at which the next command must
// begin. After a refusal, the caller must call Undo.
func (w *Writer) FillField(def *payloadindex.Spec, from uint32) (next uint32, more bool, refusal, err error) {
	type slotID struct {
		slot uint32
		id   api.PointID
	}
	s := w.changes.shard
	var slots []slotID
	err = w.batch.ScanSlotsFrom(s.ID, from, func(slot uint32, row storage.SlotRow) (bool, error) {
		slots = append(slots, slotID{slot, row.ID})
		return len(slots) <= fillPointsMax, nil
	})
	if err != nil {
		return 0, false, nil, err
	}
	read, begun := 0, w.batch.Size()
	for i, at := range slots {
		if i == fillPointsMax || read >= fillBytesMax || w.exceeds(begun, w.Limit) {
			return at.slot, true, nil, nil
		}
		row, ok, err := w.batch.Point(s.ID, at.id)
		if err != nil {
			return 0, false, nil, err
		}
		if !ok || row.Slot != at.slot {
			continue // damage that storage.Verify reports
		}
		read += len(row.Payload)
		if refusal, err := w.outcome(at.id, w.reindexIn(payloadindex.Specs{def}, nil, &row)); refusal != nil || err != nil {
			return 0, false, refusal, err
		}
	}
	return 0, false, nil, nil
}

// shardChanges collects the changes of one batch to a shard, in order. The state in memory changes
// when the batch is committed.
type shardChanges struct {
	shard   *Shard
	steps   []slotStep
	points  int64    // added minus removed
	payload int64    // bytes of payloads added minus removed
	touched []uint32 // slots whose point or payload changed
	before  int      // how many slots in touched belong to earlier entries of the batch
	fields  []payloadindex.Step
	through uint64 // index of the last entry, even if it changed nothing
}

// slotStep is one change of a slot. Either the slot got a point with new vectors, or the payload or
// the expiry of its point changed, or the slot was freed.
type slotStep struct {
	kind    slotStepKind
	slot    uint32
	point   slotPoint
	expires int64       // unless the kind is slotKept or slotFreed
	numbers []uint16    // of the vectors of the new point, or of the removed one
	vectors api.Vectors // of the new point
}

type slotStepKind uint8

const (
	slotFilled    slotStepKind = iota
	slotCompleted              // like slotFilled, for the point that was in the slot without vectors
	slotKept
	slotDated // like slotKept, with a new expiry
	slotFreed
)

// addsVectors reports whether the indexes get the step's vectors.
func (s *slotStep) addsVectors() bool { return s.kind == slotFilled || s.kind == slotCompleted }

// begin clears the slots that change. Until finish is called, it locks out reads that need memory
// and storage in the same state. The batch commits between the two calls.
func (c *shardChanges) begin() {
	c.shard.applying.Lock()
	c.shard.moving.Store(true)
	for _, s := range c.steps {
		c.shard.slots.clear(s.slot)
	}
}

// finish updates the memory after the batch was committed.
func (c *shardChanges) finish() {
	// With this lock held, a filter that uses payload indexes sees all of the batch or nothing,
	// just like the vector indexes.
	f := &c.shard.Fields
	f.Lock()
	c.shard.texts().changed(c.touched...) // before a search can find the new slots
	for _, s := range c.steps {
		switch s.kind {
		case slotFilled, slotCompleted:
			c.shard.slots.set(s.slot, s.point)
			if s.expires != 0 {
				c.shard.expiry.set(s.slot, s.expires)
			}
			f.Add(s.slot, s.numbers...)
			for i, number := range s.numbers {
				if v := c.shard.VectorsOf(number); v != nil {
					v.add(s.slot, &s.vectors[i].Vector)
				}
			}
		case slotKept:
			c.shard.slots.set(s.slot, s.point)
		case slotDated:
			c.shard.slots.set(s.slot, s.point)
			c.shard.expiry.set(s.slot, s.expires)
		case slotFreed:
			c.shard.slots.clear(s.slot)
			c.shard.expiry.remove(s.slot)
			f.Remove(s.slot, s.numbers...)
			for _, number := range s.numbers {
				if v := c.shard.VectorsOf(number); v != nil {
					v.remove(s.slot)
				}
			}
		}
	}
	for _, v := range *c.shard.vectors.Load() {
		v.flush()
	}
	f.Apply(c.fields)
	c.shard.Points.Add(c.points)
	c.shard.payload.Add(c.payload)
	c.shard.filters.Changed(c.through, c.touched)
	c.shard.columns.Changed(c.touched)
	c.shard.through.Store(c.through)
	c.shard.drained.Store(nil)
	f.Unlock()
	c.shard.moving.Store(false)
	c.shard.applying.Unlock()
	for _, v := range *c.shard.vectors.Load() {
		v.kick()
	}
}

// add adds the vector of a newly filled slot. Only Apply calls it, and then calls flush.
func (v *Vectors) add(slot uint32, vector *api.Vector) {
	v.size.add(vector)
	if v.sparse != nil {
		v.sparse.Add(slot, sparse.Vector{Indices: vector.Indices, Values: vector.Values})
		return
	}
	v.change(index.Change{Slot: slot, Vector: vector.Values})
}

// remove removes the vector of a freed slot. Only Apply calls it, and then calls flush.
func (v *Vectors) remove(slot uint32) {
	v.size.remove()
	if v.sparse != nil {
		v.lost.Add(1) // before the slot is hidden
		v.sparse.Remove(slot)
		return
	}
	v.change(index.Change{Slot: slot})
}

func (v *Vectors) change(c index.Change) {
	if v.changed[c.Slot] { // the index takes each slot only once
		v.flush()
	}
	if v.changed == nil {
		v.changed = map[uint32]bool{}
	}
	v.changed[c.Slot] = true
	v.changes = append(v.changes, c)
}

// flush makes the changes to the index of dense vectors. Searches would have to wait more often if
// each change were made on its own.
func (v *Vectors) flush() {
	if len(v.changes) == 0 {
		return
	}
	v.Dense.Apply(v.changes)
	v.changes, v.changed = nil, nil // a large batch must not keep its memory
}

// Changes collects the changes of one commit to the points of several shards. The state of the
// shards in memory changes when the batch is committed.
type Changes struct {
	batch   *storage.Batch
	all     []*shardChanges
	byShard map[uint32]*shardChanges
	begun   storage.Size // of the batch at the last call of StartCommand
	worked  bool         // an operation with points was applied since then
}

// NewChanges returns changes that will be committed with the batch.
func NewChanges(batch *storage.Batch) *Changes {
	return &Changes{batch: batch, byShard: map[uint32]*shardChanges{}}
}

// Writer returns a Writer that changes points of a shard for an entry of the log.
func (c *Changes) Writer(s *Shard, of *schema.Schema, e logentry.Entry) *Writer {
	w := &Writer{schema: of, batch: c.batch, all: c, changes: c.of(s), index: e.Index, time: e.Time,
		Limit: api.MaxCommandBytes, TermsMax: payloadindex.TermsMax}
	if w.changes.through != e.Index { // an entry may have several writers for a shard
		w.changes.through, w.changes.before = e.Index, len(w.changes.touched)
	}
	w.before, w.created = w.changes.before, w.mark()
	return w
}

func (c *Changes) of(s *Shard) *shardChanges {
	of := c.byShard[s.ID]
	if of == nil {
		of = &shardChanges{shard: s}
		c.byShard[s.ID] = of
		c.all = append(c.all, of)
	}
	return of
}

// Begin prepares all shards for the commit. Until Finish is called, it locks out reads that need
// memory and storage in the same state.
func (c *Changes) Begin() {
	for _, of := range c.all {
		of.begin()
	}
}

// Finish updates the memory of all shards after the commit.
func (c *Changes) Finish() {
	for _, of := range c.all {
		of.finish()
	}
}
