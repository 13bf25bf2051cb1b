package query

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/schema"
)

// SearchGroups returns the best groups, ordered by their best hits, and the best hits of each
// group. With mmr, it ranks at least as many candidates as the groups can hold.
func (rd *Reader) SearchGroups(ctx context.Context, name string, of api.Groups) ([]api.Group, error) {
	col, err := rd.Readable(ctx, name, of.ShardKeys, queryCost(&of.Query, 0))
	if err != nil {
		return nil, err
	}
	readTexts(col, &of.Query)
	// Only failures are recorded, because groups take longer than other searches, and have other hits.
	t := rd.try(col, &of.Query)
	groups, err := rd.searchGroups(ctx, col, of)
	t.ended(err)
	for i := range groups {
		col.LabelHits(groups[i].Hits)
	}
	return groups, err
}

func (rd *Reader) searchGroups(ctx context.Context, col *catalog.Collection, of api.Groups) ([]api.Group, error) {
	g, err := ranking.NewGroups(&of, col.Fields.Rules)
	if err != nil {
		return nil, err
	}
	selection, err := col.CompileSelection(of.Select)
	if err != nil {
		return nil, err
	}
	// Later rounds of the search add one or two conditions to the filter. Check now that the filter
	// is still valid with both.
	narrowed := schema.Both(of.Filter, g.Narrowed())
	narrowed.MustNot = append(narrowed.MustNot, api.Condition{HasID: &[]api.PointID{}})
	if err := narrowed.Check(); err != nil {
		return nil, err
	}
	compare, err := orderOf(col, &of.Query)
	if err != nil {
		return nil, err
	}
	limited := of.Query
	limited.Limit = of.Limit * of.Size
	if err := cmp.Or(col.Strict().Query(&limited), col.Strict().GroupBy(of.By)); err != nil {
		return nil, err
	}
	if of.WithPoint != nil {
		of.WithPoint = new(*of.WithPoint)
		other, err := rd.resolveLookup(of.WithPoint.Collection)
		if err != nil {
			return nil, err
		}
		if _, err := other.CompileSelection(of.WithPoint.Select); err != nil {
			return nil, err
		}
		if other.Keyed() && other.Tenant == "" { // a tenant's groups get the points of the same tenant
			of.WithPoint.ShardKeys = cmp.Or(of.WithPoint.ShardKeys, of.ShardKeys)
		}
	}
	err = g.Fill(selection.Paths, compare, func(q api.Query, also *api.Filter) ([]api.Hit, bool, error) {
		q.Filter = schema.Both(q.Filter, also)
		s, err := rd.NewSearch(ctx, col, &q)
		if err != nil {
			return nil, false, err
		}
		hits, err := s.run(ctx)
		return hits, s.more, err
	})
	if err != nil {
		return nil, err
	}
	groups, err := g.Result(selection.Paths)
	if err == nil && of.WithPoint != nil {
		err = rd.addPoints(ctx, groups, of.WithPoint)
	}
	return groups, err
}

// orderOf returns the function that orders the hits of a query. It returns nil if hits cannot be
// compared, because their order is random or depends on their positions in lists.
func orderOf(c *catalog.Collection, q *api.Query) (func(a, b *api.Hit) int, error) {
	byID := func(a, b *api.Hit) int { return a.ID.Compare(b.ID) }
	byScore := func(nearer func(a, b float32) bool) func(a, b *api.Hit) int {
		return func(a, b *api.Hit) int {
			switch {
			case nearer(a.Score, b.Score):
				return -1
			case nearer(b.Score, a.Score):
				return 1
			}
			return byID(a, b)
		}
	}
	switch {
	case q.Sample, q.Fusion != nil, q.MMR != nil:
		return nil, nil
	case q.OrderBy != nil:
		return func(a, b *api.Hit) int {
			order := schema.NumberOf(a.Order).Compare(schema.NumberOf(b.Order))
			if q.OrderBy.Descending {
				order = -order
			}
			return cmp.Or(order, byID(a, b))
		}, nil
	case q.Nearest != nil, q.Recommend != nil && q.Recommend.Strategy == api.AverageVector:
		spec, err := c.Spec(q.Using)
		if err != nil {
			return nil, err
		}
		return byScore(spec.Distance.Nearer), nil
	case q.Scores():
		return byScore(func(a, b float32) bool { return a > b }), nil
	}
	return byID, nil
}

// addPoints gives each group the point whose id is the group's value.
func (rd *Reader) addPoints(ctx context.Context, groups []api.Group, lookup *api.GroupLookup) error {
	var ids []api.PointID
	for i := range groups {
		if id, ok := idOf(groups[i].Value); ok {
			ids = append(ids, id)
		}
	}
	records, err := rd.Retrieve(ctx, lookup.Collection,
		api.RetrieveRequest{IDs: ids, Select: lookup.Select, ShardKeys: lookup.ShardKeys})
	if err != nil {
		return err
	}
	byID := map[api.PointID]*api.Record{}
	for i := range records {
		if byID[records[i].ID] != nil {
			return api.Errorf(api.KindInvalid,
				"several shard keys have a point with id %s: select one key for the query or in with_lookup", records[i].ID)
		}
		byID[records[i].ID] = &records[i]
	}
	for i := range groups {
		if id, ok := idOf(groups[i].Value); ok {
			groups[i].Point = byID[id]
		}
	}
	return nil
}

// idOf returns the point id that a value stands for: a number that is not negative, or a UUID as a
// string.
func idOf(value api.Scalar) (api.PointID, bool) {
	if value.Kind == api.ScalarInt {
		return api.NumberID(uint64(value.Int)), value.Int >= 0
	}
	id, err := api.ParsePointID(value.String)
	return id, err == nil && id.IsUUID()
}
