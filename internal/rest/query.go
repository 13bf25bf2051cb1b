package rest

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strconv"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// Query is a decoded query. Response selects the parts of points that the client receives.
type Query struct {
	api.Query
	Response Selection
}

// queryJSON is the body of POST points/query, or one of its prefetch queries.
type queryJSON struct {
	windowJSON
	Query      formJSON     `json:"query,omitzero"`
	Prefetch   prefetchJSON `json:"prefetch,omitempty"`
	Using      string       `json:"using,omitempty"`
	LookupFrom *lookupJSON  `json:"lookup_from,omitempty"`
	nearJSON
	PrefetchScores bool    `json:"with_prefetch_scores,omitempty"`
	GroupBy        *string `json:"group_by,omitempty"` // only for group queries
}

// prefetchJSON is one prefetch query or a list of them. The decoder streams through it, so decoding
// takes linear time however deep prefetches nest.
type prefetchJSON []queryJSON

func (p *prefetchJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return oneOrMore(d, (*[]queryJSON)(p))
}

// windowJSON says which of the points found are in the response.
type windowJSON struct {
	Limit  *uint64 `json:"limit,omitempty"`
	Offset *uint64 `json:"offset,omitempty"`
}

// nearJSON holds the fields that queries and searches share.
type nearJSON struct {
	Filter         *filterJSON `json:"filter,omitempty"`
	Params         *paramsJSON `json:"params,omitempty"`
	ScoreThreshold *float64    `json:"score_threshold,omitempty"`
	selectionJSON
	ShardKey *api.ShardSelector `json:"shard_key,omitzero"`
}

// complete checks the fields and copies them into out. field is the path prefix of
// these fields in the body.
func (n *nearJSON) complete(out *Query, w *windowJSON, field string) (err error) {
	out.Filter, out.ShardKeys = n.Filter.filter(), n.ShardKey
	if out.Limit, err = limitOf(w.Limit, api.DefaultLimit, field+"limit"); err != nil {
		return err
	}
	if w.Offset != nil {
		out.Offset = int(min(*w.Offset, api.MaxLimit))
	}
	if out.Params, err = n.Params.params(field); err != nil {
		return err
	}
	if n.ScoreThreshold != nil { // rounded to a float32, like scores
		threshold := float32(*n.ScoreThreshold)
		if threshold-threshold != 0 { // infinite
			return OutOfRange(field+"score_threshold", *n.ScoreThreshold, "within the range of a 32-bit float")
		}
		out.ScoreThreshold = &threshold
	}
	out.Response = n.selection(false)
	out.Select = out.Response.Selection
	return nil
}

// limitOf returns the limit *v, capped at api.MaxLimit. If v is nil, it returns otherwise.
func limitOf(v *uint64, otherwise int, field string) (int, error) {
	switch {
	case v == nil:
		return otherwise, nil
	case *v < 1:
		return 0, OutOfRange(field, *v, "1 or larger")
	}
	return int(min(*v, api.MaxLimit)), nil
}

// countOf returns a number for a request. n must not be negative.
func countOf(n int) *uint64 { return new(uint64(n)) }

// unlessZero returns a pointer to n, or nil if n is 0. So the JSON omits the field if n is 0.
func unlessZero(n int) *uint64 {
	if n == 0 {
		return nil
	}
	u := uint64(n)
	return &u
}

// paramsJSON holds the parameters of a search. Qdrant's parameter acorn is ignored, because it only
// chooses the algorithm.
type paramsJSON struct {
	Explain       bool              `json:"explain,omitempty"` // not in Qdrant's API
	HNSWEf        *uint64           `json:"hnsw_ef,omitempty"`
	Exact         bool              `json:"exact,omitempty"`
	IndexedOnly   bool              `json:"indexed_only,omitempty"`
	IDF           *idfJSON          `json:"idf,omitempty"`
	MaxSparseDims *uint64           `json:"max_sparse_dims,omitempty"`
	Quantization  *quantizationJSON `json:"quantization,omitempty"`
	Flag          string            `json:"flag,omitempty"` // not in Qdrant's API
}

// idfJSON is "global", or {"corpus": filter}.
type idfJSON struct{ api.IDFParams }

type corpusJSON struct {
	Corpus *filterJSON `json:"corpus"`
}

