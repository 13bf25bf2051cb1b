package node

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
)

// Tenants tells what tenants keep in all collections and teams, and sets their quotas. Only the
// leader may call its methods.
type Tenants struct{ n *Node }

// Tenants returns the tenants. A member of a ledger must not use them, because it has no tasks.
func (n *Node) Tenants() Tenants { return Tenants{n} }

// List returns at most limit tenants whose names follow the given one.
func (t Tenants) List(ctx context.Context, after string, limit int) (page api.TenantPage, err error) {
	tasks, err := t.taskUsage(ctx)
	if err != nil {
		return page, err
	}
	names, err := t.n.Engine().TenantNames(ctx)
	if err != nil {
		return page, err
	}

	names = slices.AppendSeq(append(names, t.n.quotas.Names()...), maps.Keys(tasks))
	names = slices.DeleteFunc(names, func(name string) bool { return name <= after || api.CheckTenant(name) != nil })
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > limit {
		names = names[:limit]
		page.NextAfter = &names[limit-1]
	}

	page.Quota, page.Tenants = t.n.quotas.Own(""), make([]api.TenantInfo, len(names))
	for i, name := range names {
		if page.Tenants[i], err = t.info(ctx, name, tasks[name]); err != nil {
			return api.TenantPage{}, err
		}
	}
	return page, nil
}

// Get describes a tenant. The tenant need not have any data.
func (t Tenants) Get(ctx context.Context, name string) (api.TenantInfo, error) {
	tasks, err := t.taskUsage(ctx)
	if err != nil {
		return api.TenantInfo{}, err
	}
	return t.info(ctx, name, tasks[name])
}

func (t Tenants) info(ctx context.Context, name string, tasks api.TenantUsage) (api.TenantInfo, error) {
	points, err := t.n.Engine().TenantUsage(ctx, name)
	return api.TenantInfo{Name: name, Usage: points.Plus(tasks), Quota: t.n.quotas.Of(name), OwnQuota: t.n.quotas.Own(name)}, err
}

// taskUsage returns the waiting tasks and the states of the tenants in all teams.
func (t Tenants) taskUsage(ctx context.Context) (map[string]api.TenantUsage, error) {
	usage := t.n.Scheduler().TenantUsage()
	teams, inCluster := t.n.Teams()
	if !inCluster {
		return usage, nil
	}

	for _, team := range teams.All() {
		ofTeam, err := t.n.cluster.Shards().TenantUsage(ctx, team)
		if err != nil {
			return nil, fmt.Errorf("team %q: %w", team.Name, err)
		}
		for name, u := range ofTeam {
			usage[name] = usage[name].Plus(u)
		}
	}
	return usage, nil
}

// SetQuota replaces the quota of a tenant, or the common quota if the name is "". A quota
// without limits removes it.
func (t Tenants) SetQuota(ctx context.Context, name string, q api.Quota) error {
	if q == (api.Quota{}) {
		_, err := t.n.Scheduler().DeleteReserved(ctx, quota.Key(name), nil)
		return err
	}

	isNew := name != "" && t.n.quotas.Own(name) == api.Quota{}
	if isNew && t.n.quotas.Len() >= api.MaxQuotas {
		return api.Errorf(api.KindUnprocessable, "there are %d quotas, which is the maximum", api.MaxQuotas)
	}

	value, err := json.Marshal(q)
	if err != nil {
		return err
	}
	_, err = t.n.Scheduler().PutReserved(ctx, quota.Key(name), value, api.StateWrite{})
	return err
}
