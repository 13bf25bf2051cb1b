package affinity

import (
	"context"
	"slices"

	"github.com/vectord/vectord"
)

// VectorsOf returns all vectors of an agent, including its embedded texts, with length 1.
// The function embed makes vectors with size components; nil: there is no model.
func VectorsOf(ctx context.Context, config *vectord.AgentConfig, size int,
	embed func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error)) ([][]float32, error) {

	vectors := slices.Clone(config.Vectors)
	if len(config.Texts) > 0 {
		if embed == nil {
			return nil, vectord.Errorf(vectord.KindInvalid, "texts: there is no model that makes vectors of them")
		}
		texts := Phrases(config.Texts, vectord.MaxAgentVectors-len(config.Vectors))
		embedded, err := embed(ctx, slices.Concat(texts...), size, false)
		if err != nil {
			return nil, err
		}
		vague, err := embed(ctx, VagueRequests, size, true)
		if err != nil {
			return nil, err
		}
		vectors = append(vectors, Blend(texts, embedded, vague)...)
	}
	for i := range vectors {
		v, ok := Normalize(vectors[i])
		if !ok {
			return nil, vectord.Errorf(vectord.KindUnprocessable, "vectors[%d]: has no direction", i)
		}
		vectors[i] = v
	}
	return vectors, nil
}
