package catalog

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/payload"
)

// A request for one tenant uses a view, like a request for one shard key (see keys.go). Two
// independent things narrow it. If the collection has shard keys, the view has only the tenant's
// key. If it has a tenant field, the view is shared: each filter that it compiles also tests this
// field, and Bind keeps its writes within the tenant.
//
// Only Catalog.View knows the names of tenants. Code that calls Resolve finds no collection for
// them, so a feature that ignores tenants cannot show the data of others.

// tenancy is the part of a view that belongs to its tenant. It is zero for other collections.
type tenancy struct {
	Tenant string
	field  *payloadindex.Spec // the tenant field; nil: the view is not shared
	own    *api.Filter        // selects the tenant's points if the view is shared
	all    *schema.Filter     // own in compiled form
}

// View is like Resolve, but also accepts a result of api.OfTenant, and then returns the tenant's
// view.
func (c *Catalog) View(name string) (*Collection, error) {
	name, tenant, ok := api.SplitTenant(name)
	col, err := c.Resolve(name)
	if err != nil || !ok {
		return col, err
	}
	if err := api.CheckTenant(tenant); err != nil {
		return nil, err
	}
	return col.ofTenant(tenant)
}

// ViewsOf returns a tenant's view of each collection that has a place for it.
func (c *Catalog) ViewsOf(tenant string) (views []*Collection) {
	for _, col := range c.All() {
		if !col.Keyed() && !col.HasTenantField() {
			continue
		}
		if view, err := col.ofTenant(tenant); err == nil {
			views = append(views, view)
		}
	}
	return views
}

// Refreshed returns the present state of a collection or of a tenant's view. It returns col if the
// collection or the view no longer exists.
func (c *Catalog) Refreshed(col *Collection) *Collection {
	now := c.Get(col.ID)
	if now != nil && col.Tenant != "" {
		now, _ = now.ofTenant(col.Tenant) // nil after an error
	}
	if now == nil {
		return col
	}
	return now
}

func (c *Collection) ofTenant(tenant string) (*Collection, error) {
	field, err := c.tenantField()
	if err != nil {
		return nil, err
	}
	view := *c
	view.whole, view.tenancy = c, tenancy{Tenant: tenant, field: field}
	if field != nil {
		// Such an index equates several spellings, which would be several tenants elsewhere.
		if id, _ := api.ParsePointID(tenant); field.Schema.Type == api.FieldUUID && (!id.IsUUID() || id.String() != tenant) {
			return nil, api.Errorf(api.KindInvalid, "tenant: %q is no UUID in lower case with dashes, as the index on %q needs", tenant, field.Name)
		}
		view.own = api.FieldIs(field.Name, tenant)
		if view.all, err = view.CompileFilter(nil); err != nil {
			return nil, err
		}
	}
	if !c.Keyed() {
		if field == nil {
			return nil, api.Refuse(api.KindInvalid, api.CodeNoTenantField,
				"`%s` cannot tell tenants apart: give it a keyword index with is_tenant, such as on %q", c.Name, api.DefaultTenantField)
		}
		return &view, nil
	}
	keys := api.TenantKeys(tenant)
	if field != nil {
		keys = append(keys, api.ShardKey{Name: api.SharedShardKey})
	}
	for _, key := range keys {
		if position := c.KeyIndex(key); position >= 0 {
			view.ShardMap = c.ofKeys([]int{position})
			return &view, nil
		}
	}
	return nil, api.Refuse(api.KindNotFound, api.CodeNoTenantKey, "Shard key %q not found: create it in `%s` for this tenant; "+
		"with a tenant field, tenants may also share the key %q", tenant, c.Name, api.SharedShardKey)
}

// HasTenantField reports whether a payload index has is_tenant.
func (c *Collection) HasTenantField() bool {
	field, err := c.tenantField()
	return field != nil || err != nil
}

// HasTenants reports whether the collection can tell tenants apart, also in the DB of a shard.
func (c *Collection) HasTenants() bool { return c.HasTenantField() || c.Keyed() || c.Switches.OfKey }

