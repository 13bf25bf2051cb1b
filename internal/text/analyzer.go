// Package text turns texts into tokens, for text indexes, and into sparse vectors for BM25.
//
// The tokenizer cuts the text into words. Then, depending on Params, each word is folded to ASCII,
// converted to lower case, dropped if it is a stop word, stemmed, and dropped if its length is out
// of range. In scripts without spaces, the Multilingual tokenizer finds runs of letters instead of
// words; see runs.go.
//
// Tokens and vectors are stored, and queries of later versions must match them. So the same Params
// must give the same tokens until TokensVersion changes. The tests contain a digest of how every
// character is converted, and of all stop words and stems.
package text

import (
	"iter"
	"slices"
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
	for word, r := range a.parts(s) {
		dst = n.appendPart(dst, word, r)
	}
	return dst
}

// EachToken calls yield with the tokens that Tokens would append, until yield returns false.
func (a *Analyzer) EachToken(s string, yield func(token string) bool) {
	n := a.normalizer()
	var tokens []string
	for word, r := range a.parts(s) {
		if r.len() > 0 { // a run may be as long as the text, so its tokens are not collected
			for token := range r.tokens(0, r.len()) {
				if !yield(token) {
					return
				}
			}
			continue
		}

		tokens = a.appendTokens(tokens[:0], n.token(word))
		for _, token := range tokens {
			if !yield(token) {
				return
			}
		}
	}
}

// Words yields one token for each word of s, without prefixes or runs. With the Multilingual
// tokenizer, a Korean word or a stretch of katakana is one word, and so is each other letter of a
// run.
func (a *Analyzer) Words(s string) iter.Seq[string] {
	return func(yield func(string) bool) {
		n := a.normalizer()
		for word := range a.words(s) {
			if token := n.token(word); a.fits(token) && !yield(token) {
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

// parts yields the words and runs of s in their order. Either the word or the run is empty. It
// skips a run that is a stop word as a whole. A run is only valid until the next one.
func (a *Analyzer) parts(s string) iter.Seq2[string, run] {
	return func(yield func(string, run) bool) {
		if a.tokenizer != Multilingual {
			a.words(s)(func(word string) bool { return yield(word, run{}) })
			return
		}

		var r run
		for rest := compatible(s); rest != ""; {
			start := strings.IndexFunc(rest, isRunLetter)
			if start < 0 {
				start = len(rest)
			}
			for word := range unicodeWords(rest[:start]) {
				if !yield(word, run{}) {
					return
				}
			}
			if start == len(rest) {
				return
			}

			r, rest = cutRun(rest[start:], r.starts)
			if !a.isStopword(r.text) && !yield("", r) {
				return
			}
		}
	}
}

// words yields the words into which the tokenizer cuts s. It knows no runs.
func (a *Analyzer) words(s string) func(yield func(string) bool) {
	s = strings.ToValidUTF8(s, "\uFFFD")
	switch a.tokenizer {
	case Whitespace:
		return strings.FieldsSeq(s)
	case Multilingual:
		return unicodeWords(compatible(s))
	case Code:
		return codeWords(s)
	}
	return strings.FieldsFuncSeq(s, func(r rune) bool { return !alphanumeric(r) })
}

// compatible returns s as valid UTF-8 in normalization form KC, and with the ASCII apostrophe,
// which stop words and stemmers expect.
func compatible(s string) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	return strings.ReplaceAll(norm.NFKC.String(s), "’", "'")
}

// unicodeWords yields the words of s by Unicode Standard Annex #29, "Unicode Text Segmentation". An
// apostrophe inside a word belongs to the word.
func unicodeWords(s string) func(yield func(string) bool) {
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

// appendPart appends the tokens of a result of Analyzer.parts.
func (n *tokenNormalizer) appendPart(dst []string, word string, r run) []string {
	if r.len() > 0 {
		return slices.AppendSeq(dst, r.tokens(0, r.len()))
	}
	return n.appendTokens(dst, n.token(word))
}

// token returns the token for a word, or "" for a stop word.
func (n *tokenNormalizer) token(word string) string {
	word = n.normalize(word)
	if n.isStopword(word) {
		return ""
	}
	return n.stemmed(word)
}

func (a *Analyzer) isStopword(normalized string) bool {
	for _, set := range a.stopwords {
		if _, ok := set[normalized]; ok {
			return true
		}
	}
	return false
}

func (n *tokenNormalizer) stemmed(word string) string {
	if n.stem == nil || len(word) > stemBytesMax {
		return word
	}
	n.env.SetCurrent(word)
	n.stem(&n.env)
	return n.env.Current()
}
