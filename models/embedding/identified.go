package embedding

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
)

// fingerprintTexts are embedded for a fingerprint, first as passages and then as queries. The first
// is short, so that a prefix changes its vector much. Collections store the result, so these texts
// must never change.
var fingerprintTexts = []string{"garden", "Which train leaves for Zürich at 7:45? Please refund my payment."}

// recheckInterval is the least time between two measurements that callers ask for.
const recheckInterval = time.Second

// Identified is a model with a cache and a fingerprint.
//
// A model in this process is measured once. An endpoint may get other weights at any time, so each
// call sends it the first of fingerprintTexts as well. If that vector has changed, the call is
// repeated with an empty cache and a new fingerprint. So a caller that gets the same fingerprint
// before and after Embed knows which weights have made its vectors.
type Identified struct {
	Prefixed // its Embedder is Cache
	Cache    *Cache

	direct    Prefixed // without the cache
	remote    bool
	logger    *slog.Logger
	measuring chan struct{}               // has an element while a measurement runs
	last      atomic.Pointer[measurement] // nil: not measured yet
}

type measurement struct {
	fingerprint api.ModelFingerprint
	first       api.ModelFingerprint // of the first text alone
	at          time.Time
}

// Identify adds a cache and a fingerprint to a model. It does not call the model.
func Identify(model Prefixed, logger *slog.Logger) (m *Identified, err error) {
	m = &Identified{Prefixed: model, direct: model, logger: logger, measuring: make(chan struct{}, 1)}
	behind := model.Embedder
	if _, m.remote = behind.(*HTTP); m.remote {
		behind = watched{behind, m}
	}
	if m.Cache, err = NewCache(behind, CacheOptions{}); err != nil {
		return nil, err
	}
	m.Embedder = m.Cache // texts in the cache include their prefixes, so queries and passages stay apart
	return m, nil
}

// IsStatic reports whether the model is the built-in table, which embeds a text in microseconds.
func (m *Identified) IsStatic() bool { return !m.remote && m.Name() == StaticModel }

// LastFingerprint returns the result of the last measurement, or nil if there was none.
func (m *Identified) LastFingerprint() api.ModelFingerprint {
	if last := m.last.Load(); last != nil {
		return last.fingerprint
	}
	return nil
}

// Fingerprint returns the fingerprint, which the first call measures. With recheck, an endpoint is
// measured again, unless that has just happened.
func (m *Identified) Fingerprint(ctx context.Context, recheck bool) (api.ModelFingerprint, error) {
	last := m.last.Load()
	if last == nil || recheck && m.remote && time.Since(last.at) >= recheckInterval {
		if err := m.measure(ctx, last); err != nil {
			return nil, err
		}
	}
	return m.LastFingerprint(), nil
}

// measure replaces a measurement, unless another caller has done so.
func (m *Identified) measure(ctx context.Context, old *measurement) error {
	select {
	case m.measuring <- struct{}{}:
		defer func() { <-m.measuring }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if m.last.Load() != old {
		return nil
	}
	passages, err := m.direct.Embed(admission.AsQuery(ctx), fingerprintTexts) // queries may wait for it
	queries := passages
	if err == nil && m.Query != m.Passage {
		queries, err = m.direct.EmbedQueries(ctx, fingerprintTexts)
	}
	if err != nil {
		return err
	}
	now := &measurement{api.NewModelFingerprint(slices.Concat(passages, queries)), api.NewModelFingerprint(passages[:1]), time.Now()}
	if old != nil && old.fingerprint.Matches(now.fingerprint, api.Dot) {
		now.fingerprint, now.first = old.fingerprint, old.first // so that small steps add up
	} else if old != nil {
		m.logger.Warn("the embedding endpoint now computes other vectors", "model", m.Name())
		m.Cache.clear()
	}
	m.last.Store(now)
	return nil
}

// Embed returns the vectors of passages.
func (m *Identified) Embed(ctx context.Context, passages []string) ([][]float32, error) {
	return m.repeatIfChanged(ctx, m.Prefixed.Embed, passages)
}

// EmbedQueries returns the vectors of queries.
func (m *Identified) EmbedQueries(ctx context.Context, queries []string) ([][]float32, error) {
	return m.repeatIfChanged(ctx, m.Prefixed.EmbedQueries, queries)
}

var errWeightsChanged = api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
	"the embedding endpoint keeps computing different vectors for the same text: does it serve several models?")

type embedFunc func(context.Context, []string) ([][]float32, error)

func (m *Identified) repeatIfChanged(ctx context.Context, embed embedFunc, texts []string) ([][]float32, error) {
	vectors, err := m.inBatches(ctx, embed, texts)
	if errors.Is(err, errWeightsChanged) {
		return m.inBatches(ctx, embed, texts)
	}
	return vectors, err
}

// batchTexts is the number of texts in one call of a model that is not queued. If a request times
// out, the cache keeps the vectors of its finished calls.
const batchTexts = 64

// inBatches embeds any number of texts. A queued model gets as many at once as it accepts, because
// its gate must know the whole work to tell whether it can meet the deadline.
func (m *Identified) inBatches(ctx context.Context, embed embedFunc, texts []string) ([][]float32, error) {
	size := batchTexts
	if m.Queued {
		size = textsMax
	}
	vectors := make([][]float32, 0, len(texts))
	for batch := range slices.Chunk(texts, size) {
		made, err := embed(ctx, batch)
		if about, ok := errors.AsType[*TextError](err); ok {
			err = &TextError{len(vectors) + about.Index, about.Err}
		}
		if err != nil {
			return nil, err
		}
		vectors = append(vectors, made...)
	}
	return vectors, nil
}

// watched is an endpoint that fails with errWeightsChanged if it does not fit the last measurement.
type watched struct {
	Embedder
	of *Identified
}

func (w watched) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if _, err := w.of.Fingerprint(ctx, false); err != nil {
		return nil, blame(err, 0)
	}
	last := w.of.last.Load()
	vectors, err := w.Embedder.Embed(ctx, append(slices.Clip(texts), w.of.Passage+fingerprintTexts[0]))
	if err != nil {
		return nil, blame(err, len(texts))
	}
	if last.first.Matches(api.NewModelFingerprint(vectors[len(texts):]), api.Dot) && w.of.last.Load().same(last) {
		return vectors[:len(texts)], nil
	}
	if err := w.of.measure(ctx, last); err != nil {
		return nil, blame(err, 0)
	}
	return nil, errWeightsChanged
}

// blame returns the error of a call that began with so many texts of the caller. The other texts
// were fingerprintTexts, which every model accepts. If one of these is refused, the endpoint is
// failing, and the caller may try again.
func blame(err error, callersTexts int) error {
	about, ok := errors.AsType[*TextError](err)
	if !ok || about.Index < callersTexts {
		return err
	}
	return api.Errorf(api.KindOverloaded, "the embedding endpoint is failing: a test text %v", about.Err)
}

func (m *measurement) same(other *measurement) bool {
	return slices.Equal(m.fingerprint, other.fingerprint)
}

// clear drops all vectors.
func (c *Cache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Purge()
}
