package embedding

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/vectord/vectord/internal/embedding/bert"
)

// Encoder embeds texts with a sentence encoder (Reimers and Gurevych, Sentence-BERT, EMNLP 2019).
// Unlike Static, it understands word order and context. It takes about a hundred times as long as
// Static.
type Encoder struct {
	name      string
	dim       int
	tokens    tokenizer
	tokensMax int // maximum number of tokens, including those that the tokenizer adds around a text
	model     network
}

// network computes the vectors of tokenized texts, like bert.Model.
type network interface {
	Embed(ctx context.Context, texts [][]uint32) ([][]float32, error)
}

// tokenizer splits texts into the tokens of a model. It identifies a token by its row in the
// model's table of token vectors.
type tokenizer struct {
	first, last []uint32 // the tokens that are added before and after every text
	rows        int      // the number of rows that the model's table must have
	// appendRows appends the rows of the tokens of a text. It stops soon after the length of dst
	// exceeds most.
	appendRows func(dst []uint32, text string, most int) []uint32
}

func newEncoder(name string, c bert.Config, model *bert.Model, tokens tokenizer, tokensMax int) (*Encoder, error) {
	e := &Encoder{name: name, dim: c.Size, tokens: tokens, tokensMax: min(tokensMax, c.Longest()), model: model}
	if around := len(tokens.first) + len(tokens.last); e.tokensMax <= around {
		return nil, fmt.Errorf("texts may have %d tokens, expected at least %d", e.tokensMax, around+1)
	}
	if tokens.rows > c.Tokens {
		return nil, fmt.Errorf("the tokenizer has %d tokens, config.json says %d", tokens.rows, c.Tokens)
	}
	return e, nil
}

// wordPieces returns the tokenizer of a vocabulary that has a token in each line, in the order of
// the model's rows.
func wordPieces(vocabulary string, s spelling) (tokenizer, error) {
	w, row := &wordPiece{spelling: s}, 0
	for line := range strings.Lines(vocabulary) {
		w.add(strings.TrimRight(line, "\r\n"), uint32(row))
		row++
	}
	var first, last, unknown uint32
	for token, row := range map[string]*uint32{"[CLS]": &first, "[SEP]": &last, "[UNK]": &unknown} {
		var found bool
		if *row, found = w.first[token]; !found {
			return tokenizer{}, fmt.Errorf("vocab.txt has no token %s", token)
		}
	}
	w.unknown = &unknown
	appendRows := func(dst []uint32, text string, most int) []uint32 {
		for text != "" && len(dst) <= most {
			before, special, after := w.cutSpecial(text)
			dst, _ = w.appendRows(dst, before, most)
			if special != "" {
				dst = append(dst, w.first[special])
			}
			text = after
		}
		return dst
	}
	return tokenizer{first: []uint32{first}, last: []uint32{last}, rows: row, appendRows: appendRows}, nil
}

// specialTokens are the tokens that Hugging Face's tokenizers recognize within a text, if they are
// written exactly like this.
var specialTokens = []string{"[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]"}

// cutSpecial cuts a text around its first special token. If it has none, special is empty.
func (w *wordPiece) cutSpecial(text string) (before, special, after string) {
	for i := range len(text) {
		if text[i] != '[' {
			continue
		}
		for _, token := range specialTokens {
			if _, known := w.first[token]; known && strings.HasPrefix(text[i:], token) {
				return text[:i], token, text[i+len(token):]
			}
		}
	}
	return text, "", ""
}

// Name returns the model's name.
func (e *Encoder) Name() string { return e.name }

// Dim returns the number of components.
func (e *Encoder) Dim() int { return e.dim }

// cutTexts counts texts with more tokens than their model reads.
var cutTexts atomic.Uint64

// CutTexts returns how many texts had more tokens than their model reads, since the program
// started. The vector of such a text only represents its beginning.
func CutTexts() uint64 { return cutTexts.Load() }

// Embed returns the vectors of texts. Each vector has length 1. Embed returns an error if a text
// has no words or symbols. Different processors may give slightly different vectors.
func (e *Encoder) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if err := checkTexts(texts); err != nil {
		return nil, err
	}
	tokens := make([][]uint32, len(texts))
	for i, text := range texts {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		rows, cut := e.read(text)
		if len(rows) == len(e.tokens.first) {
			return nil, nothingToEmbed(i)
		}
		if cut {
			cutTexts.Add(1)
		}
		tokens[i] = append(rows, e.tokens.last...)
	}
	return e.model.Embed(ctx, tokens)
}

// read returns the tokens that the model reads of a text, except for the closing tokens. cut is
// true if the text has more tokens.
func (e *Encoder) read(text string) (rows []uint32, cut bool) {
	most := e.tokensMax - len(e.tokens.last)
	rows = e.tokens.appendRows(slices.Clone(e.tokens.first), text, most)
	return rows[:min(len(rows), most)], len(rows) > most
}

// TokensMax implements Limit.
func (e *Encoder) TokensMax() int { return e.tokensMax }

// Truncates implements Limit.
func (e *Encoder) Truncates(text string) bool {
	_, cut := e.read(text)
	return cut
}
