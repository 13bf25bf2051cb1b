package rest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/wire"
)

// operationBody is a body with one operation. fill copies the body into op. The caller has already
// set op.Kind. field is the path prefix for the body's fields in errors.
type operationBody interface {
	fill(op *api.Operation, field string) error
}

// ReadOperation reads a body with one operation of the given kind.
func ReadOperation(kind api.OperationKind, body []byte) (api.Operation, error) {
	if kind == api.OpUpsert || kind == api.OpUpdateVectors {
		if ops, ok := readLifted(body, 0, readerOf(kind)); ok {
			return ops[0], nil
		}
	}
	return readOperation(kind, body)
}

// readerOf returns readOperation in the form of readOperations.
func readerOf(kind api.OperationKind) func([]byte) ([]api.Operation, error) {
	return func(body []byte) ([]api.Operation, error) {
		op, err := readOperation(kind, body)
		return []api.Operation{op}, err
	}
}

func readOperation(kind api.OperationKind, body []byte) (op api.Operation, err error) {
	var b operationBody
	switch kind {
	case api.OpUpsert:
		b = new(upsertJSON)
	case api.OpDelete, api.OpClearPayload:
		b = new(selectorJSON)
	case api.OpSetPayload, api.OpOverwritePayload:
		b = new(setPayloadJSON)
	case api.OpDeletePayload:
		b = new(deletePayloadJSON)
	case api.OpUpdateVectors:
		b = new(updateVectorsJSON)
	case api.OpDeleteVectors:
		b = new(deleteVectorsJSON)
	default:
		return op, fmt.Errorf("there is no body for an operation of kind %d", kind)
	}
	op.Kind = kind
	if err = decode(body, b); err == nil {
		err = b.fill(&op, "")
	}
	return op, err
}

// operationJSON is one step of POST points/batch. Exactly one field is set.
type operationJSON struct {
	Upsert           *upsertJSON        `json:"upsert"`
	Delete           *selectorJSON      `json:"delete"`
	SetPayload       *setPayloadJSON    `json:"set_payload"`
	OverwritePayload *setPayloadJSON    `json:"overwrite_payload"`
	DeletePayload    *deletePayloadJSON `json:"delete_payload"`
	ClearPayload     *selectorJSON      `json:"clear_payload"`
	UpdateVectors    *updateVectorsJSON `json:"update_vectors"`
	DeleteVectors    *deleteVectorsJSON `json:"delete_vectors"`
}

// ReadOperations reads the body of POST points/batch.
func ReadOperations(body []byte) ([]api.Operation, error) {
	if ops, ok := readLifted(body, batchDepth, readOperations); ok {
		return ops, nil
	}
	return readOperations(body)
}

func readOperations(body []byte) ([]api.Operation, error) {
	var b struct {
		Operations *longList[operationJSON] `json:"operations"`
	}
	if err := decode(body, &b); err != nil {
		return nil, err
	}
	if b.Operations == nil {
		return nil, missing("operations")
	}
	ops := make([]api.Operation, len(*b.Operations))
	for i := range ops {
		if err := (*b.Operations)[i].fill(&ops[i], fmt.Sprintf("operations[%d]", i)); err != nil {
			return nil, err
		}
	}
	return ops, nil
}

func (o *operationJSON) fill(op *api.Operation, field string) (err error) {
	set := 0
	for _, step := range []struct {
		given bool
		name  string
		kind  api.OperationKind
		operationBody
	}{
		{o.Upsert != nil, "upsert", api.OpUpsert, o.Upsert},
		{o.Delete != nil, "delete", api.OpDelete, o.Delete},
		{o.SetPayload != nil, "set_payload", api.OpSetPayload, o.SetPayload},
		{o.OverwritePayload != nil, "overwrite_payload", api.OpOverwritePayload, o.OverwritePayload},
		{o.DeletePayload != nil, "delete_payload", api.OpDeletePayload, o.DeletePayload},
		{o.ClearPayload != nil, "clear_payload", api.OpClearPayload, o.ClearPayload},
		{o.UpdateVectors != nil, "update_vectors", api.OpUpdateVectors, o.UpdateVectors},
		{o.DeleteVectors != nil, "delete_vectors", api.OpDeleteVectors, o.DeleteVectors},
	} {
		if step.given {
			set++
			op.Kind = step.kind
			err = step.fill(op, field+"."+step.name+".")
		}
	}
	if set != 1 {
		return InBody(api.Errorf(api.KindInvalid, "%s: exactly one of upsert, delete, set_payload, "+
			"overwrite_payload, delete_payload, clear_payload, update_vectors, delete_vectors must be given, got %d", field, set))
	}
	return err
}

