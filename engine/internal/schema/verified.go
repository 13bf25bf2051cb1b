package schema

import (
	"context"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// verified is the model of a spec. It passes texts to the first of its candidates that matches the
// spec's fingerprint, and checks that the spec can store the vectors. Every text passes it.
type verified struct {
	Embedder   // the candidate that probably matches
	candidates []Embedder
	spec       *vectorindex.Spec
	name       string // the spec's name of the model, unless the text names another one
}

// verified implements For.
func (m Models) verified(d *api.Document, spec *vectorindex.Spec) (*verified, error) {
	v := &verified{spec: spec, name: spec.Model}
	own := spec.Fingerprint != nil && (d.Model == "" || strings.EqualFold(d.Model, spec.Model))
	named, err := m.named(d, spec)
	if err == nil {
		v.candidates = append(v.candidates, named)
	}
	for _, e := range slices.Backward(m) {
		sameLimit := e.TokensMax() == spec.TokensMax || e.TokensMax() == 0 || spec.TokensMax == 0
		if own && sameLimit && e.Dim() == spec.Dim && !strings.EqualFold(e.Name(), spec.Model) &&
			len(d.Options) == 0 && checkText(d) == nil {
			v.candidates = append(v.candidates, e)
		}
	}
	if len(v.candidates) == 0 {
		return nil, err
	}
	if !own {
		v.name = named.Name()
	}
	v.Embedder = v.candidates[max(slices.IndexFunc(v.candidates, v.matched), 0)]
	return v, nil
}

// Name implements Embedder.
func (v *verified) Name() string { return v.name }

// IsStatic reports whether a result of Models.For is a static model, which embeds a text in
// microseconds. Such an Embedder has a method IsStatic.
func IsStatic(e Embedder) bool {
	if v, ok := e.(*verified); ok {
		e = v.Embedder
	}
	m, ok := e.(interface{ IsStatic() bool })
	return ok && m.IsStatic()
}

// Embed implements Embedder.
func (v *verified) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	return v.embed(ctx, Embedder.Embed, texts)
}

// EmbedQueries implements Embedder.
func (v *verified) EmbedQueries(ctx context.Context, texts []string) ([][]float32, error) {
	return v.embed(ctx, Embedder.EmbedQueries, texts)
}

func (v *verified) embed(ctx context.Context, embed func(Embedder, context.Context, []string) ([][]float32, error),
	texts []string) ([][]float32, error) {
	e, err := v.find(ctx, true)
	if err != nil {
		return nil, err
	}
	vectors, err := embed(e, ctx, texts)
	if err != nil {
		return nil, err
	}
	if !v.matched(e) { // the call has shown that an endpoint has other weights
		return nil, v.mismatch()
	}
	if v.spec.Fingerprint.IsNormalized() {
		vectors = normalized(vectors)
	}
	for _, made := range vectors {
		if err := v.spec.CheckEmbedded(v.name, made); err != nil {
			return nil, err
		}
		if v.spec.Hidden && api.AllZeros(made) {
			return nil, api.Errorf(api.KindUnprocessable, "all components of its vector are 0")
		}
	}
	return vectors, nil
}

// normalized returns copies of vectors with length 1.
func normalized(vectors [][]float32) [][]float32 {
	copies := make([][]float32, len(vectors))
	for i, v := range vectors {
		copies[i] = slices.Clone(v)
		api.Normalize(copies[i])
	}
	return copies
}

// matched reports whether a model matched when it was last measured. Without a fingerprint, every
// model does.
func (v *verified) matched(e Embedder) bool {
	f, distance := v.spec.Fingerprint, v.spec.Distance
	if f.IsNormalized() {
		distance = api.Cosine
	}
	return f == nil || f.Matches(e.LastFingerprint(), distance)
}

// find returns a candidate that matches.
func (v *verified) find(ctx context.Context, recheck bool) (Embedder, error) {
	if v.matched(v.Embedder) {
		return v.Embedder, nil
	}
	var failure error
	for i, e := range v.candidates {
		if _, err := e.Fingerprint(ctx, recheck); err == nil && v.matched(e) {
			return e, nil
		} else if i == 0 { // the others are only guesses, and their errors would confuse
			failure = err
		}
	}

	if failure != nil {
		return nil, failure
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return nil, v.mismatch()
}

func (v *verified) mismatch() error {
	return api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
		"this server's model %q computes other vectors than the model that has embedded the texts of the collection (%q): "+
			"start the server with the former weights and prefixes, or change the model of the collection",
		v.candidates[0].Name(), v.spec.Model)
}

// Measure measures the models that may be the model of a spec, unless that was done before.
func (m Models) Measure(ctx context.Context, spec *vectorindex.Spec) {
	if v, err := m.verified(&api.Document{}, spec); err == nil {
		_, _ = v.find(ctx, false) // Problem has the result
	}
}

// Problem returns why this server refuses the texts of a spec with a fingerprint. It calls no
// model, and returns nil if the likeliest one was not measured yet.
func (m Models) Problem(spec *vectorindex.Spec) error {
	v, err := m.verified(&api.Document{}, spec)
	if err != nil {
		return err
	}
	if v.LastFingerprint() != nil && !v.matched(v.Embedder) {
		return v.mismatch()
	}
	return spec.CheckModel(spec.Model, spec.Fingerprint)
}
