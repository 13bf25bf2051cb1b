package node

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/storage/storagetest"
)

// bentModel is oldModel with a function applied to each component.
type bentModel struct {
	seededModel
	bend func(text string, x float32) float32
}

func (m bentModel) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	made, err := m.seededModel.Embed(ctx, texts)
	for i, v := range made {
		for j := range v {
			v[j] = m.bend(texts[i], v[j])
		}
	}
	return made, err
}

func bent(bend func(text string, x float32) float32) embedding.Prefixed {
	return embedding.Prefixed{Embedder: bentModel{oldModel, bend}, Limit: oldModel}
}

func times(factor float32) embedding.Prefixed {
	return bent(func(_ string, x float32) float32 { return factor * x })
}

// openFitBench returns a node with an empty collection "c" for the vectors of a model.
func openFitBench(t *testing.T, model embedding.Prefixed, distance api.Distance, datatype string) *changeBench {
	n, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Embedder: model})
	must(err)
	t.Cleanup(func() { must(n.Close()) })
	config := api.DefaultCollectionConfig(model.Dim(), distance)
	config.Params.Vectors[""] = api.VectorParams{Size: model.Dim(), Distance: distance, Datatype: datatype}
	must(n.Engine().CreateCollection(background, "c", config))
	return &changeBench{t, n, n.Engine()}
}

func (b *changeBench) put(id int, v api.Vector, payload []byte) error {
	return b.write(api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{{ID: api.NumberID(uint64(id)), Vectors: api.Vectors{{Vector: v}}, Payload: payload}}})
}

// textPaths returns a function for each way in which a text becomes a vector. Reads come first.
func (b *changeBench) textPaths() []func() error {
	return []func() error{
		func() error {
			_, err := b.Search(background, "c", api.Query{Nearest: &api.Example{Vector: document("tea", "")}, Limit: 1})
			return err
		},
		func() error {
			_, err := b.SearchMemories(background, "c", api.MemoryQuery{Text: "tea", Limit: 1})
			return err
		},
		func() error {
			_, err := b.SearchDocuments(background, "c", api.DocumentQuery{Text: "tea", Limit: 1})
			return err
		},
		func() error {
			_, err := b.StoreMemories(background, "c", []api.Memory{{Text: "tea"}}, nil, api.WriteOptions{})
			return err
		},
		func() error {
			_, err := b.StoreDocuments(background, "c", []api.NewDocument{{Name: "a.txt", Text: "tea"}}, api.DocumentOptions{})
			return err
		},
		func() error { return b.put(1000, document("tea", ""), nil) },
	}
}

func TestDatatypeMustHoldTheModel(t *testing.T) {
	f := func(model embedding.Prefixed, distance api.Distance, datatype string, want api.Code) {
		t.Helper()
		b := openFitBench(t, model, distance, datatype)
		change := func() error { return b.ChangeModel(background, "c", api.ModelChange{Model: oldModel.name}) }
		for i, path := range append(b.textPaths(), change) {
			if err := path(); (err == nil) != (want == "") || api.CodeOf(err) != want {
				t.Errorf("%s, %s, path %d: got %v, want the code %q", distance, datatype, i, err, want)
			}
		}
	}
	f(times(1), api.Cosine, api.Uint8, api.CodeModelMismatch)
	f(times(1e6), api.Dot, api.Float16, api.CodeModelMismatch)
	f(times(1e6), api.Cosine, api.Float16, "")
	f(bent(func(_ string, x float32) float32 { return float32(math.Round(4 + 4*float64(x))) }), api.Euclid, api.Uint8, "")

	// The fingerprint fits, and a later vector does not.
	b := openFitBench(t, bent(func(text string, x float32) float32 {
		if text == "huge" {
			return 1e6 * x
		}
		return x
	}), api.Dot, api.Float16)
	must(b.put(1, document("tea", ""), nil))
	if err := b.put(1, document("huge", ""), nil); api.CodeOf(err) != api.CodeModelMismatch {
		t.Errorf("one vector that does not fit: %v", err)
	}
}

func TestModelChangeVerifiesItsVectors(t *testing.T) {
	f := func(want string, broken func(text string) bool, component float32) {
		t.Helper()
		b := openFitBench(t, bent(func(text string, x float32) float32 {
			if broken(text) {
				return component * (1 + x/1e6) // an endpoint adds noise
			}
			return x
		}), api.Dot, "")
		for id := range 5 {
			must(b.put(id, api.Dense(seededVector("own", uint64(id), oldModel.dim)), textPayload(fmt.Sprint("point ", id))))
		}
		must(b.ChangeModel(background, "c", api.ModelChange{Model: oldModel.name}))
		b.await(func(p *api.ModelChangeProgress) bool {
			now, err := b.CollectionInfo("c")
			return p == nil || err != nil || now.Status == api.StatusRed
		})
		info, err := b.CollectionInfo("c")
		must(err)
		if !strings.Contains(info.Problem, want) || !slices.Equal(b.point(api.NumberID(3)).Vectors.Unnamed(), seededVector("own", 3, oldModel.dim)) {
			t.Errorf("the old vectors are gone, or the problem %q lacks %q", info.Problem, want)
		}
	}
	f("such as 3", func(text string) bool { return text == "point 3" }, 0)
	f("the same vector of 5 different texts", func(text string) bool { return strings.HasPrefix(text, "point") }, 1)
}

