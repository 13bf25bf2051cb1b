package grpcserver

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// sameJSON fails the test unless two values have equal JSON, in any order of the members.
func sameJSON(t *testing.T, got, want any) {
	t.Helper()
	var texts [2][]byte
	var decoded [2]any
	for i, v := range []any{got, want} {
		var err error
		if texts[i], err = json.Marshal(v); err != nil || json.Unmarshal(texts[i], &decoded[i]) != nil {
			t.Fatalf("%s: %v", texts[i], err)
		}
	}
	if !reflect.DeepEqual(decoded[0], decoded[1]) {
		t.Errorf("got  %s\nwant %s", texts[0], texts[1])
	}
}

// TestSettingsEqualThoseOfHTTP turns the info of a collection into messages and reads them again.
func TestSettingsEqualThoseOfHTTP(t *testing.T) {
	want, err := rest.ReadCollection([]byte(`{"vectors":{
		"a":{"size":2,"distance":"Dot","memory":"cold","datatype":"turbo16","hnsw_config":{"memory":"cached"},
			"quantization_config":{"binary":{"encoding":"two_bits","query_encoding":"binary","memory":"pinned"}}},
		"b":{"size":2,"distance":"Dot","quantization_config":{"product":{"compression":"x4","memory":"cold"}}}},
		"sparse_vectors":{"s":{"index":{"memory":"cold","datatype":"uint8"}}},
		"quantization_config":{"turbo":{"bits":"bits8","memory":"cached"}},"rescoring_strategy":"by_segment",
		"payload":{"memory":"cached"},"id_tracker":{"memory":"cold"},"wal_config":{"wal_retain_closed":3},
		"hnsw_config":{"memory":"cold","inline_storage":true,"indexing_algorithm":"hnsw","indexing_effort":"xhigh"},
		"optimizers_config":{"prevent_unoptimized":true,"max_optimization_threads":"auto"}}`))
	if err != nil {
		t.Fatal(err)
	}
	info, err := collectionInfo(&api.CollectionInfo{Config: want, Created: 1500, PendingWrites: make([]api.PendingWrite, 2)})
	if err != nil {
		t.Fatal(err)
	}
	c := info.GetConfig()
	more, _ := newer[newerCollectionInfo](info)
	config, _ := newer[newerCollectionConfig](c)
	params, _ := newer[newerCollectionParams](c.GetParams())
	if more.CreatedAt.AsTime().UnixMilli() != 1500 || info.GetUpdateQueue().GetLength() != 2 || len(info.GetWarnings()) == 0 {
		t.Errorf("info: %v", info)
	}
	got, err := configOf(extended(t, &qdrant.CreateCollection{VectorsConfig: c.Params.VectorsConfig,
		SparseVectorsConfig: c.Params.SparseVectorsConfig, Payload: c.Params.Payload, HnswConfig: c.HnswConfig,
		WalConfig: c.WalConfig, OptimizersConfig: c.OptimizerConfig, QuantizationConfig: c.QuantizationConfig},
		&newerCreateCollection{IDTracker: params.IDTracker, Rescoring: config.Rescoring}))
	if err != nil {
		t.Fatal(err)
	}
	sameJSON(t, got, want)
}

func TestUpdateEqualsThatOfHTTP(t *testing.T) {
	want, err := rest.ReadCollectionUpdate([]byte(`{"vectors":{"":{"memory":"cold"}},"rescoring_strategy":"auto",
		"params":{"write_consistency_factor":2,"read_fan_out_factor":3,"read_fan_out_delay_ms":4,
			"payload":{"memory":"cold"},"id_tracker":{"memory":"pinned"}},
		"optimizers_config":{"max_optimization_threads":"auto"}}`))
	if err != nil || string(want.Optimizer) != `{"max_optimization_threads":null}` {
		t.Fatalf("%s: %v", want.Optimizer, err)
	}
	got, err := updateOf(extended(t, &qdrant.UpdateCollection{
		VectorsConfig: qdrant.NewVectorsConfigDiff(&qdrant.VectorParamsDiff{Memory: qdrant.Memory_Cold.Enum()}),
		Params: extended(t, &qdrant.CollectionParamsDiff{WriteConsistencyFactor: proto.Uint32(2),
			ReadFanOutFactor: proto.Uint32(3), ReadFanOutDelayMs: proto.Uint64(4),
			Payload: &qdrant.PayloadStorageParams{Memory: qdrant.Memory_Cold.Enum()}},
			&newerCollectionParamsDiff{IDTracker: &idTrackerMessage{Memory: qdrant.Memory_Pinned.Enum()}}),
		OptimizersConfig: &qdrant.OptimizersConfigDiff{
			MaxOptimizationThreads: qdrant.NewMaxOptimizationThreadsSetting(qdrant.MaxOptimizationThreads_Auto)},
	}, &newerUpdateCollection{Rescoring: rescoringStrategies.optional("auto")}))
	if err != nil {
		t.Fatal(err)
	}
	sameJSON(t, got, want)
}

func TestIndexParamsEqualThoseOfHTTP(t *testing.T) {
	f := func(kind api.FieldType, params string) {
		t.Helper()
		m, err := indexParams(kind, json.RawMessage(params))
		if err != nil {
			t.Fatal(err)
		}
		got, err := indexParamsOf(m)
		if err != nil {
			t.Fatal(err)
		}
		sameJSON(t, got, json.RawMessage(params))
	}
	f(api.FieldKeyword, `{"type":"keyword","prefix":true,"memory":"cold","enable_hnsw":false}`)
	f(api.FieldGeo, `{"type":"geo","memory":"pinned"}`)
	f(api.FieldText, `{"type":"text","tokenizer":"code","stemmer":{"type":"none"},"memory":"cached"}`)
	f(api.FieldText, `{"type":"text","scoring":{"type":"bm25"}}`)
}
