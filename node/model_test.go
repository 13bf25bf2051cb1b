package node

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
	"github.com/vectord/vectord/test/oracle"
)

// check tests a property with a number of random histories, or with the number in -rapid.checks.
// Tests that use it must not run in parallel, because rapid reads the number from that flag.
func check(t *testing.T, histories int, property func(*rapid.T)) {
	t.Helper()
	checks := flag.Lookup("rapid.checks")
	set := func(value string) {
		if err := checks.Value.Set(value); err != nil {
			t.Fatal(err)
		}
	}
	if checks.Value.String() == checks.DefValue {
		set(strconv.Itoa(histories))
		defer set(checks.DefValue)
	}
	rapid.Check(t, property)
}

func TestModel(t *testing.T) { testModel(t, 40) }

func TestLongModel(t *testing.T) {
	testutil.Long(t)
	testModel(t, 1000)
}

// testModel applies random operations to a node and to a simple model, and compares every answer.
// Restarts and power cuts are among the operations. In most histories, commands may read and write
// so little that they are cut, and writes by filter become pending. Use -rapid.checks=N for a
// longer run, and -rapid.seed=S to repeat one.
func testModel(t *testing.T, histories int) {
	check(t, histories, func(t *rapid.T) {
		m := &modelMachine{disk: storagetest.NewCrashFS(nil), model: oracle.New(),
			commandBytes: rapid.SampledFrom([]int{0, 2, 500, 3000}).Draw(t, "bytes of a command")}
		m.open(t)
		defer func() { m.node.Close() }()
		t.Repeat(map[string]func(*rapid.T){
			"":            m.check,
			"create":      m.create,
			"drop":        m.drop,
			"aliases":     m.aliases,
			"metadata":    m.update,
			"index":       m.createIndex,
			"index more":  m.createIndex,
			"drop index":  m.dropIndex,
			"name":        m.createVectorName,
			"drop name":   m.dropVectorName,
			"upsert":      m.upsert,
			"upsert more": m.upsert,
			"change":      m.change,
			"change more": m.change,
			"batch":       m.batch,
			"retrieve":    m.retrieve,
			"scroll":      m.scroll,
			"count":       m.count,
			"indexed":     m.countIndexed,
			"search":      m.search,
			"search more": m.search,
			"texts":       func(t *rapid.T) { m.searchTexts(t, targets.Draw(t, "name")) },
			"facet":       m.facet,
			"order":       m.order,
			"groups":      m.groups,
			"matrix":      m.matrix,
			"restart":     m.restart,
			"power cut":   m.powerCut,
		})
	})
}

func TestModelOfQueries(t *testing.T) { testModelOfQueries(t, 10) }

func TestLongModelOfQueries(t *testing.T) {
	testutil.Long(t)
	testModelOfQueries(t, 300)
}

// testModelOfQueries asks many queries about the same points, while testModel asks few after each
// change.
func testModelOfQueries(t *testing.T, collections int) {
	check(t, collections, func(t *rapid.T) {
		m := &modelMachine{disk: storagetest.NewCrashFS(nil), model: oracle.New()}
		m.open(t)
		defer func() { m.node.Close() }()
		for _, name := range []string{"a", "b"} {
			config := api.DefaultCollectionConfig(modelDim,
				rapid.SampledFrom([]api.Distance{api.Dot, api.Euclid, api.Cosine}).Draw(t, "distance"))
			maps.Copy(config.Params.Vectors, namedVectors.Vectors)
			config.Params.SparseVectors = namedVectors.SparseVectors
			config.Params.ShardNumber = rapid.SampledFrom([]int{3, 1}).Draw(t, "shards")
			same(t, "create "+name, m.node.Engine().CreateCollection(background, name, config),
				m.model.CreateCollection(background, name, config))
			op := api.Operation{Kind: api.OpUpsert}
			for id := range uint64(40) {
				op.Points = append(op.Points, api.Point{ID: api.NumberID(id),
					Vectors: allVectors(t, &config.Params), Payload: []byte(payloads.Draw(t, "payload"))})
			}
			for _, side := range []interface {
				Write(context.Context, string, []api.Operation, api.WriteOptions) ([]api.UpdateResult, error)
			}{m.node.Engine(), m.model} {
				if _, err := side.Write(background, name, clonedOperations([]api.Operation{op}), api.WriteOptions{}); err != nil {
					t.Fatal(err)
				}
			}
		}
		m.searchTexts(t, "a")
		for range 60 {
			m.searchIn(t, "a")
		}
	})
}

type modelMachine struct {
	disk  *storagetest.CrashFS
	node  *Node
	model *oracle.Model
	keys  int
	// commandBytes replaces api.MaxCommandBytes unless it is 0.
	commandBytes int
	// building is set while a payload index may still be being built in the background.
	building bool
}

var background = context.Background()

