package payloadindex

import (
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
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

// UnmarshalJSON reads a stored index, and marks it as stale if its tokens have changed. It does so
// here, because catalogs, snapshots and pending writes all contain indexes, and no reader may trust
// such postings.
func (m *Meta) UnmarshalJSON(b []byte) error {
	type plain Meta
	if err := json.Unmarshal(b, (*plain)(m)); err != nil {
		return err
	}
	return m.upgradeTokens()
}

func (m *Meta) upgradeTokens() error {
	version := m.TokensVersion
	m.TokensVersion = text.TokensVersion
	if m.Schema.Type != api.FieldText || m.Schema.Params == nil {
		return nil
	}

	var params text.Params
	if err := json.Unmarshal(m.Schema.Params, &params); err != nil {
		return err
	}
	if params.Tokenizer.ChangedSince(version) {
		m.markStale()
	}
	if params.Stopwords == nil {
		return nil
	}

	stopwords, changed := params.Stopwords.Upgraded(version)
	if changed {
		m.markStale()
	}
	if len(stopwords.Languages) == len(params.Stopwords.Languages) {
		return nil // the schema keeps the client's spelling, so that creating it again changes nothing
	}
	return m.setStopwords(stopwords)
}

func (m *Meta) markStale() {
	m.Stale = true
	m.Ready = false
	m.Problem = ""
}

func (m *Meta) setStopwords(stopwords text.Stopwords) (err error) {
	var params map[string]json.RawMessage
	if err := json.Unmarshal(m.Schema.Params, &params); err != nil {
		return err
	}

	if params["stopwords"], err = json.Marshal(stopwords); err != nil {
		return err
	}
	m.Schema.Params, err = json.Marshal(params)
	return err
}
