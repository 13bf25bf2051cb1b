package rest

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestOfRecall checks that a collection whose searches miss many points says so.
func TestOfRecall(t *testing.T) {
	f := func(ratio float64, efSearch int, want ...string) {
		t.Helper()
		info := api.CollectionInfo{Config: api.DefaultCollectionConfig(2, api.Euclid),
			Recall: map[string]api.RecallState{"": {Ef: 64, Ratio: &ratio, Queries: 300}}}
		info.Config.HNSW.EfSearch = efSearch
		got := Warnings(&info)
		if len(got) != len(want) {
			t.Fatalf("recall %v: warnings %v, want %q", ratio, got, want)
		}
		for i := range got {
			if !strings.Contains(got[i], want[i]) {
				t.Errorf("recall %v: warning %q, want %q", ratio, got[i], want[i])
			}
		}
	}
	f(0.96, 0)
	f(0.94, 0) // within the error of the measurement
	f(0.47, 0, "find only 47 % of the nearest points, and recall_target is 95 %")
	f(0.47, 50) // the collection asks for this ef, and has no target
}

func TestOfSubstitutes(t *testing.T) {
	config, err := ReadCollection([]byte(`{"quantization":{"turbo":{"bits":"bits1"}},"vectors":{
		"a":{"size":2,"distance":"Manhattan"},"b":{"size":2,"distance":"Dot","datatype":"turbo8","quantization_config":"Disabled"}}}`))
	got := Warnings(&api.CollectionInfo{Config: config})
	if err != nil || len(got) != 2 || !strings.HasPrefix(got[1], `vectors "b": datatype turbo8 is served by float32`) ||
		!strings.HasPrefix(got[0], `vectors "a": quantization_config: turbo with bits1 is served by vectord's product codes with the compression x32`) {
		t.Errorf("%q, %v", got, err)
	}
}