// TenantField returns the tenant field. It returns "" and nil unless there is exactly one.
func (c *Collection) TenantField() (name string, path payload.Path) {
	field, _ := c.tenantField()
	if field == nil {
		return "", nil
	}
	return field.Name, field.Path()
}

// TenantIn returns the tenant that a payload has in the tenant field, or "".
func (c *Collection) TenantIn(object []byte) string {
	_, path := c.TenantField()
	return schema.TenantAt(object, path)
}

// KeyTenant stands for the tenant of a distributed shard, whose DB does not know its key. No tenant
// has this name.
const KeyTenant = "/key"

// TenantOfShard returns the tenant that has all points of the shard at an index. It returns "" if
// the collection has no shard keys, or if a tenant field decides.
func (c *Collection) TenantOfShard(shardIndex int) string {
	switch {
	case c.HasTenantField():
		return ""
	case c.Switches.OfKey:
		return KeyTenant
	case !c.Keyed():
		return ""
	}
	key := c.Keys[c.KeyAt(shardIndex)].Value
	return cmp.Or(key.Name, key.String())
}

// WithoutTenants returns the filter for the points that have no value in the tenant field, or nil
// if there is no such field.
func (c *Collection) WithoutTenants() *api.Filter {
	field, _ := c.tenantField()
	if field == nil {
		return nil
	}
	return &api.Filter{Must: []api.Condition{{IsEmpty: field.Name}}}
}

// NamesTenants reports whether a filter matches only the points of tenants that it lists.
func (c *Collection) NamesTenants(f *api.Filter) bool {
	return f != nil && slices.ContainsFunc(f.Must, func(must api.Condition) bool {
		return Limits{fields: c.Fields}.namesTenants(must) || c.NamesTenants(must.Filter)
	})
}

// tenantField returns the payload index with is_tenant, or nil. With several, a guess could give a
// tenant the points of a user with the same name.
func (c *Collection) tenantField() (field *payloadindex.Spec, err error) {
	for _, index := range c.Fields {
		switch {
		case !index.Has(payloadindex.Tenant):
		case field != nil:
			return nil, api.Errorf(api.KindInvalid,
				"`%s` cannot tell tenants apart, because both %q and %q have an index with is_tenant: keep it on one of them", c.Name, field.Name, index.Name)
		default:
			field = index
		}
	}
	return field, nil
}

// selectOwn is Select for a tenant's view. Its error is the same whether or not the key exists.
func (c *Collection) selectOwn(s *api.ShardSelector) (*Collection, error) {
	foreign := func(key api.ShardKey) bool { return key != c.Keys[0].Value && key != api.ShardKey{Name: c.Tenant} }
	if slices.ContainsFunc(s.Keys, foreign) {
		return nil, api.Errorf(api.KindDenied, "shard_key: tenant %q has no other key than its own, leave it out", c.Tenant)
	}
	return c, nil
}

// FullName returns the name for which Catalog.View returns the collection or the tenant's view.
func (c *Collection) FullName() string {
	if c.Tenant == "" {
		return c.Name
	}
	return api.OfTenant(c.Name, c.Tenant)
}

// NeedsOneKey returns an error if the collection has shard keys, and is no tenant's view. The
// argument is the name of a feature whose ids must be unique.
func (c *Collection) NeedsOneKey(what string) error {
	if !c.Keyed() || c.Tenant != "" {
		return nil
	}
	return api.Errorf(api.KindInvalid, "%s: `%s` has shard keys, so name one after the collection, as in `%s`",
		what, c.Name, api.OfTenant(c.Name, "acme"))
}

// OwnsKey reports whether a tenant's view has a shard key that is not the shared one.
func (c *Collection) OwnsKey() bool {
	return c.Keyed() && c.Keys[0].Value != api.ShardKey{Name: api.SharedShardKey}
}

