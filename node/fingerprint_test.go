package node

import (
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/storage/storagetest"
)

// seededVector is the vector of a text by the model with the given weights.
func seededVector(text string, weights uint64, dim int) []float32 {
	rng, v := rand.New(rand.NewPCG(xxh3.HashString(text), weights)), make([]float32, dim)
	for i := range v {
		v[i] = float32(rng.NormFloat64())
	}
	api.Normalize(v)
	return v
}

// seededEndpoint returns a model behind an endpoint. Each answer has other rounding errors.
func seededEndpoint(t *testing.T, name string, weights *atomic.Uint64) embedding.Prefixed {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct{ Input []string }
		must(json.NewDecoder(r.Body).Decode(&request))
		var data []map[string]any
		for i, text := range request.Input {
			v := seededVector(text, weights.Load(), 32)
			v[rand.IntN(len(v))] += 0.03
			data = append(data, map[string]any{"index": i, "embedding": v})
		}
		must(json.NewEncoder(w).Encode(map[string]any{"data": data}))
	}))
	t.Cleanup(server.Close)
	e, err := embedding.NewHTTP(embedding.HTTPOptions{URL: server.URL, Model: name, Dim: 32, Logger: quiet})
	must(err)
	return embedding.Prefixed{Embedder: e}
}

func TestCollectionKnowsItsModel(t *testing.T) {
	var weights atomic.Uint64
	var n *Node
	disk := storagetest.NewCrashFS(nil)
	restart := func(name, queryPrefix, passagePrefix string) {
		if n != nil {
			must(n.Close())
		}
		model := seededEndpoint(t, name, &weights)
		model.Query, model.Passage = queryPrefix, passagePrefix
		var err error
		n, err = Open(Config{DataDir: "data", FS: disk, Logger: quiet, Embedder: model})
		must(err)
	}
	text := "tea"
	expect := func(when string, want api.Code, status api.CollectionStatus) {
		t.Helper()
		text += "!" // not in the cache
		_, stored := n.Engine().StoreMemories(background, "c", []api.Memory{{Text: text}}, nil, api.WriteOptions{})
		_, found := n.Engine().SearchMemories(background, "c", api.MemoryQuery{Text: "tea", Limit: 1})
		for _, err := range []error{stored, found} {
			if (err == nil) != (want == "") || err != nil && api.CodeOf(err) != want {
				t.Errorf("%s: got %v, want the code %q", when, err, want)
			}
		}
		info, err := n.Engine().CollectionInfo("c")
		if red := info.Status == api.StatusRed; err != nil || red != (status == api.StatusRed) ||
			red && !strings.Contains(info.Problem, "other vectors") || info.Config.Params.Vectors[""].Fingerprint != nil {
			t.Errorf("%s: %+v, %v", when, info, err)
		}
	}
	restart("mine", "", "")
	defer func() { must(n.Close()) }()
	must(n.Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(32, api.Cosine)))
	expect("at first", "", api.StatusGreen)
	recreate(t, n, "c") // a copy must know the model, too
	weights.Store(1)
	expect("other weights while the server runs", api.CodeModelMismatch, api.StatusRed)
	restart("mine", "", "")
	expect("other weights at the start", api.CodeModelMismatch, api.StatusRed)
	restart("renamed", "", "")
	expect("other weights and another name", api.CodeModelMismatch, api.StatusRed)
	weights.Store(0)
	restart("renamed", "", "")
	expect("another name", "", api.StatusGreen)
	restart("mine", "query: ", "")
	expect("a prefix of queries", api.CodeModelMismatch, api.StatusRed)
	restart("mine", "", "passage: ")
	expect("a prefix of passages", api.CodeModelMismatch, api.StatusRed)
}

// recreate replaces a collection by an empty one with the models of its info, as an import does.
func recreate(t *testing.T, n *Node, name string) {
	t.Helper()
	info, err := n.Engine().CollectionInfo(name)
	must(err)
	must(info.Config.SetModels(info.Models))
	body, err := rest.MarshalCollection(&info.Config)
	must(err)
	config, err := rest.ReadCollection(body)
	must(err)
	_, err = n.Engine().DeleteCollection(background, name)
	must(err)
	must(n.Engine().CreateCollection(background, name, config))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
