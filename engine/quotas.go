package engine

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file measures the points of tenants in all collections, and enforces their quotas.
//
// A write is checked before it is proposed, because no single log knows all points of a tenant. The
// check counts the writes that this node has admitted and not finished. So a tenant exceeds its
// quota only through writes that other nodes admit at the same time.

const (
	// A node measures a tenant again after usageAgeMax, and whenever it has admitted 1/roomShare of
	// the room that was left. The other nodes may be filling the same room.
	usageAgeMax = time.Second
	roomShare   = 16

	// accountsMin is how many accounts there may be before the idle ones are dropped.
	accountsMin = 1024
)

// TenantNames returns the tenants that have points or a shard key, in any order. A name may occur
// several times, and may be invalid.
func (co *Coordinator) TenantNames(ctx context.Context) (names []string, err error) {
	for _, col := range co.catalog.All() {
		field, _ := col.TenantField()
		for _, key := range col.Keys {
			if name := api.TenantOfKey(key.Value); field == "" || name != api.SharedShardKey {
				names = append(names, name)
			}
		}
		if field == "" {
			continue
		}

		values, err := co.reader.FacetIn(ctx, col, api.Facet{Key: field, Limit: api.MaxLimit})
		if err != nil {
			return nil, err
		}
		for _, v := range values {
			names = append(names, v.Value.String)
		}
	}
	return names, nil
}

// TenantUsage returns the points of a tenant in all collections, and their bytes.
func (co *Coordinator) TenantUsage(ctx context.Context, tenant string) (sum api.TenantUsage, err error) {
	for _, view := range co.catalog.ViewsOf(tenant) {
		usage, err := co.reader.UsageIn(ctx, view, nil)
		if err != nil {
			return sum, err
		}
		sum = sum.Plus(usage)
	}
	return sum, nil
}

// hasQuota reports whether a quota limits the writes of a request to a view.
func (co *Coordinator) hasQuota(ctx context.Context, view *catalog.Collection) bool {
	quota := co.quotas.Of(view.Tenant)
	limited := quota.Points != nil || quota.Bytes != nil
	return limited && !reqctx.Unrestricted(ctx)
}

// ownQuotaCheckKey marks the context of a request that checks the quota once for all its writes.
type ownQuotaCheckKey struct{}

// checkQuota returns an error if a write to a tenant's view could exceed the tenant's quota. A
// write that adds nothing is never refused.
func (co *Coordinator) checkQuota(ctx context.Context, view *catalog.Collection, ops []api.Operation) error {
	if !co.hasQuota(ctx, view) || isAdmitted(ctx) || ctx.Value(ownQuotaCheckKey{}) != nil {
		return nil
	}

	edits, err := co.growthByEdits(ctx, view, ops)
	if err != nil {
		return err
	}

	most := edits.Plus(growthByUpserts(view, ops, nil))
	return co.admitGrowth(ctx, view.Tenant, most, func() (api.TenantUsage, error) {
		stored, err := co.storedSizes(ctx, view, ops)
		return edits.Plus(growthByUpserts(view, ops, stored)), err
	})
}

// checkDocumentQuota is checkQuota for all steps of a write of documents. Until the write ends, the
// tenant has both revisions of a document, and may exceed its quota by the old one.
func (co *Coordinator) checkDocumentQuota(ctx context.Context, view *catalog.Collection, changes []documents.Change) error {
	var most api.TenantUsage
	for _, c := range changes {
		most = most.Plus(withDenseBytes(view, c.Added))
	}

	return co.admitGrowth(ctx, view.Tenant, most, func() (growth api.TenantUsage, err error) {
		for _, c := range changes {
			var replaced api.TenantUsage
			if len(c.Replaced) > 0 {
				replaced, err = co.reader.UsageIn(ctx, view, schema.WithIDs(c.Replaced))
				if err != nil {
					return growth, err
				}
			}
			growth = growth.Plus(excess(withDenseBytes(view, c.Added), replaced))
		}
		return growth, nil
	})
}

// admitGrowth counts a write, or returns an error if the tenant has no room for it. most ignores
// the points that the write replaces. net subtracts them, and is called only if most may not fit.
func (co *Coordinator) admitGrowth(ctx context.Context, tenant string, most api.TenantUsage,
	net func() (api.TenantUsage, error)) error {
	if most == (api.TenantUsage{}) {
		return nil
	}

	a, err := co.accounts.lock(ctx, tenant)
	if err != nil {
		return err
	}
	defer co.accounts.unlock(a)

	quota := co.quotas.Of(tenant)
	if a.surelyFits(most, quota) {
		a.admit(ctx, most)
		return nil
	}

	if err := co.measure(ctx, a, tenant); err != nil {
		return err
	}
	growth, err := net()
	if err != nil {
		return err
	}
	if err := exceeded(tenant, a.used, growth, quota); err != nil {
		return err
	}

	a.admit(ctx, growth)
	return nil
}

