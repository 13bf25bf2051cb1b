package client

import (
	"context"
	"net/http"
	"net/url"

	"github.com/vectord/vectord/api"
)

// Tenants returns a page of the tenants whose names follow the given one; "": the first page.
func (c *Client) Tenants(ctx context.Context, after string) (page api.TenantPage, err error) {
	err = c.get(ctx, "/tenants?after="+url.QueryEscape(after), &page)
	return page, err
}

// Tenant returns the usage and the quota of a tenant. The tenant need not have any data.
func (c *Client) Tenant(ctx context.Context, name string) (info api.TenantInfo, err error) {
	if err := api.CheckTenant(name); err != nil {
		return info, err
	}
	err = c.get(ctx, "/tenants/"+url.PathEscape(name), &info)
	return info, err
}

// SetQuota replaces the quota of a tenant, or the common quota if the name is "". A quota
// without limits removes it.
func (c *Client) SetQuota(ctx context.Context, tenant string, q api.Quota) error {
	path := "/quota"
	if tenant != "" {
		path = "/tenants/" + url.PathEscape(tenant) + path
	}
	return c.change(ctx, http.MethodPut, path, q, nil)
}
