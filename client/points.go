package client

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// Write applies operations in order, and returns one result for each.
func (c *Client) Write(ctx context.Context, collection string, ops []api.Operation, o api.WriteOptions) (results []api.UpdateResult, err error) {
	if len(ops) != 1 {
		body, err := rest.MarshalOperations(ops, AppendVector)
		if err == nil {
			err = c.call(ctx, write(http.MethodPost, collectionPath(collection, "/points/batch?wait=true"), body, o), &results)
		}
		return results, err
	}
	body, err := rest.AppendOperation(nil, &ops[0], AppendVector)
	if err != nil {
		return nil, err
	}
	route, results := operationRoutes[ops[0].Kind], make([]api.UpdateResult, 1)
	if err := c.call(ctx, write(route.method, collectionPath(collection, route.path+"?wait=true"), body, o), &results[0]); err != nil {
		return nil, err
	}
	return results, nil
}

// operationRoutes has the route for a single operation of each kind.
var operationRoutes = map[api.OperationKind]struct{ method, path string }{
	api.OpUpsert:           {http.MethodPut, "/points"},
	api.OpDelete:           {http.MethodPost, "/points/delete"},
	api.OpSetPayload:       {http.MethodPost, "/points/payload"},
	api.OpOverwritePayload: {http.MethodPut, "/points/payload"},
	api.OpDeletePayload:    {http.MethodPost, "/points/payload/delete"},
	api.OpClearPayload:     {http.MethodPost, "/points/payload/clear"},
	api.OpUpdateVectors:    {http.MethodPut, "/points/vectors"},
	api.OpDeleteVectors:    {http.MethodPost, "/points/vectors/delete"},
}

// Upsert writes whole points and replaces existing ones. It returns when the points are durable and
// can be found.
func (c *Client) Upsert(ctx context.Context, collection string, points []api.Point, o api.WriteOptions) (api.UpdateResult, error) {
	return c.writeOne(ctx, collection, api.Operation{Kind: api.OpUpsert, Points: points}, o)
}

// Load is like Upsert, but faster for many points. It sends them in the binary form of the TCP
// protocol, which takes the client and the server a fraction of the time of JSON. If a point has a
// text instead of a vector, Load sends all points as JSON, because texts have no binary form. It
// does the same if the server has switched the binary form off. Other servers
// with Qdrant's API do not understand the binary form.
func (c *Client) Load(ctx context.Context, collection string, points []api.Point, o api.WriteOptions) (api.UpdateResult, error) {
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
	var result api.UpdateResult
	err = c.call(ctx, r, &result)
	if CodeOf(err) == api.CodeBinaryOff {
		return c.Upsert(ctx, collection, points, o)
	}
	return result, err
}

// Delete deletes the points with the given ids. Ids that do not exist are ignored.
func (c *Client) Delete(ctx context.Context, collection string, ids []api.PointID, o api.WriteOptions) (api.UpdateResult, error) {
	return c.writeOne(ctx, collection, api.Operation{Kind: api.OpDelete, IDs: append([]api.PointID{}, ids...)}, o)
}

// DeleteMatching deletes the points that match a filter. It refuses an empty filter, which would
// delete all points.
func (c *Client) DeleteMatching(ctx context.Context, collection string, f *api.Filter, o api.WriteOptions) (api.UpdateResult, error) {
	if f.Empty() {
		return api.UpdateResult{}, errors.New("delete matching points: the filter is empty and would select every point")
	}
	return c.writeOne(ctx, collection, api.Operation{Kind: api.OpDelete, Filter: f}, o)
}

func (c *Client) writeOne(ctx context.Context, collection string, op api.Operation, o api.WriteOptions) (api.UpdateResult, error) {
	results, err := c.Write(ctx, collection, []api.Operation{op}, o)
	if err != nil {
		return api.UpdateResult{}, err
	}
	return results[0], nil
}

// read sends a body to a route that only reads points, and decodes the result. err is
// the error from encoding the body. If it is set, the method returns it.
func (c *Client) read(ctx context.Context, collection, route string, body []byte, err error, result any) error {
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
	body, err := rest.MarshalQuery(&q)
	err = c.read(ctx, collection, "/points/query", body, err, &result)
	return result.Points, err
}

// Count returns the number of points that match a filter. If f is nil, all points match.
func (c *Client) Count(ctx context.Context, collection string, r api.CountRequest) (int, error) {
	var result struct {
		Count int `json:"count"`
	}
	body, err := rest.MarshalCount(&r)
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
func (c *Client) Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) (records []api.Record, err error) {
	body, err := rest.MarshalRetrieve(&r)
	err = c.read(ctx, collection, "/points", body, err, &records)
	return records, err
}