// Own returns the filter for the tenant's points in a shared view, and otherwise nil.
func (t *tenancy) Own() *api.Filter { return t.own }

// All returns the result of CompileFilter for nil.
func (t *tenancy) All() *schema.Filter { return t.all }

// Shared reports whether the shards of a tenant's view may have points of others.
func (t *tenancy) Shared() bool { return t.own != nil }

// CompileFilter compiles a filter. In a shared view, the result matches only the tenant's points.
func (c *Collection) CompileFilter(f *api.Filter) (*schema.Filter, error) {
	return c.Schema.CompileFilter(schema.Both(f, c.own))
}

// IdempotencyKey returns the form in which a request's idempotency key is stored, so that tenants
// can choose the same keys.
func (t *tenancy) IdempotencyKey(key string) string {
	if t.Tenant == "" || key == "" {
		return key
	}
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %s", t.Tenant, key))
	return hex.EncodeToString(hash[:])
}

// Bind returns operations that change only the tenant's points, and keep them the tenant's. Those
// with ids get a filter too, as in a command. Bind does not change its argument. It fails if an
// operation would give the tenant field another value.
func (t *tenancy) Bind(ops []api.Operation) (_ []api.Operation, err error) {
	if !t.Shared() {
		return ops, nil
	}
	ops = slices.Clone(ops)
	for i := 0; i < len(ops) && err == nil; i++ {
		err = t.bind(&ops[i])
	}
	return ops, err
}

func (t *tenancy) bind(op *api.Operation) (err error) {
	switch op.Kind {
	case api.OpUpsert:
		op.Points = slices.Clone(op.Points)
		for i := 0; i < len(op.Points) && err == nil; i++ {
			op.Points[i].Payload, err = t.Stamp(op.Points[i].Payload)
		}
		fallthrough
	case api.OpUpdateVectors:
		op.UpdateFilter = schema.Both(op.UpdateFilter, t.own)
		return err
	case api.OpClearPayload:
		op.Kind, op.Payload = api.OpOverwritePayload, nil
		fallthrough
	case api.OpOverwritePayload:
		op.Payload, err = t.Stamp(op.Payload)
	case api.OpSetPayload, api.OpDeletePayload:
		err = t.checkEdit(op)
	}
	if op.Filter != nil || len(op.IDs) > 0 { // otherwise it selects nothing
		op.Filter = schema.Both(op.Filter, t.own)
	}
	return err
}

// Stamp returns a checked payload with the tenant in its field, if the view is shared.
func (t *tenancy) Stamp(object []byte) ([]byte, error) {
	if !t.Shared() {
		return object, nil
	}
	stamped, ok, err := t.field.Path().Require(object, t.Tenant)
	if err == nil && !ok {
		err = t.errField()
	}
	return stamped, err
}

// checkEdit tries a checked operation on the smallest payload of the tenant, and refuses it if the
// field changes.
func (t *tenancy) checkEdit(op *api.Operation) error {
	edited, err := t.Stamp(nil)
	if err != nil {
		return err
	}
	if op.Kind == api.OpDeletePayload {
		paths, _ := payload.ParsePaths(op.Keys)
		field := t.field.Path()
		if slices.ContainsFunc(paths, func(p payload.Path) bool { return slices.Equal(p[:min(len(p), len(field))], field) }) {
			return t.errField() // a point may have the tenant in an array, which such a path can empty
		}
		edited, err = payload.DeleteKeys(edited, paths)
	} else {
		at, _ := payload.ParsePath(op.Key) // "" has no segments
		edited, _, err = payload.SetKeys(edited, op.Payload, at, math.MaxInt)
	}
	if err != nil {
		return err
	}
	if stamped, err := t.Stamp(edited); err != nil || !bytes.Equal(stamped, edited) {
		return t.errField()
	}
	return nil
}

func (t *tenancy) errField() error {
	return api.Errorf(api.KindDenied, "payload: %s is the tenant field, and must stay %q", t.field.Name, t.Tenant)
}
