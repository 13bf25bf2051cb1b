package embedding

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/llm"
)

// HTTPOptions configure an endpoint that implements OpenAI's embeddings API, such as OpenAI,
// Ollama, vLLM or Text Embeddings Inference. Only the operator sets them: no request can choose
// where texts are sent. The usual environment variables select a proxy.
type HTTPOptions struct {
	URL   string // full URL, such as https://api.openai.com/v1/embeddings
	Model string // the endpoint's name of the model
	Name  string // name by which our clients select the model; empty: Model
	Key   string // sent as a bearer token; empty: none
	Dim   int    // required number of components of each vector

	Texts    int           // maximum number of texts in one request; 0: 100
	Timeout  time.Duration // for one attempt; 0: 30 s
	Attempts int           // maximum number of attempts per request, including the first; 0: 4

	Logger *slog.Logger // gets the reasons of failures, with host names; nil: slog.Default()
}

// Limits of calls to an endpoint.
const (
	httpTextsMax       = 2048     // for one request; OpenAI has the same limit
	httpComponentBytes = 32       // for one number in a response
	httpResponseBytes  = 64 << 10 // for everything else in a response
)

// HTTP embeds texts by calling an endpoint.
type HTTP struct {
	options  HTTPOptions
	endpoint *llm.Endpoint
}

// NewHTTP checks the options and returns an embedder. It does not call the endpoint.
func NewHTTP(options HTTPOptions) (*HTTP, error) {
	options.Name = cmp.Or(options.Name, options.Model)
	options.Texts = cmp.Or(options.Texts, 100)
	e, err := llm.NewEndpoint(llm.EndpointOptions{What: "embedding endpoint", URL: options.URL, Model: options.Name,
		Key: options.Key, Timeout: options.Timeout, Attempts: options.Attempts, Logger: options.Logger})
	if err != nil {
		return nil, err
	}
	invalid := func(format string, args ...any) (*HTTP, error) {
		return nil, api.Errorf(api.KindInvalid, "embedding endpoint: "+format, args...)
	}
	switch {
	case options.Model == "":
		return invalid("no model is named")
	case options.Dim < 1 || options.Dim > api.MaxDimension:
		return invalid("%d components are not between 1 and %d", options.Dim, api.MaxDimension)
	case options.Texts < 1 || options.Texts > httpTextsMax:
		return invalid("%d texts a request are not between 1 and %d", options.Texts, httpTextsMax)
	}
	return &HTTP{options, e}, nil
}

// Name returns the name by which requests select the model.
func (h *HTTP) Name() string { return h.options.Name }

// Dim returns the number of components of every vector.
func (h *HTTP) Dim() int { return h.options.Dim }

// Embed sends the texts to the endpoint in requests of limited size, one after the other. It
// returns the vectors unchanged; whether they have length 1 depends on the model. It returns the
// errors of llm.Endpoint.Post.
func (h *HTTP) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if err := checkTexts(texts); err != nil {
		return nil, err
	}
	for i, text := range texts {
		if text == "" {
			return nil, nothingToEmbed(i)
		}
	}
	vectors := make([][]float32, 0, len(texts))
	for len(vectors) < len(texts) {
		batch := texts[len(vectors):min(len(vectors)+h.options.Texts, len(texts))]
		embedded, err := h.embedBatch(ctx, batch, len(vectors))
		if err != nil {
			return nil, err
		}
		vectors = append(vectors, embedded...)
	}
	return vectors, nil
}

// embedBatch embeds texts of a call, beginning with its text number first. If the endpoint refuses
// them, embedBatch sends each half on its own. That either finds the text that the endpoint does
// not accept, or ends with batches that are small enough for it.
func (h *HTTP) embedBatch(ctx context.Context, texts []string, first int) ([][]float32, error) {
	vectors, err := h.request(ctx, texts)
	if err == nil || api.KindOf(err) != api.KindUnprocessable {
		return vectors, err
	}
	if len(texts) == 1 {
		return nil, &TextError{first, api.Errorf(api.KindUnprocessable, "is refused: %v", err)}
	}
	half := len(texts) / 2
	if vectors, err = h.embedBatch(ctx, texts[:half], first); err != nil {
		return nil, err
	}
	rest, err := h.embedBatch(ctx, texts[half:], first+half)
	if err != nil {
		return nil, err
	}
	return append(vectors, rest...), nil
}

// request sends one request.
func (h *HTTP) request(ctx context.Context, texts []string) ([][]float32, error) {
	body, err := jsonv2.Marshal(struct {
		Model  string   `json:"model"`
		Input  []string `json:"input"`
		Format string   `json:"encoding_format"`
	}{h.options.Model, texts, "float"})
	if err != nil {
		// The texts are not valid UTF-8.
		return nil, api.Errorf(api.KindUnprocessable, "texts to embed: %v", err)
	}
	response, err := h.endpoint.Post(ctx, body, httpResponseBytes+len(texts)*h.options.Dim*httpComponentBytes)
	if err != nil {
		return nil, err
	}
	vectors, err := decodeResponse(response, len(texts), h.options.Dim)
	if err != nil {
		return nil, h.endpoint.Errorf(api.KindInternal, "'s answer: %v", err)
	}
	return vectors, nil
}

// decodeResponse returns the vectors of a response, in the order of the texts.
func decodeResponse(response []byte, texts, dim int) ([][]float32, error) {
	var parsed struct {
		Data []struct {
			Index     int       `json:"index"`
			Embedding []float32 `json:"embedding"`
		} `json:"data"`
	}
	if err := jsonv2.Unmarshal(response, &parsed); err != nil {
		return nil, err
	}
	if len(parsed.Data) != texts {
		return nil, fmt.Errorf("%d vectors for %d texts", len(parsed.Data), texts)
	}
	vectors := make([][]float32, texts)
	for _, d := range parsed.Data {
		switch {
		case d.Index < 0 || d.Index >= texts:
			return nil, fmt.Errorf("index %d among %d texts", d.Index, texts)
		case vectors[d.Index] != nil:
			return nil, fmt.Errorf("two vectors for index %d", d.Index)
		case len(d.Embedding) != dim:
			return nil, fmt.Errorf("a vector of %d components, not %d", len(d.Embedding), dim)
		}
		for i, x := range d.Embedding {
			if math.IsNaN(float64(x)) || math.IsInf(float64(x), 0) {
				return nil, fmt.Errorf("component %d is %g", i, x)
			}
		}
		vectors[d.Index] = d.Embedding
	}
	return vectors, nil
}
