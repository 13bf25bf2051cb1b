package engine

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// StoreDocuments creates or replaces documents. Package documents explains how the passages of a
// document change together. In a cluster, only the leader may call it.
func (co *Coordinator) StoreDocuments(ctx context.Context, name string, all []api.NewDocument) ([]api.DocumentResult, error) {
	began := time.Now()
	return retry(ctx, co.fanout, func() ([]api.DocumentResult, error) {
		results, err := co.storeDocuments(ctx, name, all, began)
		return results, withNewModel(err)
	})
}

// storeDocuments is one attempt of StoreDocuments.
func (co *Coordinator) storeDocuments(ctx context.Context, name string, all []api.NewDocument, began time.Time) ([]api.DocumentResult, error) {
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
	if err := co.createMissing(ctx, s.Collection, documentIndexes); err != nil {
		return nil, err
	}
	var results []api.DocumentResult
	err = co.changeDocuments(ctx, s, w.Names, func(ctx context.Context) (ops []api.Operation, err error) {
		err = w.Stage(withModelsOf(ctx, s.Collection), began)
		if api.CodeOf(err) == api.CodeModelChanged {
			// The next attempt splits the texts for the new model, and copies only its vectors.
			return nil, api.Refuse(api.KindTimeout, api.CodeDocumentsIncomplete,
				"the collection has switched to another model, and no document has changed yet: send the same request again")
		}
		if err != nil {
			return nil, err
		}
		ops, results, err = w.Finish(ctx, api.Datetime(co.reader.Now()*1000))
		return ops, err
	})
	if err != nil {
		return nil, err
	}
	return results, nil
}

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
	release, err := co.documentLocks.Lock(ctx, s.Collection.ID, names)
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
func (co *Coordinator) SearchDocuments(ctx context.Context, name string, q api.DocumentQuery) ([]api.DocumentHit, error) {
	began := time.Now()
	s, err := co.documentsOf(name)
	if err != nil {
		return nil, err
	}
	if err := q.Check(); err != nil {
		return nil, err
	}
	if _, err := co.documentModel(s.Collection); err != nil {
		return nil, err
	}
	hits, err := s.Search(ctx, func(ctx context.Context, q api.MemoryQuery) (hits []backend.MemoryHit, whole bool, err error) {
		err = co.fanout.retry(ctx, func() (err error) {
			hits, whole, err = co.memories.SearchTexts(ctx, s.Collection.Name, q)
			return err
		})
		return hits, whole, err
	}, q)
	co.searched(began, err, func() api.SlowSearch {
		return co.describe(name, api.SearchedDocuments, &api.Query{Filter: q.Filter, Limit: q.Limit}, len(hits))
	})
	return hits, err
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
	return s.List(ctx, l)
}

// documentsOf resolves an alias once, so that all steps of a request use the same collection.
func (co *Coordinator) documentsOf(name string) (documents.Store, error) {
	col, err := co.resolveUnkeyed(name, "documents")
	return documents.Store{Points: co, Collection: col}, err
}

// documentModel returns the model that embeds the passages of a collection.
func (co *Coordinator) documentModel(col *catalog.Collection) (schema.Embedder, error) {
	spec, err := col.Spec("")
	if err != nil || spec.Kind != api.DenseVector {
		return nil, api.Errorf(api.KindInvalid,
			"collection `%s` cannot have documents, because it has no dense vector without a name", col.Name)
	}
	return co.reader.Models.For(&api.Document{}, spec)
}

// documentIndexes are the payload indexes that a write of documents creates.
var documentIndexes = []payloadIndex{
	{documents.KindKey, api.FieldKeyword}, {documents.NameKey, api.FieldKeyword}, {documents.RevisionKey, api.FieldKeyword},
}