func (m *modelMachine) open(t *rapid.T) {
	n, err := Open(Config{DataDir: "data", FS: m.disk, MemoryLimit: 256 << 20, Logger: quiet, commandBytes: m.commandBytes,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	m.node = n
}

func (m *modelMachine) restart(t *rapid.T) {
	if err := m.node.Close(); err != nil {
		t.Fatal(err)
	}
	m.open(t)
}

// powerCut continues with only the synced data, and a random part of the unsynced data. All
// operations so far were acknowledged, so none may be missing.
func (m *modelMachine) powerCut(t *rapid.T) {
	disk := m.disk.Crash(rapid.SampledFrom([]int{0, 50, 100}).Draw(t, "unsynced kept"), rapid.Uint64().Draw(t, "seed"))
	if err := m.node.Close(); err != nil {
		t.Fatal(err)
	}
	m.disk = disk
	m.open(t)
}

// same fails the test unless both errors are nil or both have the same kind. It reports whether
// they are nil.
func same(t *rapid.T, what string, got, want error) bool {
	if (got == nil) != (want == nil) || got != nil && api.KindOf(got) != api.KindOf(want) {
		t.Fatalf("%s: error %v, the model's is %v", what, got, want)
	}
	return want == nil
}

var (
	names      = rapid.SampledFrom([]string{"a", "b"})
	aliasNames = rapid.SampledFrom([]string{"x", "y", "a"})
	targets    = rapid.SampledFrom([]string{"a", "a", "a", "b", "b", "x", "y", "missing"})
	uuid       = api.UUIDID([16]byte{0xfe, 15: 1})
	idsDrawn   = rapid.Custom(func(t *rapid.T) api.PointID {
		switch n := rapid.IntRange(0, 41).Draw(t, "id"); n {
		case 40:
			return api.NumberID(math.MaxUint64)
		case 41:
			return uuid
		default:
			return api.NumberID(uint64(n))
		}
	})
	payloads = rapid.SampledFrom([]string{``, `{}`, `{"color":"red","n":1}`, `{"color":"blue","n":2.5}`, `{"color":["red","green"],"n":null}`,
		`{"n":9007199254740993}`, `{"deep":{"list":[{"v":1},{"v":"x"}],"flag":true}}`,
		`{"deep":{"list":[]},"color":null}`,
		`{"color":["red red house","a green red","greener"]}`, `{"color":"blue, blue house"}`,
		`{"a.b":1,"color":""}`, `{"n":[1,2,3],"flag":false}`,
		`{"n":9007199254740992.0,"color":"a red house"}`, `{"n":[-9223372036854775808,18446744073709551616,0.1]}`,
		`{"place":{"lon":1.5,"lat":2},"at":"2026-08-04T12:30:00+02:00"}`,
		`{"place":[{"lon":-179.5,"lat":0.5},{"lon":179.5,"lat":0.5}],"at":["2026-08-04","x"]}`,
		`{"place":{"lon":0,"lat":90.5},"at":"2026-08-04 10:30:00.0000015"}`,
		`{"place":{"lon":3,"lat":1,"name":"x"},"at":1785000000}`,
		`{"items":[{"v":1,"color":"red","tags":["x"]},{"v":2,"color":"blue","tags":[]},7]}`,
		`{"items":[{"v":1,"color":"blue","in":[{"v":1,"w":2},{"v":2,"w":1}]},{"v":2.5}]}`,
		`{"items":{"v":1,"color":"red"}}`, `{"items":[[{"v":1}],{}]}`})
	pathsDrawn = rapid.SampledFrom([]string{"color", "n", "deep", "deep.list", "deep.list[]", "deep.list[0]", "deep.list[].v", "deep.list[0].v", "deep.flag", `"a.b"`, "flag", "none.at.all",
		"place", "place[]", "place[1]", "at", "at[]", "items", "items[]", "items[].v",
		"items[].tags", "items[].in[].v"})
)

const modelDim = 4

var filters = rapid.Custom(func(t *rapid.T) *api.Filter {
	if rapid.IntRange(0, 3).Draw(t, "filtered") == 0 {
		return nil
	}
	text := `{"must":` + list(t, 2) + `,"should":` + list(t, 2) + `,"must_not":` + list(t, 1) + `}`
	f, err := api.ParseFilter([]byte(text))
	if err != nil {
		t.Fatalf("filter %s: %v", text, err)
	}
	return f
})

func list(t *rapid.T, conditionsMax int) string {
	text := "["
	for i := range rapid.IntRange(0, conditionsMax).Draw(t, "conditions") {
		if i > 0 {
			text += ","
		}
		text += condition(t)
	}
	return text + "]"
}

func condition(t *rapid.T) string { return conditionOn(t, pathsDrawn) }

func conditionOn(t *rapid.T, paths *rapid.Generator[string]) string {
	key, err := json.Marshal(paths.Draw(t, "path"))
	if err != nil {
		t.Fatal(err)
	}
	test := conditions.Draw(t, "test")
	if test == nested { // conditions in a nested filter are drawn with paths relative to the element
		return `{"nested":{"key":` + rapid.SampledFrom([]string{`"items"`, `"items[]"`, `"deep.list"`, `"items[0].in"`, `"color"`}).Draw(t, "array") +
			`,"filter":{"must":` + inner(t, 2) + `,"must_not":` + inner(t, 1) + `}}}`
	}
	return string(bytes.ReplaceAll([]byte(test), []byte("%s"), key))
}

// inner draws conditions for a nested filter.
func inner(t *rapid.T, most int) string {
	var list []string
	for range rapid.IntRange(0, most).Draw(t, "inner conditions") {
		list = append(list, rapid.SampledFrom([]string{`{"key":"v","match":{"value":1}}`, `{"key":"v","range":{"gt":1}}`, `{"key":"color","match":{"value":"red"}}`,
			`{"key":"color","match":{"except":["red"]}}`, `{"is_empty":{"key":"tags"}}`,
			`{"key":"in","values_count":{"gt":0}}`,
			`{"nested":{"key":"in","filter":{"must":[{"key":"v","match":{"value":1}},{"key":"w","match":{"value":1}}]}}}`,
			`{"should":[{"key":"v","match":{"value":2}},{"key":"color","match":{"text":"l"}}]}`}).Draw(t, "inner condition"))
	}
	return "[" + strings.Join(list, ",") + "]"
}

const nested = "nested"

var conditions = rapid.SampledFrom([]string{
	nested, nested, nested,
	`{"key":%s,"match":{"phrase":"red h"}}`, `{"key":%s,"match":{"text_any":"green red"}}`,
	`{"key":%s,"match":{"text_any":" "}}`,
	`{"key":%s,"match":{"prefix":"re"}}`, `{"key":%s,"match":{"prefix":""}}`, `{"key":%s,"match":{"text":"house RED"}}`,
	`{"key":%s,"range":{"gt":9007199254740992}}`, `{"key":%s,"range":{"gte":9007199254740993,"lte":9007199254740993}}`,
	`{"key":%s,"range":{"lte":0.1}}`, `{"key":%s,"range":{"lt":9223372036854775807}}`,
	`{"key":%s,"range":{"gte":1e19}}`, `{"key":%s,"range":{}}`,
	`{"key":%s,"range":{"gte":"2026-08-04T10:30:00Z"}}`,
	`{"key":%s,"range":{"gt":"2026-08-04T10:30","lte":"2026-08-04 10:30:00.000001"}}`,
	`{"key":%s,"range":{"lt":"2026-08-04T01:00:00+00:30"}}`,
	`{"key":"place","geo_bounding_box":{"top_left":{"lon":1,"lat":3},"bottom_right":{"lon":3,"lat":0}}}`,
	`{"key":%s,"geo_bounding_box":{"top_left":{"lon":179,"lat":3},"bottom_right":{"lon":-179.5,"lat":0}}}`,
	`{"key":"place","geo_radius":{"center":{"lon":1.5,"lat":1},"radius":120000}}`,
	`{"key":%s,"geo_radius":{"center":{"lon":180,"lat":0},"radius":100000}}`,
	`{"key":"place","geo_polygon":{"exterior":{"points":[{"lon":0,"lat":0},{"lon":4,"lat":0},{"lon":0,"lat":4},{"lon":0,"lat":0}]}}}`,
	`{"key":%s,"geo_polygon":{"exterior":{"points":[{"lon":-1,"lat":-1},{"lon":4,"lat":-1},{"lon":4,"lat":4},{"lon":-1,"lat":4},{"lon":-1,"lat":-1}]},
		"interiors":[{"points":[{"lon":1,"lat":1},{"lon":2,"lat":1},{"lon":2,"lat":3},{"lon":1,"lat":1}]}]}}`,
	`{"has_vector":""}`, `{"has_vector":"other"}`, `{"slice":{"total":3,"index":1}}`, `{"slice":{"total":1,"index":0}}`,
	`{"key":%s,"match":{"value":"red"}}`, `{"key":%s,"match":{"value":1}}`, `{"key":%s,"match":{"value":true}}`,
	`{"key":%s,"match":{"value":9007199254740993}}`,
	`{"key":%s,"match":{"any":["red","x"]}}`, `{"key":%s,"match":{"any":[]}}`, `{"key":%s,"match":{"except":["red"]}}`,
	`{"key":%s,"match":{"except":[1,2]}}`, `{"key":%s,"match":{"text":"re"}}`, `{"key":%s,"range":{"gte":1,"lt":3}}`,
	`{"key":%s,"values_count":{"gte":1}}`, `{"key":%s,"values_count":{"lt":2}}`, `{"is_empty":{"key":%s}}`,
	`{"is_null":{"key":%s}}`, `{"key":%s,"is_empty":false}`, `{"key":%s,"is_null":true}`,
	`{"key":%s,"range":{"gt":2},"match":{"value":1}}`,
	`{"has_id":[1,2,3,"fe000000-0000-0000-0000-000000000001",18446744073709551615]}`,
	`{"must_not":[{"key":%s,"match":{"value":"red"}}]}`,
	`{"min_should":{"min_count":2,"conditions":[{"has_id":[1,2,3,4,5]},{"is_empty":{"key":%s}},{"key":"n","range":{"gt":0}}]}}`,
})

func (m *modelMachine) create(t *rapid.T) {
	name := names.Draw(t, "name")
	config := api.DefaultCollectionConfig(modelDim, rapid.SampledFrom([]api.Distance{api.Dot, api.Euclid,
		api.Manhattan, api.Cosine}).Draw(t, "distance"))
	if rapid.Bool().Draw(t, "named vectors") {
		maps.Copy(config.Params.Vectors, namedVectors.Vectors)
		config.Params.SparseVectors = namedVectors.SparseVectors
	}
	config.Params.ShardNumber = rapid.SampledFrom([]int{1, 1, 3}).Draw(t, "shards")
	config.Optimizer.IndexingThreshold = rapid.SampledFrom([]int{0, 1, 10_000}).Draw(t, "indexing threshold")
	same(t, "create "+name, m.node.Engine().CreateCollection(background, name, config),
		m.model.CreateCollection(background, name, config))
}

var fieldTypes = rapid.SampledFrom([]api.FieldType{api.FieldKeyword, api.FieldInteger, api.FieldFloat, api.FieldBool,
	api.FieldDatetime, api.FieldUUID, api.FieldGeo, api.FieldText, api.FieldText})

var scoredText = json.RawMessage(`{"scoring":true,"type":"text"}`)

// searchTexts makes sure that a path has an index with scoring, and ranks points by it.
func (m *modelMachine) searchTexts(t *rapid.T, name string) {
	if info, _ := m.model.CollectionInfo(name); len(scoredPaths(&info)) == 0 {
		schema := api.FieldSchema{Type: api.FieldText, Params: scoredText}
		_, err := m.node.Engine().CreateFieldIndex(background, name, "color", schema, true)
		_, wantErr := m.model.CreateFieldIndex(background, name, "color", schema, true)
		same(t, "index with scoring", err, wantErr)
	}
	d := queryDraw{T: t}
	d.pick, _ = m.model.CollectionInfo(name)
	q := api.Query{Filter: filters.Draw(t, "filter"), Limit: rapid.IntRange(1, 15).Draw(t, "limit"), Select: selection(t)}
	d.form(&q, "text")
	d.rarity(&q)
	got, err := m.node.Engine().Search(background, name, q)
	want, wantErr := m.model.Search(background, name, q)
	if same(t, "text query", err, wantErr) {
		m.sameHits(t, name, q, got, want)
	}
}

func scoredPaths(info *api.CollectionInfo) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(info.Fields)), func(path string) bool {
		scoring, _ := info.Fields[path].Scoring()
		return !scoring
	})
}

