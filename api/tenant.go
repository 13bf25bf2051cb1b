package api

import (
	"crypto/sha256"
	"encoding/json"
	"strconv"
	"strings"
)

// A tenant is a customer or a user whose data are kept apart from all other data. It has only a
// name, and needs no creation:
//
//   - In a collection with shard keys, it has the key of that name.
//   - In a collection with a tenant field, which is the payload index with is_tenant, it has the
//     points with its name in that field.
//   - Its runs are the tasks with its name as their fairness key.
//
// Calls about points, memories and documents take the result of OfTenant as their collection. They
// then behave as if the collection had nothing else.

const tenantSeparator = ":" // no collection has it in its name

const (
	// DefaultTenantField is the tenant field of the collections that the server creates for a tenant.
	DefaultTenantField = "tenant"
	// SharedShardKey holds the tenants that have no key of their own, in a collection that has both
	// shard keys and a tenant field.
	SharedShardKey = "default"
	// TenantRevisionPrefix begins the revisions of tenants' documents. Other revisions have only
	// hexadecimal digits.
	TenantRevisionPrefix = "t"
)

// OfTenant returns the name of a tenant's part of a collection or an alias, such as "notes:acme".
// Calls refuse the result for an empty tenant, so that it never means all tenants.
func OfTenant(collection, tenant string) string { return collection + tenantSeparator + tenant }

// SplitTenant undoes OfTenant. It returns the name of a whole collection unchanged, and false.
func SplitTenant(name string) (collection, tenant string, ok bool) {
	return strings.Cut(name, tenantSeparator)
}

// CheckTenant returns an error unless name is valid for a tenant. CheckName has the rules.
func CheckTenant(name string) error { return CheckName("tenant", name) }

// CheckCollectionOrPart is like CheckCollectionName, but also accepts a result of OfTenant.
func CheckCollectionOrPart(name string) error {
	collection, tenant, ok := SplitTenant(name)
	if err := CheckCollectionName(collection); err != nil || !ok {
		return err
	}
	return CheckTenant(tenant)
}

// TenantFieldSchema returns the payload index that makes its field the tenant field.
func TenantFieldSchema() FieldSchema {
	return FieldSchema{Type: FieldKeyword, Params: []byte(`{"type":"keyword","is_tenant":true}`)}
}

// IsTenant reports whether a payload index makes its field a tenant field.
func (s FieldSchema) IsTenant() bool {
	var params struct {
		IsTenant bool `json:"is_tenant"`
	}
	return json.Unmarshal(s.Params, &params) == nil && params.IsTenant
}

// TenantKeys returns the shard keys that stand for a tenant: its name, and then its number if the
// name is one. The first of them that a collection has is the tenant's.
func TenantKeys(tenant string) []ShardKey {
	if n, err := strconv.ParseUint(tenant, 10, 64); err == nil && strconv.FormatUint(n, 10) == tenant {
		return []ShardKey{{Name: tenant}, {Number: n}}
	}
	return []ShardKey{{Name: tenant}}
}

// FairnessKeyField is the path of a task's tenant, for filters and QueueConfig.IndexFields.
const FairnessKeyField = "fairness_key"

// TenantTasks returns a new filter for the tasks of a tenant.
func TenantTasks(tenant string) *Filter { return FieldIs(FairnessKeyField, tenant) }

// signedBytes is the part of a tenant's UUID that comes from the original id. The other four bytes
// are a hash of this part and the tenant.
const signedBytes = 12

// ForTenant derives a tenant's own UUID from an id that the server has computed from a name or a
// text. For the tenant "", it returns the id unchanged.
func (id PointID) ForTenant(tenant string) PointID {
	if tenant == "" {
		return id
	}
	b := sha256.Sum256(append(id.AppendBinary(nil), tenant...))
	b[6], b[8] = b[6]&0x0f|0x80, b[8]&0x3f|0x80 // version 8
	return signedID(b[:signedBytes], tenant)
}

func signedID(start []byte, tenant string) PointID {
	var b [16]byte
	copy(b[:], start)
	signature := sha256.Sum256(append(b[:], tenant...))
	copy(b[signedBytes:], signature[:])
	return UUIDID(b)
}

// FreeFor reports whether a tenant may give the id to a new point in a shard that other tenants
// share. That holds for random UUIDs (versions 4 and 7), and for the tenant's results of ForTenant.
// Other tenants could want any other id too, and a refusal would then show that they have it.
func (id PointID) FreeFor(tenant string) bool {
	version := id.uuid[6] >> 4
	return id.isUUID && (version == 4 || version == 7 || id == signedID(id.uuid[:signedBytes], tenant))
}
