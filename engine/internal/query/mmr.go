package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/shard"
)

// considered returns how many of the nearest points MMR ranks again.
func (s *Search) considered() int { return cmp.Or(s.Query.MMR.Candidates, s.Wanted) }

// diverseBytesMax bounds the size of the vectors that MMR compares.
const diverseBytesMax = 128 << 20

// diversify ranks the nearest points by maximal marginal relevance. It does not change their
// scores.
func (s *Search) diversify(ctx context.Context, nearest []api.Hit) ([]api.Hit, error) {
	scores := make(map[api.PointID]float32, len(nearest))
	ids := make([]api.PointID, len(nearest))
	for i := range nearest {
		ids[i] = nearest[i].ID
		scores[ids[i]] = nearest[i].Score
	}
	slices.SortFunc(ids, api.PointID.Compare)
	var candidates []ranking.Candidate
	bytes := 0
	err := s.Each(ctx, &s.Search.Request, ids, s.comparedVectors(), func(p shard.Point) error {
		v, ok, err := p.Vector(s.Spec)
		if err != nil || !ok {
			return err
		}
		if bytes += 4 * (len(v.Values) + len(v.Indices)); bytes > diverseBytesMax {
			return api.Errorf(api.KindUnprocessable, "mmr: the vectors of %d candidates take more than %d bytes",
				len(ids), diverseBytesMax)
		}
		distance, _ := s.DistanceTo(&v)
		candidates = append(candidates, ranking.Candidate{Hit: api.Hit{Record: api.Record{ID: p.ID}, Score: scores[p.ID]},
			Vector: v, Relevance: -float64(distance)})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return ranking.Diversify(ctx, candidates, float64(s.Query.MMR.Diversity), s.Wanted, s.similarity)
}

// similarity compares two stored vectors. Higher is more similar.
func (s *Search) similarity(a, b *api.Vector) float64 {
	if a.Kind == api.SparseVector {
		sum, _ := shard.SparseDot(a, b)
		return float64(sum)
	}
	return -float64(s.Distance(a.Values, b.Values))
}