// createIndex creates some payload indexes. They must not change any answer.
func (m *modelMachine) createIndex(t *rapid.T) {
	name := targets.Draw(t, "name")
	for range rapid.IntRange(1, 5).Draw(t, "indexes") {
		field := rapid.OneOf(rapid.SampledFrom([]string{"color", "n"}), pathsDrawn).Draw(t, "field")
		schema := api.FieldSchema{Type: fieldTypes.Draw(t, "type")}
		if schema.Type == api.FieldText {
			schema.Params = rapid.SampledFrom([]json.RawMessage{nil, json.RawMessage(`{"tokenizer":"prefix","type":"text"}`),
				json.RawMessage(`{"lowercase":false,"min_token_len":2,"type":"text"}`), scoredText,
				json.RawMessage(`{"scoring":{"type":"bm25"},"tokenizer":"prefix","type":"text"}`)}).Draw(t, "params")
		}
		wait := rapid.IntRange(0, 5).Draw(t, "wait") > 0
		m.building = m.building || !wait
		_, err := m.node.Engine().CreateFieldIndex(background, name, field, schema, wait)
		_, wantErr := m.model.CreateFieldIndex(background, name, field, schema, wait)
		same(t, "index "+field, err, wantErr)
	}
}

func (m *modelMachine) dropIndex(t *rapid.T) {
	if rapid.IntRange(0, 2).Draw(t, "really") > 0 {
		t.Skip("indexes live longer than a few operations")
	}
	name, field := targets.Draw(t, "name"), pathsDrawn.Draw(t, "field")
	_, err := m.node.Engine().DeleteFieldIndex(background, name, field)
	_, wantErr := m.model.DeleteFieldIndex(background, name, field)
	same(t, "drop index "+field, err, wantErr)
}

var vectorNames = rapid.SampledFrom([]string{"dense", "multi", "sparse", "idf", ""})

// createVectorName adds a vector name. Often the name already exists, with the same settings or
// others.
func (m *modelMachine) createVectorName(t *rapid.T) {
	name, vectorName := targets.Draw(t, "name"), vectorNames.Draw(t, "vector name")
	var v api.NewVectors
	if sparse, ok := namedVectors.SparseVectors[vectorName]; ok {
		v.Sparse = &sparse
	} else {
		dense, ok := namedVectors.Vectors[vectorName]
		if !ok {
			dense = api.VectorParams{Size: modelDim, Distance: api.Dot}
		}
		if rapid.IntRange(0, 3).Draw(t, "other distance") == 0 {
			dense.Distance = api.Cosine
		}
		v.Dense = &dense
	}
	_, err := m.node.Engine().CreateVectorName(background, name, vectorName, v)
	_, wantErr := m.model.CreateVectorName(background, name, vectorName, v)
	same(t, "name vectors "+vectorName, err, wantErr)
}

func (m *modelMachine) dropVectorName(t *rapid.T) {
	if rapid.IntRange(0, 1).Draw(t, "really") > 0 {
		t.Skip("names live longer than a few operations")
	}
	name, vectorName := targets.Draw(t, "name"), vectorNames.Draw(t, "vector name")
	_, err := m.node.Engine().DeleteVectorName(background, name, vectorName)
	_, wantErr := m.model.DeleteVectorName(background, name, vectorName)
	same(t, "drop vectors "+vectorName, err, wantErr)
}

func (m *modelMachine) drop(t *rapid.T) {
	if rapid.IntRange(0, 3).Draw(t, "really") > 0 {
		t.Skip("collections live longer than a few operations")
	}
	name := targets.Draw(t, "name")
	got, err := m.node.Engine().DeleteCollection(background, name)
	want, wantErr := m.model.DeleteCollection(background, name)
	if same(t, "delete "+name, err, wantErr) && got != want {
		t.Fatalf("delete %s: existed %v, the model says %v", name, got, want)
	}
}

