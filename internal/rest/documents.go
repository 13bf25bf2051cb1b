package rest

import "github.com/vectord/vectord/api"

// Documents is the body of a request that stores documents.
type Documents struct {
	Documents []api.NewDocument `json:"documents"`
}

// DocumentNames is the body of a request that deletes documents.
type DocumentNames struct {
	Names []string `json:"names"`
}

// DocumentPage is the response with a page of documents.
type DocumentPage struct {
	Documents []api.DocumentInfo `json:"documents"`
	Next      *string            `json:"next_after"` // nil on the last page
}

// DocumentPageOf returns the response for a page.
func DocumentPageOf(page api.DocumentPage) DocumentPage {
	if page.Next == "" {
		return DocumentPage{Documents: page.Documents}
	}
	return DocumentPage{page.Documents, &page.Next}
}
