package embedding

import (
	"context"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file embeds texts for clients that keep the vectors themselves. They were written for other
// model servers, so they rarely say what a text is for, and expect a vector for any text.

// Role says what a text is for, and so which prefix it gets.
type Role uint8

// The roles.
const (
	// AnyRole makes a text a passage, unless it begins with the model's prefix for queries. No text
	// gets a prefix twice. Passages are the better guess because they are stored: a client that
	// learns to mark its queries later can keep its vectors.
	AnyRole Role = iota
	PassageRole
	QueryRole
)

const (
	// blankText stands for a text without a visible character, such as an empty page of a PDF. The
	// models refuse those, which would fail all other texts of the call.
	blankText = "."

	// bytesPerToken estimates the tokens of a model whose tokenizer does not count them.
	bytesPerToken = 4
)

// tokenCounter is a Limit that can count tokens.
type tokenCounter interface {
	CountTokens(text string) (read int, truncated bool)
}

// EmbedAs returns the vectors of texts with a role. Unlike EmbedQueries, it leaves their priority
// to ctx.
func (m *Identified) EmbedAs(ctx context.Context, role Role, texts []string) ([][]float32, error) {
	if err := checkTexts(texts); err != nil {
		return nil, err
	}

	inputs := make([]string, len(texts))
	for i, text := range texts {
		inputs[i] = m.input(role, text)
	}
	return m.repeatIfChanged(ctx, m.Embedder.Embed, inputs)
}

// CountTokens returns how many tokens EmbedAs reads of a text, and whether the text has more. For
// endpoints and the static model, the number is an estimate.
func (p Prefixed) CountTokens(role Role, text string) (read int, truncated bool) {
	if counter, ok := p.Limit.(tokenCounter); ok {
		return counter.CountTokens(p.input(role, text))
	}
	return (len(text) + bytesPerToken - 1) / bytesPerToken, false
}

// input returns what the model gets for a text.
func (p Prefixed) input(role Role, text string) string {
	if role == AnyRole {
		role, text = p.cutPrefix(text)
	}
	if !strings.ContainsFunc(text, isVisible) {
		text = blankText
	}
	return withPrefix(p.prefix(role == QueryRole), text)
}

// cutPrefix returns the role that the beginning of a text names, and the rest of the text.
func (p Prefixed) cutPrefix(text string) (Role, string) {
	if rest, found := strings.CutPrefix(text, p.Query); found && p.Query != "" {
		return QueryRole, rest
	}
	return PassageRole, strings.TrimPrefix(text, p.Passage)
}

func isVisible(r rune) bool {
	return r != utf8.RuneError && unicode.In(r, unicode.Letter, unicode.Number, unicode.Punct, unicode.Symbol)
}
