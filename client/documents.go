package client

import (
	"context"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

var _ api.Documents = (*Client)(nil)

// StoreDocuments creates or replaces documents, and returns one result for each. The server splits
// them into passages, and embeds the new ones. If that takes longer than one request may,
// StoreDocuments repeats the request until the documents are stored or ctx ends.
func (c *Client) StoreDocuments(ctx context.Context, collection string, documents []api.NewDocument) ([]api.DocumentResult, error) {
	if err := api.CheckDocuments(documents); err != nil {
		return nil, err
	}
	var result struct {
		Documents []api.DocumentResult `json:"documents"`
	}
	for {
		err := c.change(ctx, http.MethodPut, collectionPath(collection, "/documents"),
			rest.Documents{Documents: documents}, &result)
		if CodeOf(err) != api.CodeDocumentsIncomplete || ctx.Err() != nil {
			return result.Documents, err
		}
	}
}

// SearchDocuments returns the passages that fit q best, the best first.
func (c *Client) SearchDocuments(ctx context.Context, collection string, q api.DocumentQuery) ([]api.DocumentHit, error) {
	var result struct {
		Passages []api.DocumentHit `json:"passages"`
	}
	err := c.ask(ctx, collectionPath(collection, "/documents/search"), q, &result)
	return result.Passages, err
}

// ListDocuments returns a page of documents, sorted by name. For the next page, set l.After to the
// field Next of this page.
func (c *Client) ListDocuments(ctx context.Context, collection string, l api.DocumentList) (page api.DocumentPage, err error) {
	err = c.ask(ctx, collectionPath(collection, "/documents/list"), l, &page)
	return page, err
}

// DeleteDocuments deletes documents with their passages, and returns how many of them existed. If a
// response is lost, the client repeats the request, and the number may be too low.
func (c *Client) DeleteDocuments(ctx context.Context, collection string, names []string) (int, error) {
	var result struct {
		Deleted int `json:"deleted"`
	}
	err := c.change(ctx, http.MethodPost, collectionPath(collection, "/documents/delete"),
		rest.DocumentNames{Names: names}, &result)
	return result.Deleted, err
}
