package query

import (
	"context"
	"math/rand/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/reqctx"
)

// ascending reports whether lower scores are better in the list of a prefetch.
func (s *Search) ascending(prefetch int) bool {
	p := s.prefetch[prefetch]
	return p.compares() && !p.Order.LargerIsNearer()
}

// compute calculates the score of each point with the query's formula.
func (s *Search) compute(ctx context.Context, ids []api.PointID, lists [][]api.Hit) ([]api.Hit, error) {
	score := s.formula.After(lists)
	hits := make([]api.Hit, 0, len(ids))
	err := s.Each(ctx, &s.Search.Request, ids, api.Selection{Payload: true, Vectors: s.formula.NeedsVectors},
		func(of shard.Point) error {
			hit, err := score(of.View)
			if err == nil {
				hits = append(hits, hit)
			}
			return err
		})
	ranking.Descending(hits)
	return hits, err
}

// sample returns random points. All matching points are equally likely.
func (s *Search) sample(ctx context.Context) ([]api.Hit, error) {
	found, err := Ask(s.Shards, func(_ int, shard Shard) (shard.Sample, error) {
		return shard.Sample(ctx, &s.Search.Request, s.Wanted)
	})
	if err != nil {
		return nil, err
	}
	// Take each hit from a random shard. The probability of a shard is proportional to the number
	// of its matching points that were not taken yet.
	left, total := make([]int, len(found)), 0
	for i := range found {
		rand.Shuffle(len(found[i].IDs),
			func(a, b int) { found[i].IDs[a], found[i].IDs[b] = found[i].IDs[b], found[i].IDs[a] })
		left[i] = found[i].Seen
		total += left[i]
	}
	if err := reqctx.ReserveResponse(ctx, min(s.Wanted, total)*api.RecordBytes); err != nil {
		return nil, err
	}
	var hits []api.Hit
	for ; len(hits) < s.Wanted && total > 0; total-- {
		i := 0
		for at := rand.IntN(total); at >= left[i]; i++ {
			at -= left[i]
		}
		left[i]--
		ids := found[i].IDs
		hits = append(hits, api.Hit{Record: api.Record{ID: ids[0]}, Score: unranked})
		found[i].IDs = ids[1:]
	}
	return hits, nil
}

// unranked is the score of hits that were found without comparing vectors. Clients expect it to be
// 1.
const unranked float32 = 1

// list returns the first matching points in ascending order of ids.
func (s *Search) list(ctx context.Context) ([]api.Hit, error) {
	r := s.Search.Request
	r.Selection = schema.Selection{}
	page, err := s.scroll(ctx, &r, api.ScrollRequest{Limit: s.Wanted})
	if err != nil {
		return nil, err
	}
	hits := make([]api.Hit, len(page.Points))
	for i := range page.Points {
		hits[i] = api.Hit{Record: api.Record{ID: page.Points[i].ID}, Score: unranked}
	}
	return hits, nil
}
