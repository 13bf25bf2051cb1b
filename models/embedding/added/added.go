// Package added finds the tokens that Hugging Face's tokenizers look for before they split a text:
// special tokens such as "[MASK]", and words that a user added to the vocabulary.
package added

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Token is an entry of added_tokens in tokenizer.json.
type Token struct {
	Row        uint32 `json:"id"` // in the model's table of token vectors
	Text       string `json:"content"`
	Word       bool   `json:"single_word"` // the token must not touch a letter, a digit or the like
	Left       bool   `json:"lstrip"`      // the token includes the spaces to its left
	Right      bool   `json:"rstrip"`      // the token includes the spaces to its right
	Normalized bool   `json:"normalized"`  // look for it in the normalized text, not in the original
}

// Splitter cuts texts around added tokens. Any number of goroutines may use it.
type Splitter struct {
	original, normalized index
	normalize            func(string) string
	rows                 int
}

// index has the tokens that begin with each byte, the longest first.
type index [256][]Token

// NewSplitter returns a Splitter for a tokenizer with the given normalizer. normalize may be nil
// if no token is Normalized.
func NewSplitter(tokens []Token, normalize func(string) string) (*Splitter, error) {
	s := &Splitter{normalize: normalize}
	for _, t := range tokens {
		if t.Text == "" {
			return nil, fmt.Errorf("the added token with id %d is empty", t.Row)
		}
		s.rows = max(s.rows, int(t.Row)+1)
		into := &s.original
		if t.Normalized {
			t.Text, into = normalize(t.Text), &s.normalized
		}
		if t.Text != "" {
			into[t.Text[0]] = append(into[t.Text[0]], t)
		}
	}
	for _, list := range slices.Concat(s.original[:], s.normalized[:]) {
		slices.SortStableFunc(list, func(a, b Token) int { return cmp.Compare(len(b.Text), len(a.Text)) })
	}
	return s, nil
}

// Rows returns the number of rows that a model needs for the added tokens.
func (s *Splitter) Rows() int { return s.rows }

// Append appends the rows of the tokens of text to dst. It calls between for each normalized part
// without added tokens; first is true if that part begins the text. Append stops soon after the
// length of dst exceeds most.
func (s *Splitter) Append(dst []uint32, text string, most int,
	between func(dst []uint32, part string, first bool) []uint32) []uint32 {
	s.original.eachPart(text, func(raw string, at int, token *Token) bool {
		if token != nil {
			dst = append(dst, token.Row)
			return len(dst) <= most
		}
		if s.normalize == nil {
			dst = between(dst, raw, at == 0)
			return len(dst) <= most
		}
		s.normalized.eachPart(s.normalize(raw), func(part string, within int, token *Token) bool {
			if token != nil {
				dst = append(dst, token.Row)
			} else {
				dst = between(dst, part, at+within == 0)
			}
			return len(dst) <= most
		})
		return len(dst) <= most
	})
	return dst
}

// eachPart calls fn for each part of a text. A part is either one of the tokens, or a non-empty
// piece of text without such tokens. eachPart stops when fn returns false.
func (x *index) eachPart(text string, fn func(part string, at int, token *Token) bool) {
	start := 0 // where the text after the previous token begins
	for at := 0; at < len(text); {
		tokens := x[text[at]]
		i := slices.IndexFunc(tokens, func(t Token) bool { return strings.HasPrefix(text[at:], t.Text) })
		if i < 0 {
			at++
			continue
		}
		from, to := at, at+len(tokens[i].Text)
		if tokens[i].Word && touchesWord(text[:from], text[to:]) {
			at = to
			continue
		}
		if tokens[i].Left {
			from = start + len(strings.TrimRightFunc(text[start:at], unicode.IsSpace))
		}
		if tokens[i].Right {
			to = len(text) - len(strings.TrimLeftFunc(text[to:], unicode.IsSpace))
		}
		if from > start && !fn(text[start:from], start, nil) || !fn(text[from:to], from, &tokens[i]) {
			return
		}
		start, at = to, to
	}
	if start < len(text) {
		fn(text[start:], start, nil)
	}
}

// touchesWord reports whether the last character of before or the first one of after belongs to a
// word.
func touchesWord(before, after string) bool {
	last, _ := utf8.DecodeLastRuneInString(before)
	first, _ := utf8.DecodeRuneInString(after)
	return unicode.In(last, wordCharacters...) || unicode.In(first, wordCharacters...)
}

// wordCharacters has the characters that \w matches in Unicode's regular expressions (UTS 18).
var wordCharacters = []*unicode.RangeTable{unicode.L, unicode.Nl, unicode.Other_Alphabetic, unicode.M, unicode.Nd,
	unicode.Pc, unicode.Join_Control}
