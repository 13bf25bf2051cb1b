package bpe

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/vectord/vectord/models/embedding/added"
)

// Parse reads a tokenizer.json with a model of type BPE. more has the added tokens of other files.
func Parse(file []byte, more []added.Token) (*Tokenizer, error) {
	var config struct {
		Added      []added.Token `json:"added_tokens"`
		Normalizer *struct {
			Type string `json:"type"`
		} `json:"normalizer"`
		Words  preTokenizer  `json:"pre_tokenizer"`
		Around *added.Around `json:"post_processor"`
		Model  model         `json:"model"`
	}
	if err := json.Unmarshal(file, &config); err != nil {
		return nil, err
	}
	normalize := func(text string) string { return text }
	if n := config.Normalizer; n != nil {
		if n.Type != "NFC" {
			return nil, fmt.Errorf("normalizer %q is not supported for the type BPE, expected NFC or none", n.Type)
		}
		normalize = norm.NFC.String
	}
	pattern, err := config.Words.pattern()
	if err != nil {
		return nil, err
	}
	t := &Tokenizer{word: compile(pattern)}
	if err := t.setModel(&config.Model); err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	if t.added, err = added.NewSplitter(slices.Concat(more, config.Added), normalize); err != nil {
		return nil, err
	}
	t.rows = max(t.rows, t.added.Rows())
	t.First, t.Last, err = config.Around.Rows(t.rows)
	return t, err
}

// model is a model of type BPE in tokenizer.json.
type model struct {
	Vocabulary   map[string]uint32 `json:"vocab"`
	Merges       []pair            `json:"merges"`
	IgnoreMerges bool              `json:"ignore_merges"`

	// Not supported:
	Dropout  float64 `json:"dropout"`
	Unknown  string  `json:"unk_token"`
	Prefix   string  `json:"continuing_subword_prefix"`
	Suffix   string  `json:"end_of_word_suffix"`
	Fallback bool    `json:"byte_fallback"`
}

// pair has the two tokens of a merge.
type pair [2]string

// UnmarshalJSON implements json.Unmarshaler. Older files have both tokens in one string.
func (p *pair) UnmarshalJSON(b []byte) error {
	if b[0] != '"' {
		return json.Unmarshal(b, (*[2]string)(p))
	}
	var both string
	err := json.Unmarshal(b, &both)
	p[0], p[1], _ = strings.Cut(both, " ")
	return err
}

func (t *Tokenizer) setModel(m *model) error {
	if m.Dropout != 0 || m.Fallback || m.Unknown+m.Prefix+m.Suffix != "" {
		return errors.New("dropout, byte_fallback, unk_token, continuing_subword_prefix and end_of_word_suffix " +
			"are not supported for the type BPE")
	}
	for text, row := range m.Vocabulary {
		if row == none {
			return fmt.Errorf("the id of %q is too large", text)
		}
		t.rows = max(t.rows, int(row)+1)
	}
	for b, letter := range letters {
		t.bytes[b] = none
		if row, found := m.Vocabulary[string(letter)]; found {
			t.bytes[b] = row
		}
	}
	t.merges = make(map[[2]uint32]merge, len(m.Merges))
	for rank, p := range m.Merges {
		left, hasLeft := m.Vocabulary[p[0]]
		right, hasRight := m.Vocabulary[p[1]]
		both, hasBoth := m.Vocabulary[p[0]+p[1]]
		if !hasLeft || !hasRight || !hasBoth {
			return fmt.Errorf("the vocabulary lacks a token of the merge %q", p)
		}
		t.merges[[2]uint32{left, right}] = merge{rank: uint32(rank), row: both}
	}
	if m.IgnoreMerges {
		t.whole = m.Vocabulary
	}
	return nil
}

