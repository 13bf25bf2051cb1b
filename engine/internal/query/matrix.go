package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
)

// matrixFloatsMax bounds the vector components that a matrix holds in memory.
const matrixFloatsMax = 64 << 20

// pairBytes is what a pair of points counts in the budget for answers. It is less than a record,
// because a pair is short when it is encoded.
const pairBytes = api.RecordBytes / 2

// Matrix compares the points of a random sample with each other. The rows are ordered by id. A
// sample of fewer than two points gives no rows.
func (rd *Reader) Matrix(ctx context.Context, name string, m api.Matrix) ([]api.MatrixRow, error) {
	col, err := rd.Readable(ctx, name, m.ShardKeys, filterCost(m.Filter))
	if err != nil {
		return nil, err
	}
	if m.Sample < 2 || m.Sample > api.MaxMatrixSample {
		return nil, api.Errorf(api.KindUnprocessable, "sample: value %d invalid, must be from 2 to %d",
			m.Sample, api.MaxMatrixSample)
	}
	if m.Limit < 1 || m.Limit > api.MaxLimit {
		return nil, api.Errorf(api.KindUnprocessable, "limit: value %d invalid, must be from 1 to %d",
			m.Limit, api.MaxLimit)
	}
	if err := cmp.Or(col.Strict().Limit(m.Limit*m.Sample), col.Strict().ReadFilter(m.Filter)); err != nil {
		return nil, err
	}
	spec, err := col.Spec(m.Using)
	if err != nil {
		return nil, err
	}
	of := rd.Of(col)
	s := &Search{Shards: of, Search: shard.Search{Request: *of.Request(nil), Query: &api.Query{}, Spec: spec}}
	ctx, leave, err := rd.enter(ctx, col, classOf(m.Sample*m.Sample))
	if err != nil {
		return nil, err
	}
	defer leave()
	sample, err := s.sampleVectors(ctx, m.Filter, m.Sample)
	if err != nil || len(sample) < 2 {
		return nil, err
	}
	queries := make([]*api.Vector, len(sample))
	for i := range sample {
		queries[i] = new(sample[i].vector)
	}
	if err := s.weigh(ctx, queries...); err != nil {
		return nil, err
	}
	neighbors := min(m.Limit, len(sample)-1)
	if err := reqctx.ReserveResponse(ctx, len(sample)*neighbors*pairBytes); err != nil {
		return nil, err
	}
	distance := distanceOf(spec)
	rows := make([]api.MatrixRow, len(sample))
	var nearest index.Top
	var found []index.Neighbor
	for i := range sample {
		if err := admission.Step(ctx); err != nil {
			return nil, err
		}
		nearest.Reset(m.Limit)
		for j := range sample {
			if j == i {
				continue
			}
			if spec.Kind == api.MultiVector && ctx.Err() != nil { // one comparison can take a second
				return nil, ctx.Err()
			}
			if d, ok := distance(queries[i], &sample[j].vector); ok {
				// At equal distances, Top keeps the lower j. The sample is ordered by id, so this
				// is the point with the lower id.
				nearest.Offer(index.Neighbor{Slot: uint32(j), Distance: d})
			}
		}
		found = nearest.AppendSorted(found[:0])
		rows[i].ID = sample[i].id
		rows[i].Neighbors = slices.Grow(rows[i].Neighbors, len(found))
		for _, n := range found {
			rows[i].Neighbors = append(rows[i].Neighbors,
				api.Hit{Record: api.Record{ID: sample[n.Slot].id}, Score: shard.ScoreOf(spec.Distance, n.Distance)})
		}
	}
	return rows, nil
}

// distanceOf returns the function that compares vectors as a search does. ok is false for sparse
// vectors that have no component in common.
func distanceOf(spec *vectorindex.Spec) func(query, stored *api.Vector) (distance float32, ok bool) {
	if spec.Kind == api.SparseVector {
		return func(query, stored *api.Vector) (float32, bool) {
			dot, overlap := shard.SparseDot(query, stored)
			return -dot, overlap
		}
	}
	compare := spec.Compare()
	return func(query, stored *api.Vector) (float32, bool) { return compare(query.Values, stored.Values), true }
}

// sampledVector is a point of a sample with its vector.
type sampledVector struct {
	id     api.PointID
	vector api.Vector
}

// sampleVectors returns up to n random points that match and have the vector that the search
// compares, ordered by id.
func (s *Search) sampleVectors(ctx context.Context, f *api.Filter, n int) ([]sampledVector, error) {
	with := api.Filter{Must: []api.Condition{{HasVector: &s.Spec.Name}}}
	q := api.Query{Sample: true, Filter: schema.Both(&with, f), Limit: n}
	hits, err := s.reader.searchIn(ctx, s.Collection, &q)
	if err != nil {
		return nil, err
	}
	sample := make([]sampledVector, 0, len(hits))
	floats := 0
	err = s.Each(ctx, &s.Search.Request, IdsIn([][]api.Hit{hits}), s.comparedVectors(), func(p shard.Point) error {
		v, ok, err := p.Vector(s.Spec)
		if err != nil || !ok {
			return err
		}
		if floats += len(v.Values); floats > matrixFloatsMax {
			return api.Errorf(api.KindTooLarge,
				"sample: the vectors of %d points have more than %d components together", n, matrixFloatsMax)
		}
		id := p.ID.InPartition(0)
		if len(sample) > 0 && sample[len(sample)-1].id == id { // a matrix names points only by their ids
			return api.Errorf(api.KindInvalid, "several shard keys have a point with id %s: select one key", id)
		}
		sample = append(sample, sampledVector{id, v})
		return reqctx.ReserveWork(ctx, 4*len(v.Values))
	})
	return sample, err
}
