package payloadindex

import (
	"slices"
	"sync"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/postings"
)

// A text index with scoring ranks texts by BM25. All strings of a point at the path count as one
// text. BM25 needs the length of each text, and how often the text has each token. The index keeps
// both as further terms, so it writes, builds and loads them like all postings. Most tokens occur
// only once in a text, and these get no further term.

// tokenCounts says how often a text has each token.
type tokenCounts map[string]uint32

// appendTerms appends the terms that keep the counts, in any order.
func (c tokenCounts) appendTerms(dst []string) []string {
	length := uint32(0)
	for token, n := range c {
		length += n
		if n > 1 {
			dst = append(dst, postings.Repeats(token, n))
		}
	}
	if length == 0 {
		return dst
	}
	return append(dst, postings.Length(length))
}

// lengths repeats the terms of postings.Length in a form that finds them by slot.
type lengths struct {
	of     []uint32 // by slot; 0 if the slot has no tokens
	texts  int      // number of slots with tokens
	tokens int      // sum of all lengths
}

// add notes that a slot has got a term. Like a posting, the term may be there already.
func (l *lengths) add(term string, slot uint32) {
	if !postings.IsLength(term) {
		return
	}
	if missing := int(slot) + 1 - len(l.of); missing > 0 {
		l.of = append(l.of, make([]uint32, missing)...)
	}
	if l.of[slot] == 0 {
		l.texts++
	}
	n := postings.CountOf(term)
	l.tokens += int(n) - int(l.of[slot])
	l.of[slot] = n
}

// remove notes that a slot has lost a term. While the index is being built, the slot may never have
// had it.
func (l *lengths) remove(term string, slot uint32) {
	if !postings.IsLength(term) || int(slot) >= len(l.of) || l.of[slot] == 0 {
		return
	}
	l.texts, l.tokens = l.texts-1, l.tokens-int(l.of[slot])
	l.of[slot] = 0
}

func (l *lengths) memoryBytes() int64 { return 4 * int64(cap(l.of)) }

// Scored returns the text index with scoring on a path, or an error if there is none.
func (all Specs) Scored(path string) (*Spec, error) {
	s, err := all.On(path, api.FieldText)
	if err == nil && (s == nil || !s.Scoring) {
		return nil, api.Errorf(api.KindInvalid, "a text query needs a text index with `scoring` on `%s`", api.Excerpt(path))
	}
	return s, err
}

// QueryTokens returns the tokens of a query for a text index, sorted and without duplicates.
func (s *Spec) QueryTokens(text string) []string {
	tokens := s.text.QueryTokens(nil, text)
	slices.Sort(tokens)
	return slices.Compact(tokens)
}

// Frequencies tells how rare some terms are among documents. The documents are sparse vectors and
// the terms their components, or they are texts and tokens.
type Frequencies struct {
	Documents int
	Having    []int // for each term, how many documents have it
	Tokens    int   // the sum of the texts' lengths; 0 for vectors
}

// Frequencies counts the texts in the slots of a corpus; nil: in all slots.
func (xs *Indexes) Frequencies(s *Spec, tokens []string, corpus *index.Filter) (Frequencies, error) {
	among := bitmapOf(corpus)
	xs.RLock()
	defer xs.RUnlock()
	x, err := xs.scored(s)
	if err != nil {
		return Frequencies{}, err
	}
	counts := Frequencies{Documents: x.lengths.texts, Tokens: x.lengths.tokens, Having: make([]int, len(tokens))}
	if among != nil {
		counts.Documents, counts.Tokens = 0, 0
		among.Iterate(func(slot uint32) bool {
			if int(slot) < len(x.lengths.of) && x.lengths.of[slot] > 0 {
				counts.Documents, counts.Tokens = counts.Documents+1, counts.Tokens+int(x.lengths.of[slot])
			}
			return true
		})
	}
	for i, token := range tokens {
		if slots, ok := x.postings.Get(postings.Token(token)); ok && among != nil {
			counts.Having[i] = slots.CountIn(among)
		} else if ok {
			counts.Having[i] = slots.Count()
		}
	}
	return counts, nil
}

