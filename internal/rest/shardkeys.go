package rest

import (
	"strconv"

	"github.com/vectord/vectord/api"
)

// shardKeyJSON is the body of POST shards/delete.
type shardKeyJSON struct {
	Key *api.ShardKey `json:"shard_key"`
}

func (b *shardKeyJSON) key() (api.ShardKey, error) {
	if b.Key == nil {
		return api.ShardKey{}, missing("shard_key")
	}
	return *b.Key, nil
}

// ReadShardKey reads the body of POST /collections/{name}/shards/delete.
func ReadShardKey(body []byte) (api.ShardKey, error) {
	var b shardKeyJSON
	if err := decode(body, &b); err != nil {
		return api.ShardKey{}, err
	}
	return b.key()
}

// newShardKeyJSON is the body of PUT shards.
type newShardKeyJSON struct {
	shardKeyJSON
	Shards       *uint64  `json:"shards_number,omitempty"`
	Copies       *uint64  `json:"replication_factor,omitempty"`
	Placement    []uint64 `json:"placement,omitempty"`
	InitialState string   `json:"initial_state,omitempty"`
}

func (b *newShardKeyJSON) newKey() (k api.NewShardKey, err error) {
	if err := api.CheckNewShardKey(len(b.Placement) > 0, b.InitialState); err != nil {
		return k, err
	}
	if k.Shards, err = limitOf(b.Shards, 0, "shards_number"); err != nil {
		return k, err
	}
	if k.ReplicationFactor, err = limitOf(b.Copies, 0, "replication_factor"); err != nil {
		return k, err
	}
	k.Key, err = b.key()
	return k, err
}

// ReadNewShardKey reads the body of PUT /collections/{name}/shards.
func ReadNewShardKey(body []byte) (api.NewShardKey, error) {
	var b newShardKeyJSON
	if err := decode(body, &b); err != nil {
		return api.NewShardKey{}, err
	}
	return b.newKey()
}

// MarshalShardKey is the reverse of ReadNewShardKey, and of ReadShardKey if k has only a key.
func MarshalShardKey(k api.NewShardKey) []byte {
	body, _ := Marshal(&newShardKeyJSON{shardKeyJSON: shardKeyJSON{&k.Key}, // cannot fail: texts and numbers
		Shards: unlessZero(k.Shards), Copies: unlessZero(k.ReplicationFactor)})
	return body
}

// ShardKeys is the response to GET /collections/{name}/shards.
type ShardKeys struct {
	List []listedKey `json:"shard_keys,omitzero"` // nil: the collection is not for shard keys
}

type listedKey struct {
	Key api.ShardKey `json:"key"`
}

// ShardKeysOf returns the response for a list of keys.
func ShardKeysOf(keys []api.ShardKey) (out ShardKeys) {
	if keys != nil {
		out.List = make([]listedKey, len(keys))
	}
	for i := range keys {
		out.List[i].Key = keys[i]
	}
	return out
}

// Keys is the reverse of ShardKeysOf.
func (s ShardKeys) Keys() (keys []api.ShardKey) {
	for _, k := range s.List {
		keys = append(keys, k.Key)
	}
	return keys
}

func appendShardKey(dst []byte, k api.ShardKey) []byte {
	if k.Name == "" {
		return strconv.AppendUint(dst, k.Number, 10)
	}
	return AppendString(dst, k.Name)
}
