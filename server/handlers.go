package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/server/coding"
	"github.com/vectord/vectord/server/connection"
)

// apiLevel is the version of Qdrant whose REST API this server follows. Clients compare it with
// their own version.
const apiLevel = "1.19.0"

func (s *Server) getRoot(r *request) error {
	r.text(jsonContentType)
	r.out = append(r.out, `{"title":"vectord","version":"`+apiLevel+`","vectord":`...)
	r.out = rest.AppendString(r.out, s.options.Version)
	if s.options.Commit != "" {
		r.out = append(r.out, `,"commit":`...)
		r.out = rest.AppendString(r.out, s.options.Commit)
	}
	r.out = append(r.out, '}')
	return nil
}

// getDescription needs no key, so its large answer must take nothing from the budget for answers.
func (s *Server) getDescription(r *request) error {
	response, encoding := &r.http.Response, coding.Accepted(&r.http.Request.Header)
	r.streamed = true
	r.setSession()
	response.Header.SetContentType(jsonContentType)
	response.Header.Set(fasthttp.HeaderVary, fasthttp.HeaderAcceptEncoding)
	if encoding != "" {
		response.Header.SetContentEncoding(encoding)
	}
	response.SetBodyRaw(s.description().In(encoding))
	return nil
}

func (s *Server) getHealth(r *request) error {
	r.text(textContentType)
	r.out = append(r.out, "healthz check passed"...)
	return nil
}

// getReady says whether this node has finished its start. It needs no majority, so nodes can start
// one after the other.
func (s *Server) getReady(r *request) error { return s.probe(r, false) }

// getServing says whether a load balancer should send requests to this node.
func (s *Server) getServing(r *request) error { return s.probe(r, true) }

func (s *Server) probe(r *request, needsLeader bool) error {
	r.text(textContentType)
	err := s.engine.Ready()
	if c := s.options.Cluster; err == nil && c != nil {
		if err = c.Ready(); err == nil && needsLeader && !c.Connected() {
			err = errors.New("this node reaches no leader: it is cut off, or the cluster has no majority")
		}
	}
	if s.draining.Load() {
		err = vectord.Errorf(vectord.KindClosed, "shutting down")
	}
	if err != nil {
		r.http.SetStatusCode(fasthttp.StatusServiceUnavailable)
		r.out = append(r.out, "not ready: "+err.Error()+s.difference()...)
		return nil
	}
	r.out = append(r.out, "all shards are ready"+s.warming()+s.difference()...)
	if l := s.options.Ledger; l != nil && l.Writable() != nil { // it stays ready, because it can answer reads
		r.out = append(r.out, "; writes wait, because too few members of the ledger answer"...)
	}
	return nil
}

// difference tells a readiness probe that replicas have differed. That alone does not make a node
// unready, because the nodes with the right data notice the difference too.
func (s *Server) difference() string {
	if c := s.options.Cluster; c != nil {
		if ago, recently := c.Differed(); recently {
			return fmt.Sprintf("; this node's data differed from another node's %v ago", ago.Round(time.Second))
		}
	}
	return ""
}

func (s *Server) getMetrics(r *request) (err error) {
	r.text(string(metricsFormat))
	r.out, err = s.metrics.appendText(r.out)
	return err
}

func (s *Server) notFound(r *request) error {
	return &refusal{status: fasthttp.StatusNotFound,
		text: fmt.Sprintf("Not found: no route %s %s", vectord.Excerpt(r.http.Method()), vectord.Excerpt(r.http.URI().PathOriginal()))}
}

func (s *Server) methodNotAllowed(r *request) error {
	return &refusal{status: fasthttp.StatusMethodNotAllowed,
		text: fmt.Sprintf("Bad request: method %s is not allowed here", vectord.Excerpt(r.http.Method()))}
}

func (s *Server) listCollections(r *request) error {
	r.out = append(r.out, `{"collections":[`...)
	listed := 0
	for _, name := range s.engine.Collections() {
		if !r.caller.May(permissionRead, name) {
			continue
		}
		if listed++; listed > 1 {
			r.out = append(r.out, ',')
		}
		r.out = append(r.out, `{"name":`...)
		r.out = rest.AppendString(r.out, name)
		r.out = append(r.out, '}')
	}
	r.out = append(r.out, "]}"...)
	return nil
}

func (s *Server) getCollection(r *request) error {
	return r.reply(s.engine.CollectionInfo(r.collection))
}

func (s *Server) collectionExists(r *request) error {
	return r.json(map[string]bool{"exists": s.engine.CollectionExists(r.collection)})
}

