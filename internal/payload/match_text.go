package payload

import (
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// plainWords is the Analyzer of paths without a text index. It is that of a text index with default
// parameters.
var plainWords = func() *text.Analyzer {
	a, err := text.New(text.Params{})
	if err != nil {
		panic(err)
	}
	return a
}()

// TextQuery returns the tokens that a match looks for. ok is false if the match does not compare
// tokens.
func TextQuery(m *api.Match, a *text.Analyzer) (q text.Query, ok bool) {
	switch {
	case m.Text != nil:
		return a.AllWords(*m.Text), true
	case m.TextAny != nil:
		return a.AnyWord(*m.TextAny), true
	case m.Phrase != nil:
		return a.Phrase(*m.Phrase), true
	}
	return nil, false
}

// matchTokens compiles a match that compares the texts at a path by the tokens into which the text
// index splits them. It returns nil if the match is of another kind. The words of a query may be
// spread over several texts at the path, but a phrase must be in a single text. Without a text
// index, which is nil then, all words must be in a single text.
func matchTokens(m *api.Match, at Path, index *text.Analyzer) test {
	single := m.Phrase != nil || index == nil
	if index == nil {
		index = plainWords
	}

	query, ok := TextQuery(m, index)
	if !ok {
		return nil
	}
	matcher := text.NewMatcher(query)

	return func(p View, v Value) bool {
		scan := scans.Get().(*text.Scan)
		defer scans.Put(scan)
		scan.Reset(matcher)

		return at.anyElement(v, func(e Value) bool {
			s, ok := e.Text()
			p.work.add(1 + len(s)/textBytesPerUnit)
			if !ok {
				return false
			}
			if single {
				scan.Reset(matcher)
			}
			index.EachToken(string(s), scan.Add)
			return scan.Matched()
		})
	}
}

var scans = sync.Pool{New: func() any { return new(text.Scan) }}