func (m *modelMachine) aliases(t *rapid.T) {
	var actions []api.AliasAction
	for range rapid.IntRange(1, 3).Draw(t, "actions") {
		var a api.AliasAction
		switch rapid.IntRange(0, 2).Draw(t, "action") {
		case 0:
			a.Create = &api.Alias{Name: aliasNames.Draw(t, "alias"), Collection: names.Draw(t, "collection")}
		case 1:
			a.Rename = &api.AliasRename{Old: aliasNames.Draw(t, "old"), New: aliasNames.Draw(t, "new")}
		default:
			a.Delete = aliasNames.Draw(t, "alias")
		}
		actions = append(actions, a)
	}
	same(t, fmt.Sprintf("aliases %+v", actions), m.node.Engine().UpdateAliases(background, actions),
		m.model.UpdateAliases(background, actions))
}

func (m *modelMachine) update(t *rapid.T) {
	ef := rapid.IntRange(0, 300).Draw(t, "ef")
	threshold := rapid.SampledFrom([]int{0, 1, 10_000}).Draw(t, "indexing threshold")
	target := rapid.SampledFrom([]float64{0.5, 0.9, 0.999, 1}).Draw(t, "recall target")
	u := api.CollectionUpdate{HNSW: fmt.Appendf(nil, `{"ef_search":%d,"recall_target":%v}`, ef, target),
		Optimizer: fmt.Appendf(nil, `{"indexing_threshold":%d}`, threshold),
		Metadata:  rapid.SampledFrom([]json.RawMessage{nil, json.RawMessage(`{"a":1}`), json.RawMessage(`{"a":null,"b":[2]}`)}).Draw(t, "metadata")}
	// Changing the codes rebuilds the graphs while the test goes on.
	u.Quantization = rapid.SampledFrom([]json.RawMessage{nil, nil, json.RawMessage(`null`), json.RawMessage(api.QuantizationDisabled),
		json.RawMessage(`{"binary":{}}`), json.RawMessage(`{"product":{"compression":"x4"}}`)}).Draw(t, "quantization")
	name := targets.Draw(t, "name")
	same(t, "update "+name, m.node.Engine().UpdateCollection(background, name, u),
		m.model.UpdateCollection(background, name, u))
}

// namedVectors are the vectors that some collections have besides the default ones.
var namedVectors = api.CollectionParams{
	Vectors: api.VectorsParams{
		"dense": {Size: 3, Distance: api.Manhattan},
		"multi": {Size: 2, Distance: api.Euclid, Multi: &api.MultiParams{Comparator: api.MaxSim}}},
	SparseVectors: map[string]api.SparseParams{"sparse": {}, "idf": {Modifier: api.ModifierIDF}},
}

// params returns the vector settings of a collection.
func (m *modelMachine) params(name string) api.CollectionParams {
	info, err := m.model.CollectionInfo(name)
	if err != nil {
		return api.DefaultCollectionConfig(modelDim, api.Dot).Params
	}
	return info.Config.Params
}

// components draws small integers. Sums of their products are exact, so the node and the model
// compute the same scores.
func components(t *rapid.T, n int) []float32 {
	v := make([]float32, n)
	for i := range v {
		v[i] = float32(rapid.IntRange(-3, 3).Draw(t, "component"))
	}
	return v
}

// vector draws a vector that fits the settings of a name.
func vector(t *rapid.T, params *api.CollectionParams, name string) api.Vector {
	if _, ok := params.SparseVectors[name]; ok {
		indices := rapid.SliceOfNDistinct(rapid.Uint32Range(0, 6), 0, 4, rapid.ID[uint32]).Draw(t, "indices")
		return api.Sparse(indices, components(t, len(indices)))
	}
	v := params.Vectors[name]
	if v.Multi != nil {
		rows := rapid.IntRange(1, 3).Draw(t, "rows")
		return api.Vector{Kind: api.MultiVector, Rows: rows, Values: components(t, rows*v.Size)}
	}
	return api.Dense(components(t, v.Size))
}

// allVectors draws the vectors of a point: almost always the default one, and some of the others.
func allVectors(t *rapid.T, params *api.CollectionParams) api.Vectors {
	drawn := api.Vectors{}
	if _, ok := params.Vectors[""]; ok && (len(params.Vectors) == 1 ||
		rapid.IntRange(0, 5).Draw(t, "default vector") > 0) {
		drawn = append(drawn, api.NamedVector{Vector: vector(t, params, "")})
	}
	names := slices.Concat(slices.Collect(maps.Keys(params.Vectors)), slices.Collect(maps.Keys(params.SparseVectors)))
	slices.Sort(names)
	for _, name := range names {
		if name != "" && rapid.Bool().Draw(t, "has "+name) {
			drawn = append(drawn, api.NamedVector{Name: name, Vector: vector(t, params, name)})
		}
	}
	return drawn
}

func points(t *rapid.T, params *api.CollectionParams, most int) []api.Point {
	n := rapid.IntRange(0, most).Draw(t, "points")
	ids := rapid.SliceOfNDistinct(idsDrawn, n, n, rapid.ID[api.PointID]).Draw(t, "ids")
	if n > 1 && rapid.IntRange(0, 30).Draw(t, "twice") == 0 {
		ids[1] = ids[0]
	}
	points := make([]api.Point, n)
	for i, id := range ids {
		points[i] = api.Point{ID: id, Vectors: allVectors(t, params), Payload: []byte(payloads.Draw(t, "payload"))}
		if _, idf := params.SparseVectors["idf"]; !idf && rapid.IntRange(0, 5).Draw(t, "expires") == 0 {
			// Points expire long ago or in the far future. They are not used with IDF: expired
			// points count for the rarity of terms until the sweep removes them, so there would be
			// two valid answers.
			points[i].Expires = rapid.SampledFrom([]int64{1, 1 << 50}).Draw(t, "at")
		}
		switch rapid.IntRange(0, 200).Draw(t, "wrong") {
		case 0:
			points[i].Vectors = api.Unnamed([]float32{1, 2})
		case 1:
			points[i].Vectors = api.Vectors{{Name: "missing", Vector: api.Dense([]float32{1})}}
		}
	}
	return points
}

func (m *modelMachine) upsert(t *rapid.T) {
	m.write(t, func(params *api.CollectionParams) []api.Operation {
		return []api.Operation{{Kind: api.OpUpsert, Points: points(t, params, 20)}}
	})
}

func (m *modelMachine) change(t *rapid.T) {
	m.write(t, func(params *api.CollectionParams) []api.Operation {
		return []api.Operation{operation(t, params)}
	})
}

func (m *modelMachine) batch(t *rapid.T) {
	m.write(t, func(params *api.CollectionParams) (ops []api.Operation) {
		for range rapid.IntRange(2, 4).Draw(t, "operations") {
			if op := operation(t, params); op.Kind != api.OpUpdateVectors {
				ops = append(ops, op)
			}
		}
		return ops
	})
}