// fillNormalized stores the normalized vectors of a model, without its fingerprint.
func (b *changeBench) fillNormalized(m seededModel, withTexts bool) {
	for id := range 3 {
		text, payload := fmt.Sprint("point ", id), []byte(nil)
		if withTexts {
			payload = textPayload(text)
		}
		must(b.put(id, api.Dense(seededVector(text, m.weights, m.dim)), payload))
	}
}

// expectOneScale checks that texts get vectors of length 1, before and after the first write.
func (b *changeBench) expectOneScale() {
	b.t.Helper()
	expect := func(id int) {
		b.t.Helper()
		hits, err := b.Search(background, "c", api.Query{Nearest: &api.Example{Vector: document(fmt.Sprint("point ", id), "")}, Limit: 1})
		if err != nil || len(hits) != 1 || hits[0].ID != api.NumberID(uint64(id)) || math.Abs(float64(hits[0].Score)-1) > 0.01 {
			b.t.Errorf("the text of point %d finds %v, %v", id, hits, err)
		}
	}
	expect(0)
	for id := 3; id < 12; id++ {
		must(b.put(id, document(fmt.Sprint("point ", id), ""), nil))
	}
	for id := range 12 {
		expect(id)
	}
}

func TestNormalizedVectorsKeepTheirScale(t *testing.T) {
	for _, withTexts := range []bool{false, true} {
		b := openFitBench(t, times(5), api.Dot, "")
		b.fillNormalized(oldModel, withTexts)
		must(b.put(99, api.Dense(make([]float32, oldModel.dim)), nil)) // a client's placeholder
		b.expectOneScale()
		recreate(t, b.node, "c") // a copy has the same scale
		for id := range 3 {
			must(b.put(id, document(fmt.Sprint("point ", id), ""), nil))
		}
		b.expectOneScale()
	}
}

func TestVectorsOfAnotherModel(t *testing.T) {
	b := openFitBench(t, times(1), api.Cosine, "")
	b.fillNormalized(seededModel{weights: 2, dim: oldModel.dim}, true)
	expect := func(want api.Code) {
		t.Helper()
		for i, path := range b.textPaths() {
			if err := path(); (err == nil) != (want == "") || api.CodeOf(err) != want {
				t.Errorf("path %d: got %v, want the code %q", i, err, want)
			}
		}
		if info, err := b.CollectionInfo("c"); err != nil || len(rest.Warnings(&info)) == 0 != (want == "") {
			t.Errorf("with the code %q, the warnings are %q, %v", want, rest.Warnings(&info), err)
		}
	}
	expect(api.CodeModelMismatch)
	must(b.ChangeModel(background, "c", api.ModelChange{Model: oldModel.name}))
	b.await(changeEnded)
	expect("")

	b = openFitBench(t, times(1), api.Cosine, "")
	must(b.put(0, api.Dense(seededVector("the question", oldModel.weights, oldModel.dim)), textPayload("the answer")))
	expect(api.CodeModelMismatch)
	if err := b.put(1, document("tea", oldModel.name), nil); api.CodeOf(err) != api.CodeModelMismatch {
		t.Errorf("a text that names the model, as Qdrant's clients always do: %v", err)
	}
	must(b.ChangeModel(background, "c", api.ModelChange{Model: oldModel.name, KeepVectors: true}))
	expect("")
	if !slices.Equal(b.point(api.NumberID(0)).Vectors.Unnamed(), seededVector("the question", oldModel.weights, oldModel.dim)) {
		t.Error("the vector was not kept")
	}
}

// The placeholders come before the vectors of another model, if there are any.
func TestPlaceholdersHideNoModel(t *testing.T) {
	f := func(placeholders int, others bool, want api.Code) {
		t.Helper()
		b := openFitBench(t, times(1), api.Dot, "")
		zeros := api.Operation{Kind: api.OpUpsert}
		for id := range uint64(placeholders) {
			zeros.Points = append(zeros.Points, api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(make([]float32, oldModel.dim))})
		}
		must(b.write(zeros))
		if others {
			must(b.put(placeholders, api.Dense(seededVector("tea", 2, oldModel.dim)), textPayload("tea")))
		}
		for i, path := range b.textPaths() {
			if err := path(); (err == nil) != (want == "") || api.CodeOf(err) != want {
				t.Errorf("%d placeholders, path %d: got %v, want the code %q", placeholders, i, err, want)
			}
		}
	}
	f(100, false, "")
	f(100, true, api.CodeModelMismatch)
	f(10_000, true, api.CodeModelMismatch)
}

