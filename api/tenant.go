package api

import (
	"cmp"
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

// TenantOfKey undoes TenantKeys.
func TenantOfKey(key ShardKey) string { return cmp.Or(key.Name, strconv.FormatUint(key.Number, 10)) }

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

// Quota limits what a tenant keeps on a server. In the quota of one tenant, a nil field stands for
// the value in the quota of all tenants. There, it stands for no limit.
type Quota struct {
	Points       *int64 `json:"points,omitempty"`
	Bytes        *int64 `json:"bytes,omitempty"`
	WaitingTasks *int64 `json:"waiting_tasks,omitempty"` // in each team, and outside of teams
}

// MaxQuotas is how many tenants may have a quota of their own.
const MaxQuotas = 100_000

// Check returns an error unless the quota is valid. The error names the field and the value.
func (q *Quota) Check() error {
	check := func(field string, limit *int64) error {
		if limit == nil {
			return nil
		}
		return CheckRange(field, *limit, 0, 1<<53) // JavaScript reads such numbers exactly
	}
	return cmp.Or(check("points", q.Points), check("bytes", q.Bytes), check("waiting_tasks", q.WaitingTasks))
}

// Or returns the quota with the limits of another one where it has none.
func (q Quota) Or(other Quota) Quota {
	return Quota{cmp.Or(q.Points, other.Points), cmp.Or(q.Bytes, other.Bytes), cmp.Or(q.WaitingTasks, other.WaitingTasks)}
}

// TenantUsage is what a tenant keeps on a server.
type TenantUsage struct {
	// Points counts memories and the passages of documents, too.
	Points int64 `json:"points"`
	// Bytes has the payloads of the points, and four bytes for each number of their vectors.
	Bytes int64 `json:"bytes"`
	// WaitingTasks counts the tasks that neither run nor have ended.
	WaitingTasks int64 `json:"waiting_tasks"`
	States       int64 `json:"states"`
}

// Plus returns the sum of two usages.
func (u TenantUsage) Plus(other TenantUsage) TenantUsage {
	return TenantUsage{u.Points + other.Points, u.Bytes + other.Bytes, u.WaitingTasks + other.WaitingTasks, u.States + other.States}
}

// TenantInfo describes a tenant.
type TenantInfo struct {
	Name     string      `json:"name"`
	Usage    TenantUsage `json:"usage"`
	Quota    Quota       `json:"quota"`              // that applies to it
	OwnQuota Quota       `json:"own_quota,omitzero"` // the limits that were set for it alone
}

// The default and the highest number of tenants in a TenantPage.
const (
	DefaultTenantLimit = 100
	MaxTenantLimit     = 1_000
)

// TenantPage has some of the tenants with points, waiting tasks, states or a quota of their own.
type TenantPage struct {
	Tenants   []TenantInfo `json:"tenants"`    // sorted by name
	NextAfter *string      `json:"next_after"` // nil: this is the last page
	Quota     Quota        `json:"quota"`      // of all tenants
}