func operation(t *rapid.T, params *api.CollectionParams) api.Operation {
	op := api.Operation{Kind: api.OperationKind(rapid.IntRange(1, 8).Draw(t, "kind"))}
	switch op.Kind {
	case api.OpUpsert, api.OpUpdateVectors:
		if rapid.IntRange(0, 2).Draw(t, "conditional") == 0 {
			op.UpdateFilter = filters.Draw(t, "update filter")
		}
		op.Points = points(t, params, 5)
		if op.Kind == api.OpUpsert {
			op.UpdateMode = api.UpdateMode(rapid.IntRange(0, 2).Draw(t, "mode"))
			return op
		}
		for i := range op.Points {
			op.Points[i].Payload = nil
		}
		return op
	case api.OpSetPayload:
		op.Payload = []byte(rapid.SampledFrom([]string{`{"n":7}`, `{"color":null,"extra":[1]}`, `{}`}).Draw(t, "payload"))
		op.Key = rapid.SampledFrom([]string{"", "", "deep", "new.path", "deep.list[0]", "deep.list[]"}).Draw(t, "key")
	case api.OpOverwritePayload:
		op.Payload = []byte(payloads.Draw(t, "payload"))
	case api.OpDeletePayload:
		op.Keys = rapid.SliceOfN(pathsDrawn, 1, 3).Draw(t, "keys")
	case api.OpDeleteVectors:
		op.Keys = rapid.SliceOfN(rapid.SampledFrom([]string{"", "dense", "multi", "sparse",
			"idf"}), 0, 2).Draw(t, "names")
	}
	if op.Filter = filters.Draw(t, "filter"); op.Filter == nil {
		op.IDs = rapid.SliceOfN(idsDrawn, 1, 4).Draw(t, "ids")
	}
	return op
}

func clonedOperations(ops []api.Operation) []api.Operation {
	ops = slices.Clone(ops)
	for i := range ops {
		ops[i].Points = slices.Clone(ops[i].Points)
		for j := range ops[i].Points {
			p := &ops[i].Points[j]
			p.Vectors = slices.Clone(p.Vectors)
			for k := range p.Vectors {
				p.Vectors[k].Vector = p.Vectors[k].Clone()
			}
		}
	}
	return ops
}

// write applies the operations to the node and the model. Sometimes it repeats them with the same
// idempotency key, which must change nothing.
func (m *modelMachine) write(t *rapid.T, draw func(params *api.CollectionParams) []api.Operation) {
	name := targets.Draw(t, "name")
	params := m.params(name)
	ops := draw(&params)
	times := 1
	var options api.WriteOptions
	if rapid.IntRange(0, 5).Draw(t, "repeated") == 0 {
		m.keys++
		options.IdempotencyKey, times = fmt.Sprint("key ", m.keys), 2
	}
	want, wantErr := m.model.Write(background, name, clonedOperations(ops), api.WriteOptions{})
	for range times {
		got, err := m.node.Engine().Write(background, name, clonedOperations(ops), options)
		if same(t, fmt.Sprintf("write to %s", name), err, wantErr) && len(got) != len(want) {
			t.Fatalf("write: %d results, the model gives %d", len(got), len(want))
		}
		if wantErr != nil {
			return
		}
	}
}

func (m *modelMachine) retrieve(t *rapid.T) {
	name := targets.Draw(t, "name")
	ids := rapid.SliceOfN(idsDrawn, 0, 6).Draw(t, "ids")
	s := selection(t)
	got, err := m.node.Engine().Retrieve(background, name, api.RetrieveRequest{IDs: ids, Select: s})
	want, wantErr := m.model.Retrieve(background, name, api.RetrieveRequest{IDs: ids, Select: s})
	if same(t, "retrieve", err, wantErr) {
		sameRecords(t, "retrieve", got, want)
	}
}

func selection(t *rapid.T) api.Selection {
	s := api.Selection{Vectors: rapid.Bool().Draw(t, "with vector"),
		VectorNames: rapid.SampledFrom([][]string{nil, nil, {"", "sparse"}, {"multi"}}).Draw(t, "vector names"),
		Payload:     rapid.Bool().Draw(t, "with payload")}
	if s.Payload {
		switch rapid.IntRange(0, 3).Draw(t, "part") {
		case 0:
			s.Include = rapid.SliceOfN(pathsDrawn, 1, 3).Draw(t, "include")
		case 1:
			s.Exclude = rapid.SliceOfN(pathsDrawn, 1, 3).Draw(t, "exclude")
		}
	}
	return s
}

func sameRecords(t *rapid.T, what string, got, want []api.Record) {
	if len(got) != len(want) {
		t.Fatalf("%s: %d points, the model has %d", what, len(got), len(want))
	}
	for i := range got {
		sameRecord(t, what, got[i], want[i])
	}
}

func sameRecord(t *rapid.T, what string, got, want api.Record) {
	sameVector := func(a, b api.NamedVector) bool { return a.Name == b.Name && a.Vector.Equal(b.Vector) }
	if got.ID != want.ID || !slices.EqualFunc(got.Vectors, want.Vectors, sameVector) || !sameJSON(got.Payload, want.Payload) ||
		!reflect.DeepEqual(got.Order, want.Order) {
		t.Fatalf("%s: point %s %v %s %v, the model has %s %v %s %v", what, got.ID, got.Vectors, got.Payload, got.Order,
			want.ID, want.Vectors, want.Payload, want.Order)
	}
}

// sameJSON compares payloads as JSON values, with the exact digits of numbers. A missing payload
// equals an empty object.
func sameJSON(a, b []byte) bool {
	decode := func(b []byte) (v any) {
		if len(b) == 0 {
			return map[string]any{}
		}
		d := json.NewDecoder(bytes.NewReader(b))
		d.UseNumber()
		if err := d.Decode(&v); err != nil {
			panic(err)
		}
		return v
	}
	return reflect.DeepEqual(decode(a), decode(b))
}

func (m *modelMachine) scroll(t *rapid.T) {
	name := targets.Draw(t, "name")
	r := api.ScrollRequest{Limit: rapid.IntRange(1, 12).Draw(t, "limit"),
		Filter: filters.Draw(t, "filter"), Select: selection(t)}
	if rapid.Bool().Draw(t, "from") {
		id := idsDrawn.Draw(t, "offset")
		r.Offset = &id
	}
	got, err := m.node.Engine().Scroll(background, name, r)
	want, wantErr := m.model.Scroll(background, name, r)
	if !same(t, "scroll", err, wantErr) {
		return
	}
	sameRecords(t, "scroll", got.Points, want.Points)
	if !reflect.DeepEqual(got.Next, want.Next) {
		t.Fatalf("scroll: next page at %v, the model says %v", got.Next, want.Next)
	}
}

func (m *modelMachine) count(t *rapid.T) {
	m.countOf(t, targets.Draw(t, "name"), filters.Draw(t, "filter"))
}

// countIndexed counts points by conditions on indexed paths, some of them negated.
func (m *modelMachine) countIndexed(t *rapid.T) {
	name := targets.Draw(t, "name")
	info, err := m.model.CollectionInfo(name)
	if err != nil || len(info.Fields) == 0 {
		t.Skip("there is no index")
	}
	indexed := rapid.SampledFrom(slices.Sorted(maps.Keys(info.Fields)))
	for range 5 {
		text := fmt.Sprintf(`{"must":%s,"must_not":{"must_not":%s}}`, conditionOn(t, indexed), conditionOn(t, indexed))
		if rapid.Bool().Draw(t, "one") {
			text = fmt.Sprintf(`{%q:%s}`, rapid.SampledFrom([]string{"must", "must_not", "should"}).Draw(t, "clause"),
				conditionOn(t, indexed))
		}
		f, err := api.ParseFilter([]byte(text))
		if err != nil {
			t.Fatalf("filter %s: %v", text, err)
		}
		m.countOf(t, name, f)
	}
}