// The points have no texts, so only the name of the collection's model can tell.
func TestVectorsWithoutTextsKeepTheirModel(t *testing.T) {
	b := openChangeBench(t, storagetest.NewCrashFS(nil), seededModel{name: "new", weights: 2, dim: oldModel.dim}, oldModel)
	defer func() { must(b.node.Close()) }()
	for _, name := range []string{"c", "texts"} {
		must(b.CreateCollection(background, name, api.DefaultCollectionConfig(oldModel.dim, api.Cosine)))
	}
	b.fillNormalized(oldModel, false)
	_, err := b.StoreMemories(background, "texts", []api.Memory{{Text: "tea", Model: "old"}}, nil, api.WriteOptions{})
	must(err)
	expect := func(want api.Code) {
		t.Helper()
		_, search := b.Search(background, "c", api.Query{Nearest: &api.Example{Vector: document("tea", "old")}, Limit: 1})
		_, lookup := b.Search(background, "texts",
			api.Query{Nearest: &api.Example{ID: new(api.NumberID(0))}, Lookup: &api.Lookup{Collection: "c"}, Limit: 1})
		for i, err := range []error{search, lookup, b.put(9, document("tea", "old"), nil)} {
			if (err == nil) != (want == "") || api.CodeOf(err) != want {
				t.Errorf("call %d: got %v, want the code %q", i, err, want)
			}
		}
	}
	expect(api.CodeModelMismatch)
	for range 2 {
		must(b.ChangeModel(background, "c", api.ModelChange{Model: "old", KeepVectors: true}))
	}
	expect("")
	if err := b.ChangeModel(background, "c", api.ModelChange{Model: "new", KeepVectors: true}); api.CodeOf(err) != api.CodeModelMismatch {
		t.Errorf("keep_vectors for another model than the fingerprint's: %v", err)
	}
}

func TestFirstTextChoosesTheModel(t *testing.T) {
	b := openChangeBench(t, storagetest.NewCrashFS(nil), seededModel{name: "new", weights: 2, dim: oldModel.dim}, oldModel)
	defer func() { must(b.node.Close()) }()
	must(b.CreateCollection(background, "c", api.DefaultCollectionConfig(oldModel.dim, api.Dot)))
	must(b.put(0, document("point 0", oldModel.name), nil))
	must(b.put(1, document("point 1", ""), nil))
	if got := b.point(api.NumberID(1)).Vectors.Unnamed(); !slices.Equal(got, seededVector("point 1", oldModel.weights, oldModel.dim)) {
		t.Errorf("the second text has got another model than the first")
	}
	if err := b.put(2, document("point 2", "new"), nil); api.CodeOf(err) != api.CodeModelMismatch {
		t.Errorf("a text for the other model: %v", err)
	}

	for model, want := range map[string]api.Code{"old": "", "new": api.CodeModelMismatch} {
		must(b.CreateCollection(background, model, api.DefaultCollectionConfig(oldModel.dim, api.Dot)))
		_, err := b.StoreMemories(background, model, []api.Memory{{Text: "tea", Model: model}}, nil, api.WriteOptions{})
		must(err)
		_, err = b.Search(background, model,
			api.Query{Nearest: &api.Example{ID: new(api.NumberID(0))}, Lookup: &api.Lookup{Collection: "c"}, Limit: 1})
		if (err == nil) != (want == "") || api.CodeOf(err) != want {
			t.Errorf("an example for a collection of model %s: %v", model, err)
		}
	}
}

func (b *changeBench) hasPassages(id uint64) bool {
	return bytes.Contains(b.point(api.NumberID(id)).Payload, []byte("_passages"))
}

// A copy from another server has long memories without passages, and no fingerprint.
func TestCopiedMemoriesGetPassages(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := describeNode(t)
		c.configure = func(c *Config) { c.Embedder = times(5) }
		votes(t, c.run(), 1)
		b := &changeBench{t, c.get(), c.get().Engine()}
		for _, distributed := range []bool{false, true} {
			config := api.DefaultCollectionConfig(oldModel.dim, api.Dot)
			config.Params.Distributed = distributed
			if distributed {
				config.Params.ShardNumber = 8 // some of them stay empty
			}
			must(b.CreateCollection(background, "c", config))
			b.fillNormalized(oldModel, true)
			long := strings.Repeat("Tea is served at five. ", 8)
			v := api.Dense(seededVector(long, oldModel.weights, oldModel.dim))
			must(b.put(100, v, fmt.Appendf(nil, `{"text":%q,"kind":"article"}`, long)))
			_, err := b.StoreMemories(background, "c", []api.Memory{{ID: new(api.NumberID(101)), Text: long, Vector: &v}}, nil, api.WriteOptions{})
			must(err)
			b.expectOneScale()
			testutil.Eventually(t, "the memory has passages", func() bool { return b.hasPassages(101) })
			testutil.Eventually(t, "the work ends", func() bool {
				info, err := b.CollectionInfo("c")
				return err == nil && info.Status == api.StatusGreen
			})
			if b.hasPassages(100) {
				t.Error("a point that is no memory has got passages")
			}
			_, err = b.DeleteCollection(background, "c")
			must(err)
		}
	})
}
