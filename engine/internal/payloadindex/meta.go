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
	// StopwordsVersion is the text.StopwordsVersion that Schema refers to.
	StopwordsVersion int `json:"stopwords_version,omitempty"`
	// Stale says that the postings were made with other stop words. Such an index never becomes
	// ready. The leader replaces it by a new one with the same schema.
	Stale bool `json:"stale,omitempty"`
}

// Define returns an index that has no number and no postings yet. stopwordsVersion is the
// text.StopwordsVersion at the time of the request. The index is stale if its stop words have
// changed since. Define returns an error for an invalid name or schema.
func Define(name string, schema api.FieldSchema, stopwordsVersion int) (*Spec, error) {
	m := Meta{Name: name, Schema: schema, StopwordsVersion: stopwordsVersion}
	if err := m.upgradeStopwords(); err != nil {
		return nil, api.Errorf(api.KindInvalid, "field_schema: %v", err)
	}
	return NewSpec(m)
}

// UnmarshalJSON reads a stored index, and marks it as stale if its stop words have changed. It does
// so here, because catalogs, snapshots and pending writes all contain indexes, and no reader may
// trust such postings.
func (m *Meta) UnmarshalJSON(b []byte) error {
	type plain Meta
	if err := json.Unmarshal(b, (*plain)(m)); err != nil {
		return err
	}
	return m.upgradeStopwords()
}

func (m *Meta) upgradeStopwords() error {
	version := m.StopwordsVersion
	m.StopwordsVersion = text.StopwordsVersion
	if m.Schema.Type != api.FieldText || m.Schema.Params == nil {
		return nil
	}

	var params text.Params
	if err := json.Unmarshal(m.Schema.Params, &params); err != nil || params.Stopwords == nil {
		return err
	}
	stopwords, changed := params.Stopwords.Upgraded(version)
	if !changed {
		return nil
	}

	m.Stale = true
	m.Ready = false
	m.Problem = ""
	if len(stopwords.Languages) == len(params.Stopwords.Languages) {
		return nil // the schema keeps the client's spelling, so that creating it again changes nothing
	}
	return m.setStopwords(stopwords)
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
