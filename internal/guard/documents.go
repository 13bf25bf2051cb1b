package guard

import (
	"context"

	"github.com/vectord/vectord/api"
)

// Documents returns a guarded api.Documents.
func (g *Guard) Documents(next api.Documents) api.Documents { return documents{g, next} }

type documents struct {
	g    *Guard
	next api.Documents
}

func (x documents) StoreDocuments(ctx context.Context, collection string, all []api.NewDocument) ([]api.DocumentResult, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.DocumentResult, error) {
		return x.next.StoreDocuments(ctx, collection, all)
	}, &all)
}

func (x documents) SearchDocuments(ctx context.Context, collection string, q api.DocumentQuery) ([]api.DocumentHit, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.DocumentHit, error) {
		return x.next.SearchDocuments(ctx, collection, q)
	}, &q)
}

func (x documents) ListDocuments(ctx context.Context, collection string, l api.DocumentList) (api.DocumentPage, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.DocumentPage, error) {
		return x.next.ListDocuments(ctx, collection, l)
	}, &l)
}

func (x documents) DeleteDocuments(ctx context.Context, collection string, names []string) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.DeleteDocuments(ctx, collection, names)
	}, &names)
}
