package rest

import "github.com/vectord/vectord/api"

// This file has the bodies of requests that read points without ranking them.

// Retrieve asks for points by their ids.
type Retrieve struct {
	IDs       []api.PointID
	Response  Selection
	ShardKeys *api.ShardSelector
}

type retrieveJSON struct {
	IDs *idsJSON `json:"ids"`
	selectionJSON
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

// ReadRetrieve reads the body of POST points.
func ReadRetrieve(body []byte) (out Retrieve, err error) {
	var r retrieveJSON
	if err := decode(body, &r); err != nil {
		return out, err
	}
	if r.IDs == nil {
		return out, missing("ids")
	}
	return Retrieve{*r.IDs, r.selection(true), r.ShardKey}, nil
}

// MarshalRetrieve is the reverse of ReadRetrieve.
func MarshalRetrieve(r *api.RetrieveRequest) ([]byte, error) {
	return Marshal(&retrieveJSON{IDs: (*idsJSON)(&r.IDs), selectionJSON: selectionOf(&r.Select), ShardKey: r.ShardKeys})
}

// Scroll asks for a page of points.
type Scroll struct {
	api.ScrollRequest
	Response Selection
}

type scrollJSON struct {
	Limit  *uint64      `json:"limit,omitempty"`
	Offset *api.PointID `json:"offset,omitempty"`
	Filter *filterJSON  `json:"filter,omitempty"`
	selectionJSON
	OrderBy  *orderByJSON       `json:"order_by,omitempty"`
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

// ReadScroll reads the body of POST points/scroll.
func ReadScroll(body []byte) (out Scroll, err error) {
	var r scrollJSON
	if err := decode(body, &r); err != nil {
		return out, err
	}
	out.Offset, out.Filter, out.OrderBy = r.Offset, r.Filter.filter(), r.OrderBy.orderBy()
	out.Response, out.ShardKeys = r.selection(true), r.ShardKey
	out.Select = out.Response.Selection
	out.Limit, err = limitOf(r.Limit, api.DefaultLimit, "limit")
	return out, err
}

// MarshalScroll is the reverse of ReadScroll.
func MarshalScroll(r *api.ScrollRequest) ([]byte, error) {
	b := scrollJSON{Limit: countOf(r.Limit), Offset: r.Offset, Filter: filterOf(r.Filter), selectionJSON: selectionOf(&r.Select),
		ShardKey: r.ShardKeys}
	if r.OrderBy != nil {
		b.OrderBy = &orderByJSON{*r.OrderBy}
	}
	return Marshal(&b)
}

type countBodyJSON struct {
	Exact    *bool              `json:"exact,omitempty"` // no difference: counts are always exact
	Filter   *filterJSON        `json:"filter,omitempty"`
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

// ReadCount reads the body of POST points/count.
func ReadCount(body []byte) (api.CountRequest, error) {
	var c countBodyJSON
	err := decode(body, &c)
	return api.CountRequest{Filter: c.Filter.filter(), ShardKeys: c.ShardKey}, err
}

// MarshalCount is the reverse of ReadCount.
func MarshalCount(r *api.CountRequest) ([]byte, error) {
	return Marshal(&countBodyJSON{Exact: new(true), Filter: filterOf(r.Filter), ShardKey: r.ShardKeys})
}