// selectorJSON selects the points of an operation, by id or by filter.
type selectorJSON struct {
	Points   *idsJSON           `json:"points,omitempty"`
	Filter   *filterJSON        `json:"filter,omitempty"`
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

func (s *selectorJSON) fill(op *api.Operation, field string) error {
	op.ShardKeys = s.ShardKey
	switch {
	case s.Points != nil && s.Filter != nil:
		return api.Errorf(api.KindUnprocessable, "%spoints: cannot be given together with filter", field)
	case s.Points != nil:
		op.IDs = *s.Points
	case s.Filter != nil:
		op.Filter = &s.Filter.Filter
	default:
		return api.Errorf(api.KindUnprocessable, "%spoints: either points or filter must be given", field)
	}
	return nil
}

// MarshalOperations is the reverse of ReadOperations.
func MarshalOperations(ops []api.Operation, appendFloats func([]byte, []float32) []byte) (body []byte, err error) {
	body = append(body, `{"operations":[`...)
	for i := range ops {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(AppendString(append(body, '{'), ops[i].Kind.String()), ':')
		if body, err = AppendOperation(body, &ops[i], appendFloats); err != nil {
			return nil, fmt.Errorf("operations[%d]: %w", i, err)
		}
		body = append(body, '}')
	}
	return append(body, "]}"...), nil
}

// AppendOperation is the reverse of ReadOperation. appendFloats is as for AppendPoint.
func AppendOperation(dst []byte, op *api.Operation, appendFloats func([]byte, []float32) []byte) ([]byte, error) {
	b := struct {
		selectorJSON
		Payload      jsontext.Value `json:"payload,omitzero"`
		Key          string         `json:"key,omitzero"`
		Keys         []string       `json:"keys,omitzero"`
		Vector       []string       `json:"vector,omitzero"`
		UpdateFilter *filterJSON    `json:"update_filter,omitzero"`
		UpdateMode   string         `json:"update_mode,omitzero"`
	}{selectorJSON: selectorJSON{Filter: filterOf(op.Filter), ShardKey: op.ShardKeys}, Payload: op.Payload, Key: op.Key,
		UpdateFilter: filterOf(op.UpdateFilter), UpdateMode: updateModeNames[op.UpdateMode]}
	if op.IDs != nil {
		b.Points = (*idsJSON)(&op.IDs)
	}
	switch op.Kind {
	case api.OpDeletePayload:
		b.Keys = append([]string{}, op.Keys...)
	case api.OpDeleteVectors:
		b.Vector = append([]string{}, op.Keys...)
	}
	members, err := Marshal(&b)
	if err != nil || op.Kind != api.OpUpsert && op.Kind != api.OpUpdateVectors {
		return append(dst, members...), err
	}
	if dst, err = appendPoints(append(dst, `{"points":`...), op.Points, appendFloats); err != nil {
		return nil, err
	}
	if string(members) != "{}" {
		dst = append(dst, ',')
	}
	return append(dst, members[1:]...), nil
}

// updateModeNames leaves out the default.
var updateModeNames = map[api.UpdateMode]string{api.WriteNew: "insert_only", api.WriteExists: "update_only"}

func appendPoints(dst []byte, points []api.Point, appendFloats func([]byte, []float32) []byte) ([]byte, error) {
	size := 2 // a guess, so that the body grows only once
	for i := range points {
		size += 48 + len(points[i].Payload)
		for _, v := range points[i].Vectors {
			if err := CheckFinite(v.Values); err != nil {
				return nil, fmt.Errorf("point %d (id %s): %w", i, points[i].ID, err)
			}
			size += 12*len(v.Values) + 8*len(v.Indices)
		}
	}
	return AppendArray(slices.Grow(dst, size), len(points),
		func(dst []byte, i int) []byte { return AppendPoint(dst, &points[i], appendFloats) }), nil
}

// upsertJSON is the body of an upsert in both its forms: a list of points, or columns.
type upsertJSON struct {
	Points       *pointsJSON        `json:"points"`
	Batch        *batchJSON         `json:"batch"`
	ShardKey     *api.ShardSelector `json:"shard_key"`
	UpdateFilter *filterJSON        `json:"update_filter"`
	UpdateMode   *string            `json:"update_mode"`
}

func (u *upsertJSON) fill(op *api.Operation, field string) (err error) {
	op.UpdateFilter, op.ShardKeys = u.UpdateFilter.filter(), u.ShardKey
	if u.UpdateMode != nil {
		switch *u.UpdateMode {
		case "upsert":
		case "insert_only":
			op.UpdateMode = api.WriteNew
		case "update_only":
			op.UpdateMode = api.WriteExists
		default:
			return InBody(api.Errorf(api.KindInvalid, "%supdate_mode: expected upsert, insert_only or update_only, got %s",
				field, api.Excerpt(*u.UpdateMode)))
		}
	}
	switch {
	case u.Points != nil && u.Batch != nil:
		return api.Errorf(api.KindUnprocessable, "%spoints: cannot be given together with batch", field)
	case u.Points != nil:
		op.Points = *u.Points
	case u.Batch != nil:
		op.Points, err = u.Batch.points(field + "batch")
	default:
		return missing(field + "points")
	}
	return err
}

// pointsJSON is a list of points in a request.
type pointsJSON []api.Point

// pointJSON is a point in a request.
type pointJSON struct {
	ID      *api.PointID `json:"id"`
	Vector  vectorsJSON  `json:"vector"`
	Payload payloadJSON  `json:"payload"`
	Expires timeJSON     `json:"expires_at"`
}

func (l *pointsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	var form pointJSON // reused for all points, to avoid an allocation for each one
	return readLong(d, (*[]api.Point)(l), func(d *jsontext.Decoder, p *api.Point) error {
		form = pointJSON{}
		if err := jsonv2.UnmarshalDecode(d, &form); err != nil {
			return err
		}
		if form.ID == nil {
			return &jsonv2.SemanticError{JSONPointer: d.StackPointer(), Err: absent("id")}
		}
		if !form.Vector.given {
			return &jsonv2.SemanticError{JSONPointer: d.StackPointer(), Err: absent("vector")}
		}
		*p = api.Point{ID: *form.ID, Vectors: form.Vector.vectors, Payload: form.Payload, Expires: int64(form.Expires)}
		return nil
	})
}

// AppendPoint appends a point of a request. appendFloats writes the components of its vectors.
func AppendPoint(dst []byte, p *api.Point, appendFloats func([]byte, []float32) []byte) []byte {
	dst = p.ID.AppendJSON(append(dst, `{"id":`...))
	dst = appendVectors(append(dst, `,"vector":`...), p.Vectors, appendFloats)
	if p.Expires != 0 {
		dst = strconv.AppendInt(append(dst, `,"expires_at":`...), p.Expires, 10)
	}
	if p.Payload != nil {
		dst = append(append(dst, `,"payload":`...), p.Payload...)
	}
	return append(dst, '}')
}

// newPointJSON is a point in a request of the Go client.
type newPointJSON api.Point

func pointOf(p api.Point) newPointJSON { return newPointJSON(p) }

func (p newPointJSON) MarshalJSON() ([]byte, error) {
	for i := range p.Vectors {
		if err := CheckFinite(p.Vectors[i].Values); err != nil {
			return nil, fmt.Errorf("point %s: %w", p.ID, err)
		}
	}
	return AppendPoint(nil, (*api.Point)(&p), AppendFloats), nil
}

// ReadUpsertMessage reads a body of type wire.UpsertType. It contains payloads as JSON and
// vectors as the bytes of their components.
func ReadUpsertMessage(body []byte) (api.Operation, error) {
	var m wire.Upsert
	rest, err := m.UnmarshalMsg(body)
	switch {
	case err != nil:
		return api.Operation{}, wire.Malformed(wire.FrameUpsert, err)
	case len(rest) > 0:
		return api.Operation{},
			api.Errorf(api.KindInvalid, "%s: %d bytes follow the message", wire.FrameUpsert, len(rest))
	case m.Collection != "" || m.IdempotencyKey != "":
		return api.Operation{},
			api.Errorf(api.KindInvalid, "%s: the collection is in the path and the idempotency key in a header",
				wire.FrameUpsert)
	}
	return m.Operation()
}

// batchJSON has the points of an upsert as columns: all ids, all vectors and all payloads.
type batchJSON struct {
	IDs      idsJSON               `json:"ids"`
	Vectors  batchVectorsJSON      `json:"vectors"`
	Payloads longList[payloadJSON] `json:"payloads"`
}

func (b *batchJSON) points(field string) ([]api.Point, error) {
	switch {
	case b.IDs == nil:
		return nil, missing(field + ".ids")
	case !b.Vectors.given:
		return nil, missing(field + ".vectors")
	case len(b.Vectors.points) != len(b.IDs):
		return nil, api.Errorf(api.KindUnprocessable, "%s: number of ids and vectors must be equal, got %d and %d",
			field, len(b.IDs), len(b.Vectors.points))
	case b.Payloads != nil && len(b.Payloads) != len(b.IDs):
		return nil, api.Errorf(api.KindUnprocessable, "%s: number of ids and payloads must be equal, got %d and %d",
			field, len(b.IDs), len(b.Payloads))
	}
	out := make([]api.Point, len(b.IDs))
	for i, id := range b.IDs {
		out[i] = api.Point{ID: id, Vectors: b.Vectors.points[i]}
		if b.Payloads != nil {
			out[i].Payload = b.Payloads[i]
		}
	}
	return out, nil
}

// batchVectorsJSON is an array of vectors, or an object with one array per vector name.
type batchVectorsJSON struct {
	points []api.Vectors
	given  bool
}

func (v *batchVectorsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*v = batchVectorsJSON{}
	switch d.PeekKind() {
	case 'n':
		return d.SkipValue()
	case '[':
		var column longList[vectorJSON]
		if err := column.UnmarshalJSONFrom(d); err != nil {
			return err
		}
		return v.add("", column)
	}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	var named map[string]jsontext.Value
	if err := decodeInner(raw, &named); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(named)) {
		var column longList[vectorJSON]
		err := decodeInner(named[name], &column)
		if err == nil {
			err = v.add(name, column)
		}
		if err != nil {
			return api.Errorf(api.KindOf(err), "%s: %v", api.Excerpt(name), err)
		}
	}
	return nil
}

