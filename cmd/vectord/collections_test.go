package main

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestSummaryHasTheMeasuredRecalls(t *testing.T) {
	info := api.CollectionInfo{Config: api.DefaultCollectionConfig(2, api.Dot), Recall: map[string]api.RecallState{
		"": {Ef: 36, Ratio: new(0.9621)}, "new": {Ef: 128}, "title": {Ef: 16, Ratio: new(1.0)}}}
	for _, name := range []string{"new", "title"} {
		info.Config.Params.Vectors[name] = api.VectorParams{Size: 3, Distance: api.Cosine}
	}
	if got, want := summarizeCollection("c", &info).Recall, "0.962 with ef 36, title: 1.000 with ef 16"; got != want {
		t.Errorf("recall %q, want %q", got, want)
	}
}

func TestSummaryHasTheProgress(t *testing.T) {
	f := func(want string, info api.CollectionInfo) {
		t.Helper()
		if got, _, _ := strings.Cut(summarizeCollection("c", &info).Progress, ";"); got != want {
			t.Errorf("progress %q, want %q", got, want)
		}
	}
	f("", api.CollectionInfo{Status: api.StatusGreen, IndexedVectors: 7})
	f("7 vectors indexed", api.CollectionInfo{Status: api.StatusGrey, IndexedVectors: 7, Embedding: &api.EmbeddingProgress{}})
	f("2 passages to embed", api.CollectionInfo{Status: api.StatusYellow, Embedding: &api.EmbeddingProgress{Waiting: 2}})
	f("1 of 3 points embedded by m",
		api.CollectionInfo{Status: api.StatusYellow, ModelChange: &api.ModelChangeProgress{Model: "m", Points: 3, Embedded: 1}})
}

func TestCreateCollections(test *testing.T) {
	t := newImportTest(test)
	f := func(code int, want, args string) {
		t.Helper()
		t.expect(code, want, strings.Fields("collections "+args)...)
	}
	f(exitOK, "384 components, Cosine", "create notes")
	f(exitError, "vectord: Wrong input: Collection `notes` already exists! (HTTP 409)", "create notes")
	f(exitOK, "3 components, Dot", "create own --size 3 --distance dot --shards 2")
	f(exitOK, "shards   2\nvectors  3 Dot", "show own")
	f(exitError, "size", "create bad --dim 0")
	f(exitError, "--distance", "create bad --distance near")
	f(exitUsage, "at least 1", "create bad --shards 0")
	f(exitUsage, "at least 1", "create bad --replication-factor 0")
	f(exitError, "needs a cluster", "create bad --replication-factor 3")
	f(exitError, "name it bad, and add --tenants", "create bad:acme")
	f(exitError, "doesn't exist! (HTTP 404)", "show bad")
	f(exitError, "vectord tenant erase acme", "delete own:acme --yes")
}