func (m *modelMachine) countOf(t *rapid.T, name string, f *api.Filter) {
	got, err := m.node.Engine().Count(background, name, api.CountRequest{Filter: f})
	want, wantErr := m.model.Count(background, name, api.CountRequest{Filter: f})
	if same(t, "count", err, wantErr) && got != want {
		t.Fatalf("count: %d, the model says %d", got, want)
	}
}

// search runs one query or a batch of queries.
func (m *modelMachine) search(t *rapid.T) { m.searchIn(t, targets.Draw(t, "name")) }

func (m *modelMachine) searchIn(t *rapid.T, name string) {
	if rapid.Bool().Draw(t, "alone") {
		q := m.query(t, name)
		got, err := m.node.Engine().Search(background, name, q)
		want, wantErr := m.model.Search(background, name, q)
		if err != nil && wantErr != nil && severalExamples(&q) {
			return
		}
		if same(t, "search", err, wantErr) {
			m.sameHits(t, name, q, got, want)
		}
		return
	}
	queries := make([]api.Query, rapid.IntRange(0, 6).Draw(t, "queries"))
	for i := range queries {
		queries[i] = m.query(t, name)
	}
	modelQueries := slices.Clone(queries)
	if rapid.Bool().Draw(t, "each fails alone") {
		for i := range queries {
			queries[i].Failure, modelQueries[i].Failure = new(api.QueryFailure), new(api.QueryFailure)
		}
	}
	got, err := m.node.Engine().SearchBatch(background, name, queries)
	want, wantErr := m.model.SearchBatch(background, name, modelQueries)
	if err != nil && wantErr != nil {
		// Both fail, perhaps for different queries: errors in formulas are only found after all
		// queries were validated.
		return
	}
	if len(queries) > 0 && same(t, "batch", err, wantErr) {
		for i, q := range queries {
			switch f, wantF := q.Failure, modelQueries[i].Failure; {
			case !f.Failed() && !wantF.Failed():
				m.sameHits(t, name, q, got[i], want[i])
			case f.Failed() != wantF.Failed() || len(got[i]) > 0,
				!severalExamples(&q) && (f.Code != wantF.Code || !reflect.DeepEqual(f.Point, wantF.Point)):
				t.Fatalf("batch: query %d has %d hits and the failure %+v, the model's is %+v", i, len(got[i]), f, wantF)
			}
		}
	}
}

// severalExamples reports whether a query can have several examples. If two of them are wrong, the
// node may name one and the model the other.
func severalExamples(q *api.Query) bool {
	return q.Recommend != nil || q.Discover != nil || q.Context != nil || q.Feedback != nil || len(q.Prefetch) > 0
}

// query draws a query for a collection.
func (m *modelMachine) query(t *rapid.T, name string) api.Query {
	d := queryDraw{T: t, params: m.params(name), paramsOf: m.params}
	d.pick, _ = m.node.Engine().CollectionInfo(name) // zero if the collection does not exist
	q := d.query(2)
	q.Offset, q.Select = rapid.IntRange(0, 3).Draw(t, "offset"), selection(t)
	q.PrefetchScores = rapid.Bool().Draw(t, "with prefetch scores")
	return q
}

// queryDraw draws the parts of one query.
type queryDraw struct {
	*rapid.T
	params   api.CollectionParams
	paramsOf func(collection string) api.CollectionParams
	pick     api.CollectionInfo
}

// query draws a query, with prefetches nested up to the given depth.
func (d *queryDraw) query(depth int) api.Query {
	t := d.T
	q := api.Query{Filter: filters.Draw(t, "filter"),
		Limit: rapid.IntRange(1, 15).Draw(t, "limit"), Using: d.name()}
	if rapid.IntRange(0, 9).Draw(t, "looked up elsewhere") == 7 {
		q.Lookup = &api.Lookup{Collection: targets.Draw(t, "lookup")}
		if rapid.Bool().Draw(t, "other vector") {
			q.Lookup.Vector = new(string)
		}
	}
	if depth > 0 && rapid.IntRange(0, 2).Draw(t, "prefetching") == 0 {
		for range rapid.IntRange(1, 3).Draw(t, "prefetches") {
			q.Prefetch = append(q.Prefetch, d.prefetch(depth-1))
		}
	}
	forms := []string{"nearest", "recommend", "context", "mmr", "id", "discover", "feedback", "text", "sample", "list",
		"order", "wrong"}
	if q.Prefetch != nil {
		forms = append([]string{"fusion", "formula"}, forms...)
	}
	form := rapid.SampledFrom(forms).Draw(t, "form")
	d.form(&q, form)
	if threshold := rapid.IntRange(0, 9).Draw(t, "with threshold"); threshold == 5 ||
		threshold == 0 && form != "list" && form != "sample" && form != "order" {
		// The threshold is between the scores that small integers give, because the last bit of a
		// Cosine score may differ between the node and the model.
		score := float32(rapid.IntRange(-4, 4).Draw(t, "threshold")) + 0.12345
		q.ScoreThreshold = &score
	}
	q.Params.Exact = rapid.Bool().Draw(t, "exact")
	d.rarity(&q)
	q.Params.HNSWEf = rapid.SampledFrom([]int{0, 64, 500}).Draw(t, "ef")
	if string(d.pick.Config.Quantization) == `{"binary":{}}` {
		// Bits of four components carry almost no information. So the walk has to visit all points,
		// and all candidates have to be compared exactly.
		q.Params.HNSWEf, q.Params.Quantization.Ignore = 500, true
	} else if rapid.Bool().Draw(t, "oversampled") {
		q.Params.Quantization.Oversampling = 50
	}
	return q
}

// rarity draws the parameters for the terms of sparse vectors and texts.
func (d *queryDraw) rarity(q *api.Query) {
	t := d.T
	if (q.Using == "idf" || q.Text != nil) && rapid.Bool().Draw(t, "with corpus") || rapid.IntRange(0, 30).Draw(t, "wrong corpus") == 7 {
		q.Params.IDF = &api.IDFParams{Corpus: filters.Draw(t, "corpus")}
	}
	if !q.Params.Exact {
		q.Params.MaxSparseDims = rapid.IntRange(0, 3).Draw(t, "sparse dims")
	}
}

