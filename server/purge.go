package server

import (
	"context"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/service"
)

// Purger erases deleted data from the files of all nodes. Only the leader's Purger is called.
type Purger interface {
	// StartPurge requests a purge of everything that was deleted before the call.
	StartPurge(ctx context.Context) (api.Purge, error)
	// PurgeStatus returns the state of the latest purge.
	PurgeStatus(ctx context.Context) (api.Purge, error)
}

// purgePollInterval is the time between two checks whether a purge is complete.
const purgePollInterval = 100 * time.Millisecond

// purgeAPI serves the routes that erase deleted data.
type purgeAPI struct {
	purger  Purger    // nil: the routes refuse
	cluster Forwarder // nil: standalone
}

func (a *purgeAPI) routes() []route {
	return []route{
		{"GET", "/purge", permissionRead, scopeServer, byLeader(a.cluster, a.offered(a.getPurge))},
		{"POST", "/purge", permissionManage, scopeServer, byLeader(a.cluster, a.offered(a.purge))},
	}
}

// offered returns h if the server has a Purger, and otherwise a handler that refuses.
func (a *purgeAPI) offered(h handler) handler {
	return offeredIf(a.purger != nil, "this server cannot purge: a ledger keeps all its entries", h)
}

func (a *purgeAPI) getPurge(r *request) error { return r.reply(a.purger.PurgeStatus(r.ctx)) }

// purge starts a purge. It answers with 200 only when all nodes have completed it.
func (a *purgeAPI) purge(r *request) error {
	p, err := a.purger.StartPurge(r.ctx)
	if err != nil {
		return err
	}
	if string(r.http.QueryArgs().Peek("wait")) == "false" {
		r.http.SetStatusCode(fasthttp.StatusAccepted)
		return r.json(p)
	}
	err = r.await(func(ctx context.Context) (err error) {
		for requested, done := p.RequestedAt, false; !done && err == nil; {
			if service.Sleep(ctx, purgePollInterval) != nil {
				return effect.Unfinished(api.KindTimeout, "the purge is not complete yet, and continues: see GET /purge")
			}
			if p, err = a.purger.PurgeStatus(ctx); err == nil {
				done, err = p.Done(requested)
			}
		}
		return err
	})
	return r.reply(p, err)
}
