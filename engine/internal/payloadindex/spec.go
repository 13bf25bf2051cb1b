package payloadindex

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/postings"
	"github.com/vectord/vectord/internal/text"
	"github.com/vectord/vectord/storage"
)

// Spec contains the settings of one payload index. It is immutable.
type Spec struct {
	Meta
	Key string // the path in the normal form of Path.String
	// Scoring says that the index also keeps the counts that text queries need; see scoring.go.
	Scoring bool
	path    payload.Path
	text    *text.Analyzer // nil unless the index has type text
	options []Option
}

// NewSpec parses the path and the parameters of a payload index.
func NewSpec(m Meta) (*Spec, error) {
	s := &Spec{Meta: m, options: optionsOf(m.Schema)}
	var err error
	if s.path, err = payload.ParsePath(m.Name); err != nil {
		return nil, err
	}
	s.Key = s.path.String()
	if m.Schema.Type == api.FieldText {
		var params text.Params
		if m.Schema.Params != nil {
			if err := json.Unmarshal(m.Schema.Params, &params); err != nil {
				return nil, api.Errorf(api.KindInvalid, "field_schema: %v", err)
			}
		}
		if s.text, err = text.New(params); err != nil {
			return nil, fmt.Errorf("field_schema: %w", err)
		}
		if s.Scoring, err = m.Schema.Scoring(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Tokenizer returns the tokenizer that the parameters of a text index name, or "".
func Tokenizer(schema api.FieldSchema) text.Tokenizer {
	var params text.Params
	_ = json.Unmarshal(schema.Params, &params) // NewSpec reports invalid parameters
	return params.Tokenizer
}

// Specs are the payload indexes of a collection, in the order of their creation. No two of them
// have the same path.
type Specs []*Spec

// ByName returns the index with this name, or nil.
func (all Specs) ByName(name string) *Spec {
	for _, s := range all {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// ByNumber returns the index with this number, or nil.
func (all Specs) ByNumber(number uint16) *Spec {
	for _, s := range all {
		if s.Number == number {
			return s
		}
	}
	return nil
}

// On returns the index on a path, or nil. If types are given, the index must have one of them.
func (all Specs) On(path string, types ...api.FieldType) (*Spec, error) {
	at, err := payload.ParsePath(path)
	if err != nil {
		return nil, err
	}
	key := at.String()
	for _, s := range all {
		if s.Key == key && (len(types) == 0 || slices.Contains(types, s.Schema.Type)) {
			return s, nil
		}
	}
	return nil, nil
}

// Rules returns the rules for comparing the values at a path. The payload index on the path
// determines them.
func (all Specs) Rules(path string) (r payload.Rules) {
	if len(all) == 0 {
		return r
	}
	s, err := all.On(path)
	if s == nil || err != nil {
		return r
	}
	r.UUIDs, r.Whole = s.Schema.Type == api.FieldUUID, s.Schema.Type == api.FieldInteger
	r.Text = s.text
	return r
}

// TermsMax is how many different terms one point may have in all payload indexes together. A point
// cannot be written in parts, so this bounds the smallest command.
const TermsMax = 1_000_000

// ErrTooManyTerms is the error for a payload with more than TermsMax terms.
var ErrTooManyTerms = api.Errorf(api.KindTooLarge,
	"the payload has more than %d different values and tokens in payload indexes: split it, or index less of it", TermsMax)

// CheckTerms returns ErrTooManyTerms if a valid payload has too many terms.
func (all Specs) CheckTerms(object []byte) error {
	if len(object)*len(all) < TermsMax/4 { // a byte of text makes at most a few terms
		return nil
	}
	_, err := all.terms(&storage.PointRow{Payload: object}, TermsMax)
	return err
}

// terms returns, for each index, the terms of a row. A nil row has no terms. If there are more than
// most in all, it returns ErrTooManyTerms.
func (all Specs) terms(row *storage.PointRow, most int) ([][]string, error) {
	terms := make([][]string, len(all))
	if row == nil || len(row.Payload) == 0 {
		return terms, nil
	}
	object, err := payload.Parse(row.Payload)
	if err != nil {
		return nil, err
	}
	defer object.Close()
	for i, s := range all {
		terms[i] = s.terms(object.Root, most)
		if most -= len(terms[i]); most < 0 {
			return nil, ErrTooManyTerms
		}
	}
	return terms, nil
}

// termSet collects terms. It removes duplicates from time to time, so that a payload which repeats
// a value millions of times needs little memory.
type termSet struct {
	terms    []string
	distinct int // number of terms when duplicates were last removed
}

// add adds a term. It returns false once it has noticed that there are more than most.
func (t *termSet) add(term string, most int) bool {
	const duplicatesMax = 1 << 16
	if t.distinct > most {
		return false
	}
	if t.terms = append(t.terms, term); len(t.terms) > 2*t.distinct+duplicatesMax {
		t.distinct = len(t.sorted())
	}
	return true
}

// sorted returns the terms in ascending order and without duplicates.
func (t *termSet) sorted() []string {
	slices.Sort(t.terms)
	t.terms = slices.Compact(t.terms)
	return t.terms
}

// terms returns the terms that this index stores for a payload, sorted and without duplicates. If
// there are more than most, the result has more than most too, but perhaps not all.
func (s *Spec) terms(root payload.Value, most int) []string {
	var set termSet
	var counts tokenCounts
	if s.Scoring {
		counts = tokenCounts{}
	}
	values := 0
	s.path.Each(root, func(e payload.Value, inArray bool) {
		values++
		tokens := false
		if s.text != nil {
			if text, ok := e.Text(); ok {
				s.text.EachToken(string(text), func(token string) bool {
					tokens = true
					if counts != nil {
						counts[token]++
					}
					return set.add(postings.Token(token), most)
				})
			}
		}
		if !tokens {
			set.add(s.termOf(e), most)
		}
		if inArray && e.IsNull() {
			set.add(postings.Array, most)
		}
	})
	if values > 1 {
		set.add(postings.Several, most)
	}
	set.terms = counts.appendTerms(set.terms)
	return set.sorted()
}

// termOf returns the term of a value without tokens.
func (s *Spec) termOf(e payload.Value) string {
	if e.IsNull() {
		return postings.Null
	}
	switch s.Schema.Type {
	case api.FieldKeyword:
		if text, ok := e.Text(); ok {
			return postings.String(string(text))
		}
	case api.FieldUUID:
		if text, ok := e.Text(); ok {
			return postings.UUIDOrString(string(text))
		}
	case api.FieldInteger, api.FieldFloat:
		if n, ok := e.Number(); ok {
			_, integer := e.Int() // match conditions use the same call to recognize integers
			return postings.Number(n, integer)
		}
	case api.FieldBool:
		if b, ok := e.Bool(); ok {
			return postings.Bool(b)
		}
	case api.FieldDatetime:
		if moment, ok := e.Time(); ok {
			return postings.Time(moment)
		}
	case api.FieldGeo:
		if place, ok := e.Place(); ok {
			return postings.Place(place.Lon, place.Lat)
		}
	}
	return postings.Other
}