func (s *Server) createCollection(r *request, config vectord.CollectionConfig) error {
	return r.done(s.engine.CreateCollection(r.ctx, r.collection, config))
}

func (s *Server) updateCollection(r *request, update vectord.CollectionUpdate) error {
	return r.done(s.engine.UpdateCollection(r.ctx, r.collection, update))
}

func (s *Server) deleteCollection(r *request) error {
	return r.reply(s.engine.DeleteCollection(r.ctx, r.collection))
}

func (s *Server) listAliases(r *request) error {
	aliases := slices.DeleteFunc(s.engine.Aliases(),
		func(a vectord.Alias) bool { return !r.caller.May(permissionRead, a.Collection) })
	return r.json(rest.Aliases{Aliases: aliases})
}

func (s *Server) listCollectionAliases(r *request) error {
	if _, err := s.engine.CollectionInfo(r.collection); err != nil {
		return err
	}
	var own []vectord.Alias
	for _, a := range s.engine.Aliases() {
		if a.Collection == r.collection {
			own = append(own, a)
		}
	}
	return r.json(rest.Aliases{Aliases: own})
}

func (s *Server) updateAliases(r *request, actions []vectord.AliasAction) error {
	return r.done(s.engine.UpdateAliases(r.ctx, actions))
}

func (s *Server) createFieldIndex(r *request, index rest.FieldIndex) error {
	ctx := r.ctx
	if r.wait {
		waiting, done, err := r.startWaiting(ctx)
		if err != nil {
			return err
		}
		defer done()
		ctx = waiting
	}
	return r.updated(s.engine.CreateFieldIndex(ctx, r.collection, index.Name, index.Schema, r.wait))
}

func (s *Server) deleteFieldIndex(r *request, field string) error {
	return r.updated(s.engine.DeleteFieldIndex(r.ctx, r.collection, field))
}

func (s *Server) createVectorName(r *request, name string, v vectord.NewVectors) error {
	return r.updated(s.engine.CreateVectorName(r.ctx, r.collection, name, v))
}

func (s *Server) deleteVectorName(r *request, name string) error {
	return r.updated(s.engine.DeleteVectorName(r.ctx, r.collection, name))
}

// updated answers with the result of an update, unless err is set.
func (r *request) updated(u vectord.UpdateResult, err error) error {
	if err == nil {
		r.out = rest.AppendUpdateResult(r.out, u, r.wait)
	}
	return err
}

// write returns the handler of a route that performs one operation.
func write(kind vectord.OperationKind) handler {
	return writeAs(func(body []byte) (vectord.Operation, error) { return rest.ReadOperation(kind, body) })
}

func writeAs(decode func([]byte) (vectord.Operation, error)) handler {
	return func(s *Server, r *request) error {
		op, err := call(r, decode)
		if err != nil {
			return err
		}
		results, err := s.write(r, []vectord.Operation{op})
		if err != nil {
			return err
		}
		r.out = rest.AppendUpdateResult(r.out, results[0], r.wait)
		return nil
	}
}

// upsert writes points. A client can send them as JSON or, for more speed, as the binary message of
// the TCP protocol. A flag can switch the binary message off.
func (s *Server) upsert(r *request) error {
	if mediaType(r.http.Request.Header.ContentType()) == wire.UpsertType {
		if err := wire.CheckOn(s.options.Flags, conns.Of(r.http.Conn()).From()); err != nil {
			return err
		}
		return writeAs(rest.ReadUpsertMessage)(s, r)
	}
	return write(vectord.OpUpsert)(s, r)
}

// mediaType returns a content type without its parameters.
func mediaType(contentType []byte) string {
	media, _, _ := strings.Cut(string(contentType), ";")
	return strings.TrimSpace(media)
}

func (s *Server) writeBatch(r *request, ops []vectord.Operation) error {
	results, err := s.write(r, ops)
	if err != nil {
		return err
	}
	r.out = rest.AppendArray(r.out, len(results),
		func(dst []byte, i int) []byte { return rest.AppendUpdateResult(dst, results[i], r.wait) })
	return nil
}

// write executes the operations and returns one result for each.
func (s *Server) write(r *request, ops []vectord.Operation) ([]vectord.UpdateResult, error) {
	results, err := s.engine.Write(r.ctx, r.collection, ops, vectord.WriteOptions{IdempotencyKey: r.idempotencyKey})
	if err != nil {
		return nil, err
	}
	if len(results) != len(ops) {
		return nil, fmt.Errorf("the engine answered %d operations with %d results", len(ops), len(results))
	}
	return results, nil
}

