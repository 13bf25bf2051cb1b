package main

import (
	"cmp"
	"errors"
	"log/slog"

	"github.com/vectord/vectord/internal/embedding"
)

// embeddingFlags configure a model that embeds texts. The server loads the model from a directory,
// or calls an endpoint that runs it. The built-in models remain available.
type embeddingFlags struct {
	URL     string `help:"Endpoint with OpenAI's embeddings API that embeds texts, such as http://127.0.0.1:11434/v1/embeddings." name:"embed-url" setting:"" placeholder:"URL"`
	Model   string `help:"Directory of a sentence encoder with the usual files of Hugging Face. With --embed-url, the name of the endpoint's model, both for the endpoint and in requests." name:"embed-model" setting:"" placeholder:"MODEL"`
	Dim     int    `help:"Number of components of the endpoint's vectors." name:"embed-dim" setting:"" placeholder:"N"`
	Query   string `help:"Words that the model expects before each query, such as 'query: ' (models of the family E5). Files of other models say it themselves." name:"embed-query-prefix" setting:"" placeholder:"TEXT"`
	Passage string `help:"Words that the model expects before each text that queries look for, such as 'passage: '." name:"embed-passage-prefix" setting:"" placeholder:"TEXT"`
	Key     string `help:"Key for that endpoint." name:"embed-key" setting:"" placeholder:"KEY"`
	KeyFile string `help:"File with that key in its first line." name:"embed-key-file" setting:"" placeholder:"FILE"`
}

// embedder returns the configured model, or the zero value if there is none. Prefixes given by
// flags take precedence over those in the model's files.
func (f *embeddingFlags) embedder(logger *slog.Logger) (embedding.Prefixed, error) {
	e, err := f.model(logger)
	if e.Embedder == nil && err == nil && f.Query+f.Passage != "" {
		err = errors.New("--embed-query-prefix and --embed-passage-prefix require --embed-model")
	}
	e.Query, e.Passage = cmp.Or(f.Query, e.Query), cmp.Or(f.Passage, e.Passage)
	return e, err
}

func (f *embeddingFlags) model(logger *slog.Logger) (e embedding.Prefixed, err error) {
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
		return embedding.Open(f.Model)
	}
	return e, err
}
