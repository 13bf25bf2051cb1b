package rest

import (
	"strconv"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// Groups is a decoded group query. Response and Lookup select the parts of points that the client
// receives.
type Groups struct {
	api.Groups
	Response, Lookup Selection
}

// groupsJSON holds the fields, besides group_by, that turn a query into a group query.
type groupsJSON struct {
	GroupSize  *uint64     `json:"group_size"`
	WithLookup *withLookup `json:"with_lookup,omitzero"`
}

// withLookup is the name of a collection, or an object with the name and a selection of the points'
// parts.
type withLookup struct {
	collection string
	response   Selection
	shardKeys  *api.ShardSelector
}

func (w *withLookup) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	var object struct {
		selectionJSON
		Collection *string            `json:"collection"`
		ShardKey   *api.ShardSelector `json:"shard_key"` // not in Qdrant's API
	}
	if d.PeekKind() == '"' {
		if err := jsonv2.UnmarshalDecode(d, &object.Collection); err != nil {
			return err
		}
	} else if err := jsonv2.UnmarshalDecode(d, &object); err != nil {
		return err
	}
	if object.Collection == nil {
		return missing("collection")
	}
	w.collection, w.response, w.shardKeys = *object.Collection, object.selection(true), object.ShardKey
	return nil
}

func (w *withLookup) MarshalJSON() ([]byte, error) {
	return Marshal(struct {
		selectionJSON
		Collection string             `json:"collection"`
		ShardKey   *api.ShardSelector `json:"shard_key,omitzero"`
	}{selectionOf(&w.response.Selection), w.collection, w.shardKeys})
}

// ErrEmptyGroupBy refuses a group query without a payload path.
var ErrEmptyGroupBy = api.Errorf(api.KindUnprocessable, "group_by: is empty")

// groups turns q into a group query. by is the payload path whose values form the
// groups.
func (g *groupsJSON) groups(q Query, by *string) (out Groups, err error) {
	if by == nil {
		return out, missing("group_by")
	}
	if *by == "" {
		return out, ErrEmptyGroupBy
	}
	out.Query, out.Response = q.Query, q.Response
	out.Explain = nil // an explanation describes one search, but a group query runs many
	out.By = *by
	if out.Size, err = limitOf(g.GroupSize, api.DefaultGroupSize, "group_size"); err != nil {
		return out, err
	}
	if w := g.WithLookup; w != nil {
		out.Lookup = w.response
		out.WithPoint = &api.GroupLookup{Collection: w.collection, Select: w.response.Selection, ShardKeys: w.shardKeys}
	}
	return out, nil
}

// ReadQueryGroups reads the body of POST points/query/groups.
func ReadQueryGroups(body []byte) (out Groups, err error) {
	var b struct {
		queryJSON
		groupsJSON
	}
	if err := decode(body, &b); err != nil {
		return out, err
	}
	by := b.GroupBy
	b.GroupBy = nil
	q, err := b.query("")
	if err != nil {
		return out, err
	}
	return b.groups(q, by)
}

// MarshalGroups is the reverse of ReadQueryGroups.
func MarshalGroups(g *api.Groups) ([]byte, error) {
	q, err := wholeQueryOf(&g.Query)
	if err != nil {
		return nil, err
	}
	q.GroupBy = &g.By
	groups := groupsJSON{GroupSize: countOf(g.Size)}
	if w := g.WithPoint; w != nil {
		groups.WithLookup = &withLookup{w.Collection, Selection{Selection: w.Select}, w.ShardKeys}
	}
	return Marshal(&struct {
		queryJSON
		groupsJSON
	}{q, groups})
}

// ReadSearchGroups reads the body of POST points/search/groups.
func ReadSearchGroups(body []byte) (out Groups, err error) {
	var b struct {
		searchJSON
		groupsJSON
		GroupBy *string `json:"group_by"`
	}
	if err := decode(body, &b); err != nil {
		return out, err
	}
	return b.legacyGroups(b.query, b.GroupBy)
}

// ReadRecommendGroups reads the body of POST points/recommend/groups.
func ReadRecommendGroups(body []byte) (out Groups, err error) {
	var b struct {
		recommendBody
		groupsJSON
		GroupBy *string `json:"group_by"`
	}
	if err := decode(body, &b); err != nil {
		return out, err
	}
	return b.legacyGroups(b.query, b.GroupBy)
}

// legacyGroups does the same as groups, for routes where group_size is required.
func (g *groupsJSON) legacyGroups(query func(field string) (Query, error), by *string) (out Groups, err error) {
	q, err := query("")
	if err != nil {
		return out, err
	}
	if g.GroupSize == nil {
		return out, missing("group_size")
	}
	return g.groups(q, by)
}

// AppendGroups appends the response to a group query.
func AppendGroups(dst []byte, groups []api.Group, g *Groups) []byte {
	return append(AppendArray(append(dst, `{"groups":`...), len(groups), func(dst []byte, i int) []byte {
		dst = appendScalar(append(dst, `{"id":`...), groups[i].Value)
		dst = AppendHits(append(dst, `,"hits":`...), groups[i].Hits, &g.Response)
		if groups[i].Point != nil {
			dst = AppendRecord(append(dst, `,"lookup":`...), groups[i].Point, &g.Lookup)
		}
		return append(dst, '}')
	}), '}')
}

// GroupsResponse is the response that AppendGroups writes.
type GroupsResponse struct {
	List []struct {
		Value api.Scalar  `json:"id"`
		Hits  []api.Hit   `json:"hits"`
		Point *api.Record `json:"lookup"`
	} `json:"groups"`
}

// Groups returns the groups in the response.
func (r *GroupsResponse) Groups() (groups []api.Group) {
	for _, g := range r.List {
		groups = append(groups, api.Group(g))
	}
	return groups
}

func appendScalar(dst []byte, v api.Scalar) []byte {
	switch v.Kind {
	case api.ScalarInt:
		return strconv.AppendInt(dst, v.Int, 10)
	case api.ScalarBool:
		return strconv.AppendBool(dst, v.Bool)
	}
	return AppendString(dst, v.String)
}
