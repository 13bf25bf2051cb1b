package unigram

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/models/embedding/added"
)

// An unknown character is less probable than the least probable piece. unknownPenalty is the
// difference between the logarithms of the two probabilities. All implementations of Unigram use
// this number.
const unknownPenalty = 10

// rowsMax is the maximum number of tokens. The largest known vocabularies have a quarter as many
// tokens.
const rowsMax = 1 << 20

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
		Added      []added.Token   `json:"added_tokens"`
		Normalizer *normalizer     `json:"normalizer"`
		Spaces     preTokenizer    `json:"pre_tokenizer"`
		Around     *added.Around   `json:"post_processor"`
		Model      json.RawMessage `json:"model"`
	}
	if err := json.Unmarshal(file, &config); err != nil {
		return nil, err
	}
	t := &Tokenizer{}
	if err := t.parseModel(config.Model); err != nil {
		return nil, err
	}
	var steps []func(string) string
	var err error
	if config.Normalizer != nil {
		if steps, err = config.Normalizer.appendTo(nil); err != nil {
			return nil, err
		}
	}
	t.added, err = added.NewSplitter(config.Added, func(text string) string {
		for _, change := range steps {
			text = change(text)
		}
		return text
	})
	if err != nil {
		return nil, err
	}
	if t.rows = max(t.rows, t.added.Rows()); t.rows > rowsMax {
		return nil, fmt.Errorf("an added token has the id %d, at most %d tokens are supported", t.rows-1, rowsMax)
	}
	if t.spaces, err = config.Spaces.spaces(); err != nil {
		return nil, err
	}
	t.First, t.Last, err = config.Around.Rows(t.rows)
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
