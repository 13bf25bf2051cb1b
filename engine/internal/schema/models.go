package schema

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/text"
)

// Embedder converts texts to dense vectors. It must be safe for concurrent use. Callers must not
// change the vectors that it returns.
type Embedder interface {
	Name() string // the model name in requests
	Dim() int
	// Embed returns the vectors of texts that are stored.
	Embed(ctx context.Context, texts []string) ([][]float32, error)
	// EmbedQueries returns the vectors of texts that are compared with stored ones.
	EmbedQueries(ctx context.Context, texts []string) ([][]float32, error)
	// TokensMax returns how many tokens of a text the model reads; 0: all of them, or unknown.
	TokensMax() int
	// Truncates reports whether Embed, or EmbedQueries, reads only the beginning of a text.
	Truncates(text string, query bool) bool
	// Fingerprint tells what the model computes. With recheck, a model that can change looks again.
	Fingerprint(ctx context.Context, recheck bool) (api.ModelFingerprint, error)
	// LastFingerprint does not wait for the model. It returns nil if the fingerprint is not known yet.
	LastFingerprint() api.ModelFingerprint
}

// bm25Model is the name of the model that makes sparse vectors of texts. The case of the name does
// not matter.
const bm25Model = "qdrant/bm25"

// modelsKept is how many BM25 models are cached. They differ in their options.
const modelsKept = 64

var bm25s = func() *lru.Cache[string, *text.BM25] {
	c, err := lru.New[string, *text.BM25](modelsKept)
	if err != nil {
		panic(err) // New only fails if the size is not positive
	}
	return c
}()

// SparseVector converts the text of a query or of a point to a sparse vector.
func SparseVector(d *api.Document, query bool) (api.Vector, error) {
	if d.Model != "" && !strings.EqualFold(d.Model, bm25Model) {
		return api.Vector{}, api.Errorf(api.KindUnsupported,
			"model %q makes no sparse vectors here, only Qdrant/bm25 does", d.Model)
	}
	if err := checkText(d); err != nil {
		return api.Vector{}, err
	}
	m, err := modelOf(d.Options)
	if err != nil {
		return api.Vector{}, err
	}
	vectorize := m.Document
	if query {
		vectorize = m.Query
	}
	indices, values := vectorize(d.Text)
	return api.Sparse(indices, values), nil
}

func checkText(d *api.Document) error {
	if len(d.Text) > api.MaxDocumentBytes {
		return api.Errorf(api.KindUnprocessable, "text: %d bytes, at most %d are accepted",
			len(d.Text), api.MaxDocumentBytes)
	}
	return nil
}

// Models are the models that make dense vectors. If several make vectors of the same size, the last
// one is the default.
type Models []Embedder

// Default returns the name of the model that makes vectors of a size, or "" if there is none.
func (m Models) Default(size int) string {
	for _, e := range slices.Backward(m) {
		if e.Dim() == size {
			return e.Name()
		}
	}
	return ""
}

// Choose sets the model of new vectors: the default one for their size. It also sets the model's
// limit.
func (m Models) Choose(v *api.VectorParams) {
	v.Model, v.TokensMax, v.Fingerprint = m.Default(v.Size), 0, nil
	v.Label, v.Next = "", nil
	if at := m.index(v.Model); at >= 0 {
		v.TokensMax = m[at].TokensMax()
	}
}

// ChooseAll returns the configuration after Choose was called for each name of dense vectors
// that has no model yet.
func (m Models) ChooseAll(c api.CollectionConfig) api.CollectionConfig {
	c.Params.Vectors = maps.Clone(c.Params.Vectors)
	for name, v := range c.Params.Vectors {
		if v.Model == "" {
			m.Choose(&v)
		}
		c.Params.Vectors[name] = v
	}
	return c
}

// Describe moves the models from info.Config, which has the form of Qdrant's API, to info.Models.
func (m Models) Describe(info *api.CollectionInfo) {
	info.Models = info.Config.Models()
	for name, model := range info.Models {
		if at := m.index(model.Name); at >= 0 { // a collection of a ledger may have stored no limit
			model.TokensMax = cmp.Or(model.TokensMax, m[at].TokensMax())
			info.Models[name] = model
		}
	}
	_ = info.Config.SetModels(nil) // cannot fail without models
}

// Named returns the model with a name.
func (m Models) Named(name string) (Embedder, error) {
	if at := m.index(name); at >= 0 {
		return m[at], nil
	}
	return nil, m.unknown(name)
}

func (m Models) unknown(name string) error {
	return api.Errorf(api.KindUnsupported, "the server has no model %q for dense vectors, expected one of %s", name, m.names())
}

func (m Models) index(name string) int {
	return slices.IndexFunc(m, func(e Embedder) bool { return strings.EqualFold(e.Name(), name) })
}

// Truncated returns the number of texts in checked points that are longer than their model reads.
// The function specOf returns the spec of a vector name.
func (m Models) Truncated(points []api.Point, specOf func(name string) (*vectorindex.Spec, error)) (n int) {
	for i := range points {
		for _, v := range points[i].Vectors {
			if v.Kind != api.TextVector {
				continue
			}
			// If there is an error, embedding the text reports it.
			if spec, err := specOf(v.Name); err == nil && spec.Kind != api.SparseVector {
				if e, err := m.For(v.Text, spec); err == nil && e.Truncates(v.Text.Text, false) {
					n++
				}
			}
		}
	}
	return n
}

