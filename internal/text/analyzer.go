// Package text turns texts into tokens, for text indexes, and into sparse vectors for BM25.
//
// The tokenizer cuts the text into words. Then, depending on Params, each word is folded to ASCII,
// converted to lower case, dropped if it is a stop word, stemmed, and dropped if its length is out
// of range.
//
// Tokens and vectors are stored, and queries of later versions must match them. So the same Params
// must give the same tokens in every version. The tests contain a digest of how every character is
// converted, and of all stop words and stems.
package text

import (
	"strings"
	"unicode/utf8"

	"github.com/blevesearch/snowballstem"
	"github.com/clipperhouse/uax29/v2/words"
	"golang.org/x/text/unicode/norm"
)

const (
	// prefixLenMax is the maximum length of a prefix in characters. The Prefix tokenizer treats
	// longer words as equal if they begin with the same prefixLenMax characters. Without the limit,
	// a word of n bytes would need n prefixes of up to n bytes.
	prefixLenMax = 64

	// stemBytesMax is the length of the longest token that is stemmed. Some stemmers take quadratic
	// time.
	stemBytesMax = 256
)

// Analyzer turns texts into tokens. It is safe for concurrent use.
type Analyzer struct {
	tokenizer      Tokenizer
	form           normalization
	minLen, maxLen int                          // in characters; maxLen 0 means no limit
	stopwords      []map[string]struct{}        // shared with other analyzers
	stem           func(*snowballstem.Env) bool // nil means no stemmer
}

// New returns the analyzer that p describes, or the error of p.Validate.
func New(p Params) (*Analyzer, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	a := &Analyzer{
		tokenizer: p.Tokenizer,
		form: normalization{
			lowercase:   p.Lowercase == nil || *p.Lowercase,
			fold:        p.ASCIIFolding,
			accentsGone: p.Tokenizer == Multilingual,
		},
		minLen: p.MinTokenLen,
		maxLen: p.MaxTokenLen,
	}
	if s := p.Stopwords; s != nil {
		for _, l := range s.Languages {
			a.stopwords = append(a.stopwords, stopwordList{l, a.form}.words())
		}
		if len(s.Custom) > 0 {
			n := normalizer{normalization: a.form}
			custom := make(map[string]struct{}, len(s.Custom))
			for _, w := range s.Custom {
				custom[n.normalize(w)] = struct{}{}
			}
			a.stopwords = append(a.stopwords, custom)
		}
	}
	if p.Stemmer != nil && p.Stemmer.Type == StemmerSnowball {
		a.stem = stemmers[p.Stemmer.Language]
	}
	return a, nil
}

// Tokens appends the tokens of a document with text s to dst. They come in the order of the text,
// and repeat as often as they occur. They may share memory with s.
func (a *Analyzer) Tokens(dst []string, s string) []string {
	n := a.normalizer()
	for word := range a.words(s) {
		dst = a.appendTokens(dst, n.token(word))
	}
	return dst
}

// EachToken calls yield with the tokens that Tokens would append, until yield returns false.
func (a *Analyzer) EachToken(s string, yield func(token string) bool) {
	n := a.normalizer()
	var tokens []string
	for word := range a.words(s) {
		tokens = a.appendTokens(tokens[:0], n.token(word))
		for _, token := range tokens {
			if !yield(token) {
				return
			}
		}
	}
}

// appendTokens appends the tokens of one normalized word.
func (a *Analyzer) appendTokens(dst []string, token string) []string {
	if a.tokenizer == Prefix {
		return a.appendPrefixes(dst, token)
	}
	if a.fits(token) {
		dst = append(dst, token)
	}
	return dst
}

// QueryTokens appends the tokens that a query for the words of s must look for. Tokens appends the
// same tokens, except with the Prefix tokenizer. With the Prefix tokenizer, each word of the query
// is one token. Even a stop word is a token, because other words may begin with it.
func (a *Analyzer) QueryTokens(dst []string, s string) []string {
	if a.tokenizer != Prefix {
		return a.Tokens(dst, s)
	}
	n := a.normalizer()
	for word := range a.words(s) {
		token := n.stemmed(n.normalize(word))
		if i, long := a.prefixes(token); long {
			token = token[:i]
		} else if token == "" || utf8.RuneCountInString(token) < a.minLen {
			continue
		}
		dst = append(dst, token)
	}
	return dst
}

// words yields the parts into which the tokenizer cuts s.
func (a *Analyzer) words(s string) func(yield func(string) bool) {
	s = strings.ToValidUTF8(s, "\uFFFD")
	switch a.tokenizer {
	case Whitespace:
		return strings.FieldsSeq(s)
	case Multilingual:
		return multilingualWords(s)
	case Code:
		return codeWords(s)
	}
	return strings.FieldsFuncSeq(s, func(r rune) bool { return !alphanumeric(r) })
}

// multilingualWords yields the words of s, in normalization form KC. It finds them by Unicode
// Standard Annex #29, "Unicode Text Segmentation". An apostrophe inside a word belongs to the word.
// It is converted to the ASCII apostrophe, which stop words and stemmers expect.
func multilingualWords(s string) func(yield func(string) bool) {
	s = strings.ReplaceAll(norm.NFKC.String(s), "’", "'")
	return func(yield func(string) bool) {
		for i := words.FromString(s); i.Next(); {
			if word := i.Value(); strings.ContainsFunc(word, alphanumeric) && !yield(word) {
				return
			}
		}
	}
}

// fits reports whether a token is not empty and its length is in range.
func (a *Analyzer) fits(token string) bool {
	if token == "" || a.minLen <= 1 && a.maxLen == 0 {
		return token != ""
	}
	n := utf8.RuneCountInString(token)
	return n >= a.minLen && (a.maxLen == 0 || n <= a.maxLen)
}

// prefixes returns the length in bytes of the longest indexed prefix of token. The result long says
// whether token is longer than this prefix.
func (a *Analyzer) prefixes(token string) (longest int, long bool) {
	most := prefixLenMax
	if a.maxLen > 0 {
		most = min(most, a.maxLen)
	}
	for i := range token {
		if most == 0 {
			return i, true
		}
		most--
	}
	return len(token), false
}

// appendPrefixes appends all indexed prefixes of a word, shortest first.
func (a *Analyzer) appendPrefixes(dst []string, token string) []string {
	longest, _ := a.prefixes(token)
	n := 0
	for i := range token[:longest] {
		if n > 0 && n >= a.minLen {
			dst = append(dst, token[:i])
		}
		n++
	}
	if n > 0 && n >= a.minLen {
		dst = append(dst, token[:longest])
	}
	return dst
}

// tokenNormalizer converts the words of one call to tokens.
type tokenNormalizer struct {
	*Analyzer
	normalizer
	env snowballstem.Env
}

func (a *Analyzer) normalizer() *tokenNormalizer {
	return &tokenNormalizer{Analyzer: a, normalizer: normalizer{normalization: a.form}}
}

// token returns the token for a word, or "" for a stop word.
func (n *tokenNormalizer) token(word string) string {
	word = n.normalize(word)
	for _, set := range n.stopwords {
		if _, ok := set[word]; ok {
			return ""
		}
	}
	return n.stemmed(word)
}

func (n *tokenNormalizer) stemmed(word string) string {
	if n.stem == nil || len(word) > stemBytesMax {
		return word
	}
	n.env.SetCurrent(word)
	n.stem(&n.env)
	return n.env.Current()
}
