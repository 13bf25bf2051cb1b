package query

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
)

// ordered returns the hits of a query that sorts by a payload value. Each hit has the payload and
// vectors that the request selects. The result includes the hits of earlier pages.
func (s *Search) ordered(ctx context.Context) ([]api.Hit, error) {
	var ids []api.PointID // nil: all
	if len(s.prefetch) > 0 {
		lists, err := s.prefetched(ctx)
		if err != nil {
			return nil, err
		}
		ids = IdsIn(lists)
	}
	records, err := s.scrollOrdered(ctx, &s.Search.Request, ids, s.ordering, s.Wanted)
	hits := make([]api.Hit, len(records))
	for i := range records {
		hits[i] = api.Hit{Record: records[i], Score: unranked}
	}
	return hits, err
}

// onceEach keeps only the first hit of each point.
func onceEach(hits []api.Hit) []api.Hit {
	seen := make(map[api.PointID]struct{}, len(hits))
	return slices.DeleteFunc(hits, func(h api.Hit) bool {
		_, before := seen[h.ID]
		seen[h.ID] = struct{}{}
		return before
	})
}
