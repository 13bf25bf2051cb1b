package text

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/twmb/murmur3"

	"github.com/vectord/vectord/api"
)

// BM25Params describe how texts become sparse vectors. Their JSON form is Bm25Config of the API.
// Missing fields get the values of DefaultBM25Params.
type BM25Params struct {
	K        float64 `json:"k"`       // how much repeated occurrences of a token count; at least 0
	B        float64 `json:"b"`       // how much the length of a document counts; 0 to 1
	AvgLen   float64 `json:"avg_len"` // number of tokens in a document of average length
	Language string  `json:"language,omitempty"`

	// Params configure the analyzer. If Stopwords or Stemmer is nil, those of Language are used, if
	// it has any.
	Params
}

// noLanguage selects neither stop words nor a stemmer.
const noLanguage = "none"

// Limits of the values in BM25Params. Within them, no weight is infinite or NaN.
const (
	bm25KMax      = 1e6
	bm25AvgLenMin = 1e-6
	bm25AvgLenMax = 1e12
)

// DefaultBM25Params returns the API's defaults: English, k 1.2, b 0.75, 256 tokens.
func DefaultBM25Params() BM25Params {
	return BM25Params{K: 1.2, B: 0.75, AvgLen: 256, Language: "english"}
}

// UnmarshalJSON reads parameters. Missing fields and null mean the default.
func (p *BM25Params) UnmarshalJSON(b []byte) error {
	type plain BM25Params
	v := plain(DefaultBM25Params())
	if err := json.Unmarshal(b, &v); err != nil {
		return err
	}
	*p = BM25Params(v)
	return nil
}

// BM25 turns texts into sparse vectors. If the weights of a query are multiplied by inverse
// document frequencies, its dot products with documents are the scores of Okapi BM25: Robertson and
// Zaragoza, "The Probabilistic Relevance Framework: BM25 and Beyond" (2009), section 3.4.
// Dimensions and weights are the same as those of the model Qdrant/bm25 in other programs, so
// vectors from both can be mixed. A BM25 is safe for concurrent use.
type BM25 struct {
	k, b, avgLen float64
	analyzer     *Analyzer
}

// NewBM25 returns the model that p describes. If a value is invalid, the error names it.
func NewBM25(p BM25Params) (*BM25, error) {
	for _, v := range []struct {
		name            string
		value, min, max float64
	}{{"k", p.K, 0, bm25KMax}, {"b", p.B, 0, 1}, {"avg_len", p.AvgLen, bm25AvgLenMin, bm25AvgLenMax}} {
		if !(v.value >= v.min && v.value <= v.max) {
			return nil, api.Errorf(api.KindUnprocessable, "%s: value %v invalid, must be from %v to %v",
				v.name, v.value, v.min, v.max)
		}
	}

	if err := p.applyLanguage(); err != nil {
		return nil, err
	}

	a, err := New(p.Params)
	if err != nil {
		return nil, err
	}
	return &BM25{k: p.K, b: p.B, avgLen: p.AvgLen, analyzer: a}, nil
}

// applyLanguage sets the stop words and the stemmer of the language, unless others are given. If
// the API has them and this package does not, New refuses them.
func (p *BM25Params) applyLanguage() error {
	if p.Language == noLanguage {
		return nil
	}

	hasStemmer := stemmers[p.Language] != nil || slices.Contains(stemmersMissing, p.Language)
	hasStopwords := slices.Contains(languages, p.Language) || slices.Contains(languagesUnlicensed, p.Language)
	if !hasStemmer && !hasStopwords {
		return unknown("language", p.Language, languages)
	}

	if p.Stopwords == nil && hasStopwords {
		p.Stopwords = &Stopwords{Languages: []string{p.Language}}
	}
	if p.Stemmer == nil && hasStemmer {
		p.Stemmer = &Stemmer{Type: StemmerSnowball, Language: p.Language}
	}
	return nil
}

// Document returns the vector of a document. The weight of a token grows with its number of
// occurrences and shrinks with the length of the document. Indices are unique and ascend. Both
// slices are empty if the text has no tokens.
func (m *BM25) Document(text string) (indices []uint32, values []float32) {
	tokens := m.analyzer.Tokens(nil, text)
	counts := make(map[string]int, len(tokens))
	for _, t := range tokens {
		counts[t]++
	}
	// The conversions keep the compiler from fusing multiplications and additions, which only some
	// processors support. So the weights are the same on all processors.
	norm := m.k * (1 - m.b + float64(m.b*float64(len(tokens))/m.avgLen))
	weights := make([]weight, 0, len(counts))
	for t, count := range counts {
		tf := float64(count)
		weights = append(weights, weight{dimension(t), float32(tf * (m.k + 1) / (tf + float64(norm)))})
	}
	return merge(weights, func(a, b float32) float32 { return a + b })
}

// Query returns the vector of a query. Every token in it has weight 1.
func (m *BM25) Query(text string) (indices []uint32, values []float32) {
	tokens := m.analyzer.QueryTokens(nil, text)
	if m.analyzer.tokenizer == Multilingual {
		// Stored vectors may have words instead of runs, and the server cannot make them again.
		tokens = slices.AppendSeq(tokens, m.analyzer.Words(text))
	}

	weights := make([]weight, len(tokens))
	for i, t := range tokens {
		weights[i] = weight{dimension(t), 1}
	}
	return merge(weights, func(a, _ float32) float32 { return a })
}

type weight struct {
	index uint32
	value float32
}

// merge sorts weights by index. The function join combines the values of weights with the same
// index. It gets the values in ascending order, because the result of a float sum depends on the
// order.
func merge(weights []weight, join func(a, b float32) float32) (indices []uint32, values []float32) {
	slices.SortFunc(weights, func(a, b weight) int {
		return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.value, b.value))
	})
	indices, values = make([]uint32, 0, len(weights)), make([]float32, 0, len(weights))
	for _, w := range weights {
		if n := len(indices); n > 0 && indices[n-1] == w.index {
			values[n-1] = join(values[n-1], w.value)
			continue
		}
		indices, values = append(indices, w.index), append(values, w.value)
	}
	return indices, values
}

// dimension returns the dimension of a token: the absolute value of its 32-bit MurmurHash3 as a
// signed number.
func dimension(token string) uint32 {
	h := murmur3.StringSum32(token)
	if int32(h) < 0 {
		return -h
	}
	return h
}
