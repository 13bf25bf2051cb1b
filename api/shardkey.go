package api

import (
	"bytes"
	"encoding/json"
	"strconv"
)

// ShardingCustom is the CollectionParams.ShardingMethod of a collection with shard keys.
const ShardingCustom = "custom"

// Limits on shard keys.
const (
	MaxShardKeyBytes = 255
	// MaxKeyedShards is how many shards all keys of a collection may have together. A distributed
	// collection may have only MaxDistributedKeyedShards, because each of them is a Raft group.
	MaxKeyedShards            = 4096
	MaxDistributedKeyedShards = 256
)

// ShardKey names a part of a collection that has its own shards, such as the points of one tenant.
// Points with different keys are different points, even if they have the same id. In JSON, a key is
// a string or an unsigned integer. Keys can be compared with ==.
type ShardKey struct {
	Name   string // "": the key is Number
	Number uint64
}

// String returns the key as a number or a quoted text.
func (k ShardKey) String() string {
	if k.Name == "" {
		return strconv.FormatUint(k.Number, 10)
	}
	return strconv.Quote(k.Name)
}

// NamedShardKey returns the key with this name, or an error if the name is empty or too long.
func NamedShardKey(name string) (ShardKey, error) {
	if name == "" || len(name) > MaxShardKeyBytes {
		return ShardKey{}, Errorf(KindUnprocessable,
			"a shard key of %d bytes is invalid, must be from 1 to %d", len(name), MaxShardKeyBytes)
	}
	return ShardKey{Name: name}, nil
}

// MarshalJSON implements json.Marshaler.
func (k ShardKey) MarshalJSON() ([]byte, error) {
	if k.Name == "" {
		return json.Marshal(k.Number)
	}
	return json.Marshal(k.Name)
}

// UnmarshalJSON implements json.Unmarshaler.
func (k *ShardKey) UnmarshalJSON(b []byte) (err error) {
	var name string
	if n, notNumber := strconv.ParseUint(string(bytes.TrimSpace(b)), 10, 64); notNumber == nil {
		*k = ShardKey{Number: n}
	} else if json.Unmarshal(b, &name) == nil {
		*k, err = NamedShardKey(name)
	} else {
		err = Errorf(KindInvalid, "expected a string or an unsigned integer as shard key, got %s", Excerpt(b))
	}
	return err
}

// ShardSelector says which shard keys a request uses. In JSON, it is a key, a list of keys, or
// {"target": key, "fallback": key}. Without a selector, a read uses all keys, and a collection with
// shard keys refuses a write.
type ShardSelector struct {
	Keys []ShardKey
	// Fallback replaces the only element of Keys if the collection does not have that key.
	Fallback *ShardKey
}

// selectorBytesMax limits the JSON of a list of keys before it is decoded.
const selectorBytesMax = 2 * MaxKeyedShards * MaxShardKeyBytes

type fallbackJSON struct {
	Target   *ShardKey `json:"target"`
	Fallback *ShardKey `json:"fallback"`
}

// MarshalJSON implements json.Marshaler.
func (s ShardSelector) MarshalJSON() ([]byte, error) {
	if s.Fallback == nil {
		return json.Marshal(append([]ShardKey{}, s.Keys...))
	}
	if err := s.Check(); err != nil {
		return nil, err
	}
	return json.Marshal(fallbackJSON{&s.Keys[0], s.Fallback})
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *ShardSelector) UnmarshalJSON(b []byte) error {
	*s = ShardSelector{}
	switch b = bytes.TrimSpace(b); {
	case bytes.HasPrefix(b, []byte("[")):
		if len(b) > selectorBytesMax {
			return Errorf(KindUnprocessable, "%d bytes, at most %d are accepted", len(b), selectorBytesMax)
		}
		return json.Unmarshal(b, &s.Keys)
	case bytes.HasPrefix(b, []byte("{")):
		var f fallbackJSON
		if err := json.Unmarshal(b, &f); err != nil {
			return err
		}
		if f.Target == nil || f.Fallback == nil {
			return Errorf(KindInvalid, "expected both target and fallback")
		}
		s.Keys, s.Fallback = []ShardKey{*f.Target}, f.Fallback
		return nil
	}
	s.Keys = make([]ShardKey, 1)
	return s.Keys[0].UnmarshalJSON(b)
}

// Check returns an error unless the selector is valid. An empty list is an error, so that a missing
// tenant never selects the points of all tenants.
func (s *ShardSelector) Check() error {
	switch {
	case len(s.Keys) == 0:
		return Errorf(KindInvalid, "shard_key: Empty shard keys selection")
	case len(s.Keys) > MaxKeyedShards:
		return tooMany("shard_key", len(s.Keys), MaxKeyedShards)
	case len(s.Keys) > 1 && s.Fallback != nil:
		return Errorf(KindInvalid, "shard_key: a fallback needs a single target, got %d", len(s.Keys))
	}
	return nil
}

// NewShardKey describes a shard key to create. Numbers that are 0 are taken from the collection.
type NewShardKey struct {
	Key               ShardKey
	Shards            int
	ReplicationFactor int
}

// CheckNewShardKey refuses the settings of a new shard key that only Qdrant has. state may be
// empty.
func CheckNewShardKey(placed bool, state string) error {
	switch {
	case placed:
		return Errorf(KindUnsupported,
			"placement: not offered by this server, which chooses the nodes and moves shards when nodes join or leave")
	case state != "" && state != "Active":
		return Errorf(KindUnsupported, "initial_state: only Active is offered by this server, got %s", Excerpt(state))
	}
	return nil
}
