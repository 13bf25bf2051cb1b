package oracle

import (
	"cmp"
	"context"
	"encoding/json"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
)

// This file has the requests that use the values at a payload path: order, facets and groups. It
// also has the distance matrix.

// indexType returns the type of the payload index on a path. It returns an error if this is not one
// of the given types.
func (c *collection) indexType(key string, types ...api.FieldType) (api.FieldType, error) {
	steps, err := parsePath(key)
	if err != nil {
		return "", err
	}
	for name, schema := range c.fields {
		if other, err := parsePath(name); err == nil && slices.Equal(steps, other) && slices.Contains(types, schema.Type) {
			return schema.Type, nil
		}
	}
	return "", api.Errorf(api.KindInvalid, "no index of types %v on %s", types, key)
}

// eachValue calls fn with the values at a payload path. Arrays are passed element by element.
func eachValue(payload map[string]any, path string, fn func(v any)) {
	anyElement(lookUp(payload, path), func(v any) bool {
		fn(v)
		return false
	})
}

// inOrder returns the points in the order of their values, each point once for each of its values.
func (c *collection) inOrder(by *api.OrderBy, ids []api.PointID) ([]ranked, error) {
	kind, err := c.indexType(by.Key, api.FieldInteger, api.FieldFloat, api.FieldDatetime)
	if err != nil {
		return nil, err
	}
	var from *big.Rat
	if by.StartFrom != nil {
		if by.StartFrom.Kind == api.OrderTime && kind != api.FieldDatetime {
			return nil, api.Errorf(api.KindInvalid, "start_from is a time, the index is of numbers")
		}
		from = new(big.Rat).SetInt64(by.StartFrom.Int)
		if by.StartFrom.Kind == api.OrderFloat {
			from.SetFloat64(by.StartFrom.Float)
		}
	}
	type place struct {
		id    api.PointID
		value *big.Rat
	}
	direction := 1
	if by.Descending {
		direction = -1
	}
	var places []place
	for _, id := range ids {
		eachValue(c.points[id].payload, by.Key, func(v any) {
			value, ok := rational(v)
			if kind == api.FieldDatetime {
				var t interface{ UnixMicro() int64 }
				if t, ok = moment(v); ok {
					value = new(big.Rat).SetInt64(t.UnixMicro())
				}
			}
			if !ok || from != nil && value.Cmp(from)*direction < 0 {
				return
			}
			if !slices.ContainsFunc(places, func(p place) bool { return p.id == id && p.value.Cmp(value) == 0 }) {
				places = append(places, place{id, value})
			}
		})
	}
	slices.SortFunc(places, func(a, b place) int { return cmp.Or(a.value.Cmp(b.value)*direction, a.id.Compare(b.id)) })
	found := make([]ranked, len(places))
	for i, p := range places {
		value := api.OrderValue{Kind: api.OrderInt, Int: p.value.Num().Int64()}
		switch {
		case kind == api.FieldDatetime:
			value.Kind = api.OrderTime
		case !p.value.IsInt() || !p.value.Num().IsInt64():
			value = api.OrderValue{Kind: api.OrderFloat}
			value.Float, _ = p.value.Float64()
		}
		found[i] = ranked{id: p.id, score: 1, order: &value}
	}
	return found, nil
}

// onceEach returns the list without repeated points.
func onceEach(list []ranked) (once []ranked) {
	for _, r := range list {
		if placeOf(r.id, once) < 0 {
			once = append(once, r)
		}
	}
	return once
}

// Facet counts the matching points for each value.
func (m *Model) Facet(_ context.Context, name string, f api.Facet) ([]api.FacetHit, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	if f.Limit < 1 || f.Limit > api.MaxLimit {
		return nil, api.Errorf(api.KindUnprocessable, "limit %d", f.Limit)
	}
	if err := checkPaths(f.Filter); err != nil {
		return nil, err
	}
	kind, err := c.indexType(f.Key, api.FieldKeyword, api.FieldUUID, api.FieldInteger, api.FieldBool)
	if err != nil {
		return nil, err
	}
	wanted := map[api.FieldType]api.ScalarKind{
		api.FieldKeyword: api.ScalarString,
		api.FieldUUID:    api.ScalarString,
		api.FieldInteger: api.ScalarInt,
		api.FieldBool:    api.ScalarBool}[kind]
	counts := map[api.Scalar]int{}
	for _, id := range c.matching(f.Filter) {
		has := map[api.Scalar]bool{}
		eachValue(c.points[id].payload, f.Key, func(v any) {
			s, ok := scalar(v)
			if x, isNumber := rational(v); isNumber && kind == api.FieldInteger && x.IsInt() && x.Num().IsInt64() {
				s, ok = api.Scalar{Kind: api.ScalarInt, Int: x.Num().Int64()}, true
			}
			if s.Kind == api.ScalarString && kind == api.FieldUUID {
				s.String = uuid(s.String)
			}
			if ok && s.Kind == wanted {
				has[s] = true
			}
		})
		for s := range has {
			counts[s]++
		}
	}
	hits := []api.FacetHit{}
	for value, count := range counts {
		hits = append(hits, api.FacetHit{Value: value, Count: count})
	}
	slices.SortFunc(hits, func(a, b api.FacetHit) int {
		switch {
		case a.Count != b.Count:
			return b.Count - a.Count
		case b.Value.Bool && !a.Value.Bool:
			return -1
		case a.Value.Bool && !b.Value.Bool:
			return 1
		}
		return cmp.Or(strings.Compare(a.Value.String, b.Value.String), cmp.Compare(a.Value.Int, b.Value.Int))
	})
	return hits[:min(len(hits), f.Limit)], nil
}

