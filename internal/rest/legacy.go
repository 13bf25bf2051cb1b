package rest

import (
	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// This file reads the bodies of older routes, such as points/search. Each of these routes has only
// one way to rank points.

// searchJSON is the body of POST points/search.
type searchJSON struct {
	windowJSON
	nearJSON
	Vector searchVectorJSON `json:"vector"`
	Top    *uint64          `json:"top"` // an older name of limit
}

// searchVectorJSON is a vector, or an object {"name": …, "vector": […]}.
type searchVectorJSON struct {
	vectorJSON
	name string
}

func (v *searchVectorJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() != '{' {
		return v.vectorJSON.UnmarshalJSONFrom(d)
	}
	var named struct {
		Name   string     `json:"name"`
		Vector vectorJSON `json:"vector"`
	}
	if err := jsonv2.UnmarshalDecode(d, &named); err != nil {
		return err
	}
	v.vectorJSON, v.name = named.Vector, named.Name
	return nil
}

// ReadSearch reads the body of POST points/search.
func ReadSearch(body []byte) (Query, error) {
	var s searchJSON
	if vector, rest, ok := cutVector(body, "vector"); ok && jsonv2.Unmarshal(rest, &s) == nil {
		s.Vector.vectorJSON = vector
		return s.query("")
	}
	return readQuery[searchJSON](body)
}

// ReadSearchBatch reads the body of POST points/search/batch.
func ReadSearchBatch(body []byte) ([]Query, error) { return readBatch[searchJSON](body) }

func (s *searchJSON) query(field string) (out Query, err error) {
	if !s.Vector.given {
		return out, missing(field + "vector")
	}
	out.Using, out.Nearest = s.Vector.name, &api.Example{Vector: s.Vector.Vector}
	if s.Limit == nil {
		s.Limit = s.Top
	}
	if s.Limit == nil {
		return out, missing(field + "limit")
	}
	err = s.complete(&out, &s.windowJSON, field)
	return out, err
}

// examplesJSON holds the fields that recommend and discover share.
type examplesJSON struct {
	windowJSON
	nearJSON
	Using      string      `json:"using"`
	LookupFrom *lookupJSON `json:"lookup_from"`
}

// finish checks the fields and copies them into out.
func (e *examplesJSON) finish(out *Query, field string) error {
	if e.Limit == nil {
		return missing(field + "limit")
	}
	if err := e.complete(out, &e.windowJSON, field); err != nil {
		return err
	}
	out.Using, out.Lookup = e.Using, e.LookupFrom.lookup()
	return checkQuery(out, field)
}

// recommendBody is the body of POST points/recommend.
type recommendBody struct {
	examplesJSON
	recommendJSON
}

// ReadRecommend reads the body of POST points/recommend.
func ReadRecommend(body []byte) (Query, error) { return readQuery[recommendBody](body) }

// ReadRecommendBatch reads the body of POST points/recommend/batch.
func ReadRecommendBatch(body []byte) ([]Query, error) { return readBatch[recommendBody](body) }

func (b *recommendBody) query(field string) (out Query, err error) {
	if err = b.read(&out.Query); err == nil {
		err = b.finish(&out, field)
	}
	return out, err
}

// discoverBody is the body of POST points/discover. Without a target, only the context ranks
// points.
type discoverBody struct {
	examplesJSON
	discoverJSON
}

// ReadDiscover reads the body of POST points/discover.
func ReadDiscover(body []byte) (Query, error) { return readQuery[discoverBody](body) }

// ReadDiscoverBatch reads the body of POST points/discover/batch.
func ReadDiscoverBatch(body []byte) ([]Query, error) { return readBatch[discoverBody](body) }

func (b *discoverBody) query(field string) (out Query, err error) {
	switch {
	case b.Target != nil:
		err = b.read(&out.Query)
	case len(b.Context) > 0:
		err = (&contextForm{b.Context}).read(&out.Query)
	default:
		err = missing(field + "target")
	}
	if err == nil {
		err = b.finish(&out, field)
	}
	return out, err
}
