package api

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// changedConfig returns the default configuration with the changes in a JSON object.
func changedConfig(t *testing.T, changes string) CollectionConfig {
	t.Helper()
	c, err := withChanges(DefaultCollectionConfig(2, Dot), json.RawMessage(changes))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestWithoutEffect(t *testing.T) {
	f := func(changes, field, want string) {
		t.Helper()
		info := CollectionInfo{Config: changedConfig(t, changes),
			Fields: map[string]FieldInfo{"f": {FieldSchema: FieldSchema{Params: json.RawMessage(field)}}}}
		if got := strings.Join(info.WithoutEffect(), " "); got != want {
			t.Errorf("%s and %s: %q, want %q", changes, field, got, want)
		}
	}
	f(`{}`, ``, "")
	f(`{"hnsw_config":{"m":8,"memory":"cold","inline_storage":false},"optimizer_config":{"indexing_threshold":1}}`,
		`{"on_disk":false,"prefix":true,"tokenizer":"code"}`, "")
	f(`{"wal_config":{"wal_capacity_mb":1},"optimizer_config":{"max_segment_size":0},"rescoring_strategy":"by_shard"}`, ``,
		"optimizer_config.max_segment_size rescoring_strategy wal_config.wal_capacity_mb")
	f(`{"params":{"on_disk_payload":false,"payload":{"memory":"cold"},"id_tracker":{"memory":"cold"}}}`, ``,
		"params.id_tracker.memory params.on_disk_payload")
	f(`{"params":{"vectors":{"index":{"size":2,"distance":"Dot","on_disk":true,"hnsw_config":{"indexing_effort":"low"}}},
		"sparse_vectors":{"s":{"index":{"datatype":"uint8","on_disk":false}}}}}`, ``,
		"params.vectors.index.hnsw_config.indexing_effort params.sparse_vectors.s.index.datatype")
	f(`{"params":{"vectors":{"size":2,"distance":"Dot","multivector_config":{},"quantization_config":{"binary":{}}}}}`, ``,
		"params.vectors.quantization_config")
	f(`{"metadata":{"wal_config":{"wal_capacity_mb":1}}}`, ``, "")
	f(`{"hnsw_config":{"payload_m":8}}`, ``, "hnsw_config.payload_m")
	f(`{"hnsw_config":{"payload_m":8,"m":0}}`, ``, "")
	f(`{}`, `{"is_tenant":true,"prefix":false,"on_disk":true}`, "payload_schema.f.params.on_disk payload_schema.f.params.prefix")
	f(`{"strict_mode_config":{"enabled":true}}`, `{"prefix":false,"on_disk":true}`, "payload_schema.f.params.on_disk")
}

func TestCheckChoices(t *testing.T) {
	f := func(changes string, kind Kind, want string) {
		t.Helper()
		c := changedConfig(t, changes)
		if err := c.CheckChoices(); KindOf(err) != kind || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want one of kind %s with %s", changes, err, kind, want)
		}
	}
	f(`{"rescoring_strategy":"fast"}`, KindInvalid, "rescoring_strategy: expected one of auto, by_segment, by_shard")
	f(`{"quantization_config":{"binary":{"memory":7}}}`, KindInvalid, "quantization_config.binary.memory")
	f(`{"params":{"payload":{"memory":"pinned"}}}`, KindUnprocessable, "payloads do not support `pinned`")
	f(`{"params":{"vectors":{"size":2,"distance":"Dot","memory":"pinned"}}}`, KindUnprocessable, "params.vectors.memory")
	f(`{"params":{"vectors":{"size":2,"distance":"Dot","quantization_config":{"turbo":{"memory":"hot"}}}}}`, KindInvalid,
		"params.vectors.quantization_config.turbo.memory")
	f(`{"params":{"sparse_vectors":{"s":{"index":{"datatype":"turbo8"}}}}}`, KindUnprocessable, "sparse vectors do not support")
}

// TestUpdateKeepsTheRest checks that an update changes only the settings that it names, and nothing
// in the old configuration, which other collections may share.
func TestUpdateKeepsTheRest(t *testing.T) {
	const before = `{"params":{"read_fan_out_factor":2,"payload":{"memory":"cached"},
		"sparse_vectors":{"s":{"modifier":"idf","index":{"on_disk":true}}}},"rescoring_strategy":"by_shard",
		"hnsw_config":{"inline_storage":true},"optimizer_config":{"max_segment_size":1,"max_optimization_threads":1}}`
	const after = `{"params":{"read_fan_out_factor":2,"payload":{"memory":"cached"},"id_tracker":{"memory":"cold"},
		"write_consistency_factor":2,"sparse_vectors":{"s":{"modifier":"idf","index":{"memory":"cold","on_disk":true}}}},
		"hnsw_config":{"inline_storage":false},"optimizer_config":{"max_segment_size":2}}`
	old := changedConfig(t, before)
	got, err := UpdateConfig(old, CollectionUpdate{
		HNSW:                   json.RawMessage(`{"inline_storage":false}`),
		Optimizer:              json.RawMessage(`{"max_segment_size":2,"max_optimization_threads":null}`),
		SparseVectors:          map[string]SparseParams{"s": {Index: json.RawMessage(`{"memory":"cold"}`)}},
		ParamsHints:            ParamsHints{IDTracker: StorageParams{ResidencyCold}},
		WriteConsistencyFactor: new(2),
		RescoringStrategy:      RescoringAuto,
	})
	if want := changedConfig(t, after); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	if !reflect.DeepEqual(old, changedConfig(t, before)) {
		t.Errorf("the old configuration has changed: %+v", old)
	}
}
