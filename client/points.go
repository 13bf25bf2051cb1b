package client

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// Points implements api.Database.
func (c *Client) Points() api.Points { return points{c} }

type points struct{ *Client }

func (c points) Write(ctx context.Context, collection string, ops []api.Operation, o api.WriteOptions) (results []api.UpdateResult, err error) {
	if err := arguments.Accept(&ops, &o); err != nil {
		return nil, err
	}
	if len(ops) != 1 {
		body, err := rest.MarshalOperations(ops, AppendVector)
		if err != nil {
			return nil, unencodable(err)
		}
		err = c.call(ctx, write(http.MethodPost, collectionPath(collection, "/points/batch?wait=true"), body, o), &results)
		return results, err
	}
	body, err := rest.AppendOperation(nil, &ops[0], AppendVector)
	if err != nil {
		return nil, unencodable(err)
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

func (c points) Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error) {
	if err := arguments.Accept(&q); err != nil {
		return nil, err
	}
	var result rest.QueryResponse
	body, err := rest.MarshalQuery(&q)
	err = c.read(ctx, collection, "/points/query", body, err, &result)
	return result.Hits(&q), err
}

func (c points) SearchBatch(ctx context.Context, collection string, queries []api.Query) ([][]api.Hit, error) {
	if err := arguments.Accept(&queries); err != nil {
		return nil, err
	}
	var results []rest.QueryResponse
	body, err := rest.MarshalQueryBatch(queries)
	if err := c.read(ctx, collection, "/points/query/batch", body, err, &results); err != nil {
		return nil, err
	}
	if len(results) != len(queries) {
		return nil, withoutEffect(fmt.Errorf("%w: %d queries have %d results", errResponse, len(queries), len(results)))
	}
	hits := make([][]api.Hit, len(results))
	for i := range results {
		if f := results[i].Failure; f != nil && queries[i].Failure == nil { // only others may fail alone
			return nil, fmt.Errorf("searches[%d]: %w", i, f.Err())
		}
		hits[i] = results[i].Hits(&queries[i])
	}
	return hits, nil
}

func (c points) SearchGroups(ctx context.Context, collection string, g api.Groups) ([]api.Group, error) {
	if err := arguments.Accept(&g); err != nil {
		return nil, err
	}
	var result rest.GroupsResponse
	body, err := rest.MarshalGroups(&g)
	err = c.read(ctx, collection, "/points/query/groups", body, err, &result)
	return result.Groups(), err
}

func (c points) Facet(ctx context.Context, collection string, f api.Facet) ([]api.FacetHit, error) {
	if err := arguments.Accept(&f); err != nil {
		return nil, err
	}
	var result rest.FacetResponse
	body, err := rest.MarshalFacet(&f)
	err = c.read(ctx, collection, "/facet", body, err, &result)
	return result.Hits(), err
}

func (c points) Matrix(ctx context.Context, collection string, m api.Matrix) ([]api.MatrixRow, error) {
	if err := arguments.Accept(&m); err != nil {
		return nil, err
	}
	var result rest.MatrixResponse
	body, err := rest.MarshalMatrix(&m)
	if err := c.read(ctx, collection, "/points/search/matrix/offsets", body, err, &result); err != nil {
		return nil, err
	}
	rows, err := result.Rows()
	return rows, withoutEffect(err)
}

func (c points) Map(ctx context.Context, collection string, m api.MapRequest) (api.PointMap, error) {
	if err := arguments.Accept(&m); err != nil {
		return api.PointMap{}, err
	}
	var result rest.MapResponse
	body, err := rest.MarshalMap(&m)
	err = c.read(ctx, collection, "/map", body, err, &result)
	return result.Map(), err
}

func (c points) Count(ctx context.Context, collection string, r api.CountRequest) (int, error) {
	if err := arguments.Accept(&r); err != nil {
		return 0, err
	}
	var result struct {
		Count int `json:"count"`
	}
	body, err := rest.MarshalCount(&r)
	err = c.read(ctx, collection, "/points/count", body, err, &result)
	return result.Count, err
}

// Scroll returns the Order of a time as an integer: microseconds since the Unix epoch.
func (c points) Scroll(ctx context.Context, collection string, s api.ScrollRequest) (api.ScrollPage, error) {
	if err := arguments.Accept(&s); err != nil {
		return api.ScrollPage{}, err
	}
	var result struct {
		Points []api.Record `json:"points"`
		Next   *api.PointID `json:"next_page_offset"`
	}
	body, err := rest.MarshalScroll(&s)
	err = c.read(ctx, collection, "/points/scroll", body, err, &result)
	return api.ScrollPage(result), err
}

func (c points) Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) (records []api.Record, err error) {
	if err := arguments.Accept(&r); err != nil {
		return nil, err
	}
	body, err := rest.MarshalRetrieve(&r)
	err = c.read(ctx, collection, "/points", body, err, &records)
	return records, err
}

// Load is like a Write of api.Upsert, but faster for many points. It sends them in the binary form
// of the TCP protocol, which takes the client and the server a fraction of the time of JSON. If a
// point has a text instead of a vector, Load sends all points as JSON, because texts have no binary
// form. It does the same if the server has switched the binary form off. Other servers with
// Qdrant's API do not understand the binary form.
func (c *Client) Load(ctx context.Context, collection string, points []api.Point, o api.WriteOptions) (api.UpdateResult, error) {
	m := wire.Upsert{Points: make([]wire.Point, len(points))}
	for i := range points {
		if slices.ContainsFunc(points[i].Vectors, func(v api.NamedVector) bool { return v.Vector.Kind == api.TextVector }) {
			return c.upsert(ctx, collection, points, o)
		}
		m.Points[i] = wire.PointOf(&points[i])
	}
	body, err := m.MarshalMsg(make([]byte, 0, m.Msgsize()))
	if err != nil {
		return api.UpdateResult{}, withoutEffect(err)
	}
	r := write(http.MethodPut, collectionPath(collection, "/points?wait=true"), body, o)
	r.header = http.Header{"Content-Type": {wire.UpsertType}}
	var result api.UpdateResult
	err = c.call(ctx, r, &result)
	if api.CodeOf(err) != api.CodeBinaryOff {
		return result, err
	}

	lost := mayHaveEffect(err)
	result, err = c.upsert(ctx, collection, points, o)
	return result, afterLoss(err, lost)
}

// upsert is Load with JSON.
func (c *Client) upsert(ctx context.Context, collection string, points []api.Point, o api.WriteOptions) (api.UpdateResult, error) {
	results, err := c.Points().Write(ctx, collection, api.Upsert(points...), o)
	if err != nil {
		return api.UpdateResult{}, err
	}
	return results[0], nil
}
