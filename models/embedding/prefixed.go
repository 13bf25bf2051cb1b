package embedding

import (
	"context"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
)

// Prefixed adds prefixes to the texts of a model. Some models were trained with a prefix before
// each text, for example "query: " before queries, and "passage: " before the passages that answer
// them. Without these prefixes, searches find less.
type Prefixed struct {
	Embedder
	Query, Passage string // "": none
	Limit          Limit  // nil: the model reads whole texts, or its limit is unknown
	Queued         bool   // the Embedder is an Encoder behind a gate

	marksPrompt bool // the Embedder needs promptEnd after the prefix
}

// Behind returns the model behind a gate if it is an Encoder, and unchanged otherwise.
func (p Prefixed) Behind(gate *admission.Gate) Prefixed {
	if e, ok := p.Embedder.(*Encoder); ok {
		p.Embedder, p.Queued = e.Behind(gate), true
	}
	return p
}

// promptEnd tells an Encoder where the prefix of a text ends. It is a part of the text, so that a
// Cache in between keeps a query apart from a passage that begins with the same words.
const promptEnd = "\x00"

func (p Prefixed) prefix(query bool) string {
	prefix := p.Passage
	if query {
		prefix = p.Query
	}
	if p.marksPrompt {
		prefix += promptEnd
	}
	return prefix
}

// Limit describes a model that reads only the first tokens of a text.
type Limit interface {
	TokensMax() int
	Truncates(text string) bool // whether the text has more tokens
}

// TokensMax returns how many tokens of a text the model reads, or 0 if there is no Limit.
func (p Prefixed) TokensMax() int {
	if p.Limit == nil {
		return 0
	}
	return p.Limit.TokensMax()
}

// Truncates reports whether the model reads only the beginning of a passage or a query.
func (p Prefixed) Truncates(text string, query bool) bool {
	return p.Limit != nil && p.Limit.Truncates(p.prefix(query)+text)
}

// Embed returns the vectors of passages, the texts that queries search for.
func (p Prefixed) Embed(ctx context.Context, passages []string) ([][]float32, error) {
	return p.embed(ctx, p.prefix(false), passages)
}

// EmbedQueries returns the vectors of queries. They go before waiting passages.
func (p Prefixed) EmbedQueries(ctx context.Context, queries []string) ([][]float32, error) {
	return p.embed(admission.AsQuery(ctx), p.prefix(true), queries)
}

func (p Prefixed) embed(ctx context.Context, prefix string, texts []string) ([][]float32, error) {
	if prefix == "" {
		return p.Embedder.Embed(ctx, texts)
	}
	if err := checkTexts(texts); err != nil {
		return nil, err
	}
	with := make([]string, len(texts))
	for i, text := range texts {
		if strings.TrimSpace(text) == "" {
			return nil, nothingToEmbed(i)
		}
		with[i] = withPrefix(prefix, text)
	}
	return p.Embedder.Embed(ctx, with)
}

func withPrefix(prefix, text string) string {
	text = prefix + text
	if len(text) > api.MaxDocumentBytes { // no model reads that far
		return strings.ToValidUTF8(text[:api.MaxDocumentBytes], "")
	}
	return text
}