func (s *Server) getPoint(r *request) error {
	text, err := r.segment("id")
	if err != nil {
		return rest.InPath(err)
	}
	id, err := vectord.ParsePointID(text)
	if err != nil {
		return rest.InPath(err)
	}
	everything := rest.Everything()
	records, err := s.engine.Retrieve(r.ctx, r.collection, []vectord.PointID{id}, everything.Selection)
	if err != nil {
		return err
	}
	if len(records) == 0 {
		return vectord.Errorf(vectord.KindNotFound, "No point with id %s found", id)
	}
	r.out = rest.AppendRecord(r.out, &records[0], &everything)
	return nil
}

func (s *Server) count(r *request, filter *vectord.Filter) error {
	n, err := s.engine.Count(r.ctx, r.collection, filter)
	return r.reply(map[string]int{"count": n}, err)
}

func (s *Server) query(r *request, q rest.Query) error {
	return s.hits(r, &q, `{"points":`, func(dst []byte) []byte { return rest.AppendExplanation(dst, &q) })
}

// hits answers with the array of hits of a query. The text begin comes before the array, and the
// function end appends the text after it.
func (s *Server) hits(r *request, q *rest.Query, begin string, end func(dst []byte) []byte) error {
	var hits []vectord.Hit
	split, err := r.perhapsSplit(&q.Select, func() (err error) {
		hits, err = s.answer(r, q)
		return err
	})
	if err != nil {
		return err
	}
	r.out = append(r.out, begin...)
	if !split {
		r.out = end(rest.AppendHits(r.out, hits, &q.Answer))
		return nil
	}
	r.out = append(r.out, '[')
	ids := make([]vectord.PointID, len(hits))
	for i := range hits {
		ids[i] = hits[i].ID
	}
	return r.recordsInPieces(ids, firstRecords, &q.Answer, func(dst []byte, i int, record *vectord.Record) []byte {
		record.Order = hits[i].Order
		return rest.AppendHit(dst, &vectord.Hit{Record: *record, Score: hits[i].Score}, &q.Answer)
	}, func(dst []byte) []byte { return end(append(dst, ']')) })
}

// errSplit ends a search whose answer should be sent in pieces.
var errSplit = errors.New("the answer is larger than what is sent as a whole")

// perhapsSplit calls the function find to get points with the selected parts. If they are too large
// for one answer and the client accepts pieces, it calls this function again for the points without
// these parts and returns true. The caller then reads the records piece by piece.
func (r *request) perhapsSplit(selected *vectord.Selection, find func() error) (split bool, err error) {
	r.splits = r.inPieces()
	err = find()
	r.splits = false
	if !errors.Is(err, errSplit) {
		return false, err
	}
	r.server.options.Memory.Return(r.caller.Holder(), int(r.answer.Swap(0)))
	*selected = vectord.Selection{}
	return true, find()
}

// inPieces reports whether the answer can be sent in pieces. This requires a direct connection to
// the client and HTTP/1.1.
func (r *request) inPieces() bool {
	_, direct := conns.Find[*connection.Conn](r.http.Conn())
	return direct && r.http.Request.Header.IsHTTP11()
}

// answer runs a query.
func (s *Server) answer(r *request, q *rest.Query) ([]vectord.Hit, error) {
	if err := r.authorizeLookups(&q.Query); err != nil {
		return nil, err
	}
	return s.engine.Search(r.ctx, r.collection, q.Query)
}

// authorizeLookups checks that the caller may read the collections in which the query looks up
// examples.
func (r *request) authorizeLookups(q *vectord.Query) (err error) {
	if q.Lookup != nil {
		if q.Lookup.Collection, err = r.authorize(q.Lookup.Collection, permissionRead); err != nil {
			return err
		}
	}
	for i := range q.Prefetch {
		if err := r.authorizeLookups(&q.Prefetch[i]); err != nil {
			return err
		}
	}
	return nil
}

// batch returns a handler that answers a batch of queries with an array. appendAnswer appends each
// answer.
func batch(appendAnswer func([]byte, []vectord.Hit, *rest.Query) []byte) func(*Server, *request, []rest.Query) error {
	return func(s *Server, r *request, decoded []rest.Query) error {
		queries := make([]vectord.Query, len(decoded))
		for i := range decoded {
			if err := r.authorizeLookups(&decoded[i].Query); err != nil {
				return err
			}
			queries[i] = decoded[i].Query
		}
		answers, err := s.engine.SearchBatch(r.ctx, r.collection, queries)
		r.out = rest.AppendArray(r.out, len(answers),
			func(dst []byte, i int) []byte { return appendAnswer(dst, answers[i], &decoded[i]) })
		return err
	}
}
