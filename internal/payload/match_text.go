package payload

import (
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// plainWords is the Analyzer of paths without a text index. It is that of a text index with default
// parameters.
var plainWords = func() Analyzer {
	a, err := text.New(text.Params{})
	if err != nil {
		panic(err)
	}
	return a
}()

// matchTokens compiles a match that compares the texts at a path by the tokens into which the text
// index splits them. It returns nil if the match is of another kind. The words of a query may be
// spread over several texts at the path, but a phrase must be in a single text. Without a text
// index, which is nil then, all words must be in a single text.
func matchTokens(m *api.Match, at Path, index Analyzer) test {
	single := m.Phrase != nil || index == nil
	if index == nil {
		index = plainWords
	}
	var holds tokenTest
	switch {
	case m.Text != nil:
		holds = allOf(index.QueryTokens(nil, *m.Text))
	case m.TextAny != nil:
		holds = oneOf(index.QueryTokens(nil, *m.TextAny))
	case m.Phrase != nil:
		// Tokens splits the phrase like a stored text. If the index stores prefixes of words, the
		// last word of the phrase can therefore match a longer word.
		holds = phraseOf(index.Tokens(nil, *m.Phrase))
	default:
		return nil
	}
	return func(_ View, v Value) bool {
		t := tokenScratches.Get().(*tokenScratch)
		defer tokenScratches.Put(t)
		defer t.reset()
		held := at.anyElement(v, func(e Value) bool {
			text, ok := e.Text()
			if !ok {
				return false
			}
			if single {
				t.reset()
			}
			t.tokens = index.Tokens(t.tokens, string(text))
			return single && holds(t)
		})
		return held || !single && holds(t)
	}
}

// tokenTest tests the tokens at a path.
type tokenTest func(t *tokenScratch) bool

// tokenScratch is reusable memory for one tokenTest.
type tokenScratch struct {
	tokens []string
	seen   []bool // for each query token: whether it was found
}

// reset clears the tokens, so that the pooled memory does not keep a payload's text alive.
func (t *tokenScratch) reset() {
	clear(t.tokens)
	t.tokens = t.tokens[:0]
}

var tokenScratches = sync.Pool{New: func() any { return new(tokenScratch) }}

// allOf returns a test that holds if every token of a query occurs. A query without tokens matches
// nothing. This is also true for oneOf and phraseOf.
func allOf(query []string) tokenTest {
	places := make(map[string]int, len(query))
	for _, token := range query {
		if _, ok := places[token]; !ok {
			places[token] = len(places)
		}
	}
	return func(t *tokenScratch) bool {
		t.seen = append(t.seen[:0], make([]bool, len(places))...)
		left := len(places)
		for _, token := range t.tokens {
			if i, ok := places[token]; ok && !t.seen[i] {
				t.seen[i] = true
				if left--; left == 0 {
					return true
				}
			}
		}
		return false
	}
}

// oneOf returns a test that holds if at least one token of the query occurs.
func oneOf(query []string) tokenTest {
	wanted := make(map[string]struct{}, len(query))
	for _, token := range query {
		wanted[token] = struct{}{}
	}
	return func(t *tokenScratch) bool {
		for _, token := range t.tokens {
			if _, ok := wanted[token]; ok {
				return true
			}
		}
		return false
	}
}

// phraseOf returns a test that holds if the tokens of the query occur one after the other. It looks
// at each token once, even if the phrase repeats itself (Knuth, Morris, Pratt, Fast Pattern
// Matching in Strings, 1977).
func phraseOf(query []string) tokenTest {
	// shorter[n] is the length of the longest proper prefix of the phrase's first n tokens that is
	// also their suffix.
	shorter := make([]int, len(query)+1)
	for n, matched := 2, 0; n <= len(query); n++ {
		for matched > 0 && query[n-1] != query[matched] {
			matched = shorter[matched]
		}
		if query[n-1] == query[matched] {
			matched++
		}
		shorter[n] = matched
	}
	return func(t *tokenScratch) bool {
		if len(query) == 0 {
			return false
		}
		matched := 0
		for _, token := range t.tokens {
			for matched > 0 && token != query[matched] {
				matched = shorter[matched]
			}
			if token == query[matched] {
				matched++
			}
			if matched == len(query) {
				return true
			}
		}
		return false
	}
}
