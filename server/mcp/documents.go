package mcpserver

import (
	"context"
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
)

func (s *Server) addDocumentTools() {
	addTool(s, toolSpec{name: "add_document", needs: auth.Write, scope: auth.ScopeCollection, effect: mutatingIdempotent, required: []string{"collection", "name", "text"},
		description: "Store a long text for search_documents. It replaces the document with the same name."}, s.addDocument)
	addTool(s, toolSpec{name: "search_documents", needs: auth.Read, scope: auth.ScopeCollection, effect: readOnly, required: []string{"collection", "text"},
		description: "Find the passages of documents that answer a question."}, s.searchDocuments)
}

type addDocumentIn struct {
	collectionArgument
	Name     string             `json:"name" jsonschema:"such as policies/refunds.md"`
	Text     string             `json:"text"`
	Format   api.DocumentFormat `json:"format,omitempty" jsonschema:"text, markdown, html or code; default: by name"`
	Metadata json.RawMessage    `json:"metadata,omitempty"`
}

func (s *Server) addDocument(ctx context.Context, in addDocumentIn) (out api.DocumentResult, err error) {
	results, err := s.engine.StoreDocuments(ctx, in.Collection,
		[]api.NewDocument{{Name: in.Name, Text: in.Text, Format: in.Format, Metadata: in.Metadata}})
	if err != nil {
		return out, err
	}
	return results[0], nil
}

type searchDocumentsIn struct {
	collectionArgument
	Text     string      `json:"text" jsonschema:"a question or topic"`
	Limit    int         `json:"limit,omitempty" jsonschema:"default 10"`
	Prefix   string      `json:"prefix,omitempty" jsonschema:"of the documents' names"`
	Filter   *api.Filter `json:"filter,omitempty"`
	MinScore *float64    `json:"min_score,omitempty"`
}

type searchDocumentsOut struct {
	Passages []api.DocumentHit `json:"passages"` // highest score first
}

func (s *Server) searchDocuments(ctx context.Context, in searchDocumentsIn) (out searchDocumentsOut, err error) {
	out.Passages, err = s.engine.SearchDocuments(ctx, in.Collection,
		api.DocumentQuery{Text: in.Text, Limit: in.Limit, Prefix: in.Prefix, Filter: in.Filter, MinScore: in.MinScore})
	return out, err
}
