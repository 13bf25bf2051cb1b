package grpcserver

import (
	"context"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
)

// shardKeyed is a message that can select shards by key.
type shardKeyed interface {
	GetShardKeySelector() *qdrant.ShardKeySelector
}

// selectorOf decodes the shard keys of a message. The result is nil if it selects none.
func selectorOf(keyed shardKeyed) (s *api.ShardSelector, err error) {
	m := keyed.GetShardKeySelector()
	if m == nil {
		return nil, nil
	}
	s = &api.ShardSelector{Keys: make([]api.ShardKey, len(m.GetShardKeys()))}
	for i, key := range m.GetShardKeys() {
		if s.Keys[i], err = shardKeyOf(key); err != nil {
			return nil, err
		}
	}
	if m.GetFallback() != nil {
		s.Fallback = new(api.ShardKey)
		*s.Fallback, err = shardKeyOf(m.GetFallback())
	}
	return s, err
}

func shardKeyOf(m *qdrant.ShardKey) (api.ShardKey, error) {
	switch key := m.GetKey().(type) {
	case *qdrant.ShardKey_Keyword:
		return api.NamedShardKey(key.Keyword)
	case *qdrant.ShardKey_Number:
		return api.ShardKey{Number: key.Number}, nil
	}
	return api.ShardKey{}, missing("shard_key")
}

func shardKey(k *api.ShardKey) *qdrant.ShardKey {
	switch {
	case k == nil:
		return nil
	case k.Name == "":
		return qdrant.NewShardKeyNum(k.Number)
	}
	return qdrant.NewShardKeyKeyword(k.Name)
}

func newShardKeyOf(m *qdrant.CreateShardKey) (k api.NewShardKey, err error) {
	if err := api.CheckNewShardKey(len(m.GetPlacement()) > 0, m.GetInitialState().String()); err != nil {
		return k, err
	}
	if k.Key, err = shardKeyOf(m.GetShardKey()); err != nil {
		return k, err
	}
	k.Shards, k.ReplicationFactor = int(m.GetShardsNumber()), int(m.GetReplicationFactor())
	switch {
	case m.ShardsNumber != nil && k.Shards == 0:
		err = outOfRange("shards_number", 0, "1 or larger")
	case m.ReplicationFactor != nil && k.ReplicationFactor == 0:
		err = outOfRange("replication_factor", 0, "1 or larger")
	}
	return k, err
}

func (c collections) CreateShardKey(ctx context.Context, m *qdrant.CreateShardKeyRequest) (*qdrant.CreateShardKeyResponse, error) {
	k, err := newShardKeyOf(m.GetRequest())
	if err != nil {
		return nil, err
	}
	return &qdrant.CreateShardKeyResponse{Result: true}, c.s.engine.CreateShardKey(ctx, callOf(ctx).collection, k)
}

func (c collections) DeleteShardKey(ctx context.Context, m *qdrant.DeleteShardKeyRequest) (*qdrant.DeleteShardKeyResponse, error) {
	key, err := shardKeyOf(m.GetRequest().GetShardKey())
	if err != nil {
		return nil, err
	}
	return &qdrant.DeleteShardKeyResponse{Result: true}, c.s.engine.DeleteShardKey(ctx, callOf(ctx).collection, key)
}

func (c collections) ListShardKeys(ctx context.Context, _ *qdrant.ListShardKeysRequest) (*qdrant.ListShardKeysResponse, error) {
	keys, err := c.s.engine.ShardKeys(callOf(ctx).collection)
	out := &qdrant.ListShardKeysResponse{}
	for i := range keys {
		out.ShardKeys = append(out.ShardKeys, &qdrant.ShardKeyDescription{Key: shardKey(&keys[i])})
	}
	return out, err
}