// measure renews an account.
func (co *Coordinator) measure(ctx context.Context, a *account, tenant string) error {
	unfinished := a.unfinished(ctx) // first, so that each write counts there or in the measurement

	tolerant, _ := reqctx.AllowMissingShards(ctx) // a broken collection must not stop the others
	used, err := co.TenantUsage(reqctx.WithLinearizable(tolerant), tenant)
	if err != nil {
		return err
	}

	a.used, a.admitted, a.measuredAt = used.Plus(unfinished), api.TenantUsage{}, time.Now()
	return nil
}

// exceeded returns an error if a tenant has no room for some growth.
func exceeded(tenant string, used, growth api.TenantUsage, quota api.Quota) error {
	check := func(what string, used, growth int64, limit *int64) error {
		if limit == nil || growth == 0 || used+growth <= *limit {
			return nil
		}
		return api.Refuse(api.KindLimited, api.CodeQuotaExceeded,
			"tenant %q has %d of its quota of %d %s, and the write adds %d: delete data, or ask for a larger quota",
			tenant, used, *limit, what, growth)
	}

	if err := check("points", used.Points, growth.Points, quota.Points); err != nil {
		return err
	}
	return check("bytes", used.Bytes, growth.Bytes, quota.Bytes)
}

// account is what a node knows of a tenant's usage.
type account struct {
	locked  chan struct{} // full while a request uses the fields below
	holders int           // requests that hold the lock or wait for it; accounts.mu guards it

	measuredAt time.Time
	used       api.TenantUsage // at that time, with the unfinished writes
	admitted   api.TenantUsage // since then
	// writes has the last admitted write of each request, by the channel that its end closes.
	writes map[<-chan struct{}]api.TenantUsage
}

// surelyFits reports whether a write may be admitted without a new measurement.
func (a *account) surelyFits(growth api.TenantUsage, quota api.Quota) bool {
	fits := func(used, more int64, limit *int64) bool { return limit == nil || more <= (*limit-used)/roomShare }

	more := a.admitted.Plus(growth)
	recent := time.Since(a.measuredAt) < usageAgeMax
	return recent && fits(a.used.Points, more.Points, quota.Points) && fits(a.used.Bytes, more.Bytes, quota.Bytes)
}

// admit counts a write of the request with the given context.
func (a *account) admit(ctx context.Context, growth api.TenantUsage) {
	a.admitted = a.admitted.Plus(growth)
	if ctx.Done() != nil {
		a.writes[ctx.Done()] = growth
	}
}

// unfinished returns the sum of the writes of other requests that still run, and forgets the rest.
func (a *account) unfinished(own context.Context) (sum api.TenantUsage) {
	delete(a.writes, own.Done())
	for done, growth := range a.writes {
		select {
		case <-done:
			delete(a.writes, done)
		default:
			sum = sum.Plus(growth)
		}
	}
	return sum
}

// accounts has the accounts of the tenants that have written lately. The zero value is empty.
type accounts struct {
	mu       sync.Mutex // guards the fields below
	byTenant map[string]*account
	kept     int // accounts that the last call of forgetIdle has left
}

// lock returns the account of a tenant when no other request uses it. The caller must call unlock.
func (all *accounts) lock(ctx context.Context, tenant string) (*account, error) {
	a := all.hold(tenant)
	select {
	case a.locked <- struct{}{}:
		return a, nil
	case <-ctx.Done():
		all.letGo(a)
		return nil, ctx.Err()
	}
}

func (all *accounts) unlock(a *account) {
	<-a.locked
	all.letGo(a)
}

func (all *accounts) hold(tenant string) *account {
	all.mu.Lock()
	defer all.mu.Unlock()

	a := all.byTenant[tenant]
	if a == nil {
		all.forgetIdle()
		a = &account{locked: make(chan struct{}, 1), writes: map[<-chan struct{}]api.TenantUsage{}}
		all.byTenant[tenant] = a
	}
	a.holders++
	return a
}

func (all *accounts) letGo(a *account) {
	all.mu.Lock()
	defer all.mu.Unlock()
	a.holders--
}

// forgetIdle drops the accounts without running requests, whenever their number has doubled. The
// caller holds all.mu.
func (all *accounts) forgetIdle() {
	if all.byTenant == nil {
		all.byTenant = map[string]*account{}
	}
	if len(all.byTenant) < max(accountsMin, 2*all.kept) {
		return
	}

	maps.DeleteFunc(all.byTenant, func(_ string, a *account) bool {
		return a.holders == 0 && a.unfinished(context.Background()) == api.TenantUsage{}
	})
	all.kept = len(all.byTenant)
}
