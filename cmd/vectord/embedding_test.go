package main

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestEmbeddingPrefixes(t *testing.T) {
	f := embeddingFlags{URL: "http://127.0.0.1:1/v1/embeddings", Model: "m", Dim: 2, Query: new("query: "), Passage: new("passage: ")}
	e, err := f.embedder(t.Context(), slog.New(slog.DiscardHandler))
	if err != nil || e.Name() != "m" || e.Query != *f.Query || e.Passage != *f.Passage {
		t.Errorf("got %+v, %v", e, err)
	}
	f.Query, f.Passage = new(""), nil
	f.setPrefixes(&e)
	if e.Query != "" || e.Passage != "passage: " {
		t.Errorf("with an empty and a missing flag, the prefixes are %q and %q", e.Query, e.Passage)
	}
}

func TestEmbeddingModelIsADirectoryOrAName(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "1")
	if err := os.MkdirAll("models/mine", 0o755); err != nil {
		t.Fatal(err)
	}
	f := func(model, want string) {
		t.Helper()
		if _, err := openModel(t.Context(), model, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", model, err, want)
		}
	}
	f("models/mine", `load the model in "models/mine": config.json`)
	f("models/other", "HF_HUB_OFFLINE")
	f("./models/other", "needs a directory")
}

func TestWithOwner(t *testing.T) {
	models := []api.TextModel{{Name: "Qdrant/bm25"}, {Name: "intfloat/e5-small-v2", Size: 384}}
	if got := withOwner(models, "e5-small-v2") + withOwner(models, "bm25"); got != models[1].Name {
		t.Errorf("got %q", got)
	}
}
