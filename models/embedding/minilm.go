package embedding

import (
	"context"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/models/embedding/bert"
	"github.com/vectord/vectord/models/embedding/minilm"
)

// MiniLMModel is the name of the built-in sentence encoder.
const MiniLMModel = minilm.Name

// MiniLMDim is the number of components of the built-in encoder's vectors.
const MiniLMDim = 384

// MiniLMTokens is the maximum number of tokens with which sentence-transformers runs this model.
// The model's other files name two different limits.
const MiniLMTokens = 256

// MiniLM returns the built-in sentence encoder. Only its method Embed needs the weights. The first
// call of Embed loads them, from the program itself or from the user's cache, or else fetches them.
var MiniLM = sync.OnceValue(func() *Encoder {
	tokens, err := tokenizerConfig{}.fromVocabulary(minilm.Vocabulary)
	if err != nil {
		panic(err) // the program file is damaged, so nothing in it can be trusted
	}
	model := &lazyModel{open: openMiniLM, fetch: fetchMiniLM}
	return &Encoder{name: MiniLMModel, dim: MiniLMDim, tokens: tokens, tokensMax: MiniLMTokens, model: model.await,
		modules: []func([]float32) []float32{normalize}}
})

// openMiniLM returns nil if neither the program nor the cache has the weights.
func openMiniLM() (m *bert.Model, err error) {
	open := func(weights string) (err error) {
		m, err = bert.Open(minilm.Config(), weights)
		return err
	}
	if minilm.Embedded != "" {
		err = open(minilm.Embedded)
	} else if path, ok := minilm.SourceFromEnv().Cached(); ok {
		err = mapped(path, open)
	}
	return m, err
}

func fetchMiniLM() error {
	_, err := minilm.SourceFromEnv().Fetch(context.Background())
	return err
}

type fetchNoticeKey struct{}

// WithFetchNotice returns a context with which the built-in encoder calls notice before it waits
// for its weights to be fetched. The whole process shares the encoder, so it has no logger of its
// own.
func WithFetchNotice(ctx context.Context, notice func()) context.Context {
	return context.WithValue(ctx, fetchNoticeKey{}, notice)
}

// fetchBackoff is how long calls fail at once after a failed fetch, before one tries again.
const fetchBackoff = 10 * time.Second

// lazyModel loads the built-in encoder's weights for the first call that needs them.
//
// A fetch can take longer than any request may wait. So it runs in a goroutine of its own, which
// all calls share and none cancels.
type lazyModel struct {
	open  func() (*bert.Model, error) // returns nil if the weights must be fetched first
	fetch func() error

	mu       sync.Mutex // guards the fields below
	model    *bert.Model
	fetching chan struct{} // closed when the running fetch ends; nil if none runs
	failure  error         // of the last fetch
	retryAt  time.Time
}

// await returns the model as soon as it is loaded.
func (l *lazyModel) await(ctx context.Context) (*bert.Model, error) {
	for {
		model, fetching, err := l.load()
		if err != nil {
			return nil, api.Refuse(api.KindUnsupported, api.CodeModelUnavailable,
				"the model is not available: %v; to add it, %s", err, minilm.Advice)
		}
		if model != nil {
			return model, nil
		}
		if notice, ok := ctx.Value(fetchNoticeKey{}).(func()); ok {
			notice()
		}
		select {
		case <-fetching:
		case <-ctx.Done():
			return nil, api.Refuse(api.KindTimeout, api.CodeModelUnavailable,
				"the model is still being downloaded; try again later")
		}
	}
}

// load returns the model, or else the fetch to wait for, or else an error.
func (l *lazyModel) load() (model *bert.Model, fetching <-chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.model != nil || l.fetching != nil {
		return l.model, l.fetching, nil
	}
	if model, err = l.open(); err != nil {
		return nil, nil, err
	}
	switch {
	case model != nil:
		l.model = model
	case l.failure != nil && time.Now().Before(l.retryAt):
		return nil, nil, l.failure
	default:
		l.fetching = make(chan struct{})
		go l.runFetch()
	}
	return l.model, l.fetching, nil
}

func (l *lazyModel) runFetch() {
	err := service.Try(nil, l.fetch)
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.fetching)
	l.fetching, l.failure, l.retryAt = nil, err, time.Now().Add(fetchBackoff)
}
