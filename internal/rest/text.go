package rest

import "github.com/vectord/vectord/api"

// textForm ranks points by the words at a payload path.
//
// Its short form, {"text": "red pear"}, looks like a text for an embedding model, and is read as
// one. The engine tells the two apart by the name in "using".
type textForm struct {
	Text struct {
		Query   *string      `json:"query"`
		Scoring *scoringJSON `json:"scoring,omitempty"`
	} `json:"text"`
}

type scoringJSON struct {
	BM25 *bm25JSON `json:"bm25"`
}

type bm25JSON struct {
	K *float32 `json:"k,omitempty"`
	B *float32 `json:"b,omitempty"`
}

func (f *textForm) read(q *api.Query) error {
	if f.Text.Query == nil {
		return missing("text.query")
	}
	q.Text = &api.TextQuery{Text: *f.Text.Query}
	if s := f.Text.Scoring; s != nil {
		if s.BM25 == nil {
			return missing("text.scoring.bm25")
		}
		q.Text.K, q.Text.B = s.BM25.K, s.BM25.B
	}
	return nil
}

func (f *textForm) write(q *api.Query) (bool, error) {
	t := q.Text
	if t == nil {
		return false, nil
	}
	f.Text.Query = &t.Text
	if t.K != nil || t.B != nil {
		f.Text.Scoring = &scoringJSON{&bm25JSON{t.K, t.B}}
	}
	return true, nil
}
