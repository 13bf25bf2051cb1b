package server

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// Tenants tells what tenants keep, and sets their quotas. Only the leader's Tenants are called.
type Tenants interface {
	// List returns at most limit tenants whose names follow the given one.
	List(ctx context.Context, after string, limit int) (api.TenantPage, error)
	// Get describes a tenant. The tenant need not have any data.
	Get(ctx context.Context, name string) (api.TenantInfo, error)
	// SetQuota replaces the quota of a tenant, or the common quota if the name is "".
	SetQuota(ctx context.Context, name string, q api.Quota) error
}

// tenantsAPI serves the routes about the usage and the quotas of tenants.
type tenantsAPI struct {
	tenants Tenants   // nil: the routes refuse
	cluster Forwarder // nil: standalone
}

func (a *tenantsAPI) routes() []route {
	readQuota := rest.ReadOwn[api.Quota]
	return []route{
		{"GET", "/tenants", permissionRead, scopeServer, a.offered(a.listTenants)},
		{"GET", "/tenants/{tenant}", permissionRead, scopeServer, a.offered(ofTenant(a.getTenant))},
		{"PUT", "/tenants/{tenant}/quota", permissionManage, scopeServer, a.offered(ofTenant(alsoTakes(readQuota, a.putQuota)))},
		{"PUT", "/quota", permissionManage, scopeServer, a.offered(takes(readQuota, a.putQuotaOfAll))},
	}
}

// offered returns a handler that calls h on the leader, or refuses if the server has no Tenants.
func (a *tenantsAPI) offered(h handler) handler {
	return byLeader(a.cluster, offeredIf(a.tenants != nil, "this server keeps no account of tenants", h))
}

func (a *tenantsAPI) listTenants(r *request) error {
	limit, err := r.params.integer("limit", 1, api.MaxTenantLimit, api.DefaultTenantLimit)
	if err != nil {
		return err
	}
	return r.reply(a.tenants.List(r.ctx, string(r.http.QueryArgs().Peek("after")), int(limit)))
}

func (a *tenantsAPI) getTenant(r *request, name string) error {
	return r.reply(a.tenants.Get(r.ctx, name))
}

func (a *tenantsAPI) putQuota(r *request, name string, q api.Quota) error {
	return r.reply(true, a.tenants.SetQuota(r.ctx, name, q))
}

func (a *tenantsAPI) putQuotaOfAll(r *request, q api.Quota) error { return a.putQuota(r, "", q) }
