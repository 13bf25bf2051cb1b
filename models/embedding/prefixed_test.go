package embedding

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// recorder keeps the texts that it gets.
type recorder struct {
	Embedder
	texts []string
}

func (r *recorder) Embed(_ context.Context, texts []string) ([][]float32, error) {
	r.texts = append(r.texts, texts...)
	return make([][]float32, len(texts)), nil
}

func TestPrefixed(t *testing.T) {
	r := &recorder{}
	p := Prefixed{Embedder: r, Query: "query: ", Passage: "passage: "}
	long := strings.Repeat("é", api.MaxDocumentBytes/2)
	for _, call := range []func() ([][]float32, error){
		func() ([][]float32, error) { return p.EmbedQueries(t.Context(), []string{"a", "b"}) },
		func() ([][]float32, error) { return p.Embed(t.Context(), []string{"c"}) },
		func() ([][]float32, error) { return Prefixed{Embedder: r}.EmbedQueries(t.Context(), []string{"d"}) },
		func() ([][]float32, error) { return p.Embed(t.Context(), []string{long}) },
	} {
		if _, err := call(); err != nil {
			t.Fatal(err)
		}
	}
	cut := "passage: " + long[:api.MaxDocumentBytes-10] // the last letter would not be whole
	if want := []string{"query: a", "query: b", "passage: c", "d", cut}; !slices.Equal(r.texts, want) {
		t.Errorf("the model got %.60q", r.texts)
	}
	var failed *TextError
	if _, err := p.Embed(t.Context(), []string{"a", " \n"}); !errors.As(err, &failed) || failed.Index != 1 {
		t.Errorf("a text without words: %v", err)
	}
}
