package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// StoreDocuments creates or replaces documents. Package documents explains how the passages of a
// document change together. In a cluster, only the leader may call it.
func (co *Coordinator) StoreDocuments(ctx context.Context, name string, all []api.NewDocument,
	o api.DocumentOptions) ([]api.DocumentResult, error) {
	began := time.Now()
	ctx = query.WithoutTenants(ctx)
	w, err := retry(ctx, co.fanout, func() (*documents.Write, error) {
		w, err := co.storeDocuments(ctx, name, all)
		return w, withNewModel(err)
	})
	if err != nil {
		return nil, err
	}
	ctx = reqctx.Deciding(ctx)
	waiting, err := co.awaitVectors(ctx, w, began, o)
	if err != nil {
		return nil, err
	}
	results, err := w.Results(ctx, waiting)
	if err != nil {
		return nil, err
	}
	co.noteScripts(ctx, w, results)
	return results, nil
}

// storeDocuments is one attempt to make documents durable.
func (co *Coordinator) storeDocuments(ctx context.Context, name string, all []api.NewDocument) (*documents.Write, error) {
	s, err := co.documentsOf(name)
	if err != nil {
		return nil, err
	}
	if err := api.CheckDocuments(all); err != nil {
		return nil, err
	}
	model, err := co.documentModel(s.Collection)
	if err != nil {
		return nil, err
	}
	w, err := s.NewWrite(ctx, model, all)
	if err != nil {
		return nil, err
	}
	if w.EmbedNow, err = co.prepareForDocuments(ctx, s.Collection); err != nil {
		return nil, err
	}
	w.Collection = co.catalog.Refreshed(s.Collection) // with the new indexes

	if co.hasQuota(ctx, w.Collection) {
		ctx = context.WithValue(ctx, ownQuotaCheckKey{}, true)
		w.CheckQuota = func(ctx context.Context, changes []documents.Change) error {
			return co.checkDocumentQuota(ctx, w.Collection, changes)
		}
	}

	return w, co.changeDocuments(ctx, s, w.Names, func(ctx context.Context) ([]api.Operation, error) {
		if err := w.Stage(withModelsOf(ctx, s.Collection)); err != nil {
			return nil, err
		}
		return w.Finish(api.Datetime(co.reader.Now() * 1000))
	})
}

// prepareForDocuments records the model of a collection, and creates its payload indexes. embedNow
// is true if no model can be recorded, as in a ledger, so that the backfiller does not embed.
func (co *Coordinator) prepareForDocuments(ctx context.Context, col *catalog.Collection) (embedNow bool, err error) {
	anyText := api.Vectors{{Vector: api.Vector{Kind: api.TextVector, Text: &api.Document{}}}}
	recorded, err := co.recordModels(ctx, col, api.Upsert(api.Point{Vectors: anyText}))
	if err == nil && recorded != col {
		err = co.fanout.settleShards(ctx, recorded.Whole())
	}
	if err != nil {
		return false, err
	}
	spec, err := recorded.Spec("")
	if err != nil {
		return false, err
	}
	if embedNow = !shard.Backfills(spec); !embedNow {
		// No search could embed its question with another model.
		co.reader.Models.Measure(ctx, spec)
		err = co.reader.Models.Problem(spec)
	}
	if err == nil {
		err = co.createMissing(ctx, col, documentIndexes)
	}
	return embedNow, err
}

// A write looks for its vectors again after an eighth of the time that it has waited, and within
// these bounds.
const vectorPollMin, vectorPollMax = time.Millisecond, 250 * time.Millisecond

// stalledWaitMax is how long a write waits in a red collection. The failure may concern other
// texts.
const stalledWaitMax = 2 * time.Second

// awaitVectors waits until the passages of a write are embedded. It gives up when embedding has
// stalled, or when two thirds of the time between began and the deadline have passed. It returns
// the filter for the passages that may still be waiting, or nil.
func (co *Coordinator) awaitVectors(ctx context.Context, w *documents.Write, began time.Time,
	o api.DocumentOptions) (*api.Filter, error) {
	deadline, limited := ctx.Deadline()
	for since := time.Now(); !w.EmbedNow; {
		col := co.catalog.Refreshed(w.Collection) // its model may change
		waiting := w.Waiting(col.Config.Params.Vectors[""].Model)
		if o.NoWait {
			return waiting, nil
		}
		if some, err := co.HasMatch(ctx, col.FullName(), waiting); !some || err != nil {
			return nil, err
		}
		if limited && time.Since(began) > deadline.Sub(began)/3*2 {
			return waiting, nil
		}
		if time.Since(since) > stalledWaitMax {
			if info, err := co.info(ctx, col.FullName()); err != nil || info.Status == api.StatusRed {
				return waiting, err
			}
		}
		if service.Sleep(ctx, min(vectorPollMin+time.Since(since)/8, vectorPollMax)) != nil {
			return nil, effect.Unfinished(api.KindTimeout, "the documents are stored, but the request has ended before they were embedded")
		}
	}
	return nil, nil
}

// describeWaiting sets the status of a collection or a view in which passages wait. The passages
// of a tenant change only the status of its view.
func (co *Coordinator) describeWaiting(ctx context.Context, col *catalog.Collection, info *api.CollectionInfo) (err error) {
	waiting := documents.Waiting(col.Config.Params.Vectors[""].Model)
	own, failed := info.Embedding.Waiting, 0
	switch {
	case col.Tenant != "":
		waiting.Must = append(waiting.Must, api.IsTrue(relevance.FailedKey))
		failed, err = co.reader.CountIn(ctx, col, waiting)
	case col.Keyed():
		own = 0
	case col.HasTenantField():
		own, err = co.reader.CountIn(ctx, col, schema.Both(waiting, col.WithoutTenants()))
	}

	if own > 0 && info.Status == api.StatusGreen {
		info.Status = api.StatusYellow
	}
	if failed > 0 {
		info.Status = api.StatusRed
		info.Problem = fmt.Sprintf("embedding has failed for %d passages, and is retried: they have the payload key %s, "+
			"and the server's log has the reason", failed, relevance.FailedKey)
	}
	return err
}

