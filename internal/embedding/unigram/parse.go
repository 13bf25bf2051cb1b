package unigram

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
)

// An unknown character is less probable than the least probable piece. unknownPenalty is the
// difference between the logarithms of the two probabilities. All implementations of Unigram use
// this number.
const unknownPenalty = 10

// rowsMax is the maximum number of tokens. The largest known vocabularies have a quarter as many
// tokens.
const rowsMax = 1 << 20

// template is a post-processor in tokenizer.json. It defines the tokens that are added before and
// after a text.
type template struct {
	Type   string `json:"type"`
	Single []struct {
		Special *struct {
			ID string `json:"id"`
		} `json:"SpecialToken"`
	} `json:"single"`
	Tokens map[string]struct {
		Rows []uint32 `json:"ids"`
	} `json:"special_tokens"`
}

// preTokenizer is a pre-tokenizer in tokenizer.json.
type preTokenizer struct {
	Type   string         `json:"type"`
	Parts  []preTokenizer `json:"pretokenizers"`
	Mark   string         `json:"replacement"`
	Always *bool          `json:"add_prefix_space"` // in files of older versions
	Prefix string         `json:"prepend_scheme"`
	Split  *bool          `json:"split"`
}

// Parse reads a tokenizer.json with a model of type Unigram.
func Parse(file []byte) (*Tokenizer, error) {
	var config struct {
		Added []struct {
			Row        uint32 `json:"id"`
			Text       string `json:"content"`
			Word       bool   `json:"single_word"`
			Left       bool   `json:"lstrip"`
			Right      bool   `json:"rstrip"`
			Normalized bool   `json:"normalized"`
		} `json:"added_tokens"`
		Normalizer *normalizer     `json:"normalizer"`
		Spaces     preTokenizer    `json:"pre_tokenizer"`
		Around     *template       `json:"post_processor"`
		Model      json.RawMessage `json:"model"`
	}
	if err := json.Unmarshal(file, &config); err != nil {
		return nil, err
	}
	t := &Tokenizer{}
	if err := t.parseModel(config.Model); err != nil {
		return nil, err
	}
	if config.Normalizer != nil {
		var err error
		if t.normalize, err = config.Normalizer.appendTo(nil); err != nil {
			return nil, err
		}
	}
	for _, a := range config.Added {
		if a.Word || a.Text == "" || a.Row >= rowsMax {
			return nil, fmt.Errorf("the added token %q with id %d is not supported: it must not be empty or a single_word", a.Text,
				a.Row)
		}
		token := addedToken{text: a.Text, row: a.Row, left: a.Left, right: a.Right}
		t.rows = max(t.rows, int(a.Row)+1)
		if !a.Normalized {
			t.added = append(t.added, token)
			continue
		}
		for _, change := range t.normalize {
			token.text = change(token.text)
		}
		if token.text != "" {
			t.addedNext = append(t.addedNext, token)
		}
	}
	sortAdded(t.added)
	sortAdded(t.addedNext)
	var err error
	if t.spaces, err = config.Spaces.spaces(); err != nil || config.Around == nil {
		return t, err
	}
	t.First, t.Last, err = config.Around.tokens(t.rows)
	return t, err
}

func (t *Tokenizer) parseModel(file json.RawMessage) error {
	var kind struct {
		Type string `json:"type"`
	}
	if err := json.Unmarshal(file, &kind); err != nil {
		return fmt.Errorf("model: %w", err)
	}
	if kind.Type != "Unigram" {
		return fmt.Errorf("a model of type %q is not supported, expected \"Unigram\"", kind.Type)
	}
	var model struct {
		Unknown *uint32  `json:"unk_id"`
		Bytes   bool     `json:"byte_fallback"`
		Pieces  [][2]any `json:"vocab"`
	}
	if err := json.Unmarshal(file, &model); err != nil {
		return fmt.Errorf("model: %w", err)
	}
	t.rows = len(model.Pieces)
	switch {
	case model.Bytes:
		return errors.New("model: byte_fallback is not supported")
	case t.rows > rowsMax:
		return fmt.Errorf("model: %d tokens, at most %d are supported", t.rows, rowsMax)
	case model.Unknown == nil || *model.Unknown >= uint32(t.rows):
		return fmt.Errorf("model: unk_id must be the place of one of the %d tokens", t.rows)
	}
	t.unknown, t.pieces = *model.Unknown, make(map[string]piece, t.rows)
	least := math.Inf(1)
	for row, p := range model.Pieces {
		text, isText := p[0].(string)
		score, isNumber := p[1].(float64)
		if !isText || !isNumber {
			return fmt.Errorf("model: token %d is %v, expected a text and a number", row, p)
		}
		t.longest, least = max(t.longest, len(text)), min(least, score)
		t.pieces[text] = piece{score: score, row: uint32(row)}
	}
	t.unknownScore = least - unknownPenalty
	return nil
}

// spaces returns how to cut texts. It supports the pre-tokenizer Metaspace, alone or after
// WhitespaceSplit.
func (p *preTokenizer) spaces() (spaces, error) {
	words := false
	if p.Type == "Sequence" {
		parts := p.Parts
		if len(parts) == 2 && parts[0].Type == "WhitespaceSplit" {
			words, parts = true, parts[1:]
		}
		if len(parts) == 1 {
			p = &parts[0]
		}
	}
	if p.Type != "Metaspace" {
		return spaces{}, fmt.Errorf("pre_tokenizer %q is not supported, expected Metaspace, or WhitespaceSplit and Metaspace",
			p.Type)
	}
	s := spaces{words: words, mark: p.Mark, prefix: p.Prefix, split: p.Split == nil || *p.Split}
	if s.prefix == "" {
		s.prefix = "always"
		if p.Always != nil && !*p.Always {
			s.prefix = "never"
		}
	}
	if s.mark == "" || !slices.Contains([]string{"always", "first", "never"}, s.prefix) {
		return spaces{}, fmt.Errorf("pre_tokenizer: Metaspace with the replacement %q and the prepend_scheme %q", s.mark, s.prefix)
	}
	return s, nil
}

// tokens returns the rows of the tokens before and after a text.
func (t *template) tokens(rows int) (first, last []uint32, err error) {
	if t.Type != "TemplateProcessing" {
		return nil, nil, fmt.Errorf("post_processor %q is not supported, expected TemplateProcessing", t.Type)
	}
	into := &first
	for _, part := range t.Single {
		if part.Special == nil { // the text
			into = &last
			continue
		}
		*into = append(*into, t.Tokens[part.Special.ID].Rows...)
	}
	for _, row := range slices.Concat(first, last) {
		if int(row) >= rows {
			return nil, nil, fmt.Errorf("post_processor: there is no token %d", row)
		}
	}
	return first, last, nil
}