// scalar converts a payload value to a scalar that a match condition can name.
func scalar(v any) (api.Scalar, bool) {
	switch v := v.(type) {
	case string:
		return api.Scalar{Kind: api.ScalarString, String: v}, true
	case bool:
		return api.Scalar{Kind: api.ScalarBool, Bool: v}, true
	case json.Number:
		n, err := strconv.ParseInt(string(v), 10, 64)
		return api.Scalar{Kind: api.ScalarInt, Int: n}, err == nil
	}
	return api.Scalar{}, false
}

// SearchGroups ranks every matching point, and adds the points to their groups in this order.
func (m *Model) SearchGroups(ctx context.Context, name string, g api.Groups) ([]api.Group, error) {
	if !m.CollectionExists(name) {
		return nil, noCollection(name)
	}
	if g.Size < 1 || g.Limit < 1 || g.Offset != 0 {
		return nil, api.Errorf(api.KindUnprocessable, "%d groups of %d from %d", g.Limit, g.Size, g.Offset)
	}
	groups, err := m.groups(name, &g)
	if err != nil || g.WithPoint == nil {
		return groups, err
	}
	if !m.CollectionExists(g.WithPoint.Collection) {
		return nil, noLookup(g.WithPoint.Collection)
	}
	if _, err := m.Retrieve(ctx, g.WithPoint.Collection, api.RetrieveRequest{Select: g.WithPoint.Select}); err != nil {
		return nil, err
	}
	for i := range groups {
		id, err := api.ParsePointID(groups[i].Value.String)
		isID := err == nil && id.IsUUID()
		if groups[i].Value.Kind == api.ScalarInt {
			id, isID = api.NumberID(uint64(groups[i].Value.Int)), groups[i].Value.Int >= 0
		}
		if !isID {
			continue
		}
		records, err := m.Retrieve(ctx, g.WithPoint.Collection, api.RetrieveRequest{IDs: []api.PointID{id}, Select: g.WithPoint.Select})
		if err != nil {
			return nil, err
		}
		if len(records) > 0 {
			groups[i].Point = &records[0]
		}
	}
	return groups, nil
}

func (m *Model) groups(name string, g *api.Groups) ([]api.Group, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	if err := g.Check(); err != nil {
		return nil, err
	}
	if _, err := parsePath(g.By); err != nil {
		return nil, err
	}
	pick, err := c.picker(g.Select)
	if err != nil {
		return nil, err
	}
	asked := question{model: m, collection: c, examples: map[api.PointID]bool{}}
	if err := asked.noteExamples(&g.Query); err != nil {
		return nil, err
	}
	found, err := asked.rank(&g.Query, nil)
	if err != nil {
		return nil, err
	}
	groups := []api.Group{}
	for _, r := range onceEach(found) {
		has := map[api.Scalar]bool{}
		eachValue(c.points[r.id].payload, g.By, func(v any) {
			value, ok := scalar(v)
			if !ok || value.Kind == api.ScalarBool || has[value] {
				return
			}
			has[value] = true
			at := slices.IndexFunc(groups, func(group api.Group) bool { return group.Value == value })
			if at < 0 && len(groups) < g.Limit {
				at = len(groups)
				groups = append(groups, api.Group{Value: value})
			}
			if at >= 0 && len(groups[at].Hits) < g.Size {
				hit := api.Hit{Record: pick(r.id, c.points[r.id]), Score: r.score}
				hit.Order = r.order
				groups[at].Hits = append(groups[at].Hits, hit)
			}
		})
	}
	return groups, nil
}

// Matrix takes the first matching points as the sample.
func (m *Model) Matrix(ctx context.Context, name string, x api.Matrix) ([]api.MatrixRow, error) {
	if !m.CollectionExists(name) {
		return nil, noCollection(name)
	}
	if x.Sample < 2 || x.Sample > api.MaxMatrixSample || x.Limit < 1 || x.Limit > api.MaxLimit {
		return nil, api.Errorf(api.KindUnprocessable, "%d neighbors of a sample of %d", x.Limit, x.Sample)
	}
	var ids []api.PointID
	vectors := map[api.PointID]api.Vector{}
	if err := func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		c, err := m.find(name)
		if err != nil {
			return err
		}
		if _, err := c.kind(x.Using); err != nil {
			return err
		}
		if err := checkPaths(x.Filter); err != nil {
			return err
		}
		for _, id := range c.matching(x.Filter) {
			if v, ok := c.points[id].vectors[x.Using]; ok && len(ids) < x.Sample {
				ids = append(ids, id)
				vectors[id] = v
			}
		}
		return nil
	}(); err != nil || len(ids) < 2 {
		return nil, err
	}
	var rows []api.MatrixRow
	for _, id := range ids {
		others := slices.DeleteFunc(slices.Clone(ids), func(other api.PointID) bool { return other == id })
		hits, err := m.Search(ctx, name, api.Query{
			Nearest: &api.Example{Vector: vectors[id]},
			Using:   x.Using,
			Limit:   x.Limit,
			Filter:  &api.Filter{Must: []api.Condition{{HasID: &others}}}})
		if err != nil {
			return nil, err
		}
		rows = append(rows, api.MatrixRow{ID: id, Neighbors: hits})
	}
	return rows, nil
}
