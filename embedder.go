package vectord

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/models/embedding"
)

// checkEmbedder wraps a program's own model. The database trusts the vectors of its models and
// caches them, so the wrapper checks and copies them.
func checkEmbedder(model embedding.Embedder) (embedding.Embedder, error) {
	if err := api.CheckLabel("name of the embedder", model.Name()); err != nil {
		return nil, err
	}
	if err := api.CheckRange("dimension of the embedder", model.Dim(), 1, api.MaxDimension); err != nil {
		return nil, err
	}
	return checkedEmbedder{model}, nil
}

type checkedEmbedder struct{ embedding.Embedder }

func (e checkedEmbedder) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	vectors, err := e.Embedder.Embed(ctx, slices.Clone(texts))
	if err != nil {
		return nil, err
	}
	if len(vectors) != len(texts) {
		return nil, fmt.Errorf("the embedder has returned %d vectors for %d texts", len(vectors), len(texts))
	}
	vectors = arguments.Clone(vectors)
	for i, values := range vectors {
		v := api.Dense(values)
		if err := v.Check("", api.DenseVector, e.Dim()); err != nil {
			return nil, fmt.Errorf("the embedder has returned a wrong vector for text %d: %w", i, err)
		}
		if api.AllZeros(values) {
			return nil, fmt.Errorf("the embedder has returned only zeros for text %d", i)
		}
	}
	return vectors, nil
}