// ScoreTexts calls fn with the score of each slot that has one of the tokens and is in found; nil
// means all slots. fn runs while the indexes are locked for reading.
func (xs *Indexes) ScoreTexts(s *Spec, q *api.TextQuery, t *api.WeightedTokens, found *index.Filter,
	fn func(slot uint32, score float32)) error {
	among := bitmapOf(found)
	xs.RLock()
	defer xs.RUnlock()
	x, err := xs.scored(s)
	if err != nil {
		return err
	}
	w := scorings.Get().(*scoring)
	w.begin(x, q, t.MeanLength, among)
	for i, token := range t.Tokens {
		w.add(token, float64(t.Weights[i]))
	}
	for _, slot := range w.met {
		fn(slot, w.sums[slot].score)
		w.sums[slot] = textSum{}
	}
	w.index, w.among = nil, nil
	scorings.Put(w)
	return nil
}

// scored returns the index for a text query. The caller holds the lock.
func (xs *Indexes) scored(s *Spec) (*fieldIndex, error) {
	x := xs.byNumber(s.Number)
	if x == nil || !x.ready {
		return nil, noIndex(s.Name, "that has scoring and is ready")
	}
	return x, nil
}

// bitmapOf returns the slots of a filter, or nil if f is nil.
func bitmapOf(f *index.Filter) *roaring.Bitmap {
	if f == nil {
		return nil
	}
	return roaring.FromDense(f.Slots, true)
}

// scoring adds up the scores of one query, a token at a time. Later queries reuse its memory.
type scoring struct {
	index *fieldIndex
	among *roaring.Bitmap // nil: all slots
	// A token that a text has n times counts n * gain / (n + fixed + perToken * the text's length).
	gain, fixed, perToken float64

	sums  []textSum // by slot; all zero between queries
	met   []uint32  // the slots with a score
	slots []uint32  // memory for the method matching
}

type textSum struct {
	score   float32
	repeats uint32 // of the current token, if more than 1
}

var scorings = sync.Pool{New: func() any { return new(scoring) }}

func (s *scoring) begin(x *fieldIndex, q *api.TextQuery, meanLength float64, among *roaring.Bitmap) {
	k, b := q.Params()
	s.index, s.among, s.met = x, among, s.met[:0]
	s.gain, s.fixed, s.perToken = float64(k)+1, float64(k), 0
	if meanLength > 0 { // otherwise the corpus is empty, and lengths do not count
		s.fixed, s.perToken = float64(k)*float64(1-b), float64(k)*float64(b)/meanLength
	}
	if missing := len(x.lengths.of) - len(s.sums); missing > 0 {
		s.sums = append(s.sums, make([]textSum, missing)...)
	}
}

// add adds the share of one token to the scores.
func (s *scoring) add(token string, weight float64) {
	having, ok := s.index.postings.Get(postings.Token(token))
	if !ok {
		return
	}
	r := postings.RepeatsOf(token)
	s.index.postings.Ascend(r.From, r.To, func(term string, repeating postings.Slots) bool {
		n := postings.CountOf(term)
		for _, slot := range s.matching(repeating) {
			s.sums[slot].repeats = n
		}
		return true
	})
	for _, slot := range s.matching(having) {
		sum, length := &s.sums[slot], float64(s.index.lengths.of[slot])
		n := float64(max(sum.repeats, 1))
		share := float32(weight * n * s.gain / (n + s.fixed + s.perToken*length))
		if sum.score == 0 && share > 0 {
			s.met = append(s.met, slot)
		}
		*sum = textSum{score: sum.score + max(share, 0)}
	}
}

// matching returns the given slots that the query may find. The next call overwrites them.
func (s *scoring) matching(slots postings.Slots) []uint32 {
	if s.among != nil {
		return slots.In(s.among)
	}
	s.slots = slots.AppendTo(s.slots[:0])
	return s.slots
}