// form draws what a query ranks by.
func (d *queryDraw) form(q *api.Query, form string) {
	t := d.T
	switch form {
	case "nearest":
		q.Nearest = &api.Example{Vector: vector(t, &d.params, q.Using)}
	case "id":
		q.Nearest = api.NearPoint(idsDrawn.Draw(t, "query id"))
	case "wrong":
		q.Nearest = api.Near([]float32{1, 2})
	case "recommend":
		q.Recommend = &api.Recommend{Positive: d.examples(q, 3), Negative: d.examples(q, 2)[rapid.IntRange(0, 1).Draw(t, "from"):],
			Strategy: rapid.SampledFrom([]api.RecommendStrategy{api.BestScore, api.AverageVector, api.SumScores}).Draw(t, "strategy")}
		if q.Recommend.Strategy == api.BestScore && !d.exact(q) {
			q.Recommend.Strategy = api.SumScores
		}
	case "context":
		pairs := d.pairs(q)
		q.Context = &pairs
	case "mmr":
		q.Nearest = &api.Example{Vector: vector(t, &d.params, q.Using)}
		if d.exact(q) {
			q.MMR = &api.MMR{Diversity: rapid.SampledFrom([]float32{0.5, 0.25, 0, 1}).Draw(t, "diversity"),
				Candidates: rapid.IntRange(0, 20).Draw(t, "candidates")}
		}
	case "discover":
		if d.exact(q) {
			q.Discover = &api.Discover{Target: d.example(q), Context: d.pairs(q)}
		}
	case "feedback":
		factors := rapid.SampledFrom([]float32{1, 0.5, 0, -1})
		q.Feedback = &api.Feedback{Target: d.example(q), A: factors.Draw(t, "a"), C: factors.Draw(t, "c"),
			B: rapid.SampledFrom([]float32{0, 1, 2}).Draw(t, "b")}
		for _, e := range d.examples(q, 4) {
			q.Feedback.Examples = append(q.Feedback.Examples, api.RatedExample{Example: e, Rating: factors.Draw(t, "rating")})
		}
	case "text":
		q.Using = rapid.SampledFrom(append(scoredPaths(&d.pick), "color")).Draw(t, "path")
		q.Text = &api.TextQuery{Text: rapid.SampledFrom([]string{"red", "Red house red", "gre blue a", ""}).Draw(t, "text"),
			K: rapid.Ptr(rapid.SampledFrom([]float32{0, 3}), true).Draw(t, "k"),
			B: rapid.Ptr(rapid.SampledFrom([]float32{0, 1}), true).Draw(t, "b")}
	case "sample":
		q.Sample = true
	case "order":
		q.OrderBy = orderBy(t, rapid.SampledFrom([]string{"n", "n", "at"}).Draw(t, "order by"))
	case "fusion":
		q.Fusion = d.fusion(q)
	case "formula":
		exactly(q)
		q.Formula = &api.Formula{Expression: d.sum(len(q.Prefetch)), Defaults: map[string]json.RawMessage{"n": json.RawMessage(`2`),
			"at": json.RawMessage(`"2026-08-01"`), "place": json.RawMessage(`{"lon":1,"lat":1}`),
			"$score": json.RawMessage(`3`)}}
	}
}

// prefetch draws a query whose hits do not depend on the last bits of its scores. If these bits
// could change the order of the hits, the query's limit is so high that no hit is cut off.
func (d *queryDraw) prefetch(depth int) api.Query {
	q := d.query(depth)
	if q.Formula != nil || q.Sample { // these rank almost equal scores or choose at random
		q.Formula, q.Sample, q.ScoreThreshold, q.Prefetch = nil, false, nil, nil
	}
	inexact := q.Context != nil || q.Text != nil || q.Recommend != nil && q.Recommend.Strategy == api.AverageVector ||
		q.Fusion != nil && q.Fusion.Method == api.DistributionScore
	if inexact || q.Compares() && !d.exact(&q) {
		q.Limit = 50
	}
	return q
}

// name draws a vector name, in rare cases one that does not exist.
func (d *queryDraw) name() string {
	if len(d.params.Vectors) > 1 || rapid.IntRange(0, 30).Draw(d.T, "wrong name") == 0 {
		return rapid.SampledFrom([]string{"", "", "dense", "multi", "sparse", "idf"}).Draw(d.T, "using")
	}
	return ""
}

// exact reports whether the node and the model compute identical scores for a query. That needs
// whole numbers, so neither the points nor the examples may be normalized.
func (d *queryDraw) exact(q *api.Query) bool {
	if l := q.Lookup; l != nil {
		name := q.Using
		if l.Vector != nil {
			name = *l.Vector
		}
		if d.paramsOf(l.Collection).Vectors[name].Distance == api.Cosine {
			return false
		}
	}
	return q.Using != "idf" && d.params.Vectors[q.Using].Distance != api.Cosine
}

func (d *queryDraw) example(q *api.Query) api.Example {
	if rapid.IntRange(0, 2).Draw(d.T, "by id") == 0 {
		return *api.NearPoint(idsDrawn.Draw(d.T, "example"))
	}
	return api.Example{Vector: vector(d.T, &d.params, q.Using)}
}

func (d *queryDraw) examples(q *api.Query, most int) (list []api.Example) {
	for range rapid.IntRange(1, most).Draw(d.T, "examples") {
		list = append(list, d.example(q))
	}
	return list
}

func (d *queryDraw) pairs(q *api.Query) (pairs []api.ContextPair) {
	for range rapid.IntRange(1, 3).Draw(d.T, "pairs") {
		pairs = append(pairs, api.ContextPair{Positive: d.example(q), Negative: d.example(q)})
	}
	return pairs
}

// exactly replaces prefetches with inexact scores by simple lists. It is for queries that depend
// strongly on the exact scores of their prefetches.
func exactly(q *api.Query) {
	for i, p := range q.Prefetch {
		if p.Limit == 50 { // prefetch marks inexact queries by this limit
			q.Prefetch[i] = api.Query{Limit: 5, Filter: p.Filter}
		}
	}
}

func (d *queryDraw) fusion(q *api.Query) *api.Fusion {
	q.Using = ""
	exactly(q)
	f := &api.Fusion{Method: api.FusionMethod(rapid.IntRange(0, 1).Draw(d.T, "method")),
		K: rapid.IntRange(0, 60).Draw(d.T, "k")}
	if rapid.Bool().Draw(d.T, "weighted") {
		for range q.Prefetch {
			f.Weights = append(f.Weights, rapid.SampledFrom([]float32{0, 0.5, 1, 3}).Draw(d.T, "weight"))
		}
	}
	return f
}

var nearPlace = api.GeoPoint{Lon: 1, Lat: 2}

// sum draws a formula. The last bit of some terms may differ between the node and the model. Such
// terms are only added to the rest: inside an expression, that bit could decide whether a root or a
// quotient exists.
func (d *queryDraw) sum(prefetches int) api.Expression {
	t := d.T
	e := d.expression(3, prefetches)
	var rough api.Expression
	switch kind := rapid.SampledFrom([]api.ExpressionKind{api.ExprNumber, api.ExprGeoDistance, api.ExprLinDecay, api.ExprExpDecay,
		api.ExprGaussDecay}).Draw(t, "rough"); kind {
	case api.ExprNumber:
		return e
	case api.ExprGeoDistance:
		rough = api.Expression{Kind: kind,
			Key: rapid.SampledFrom([]string{"place", "place", "place[1]"}).Draw(t, "to"), Origin: nearPlace}
	default:
		rough = api.Expression{Kind: kind, Number: 10, HasNumber: rapid.Bool().Draw(t, "scale")}
		for range rapid.IntRange(1, 2).Draw(t, "with target") {
			rough.Args = append(rough.Args, d.expression(1, prefetches))
		}
		if rapid.Bool().Draw(t, "midpoint") {
			midpoint := rapid.SampledFrom([]float64{0.1, 0.75}).Draw(t, "at scale")
			rough.Midpoint = &midpoint
		}
	}
	return api.Expression{Kind: api.ExprSum, Args: []api.Expression{e, rough}}
}