// letters has the character that stands for each byte in a vocabulary. A byte that is visible in
// Latin-1 stands for itself. The others get the characters from U+0100 on.
var letters = func() (letters [256]rune) {
	spare := rune(len(letters))
	for b := range letters {
		letters[b] = rune(b)
		if b == ' ' || !unicode.IsPrint(rune(b)) {
			letters[b] = spare
			spare++
		}
	}
	return letters
}()

// spell returns a word as a vocabulary writes it.
func spell(word string) string {
	var spelled strings.Builder
	for _, b := range []byte(word) {
		spelled.WriteRune(letters[b])
	}
	return spelled.String()
}

// preTokenizer is a pre-tokenizer in tokenizer.json.
type preTokenizer struct {
	Type  string         `json:"type"`
	Parts []preTokenizer `json:"pretokenizers"`

	// For the type ByteLevel:
	AddsSpace bool  `json:"add_prefix_space"`
	Splits    *bool `json:"use_regex"` // nil: true

	// For the type Split:
	Pattern struct {
		Regex string `json:"Regex"`
	} `json:"pattern"`
	Behavior string `json:"behavior"`
	Invert   bool   `json:"invert"`
}

// pattern returns the pattern of words. It supports ByteLevel, alone or after Split.
func (p preTokenizer) pattern() (string, error) {
	var split *preTokenizer
	if p.Type == "Sequence" && len(p.Parts) == 2 && p.Parts[0].Type == "Split" {
		split, p = &p.Parts[0], p.Parts[1]
	}
	splits := p.Splits == nil || *p.Splits
	switch {
	case p.Type != "ByteLevel":
		return "", fmt.Errorf("pre_tokenizer %q is not supported for the type BPE, expected ByteLevel, alone or after Split",
			p.Type)
	case p.AddsSpace:
		return "", errors.New("pre_tokenizer: add_prefix_space is not supported")
	case splits == (split != nil):
		return "", errors.New("pre_tokenizer: expected either use_regex or a Split")
	case splits:
		return gpt2Words, nil
	case split.Behavior != "Isolated" || split.Invert:
		return "", errors.New("pre_tokenizer: a Split must have the behavior Isolated, without invert")
	case split.Pattern.Regex != o200kWords:
		return "", fmt.Errorf("pre_tokenizer: the pattern %#q is not supported, expected that of o200k", split.Pattern.Regex)
	}
	return o200kWords, nil
}

// The supported patterns of words, named after the vocabularies that introduced them. Both match at
// the beginning of any text. Others are refused, because they are written for Oniguruma, and may
// mean something else in Go.
const (
	gpt2Words  = `'s|'t|'re|'ve|'m|'ll|'d| ?\p{L}+| ?\p{N}+| ?[^\s\p{L}\p{N}]+` + spaceWords
	o200kWords = `[^\r\n\p{L}\p{N}]?` + upper + `*` + lower + `+` + contraction +
		`|[^\r\n\p{L}\p{N}]?` + upper + `+` + lower + `*` + contraction +
		`|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n/]*|\s*[\r\n]+` + spaceWords

	upper       = `[\p{Lu}\p{Lt}\p{Lm}\p{Lo}\p{M}]`
	lower       = `[\p{Ll}\p{Lm}\p{Lo}\p{M}]`
	contraction = `(?i:'s|'t|'re|'ve|'m|'ll|'d)?`
	spaceWords  = `|\s+(?!\S)|\s+`
)

// compile translates a pattern to Go, whose \s knows only ASCII, and which has no lookahead. So the
// result matches all of the white space in spaceWords, as its only group, and firstWord gives the
// last character back.
func compile(pattern string) *regexp.Regexp {
	const space = `\t-\r\x{85}\p{Z}`
	pattern = strings.TrimSuffix(pattern, spaceWords) + `|(\s+)`
	pattern = strings.NewReplacer(`[^\s`, `[^`+space, `\s`, `[`+space+`]`).Replace(pattern)
	return regexp.MustCompile(`^(?:` + pattern + `)`)
}