func (j *idfJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*j = idfJSON{}
	if d.PeekKind() == '{' {
		var object corpusJSON
		if err := jsonv2.UnmarshalDecode(d, &object); err != nil {
			return err
		}
		if object.Corpus == nil {
			return missing("corpus")
		}
		j.Corpus = object.Corpus.filter()
		return nil
	}
	raw, err := d.ReadValue()
	var scope string
	if err == nil && (decodeInner(raw, &scope) != nil || scope != "global") {
		err = api.Errorf(api.KindInvalid, `expected "global" or an object with a corpus, got %s`, api.Excerpt(raw))
	}
	return err
}

func (j idfJSON) MarshalJSON() ([]byte, error) {
	if j.Corpus.Empty() {
		return Marshal("global")
	}
	return Marshal(corpusJSON{filterOf(j.Corpus)})
}

// quantizationJSON says how a search uses quantized vectors, see api.QuantizationParams.
type quantizationJSON struct {
	Ignore       bool     `json:"ignore,omitempty"`
	Rescore      *bool    `json:"rescore,omitempty"`
	Oversampling *float64 `json:"oversampling,omitempty"`
}

func (p *paramsJSON) params(field string) (out api.SearchParams, err error) {
	if p == nil {
		return out, nil
	}
	if p.HNSWEf != nil {
		if *p.HNSWEf < 1 {
			return out, OutOfRange(field+"params.hnsw_ef", *p.HNSWEf, "1 or larger")
		}
		if *p.HNSWEf > math.MaxInt64 { // a client has converted a negative number
			return out, OutOfRange(field+"params.hnsw_ef", int64(*p.HNSWEf), "1 or larger")
		}
		out.HNSWEf = int(min(*p.HNSWEf, api.MaxLimit))
	}
	if p.Flag != "" {
		if err := api.CheckFlagName(field+"params.flag", p.Flag); err != nil {
			return out, err
		}
	}
	if out.MaxSparseDims, err = limitOf(p.MaxSparseDims, 0, field+"params.max_sparse_dims"); err != nil {
		return out, err
	}
	if p.IDF != nil {
		out.IDF = &p.IDF.IDFParams
	}
	out.Exact, out.IndexedOnly, out.Flag = p.Exact, p.IndexedOnly, p.Flag
	if q := p.Quantization; q != nil {
		if o := q.Oversampling; o != nil {
			if *o < 1 {
				return out, OutOfRange(field+"params.quantization.oversampling", *o, "1 or larger")
			}
			out.Quantization.Oversampling = *o
		}
		out.Quantization.Ignore, out.Quantization.ByCodes = q.Ignore, q.Rescore != nil && !*q.Rescore
	}
	return out, nil
}

func paramsOf(p *api.SearchParams) *paramsJSON {
	if *p == (api.SearchParams{}) {
		return nil
	}
	out := &paramsJSON{HNSWEf: unlessZero(p.HNSWEf), Exact: p.Exact, IndexedOnly: p.IndexedOnly, Flag: p.Flag,
		MaxSparseDims: unlessZero(p.MaxSparseDims)}
	if p.IDF != nil {
		out.IDF = &idfJSON{*p.IDF}
	}
	if q := &p.Quantization; *q != (api.QuantizationParams{}) {
		out.Quantization = &quantizationJSON{Ignore: q.Ignore}
		if q.ByCodes {
			out.Quantization.Rescore = new(bool)
		}
		if q.Oversampling != 0 {
			out.Quantization.Oversampling = &q.Oversampling
		}
	}
	return out
}

// filterJSON is a filter. An empty filter selects every point.
type filterJSON struct{ api.Filter }

func (f *filterJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	parsed, err := api.ParseFilter(raw)
	if err != nil {
		return err
	}
	f.Filter = api.Filter{}
	if parsed != nil {
		f.Filter = *parsed
	}
	return nil
}

// filter returns the filter, or nil if it is absent or selects every point.
func (f *filterJSON) filter() *api.Filter {
	if f == nil || f.Empty() {
		return nil
	}
	return &f.Filter
}

// filterOf is the reverse of the method filter.
func filterOf(f *api.Filter) *filterJSON {
	if f.Empty() {
		return nil
	}
	return &filterJSON{*f}
}

// lookupJSON names the collection and the vector from which the vectors of examples are read.
type lookupJSON struct {
	Collection *string            `json:"collection"`
	Vector     *string            `json:"vector,omitempty"`
	ShardKey   *api.ShardSelector `json:"shard_key,omitzero"`
}

