package grpcserver

import (
	"cmp"
	"context"
	"fmt"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
)

// search executes a query. If err is set, the query could not be decoded, and search returns err.
func (p points) search(ctx context.Context, q api.Query, err error) ([]*qdrant.ScoredPoint, error) {
	if err != nil {
		return nil, err
	}
	c := callOf(ctx)
	q.ShardKeys = c.shardKeys
	hits, err := p.s.engine.Search(ctx, c.collection, q)
	if err != nil {
		return nil, err
	}
	return scoredPoints(hits, &q.Select)
}

// batched is one query of a batch. It must be for the batch's collection.
type batched interface {
	shardKeyed
	GetCollectionName() string
}

// searchBatch executes a batch of queries for a collection. queryOf decodes each query.
func searchBatch[M batched](ctx context.Context, p points, collection string, batch []M,
	queryOf func(M) (api.Query, error)) ([]*qdrant.BatchResult, error) {
	queries := make([]api.Query, len(batch))
	for i, m := range batch {
		keys, err := selectorOf(m)
		if name := m.GetCollectionName(); err == nil && name != "" && name != collection {
			err = api.Errorf(api.KindInvalid, "collection_name: %q, but the batch is for %q", name, collection)
		}
		if err == nil {
			queries[i], err = queryOf(m)
		}
		if err != nil {
			return nil, fmt.Errorf("searches[%d]: %w", i, err)
		}
		queries[i].ShardKeys = keys
	}
	responses, err := p.s.engine.SearchBatch(ctx, callOf(ctx).collection, queries)
	if err != nil {
		return nil, err
	}
	return batchResults(responses, queries)
}

// groups executes a group query. If err is set, the query could not be decoded, and groups returns
// err.
func (p points) groups(ctx context.Context, q api.Query, err error, m groupFields, size int) (*qdrant.GroupsResult, error) {
	if err != nil {
		return nil, err
	}
	c := callOf(ctx)
	q.ShardKeys = c.shardKeys
	of, err := c.groupsOf(q, m, size)
	if err != nil {
		return nil, err
	}
	groups, err := p.s.engine.SearchGroups(ctx, c.collection, *of)
	if err != nil {
		return nil, err
	}
	return groupsResult(groups, of)
}

func (p points) Query(ctx context.Context, m *qdrant.QueryPoints) (*qdrant.QueryResponse, error) {
	q, err := callOf(ctx).queryOf(m)
	found, err := p.search(ctx, q, err)
	return &qdrant.QueryResponse{Result: found}, err
}

func (p points) QueryBatch(ctx context.Context, m *qdrant.QueryBatchPoints) (*qdrant.QueryBatchResponse, error) {
	more, err := newer[newerQueryBatchPoints](m)
	if err != nil {
		return nil, err
	}
	mode := *cmp.Or(more.OnError, new(failBatch))
	if mode != failBatch && mode != failQuery {
		return nil, api.Errorf(api.KindInvalid, "on_error: unknown mode %d", mode)
	}
	found, err := searchBatch(ctx, p, m.GetCollectionName(), m.GetQueryPoints(), func(m *qdrant.QueryPoints) (api.Query, error) {
		q, err := callOf(ctx).queryOf(m)
		if mode == failQuery {
			q.Failure = new(api.QueryFailure)
		}
		return q, err
	})
	return &qdrant.QueryBatchResponse{Result: found}, err
}

func (p points) QueryGroups(ctx context.Context, m *qdrant.QueryPointGroups) (*qdrant.QueryGroupsResponse, error) {
	left := api.MaxPrefetches
	q, err := callOf(ctx).tree(m, m.ScoreThreshold, m.Limit, 0, &left)
	found, err := p.groups(ctx, q, err, m, number(m.GetGroupSize()))
	return &qdrant.QueryGroupsResponse{Result: found}, err
}

func (p points) Search(ctx context.Context, m *qdrant.SearchPoints) (*qdrant.SearchResponse, error) {
	q, err := searchPageOf(m)
	found, err := p.search(ctx, q, err)
	return &qdrant.SearchResponse{Result: found}, err
}

func (p points) SearchBatch(ctx context.Context, m *qdrant.SearchBatchPoints) (*qdrant.SearchBatchResponse, error) {
	found, err := searchBatch(ctx, p, m.GetCollectionName(), m.GetSearchPoints(), searchPageOf)
	return &qdrant.SearchBatchResponse{Result: found}, err
}

func (p points) SearchGroups(ctx context.Context, m *qdrant.SearchPointGroups) (*qdrant.SearchGroupsResponse, error) {
	q, err := searchOf(m, m.ScoreThreshold, uint64(m.GetLimit()))
	found, err := p.groups(ctx, q, err, m, int(m.GetGroupSize()))
	return &qdrant.SearchGroupsResponse{Result: found}, err
}

