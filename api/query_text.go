package api

import "encoding/json"

// TextQuery ranks points by Okapi BM25 (Robertson, Zaragoza: "The Probabilistic Relevance
// Framework", 2009). Query.Using is a payload path that has a text index with scoring. This index
// turns Text into tokens, and a token counts once however often Text repeats it. Only points that
// have at least one of the tokens are hits.
type TextQuery struct {
	Text string
	K    *float32 // how much the repetitions of a token count, from 0; nil: DefaultBM25K
	B    *float32 // how much the length of a text counts, from 0 to 1; nil: DefaultBM25B
}

// The defaults of BM25.
const (
	DefaultBM25K = 1.2
	DefaultBM25B = 0.75
)

// Params returns K and B, or their defaults.
func (t *TextQuery) Params() (k, b float32) {
	k, b = DefaultBM25K, DefaultBM25B
	if t.K != nil {
		k = *t.K
	}
	if t.B != nil {
		b = *t.B
	}
	return k, b
}

func (t *TextQuery) check(at, using string) error {
	switch k, b := t.Params(); {
	case using == "":
		return Errorf(KindInvalid, "%susing: a text query needs the payload path to search", at)
	case len(t.Text) > MaxDocumentBytes:
		return Errorf(KindUnprocessable, "%squery.text: %d bytes, at most %d are accepted", at, len(t.Text), MaxDocumentBytes)
	case k < 0 || !finite(k):
		return Errorf(KindInvalid, "%squery.text.scoring.bm25.k: value %v invalid, must be a finite number from 0", at, k)
	case !(b >= 0 && b <= 1):
		return Errorf(KindInvalid, "%squery.text.scoring.bm25.b: value %v invalid, must be from 0 to 1", at, b)
	}
	return nil
}

// WeightedTokens are the tokens of a TextQuery, with the statistics that BM25 needs.
type WeightedTokens struct {
	Tokens     []string
	Weights    []float32 // the inverse document frequency of each token
	MeanLength float64   // of the texts, in tokens; 0 if there are none
}

// Scoring reports whether the index answers text queries. Its parameter "scoring" is then true or
// {"type": "bm25"}.
func (s FieldSchema) Scoring() (bool, error) {
	var params struct {
		Scoring any `json:"scoring"`
	}
	if s.Type != FieldText || s.Params == nil {
		return false, nil
	}
	if err := json.Unmarshal(s.Params, &params); err != nil {
		return false, Errorf(KindInvalid, "field_schema: %v", err)
	}
	switch scoring := params.Scoring.(type) {
	case nil:
		return false, nil
	case bool:
		return scoring, nil
	case map[string]any:
		if len(scoring) == 1 && scoring["type"] == "bm25" {
			return true, nil
		}
	}
	return false, Errorf(KindInvalid, `field_schema: scoring must be true, false or {"type": "bm25"}`)
}