// lookup returns the lookup, or nil if l is nil.
func (l *lookupJSON) lookup() *api.Lookup {
	if l == nil {
		return nil
	}
	return &api.Lookup{Collection: *l.Collection, Vector: l.Vector, ShardKeys: l.ShardKey}
}

func (l *lookupJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	type plain lookupJSON
	if err := jsonv2.UnmarshalDecode(d, (*plain)(l)); err != nil {
		return err
	}
	if l.Collection == nil {
		return missing("collection")
	}
	return nil
}

// MarshalQuery is the reverse of ReadQuery. It ignores q.Failure.
func MarshalQuery(q *api.Query) ([]byte, error) {
	body, err := wholeQueryOf(q)
	if err != nil {
		return nil, err
	}
	return Marshal(&body)
}

// MarshalQueryBatch is the reverse of ReadQueryBatch. If one query may fail alone, all of them may.
func MarshalQueryBatch(queries []api.Query) (body []byte, err error) {
	b := struct {
		Searches []queryJSON `json:"searches"`
		OnError  string      `json:"on_error,omitzero"`
	}{Searches: make([]queryJSON, len(queries))}
	for i := range queries {
		if b.Searches[i], err = wholeQueryOf(&queries[i]); err != nil {
			return nil, fmt.Errorf("searches[%d]: %w", i, err)
		}
		if queries[i].Failure != nil {
			b.OnError = "fail_query"
		}
	}
	return Marshal(&b)
}

// wholeQueryOf adds to queryOf what a prefetch does not have.
func wholeQueryOf(q *api.Query) (queryJSON, error) {
	body, err := queryOf(q)
	body.selectionJSON, body.PrefetchScores = selectionOf(&q.Select), q.PrefetchScores
	if q.Explain != nil {
		body.Params = cmp.Or(body.Params, &paramsJSON{})
		body.Params.Explain = true
	}
	return body, err
}

// QueryResponse is the response that AppendQueryResponse writes.
type QueryResponse struct {
	Points  []api.Hit         `json:"points"`
	Explain *api.Explanation  `json:"explain"`
	Failure *api.QueryFailure `json:"error"`
}

// Hits returns the hits, and fills in the Explain and the Failure of their query.
func (r *QueryResponse) Hits(q *api.Query) []api.Hit {
	if q.Explain != nil && r.Explain != nil {
		*q.Explain = *r.Explain
	}
	if q.Failure != nil {
		*q.Failure = *cmp.Or(r.Failure, &api.QueryFailure{})
	}
	return r.Points
}

func queryOf(q *api.Query) (out queryJSON, err error) {
	if q.Limit < 0 || q.Offset < 0 {
		return out, api.Errorf(api.KindUnprocessable, "limit %d and offset %d must not be negative", q.Limit, q.Offset)
	}
	limit := uint64(q.Limit)
	out.Limit, out.Offset, out.Using, out.Filter, out.Params = &limit, unlessZero(q.Offset), q.Using, filterOf(q.Filter), paramsOf(&q.Params)
	if q.ScoreThreshold != nil {
		threshold := float64(*q.ScoreThreshold)
		out.ScoreThreshold = &threshold
	}
	if q.Lookup != nil {
		out.LookupFrom = &lookupJSON{Collection: &q.Lookup.Collection, Vector: q.Lookup.Vector, ShardKey: q.Lookup.ShardKeys}
	}
	out.ShardKey = q.ShardKeys
	out.Prefetch = make(prefetchJSON, len(q.Prefetch))
	for i := range q.Prefetch {
		if out.Prefetch[i], err = queryOf(&q.Prefetch[i]); err != nil {
			return out, fmt.Errorf("prefetch[%d]: %w", i, err)
		}
	}
	out.Query.form, err = formOf(q)
	return out, err
}

