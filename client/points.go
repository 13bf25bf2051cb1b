package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// Upsert writes whole points and replaces existing ones. It returns when the points are durable and
// can be found.
func (c *Client) Upsert(ctx context.Context, collection string, points []api.Point, o api.WriteOptions) (api.UpdateResult, error) {
	size := 16
	for i, p := range points {
		size += 48 + len(p.Payload)
		for _, v := range p.Vectors {
			if err := rest.CheckFinite(v.Values); err != nil {
				return api.UpdateResult{}, fmt.Errorf("point %d (id %s): %w", i, p.ID, err)
			}
			size += 12*len(v.Values) + 8*len(v.Indices)
		}
	}
	body := append(make([]byte, 0, size), `{"points":[`...)
	for i, p := range points {
		if i > 0 {
			body = append(body, ',')
		}
		body = AppendPoint(body, p)
	}
	body = append(body, `]}`...)
	return c.update(ctx, write(http.MethodPut, collectionPath(collection, "/points?wait=true"), body, o))
}

// Load is like Upsert, but faster for many points. It sends them in the binary form of the TCP
// protocol, which takes the client and the server a fraction of the time of JSON. If a point has a
// text instead of a vector, Load sends all points as JSON, because texts have no binary form. It
// does the same for a shard key, and if the server has switched the binary form off. Other servers
// with Qdrant's API do not understand the binary form.
func (c *Client) Load(ctx context.Context, collection string, points []api.Point, o api.WriteOptions) (api.UpdateResult, error) {
	if api.ShardKeysOf(ctx) != nil {
		return c.Upsert(ctx, collection, points, o)
	}
	m := wire.Upsert{Points: make([]wire.Point, len(points))}
	for i := range points {
		if slices.ContainsFunc(points[i].Vectors, func(v api.NamedVector) bool { return v.Vector.Kind == api.TextVector }) {
			return c.Upsert(ctx, collection, points, o)
		}
		m.Points[i] = wire.PointOf(&points[i])
	}
	body, err := m.MarshalMsg(make([]byte, 0, m.Msgsize()))
	if err != nil {
		return api.UpdateResult{}, err
	}
	r := write(http.MethodPut, collectionPath(collection, "/points?wait=true"), body, o)
	r.header = http.Header{"Content-Type": {wire.UpsertType}}
	result, err := c.update(ctx, r)
	if CodeOf(err) == api.CodeBinaryOff {
		return c.Upsert(ctx, collection, points, o)
	}
	return result, err
}

// Delete deletes the points with the given ids. Ids that do not exist are ignored.
func (c *Client) Delete(ctx context.Context, collection string, ids []api.PointID, o api.WriteOptions) (api.UpdateResult, error) {
	return c.delete(ctx, collection, ids, nil, o)
}

// DeleteMatching deletes the points that match a filter. It refuses an empty filter, which would
// delete all points.
func (c *Client) DeleteMatching(ctx context.Context, collection string, f *api.Filter, o api.WriteOptions) (api.UpdateResult, error) {
	if f.Empty() {
		return api.UpdateResult{}, errors.New("delete matching points: the filter is empty and would select every point")
	}
	return c.delete(ctx, collection, nil, f, o)
}

func (c *Client) delete(ctx context.Context, collection string, ids []api.PointID, f *api.Filter, o api.WriteOptions) (api.UpdateResult, error) {
	body, err := rest.MarshalDelete(ids, f)
	if err != nil {
		return api.UpdateResult{}, err
	}
	return c.update(ctx, write(http.MethodPost, collectionPath(collection, "/points/delete?wait=true"), body, o))
}

func (c *Client) update(ctx context.Context, r request) (api.UpdateResult, error) {
	var result struct {
		OperationID uint64 `json:"operation_id"`
		Truncated   int    `json:"truncated_texts"`
	}
	var err error
	if r.body, err = rest.WithShardKeys(r.body, api.ShardKeysOf(ctx)); err == nil {
		err = c.call(ctx, r, &result)
	}
	return api.UpdateResult{OperationID: result.OperationID, Truncated: result.Truncated}, err
}

// read sends a body to a route that only reads points, and decodes the result. err is
// the error from encoding the body. If it is set, the method returns it.
func (c *Client) read(ctx context.Context, collection, route string, body []byte, err error, result any) error {
	if err == nil {
		body, err = rest.WithShardKeys(body, api.ShardKeysOf(ctx))
	}
	if err != nil {
		return err
	}
	return c.call(ctx, request{method: http.MethodPost, path: collectionPath(collection, route), body: body}, result)
}

// Query returns the points that q asks for, the best first.
func (c *Client) Query(ctx context.Context, collection string, q api.Query) ([]api.Hit, error) {
	var result struct {
		Points []api.Hit `json:"points"`
	}
	if q.ShardKeys != nil {
		ctx = api.WithShardKeys(ctx, nil)
	}
	body, err := rest.MarshalQuery(&q)
	err = c.read(ctx, collection, "/points/query", body, err, &result)
	return result.Points, err
}

// Count returns the number of points that match a filter. If f is nil, all points match.
func (c *Client) Count(ctx context.Context, collection string, f *api.Filter) (int, error) {
	var result struct {
		Count int `json:"count"`
	}
	body, err := rest.MarshalCount(f)
	err = c.read(ctx, collection, "/points/count", body, err, &result)
	return result.Count, err
}

// Scroll returns one page of points, in ascending order of their ids or as s.OrderBy says. If
// s.OrderBy orders the points by a time, the Order of each point is an integer: microseconds since
// the Unix epoch.
func (c *Client) Scroll(ctx context.Context, collection string, s api.ScrollRequest) (api.ScrollPage, error) {
	var result struct {
		Points []api.Record `json:"points"`
		Next   *api.PointID `json:"next_page_offset"`
	}
	body, err := rest.MarshalScroll(&s)
	err = c.read(ctx, collection, "/points/scroll", body, err, &result)
	return api.ScrollPage(result), err
}

// Retrieve returns the existing points among ids.
func (c *Client) Retrieve(ctx context.Context, collection string, ids []api.PointID, s api.Selection) (records []api.Record, err error) {
	body, err := rest.MarshalRetrieve(ids, &s)
	err = c.read(ctx, collection, "/points", body, err, &records)
	return records, err
}
