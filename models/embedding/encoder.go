package embedding

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/yield"
	"github.com/vectord/vectord/models/embedding/bert"
)

// Encoder embeds texts with a sentence encoder (Reimers and Gurevych, Sentence-BERT, EMNLP 2019).
// Unlike Static, it understands word order and context. It takes about a hundred times as long as
// Static.
type Encoder struct {
	name      string
	dim       int // if the last module makes more components, Embed drops the rest
	tokens    tokenizer
	tokensMax int                                        // maximum number of tokens, including those that the tokenizer adds around a text
	model     func(context.Context) (*bert.Model, error) // returns the weights, once they are loaded
	modules   []func([]float32) []float32                // change the model's vectors, one after the other
	// If skipsPrompt is true, the part of a text before promptEnd is a prompt. The model reads it,
	// but its tokens are left out of the text's vector.
	skipsPrompt bool

	gate  *admission.Gate // nil: each call uses all cores
	speed *admission.TextSpeed
}

// Behind returns an encoder with the same weights, whose calls wait at a gate.
func (e *Encoder) Behind(gate *admission.Gate) *Encoder {
	queued := *e
	queued.gate, queued.speed = gate, new(admission.TextSpeed)
	return &queued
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
// returns an error if a text has no words or symbols, and the errors of admission.Gate.Embed.
// Different processors may give slightly different vectors.
func (e *Encoder) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if e.gate == nil {
		e = e.Behind(admission.New(runtime.GOMAXPROCS(0), nil))
	}
	tokens, cut, err := e.tokenize(ctx, texts)
	if err != nil {
		return nil, err
	}
	model, err := e.model(ctx)
	if err != nil {
		return nil, err
	}
	passes := bert.Passes(tokens)
	sizes, firsts := make([]int, len(passes)), make([]int, len(passes)+1)
	for i, pass := range passes {
		firsts[i+1] = firsts[i] + len(pass)
		for _, text := range pass {
			sizes[i] += model.Work(text)
		}
	}
	vectors := make([][]float32, len(texts))
	err = e.gate.Embed(ctx, admission.TextJob{Speed: e.speed, Tokens: sizes, Run: func(pass int, step func()) bool {
		made := model.Embed(passes[pass], func() bool {
			step()
			return ctx.Err() == nil
		})
		for i, v := range made {
			vectors[firsts[pass]+i] = e.finish(v)
			if cut[firsts[pass]+i] {
				cutTexts.Add(1)
			}
		}
		return made != nil
	}})
	if api.KindOf(err) == api.KindOverloaded {
		err = notAdmitted{err}
	} else if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the finished vectors are kept, so repeat the request, or raise its timeout: %w", err)
	}
	return vectors, err
}

// notAdmitted is a refusal of the gate. A call with fewer texts or more time may be admitted.
type notAdmitted struct{ error }

func (e notAdmitted) Unwrap() error { return e.error }

// tokenize returns the input of the model, and which texts have more tokens than it reads.
func (e *Encoder) tokenize(ctx context.Context, texts []string) (tokens []bert.Text, cut []bool, err error) {
	if err := checkTexts(texts); err != nil {
		return nil, nil, err
	}
	tokens, cut = make([]bert.Text, len(texts)), make([]bool, len(texts))
	var pace yield.Pace
	for i, text := range texts {
		pace.Next()
		if ctx.Err() != nil {
			return nil, nil, ctx.Err()
		}
		var rows []uint32
		rows, cut[i] = e.read(text)
		if len(rows) == len(e.tokens.first) || strings.TrimSpace(text) == "" { // BPE has tokens for white space
			return nil, nil, nothingToEmbed(i)
		}
		tokens[i].Tokens = append(rows, e.tokens.last...)
		if prompt, _, found := strings.Cut(text, promptEnd); e.skipsPrompt && found && prompt != "" {
			promptRows, _ := e.read(prompt)
			tokens[i].Prompt = min(len(promptRows), len(tokens[i].Tokens)-1)
		}
	}
	return tokens, cut, nil
}

// finish passes a vector of the model through the modules.
func (e *Encoder) finish(v []float32) []float32 {
	for _, apply := range e.modules {
		v = apply(v)
	}
	return v[:e.dim:e.dim] // like sentence-transformers, it does not normalize again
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

// CountTokens returns how many tokens the model reads of a text, and whether the text has more. The
// number includes the tokens that the tokenizer adds.
func (e *Encoder) CountTokens(text string) (read int, truncated bool) {
	rows, cut := e.read(text)
	return len(rows) + len(e.tokens.last), cut
}
