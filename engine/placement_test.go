package engine

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
)

// TestShardsAreCountedFromZero checks that an error identifies a shard by its index in the
// collection, as the API does, and not by its number in the cluster.
func TestShardsAreCountedFromZero(t *testing.T) {
	placement := []api.ShardPlacement{{Shard: 8, Version: 1}, {Shard: 9, Version: 3}}
	a := &Applier{db: &DB{catalog: &catalog.Catalog{Collections: map[string]*catalog.Collection{"c": {Name: "c",
		ShardMap: catalog.ShardMap{Distributed: true, Placement: placement}}}}}}
	refusal, err := a.placeShard(placeShard{Collection: "c", Shard: 9, Version: 2})
	if want := "the nodes of shard 1 have changed meanwhile"; err != nil || refusal == nil || refusal.Error() != want {
		t.Errorf("refusal %v, error %v, want %q", refusal, err, want)
	}
}
