package quota

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/vectord/vectord/api"
)

// keyPrefix begins the keys of the reserved states that hold quotas.
const keyPrefix = "\x00quota/"

// Key returns the key of the reserved state that holds a tenant's api.Quota as JSON. The tenant ""
// stands for all tenants.
func Key(tenant string) string { return keyPrefix + tenant }

// Tenants has the quotas that an operator has set. The zero value has none. Its methods may be
// called concurrently.
type Tenants struct {
	mu     sync.RWMutex // guards quotas
	quotas map[string]api.Quota
}

// Follow notes a change of a reserved state. value is nil if the state was removed.
func (t *Tenants) Follow(key string, value []byte) {
	tenant, isQuota := strings.CutPrefix(key, keyPrefix)
	if !isQuota {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	var q api.Quota
	if json.Unmarshal(value, &q) != nil { // only a removed state has no valid JSON
		delete(t.quotas, tenant)
		return
	}
	if t.quotas == nil {
		t.quotas = map[string]api.Quota{}
	}
	t.quotas[tenant] = q
}

// Of returns the quota that applies to a tenant. There is none for "", or for a fairness key that
// is no name of a tenant.
func (t *Tenants) Of(tenant string) api.Quota {
	if t == nil || tenant == "" || strings.Contains(tenant, "/") {
		return api.Quota{}
	}
	return t.Own(tenant).Or(t.Own(""))
}

// Own returns the quota that was set for one tenant, or for all if the tenant is "".
func (t *Tenants) Own(tenant string) api.Quota {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.quotas[tenant]
}

// Names returns the tenants that have a quota of their own, in any order.
func (t *Tenants) Names() []string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(t.quotas)), func(name string) bool { return name == "" })
}

// Len returns the number of quotas.
func (t *Tenants) Len() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.quotas)
}
