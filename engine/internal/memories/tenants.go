package memories

import (
	"encoding/json"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
)

// In a collection with a tenant field, the memories without a value in that field are a part of
// their own. A request without a tenant covers only this part. The field alone decides, so a
// collection may get it later.
//
// A client can fill the field without naming a tenant's view, if it is in the scope or the
// metadata. The scope separates memories anyway, so such a field changes nothing. With a field in
// the metadata, a write goes to the tenant that it names there, and a filter can ask for tenants.

// withoutTenants returns the filter that keeps a request from the memories of tenants, or nil if it
// needs none. asked is the client's filter, and may be nil.
func (m *Memories) withoutTenants(col *catalog.Collection, asked *api.Filter) *api.Filter {
	if m.reader.Catalog.OfShard { // the filter comes with the request
		return nil
	}

	field := separatingField(col)
	if field == "" || isInMetadata(field) && col.NamesTenants(asked) {
		return nil
	}
	return col.WithoutTenants()
}

// separatingField returns the tenant field if a request without a tenant must test it, or else "".
func separatingField(col *catalog.Collection) string {
	field, _ := col.TenantField()
	if col.Tenant != "" || strings.HasPrefix(field, "scope.") {
		return ""
	}
	return field
}

func isInMetadata(field string) bool { return strings.HasPrefix(field, "metadata.") }

// ownMemories selects all memories that a request without a filter covers.
func (m *Memories) ownMemories(col *catalog.Collection) *api.Filter {
	return schema.Both(AnyMemory(), m.withoutTenants(col, nil))
}

// tenantOf returns the tenant that the payload of a point names, if the request has none itself.
func tenantOf(col *catalog.Collection, object []byte) string {
	if separatingField(col) == "" {
		return ""
	}
	return col.TenantIn(object)
}

// choosePart sets the tenants of the items, and w.part.
func (w *Write) choosePart() error {
	field := separatingField(w.Collection)
	w.part = w.of.withoutTenants(w.Collection, nil)
	if !isInMetadata(field) {
		return nil
	}

	decides, mixed := w.dedup != nil, false
	for i := range w.items {
		item := &w.items[i]
		object, err := json.Marshal(&item.memory)
		if err != nil {
			return err
		}

		item.tenant = tenantOf(w.Collection, object)
		decides = decides || item.correction
		mixed = mixed || item.tenant != w.items[0].tenant
	}
	if decides && mixed {
		return api.Errorf(api.KindInvalid, "memories: %s is the tenant field, and differs between them: "+
			"with dedup or supersedes, send a request for each tenant", field)
	}

	if tenant := w.items[0].tenant; tenant != "" {
		w.part = api.FieldIs(field, tenant)
	}
	return nil
}