// expression draws a part of a formula. Some expressions fail for some points.
func (d *queryDraw) expression(depth, prefetches int) api.Expression {
	t := d.T
	args := func(n int) (list []api.Expression) {
		for range n {
			list = append(list, d.expression(depth-1, prefetches))
		}
		return list
	}
	kinds := []api.ExpressionKind{api.ExprNumber, api.ExprScore, api.ExprScore, api.ExprScore, api.ExprValue, api.ExprCondition,
		api.ExprTime, api.ExprTimeKey}
	if depth > 0 {
		kinds = append([]api.ExpressionKind{api.ExprSum, api.ExprSum, api.ExprMult, api.ExprMult, api.ExprNeg, api.ExprAbs, api.ExprDiv,
			api.ExprSqrt, api.ExprPow, api.ExprExp, api.ExprLog10, api.ExprLn, api.ExprMax, api.ExprMin, api.ExprAcosh}, kinds...)
	}
	e := api.Expression{Kind: rapid.SampledFrom(kinds).Draw(t, "expression")}
	switch e.Kind {
	case api.ExprNumber:
		e.Number = rapid.SampledFrom([]float64{0, 1, -2, 0.5, 100}).Draw(t, "number")
	case api.ExprScore:
		e.Score = rapid.IntRange(0, prefetches-1).Draw(t, "prefetch")
	case api.ExprValue:
		e.Key = rapid.SampledFrom([]string{"n", "n", "n", "deep.list[0].v", "items[].v"}).Draw(t, "value")
	case api.ExprCondition:
		filter, err := api.ParseFilter([]byte(`{"must":[` + condition(t) + `]}`))
		if err != nil {
			t.Fatal(err)
		}
		e.Condition = &filter.Must[0]
	case api.ExprTime:
		e.Time = 1_785_000_000_500_000
	case api.ExprTimeKey:
		e.Key = "at"
	case api.ExprSum, api.ExprMult, api.ExprMax, api.ExprMin:
		e.Args = args(rapid.IntRange(0, 3).Draw(t, "operands"))
	case api.ExprDiv:
		e.Args, e.Number, e.HasNumber = args(2), 7, rapid.Bool().Draw(t, "by zero")
	case api.ExprPow:
		e.Args = args(2)
	default:
		e.Args = args(1)
	}
	return e
}

// sameHits compares the scores of hits one by one. Points with equal scores may come in any order,
// and any of them may be cut off. So each id is looked up in the model's answer to the same query
// without a limit.
func (m *modelMachine) sameHits(t *rapid.T, name string, q api.Query, got, want []api.Hit) {
	if len(got) != len(want) {
		t.Fatalf("search: %d hits, the model has %d", len(got), len(want))
	}
	if q.OrderBy != nil { // the order is fully determined
		for i := range got {
			sameRecord(t, "search", got[i].Record, want[i].Record)
			samePrefetchScores(t, got[i].Prefetch, want[i].Prefetch)
		}
		return
	}
	all := q
	all.Limit, all.Offset = api.MaxLimit, 0
	if all.MMR != nil {
		all = api.Query{Nearest: q.Nearest, Using: q.Using, Lookup: q.Lookup,
			Limit: api.MaxLimit, Select: q.Select, Params: q.Params}
	}
	ranking, err := m.model.Search(background, name, all)
	if err != nil {
		t.Fatal(err)
	}
	byID := map[api.PointID]api.Hit{}
	for _, h := range ranking {
		byID[h.ID] = h
	}
	for i, h := range got {
		other, ok := byID[h.ID]
		if !ok {
			t.Fatalf("search: point %s is no hit by the model", h.ID)
		}
		delete(byID, h.ID) // the same point must not appear again
		if !near(h.Score, want[i].Score) || !near(h.Score, other.Score) {
			t.Fatalf("search: hit %d is point %s with score %v; the model's has %v, and gives that point %v", i, h.ID,
				h.Score, want[i].Score, other.Score)
		}
		sameRecord(t, "search", h.Record, other.Record)
		if q.MMR == nil {
			samePrefetchScores(t, h.Prefetch, other.Prefetch)
		} else if h.ID == want[i].ID {
			samePrefetchScores(t, h.Prefetch, want[i].Prefetch)
		}
	}
}

func samePrefetchScores(t *rapid.T, got, want []*api.PrefetchScore) {
	if len(got) != len(want) {
		t.Fatalf("search: scores of %d prefetches, the model has %d", len(got), len(want))
	}
	for i, g := range got {
		switch w := want[i]; {
		case g == nil && w == nil:
		case g == nil || w == nil || (g.Score == nil) != (w.Score == nil) || g.Score != nil && !near(*g.Score, *w.Score):
			gotJSON, _ := json.Marshal(got)
			wantJSON, _ := json.Marshal(want)
			t.Fatalf("search: the scores of prefetches are %s, the model has %s", gotJSON, wantJSON)
		default:
			samePrefetchScores(t, g.Prefetch, w.Prefetch)
		}
	}
}

func near(a, b float32) bool { return math.Abs(float64(a-b)) <= 1e-5*(1+math.Abs(float64(b))) }

// check compares everything that can be read without naming a collection, and the description of
// each collection.
func (m *modelMachine) check(t *rapid.T) {
	db := m.node.Engine()
	if got, want := db.Collections(), m.model.Collections(); !slices.Equal(got, want) {
		t.Fatalf("collections %q, the model has %q", got, want)
	}
	if got, want := db.Aliases(), m.model.Aliases(); !slices.Equal(got, want) {
		t.Fatalf("aliases %v, the model has %v", got, want)
	}
	for _, name := range []string{"a", "b", "x", "y", "missing"} {
		if got, want := db.CollectionExists(name), m.model.CollectionExists(name); got != want {
			t.Fatalf("collection %q exists: %v, the model says %v", name, got, want)
		}
		if got, want := db.ResolveAlias(name), m.model.ResolveAlias(name); got != want {
			t.Fatalf("%q stands for %q, the model says %q", name, got, want)
		}
		got, err := db.CollectionInfo(name)
		want, wantErr := m.model.CollectionInfo(name)
		if !same(t, "info of "+name, err, wantErr) {
			continue
		}
		if got.Points != want.Points || got.Config.HNSW != want.Config.HNSW ||
			!sameJSON(got.Config.Metadata, want.Config.Metadata) {
			t.Fatalf("info of %s: %+v, the model has %+v", name, got, want)
		}
		for field, info := range want.Fields {
			if g := got.Fields[field]; !g.Equal(info.FieldSchema) || !m.building && g.Points != info.Points {
				t.Fatalf("index on %s of %s: %+v, the model has %+v", field, name, g, info)
			}
		}
		if len(got.Fields) != len(want.Fields) {
			t.Fatalf("indexes of %s: %v, the model has %v", name, got.Fields, want.Fields)
		}
	}
}