// add appends one vector of the column to each point.
func (v *batchVectorsJSON) add(name string, column longList[vectorJSON]) error {
	if !v.given {
		v.given, v.points = true, make([]api.Vectors, len(column))
	}
	if len(column) != len(v.points) {
		return api.Errorf(api.KindUnprocessable, "%d vectors, the names before it have %d",
			len(column), len(v.points))
	}
	for i := range column {
		if !column[i].given {
			return api.Errorf(api.KindInvalid, "null at index %d, expected a vector", i)
		}
		v.points[i] = append(v.points[i], api.NamedVector{Name: name, Vector: column[i].Vector})
	}
	return nil
}

// updateVectorsJSON is the body of PUT points/vectors.
type updateVectorsJSON struct {
	Points       *pointsJSON        `json:"points"`
	ShardKey     *api.ShardSelector `json:"shard_key"`
	UpdateFilter *filterJSON        `json:"update_filter"`
}

func (u *updateVectorsJSON) fill(op *api.Operation, field string) error {
	if u.Points == nil {
		return missing(field + "points")
	}
	op.Points, op.UpdateFilter, op.ShardKeys = *u.Points, u.UpdateFilter.filter(), u.ShardKey
	return nil
}

// deleteVectorsJSON is the body of POST points/vectors/delete.
type deleteVectorsJSON struct {
	selectorJSON
	Vector *list[string] `json:"vector"`
}

