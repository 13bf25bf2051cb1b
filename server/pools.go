package server

import (
	"context"

	"github.com/vectord/vectord/internal/rest"
)

// Pools manages pools of agent processes on the server's machine. Pool definitions and reports are
// JSON, which the server passes on unchanged.
type Pools interface {
	// Pools returns an array, sorted by name. Unless withArguments is set, it lacks the arguments
	// and variables of the programs, which may contain keys.
	Pools(withArguments bool) ([]byte, error)
	PutPool(ctx context.Context, name string, definition []byte) error
	ScalePool(name string, minSize, maxSize int) error
	RemovePool(ctx context.Context, name string) error
	WarmingPools() []string // pools that have never been fully ready
}

// poolsAPI serves the routes for pools of local agents.
type poolsAPI struct {
	pools Pools // nil: the routes refuse
}

func (a *poolsAPI) routes() []route {
	return []route{
		{"GET", "/pools", permissionRead, scopeServer, a.offered(a.listPools)},
		{"PUT", "/pools/{pool}", permissionManage, scopeServer, a.offered(ofPool(a.putPool))},
		{"DELETE", "/pools/{pool}", permissionManage, scopeServer, a.offered(ofPool(a.removePool))},
		{"POST", "/pools/{pool}/scale", permissionManage, scopeServer, a.offered(ofPool(alsoTakes(rest.ReadOwn[rest.PoolSize], a.scalePool)))},
	}
}

// offered returns h if the server has pools, and otherwise a handler that refuses.
func (a *poolsAPI) offered(h handler) handler {
	return offeredIf(a.pools != nil, "pools are not offered by this server", h)
}

func (a *poolsAPI) listPools(r *request) error {
	list, err := a.pools.Pools(r.caller.MayEverywhere(permissionManage))
	r.out = append(append(append(r.out, `{"pools":`...), list...), '}')
	return err
}

func (a *poolsAPI) putPool(r *request, name string) error {
	body, err := r.body.read()
	if err != nil {
		return err
	}
	return r.done(a.pools.PutPool(r.ctx, name, body))
}

func (a *poolsAPI) scalePool(r *request, name string, size rest.PoolSize) error {
	return r.done(a.pools.ScalePool(name, size.Min, size.Max))
}

func (a *poolsAPI) removePool(r *request, name string) error {
	return r.done(a.pools.RemovePool(r.ctx, name))
}
