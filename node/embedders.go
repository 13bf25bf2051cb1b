package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/models/embedding"
)

// builtIn is a model that is part of the program. It is loaded when the first text comes, because
// most servers only get vectors.
type builtIn struct {
	name string
	dim  int
	load func() embedding.Embedder
	// fetching is called when a text waits for the model to be downloaded.
	fetching func()
}

// Name implements embedding.Embedder.
func (b builtIn) Name() string { return b.name }

// Dim implements embedding.Embedder.
func (b builtIn) Dim() int { return b.dim }

// Embed implements embedding.Embedder.
func (b builtIn) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	return b.load().Embed(embedding.WithFetchNotice(ctx, b.fetching), texts)
}

// miniLMLimit is the limit of the built-in encoder. TokensMax does not load the encoder.
type miniLMLimit struct{}

func (miniLMLimit) TokensMax() int             { return embedding.MiniLMTokens }
func (miniLMLimit) Truncates(text string) bool { return embedding.MiniLM().Truncates(text) }

func (miniLMLimit) CountTokens(text string) (read int, truncated bool) {
	return embedding.MiniLM().CountTokens(text)
}

func builtInModels(gate *admission.Gate, logger *slog.Logger) []embedding.Prefixed {
	fetching := sync.OnceFunc(func() { logger.Info("downloading the embedding model", "model", embedding.MiniLMModel) })
	static := func() embedding.Embedder { return embedding.StaticMiniLM() }
	encoder := sync.OnceValue(func() embedding.Embedder { return embedding.MiniLM().Behind(gate) })
	return []embedding.Prefixed{
		{Embedder: builtIn{embedding.StaticModel, embedding.StaticDim, static, fetching}},
		{Embedder: builtIn{embedding.MiniLMModel, embedding.MiniLMDim, encoder, fetching}, Limit: miniLMLimit{}, Queued: true},
	}
}

// embedders returns the models of a node, each with a cache. These are the built-in models, and the
// operator's present and old models if there are any. All encoders share the gate.
func embedders(own, old embedding.Prefixed, gate *admission.Gate, logger *slog.Logger,
	metrics prometheus.Registerer) ([]*embedding.Identified, error) {
	var behind []embedding.Prefixed
	sameName := func(a, b embedding.Prefixed) bool { return b.Embedder != nil && strings.EqualFold(a.Name(), b.Name()) }
	if old.Embedder != nil && sameName(old, own) {
		return nil, fmt.Errorf("the old and the present embedding model are both called %q: rename one of them", old.Name())
	}
	for _, e := range builtInModels(gate, logger) {
		if sameName(e, old) {
			e, old = old, embedding.Prefixed{}
		}
		if !sameName(e, own) {
			behind = append(behind, e)
		}
	}
	if old.Embedder != nil {
		behind = slices.Insert(behind, 0, old) // the last model of a size is its default
	}
	if own.Embedder != nil {
		behind = append(behind, own)
	}
	var caches []*embedding.Cache
	var models []*embedding.Identified
	for _, e := range behind {
		m, err := embedding.Identify(e.Behind(gate), logger)
		if err != nil {
			return nil, err
		}
		caches, models = append(caches, m.Cache), append(models, m)
	}
	if metrics != nil {
		metrics.MustRegister(embeddingCollector(caches))
	}
	return models, nil
}

// Models returns the models that make dense vectors. The last one is the operator's, or else the
// built-in encoder.
func (n *Node) Models() []*embedding.Identified { return n.models }

// forEngine returns the models as the engine takes them.
func forEngine(models []*embedding.Identified) (all []engine.Embedder) {
	for _, m := range models {
		all = append(all, m)
	}
	return all
}

// routingModels embed the texts of tasks and agents. A queue uses the last model whose dimension
// matches its vectors. The last models in the list are embedding.MiniLM and, after it, the
// operator's model.
type routingModels []engine.Embedder

// of returns the model for vectors of a size, or nil if there is none. Size 0 matches any model.
func (r routingModels) of(size int) engine.Embedder {
	for _, m := range slices.Backward(r) {
		if size == 0 || m.Dim() == size {
			return m
		}
	}
	return nil
}

// Embed implements scheduler.Embedder.
func (r routingModels) Embed(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
	switch m := r.of(size); {
	case m == nil:
		return nil, api.Errorf(api.KindInvalid,
			"text: the vectors of the queue have %d components, and no model makes such vectors: start the server with "+
				"the former model as --old-embed-model, or set the queue's routing.vector_size to %d", size, r.of(0).Dim())
	case queries:
		return m.EmbedQueries(ctx, texts)
	default:
		return m.Embed(admission.AsQuery(ctx), texts) // an agent's registration must not wait for an import
	}
}

// Fingerprint implements scheduler.Embedder.
func (r routingModels) Fingerprint(ctx context.Context, size int) (api.ModelFingerprint, error) {
	return r.of(size).Fingerprint(ctx, false)
}

// Truncates implements scheduler.Embedder.
func (r routingModels) Truncates(text string, size int) bool {
	m := r.of(size)
	return m != nil && m.Truncates(text, true)
}

// embeddingCollector exports the statistics of the models' caches.
type embeddingCollector []*embedding.Cache

var (
	embeddedTexts = prometheus.NewDesc("vectord_embedding_texts_total",
		"Texts to embed: hit were in the cache, joined were being embedded already, miss went to the model.",
		[]string{"model", "found"}, nil)
	embeddingEvictions = prometheus.NewDesc("vectord_embedding_cache_evictions_total",
		"Vectors dropped to make room.", []string{"model"}, nil)
	embeddingEntries = prometheus.NewDesc("vectord_embedding_cache_entries", "Vectors in the cache.",
		[]string{"model"}, nil)
	embeddingCut = prometheus.NewDesc("vectord_embedding_cut_texts_total",
		"Texts that were longer than their model reads.", nil, nil)
	embeddingBytes = prometheus.NewDesc("vectord_embedding_cache_bytes", "Memory of the vectors in the cache.",
		[]string{"model"}, nil)
)

// Describe implements prometheus.Collector.
func (embeddingCollector) Describe(descs chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{embeddedTexts, embeddingEvictions, embeddingEntries, embeddingBytes,
		embeddingCut} {
		descs <- d
	}
}

// Collect implements prometheus.Collector.
func (c embeddingCollector) Collect(values chan<- prometheus.Metric) {
	values <- prometheus.MustNewConstMetric(embeddingCut, prometheus.CounterValue, float64(embedding.CutTexts()))
	for _, cache := range c {
		s := cache.Stats()
		send := func(d *prometheus.Desc, kind prometheus.ValueType, value float64, labels ...string) {
			values <- prometheus.MustNewConstMetric(d, kind, value, append([]string{cache.Name()}, labels...)...)
		}
		send(embeddedTexts, prometheus.CounterValue, float64(s.Hits), "hit")
		send(embeddedTexts, prometheus.CounterValue, float64(s.Joined), "joined")
		send(embeddedTexts, prometheus.CounterValue, float64(s.Misses), "miss")
		send(embeddingEvictions, prometheus.CounterValue, float64(s.Evictions))
		send(embeddingEntries, prometheus.GaugeValue, float64(s.Entries))
		send(embeddingBytes, prometheus.GaugeValue, float64(s.Bytes))
	}
}
