package shard

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage"
)

// Request contains the parts of a read request that are the same for all shards.
type Request struct {
	Schema    *schema.Schema
	Filter    *schema.Filter
	Selection schema.Selection
	// Now is the time of the request, in milliseconds since the Unix epoch. Local shards leave out
	// the points that have expired. Remote shards use their own clocks.
	Now int64
}

// Lookup returns a point of a shard. ok is false if it does not exist or does not match.
type Lookup func(id api.PointID) (p Point, ok bool, err error)

// Point is a point that was looked up: a row of a local shard, or a record from a remote one.
type Point struct {
	payload.View
	rows   storage.Reader
	shard  *Shard
	row    storage.PointRow
	Record *api.Record // nil for a local shard
}

// Lookup returns a function that reads points from rows.
func (s *Shard) Lookup(_ context.Context, r *Request, rows storage.Reader, _ []api.PointID,
	_ api.Selection) (Lookup, error) {
	return func(id api.PointID) (p Point, ok bool, err error) {
		row, ok, err := rows.Point(s.ID, id)
		if err != nil || !ok || Gone(row, r.Now) {
			return p, false, err
		}
		if ok, err = r.Filter.Matches(id, row); err != nil || !ok {
			return p, false, err
		}
		return Point{View: schema.ViewOf(id, row), rows: rows, shard: s, row: row}, true, nil
	}, nil
}

// Vector returns the point's vector for the vector name of spec, in the form in which it is
// compared. ok is false if the point has no such vector.
func (p *Point) Vector(spec *vectorindex.Spec) (v api.Vector, ok bool, err error) {
	switch {
	case !slices.Contains(p.Vectors, spec.Number):
	case p.Record == nil:
		v, ok, err = spec.Read(p.rows, p.shard.ID, p.row.Slot)
	default:
		v, ok = VectorNamed(p.Record.Vectors, spec.Name)
	}
	if !ok && err == nil && p.Record == nil && p.shard.wasReplaced(spec) {
		return v, false, errReplaced
	}
	v.Values = spec.Compared(v.Values)
	return v, ok, err
}

// HotVector does the same as Vector for the vectors that a search compares, but the caller must not
// change the result. Multivectors of local points go through the hot set, because reading one takes
// longer than comparing it.
func (p *Point) HotVector(s *Search) (v api.Vector, ok bool, err error) {
	if p.Record != nil || s.Spec.Kind != api.MultiVector || !s.caches() || !slices.Contains(p.Vectors, s.Spec.Number) {
		return p.Vector(s.Spec)
	}
	of := p.shard.VectorsOf(s.Spec.Number)
	if of == nil { // the name was just dropped
		return p.Vector(s.Spec)
	}
	version, err := p.Version() // from the same rows as the vector, so the two belong together
	if err != nil {
		return v, false, err
	}
	if values, ok := of.Dense.Cached(p.row.Slot, version); ok {
		p.shard.Indexing.HotSet.Count(1, 0)
		return api.Vector{Kind: api.MultiVector, Values: values, Rows: len(values) / s.Spec.Dim}, true, nil
	}
	p.shard.Indexing.HotSet.Count(0, 1)
	if v, ok, err = p.Vector(s.Spec); ok && err == nil {
		of.Dense.Cache(p.row.Slot, version, v.Values)
	}
	return v, ok, err
}

// Selected returns the parts of the point that the request selects.
func (p *Point) Selected(ctx context.Context, r *Request) (api.Record, error) {
	if p.Record != nil {
		return *p.Record, nil
	}
	return p.shard.record(ctx, r, p.rows, p.ID, p.row)
}

// Version returns the log index of the last change of the point, as of the time when it was read.
func (p *Point) Version() (uint64, error) {
	if p.Record != nil {
		return p.Record.Version, nil
	}
	slot, _, err := p.rows.Slot(p.shard.ID, p.row.Slot)
	return slot.Version, err
}

// record returns the selected parts of a point. It does not keep row.Payload, so the caller may
// reuse that memory.
func (s *Shard) record(ctx context.Context, q *Request, rows storage.Reader, id api.PointID,
	row storage.PointRow) (api.Record, error) {
	r := api.Record{ID: id, Expires: row.Expires}
	if p, ok := s.slots.get(row.Slot); ok && p.id == id {
		r.Version = p.version
	} else { // the point has moved after its row was read
		slot, _, err := rows.Slot(s.ID, row.Slot)
		if err != nil {
			return r, fmt.Errorf("slot of point %s: %w", id, err)
		}
		r.Version = slot.Version
	}
	if q.Selection.Payload {
		object, err := q.Selection.Paths.Of(row.Payload)
		if err != nil {
			return r, fmt.Errorf("payload of point %s: %w", id, err)
		}
		r.Payload = slices.Clone(object)
	}
	if q.Selection.Vectors {
		var err error
		if r.Vectors, err = s.readVectors(q, rows, row); err != nil {
			return r, fmt.Errorf("vectors of point %s: %w", id, err)
		}
	}
	return r, reqctx.ReserveResponse(ctx, r.Bytes())
}

// readVectors reads the selected vectors of a point, ordered by name. It returns errChanged if the
// point has moved in the meantime.
func (s *Shard) readVectors(q *Request, rows storage.Reader, row storage.PointRow) (api.Vectors, error) {
	vectors := api.Vectors{}
	for _, number := range row.Vectors {
		spec := q.Schema.SpecOf(number)
		if spec == nil || spec.Hidden || !q.Selection.WantsVector(spec.Name) {
			continue
		}
		v, ok, err := spec.Read(rows, s.ID, row.Slot)
		if err == nil && !ok {
			if s.VectorsOf(number) == nil {
				continue // the name was just dropped
			}
			err = errChanged
		}
		if err != nil {
			return nil, err
		}
		vectors = append(vectors, api.NamedVector{Name: spec.Name, Vector: v})
	}
	if s.replaced.Load() != 0 && slices.ContainsFunc(q.Schema.Specs, s.wasReplaced) {
		return nil, errReplaced
	}
	slices.SortFunc(vectors, func(a, b api.NamedVector) int { return strings.Compare(a.Name, b.Name) })
	return vectors, nil
}
