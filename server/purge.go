package server

import (
	"context"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
)

// Purger erases deleted data from the files of all nodes. Only the leader's Purger is called.
type Purger interface {
	// StartPurge requests a purge of everything that was deleted before the call.
	StartPurge(ctx context.Context) (vectord.Purge, error)
	// PurgeStatus returns the state of the latest purge.
	PurgeStatus(ctx context.Context) (vectord.Purge, error)
}

// purgePause is the time between two checks whether a purge is complete.
const purgePause = 100 * time.Millisecond

// ofPurger refuses requests if the server has no Purger.
func ofPurger(h handler) handler {
	return func(s *Server, r *request) error {
		if s.options.Purger == nil {
			return vectord.Errorf(vectord.KindUnsupported, "this server cannot purge: a ledger keeps all its entries")
		}
		return h(s, r)
	}
}

func (s *Server) getPurge(r *request) error { return r.reply(s.options.Purger.PurgeStatus(r.ctx)) }

// purge starts a purge. It answers with 200 only when all nodes have completed it.
func (s *Server) purge(r *request) error {
	p, err := s.options.Purger.StartPurge(r.ctx)
	if err != nil {
		return err
	}
	if string(r.http.QueryArgs().Peek("wait")) == "false" {
		r.http.SetStatusCode(fasthttp.StatusAccepted)
		return r.json(p)
	}
	err = r.await(func(ctx context.Context) (err error) {
		for requested, done := p.RequestedAt, false; !done && err == nil; {
			select {
			case <-time.After(purgePause):
			case <-ctx.Done():
				return vectord.Errorf(vectord.KindTimeout, "the purge is not complete yet, and continues: see GET /purge")
			}
			if p, err = s.options.Purger.PurgeStatus(ctx); err == nil {
				done, err = p.Done(requested)
			}
		}
		return err
	})
	return r.reply(p, err)
}
