package engine

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/internal/testutil"
)

// overtakenShards are shards that let a test act once, just after one of them has followed a
// definition.
type overtakenShards struct {
	*cluster
	overtake atomic.Pointer[func()]
}

func (c *overtakenShards) Shard(p api.ShardPlacement) query.ShardClient {
	return overtakenShard{c.cluster.Shard(p), c}
}

type overtakenShard struct {
	query.ShardClient
	all *overtakenShards
}

func (s overtakenShard) Follow(ctx context.Context, definition []byte) error {
	err := s.ShardClient.Follow(ctx, definition)
	if overtake := s.all.overtake.Swap(nil); overtake != nil {
		(*overtake)()
	}
	return err
}

// TestOvertakenIndexStaysDeleted deletes a payload index while the call that has created it still
// waits for the shards. That call must not bring the index back.
func TestOvertakenIndexStaysDeleted(t *testing.T) {
	c := newCluster(t)
	shards := &overtakenShards{cluster: c}
	co, err := NewCoordinator(c.base.db, CoordinatorOptions{Shards: shards})
	testutil.Must(t, err)
	defer co.Close()
	testutil.Must(t, co.CreateCollection(t.Context(), "c", spreadConfig(api.Dot, 1)))

	shards.overtake.Store(new(func() {
		if _, err := co.DeleteFieldIndex(t.Context(), "c", "k"); err != nil {
			t.Error(err)
		}
	}))
	_, err = co.CreateFieldIndex(t.Context(), "c", "k", api.FieldSchema{Type: api.FieldKeyword}, true)
	testutil.Must(t, err)

	placement, err := co.Placement("c")
	testutil.Must(t, err)
	info, err := c.Shard(placement[0]).CollectionInfo("c")
	testutil.Must(t, err)
	if len(info.Fields) > 0 {
		t.Errorf("the shard has the payload indexes %v, want none", info.Fields)
	}
}
