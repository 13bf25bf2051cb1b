package embedding

import (
	"context"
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
	dim       int // if the last module makes more components, Embed drops the rest
	tokens    tokenizer
	tokensMax int // maximum number of tokens, including those that the tokenizer adds around a text
	model     network
	modules   []func([]float32) []float32 // change the model's vectors, one after the other
	// If skipsPrompt is true, the part of a text before promptEnd is a prompt. The model reads it,
	// but its tokens are left out of the text's vector.
	skipsPrompt bool
}

// network computes the vectors of tokenized texts, like bert.Model.
type network interface {
	Embed(ctx context.Context, texts []bert.Text) ([][]float32, error)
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

// Embed returns the vectors of texts. Whether they have length 1 depends on the model. Embed
// returns an error if a text has no words or symbols. Different processors may give slightly
// different vectors.
func (e *Encoder) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if err := checkTexts(texts); err != nil {
		return nil, err
	}
	tokens := make([]bert.Text, len(texts))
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
		tokens[i].Tokens = append(rows, e.tokens.last...)
		if prompt, _, found := strings.Cut(text, promptEnd); e.skipsPrompt && found && prompt != "" {
			promptRows, _ := e.read(prompt)
			tokens[i].Prompt = min(len(promptRows), len(tokens[i].Tokens)-1)
		}
	}
	vectors, err := e.model.Embed(ctx, tokens)
	if err != nil {
		return nil, err
	}
	for i, v := range vectors {
		for _, apply := range e.modules {
			v = apply(v)
		}
		vectors[i] = v[:e.dim:e.dim] // like sentence-transformers, it does not normalize again
	}
	return vectors, nil
}

// read returns the tokens that the model reads of a text, except for the closing tokens. cut is
// true if the text has more tokens.
func (e *Encoder) read(text string) (rows []uint32, cut bool) {
	if e.skipsPrompt {
		text = strings.Replace(text, promptEnd, "", 1)
	}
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