// For chooses the model for a text: the model that the Document names, or else the model of the
// spec, or else the default model for the spec's dimension. It returns an error if the model's
// vectors have another dimension, or if the model of the spec now has another limit.
//
// If the spec has a fingerprint, the result embeds texts only with a model that matches it. For the
// model of the spec, that may be one with another name. The result never returns vectors that the
// datatype of the spec cannot hold.
func (m Models) For(d *api.Document, spec *vectorindex.Spec) (Embedder, error) {
	return m.verified(d, spec)
}

// named is For without regard to fingerprints.
func (m Models) named(d *api.Document, spec *vectorindex.Spec) (Embedder, error) {
	name := cmp.Or(d.Model, spec.Model, m.Default(spec.Dim))
	at := m.index(name)
	switch {
	case name == "":
		return nil, api.Errorf(api.KindInvalid,
			"text: no model makes vectors of %d components: give the vector, or use a collection that fits one of the models %s",
			spec.Dim, m.names())
	case at < 0 && d.Model == "":
		return nil, api.Errorf(api.KindUnsupported,
			"text: model %q embeds the texts of this collection, and the server was started without it: "+
				"load it with --embed-model or --old-embed-model, or run vectord change-model with one of %s", name, m.names())
	case at < 0:
		return nil, m.unknown(name)
	case m[at].Dim() != spec.Dim:
		return nil, api.Errorf(api.KindInvalid,
			"Vector dimension error: expected dim: %d, got %d, which model %q makes", spec.Dim, m[at].Dim(), name)
	case d.Model == "" && spec.TokensMax != 0 && m[at].TokensMax() != spec.TokensMax:
		return nil, api.Errorf(api.KindUnsupported,
			"text: this collection needs model %q with a limit of %d tokens, and the server's has %d: "+
				"restore its max_seq_length, or name the model to use it anyway", name, spec.TokensMax, m[at].TokensMax())
	case len(d.Options) > 0:
		return nil, api.Errorf(api.KindUnsupported, "options: model %q has none", name)
	}
	return m[at], checkText(d)
}

// All returns all models, including the one that makes sparse vectors.
func (m Models) All() []api.TextModel {
	all := make([]api.TextModel, 0, len(m)+1)
	for _, e := range m {
		all = append(all, api.TextModel{Name: e.Name(), Size: e.Dim(), TokensMax: e.TokensMax(),
			Default: m.Default(e.Dim()) == e.Name()})
	}
	return append(all, api.TextModel{Name: "Qdrant/bm25", Default: true})
}

func (m Models) names() string {
	var names []string
	for _, e := range m {
		names = append(names, e.Name())
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// TextBatch collects texts for their models, and functions that store the resulting vectors.
type TextBatch struct {
	Queries bool // the texts are compared with stored ones

	byModel map[modelKey]*modelTexts
}

// modelKey keeps models apart that have the same name in two specs.
type modelKey struct {
	name string
	spec *vectorindex.Spec // nil: the name is enough
}

type modelTexts struct {
	embedder Embedder
	texts    []string
	into     []func(vector []float32)
}

// Add adds a text for a model. Embed later passes the text's vector to the given callback.
func (t *TextBatch) Add(e Embedder, text string, into func(vector []float32)) {
	if t.byModel == nil {
		t.byModel = map[modelKey]*modelTexts{}
	}
	key := modelKey{name: e.Name()}
	if v, ok := e.(*verified); ok {
		key.spec = v.spec
	}
	b := t.byModel[key]
	if b == nil {
		b = &modelTexts{embedder: e}
		t.byModel[key] = b
	}
	b.texts, b.into = append(b.texts, text), append(b.into, into)
}

// Embed sends the texts to their models.
func (t *TextBatch) Embed(ctx context.Context) error {
	for _, b := range t.byModel {
		embed := b.embedder.Embed
		if t.Queries {
			embed = b.embedder.EmbedQueries
		}
		vectors, err := embed(ctx, b.texts)
		if err != nil {
			return fmt.Errorf("model %q: %w", b.embedder.Name(), err)
		}
		if len(vectors) != len(b.texts) {
			return fmt.Errorf("model %q made %d vectors of %d texts", b.embedder.Name(), len(vectors), len(b.texts))
		}
		for i, v := range vectors {
			b.into[i](v)
		}
	}
	return nil
}

func modelOf(options json.RawMessage) (*text.BM25, error) {
	if m, ok := bm25s.Get(string(options)); ok {
		return m, nil
	}
	params := text.DefaultBM25Params()
	if len(options) > 0 {
		if err := json.Unmarshal(options, &params); err != nil {
			return nil, api.Errorf(api.KindInvalid, "options: %v", err)
		}
	}
	m, err := text.NewBM25(params)
	if err != nil {
		return nil, err
	}
	bm25s.Add(string(options), m)
	return m, nil
}

// Vector returns a vector that contains a text instead of components. The vector also names the
// model that will convert the text.
func (m Models) Vector(spec *vectorindex.Spec, text, model string) (*api.Vector, error) {
	d := &api.Document{Text: text, Model: model}
	switch spec.Kind {
	case api.SparseVector:
		d.Model = cmp.Or(model, bm25Model)
	case api.MultiVector:
		return nil, api.Errorf(api.KindUnsupported, "vector: missing, and no model makes a %s of a text", spec.Kind)
	default:
		e, err := m.For(d, spec)
		if err != nil {
			return nil, err
		}
		d.Model = e.Name()
	}
	return &api.Vector{Kind: api.TextVector, Text: d}, nil
}