// noteScripts sets UnknownScript in the results of a write. That is only advice, so a model that
// fails does not fail the write.
func (co *Coordinator) noteScripts(ctx context.Context, w *documents.Write, results []api.DocumentResult) {
	ctx, cancel := context.WithTimeout(ctx, scriptWaitMax)
	defer cancel()
	spec, err := w.Collection.Spec("")
	for i := 0; i < len(results) && err == nil; i++ {
		var reads bool
		script := w.Script(i)
		if reads, err = co.memories.ReadsScript(ctx, spec, script); !reads && err == nil {
			results[i].UnknownScript = script
		}
	}
}

// scriptWaitMax is how long a write waits for the model to say which scripts it reads.
const scriptWaitMax = 5 * time.Second

// DeleteDocuments deletes documents, and returns how many of them existed. In a cluster, only the
// leader may call it.
func (co *Coordinator) DeleteDocuments(ctx context.Context, name string, names []string) (deleted int, err error) {
	s, err := co.documentsOf(name)
	if err != nil {
		return 0, err
	}
	if err := api.CheckDocumentNames(names); err != nil {
		return 0, err
	}
	err = co.changeDocuments(ctx, s, names, func(ctx context.Context) (ops []api.Operation, err error) {
		ops, deleted, err = s.Delete(ctx, names)
		return ops, err
	})
	if err != nil {
		return 0, err
	}
	return deleted, nil
}

// changeDocuments locks documents, and commits the operations that prepare returns.
func (co *Coordinator) changeDocuments(ctx context.Context, s documents.Store, names []string,
	prepare func(context.Context) ([]api.Operation, error)) error {
	release, err := co.documentLocks.Lock(ctx, s.Collection, names)
	if err != nil {
		return err
	}
	ctx = reqctx.Deciding(ctx)
	ops, err := prepare(ctx)
	if err == nil && co.catalog.Get(s.Collection.ID) == nil {
		err = api.Errorf(api.KindConflict, "collection `%s` was deleted or replaced during the write", s.Collection.Name)
	}
	if err != nil {
		release()
		return err
	}
	return reqctx.Hold(ctx, release, func(ctx context.Context) error { return s.Commit(ctx, ops) })
}

// SearchDocuments returns the passages that fit a text best. It ranks them like memories.
func (co *Coordinator) SearchDocuments(ctx context.Context, name string, q api.DocumentQuery) (found api.FoundPassages, err error) {
	began := time.Now()
	ctx = query.WithoutTenants(ctx)
	s, err := co.documentsOf(name)
	if err != nil {
		return found, err
	}
	if err := q.Check(); err != nil {
		return found, err
	}
	if _, err := co.documentModel(s.Collection); err != nil {
		return found, err
	}
	found, err = s.Search(ctx, func(ctx context.Context, q api.MemoryQuery) (hits []backend.MemoryHit, o *memories.Outcome, err error) {
		err = co.fanout.retry(ctx, func() (err error) {
			hits, o, err = co.memories.SearchTexts(ctx, s.Collection.FullName(), q)
			return err
		})
		return hits, o, err
	}, q)
	co.searched(api.SearchedDocuments, began, err, func() api.SlowSearch {
		return co.describe(name, &api.Query{Filter: q.Filter, Limit: q.Limit}, len(found.Passages))
	})
	return found, err
}

// ReadDocument returns the text of a document, or of a part of it.
func (co *Coordinator) ReadDocument(ctx context.Context, name string, r api.DocumentRange) (text api.DocumentText, err error) {
	s, err := co.documentsOf(name)
	if err != nil {
		return text, err
	}
	if err := r.Check(); err != nil {
		return text, err
	}
	return s.Read(ctx, r)
}

// ListDocuments returns a page of documents, sorted by name.
func (co *Coordinator) ListDocuments(ctx context.Context, name string, l api.DocumentList) (page api.DocumentPage, err error) {
	s, err := co.documentsOf(name)
	if err != nil {
		return page, err
	}
	if err := l.Check(); err != nil {
		return page, err
	}

	model, err := co.documentModel(s.Collection)
	if err != nil {
		model = nil // only the source versions depend on it
	}
	return s.List(ctx, l, model)
}

// documentsOf resolves an alias once, so that all steps of a request use the same collection.
func (co *Coordinator) documentsOf(name string) (documents.Store, error) {
	col, err := co.viewOfOneKey(name, "documents")
	return documents.Store{Points: co, Collection: col}, err
}

// documentModel returns the model that embeds the passages of a collection.
func (co *Coordinator) documentModel(col *catalog.Collection) (schema.Embedder, error) {
	spec, err := col.Spec("")
	if err != nil || spec.Kind != api.DenseVector {
		return nil, api.Errorf(api.KindInvalid,
			"collection `%s` cannot have documents, because it has no dense vector without a name: passages are embedded "+
				"in the background, where no request says which vector they need; give the documents a collection of their own", col.Name)
	}
	return co.reader.Models.For(&api.Document{}, spec)
}

// documentIndexes are the payload indexes that a write of documents creates.
var documentIndexes = []payloadIndex{
	{documents.KindKey, api.FieldKeyword}, {documents.NameKey, api.FieldKeyword}, {documents.RevisionKey, api.FieldKeyword},
	{documents.HashKey, api.FieldKeyword},
}
