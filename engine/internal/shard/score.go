package shard

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// Scorer scores points by their similarities to several examples. Higher is better.
type Scorer struct {
	Score ranking.Score
	// Around has vectors near which good points lie: the examples and some vectors between them. If
	// it is empty, good points may lie anywhere. It is only complete for dense vectors, because
	// other kinds of vectors have no graph to search.
	Around []api.Vector
	// The examples, in the form in which they are compared. Target is empty unless the query has
	// one.
	Target, Positive, Negative []api.Vector
}

// DistanceTo returns the distance of a stored vector from the query. ok is false if both are sparse
// and have no component in common, because such vectors cannot be compared.
func (s *Search) DistanceTo(v *api.Vector) (distance float32, ok bool) {
	switch {
	case v.Kind != api.SparseVector:
		return s.Distance(s.Vector.Values, v.Values), true
	case s.Scorer == nil:
		sum, overlap := SparseDot(&s.Vector, v)
		return -sum, overlap
	}
	return -s.Scorer.Score(func(example *api.Vector) float32 {
		sum, _ := SparseDot(example, v)
		return sum
	}), true
}

// SparseDot returns the dot product of two sparse vectors, with the same rounding as in the sparse
// index. overlap reports whether they have a component in common.
func SparseDot(a, b *api.Vector) (sum float32, overlap bool) {
	wide := 0.0
	for i, j := 0, 0; i < len(a.Indices) && j < len(b.Indices); {
		switch {
		case a.Indices[i] < b.Indices[j]:
			i++
		case a.Indices[i] > b.Indices[j]:
			j++
		default:
			sum += float32(a.Values[i] * b.Values[j])
			wide += float64(a.Values[i]) * float64(b.Values[j])
			overlap = true
			i++
			j++
		}
	}
	if sum-sum != 0 {
		sum = api.Finite(wide)
	}
	return sum, overlap
}

const (
	// If at most scoredMax vectors of a shard match, the scorer gets all of them. Otherwise it only
	// gets those around the examples.
	scoredMax = 10_000
	// The search around each example returns scoredPerHit candidates per wanted hit, but at least
	// scoredMin.
	scoredPerHit = 16
	scoredMin    = 1024
)

// scored finds the candidates of a search with a scorer. They are the best of all matching points,
// unless the plan is planExamples.
func (a *attempt) scored(ctx context.Context, n *vectorindex.Query) ([]index.Neighbor, searchPlan, error) {
	s, dst := a.search, a.found[:0]
	n.K, n.Compare = n.Wanted, s.Distance
	if a.vectors.sparse != nil {
		dst, err := s.scanSparse(ctx, dst, a.shard, n)
		return dst, planExact, err
	}
	x := a.vectors.Dense
	if n.Filter != nil && n.Filter.Count <= scoredMax && !n.Exact {
		dst, err := x.Scan(ctx, dst, *n, n.Filter.AppendSlots(nil))
		return dst, planExact, err
	}
	around := s.Scorer.Around
	if n.Exact || x.Waiting()+x.Indexed() <= scoredMax || x.Indexed() == 0 || len(around) == 0 {
		dst, err := x.Scan(ctx, dst, *n, nil)
		return dst, planExact, err
	}
	// All walks together may return at most candidatesMax candidates, like a single search.
	walk := *n
	walk.Compare = nil
	walk.Asked = true // points that are not the nearest to any example may still have the best score
	walk.K = max(min(max(n.Wanted*scoredPerHit, scoredMin), candidatesMax/len(around)), 1)
	walk.Wanted, walk.Ef = min(n.Wanted, walk.K), max(s.Query.Params.HNSWEf, a.vectors.Dense.EfFor(&s.Spec.HNSW, n.Wanted))
	for i := range around {
		if err := ctx.Err(); err != nil {
			return dst, planExamples, err
		}
		walk.Vector = around[i].Values
		var err error
		if dst, _, err = x.Candidates(ctx, dst, walk); err != nil {
			return dst, planExamples, err
		}
	}
	slices.SortFunc(dst, func(a, b index.Neighbor) int { return cmp.Compare(a.Slot, b.Slot) })
	return slices.CompactFunc(dst, func(a, b index.Neighbor) bool { return a.Slot == b.Slot }), planExamples, nil
}

// scanSparse scores all matching sparse vectors and appends the best. The distances are their
// negated scores.
func (s *Search) scanSparse(ctx context.Context, dst []index.Neighbor, shard *Shard,
	n *vectorindex.Query) ([]index.Neighbor, error) {
	allow := n.Filter.Allow()
	var top index.Top
	top.ResetTies(n.K, n.Ties)
	var read admission.Steps
	err := shard.Store.ScanSparse(storage.VectorSet{Shard: shard.ID, Number: s.Spec.Number},
		func(slot uint32, indices []uint32, values []float32) error {
			if err := read.Next(ctx); err != nil {
				return err
			}
			if allow == nil || allow(slot) {
				distance, _ := s.DistanceTo(&api.Vector{Kind: api.SparseVector, Indices: indices, Values: values})
				top.Offer(index.Neighbor{Slot: slot, Distance: distance})
			}
			return nil
		})
	return top.AppendSorted(dst), err
}

// VectorNamed returns the vector with the given name.
func VectorNamed(vectors api.Vectors, name string) (v api.Vector, ok bool) {
	i := slices.IndexFunc(vectors, func(v api.NamedVector) bool { return v.Name == name })
	if i < 0 {
		return v, false
	}
	return vectors[i].Vector, true
}

// SimilarityTo returns the similarity of a memory's vector to the query's. ok is false if they
// cannot be compared.
func (s *Search) SimilarityTo(v *api.Vector) (_ float64, ok bool) {
	distance, ok := s.DistanceTo(v)
	return Similarity(s.Order, ScoreOf(s.Order, distance)), ok
}

// Similarity converts a score into a number that is higher for nearer vectors.
func Similarity(d api.Distance, score float32) float64 {
	if d == api.Euclid || d == api.Manhattan {
		return 1 / (1 + float64(score))
	}
	return float64(score)
}
