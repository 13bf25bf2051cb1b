// Package embedding turns texts into vectors. It uses a table of token vectors, a sentence encoder,
// or an HTTP endpoint that the operator configures. It also caches recent results.
package embedding

import (
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
)

// Embedder turns texts into vectors. Any number of goroutines may call it.
type Embedder interface {
	// Name returns the name by which requests select the model.
	Name() string

	// Dim returns the number of components of every vector.
	Dim() int

	// Embed returns one vector of Dim components for each text, in the same order. The vectors
	// share no memory with each other. But later callers may get the same vectors, so callers must
	// not change them. If a text cannot be embedded, the whole call fails: with a *TextError that
	// identifies the text, or with a *api.Error if the Embedder cannot tell which text caused
	// the error. With an error, Embed may still return the vectors that it has finished; the others
	// are nil.
	Embed(ctx context.Context, texts []string) ([][]float32, error)
}

// textsMax is the maximum number of texts in a call. Each text may have up to
// api.MaxDocumentBytes.
const textsMax = api.MaxBatchPoints

// TextError is an error that concerns one text of a call.
type TextError struct {
	Index int // index of the text in the call
	Err   error
}

func (e *TextError) Error() string { return fmt.Sprintf("text %d %v", e.Index, e.Err) }

// Unwrap returns the *api.Error without the index.
func (e *TextError) Unwrap() error { return e.Err }

func nothingToEmbed(index int) error {
	return &TextError{index, api.Refuse(api.KindUnprocessable, api.CodeNothingToEmbed, "has nothing to embed")}
}

func checkTexts(texts []string) error {
	if len(texts) > textsMax {
		return api.Errorf(api.KindTooLarge, "%d texts to embed, at most %d are accepted at once",
			len(texts), textsMax)
	}
	for i, text := range texts {
		if len(text) > api.MaxDocumentBytes {
			return &TextError{i, api.Errorf(api.KindUnprocessable, "has %d bytes, at most %d are accepted",
				len(text), api.MaxDocumentBytes)}
		}
	}
	return nil
}
