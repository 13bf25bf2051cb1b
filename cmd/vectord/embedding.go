package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/embedding/hub"
)

// embeddingFlags configure a model that embeds texts. The server loads the model from a directory,
// downloads it, or calls an endpoint that runs it. The built-in models remain available.
type embeddingFlags struct {
	URL     string  `help:"Endpoint with OpenAI's embeddings API that embeds texts, such as http://127.0.0.1:11434/v1/embeddings." name:"embed-url" setting:"" placeholder:"URL"`
	Model   string  `help:"Directory of a sentence encoder, or its name on Hugging Face to download it, such as intfloat/e5-small-v2. With --embed-url, the name of the endpoint's model, both for the endpoint and in requests." name:"embed-model" once:"load a second model with --old-embed-model" setting:"" placeholder:"MODEL"`
	Dim     int     `help:"Number of components of the endpoint's vectors." name:"embed-dim" setting:"" placeholder:"N"`
	Query   *string `help:"Words that the model expects before each query, such as 'query: '. Even if empty, it replaces the prefix that the model's files or name imply." name:"embed-query-prefix" setting:"" placeholder:"TEXT"`
	Passage *string `help:"Words that the model expects before each text that queries look for, such as 'passage: '." name:"embed-passage-prefix" setting:"" placeholder:"TEXT"`
	Key     string  `help:"Key for that endpoint." name:"embed-key" setting:"" placeholder:"KEY"`
	KeyFile string  `help:"File with that key in its first line." name:"embed-key-file" setting:"" placeholder:"FILE"`
}

// embedder returns the configured model, or the zero value if there is none.
func (f *embeddingFlags) embedder(ctx context.Context, logger *slog.Logger) (embedding.Prefixed, error) {
	e, err := f.model(ctx, logger)
	f.setPrefixes(&e)
	if e.Embedder == nil && err == nil && e.Query+e.Passage != "" {
		err = errors.New("--embed-query-prefix and --embed-passage-prefix require --embed-model")
	}
	return e, err
}

// setPrefixes replaces the model's own prefixes by the flags that are given, even by empty ones.
func (f *embeddingFlags) setPrefixes(e *embedding.Prefixed) {
	e.Query, e.Passage = *cmp.Or(f.Query, &e.Query), *cmp.Or(f.Passage, &e.Passage)
}

func (f *embeddingFlags) model(ctx context.Context, logger *slog.Logger) (e embedding.Prefixed, err error) {
	key, err := readSecret("embed-key", f.Key, f.KeyFile)
	switch {
	case err != nil:
		return e, err
	case f.URL != "" && (f.Model == "" || f.Dim == 0):
		return e, errors.New("--embed-url needs --embed-model and --embed-dim")
	case f.URL != "":
		e.Embedder, err = embedding.NewHTTP(embedding.HTTPOptions{URL: f.URL, Model: f.Model, Dim: f.Dim, Key: key, Logger: logger})
	case f.Dim != 0 || key != "":
		return e, errors.New("--embed-dim and --embed-key require --embed-url")
	case f.Model != "":
		return openModel(ctx, f.Model, logger)
	}
	return e, err
}

// downloadLogInterval is the time between two log lines about a download.
const downloadLogInterval = 5 * time.Second

// openModel loads the model in a directory. If there is no such directory, it takes model for a
// name on Hugging Face.
func openModel(ctx context.Context, model string, logger *slog.Logger) (embedding.Prefixed, error) {
	_, err := os.Stat(model)
	if err == nil {
		return embedding.Open(model)
	}
	if !errors.Is(err, os.ErrNotExist) || !hub.IsName(model) {
		return embedding.Prefixed{}, fmt.Errorf("--embed-model needs a directory, or a name of the form owner/model: %w", err)
	}
	from := hub.FromEnv()
	var logged time.Time
	from.Progress = func(file string, done, total int64) {
		if time.Since(logged) >= downloadLogInterval {
			logged = time.Now()
			logger.Info("downloading the embedding model", "model", model, "file", file, "bytes", done, "total_bytes", total)
		}
	}
	e, err := embedding.Download(ctx, from, model)
	if err != nil {
		return e, fmt.Errorf("--embed-model names no directory, so it must be a public model on Hugging Face: %w", err)
	}
	return e, nil
}
