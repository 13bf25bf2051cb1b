package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

// Documents implements api.Database.
func (c *Client) Documents() api.Documents { return documents{c} }

type documents struct{ *Client }

func (c documents) Store(ctx context.Context, collection string, documents []api.NewDocument, o api.DocumentOptions) ([]api.DocumentResult, error) {
	if err := arguments.Accept(&documents); err != nil {
		return nil, err
	}
	if err := api.CheckDocuments(documents); err != nil {
		return nil, err
	}
	var result struct {
		Documents []api.DocumentResult `json:"documents"`
	}
	path := collectionPath(collection, fmt.Sprintf("/documents?wait=%t&create=%t", !o.NoWait, !o.NoCreate))
	r := request{method: http.MethodPut, path: path, mutating: true}
	if !o.NoWait {
		r.wait = backgroundWait
	}
	err := c.tell(ctx, r, rest.Documents{Documents: documents}, &result)
	return result.Documents, err
}

// UploadDocument is like Documents.Store for a file, from which the server takes the text. It reads
// the formats of vectord import, such as PDF and office files. That may take minutes.
func (c *Client) UploadDocument(ctx context.Context, collection string, f api.DocumentFile, o api.DocumentOptions) (api.DocumentResult, error) {
	if err := f.Check(); err != nil {
		return api.DocumentResult{}, err
	}
	query := url.Values{"name": {f.Name}, "wait": {strconv.FormatBool(!o.NoWait)}, "create": {strconv.FormatBool(!o.NoCreate)}}
	if len(f.Metadata) > 0 {
		query.Set("metadata", string(f.Metadata))
	}

	r := request{method: http.MethodPut, path: collectionPath(collection, "/documents/file?"+query.Encode()), mutating: true,
		body: f.Content, header: http.Header{"Content-Type": {"application/octet-stream"}},
		wait: api.DocumentFileWait + api.DocumentFileTimeout + backgroundWait}
	var result struct {
		Documents [1]api.DocumentResult `json:"documents"`
	}
	err := c.call(ctx, r, &result)
	return result.Documents[0], err
}

func (c documents) Search(ctx context.Context, collection string, q api.DocumentQuery) (found api.FoundPassages, err error) {
	if err := arguments.Accept(&q); err != nil {
		return found, err
	}
	err = c.ask(ctx, collectionPath(collection, "/documents/search"), q, &found)
	return found, err
}

func (c documents) Read(ctx context.Context, collection string, r api.DocumentRange) (text api.DocumentText, err error) {
	if err := arguments.Accept(&r); err != nil {
		return text, err
	}
	err = c.ask(ctx, collectionPath(collection, "/documents/read"), r, &text)
	return text, err
}

func (c documents) List(ctx context.Context, collection string, l api.DocumentList) (page api.DocumentPage, err error) {
	if err := arguments.Accept(&l); err != nil {
		return page, err
	}
	err = c.ask(ctx, collectionPath(collection, "/documents/list"), l, &page)
	return page, err
}

// UnknownCount is the result of Documents.Delete if the documents are gone, but the response with
// their number was lost.
const UnknownCount = -1

func (c documents) Delete(ctx context.Context, collection string, names []string) (int, error) {
	if err := arguments.Accept(&names); err != nil {
		return 0, err
	}
	var result struct {
		Deleted int `json:"deleted"`
	}
	var lost bool
	r := request{method: http.MethodPost, path: collectionPath(collection, "/documents/delete"), mutating: true, lost: &lost}
	if err := c.tell(ctx, r, rest.DocumentNames{Names: names}, &result); err != nil {
		return 0, err
	}

	// The lost attempt may have deleted any document that the last one did not find.
	if lost && result.Deleted < len(slices.Compact(slices.Sorted(slices.Values(names)))) {
		return UnknownCount, nil
	}
	return result.Deleted, nil
}
