package server

import (
	"fmt"
	"log/slog"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// pointsAPI serves the routes that write, read and search points.
type pointsAPI struct {
	engine     backend.Points
	flags      wire.Flags       // may switch binary upserts off; nil: they are always on
	authorizer *auth.Authorizer // for the other collections that a query names
	log        *slog.Logger
}

func (a *pointsAPI) routes() []route {
	return []route{
		{"PUT", "/collections/{name}/points", permissionWrite, scopeTenant, a.upsert},
		{"PUT", "/collections/{name}/points/vectors", permissionWrite, scopeTenant, a.writing(api.OpUpdateVectors)},
		{"POST", "/collections/{name}/points/vectors/delete", permissionWrite, scopeTenant, a.writing(api.OpDeleteVectors)},
		{"POST", "/collections/{name}/points/delete", permissionWrite, scopeTenant, a.writing(api.OpDelete)},
		{"POST", "/collections/{name}/points/payload", permissionWrite, scopeTenant, a.writing(api.OpSetPayload)},
		{"PUT", "/collections/{name}/points/payload", permissionWrite, scopeTenant, a.writing(api.OpOverwritePayload)},
		{"POST", "/collections/{name}/points/payload/delete", permissionWrite, scopeTenant, a.writing(api.OpDeletePayload)},
		{"POST", "/collections/{name}/points/payload/clear", permissionWrite, scopeTenant, a.writing(api.OpClearPayload)},
		{"POST", "/collections/{name}/points/batch", permissionWrite, scopeTenant, takes(rest.ReadOperations, a.writeBatch)},
		{"POST", "/collections/{name}/points", permissionRead, scopeTenant, takes(rest.ReadRetrieve, a.retrieve)},
		{"GET", "/collections/{name}/points/{id}", permissionRead, scopeTenant, a.getPoint},
		{"POST", "/collections/{name}/points/scroll", permissionRead, scopeTenant, takes(rest.ReadScroll, a.scroll)},
		{"POST", "/collections/{name}/points/count", permissionRead, scopeTenant, takes(rest.ReadCount, a.count)},
		{"POST", "/collections/{name}/points/query", permissionRead, scopeTenant, takes(rest.ReadQuery, a.query)},
		{"POST", "/collections/{name}/points/query/batch", permissionRead, scopeTenant, takes(rest.ReadQueryBatch, a.batch(rest.AppendQueryResponse))},
		{"POST", "/collections/{name}/points/search", permissionRead, scopeTenant, takes(rest.ReadSearch, a.bareHits)},
		{"POST", "/collections/{name}/points/search/batch", permissionRead, scopeTenant, takes(rest.ReadSearchBatch, a.batch(appendBare))},
		{"POST", "/collections/{name}/points/query/groups", permissionRead, scopeTenant, takes(rest.ReadQueryGroups, a.groups)},
		{"POST", "/collections/{name}/points/search/groups", permissionRead, scopeTenant, takes(rest.ReadSearchGroups, a.groups)},
		{"POST", "/collections/{name}/points/recommend", permissionRead, scopeTenant, takes(rest.ReadRecommend, a.bareHits)},
		{"POST", "/collections/{name}/points/recommend/batch", permissionRead, scopeTenant, takes(rest.ReadRecommendBatch, a.batch(appendBare))},
		{"POST", "/collections/{name}/points/recommend/groups", permissionRead, scopeTenant, takes(rest.ReadRecommendGroups, a.groups)},
		{"POST", "/collections/{name}/points/discover", permissionRead, scopeTenant, takes(rest.ReadDiscover, a.bareHits)},
		{"POST", "/collections/{name}/points/discover/batch", permissionRead, scopeTenant, takes(rest.ReadDiscoverBatch, a.batch(appendBare))},
		{"POST", "/collections/{name}/points/search/matrix/pairs", permissionRead, scopeTenant, takes(rest.ReadMatrix, a.matrix(rest.AppendMatrixPairs))},
		{"POST", "/collections/{name}/points/search/matrix/offsets", permissionRead, scopeTenant, takes(rest.ReadMatrix, a.matrix(rest.AppendMatrixOffsets))},
		{"POST", "/collections/{name}/map", permissionRead, scopeTenant, takes(optional(rest.ReadMap), a.pointMap)},
		{"POST", "/collections/{name}/facet", permissionRead, scopeTenant, takes(rest.ReadFacet, a.facet)},
	}
}

// writing returns the handler of a route that performs one operation of the given kind.
func (a *pointsAPI) writing(kind api.OperationKind) handler {
	return takes(func(body []byte) (api.Operation, error) { return rest.ReadOperation(kind, body) }, a.writeOne)
}

func (a *pointsAPI) writeOne(r *request, op api.Operation) error {
	results, err := a.write(r, []api.Operation{op})
	if err != nil {
		return err
	}
	return replyUpdated(r, results[0], nil)
}

// upsert writes points. A client can send them as JSON or, for more speed, as the binary message of
// the TCP protocol. A flag can switch the binary message off.
func (a *pointsAPI) upsert(r *request) error {
	read := readUpsert
	if mediaType(r.http.Request.Header.ContentType()) == wire.UpsertType {
		if err := wire.CheckOn(a.flags, conns.Of(r.http.Conn()).From()); err != nil {
			return err
		}
		read = rest.ReadUpsertMessage
	}
	op, err := decodeBody(r, read)
	if err != nil {
		return err
	}
	return a.writeOne(r, op)
}

func readUpsert(body []byte) (api.Operation, error) { return rest.ReadOperation(api.OpUpsert, body) }

// mediaType returns a content type without its parameters.
func mediaType(contentType []byte) string {
	media, _, _ := strings.Cut(string(contentType), ";")
	return strings.TrimSpace(media)
}

func (a *pointsAPI) writeBatch(r *request, ops []api.Operation) error {
	results, err := a.write(r, ops)
	if err != nil {
		return err
	}
	r.out = rest.AppendArray(r.out, len(results),
		func(dst []byte, i int) []byte { return rest.AppendUpdateResult(dst, results[i], r.params.wait) })
	return nil
}

// write executes the operations and returns one result for each.
func (a *pointsAPI) write(r *request, ops []api.Operation) ([]api.UpdateResult, error) {
	results, err := a.engine.Write(r.ctx, r.collection, ops, api.WriteOptions{IdempotencyKey: r.params.idempotencyKey})
	if err != nil {
		return nil, err
	}
	if len(results) != len(ops) {
		return nil, fmt.Errorf("the engine answered %d operations with %d results", len(ops), len(results))
	}
	return results, nil
}

func (a *pointsAPI) getPoint(r *request) error {
	text, err := r.params.segment("id")
	if err != nil {
		return rest.InPath(err)
	}
	id, err := api.ParsePointID(text)
	if err != nil {
		return rest.InPath(err)
	}
	everything := rest.Everything()
	records, err := a.engine.Retrieve(r.ctx, r.collection, api.RetrieveRequest{IDs: []api.PointID{id}, Select: everything.Selection})
	if err != nil {
		return err
	}
	if len(records) == 0 {
		return api.Errorf(api.KindNotFound, "No point with id %s found", id)
	}
	if len(records) > 1 {
		return api.Errorf(api.KindInvalid, "several shard keys have a point with id %s: use POST points with a shard_key", id)
	}
	r.out = rest.AppendRecord(r.out, &records[0], &everything)
	return nil
}

func (a *pointsAPI) count(r *request, c api.CountRequest) error {
	n, err := a.engine.Count(r.ctx, r.collection, c)
	return r.reply(map[string]int{"count": n}, err)
}
