package shard

import (
	"encoding/json"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// This file has the part of a shard in a change of the model, see engine/modelchange.go.

// Embedded is what a model has made of the text of a point in the background. Its JSON form is part
// of the log's format.
type Embedded struct {
	ID   api.PointID `json:"id"`
	Text uint64      `json:"text,string"` // XXH3 of the text
	// Waited says that the point is a waiting passage, see waiting.go. It gets Vector, if there is
	// one.
	Waited bool `json:"waited,omitempty"`
	// Failed says that such a passage goes on waiting, and gets relevance.FailedKey.
	Failed bool `json:"failed,omitempty"`
	// SetAside says that the point gets no hidden vector, and that its old one moves into the payload.
	SetAside bool `json:"set_aside,omitempty"`
	// Vector is otherwise the hidden vector, as binary.AppendFloat32s encodes it. Without it, Passages
	// replaces the passages of a memory. If that is missing too, the memory needs none any more.
	Vector   []byte          `json:"vector,omitempty"`
	Passages json.RawMessage `json:"passages,omitempty"`
}

var (
	memoryTextPath, _ = payload.ParsePath("text")
	passagesPaths, _  = payload.ParsePaths([]string{api.PassagesKey})
)

// StoreEmbedded stores the results of the model of a spec. It skips points that were deleted or
// have another text now. It returns how many of the results fit in the command.
func (w *Writer) StoreEmbedded(spec *vectorindex.Spec, all []Embedded) (done int, refusal, err error) {
	for i := range all {
		if i > 0 && w.exceeds(w.all.begun, w.Limit) {
			return i, nil, nil
		}
		e := &all[i]
		row, ok, _, err := w.point(e.ID)
		switch {
		case err != nil || !ok:
		case e.Waited:
			refusal, err = w.storeWaited(spec, e, row)
		case spec.Hidden:
			refusal, err = w.storeHidden(e, row)
		case slices.Contains(row.Vectors, spec.Number):
			err = w.storePassages(e, row)
		}
		if refusal == nil {
			refusal, err = w.outcome(e.ID, err)
		}
		if refusal != nil || err != nil {
			return 0, refusal, err
		}
	}
	return len(all), nil, nil
}

func (w *Writer) storeHidden(e *Embedded, row storage.PointRow) (refusal, err error) {
	c := w.schema.Change
	if !slices.Contains(row.Vectors, c.From.Number) || slices.Contains(row.Vectors, c.To.Number) ||
		xxh3.HashString(schema.TextAt(row.Payload, c.Field)) != e.Text {
		return nil, nil
	}
	if e.SetAside {
		return nil, w.setAside(e.ID, row, c.From)
	}
	return w.storeVector(c.To, e, row)
}

var formerVectorsPath, _ = payload.ParsePath(api.FormerVectorsKey)

// setAside moves a vector of a point into its payload. That may exceed the limit for payloads,
// because a full one must neither lose the vector nor hold up the change.
func (w *Writer) setAside(id api.PointID, row storage.PointRow, spec *vectorindex.Spec) error {
	v, _, err := spec.Read(w.batch.Reader, w.changes.shard.ID, row.Slot)
	if err != nil {
		return err
	}
	given, err := json.Marshal(map[string][]float32{spec.Name: v.Values})
	if err != nil {
		return err
	}
	object, _, err := payload.SetKeys(row.Payload, given, formerVectorsPath, math.MaxInt)
	if err != nil {
		return err
	}

	if err := w.setPayload(id, row, object); err != nil {
		return err
	}
	row.Payload = object
	return w.deleteVectors(id, row, []uint16{spec.Number})
}

func (w *Writer) storeVector(spec *vectorindex.Spec, e *Embedded, row storage.PointRow) (refusal, err error) {
	r := binary.Reader{Rest: e.Vector}
	vectors := api.Vectors{{Name: spec.Name, Vector: api.Dense(r.Float32s())}}
	if refusal := w.schema.CheckVectors(vectors); refusal != nil {
		return refusal, nil
	}
	return nil, w.setVectors(e.ID, row, vectors)
}

// storePassages replaces the passages of a memory. If the payload has no room for the new ones, the
// memory is left without any.
func (w *Writer) storePassages(e *Embedded, row storage.PointRow) error {
	if xxh3.HashString(schema.TextAt(row.Payload, memoryTextPath)) != e.Text {
		return nil
	}
	object, err := payload.DeleteKeys(row.Payload, passagesPaths)
	if err != nil {
		return err
	}
	if len(e.Passages) > 0 {
		given := slices.Concat([]byte(`{"`+api.PassagesKey+`":`), e.Passages, []byte("}"))
		if with, fits, err := payload.SetKeys(object, given, nil, api.MaxPayloadBytes); err != nil {
			return err
		} else if fits {
			object = with
		}
	}
	return w.setPayload(e.ID, row, object)
}

// dropOutdated deletes the hidden vector of a point whose payload has just got another text.
func (w *Writer) dropOutdated(id api.PointID, row storage.PointRow, oldPayload []byte) error {
	if !w.outdated(row, oldPayload) {
		return nil
	}
	return w.deleteVectors(id, row, []uint16{w.schema.Change.To.Number})
}

// outdated reports whether a point has a hidden vector of another text than its payload has now.
func (w *Writer) outdated(row storage.PointRow, oldPayload []byte) bool {
	c := w.schema.Change
	if c == nil || !slices.Contains(row.Vectors, c.To.Number) {
		return false
	}
	text := schema.TextAt(row.Payload, c.Field)
	return text != "" && text != schema.TextAt(oldPayload, c.Field)
}

// AllEmbedded reports whether no point of a shard lacks its hidden vector. It includes the changes
// that are not committed yet, because replicas end their commits at different entries.
func (c *Changes) AllEmbedded(s *Shard, change *schema.Change) bool {
	from, to := change.From.Number, change.To.Number
	lacking, _ := s.Fields.Lacking(from, to)
	if of := c.byShard[s.ID]; of != nil {
		for _, step := range of.steps {
			if step.kind == slotFreed {
				lacking.Remove(step.slot)
			} else if step.addsVectors() && slices.Contains(step.numbers, from) && !slices.Contains(step.numbers, to) {
				lacking.Add(step.slot)
			}
		}
	}
	return lacking.IsEmpty()
}

// ReplaceName is DropName for vectors that others replace under the same name. Reads that still
// use the old ones are repeated.
func (s *Shard) ReplaceName(number uint16) (release func()) {
	s.replaced.Store(uint32(number) + 1)
	return s.DropName(number)
}

// errReplaced makes the Coordinator repeat a read with the latest schema.
var errReplaced = api.Refuse(api.KindConflict, api.CodeShardReplaced, "the collection has switched to another model")

func (s *Shard) wasReplaced(spec *vectorindex.Spec) bool {
	return s.replaced.Load() == uint32(spec.Number)+1
}

// dropped returns the error for a read of vectors that were just dropped.
func (s *Shard) dropped(spec *vectorindex.Spec) error {
	if s.wasReplaced(spec) {
		return errReplaced
	}
	return api.NoVectorName(spec.Name)
}
