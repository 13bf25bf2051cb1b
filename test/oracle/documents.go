package oracle

import (
	"context"

	"github.com/vectord/vectord/api"
)

// Documents need a model that embeds texts, so their tests use the real engine.
var errNoDocuments = api.Errorf(api.KindUnsupported, "the model has no documents")

// StoreDocuments is not supported.
func (m *Model) StoreDocuments(context.Context, string, []api.NewDocument, api.DocumentOptions) ([]api.DocumentResult, error) {
	return nil, errNoDocuments
}

// SearchDocuments is not supported.
func (m *Model) SearchDocuments(context.Context, string, api.DocumentQuery) (api.FoundPassages, error) {
	return api.FoundPassages{}, errNoDocuments
}

// ReadDocument is not supported.
func (m *Model) ReadDocument(context.Context, string, api.DocumentRange) (api.DocumentText, error) {
	return api.DocumentText{}, errNoDocuments
}

// ListDocuments is not supported.
func (m *Model) ListDocuments(context.Context, string, api.DocumentList) (api.DocumentPage, error) {
	return api.DocumentPage{}, errNoDocuments
}

// DeleteDocuments is not supported.
func (m *Model) DeleteDocuments(context.Context, string, []string) (int, error) {
	return 0, errNoDocuments
}