func (d *deleteVectorsJSON) fill(op *api.Operation, field string) error {
	if d.Vector == nil {
		return missing(field + "vector")
	}
	op.Keys = *d.Vector
	return d.selectorJSON.fill(op, field)
}

// setPayloadJSON is the body of POST and PUT points/payload.
type setPayloadJSON struct {
	selectorJSON
	Payload payloadJSON `json:"payload"`
	Key     string      `json:"key"`
}

func (s *setPayloadJSON) fill(op *api.Operation, field string) error {
	if s.Payload == nil {
		return missing(field + "payload")
	}
	if s.Key != "" && op.Kind != api.OpSetPayload {
		return api.Errorf(api.KindUnsupported, "%skey: not offered where the payload is replaced", field)
	}
	op.Payload, op.Key = s.Payload, s.Key
	return s.selectorJSON.fill(op, field)
}

// deletePayloadJSON is the body of POST points/payload/delete.
type deletePayloadJSON struct {
	selectorJSON
	Keys *list[string] `json:"keys"`
}

func (d *deletePayloadJSON) fill(op *api.Operation, field string) error {
	if d.Keys == nil {
		return missing(field + "keys")
	}
	op.Keys = *d.Keys
	return d.selectorJSON.fill(op, field)
}

// AppendUpdateResult appends the response to a write. waited says whether the client waits for the
// write to be applied.
func AppendUpdateResult(dst []byte, u api.UpdateResult, waited bool) []byte {
	dst = strconv.AppendUint(append(dst, `{"operation_id":`...), u.OperationID, 10)
	if u.Truncated > 0 { // not in Qdrant's API
		dst = strconv.AppendInt(append(dst, `,"truncated_texts":`...), int64(u.Truncated), 10)
	}
	if waited && !u.Pending {
		return append(dst, `,"status":"completed"}`...)
	}
	return append(dst, `,"status":"acknowledged"}`...)
}

// updateResultJSON reads the response that AppendUpdateResult writes for a client that waits.
type updateResultJSON struct {
	OperationID uint64 `json:"operation_id"`
	Truncated   int    `json:"truncated_texts"`
	Status      string `json:"status"`
}

func (u *updateResultJSON) result() (api.UpdateResult, error) {
	return api.UpdateResult{OperationID: u.OperationID, Truncated: u.Truncated, Pending: u.Status == "acknowledged"}, nil
}
