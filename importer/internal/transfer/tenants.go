package transfer

import (
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
)

// IndexesOf returns the payload indexes of a collection by their fields.
func IndexesOf(info *api.CollectionInfo) map[string]api.FieldSchema {
	indexes := map[string]api.FieldSchema{}
	for field, index := range info.Fields {
		indexes[field] = index.FieldSchema
	}
	return indexes
}

// TenantFields returns the fields whose indexes have is_tenant, sorted.
func TenantFields(indexes map[string]api.FieldSchema) []string {
	fields := slices.Sorted(maps.Keys(indexes))
	return slices.DeleteFunc(fields, func(field string) bool { return !indexes[field].IsTenant() })
}

// OwnKey returns the position of a tenant's own key, or -1.
func OwnKey(keys []table.Key, tenant string) int {
	return slices.IndexFunc(keys, func(k table.Key) bool { return slices.Contains(api.TenantKeys(tenant), k.Key) })
}

// OnlyKey selects one shard key.
func OnlyKey(key api.ShardKey) *api.ShardSelector {
	return &api.ShardSelector{Keys: []api.ShardKey{key}}
}
