package memories

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// operations are the changes of a write, in the form of commands.
type operations struct {
	// extensions let stored memories last as long as their skipped duplicates would have.
	extensions []api.Operation
	// upserts store the new memories. They come before the marks, so no memory is superseded before
	// its successor exists.
	upserts []api.Operation
	// marks count the uses of memories, and supersede them.
	marks []api.Operation
	// lateMarks supersede new memories that another request has overtaken. Only a repetition has
	// them. They are a step of their own, because their shards may have applied the marks already.
	lateMarks []api.Operation

	bytes int // about how many bytes of points the operations read and write
}

func (o *operations) empty() bool { return len(o.extensions)+len(o.upserts)+len(o.marks) == 0 }

// operations returns the operations for the decisions that were carried out.
func (w *Write) operations() (ops operations, err error) {
	if err := w.addUpserts(&ops); err != nil {
		return ops, err
	}

	for _, id := range slices.SortedFunc(maps.Keys(w.stored), api.PointID.Compare) {
		if w.stored[id] == nil {
			continue
		}
		if err := ops.addChanges(w.stored[id]); err != nil {
			return ops, err
		}
	}
	return ops, nil
}

func (w *Write) addUpserts(ops *operations) error {
	var points []api.Point
	for i := range w.items {
		item := &w.items[i]
		if !item.written {
			continue
		}

		point, err := w.finalPoint(item)
		if err != nil {
			return err
		}
		points = append(points, point)

		vector := &point.Vectors[0]
		ops.bytes += item.existingBytes + len(point.Payload) + 4*(len(vector.Values)+len(vector.Indices))
	}

	if len(points) > 0 {
		ops.upserts = []api.Operation{{Kind: api.OpUpsert, Points: points}}
	}
	return nil
}

// finalPoint returns the point of an item with its checked payload.
func (w *Write) finalPoint(item *memoryItem) (point api.Point, err error) {
	point = item.point
	point.Expires = item.memory.Expires
	point.Payload, err = json.Marshal(withPassages{&item.memory, item.passages})
	if err != nil {
		return point, err
	}

	if err := payload.Check("payload of memory "+point.ID.String(), point.Payload); err != nil {
		return point, err
	}
	return point, w.checkTenantField(point.Payload, item.memory.Scope)
}

// checkTenantField refuses a memory whose scope would change because the tenant field is a part of
// it. A search in the given scope would not find it.
func (w *Write) checkTenantField(object []byte, scope api.MemoryScope) error {
	if !w.Collection.Shared() {
		return nil
	}

	stamped, err := w.Collection.Stamp(object)
	if err != nil {
		return err
	}
	if memoryOf(stamped).Scope != scope {
		return api.Errorf(api.KindInvalid, "scope: a part of it is the tenant field of `%s`, so give %q there",
			w.Collection.Name, w.Collection.Tenant)
	}
	return nil
}

// addChanges adds the operations that change a stored memory, if the write has changed it.
func (o *operations) addChanges(s *storedMemory) error {
	extension := s.extension()
	mark, err := s.mark()
	if err != nil {
		return err
	}
	o.bytes += 2 * s.bytes * (len(extension) + len(mark)) // each reads and writes the payload

	switch {
	case s.overtaken:
		o.lateMarks = append(o.lateMarks, mark...)
	case s.successor != nil:
		// Its successor inherits the lifetime from before the write, in every attempt.
		o.marks = append(o.marks, mark...)
		o.marks = append(o.marks, extension...)
	default:
		o.marks = append(o.marks, mark...)
		o.extensions = append(o.extensions, extension...)
	}
	return nil
}

// extension returns the operations that change the pin and the expiry of a memory, if any.
func (s *storedMemory) extension() (ops []api.Operation) {
	if s.changed.Pinned != s.Pinned {
		pin := s.operation(api.OpSetPayload)
		pin.Payload = []byte(`{"pinned":true}`)
		ops = append(ops, pin)
	}
	if s.changed.Expires != s.Expires {
		expiry := s.operation(api.OpSetExpiry)
		expiry.Expires = s.changed.Expires
		ops = append(ops, expiry)
	}
	return ops
}

// mark returns the operation that counts the uses of a memory and supersedes it, if it needs one.
func (s *storedMemory) mark() ([]api.Operation, error) {
	used := s.changed.Uses != s.Uses
	ends := s.successor != nil || s.changed.ValidTo != s.ValidTo
	if !used && !ends {
		return nil, nil
	}

	var fields struct {
		*memoryUse
		Importance   *float64      `json:"importance,omitempty"`
		SupersededBy *api.PointID  `json:"superseded_by,omitempty"`
		ValidTo      *api.Datetime `json:"valid_to,omitempty"`
	}
	if used {
		fields.memoryUse = &memoryUse{Uses: s.changed.Uses, LastUsed: s.changed.LastUsed}
		fields.Importance = s.changed.Importance
	}
	if ends {
		fields.SupersededBy = s.successor
		fields.ValidTo = &s.changed.ValidTo
	}

	object, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	op := s.operation(api.OpSetPayload)
	op.Payload = object
	return []api.Operation{op}, nil
}

// operation returns an operation on a memory. With its filter, Apply skips a memory that was
// deleted meanwhile, instead of refusing the command.
func (s *storedMemory) operation(kind api.OperationKind) api.Operation {
	return api.Operation{Kind: kind, IDs: []api.PointID{*s.ID}, Filter: AnyMemory()}
}