// cutVector is a fast path for searches, whose bodies consist mostly of the vector's numbers. The
// JSON decoder would scan each number twice. cutVector parses the vector itself and returns the
// rest of the body for the decoder.
//
// It works only if simple fields precede the vector. In all other cases, such as errors, it returns
// false. Then the decoder reads the whole body and reports what is wrong.
func cutVector(body []byte, field string) (v vectorJSON, rest []byte, ok bool) {
	body = trimSpace(body)
	at := bytes.Index(body, []byte(field)) - 1 // the quote before the name
	if at < 1 || body[0] != '{' || body[at] != '"' {
		return v, nil, false
	}
	name, after := body[at:at+1+len(field)], body[at+1+len(field):]
	// Only whole fields without objects, arrays and escapes may precede the name. Then the quote
	// before the name opens a string.
	before := bytes.Trim(body[1:at], " \t\r\n")
	if bytes.ContainsAny(before, `{}[]\`) || bytes.Count(before, []byte{'"'})%2 != 0 {
		return v, nil, false
	}
	if len(before) > 0 {
		if before, ok = bytes.CutSuffix(before, []byte{','}); !ok || len(before) == 0 {
			return v, nil, false
		}
	}
	if after, ok = bytes.CutPrefix(after, []byte{'"'}); !ok {
		return v, nil, false
	}
	if after, ok = bytes.CutPrefix(trimSpace(after), []byte{':'}); !ok {
		return v, nil, false
	}
	end := bytes.IndexByte(after, ']') + 1
	values, err := ParseFloats(after[:end])
	if err != nil || len(values) == 0 {
		return v, nil, false
	}
	after = trimSpace(after[end:])
	// A duplicate field is an error, even if its name is written with escapes.
	if bytes.IndexByte(after, '\\') >= 0 || bytes.Contains(after, name) {
		return v, nil, false
	}
	rest = append(append(make([]byte, 0, len(before)+len(after)+1), '{'), before...)
	begins := byte('}')
	if next, more := bytes.CutPrefix(after, []byte{','}); more {
		after, begins = trimSpace(next), '"'
		if len(before) > 0 {
			rest = append(rest, ',')
		}
	}
	if len(after) == 0 || after[0] != begins {
		return v, nil, false
	}
	return vectorJSON{given: true, Vector: api.Dense(values)}, append(rest, after...), true
}

// trimSpace returns b without the white space of JSON at its beginning.
func trimSpace(b []byte) []byte { return bytes.TrimLeft(b, " \t\r\n") }

// ReadQuery reads the body of POST points/query.
func ReadQuery(body []byte) (Query, error) {
	var q queryJSON
	if vector, rest, ok := cutVector(body, "query"); ok && jsonv2.Unmarshal(rest, &q) == nil {
		q.Query.Nearest = &api.Example{Vector: vector.Vector}
		return q.query("")
	}
	q = queryJSON{}
	if err := decode(body, &q); err != nil {
		return Query{}, err
	}
	return q.query("")
}

// query returns the query with all its prefetch queries. field is its path prefix in the body.
func (q *queryJSON) query(field string) (Query, error) {
	out, err := q.unchecked(field)
	if err != nil {
		return out, err
	}
	return out, checkQuery(&out, field)
}

// unchecked does the same as query, but does not call api.Query.Check.
func (q *queryJSON) unchecked(field string) (Query, error) {
	if q.GroupBy != nil {
		return Query{}, api.Errorf(api.KindInvalid, "%sgroup_by: belongs to points/query/groups", field)
	}
	out, err := q.part(field)
	if err != nil {
		return out, err
	}
	if q.Params != nil && q.Params.Explain {
		out.Explain = new(api.Explanation)
	}
	out.PrefetchScores = q.PrefetchScores
	return out, nil
}

func checkQuery(q *Query, field string) error {
	if err := q.Check(); err != nil {
		return api.Errorf(api.KindOf(err), "%s%v", field, err)
	}
	return nil
}

func (q *queryJSON) part(field string) (Query, error) {
	out := Query{Query: q.Query.Query}
	if err := q.complete(&out, &q.windowJSON, field); err != nil {
		return out, err
	}
	out.Using, out.Lookup = q.Using, q.LookupFrom.lookup()
	for i := range q.Prefetch {
		prefetch, err := q.Prefetch[i].part(fmt.Sprintf("%sprefetch[%d].", field, i))
		if err != nil {
			return out, err
		}
		prefetch.Select = api.Selection{} // only the outer query selects the parts in the response
		out.Prefetch = append(out.Prefetch, prefetch.Query)
	}
	return out, nil
}

// queryBody is the constraint for *B, where B is a body with one query, or an element of a body
// with several queries. In errors, the method query puts its argument before the names of the
// body's fields, for example "searches[3].".
type queryBody[B any] interface {
	*B
	query(field string) (Query, error)
}

func readQuery[B any, P queryBody[B]](body []byte) (Query, error) {
	var b B
	if err := decode(body, &b); err != nil {
		return Query{}, err
	}
	return P(&b).query("")
}

func readBatch[B any, P queryBody[B]](body []byte) ([]Query, error) {
	var b struct {
		Searches longList[B] `json:"searches"`
		ShardKey notOffered  `json:"shard_key"` // belongs to each search
	}
	if err := decode(body, &b); err != nil {
		return nil, err
	}
	return queriesOf(b.Searches, func(b *B, field string) (Query, error) { return P(b).query(field) })
}

// queriesOf converts the member "searches" of a batch.
func queriesOf[B any](searches longList[B], query func(b *B, field string) (Query, error)) ([]Query, error) {
	if searches == nil {
		return nil, missing("searches")
	}
	out := make([]Query, len(searches))
	for i := range out {
		var err error
		if out[i], err = query(&searches[i], fmt.Sprintf("searches[%d].", i)); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// ReadQueryBatch reads the body of POST points/query/batch.
func ReadQueryBatch(body []byte) ([]Query, error) {
	var b struct {
		Searches longList[queryJSON] `json:"searches"`
		ShardKey notOffered          `json:"shard_key"` // belongs to each search
		OnError  *string             `json:"on_error"`
	}
	if err := decode(body, &b); err != nil {
		return nil, err
	}
	switch {
	case b.OnError == nil || *b.OnError == "fail_batch":
		return queriesOf(b.Searches, (*queryJSON).query)
	case *b.OnError == "fail_query":
		return queriesOf(b.Searches, func(q *queryJSON, field string) (Query, error) {
			out, err := q.unchecked(field) // the engine checks it, and records its failure
			out.Failure = new(api.QueryFailure)
			return out, err
		})
	}
	return nil, InBody(api.Errorf(api.KindInvalid, "on_error: expected fail_batch or fail_query, got %s", api.Excerpt(*b.OnError)))
}

// AppendQueryResponse appends the response to a query of a batch. It has the query's failure, or
// its hits and the explanation if the query asks for it.
func AppendQueryResponse(dst []byte, hits []api.Hit, q *Query) []byte {
	if q.Failure.Failed() {
		failure, _ := Marshal(q.Failure) // cannot fail: it consists of texts and an id
		return append(append(append(dst, `{"points":[],"error":`...), failure...), '}')
	}
	return AppendExplanation(AppendHits(append(dst, `{"points":`...), hits, &q.Response), q)
}

// AppendExplanation appends the explanation of a query, if requested, and closes the response.
func AppendExplanation(dst []byte, q *Query) []byte {
	if q.Explain != nil {
		explained, _ := Marshal(q.Explain) // cannot fail: it consists of texts and numbers
		dst = append(append(dst, `,"explain":`...), explained...)
	}
	return append(dst, '}')
}

// AppendHits appends an array of hits.
func AppendHits(dst []byte, hits []api.Hit, s *Selection) []byte {
	return AppendArray(dst, len(hits), func(dst []byte, i int) []byte { return AppendHit(dst, &hits[i], s) })
}

// AppendHit appends the requested parts of a hit.
func AppendHit(dst []byte, h *api.Hit, s *Selection) []byte {
	dst = h.ID.AppendJSON(append(dst, `{"id":`...))
	dst = strconv.AppendUint(append(dst, `,"version":`...), h.Version, 10)
	dst = AppendFloat(append(dst, `,"score":`...), h.Score)
	return appendParts(appendPrefetchScores(dst, h.Prefetch), &h.Record, s)
}

// appendPrefetchScores appends the member "prefetch" to an open object, unless there are no scores.
func appendPrefetchScores(dst []byte, scores []*api.PrefetchScore) []byte {
	if len(scores) == 0 {
		return dst
	}
	return AppendArray(append(dst, `,"prefetch":`...), len(scores), func(dst []byte, i int) []byte {
		switch s := scores[i]; {
		case s == nil:
			return append(dst, "null"...)
		case s.Score == nil:
			dst = append(dst, `{"score":null`...)
		default:
			dst = AppendFloat(append(dst, `{"score":`...), *s.Score)
		}
		return append(appendPrefetchScores(dst, scores[i].Prefetch), '}')
	})
}
