package main

import (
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