func (p points) Recommend(ctx context.Context, m *qdrant.RecommendPoints) (*qdrant.RecommendResponse, error) {
	q, err := callOf(ctx).recommendPageOf(m)
	found, err := p.search(ctx, q, err)
	return &qdrant.RecommendResponse{Result: found}, err
}

func (p points) RecommendBatch(ctx context.Context, m *qdrant.RecommendBatchPoints) (*qdrant.RecommendBatchResponse, error) {
	found, err := searchBatch(ctx, p, m.GetCollectionName(), m.GetRecommendPoints(), callOf(ctx).recommendPageOf)
	return &qdrant.RecommendBatchResponse{Result: found}, err
}

func (p points) RecommendGroups(ctx context.Context, m *qdrant.RecommendPointGroups) (*qdrant.RecommendGroupsResponse, error) {
	q, err := callOf(ctx).recommendOf(m, m.ScoreThreshold, uint64(m.GetLimit()))
	found, err := p.groups(ctx, q, err, m, int(m.GetGroupSize()))
	return &qdrant.RecommendGroupsResponse{Result: found}, err
}

func (p points) Discover(ctx context.Context, m *qdrant.DiscoverPoints) (*qdrant.DiscoverResponse, error) {
	q, err := callOf(ctx).discoverOf(m)
	found, err := p.search(ctx, q, err)
	return &qdrant.DiscoverResponse{Result: found}, err
}

func (p points) DiscoverBatch(ctx context.Context, m *qdrant.DiscoverBatchPoints) (*qdrant.DiscoverBatchResponse, error) {
	found, err := searchBatch(ctx, p, m.GetCollectionName(), m.GetDiscoverPoints(), callOf(ctx).discoverOf)
	return &qdrant.DiscoverBatchResponse{Result: found}, err
}

// Facet ignores the field exact: counts are always exact.
func (p points) Facet(ctx context.Context, m *qdrant.FacetCounts) (*qdrant.FacetResponse, error) {
	filter, err := filterOf(m.GetFilter())
	if err != nil {
		return nil, err
	}
	hits, err := p.s.engine.Facet(ctx, callOf(ctx).collection,
		api.Facet{Key: m.GetKey(), Limit: limitOf(m.Limit, api.DefaultLimit), Filter: filter, ShardKeys: callOf(ctx).shardKeys})
	return &qdrant.FacetResponse{Hits: facetHits(hits)}, err
}

func (p points) matrix(ctx context.Context, m *qdrant.SearchMatrixPoints) ([]api.MatrixRow, error) {
	filter, err := filterOf(m.GetFilter())
	if err != nil {
		return nil, err
	}
	return p.s.engine.Matrix(ctx, callOf(ctx).collection, api.Matrix{Filter: filter, Using: m.GetUsing(),
		Sample: limitOf(m.Sample, api.DefaultMatrixSample), Limit: limitOf(m.Limit, api.DefaultMatrixLimit),
		ShardKeys: callOf(ctx).shardKeys})
}

func (p points) SearchMatrixPairs(ctx context.Context, m *qdrant.SearchMatrixPoints) (*qdrant.SearchMatrixPairsResponse, error) {
	rows, err := p.matrix(ctx, m)
	pairs := &qdrant.SearchMatrixPairs{}
	for _, row := range rows {
		for _, n := range row.Neighbors {
			pairs.Pairs = append(pairs.Pairs, &qdrant.SearchMatrixPair{A: pointID(row.ID), B: pointID(n.ID), Score: n.Score})
		}
	}
	return &qdrant.SearchMatrixPairsResponse{Result: pairs}, err
}

func (p points) SearchMatrixOffsets(ctx context.Context, m *qdrant.SearchMatrixPoints) (*qdrant.SearchMatrixOffsetsResponse, error) {
	rows, err := p.matrix(ctx, m)
	if err != nil {
		return nil, err
	}
	out := &qdrant.SearchMatrixOffsets{}
	position := make(map[api.PointID]uint64, len(rows))
	for i, row := range rows {
		position[row.ID] = uint64(i)
		out.Ids = append(out.Ids, pointID(row.ID))
	}
	for i, row := range rows {
		for _, n := range row.Neighbors {
			column, ok := position[n.ID]
			if !ok {
				return nil, fmt.Errorf("a neighbor in a matrix, %v, is not of the sample", n.ID)
			}
			out.OffsetsRow, out.OffsetsCol = append(out.OffsetsRow, uint64(i)), append(out.OffsetsCol, column)
			out.Scores = append(out.Scores, n.Score)
		}
	}
	return &qdrant.SearchMatrixOffsetsResponse{Result: out}, nil
}
