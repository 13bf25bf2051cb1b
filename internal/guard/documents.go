package guard

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// Documents returns the api.Documents of a DB.
func (g *Guard) Documents(next backend.Documents) api.Documents { return documents{g, next} }

type documents struct {
	g    *Guard
	next backend.Documents
}

func (x documents) Store(ctx context.Context, collection string, all []api.NewDocument, o api.DocumentOptions) ([]api.DocumentResult, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.DocumentResult, error) {
		return x.next.StoreDocuments(ctx, collection, all, o)
	}, &all)
}

func (x documents) Search(ctx context.Context, collection string, q api.DocumentQuery) (api.FoundPassages, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.FoundPassages, error) {
		return x.next.SearchDocuments(ctx, collection, q)
	}, &q)
}

func (x documents) Read(ctx context.Context, collection string, r api.DocumentRange) (api.DocumentText, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.DocumentText, error) {
		return x.next.ReadDocument(ctx, collection, r)
	}, &r)
}

func (x documents) List(ctx context.Context, collection string, l api.DocumentList) (api.DocumentPage, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.DocumentPage, error) {
		return x.next.ListDocuments(ctx, collection, l)
	}, &l)
}

func (x documents) Delete(ctx context.Context, collection string, names []string) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.DeleteDocuments(ctx, collection, names)
	}, &names)
}
