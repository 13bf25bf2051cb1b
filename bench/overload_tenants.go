package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/vectord/vectord/api"
)

// This file lets a loud tenant overload the server, and measures what a quiet one notices. Both
// have the same data and send the same requests, so only the number of their clients differs.

const (
	loudTenant  = "loud"
	quietTenant = "quiet"
)

// TenantsRound has the results of a quiet tenant with one client, for each kind of request.
type TenantsRound struct {
	Alone  OverloadRow `json:"alone"`
	Beside OverloadRow `json:"beside"` // the loud tenant
	Loud   OverloadRow `json:"loud"`
}

// tenants measures a quiet tenant alone, and beside a loud one with the given number of clients.
func (o *Overload) tenants(ctx context.Context, clients int, progress func(step string)) (rounds []TenantsRound, _ error) {
	loud, err := o.ofTenant(ctx, loudTenant, progress)
	if err != nil {
		return nil, err
	}
	quiet, err := o.ofTenant(ctx, quietTenant, progress)
	if err != nil {
		return nil, err
	}

	for i := range o.Rounds {
		progress(fmt.Sprintf("a loud and a quiet tenant, round %d of %d", i+1, o.Rounds))
		var round TenantsRound
		if round.Alone, err = quiet.run(ctx, 1, o.mix()); err != nil {
			return nil, err
		}

		var flood sync.WaitGroup
		var loudErr error
		flood.Go(func() { round.Loud, loudErr = loud.run(ctx, clients, o.mix()) })
		round.Beside, err = quiet.run(ctx, 1, o.mix())
		flood.Wait()
		if err := errors.Join(err, loudErr); err != nil {
			return nil, err
		}

		rounds = append(rounds, round)
		if err := Settle(ctx, o.Client, o.Collection+tenantsSuffix); err != nil {
			return nil, err
		}
	}
	return rounds, nil
}

// tenantsSuffix ends the name of the collection with a shard key for each of the two tenants.
const tenantsSuffix = "-tenants"

// ofTenant prepares the load of a tenant, and gives it its points if it has none.
func (o *Overload) ofTenant(ctx context.Context, tenant string, progress func(step string)) (*overloadRun, error) {
	own := *o
	own.Collection = api.OfTenant(o.Collection+tenantsSuffix, tenant)

	if err := own.fill(ctx, progress); err != nil {
		return nil, err
	}
	return own.load(ctx)
}

// create creates a collection for vectors of a size, or a tenant's shard key in such a collection.
func (o *Overload) create(ctx context.Context, name string, size int) error {
	collections, config := o.Client.Collections(), api.DefaultCollectionConfig(size, api.Cosine)
	collection, tenant, isPart := api.SplitTenant(name)
	if !isPart {
		return collections.Create(ctx, name, config)
	}

	config.Params.ShardingMethod = api.ShardingCustom
	err := collections.Create(ctx, collection, config)
	if err != nil && api.KindOf(err) != api.KindExists { // the other tenant has created it
		return err
	}
	return collections.CreateShardKey(ctx, collection, api.NewShardKey{Key: api.ShardKey{Name: tenant}, Shards: 1})
}

// writeTenants prints the medians of the quiet tenant's results.
func (r *OverloadReport) writeTenants(w io.Writer) error {
	if len(r.Tenants) == 0 {
		return nil
	}
	fmt.Fprintf(w, "\nA quiet tenant with one client, alone and beside a loud one with %d:\n", r.Tenants[0].Loud.Clients)

	var rows [][]string
	for i, kind := range r.Tenants[0].Alone.Kinds {
		millis := func(of func(*TenantsRound) float64) string { return fmt.Sprintf("%.1f", median(r.Tenants, of)/1000) }
		var failures int64
		for _, round := range r.Tenants {
			k := &round.Beside.Kinds[i]
			failures += k.Refused + k.Late + k.Failed
		}

		rows = append(rows, []string{
			kind.Name,
			millis(func(r *TenantsRound) float64 { return r.Alone.Kinds[i].P50 }),
			millis(func(r *TenantsRound) float64 { return r.Beside.Kinds[i].P50 }),
			millis(func(r *TenantsRound) float64 { return r.Beside.Kinds[i].P99 }),
			fmt.Sprint(failures),
			millis(func(r *TenantsRound) float64 { return r.Loud.Kinds[i].P50 }),
		})
	}
	return Table(w, []string{"requests", "alone p50 ms", "beside p50 ms", "beside p99 ms", "refused or late", "loud p50 ms"}, rows)
}
