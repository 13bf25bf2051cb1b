package payloadindex

import (
	"encoding/json"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file decodes text indexes with earlier tokens. That cannot wait for a migration, because the
// postings are wrong from the first start of a program with other tokens.

// The values of text.TokensVersion, each named after its change.
const (
	stopwordsVersion = 1 // some languages have other stop words, or none
	runsVersion      = 2 // the tokenizer text.Multilingual finds runs
)

// The languages that have got another list of stop words with stopwordsVersion, or have lost it.
var (
	languagesReplaced = []string{"arabic", "basque", "chinese", "hebrew", "slovene"}
	languagesDropped  = []string{"azerbaijani", "hinglish", "kazakh", "nepali", "tajik"}
)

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
	if params.Tokenizer == text.Multilingual && version < runsVersion {
		m.markStale()
	}
	if params.Stopwords == nil || version >= stopwordsVersion {
		return nil
	}

	stopwords := text.Stopwords{Custom: params.Stopwords.Custom}
	for _, language := range params.Stopwords.Languages {
		isDropped := slices.Contains(languagesDropped, language)
		if isDropped || slices.Contains(languagesReplaced, language) {
			m.markStale()
		}
		if !isDropped {
			stopwords.Languages = append(stopwords.Languages, language)
		}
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
