package payloadindex

import (
	"github.com/vectord/vectord/api"
)

// Meta is a payload index as the catalog stores it.
type Meta struct {
	Number uint16          `json:"number"` // used in the keys of its postings; never reused within a collection
	Name   string          `json:"name"`   // the path as the client wrote it
	Schema api.FieldSchema `json:"schema"`
	Ready  bool            `json:"ready"` // all points are in the index
	// Problem says why the index will never be ready. It is empty for nearly all indexes.
	Problem string `json:"problem,omitempty"`
	// TokensVersion is the text.TokensVersion that Schema refers to. Its first change concerned stop
	// words, hence the stored name.
	TokensVersion int `json:"stopwords_version,omitempty"`
	// Stale says that the postings have other tokens than queries look for. Such an index never
	// becomes ready. The leader replaces it by a new one with the same schema.
	Stale bool `json:"stale,omitempty"`
}

// Define returns an index that has no number and no postings yet. tokensVersion is the
// text.TokensVersion at the time of the request. The index is stale if its tokens have changed
// since. Define returns an error for an invalid name or schema.
func Define(name string, schema api.FieldSchema, tokensVersion int) (*Spec, error) {
	m := Meta{Name: name, Schema: schema, TokensVersion: tokensVersion}
	if err := m.upgradeTokens(); err != nil {
		return nil, api.Errorf(api.KindInvalid, "field_schema: %v", err)
	}
	return NewSpec(m)
}
