package grpcserver_test

import (
	"fmt"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc/codes"
)

func TestShardKeys(t *testing.T) {
	t.Parallel()
	h, ctx := start(t), t.Context()
	h.ok(h.c.CreateCollection(ctx, &qdrant.CreateCollection{CollectionName: "k", ShardingMethod: p(qdrant.ShardingMethod_Custom),
		VectorsConfig: qdrant.NewVectorsConfig(&qdrant.VectorParams{Size: 1, Distance: qdrant.Distance_Dot})}))
	a, seven := qdrant.NewShardKey("a"), qdrant.NewShardKeyNum(7)
	h.ok(h.c.CreateShardKey(ctx, "k", &qdrant.CreateShardKey{ShardKey: a}))
	h.ok(h.c.CreateShardKey(ctx, "k", &qdrant.CreateShardKey{ShardKey: seven, ShardsNumber: p(uint32(2))}))
	in := func(keys ...*qdrant.ShardKey) *qdrant.ShardKeySelector {
		return &qdrant.ShardKeySelector{ShardKeys: keys}
	}
	point := func(x float32) []*qdrant.PointStruct {
		return []*qdrant.PointStruct{{Id: qdrant.NewIDNum(1), Vectors: qdrant.NewVectors(x)}}
	}
	_, err := h.c.Upsert(ctx, &qdrant.UpsertPoints{CollectionName: "k", Points: point(1)})
	h.refused(err, codes.InvalidArgument, "Shard key not specified")
	_, err = h.c.Upsert(ctx, &qdrant.UpsertPoints{CollectionName: "k", Points: point(1), ShardKeySelector: in(a)})
	h.ok(err)
	_, err = h.c.UpdateBatch(ctx, &qdrant.UpdateBatchPoints{CollectionName: "k", Operations: []*qdrant.PointsUpdateOperation{
		qdrant.NewPointsUpdateUpsert(&qdrant.PointsUpdateOperation_PointStructList{Points: point(2),
			ShardKeySelector: &qdrant.ShardKeySelector{ShardKeys: []*qdrant.ShardKey{qdrant.NewShardKey("b")}, Fallback: seven}})}})
	h.ok(err)

	f := func(keys *qdrant.ShardKeySelector, want string) {
		t.Helper()
		query := &qdrant.QueryPoints{CollectionName: "k", Query: qdrant.NewQuery(1), ShardKeySelector: keys}
		alone, err := h.c.Query(ctx, query)
		h.ok(err)
		batch, err := h.c.QueryBatch(ctx, &qdrant.QueryBatchPoints{CollectionName: "k", QueryPoints: []*qdrant.QueryPoints{query}})
		h.ok(err)
		for _, hits := range [][]*qdrant.ScoredPoint{alone, batch[0].GetResult()} {
			got := ""
			for _, hit := range hits {
				got += fmt.Sprintf("%v in %s/%d;", hit.GetScore(), hit.GetShardKey().GetKeyword(), hit.GetShardKey().GetNumber())
			}
			if got != want {
				t.Errorf("got %s, expected %s", got, want)
			}
		}
	}
	f(in(a), "1 in a/0;")
	f(nil, "2 in /7;1 in a/0;")
	_, err = h.c.Count(ctx, &qdrant.CountPoints{CollectionName: "k", ShardKeySelector: in()})
	h.refused(err, codes.InvalidArgument, "Empty shard keys selection")
	h.ok(h.c.DeleteShardKey(ctx, "k", &qdrant.DeleteShardKey{ShardKey: a}))
	f(nil, "2 in /7;")
	shards, err := h.c.GetCollectionsClient().CollectionClusterInfo(ctx, &qdrant.CollectionClusterInfoRequest{CollectionName: "k"})
	h.ok(err)
	if shards.GetShardCount() != 2 || shards.GetLocalShards()[1].GetShardKey().GetNumber() != 7 {
		t.Errorf("shards: %v", shards)
	}
	listed, err := h.c.ListShardKeys(ctx, "k")
	h.ok(err)
	if len(listed) != 1 || listed[0].GetKey().GetNumber() != 7 {
		t.Errorf("keys: %v", listed)
	}
}
