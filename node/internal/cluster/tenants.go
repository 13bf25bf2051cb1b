package cluster

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/reqctx"
)

// ofTenant wraps a call that is made for a tenant, so that it takes the tenant's turns on the other
// node. After the header of the wrapper come the tenant and the original call.
func ofTenant(ctx context.Context, c call, body []byte) []byte {
	tenant := reqctx.Tenant(ctx)
	if tenant == "" || c.method == requestNumber { // a request names its tenant itself
		return body
	}

	wrapped := call{shard: c.shard, method: ofTenantNumber}.append(nil)
	return append(binary.AppendBytes(wrapped, tenant), body...)
}

// serveOfTenant answers a call that ofTenant has wrapped. rest follows the header of the wrapper.
func (m *Manager) serveOfTenant(ctx context.Context, rest []byte) ([]byte, error) {
	r := binary.Reader{Rest: rest}
	tenant := r.String()

	c, arguments, err := splitCall(r.Rest)
	if err != nil {
		return nil, err
	}
	return m.serveCall(reqctx.WithTenant(ctx, tenant), c, arguments)
}

// TenantUsage returns the waiting tasks and the states of the tenants in a team.
func (m *Manager) TenantUsage(ctx context.Context, t api.Team) (usage map[string]api.TenantUsage, err error) {
	c := call{shard: t.Shard, method: usageNumber}
	reply, err := shardClient{m, t.ShardPlacement}.send(ctx, c, c.append(nil), idempotent)
	if err != nil {
		return nil, err
	}
	err = decode(reply, &usage)
	return usage, err
}

// ownTenantUsage answers TenantUsage, if this node leads the team.
func (m *Manager) ownTenantUsage(ctx context.Context, shard uint32) ([]byte, error) {
	r, done, err := m.hold(ctx, shard, leading)
	if err != nil {
		return nil, err
	}
	if r == nil {
		return nil, errElsewhere()
	}
	defer done()
	return encode(nil, r.Scheduler.TenantUsage())
}
